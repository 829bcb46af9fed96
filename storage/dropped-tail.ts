/*
 * Suppose that the last batch in LevelDB's files was unreadable, and has been cut off
 * (torn-tails.ts). Usually a crash tore that *tail* while it was being written, and nobody was told
 * about it. But the tail is *in doubt* if it could also have been synced, acknowledged, and damaged
 * later.
 *
 * This file writes a new head (head.ts) in place of the dropped batch. The head takes that batch's
 * term and vote from the position file (position.ts). If acknowledged entries may be missing, it
 * also gets a repair *mark*, so that the server does not vote until it has them again
 * (raft/repair.ts).
 *
 * A power cut during a sync can leave the new size of a file with only some of its sectors. Damage
 * to the last acknowledged batch can look similar. The first case that fits the unreadable part of
 * the write-ahead file decides:
 *
 * 1. Damaged: The position file says that its batch was acknowledged, or a later batch shows that
 *    it was synced (repair.ts).
 * 2. Corrected: One flipped bit explains it, and the records' own checksums confirm that. The batch
 *    is kept, which is safe whether or not it was acknowledged.
 * 3. Torn: The file ends early or with zeros, or the first bad fragment has a sector of zeros,
 *    which is etcd's test. A power cut can do this to all managers together, so the manager votes
 *    at once.
 * 4. In doubt: Anything else. One of three or more voters gets a mark, unless the position file
 *    shows that no entry is missing. A single voter has nobody to ask. Each of two voters has every
 *    committed entry and refuses its vote to a shorter log, so a mark would only prevent every
 *    election.
 *
 * Only the position file can prove that a dropped write held no acknowledged entry. Without that
 * proof, a single voter raises the alert `lastWriteDamaged`, also for a torn write.
 *
 * Limits: docs/decisions/cluster.md#torn-writes.
 */

import type { HardState, IndexedConfiguration, RepairMark } from '../raft/entry.ts';
import { logIndex, type ServerId, term } from '../raft/ids.ts';
import type { Device, DroppedTail } from './device.ts';
import { encodeHead, type Head, headHash, repairBoundsFromHead } from './head.ts';
import { HEAD_KEY } from './keys.ts';
import {
  encodePosition,
  hasAllEntries,
  newestPosition,
  type Position,
  repairBoundsFromPosition,
  settledPosition,
} from './position.ts';
import { damaged, unrepairable } from './record.ts';
import { type RepairOptions, validateSlots } from './repair.ts';

/** The head of an open device, and where its next position goes. */
export interface OpenHead {
  readonly head: Head;
  readonly headHash: number;
  /** The number of the newest position in the position file. */
  readonly slotSequence: number;
  /** The file has two synced places for a position, called *slots*, which are written in turn. */
  readonly nextSlot: 0 | 1;
  readonly damage: string | null;
}

interface OpenLog extends OpenHead {
  readonly configurations: readonly IndexedConfiguration[];
}

export async function recordDroppedTail(
  device: Device,
  { serverId }: RepairOptions,
  opened: OpenLog,
  tail: DroppedTail,
): Promise<OpenHead> {
  const { head: old, nextSlot } = opened;
  // The device would not have opened without a readable position.
  const newest = newestPosition(device) as Position;
  const mayNeedMark = tail.isInDoubt && !isInEveryQuorum(opened, serverId);
  const mark = mayNeedMark ? findMark(device, old, newest, tail) : null;

  const hardState = recoverHardState(device, old, newest);
  const newDamage = mark === null ? null : tail.description;
  const head: Head = {
    ...old,
    sequence: old.sequence + 1,
    previousHash: opened.headHash,
    hardState: mark === null ? hardState : { ...hardState, repair: mark },
    damage: old.damage ?? newDamage,
  };
  const encoded = encodeHead(head);
  const hash = headHash(encoded);

  // The slot is written first, because the old slot may name another head with this sequence
  // number. If there is a mark, the new slot names a different end of the log, so that the next
  // open will also set the mark if the process crashes here.
  const slotSequence = opened.slotSequence + 1;
  const differentHash = ~old.lastHash >>> 0;
  const position: Position = {
    ...settledPosition(head, hash, slotSequence, device.boot),
    acknowledged: { sequence: old.sequence, hash: opened.headHash },
    lastHash: mark === null ? old.lastHash : differentHash,
  };
  await device.writeSlot(nextSlot, encodePosition(position));

  const batch = device.batch();
  batch.put(HEAD_KEY, encoded);
  await batch.write(true);
  await device.repaired();

  return {
    head,
    headHash: hash,
    slotSequence,
    nextSlot: nextSlot === 0 ? 1 : 0,
    damage: opened.damage ?? head.damage ?? null,
  };
}

/**
 * A cluster with one or two voters cannot elect a leader without this server, and each of its
 * voters has every committed entry. A mark would only block such a cluster.
 */
function isInEveryQuorum({ configurations, head }: OpenLog, serverId: ServerId): boolean {
  // `outgoing` is set only while the set of voters is changing.
  const { voters, outgoing } = (configurations.at(-1) ?? head.base).configuration;
  return outgoing === null && voters.length <= 2 && voters.includes(serverId);
}

/** Returns null if no acknowledged entry is missing. Throws if the position file cannot tell. */
function findMark(
  device: Device,
  old: Head,
  newest: Position,
  { description }: DroppedTail,
): RepairMark | null {
  const problem = validateSlots(device);
  if (problem !== null) throw unrepairable(damaged(`The manager has ${description}`), problem);
  if (hasAllEntries(old, newest, device)) return null;

  const ofPosition = repairBoundsFromPosition(newest, device).lost;
  const ofHead = repairBoundsFromHead(old).lost;
  return {
    index: logIndex(Math.max(ofPosition.index, ofHead.index)),
    term: term(Math.max(ofPosition.term, ofHead.term)),
  };
}

function recoverHardState(device: Device, old: Head, newest: Position): HardState {
  const isPositionNewer = old.sequence < newest.next.sequence;
  if (!isPositionNewer) return old.hardState;

  const { hardState } = repairBoundsFromPosition(newest, device);
  return { ...old.hardState, term: hardState.term, vote: hardState.vote };
}
