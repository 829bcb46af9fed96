/*
 * The repair of a damaged directory. Suppose that a bit has flipped in entry 90 of a log that ends
 * at entry 100. The peers can send those entries again, but until they have, this server must not
 * vote. So the damaged data is dropped, and the head gets a *mark* that holds the old end of the
 * log (raft/repair.ts).
 *
 *   what is damaged                           what is kept                          mark
 *   a log record up to the applied index      the state, and the log after it       no
 *   a later log record                        the state, and the log before it      yes
 *   nothing, but the database is an old copy  the whole database                    yes
 *   a state record, the head or the identity  only the term and the vote            yes
 *
 * - A repair must know the newest term and vote, and the end of the log. They are taken from the
 *   head if the head is intact and matches the position file (position.ts). Otherwise they are
 *   taken from the position file, provided that both of its slots are readable. If neither is
 *   possible, the manager does not start.
 * - A manager that is the only voter does not start if it would need a mark, because nobody could
 *   restore its data.
 * - The repair is written as one synced batch. Until that batch is durable, the evidence of the
 *   damage stays on disk.
 *
 * Source and proof: docs/decisions/disks.md#disk-damage.
 */

import type {
  Configuration,
  IndexedConfiguration,
  RepairMark,
  SnapshotMeta,
} from '../raft/entry.js';
import { logIndex, NO_INDEX, NO_TERM, type ServerId, term } from '../raft/ids.js';
import { type Device, type DroppedTail, toRange } from './device.js';
import {
  decodeHead,
  encodeHead,
  type Head,
  hashMeta,
  headHash,
  repairBoundsFromHead,
} from './head.js';
import { HEAD_KEY, IDENTITY_KEY, LOG_END, logKey, parseLogIndex } from './keys.js';
import {
  decodePosition,
  encodePosition,
  hasAllEntries,
  isHeadConsistent,
  newestPosition,
  type Position,
  repairBoundsFromPosition,
  type Slots,
  settledPosition,
  slotToOverwrite,
} from './position.js';
import { newestGeneration, readPages, verifyState } from './read.js';
import {
  damaged,
  decodeLogRecord,
  decodeRecord,
  describeDamage,
  encodeRecord,
  HARD_STATE_UNKNOWN,
  unrepairable,
} from './record.js';
import { StorageError } from './storage.js';

/** Repairs a damaged directory so that it can be opened, or rejects with an `unrepairable` error. */
export async function repairDevice(
  device: Device,
  options: RepairOptions,
  cause: StorageError,
): Promise<void> {
  const { identityBytes } = device;
  const newest = newestPosition(device);
  if (identityBytes === null)
    throw unrepairable(cause, 'the position file says that nothing was ever acknowledged here');
  if (newest === null) throw unrepairable(cause, HARD_STATE_UNKNOWN);

  const damage = device.damage ?? describeDamage(cause);
  const found = hasIdentity(device, identityBytes) ? readHead(device) : null;
  const isConsistent = found !== null && isHeadConsistent(found.head, found.hash, newest, device);
  // The head is newer than the slots allow, or differs from the head that the slots record.
  if (found !== null && !isConsistent && found.head.sequence >= newest.acknowledged.sequence)
    throw unrepairable(cause, TWO_HISTORIES);
  if (!isConsistent) {
    const problem = validateSlots(device);
    if (problem !== null) throw unrepairable(cause, problem);
  }

  const old = found?.head ?? null;
  const { hardState, lost } = isConsistent
    ? repairBoundsFromHead((found as StoredHead).head)
    : repairBoundsFromPosition(newest, device);
  const before = isConsistent
    ? { sequence: (found as StoredHead).head.sequence, hash: (found as StoredHead).hash }
    : newest.next;

  const kept =
    old !== null && (await isStateIntact(device, old)) ? await findIntactLog(device, old) : null;
  // If the head and the end of the log are both intact, no acknowledged entry is missing.
  const isComplete =
    isConsistent &&
    kept !== null &&
    kept.lastHash === (old as Head).lastHash &&
    kept.lastIndex === (old as Head).lastIndex;
  const configuration = old?.applied.configuration ?? options.bootstrap;
  if (!isComplete && isOnlyVoter(configuration, options)) throw unrepairable(cause, NO_PEERS, true);

  const empty: SnapshotMeta = { index: NO_INDEX, term: NO_TERM, configuration };
  const log = kept ?? {
    base: empty,
    baseHash: hashMeta(empty),
    lastIndex: NO_INDEX,
    lastTerm: NO_TERM,
    lastHash: hashMeta(empty),
  };
  const repair: RepairMark | null = isComplete ? (hardState.repair ?? null) : lost;
  const head: Head = {
    sequence: before.sequence + 1,
    previousHash: before.hash,
    hardState: {
      term: hardState.term,
      vote: hardState.vote,
      commit: logIndex(Math.min(hardState.commit, log.lastIndex)),
      ...(repair === null ? {} : { repair }),
    },
    ...log,
    applied: kept === null ? empty : (old as Head).applied,
    generation: kept === null ? (await newestGeneration(device)) + 1 : (old as Head).generation,
    damage: repair === null ? null : (old?.damage ?? damage),
  };

  const encoded = encodeHead(head);
  const batch = device.batch();
  for (const index of await findStrayRecords(device, head)) batch.delete(logKey(index));
  batch.put(IDENTITY_KEY, encodeRecord(IDENTITY_KEY, identityBytes));
  batch.put(HEAD_KEY, encoded);
  await batch.write(true);

  const slotSequence = newest.slotSequence + 1;
  await device.writeSlot(
    slotToOverwrite(device),
    encodePosition(settledPosition(head, headHash(encoded), slotSequence, device.boot)),
  );

  // If a tail was dropped, the repair is not finished yet, because `recordDroppedTail` follows.
  if (device.droppedTail == null) await device.repaired();
}

