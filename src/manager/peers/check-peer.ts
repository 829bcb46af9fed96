import type { ServerId } from '../../../raft/ids.ts';
import { compareTimelines, formatTimeline } from '../../protocol/cluster-timeline.ts';
import { parseAddressBook, wasRemoved } from '../membership/address-book.ts';
import type { Members } from '../membership/known-managers.ts';
import type { Handshake, RejectionCode } from './handshake.ts';
import type { PeerContext } from './peer-context.ts';

/** What this manager knows when it checks a peer. */
export type CheckContext = Pick<
  PeerContext,
  'clusterId' | 'self' | 'members' | 'boots' | 'log' | 'onRetired'
>;

export type Rejection = readonly [code: RejectionCode, text: string];

/**
 * Decides whether a peer may connect. Returns null, or a code and a message for the rejected peer.
 * Takes over a newer address book from the peer, and calls `onRetired` if the peer proves that this
 * manager is no longer a member of the cluster.
 */
export function checkPeer(context: CheckContext, handshake: Handshake): Rejection | null {
  const { clusterId, self, members, boots } = context;
  const { serverId: server, name } = handshake;
  if (handshake.clusterId !== clusterId)
    return [
      'wrongCluster',
      `this is manager ${members.getName(self)} of cluster ${clusterId}, not of ${handshake.clusterId}: check the addresses`,
    ];

  // A removed manager still has its certificate, so its handshake must change nothing here.
  const isRemoved = wasRemoved(members.book, server);
  const timelineRejection = checkTimeline(context, handshake, isRemoved);
  if (timelineRejection !== null) return timelineRejection;

  if (!isRemoved && handshake.book.text !== '') members.learn(handshake.book);
  const versionError = members.versions.checkSupported(handshake.maxVersion);
  if (versionError !== null) return ['versionTooOld', versionError];

  if (members.entry(server) === null) {
    const removal = explainRemoval(members, server, name);
    return removal === null
      ? ['unknownPeer', `manager ${name} is not in the address book of this manager yet`]
      : ['managerRemoved', removal];
  }

  const bootRejection = checkBoot(context, handshake);
  if (bootRejection !== null) return bootRejection;

  recordBoots(context, () => boots.record(server, handshake.start));
  members.versions.record(server, handshake.maxVersion);
  return null;
}

/** Each recovery or restore begins a new timeline. Managers of two timelines must not connect. */
function checkTimeline(
  context: CheckContext,
  { name, book }: Handshake,
  isRemoved: boolean,
): Rejection | null {
  const { self, members } = context;
  const { timeline } = members.book;
  const peerTimeline = parseAddressBook({ book: book.text }).timeline;
  const areBothKnown = timeline.number > 0 && peerTimeline.number > 0;
  if (!areBothKnown) return null;

  const ours = formatTimeline(timeline);
  const theirs = formatTimeline(peerTimeline);
  const peerIs = compareTimelines(timeline, peerTimeline);
  if (peerIs === 'older')
    return [
      'staleTimeline',
      `timeline ${theirs} of this cluster is over: it was recovered or restored, and is now in timeline ${ours}. ${HOW_TO_REJOIN}`,
    ];
  // The timelines have the same number, but come from different recoveries.
  if (peerIs === 'stranger')
    return [
      'timelineConflict',
      `this cluster was recovered twice, into timeline ${ours} and timeline ${theirs}. Keep one of them, and let the managers of the other join again`,
    ];
  if (peerIs !== 'newer') return null;

  // The code `timelineConflict` does not stop the peer. The cluster may really have been recovered
  // from that peer's disk.
  if (isRemoved)
    return [
      'timelineConflict',
      `manager ${name} was removed in timeline ${ours}, so its claim of a newer timeline is ignored`,
    ];

  context.onRetired(
    'staleTimeline',
    `manager ${name} is in timeline ${theirs}: timeline ${ours} is over. ${HOW_TO_REJOIN}`,
  );
  return [
    'timelineConflict',
    `manager ${members.getName(self)} is still in timeline ${ours}, and stops now`,
  ];
}

/**
 * Rejects a peer that runs on a copy of its disk, which may have forgotten votes or entries. Each
 * start of a manager (a *boot*) is numbered on its disk. `boots` has the newest known boot of each
 * peer, and `handshake.start` is the boot that this peer claims (copied-disks.ts).
 */
function checkBoot({ self, members, boots }: CheckContext, handshake: Handshake): Rejection | null {
  const { serverId: server, name } = handshake;
  switch (boots.check(server, handshake.start)) {
    case 'older':
      return [
        'diskRolledBack',
        `manager ${name} comes with start ${handshake.start.number}, but a later one was seen: its disk is an old copy, or its file 'start' was damaged. Such a disk must neither vote nor acknowledge. ${HOW_TO_REJOIN}`,
      ];
    case 'copied':
      return [
        'diskCopied',
        `either another copy of the disk of manager ${name} has run in this cluster, or its file 'start' was damaged. This disk may therefore lack acknowledged writes. ${HOW_TO_REJOIN}`,
      ];
    case 'unproven':
      return [
        'diskUnproven',
        `manager ${name} has restarted too often since ${members.getName(self)} last saw it to prove that its disk is the same. Start the other managers; if they run, use \`quorate join --rejoin\` on ${name}`,
      ];
    case 'connected':
      return ['stillConnected', `an earlier start of manager ${name} is still connected here`];
    case 'ok':
      return null;
  }
}

/**
 * Calls `record`, and logs a failure to save the boots. The boots remain valid in memory, so the
 * failure causes no peer to be rejected.
 */
export function recordBoots({ log }: Pick<CheckContext, 'log'>, record: () => void): void {
  try {
    record();
  } catch (error) {
    log.log(
      'peer-book',
      'error',
      `the starts of the other managers could not be saved: ${(error as Error).message}`,
    );
  }
}

/** Returns why a server is no longer a member, or null if it is a member or is still unknown. */
export function explainRemoval(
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
  return `this disk of manager ${name} is no longer a member of the cluster: ${now}. ${HOW_TO_REJOIN}`;
}

export const HOW_TO_REJOIN =
  'Its data is kept; `quorate join --rejoin` lets it join as a new server';
