/*
 * The repair of a damaged directory. Suppose that a bit has flipped in entry 90 of a log that ends
 * at entry 100. The peers can send those entries again, but until they have, this server must not
 * vote. So the damaged data is dropped, and the head gets a *repair mark* that holds the old end of
 * the log (raft/repair.ts). The *head* is the record that says where the log and the state stand.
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
 * raft/repair.ts has the source and the proof.
 */

import type { Configuration, HardState, RepairMark, SnapshotMeta } from '../raft/entry.ts';
import { logIndex, NO_INDEX, NO_TERM, type ServerId } from '../raft/ids.ts';
import { type Device, toRange } from './device.ts';
import { decodeHead, encodeHead, type Head, headHash, repairBoundsFromHead } from './head.ts';
import { createEmptyLog, findIntactLog, type LogBounds } from './intact-log.ts';
import { HEAD_KEY, IDENTITY_KEY, LOG_END, logKey, parseLogIndex } from './keys.ts';
import {
  encodePosition,
  isDamagedPosition,
  isHeadConsistent,
  newestPosition,
  type Position,
  repairBoundsFromPosition,
  type Slots,
  settledPosition,
  slotToOverwrite,
} from './position.ts';
import { newestGeneration, readPages, verifyState } from './read.ts';
import {
  decodeRecord,
  describeDamage,
  encodeRecord,
  HARD_STATE_UNKNOWN,
  unrepairable,
} from './record.ts';
import { StorageError } from './storage.ts';

export interface RepairOptions {
  readonly serverId: ServerId;
  readonly bootstrap: Configuration;
}

interface StoredHead {
  readonly head: Head;
  readonly hash: number;
}

/** What this server may have told its peers before the damage. */
interface Acknowledged {
  readonly source: 'head' | 'positionFile';
  readonly hardState: HardState;
  /** The mark to set if entries are missing. */
  readonly lost: RepairMark;
  /** The head that the repaired head will follow. */
  readonly lastHead: { readonly sequence: number; readonly hash: number };
}

/** The data that the repaired directory will have. */
interface KeptData {
  readonly log: LogBounds;
  readonly applied: SnapshotMeta;
  readonly generation: number;
}

const TWO_HISTORIES =
  'the database and the position file contradict each other, as if one of them was restored from a copy';
const NO_PEERS =
  'this manager is alone in its cluster, so no other manager can restore the lost data';

/**
 * Repairs a damaged directory so that it can be opened, or rejects with an `unrepairable` error.
 */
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
  // A head is trusted only in a database that provably belongs to this directory.
  const found = hasIdentity(device, identityBytes) ? readHead(device) : null;
  const old = found?.head;
  const acknowledged = findAcknowledged(device, found, newest, cause);

  const hasState = old !== undefined && (await isStateIntact(device, old));
  const intact = hasState ? keepState(old, await findIntactLog(device, old)) : null;
  const hasLostNothing = acknowledged.source === 'head' && intact?.hasSameLogEnd === true;

  const configuration = old?.applied.configuration ?? options.bootstrap;
  if (!hasLostNothing && isOnlyVoter(configuration, options)) throw noPeers(cause);
  const kept = intact ?? createEmptyData(configuration, (await newestGeneration(device)) + 1);

  // An earlier repair may still be unfinished.
  const earlierMark = acknowledged.hardState.repair ?? null;
  const mark = hasLostNothing ? earlierMark : acknowledged.lost;
  const head = createHead(acknowledged, kept, mark, old?.damage ?? damage);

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

/** Trusts the head if it matches the position file, and otherwise the position file. May throw. */
function findAcknowledged(
  device: Device,
  found: StoredHead | null,
  newest: Position,
  cause: StorageError,
): Acknowledged {
  if (found !== null) {
    const { head, hash } = found;
    if (isHeadConsistent(head, hash, newest, device)) {
      const lastHead = { sequence: head.sequence, hash };
      return { source: 'head', lastHead, ...repairBoundsFromHead(head) };
    }

    const isOldCopy = head.sequence < newest.acknowledged.sequence;
    if (!isOldCopy) throw unrepairable(cause, TWO_HISTORIES);
  }

  const problem = validateSlots(device);
  if (problem !== null) throw unrepairable(cause, problem);
  return {
    source: 'positionFile',
    lastHead: newest.next,
    ...repairBoundsFromPosition(newest, device),
  };
}

function keepState(old: Head, log: LogBounds): KeptData & { readonly hasSameLogEnd: boolean } {
  const hasSameLogEnd = log.lastIndex === old.lastIndex && log.lastHash === old.lastHash;
  return { log, applied: old.applied, generation: old.generation, hasSameLogEnd };
}

/** The keys of state records begin with a generation, so an unused generation is an empty state. */
function createEmptyData(configuration: Configuration, unusedGeneration: number): KeptData {
  const applied: SnapshotMeta = { index: NO_INDEX, term: NO_TERM, configuration };
  return { log: createEmptyLog(applied), applied, generation: unusedGeneration };
}

function createHead(
  { hardState, lastHead }: Acknowledged,
  { log, applied, generation }: KeptData,
  mark: RepairMark | null,
  damage: string,
): Head {
  const { term, vote } = hardState;
  const commit = logIndex(Math.min(hardState.commit, log.lastIndex));
  return {
    sequence: lastHead.sequence + 1,
    previousHash: lastHead.hash,
    hardState: mark === null ? { term, vote, commit } : { term, vote, commit, repair: mark },
    ...log,
    applied,
    generation,
    damage: mark === null ? null : damage,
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
  if (isOnlyVoter(options.bootstrap, options)) return noPeers(cause);
  const problem = validateSlots(device);
  return problem === null ? null : unrepairable(cause, problem);
}

/**
 * Returns the reason why the newest term and vote are unknown, or null if they are known. A corrupt
 * slot may hold a newer vote than the readable slot does.
 */
export function validateSlots({ slots, note }: Pick<Slots, 'slots' | 'note'>): string | null {
  if (!slots.some(isDamagedPosition) && newestPosition({ slots, note }) !== null) return null;
  return 'a slot of the position file cannot be read either, so the newest term and vote that this server gave are not known';
}

const noPeers = (cause: StorageError): StorageError =>
  unrepairable(cause, NO_PEERS, { isSingleManager: true });

const isOnlyVoter = ({ voters }: Configuration, { serverId }: RepairOptions): boolean =>
  voters.length === 1 && voters[0] === serverId;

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

/**
 * Finds the log records that lie after the end of the new head's log. New entries would collide
 * with those records.
 */
async function findStrayRecords(device: Device, head: Head): Promise<number[]> {
  const stray: number[] = [];
  const range = { ...toRange(logKey(head.lastIndex + 1), LOG_END), keysOnly: true };
  for await (const page of readPages(device.pages(range, null), 'the log')) {
    for (const [key] of page) stray.push(parseLogIndex(key));
  }
  return stray;
}