/** The head of an open device, and where its next position goes. */
interface OpenHead {
  readonly head: Head;
  readonly headHash: number;
  readonly slotSequence: number;
  readonly nextSlot: 0 | 1;
  readonly damage: string | null;
}

/**
 * Writes a head in place of a batch that was dropped. The new head has the term and vote of that
 * batch. It also has a repair mark if entries in the batch may have been acknowledged
 * (docs/decisions/disks.md#torn-writes).
 */
export async function recordDroppedTail(
  device: Device,
  { serverId }: RepairOptions,
  opened: OpenHead & { readonly configurations: readonly IndexedConfiguration[] },
  { description, isInDoubt }: DroppedTail,
): Promise<OpenHead> {
  const { head: old, slotSequence, nextSlot } = opened;
  const newest = newestPosition(device) as Position;
  const { hardState: given, lost } = repairBoundsFromPosition(newest, device);

  const { voters, outgoing } = (opened.configurations.at(-1) ?? old.base).configuration;
  // A cluster with one or two voters cannot elect a leader without this server, and each of its
  // voters has every committed entry.
  const isInEveryQuorum = outgoing === null && voters.length <= 2 && voters.includes(serverId);
  const needsProof = isInDoubt && !isInEveryQuorum;
  const problem = needsProof ? validateSlots(device) : null;
  if (problem !== null) throw unrepairable(damaged(`The manager has ${description}`), problem);

  const own = repairBoundsFromHead(old).lost;
  const mark =
    needsProof && !hasAllEntries(old, newest, device)
      ? {
          index: logIndex(Math.max(lost.index, own.index)),
          term: term(Math.max(lost.term, own.term)),
        }
      : null;

  const head: Head = {
    ...old,
    sequence: old.sequence + 1,
    previousHash: opened.headHash,
    hardState: {
      ...old.hardState,
      ...(old.sequence < newest.next.sequence && { term: given.term, vote: given.vote }),
      ...(mark && { repair: mark }),
    },
    damage: old.damage ?? (mark && description),
  };
  const encoded = encodeHead(head);
  const hash = headHash(encoded);

  // The slot is written first, because the old slot may name another head with this sequence
  // number. If there is a mark, the new slot names a different end of the log, so that the next
  // open will also set the mark if the process crashes here.
  await device.writeSlot(
    nextSlot,
    encodePosition({
      ...settledPosition(head, hash, slotSequence + 1, device.boot),
      acknowledged: { sequence: old.sequence, hash: opened.headHash },
      ...(mark && { lastHash: ~old.lastHash >>> 0 }),
    }),
  );

  const batch = device.batch();
  batch.put(HEAD_KEY, encoded);
  await batch.write(true);
  await device.repaired();

  return {
    head,
    headHash: hash,
    slotSequence: slotSequence + 1,
    nextSlot: nextSlot === 0 ? 1 : 0,
    damage: opened.damage ?? head.damage ?? null,
  };
}

/**
 * Returns the reason why the database cannot be rebuilt from the slots, or null if it can. Called
 * before the database is moved away.
 */
export function checkCanRebuild(
  device: Pick<Slots, 'slots' | 'note'>,
  cause: StorageError,
  options: RepairOptions,
): StorageError | null {
  if (isOnlyVoter(options.bootstrap, options)) return unrepairable(cause, NO_PEERS, true);
  const problem = validateSlots(device);
  return problem === null ? null : unrepairable(cause, problem);
}

/**
 * Returns the reason why the newest term and vote are unknown, or null if they are known. A corrupt
 * slot may hold a newer vote than the readable slot does.
 */
