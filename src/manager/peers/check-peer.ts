import type { ServerId } from '../../../raft/ids.js';
import { bookOf, wasRemoved, NO_ERA } from '../members/address-book.js';
import type { Members } from '../members/members.js';
import { compareEras, eraText } from '../../protocol/timeline.js';
import type { Handshake, RefusalCode } from './handshake.js';
import type { PeerContext } from './peer-context.js';

/** What this manager knows when it checks a peer. */
export type CheckContext = Pick<
  PeerContext,
  'clusterId' | 'self' | 'members' | 'starts' | 'log' | 'onRetired'
>;

/**
 * Decides whether a peer may connect. Returns null, or a code and a text for the refused peer.
 * Takes over a newer address book from the peer, and calls `onRetired` if the peer proves that this
 * manager has no place in the cluster any more.
 */
export function checkPeer(
  context: CheckContext,
  handshake: Handshake,
): readonly [RefusalCode, string] | null {
  const { clusterId, self, members, starts } = context;
  const { serverId: server, name } = handshake;
  if (handshake.clusterId !== clusterId)
    return [
      'wrongCluster',
      `this is manager ${members.nameOf(self)} of cluster ${clusterId}, not of ${handshake.clusterId}: check the addresses`,
    ];
  const { era } = members.book;
  const theirs = handshake.book.text === '' ? NO_ERA : bookOf({ book: handshake.book.text }).era;
  if (era.number > 0 && theirs.number > 0) {
    const order = compareEras(era, theirs);
    if (order === 'older')
      return [
        'eraOver',
        `era ${eraText(theirs)} of this cluster is over: it was recovered or restored, and is now in era ${eraText(era)}. ${HOW_TO_REJOIN}`,
      ];
    if (order === 'stranger')
      return [
        'eraConflict',
        `this cluster was recovered twice, into era ${eraText(era)} and era ${eraText(theirs)}. Keep one of them, and let the managers of the other join again`,
      ];
    if (order === 'newer') {
      context.onRetired(
        'eraOver',
        `manager ${name} is in era ${eraText(theirs)}: era ${eraText(era)} is over. ${HOW_TO_REJOIN}`,
      );
      return [
        'eraConflict',
        `manager ${members.nameOf(self)} is still in era ${eraText(era)}, and stops now`,
      ];
    }
  }
  if (handshake.book.text !== '') members.learn(handshake.book);
  const old = members.versions.refusalFor(handshake.knows);
  if (old !== null) return ['versionTooOld', old];
  if (members.entry(server) === null) {
    const out = removalReason(members, server, name);
    return out === null
      ? ['unknownPeer', `manager ${name} is not in the address book of this manager yet`]
      : ['managerOut', out];
  }
  switch (starts.check(server, handshake.start)) {
    case 'older':
      return [
        'diskRolledBack',
        `manager ${name} comes with start ${handshake.start.number}, but a later one was seen: its disk is an old copy, and must neither vote nor acknowledge. ${HOW_TO_REJOIN}`,
      ];
    case 'copied':
      return [
        'diskCopied',
        `another copy of the disk of manager ${name} has run in this cluster, so this one may lack acknowledged writes. ${HOW_TO_REJOIN}`,
      ];
    case 'unproven':
      return [
        'diskUnproven',
        `manager ${name} has restarted too often since ${members.nameOf(self)} last saw it to prove that its disk is the same. Start the other managers; if they run, use \`quorate join --again\` on ${name}`,
      ];
    case 'connected':
      return ['stillConnected', `an earlier start of manager ${name} is still connected here`];
    case 'fine':
  }
  recordStarts(context, () => starts.record(server, handshake.start));
  members.versions.record(server, handshake.knows);
  return null;
}

/**
 * Records starts. If they cannot be saved, they still count until this process ends, so no peer is
 * refused for that.
 */
export function recordStarts({ log }: Pick<CheckContext, 'log'>, note: () => void): void {
  try {
    note();
  } catch (error) {
    log.log(
      'peer-book',
      'error',
      `the starts of the other managers could not be saved: ${(error as Error).message}`,
    );
  }
}

/**
 * Says why a server has no place in the cluster any more. Returns null if it has one, or is not
 * known yet.
 */
export function removalReason(
  { book, managers }: Members,
  server: ServerId,
  name: string,
): string | null {
  if (!wasRemoved(book, server)) return null;
  const holder = managers.findLast((entry) => entry.name === name);
  const now =
    holder === undefined
      ? 'it was removed'
      : `its name belongs to another disk at ${holder.api} now`;
  return `this disk of manager ${name} has no place in the cluster any more: ${now}. ${HOW_TO_REJOIN}`;
}

const HOW_TO_REJOIN = 'Its data is kept; `quorate join --again` lets it join as a new server';