function validateSlots({ slots, note }: Pick<Slots, 'slots' | 'note'>): string | null {
  const unread = slots.filter(
    (slot) => slot?.some((byte) => byte !== 0) && decodePosition(slot) === null,
  );
  return unread.length === 0 && newestPosition({ slots, note }) !== null
    ? null
    : 'a slot of the position file cannot be read either, so the newest term and vote that this server gave are not known';
}

const TWO_HISTORIES =
  'the database and the position file contradict each other, as if one of them was restored from a copy';
const NO_PEERS =
  'this manager is alone in its cluster, so no other manager can restore the lost data';

const isOnlyVoter = ({ voters }: Configuration, { serverId }: RepairOptions): boolean =>
  voters.length === 1 && voters[0] === serverId;

export interface RepairOptions {
  readonly serverId: ServerId;
  readonly bootstrap: Configuration;
}

interface StoredHead {
  readonly head: Head;
  readonly hash: number;
}

function hasIdentity(device: Device, identityBytes: Uint8Array): boolean {
  try {
    const encoded = device.get(IDENTITY_KEY, null);
    return (
      encoded !== undefined &&
      Buffer.from(decodeRecord(IDENTITY_KEY, encoded)).equals(identityBytes)
    );
  } catch {
    return false;
  }
}

function readHead(device: Device): StoredHead | null {
  try {
    const encoded = device.get(HEAD_KEY, null);
    return encoded === undefined ? null : { head: decodeHead(encoded), hash: headHash(encoded) };
  } catch {
    return null;
  }
}

async function isStateIntact(device: Device, head: Head): Promise<boolean> {
  try {
    await verifyState(device, head);
    return true;
  } catch (error) {
    if (error instanceof StorageError) return false;
    throw error;
  }
}

type IntactLog = Pick<Head, 'base' | 'baseHash' | 'lastIndex' | 'lastTerm' | 'lastHash'>;

interface Link {
  readonly index: number;
  readonly term: number;
  readonly hash: number;
}

/**
 * Finds the part of the log that can be kept. That part must have no gap after the applied index.
 * Earlier entries are not needed, because the state covers them. Two parts of the log may be
 * intact: the records that are chained to the base, and the records that are chained to the head.
 */
async function findIntactLog(device: Device, head: Head): Promise<IntactLog> {
  const { base, baseHash, applied } = head;
  let first: Link = { index: base.index, term: base.term, hash: baseHash };
  // The newest run of chained records: the index and the previousHash of the run's first record.
  let run: { readonly from: number; readonly before: number } = {
    from: base.index + 1,
    before: baseHash,
  };
  let previous: Link = first;
  let appliedHash = applied.index === base.index ? baseHash : null;

  const range = toRange(logKey(base.index + 1), LOG_END);
  for await (const page of readPages(device.pages(range, null), 'the log')) {
    for (const [key, value] of page) {
      const record = readRecord(key, value);
      if (record === null || record.index > head.lastIndex) continue;

      const follows =
        record.index === previous.index + 1 &&
        record.previousHash === previous.hash &&
        record.term >= previous.term;
      if (!follows) run = { from: record.index, before: record.previousHash };
      else if (first === previous) first = record;
      previous = record;
      if (record.index === applied.index) appliedHash = record.hash;
    }
  }

  const reachesEnd = previous.index === head.lastIndex && previous.hash === head.lastHash;
  const end = { lastIndex: head.lastIndex, lastTerm: head.lastTerm, lastHash: head.lastHash };
  if (reachesEnd && run.from <= applied.index + 1) {
    const hash = run.from === applied.index + 1 ? run.before : appliedHash;
    if (run.from === base.index + 1 && run.before === baseHash) return { base, baseHash, ...end };
    return { base: applied, baseHash: hash as number, ...end };
  }

  if (first.index >= applied.index)
    return {
      base,
      baseHash,
      lastIndex: logIndex(first.index),
      lastTerm: term(first.term),
      lastHash: first.hash,
    };

  const hash = applied.index === head.lastIndex ? head.lastHash : hashMeta(applied);
  return {
    base: applied,
    baseHash: hash,
    lastIndex: applied.index,
    lastTerm: applied.term,
    lastHash: hash,
  };
}

function readRecord(
  key: Uint8Array,
  value: Uint8Array,
): (Link & { readonly previousHash: number }) | null {
  try {
    const record = decodeLogRecord(key, value);
    return record.index === parseLogIndex(key) ? record : null;
  } catch {
    return null;
  }
}

/**
 * Finds the log records that lie after the end of the new head's log. New entries would collide
 * with those records.
 */
async function findStrayRecords(device: Device, head: Head): Promise<number[]> {
  const stray: number[] = [];
  const range = { ...toRange(logKey(head.lastIndex + 1), LOG_END), keysOnly: true };
  for await (const page of readPages(device.pages(range, null), 'the log'))
    for (const [key] of page) stray.push(parseLogIndex(key));
  return stray;
}
