/*
 * Opens a device when a manager starts. An empty device gets an identity and its first *head*, the
 * record that says where the log and the state stand (head.ts). On any other device, these things
 * are verified in order:
 *
 * 1. The identity belongs to this server.
 * 2. The head matches the position file, so no acknowledged batch is missing (position.ts).
 * 3. The log is an unbroken chain of checksums, and ends where the head says.
 * 4. Every record of the state matches its checksum. If the device allows it, one range of records
 *    is left for later (deferred-tables.ts).
 *
 * If a check finds damage, repair.ts drops the damaged data, and the checks run once more.
 */

import { decodeConfiguration, entryKind } from '../raft/codec.ts';
import type { Configuration, Entry, IndexedConfiguration, SnapshotMeta } from '../raft/entry.ts';
import {
  type LogIndex,
  NO_INDEX,
  NO_SERVER,
  NO_TERM,
  type ServerId,
  type Term,
} from '../raft/ids.ts';
import { type Device, toRange } from './device.ts';
import { type OpenHead, recordDroppedTail } from './dropped-tail.ts';
import { decodeHead, encodeHead, type Head, headHash } from './head.ts';
import { type ChainEnd, createEmptyLog } from './intact-log.ts';
import { FORMAT_VERSION, HEAD_KEY, IDENTITY_KEY, LOG_END, logKey, parseLogIndex } from './keys.ts';
import {
  encodePosition,
  isHeadConsistent,
  newestPosition,
  type Position,
  settledPosition,
  slotToOverwrite,
} from './position.ts';
import {
  finish,
  newestGeneration,
  readAhead,
  readPages,
  type StateVisitor,
  verifyState,
} from './read.ts';
import {
  damaged,
  decodeLogRecord,
  decodeRecord,
  describeDamage,
  encodeRecord,
  type LogRecord,
  toEntry,
} from './record.ts';
import { repairDevice } from './repair.ts';
import { type KeyRange, type LogSize, StorageError, type StorageIdentity } from './storage.ts';

export interface EngineOptions {
  readonly clusterId: string;
  readonly serverId: ServerId;
  /** The initial configuration. Used at first boot only. */
  readonly bootstrap: Configuration;
  /**
   * The maximum bytes of data in `recovered.tail`. The tail holds at least one entry, even if that
   * entry is larger.
   */
  readonly maxTailBytes: number;
  /**
   * Lets the caller see the state records that are read for verification while the storage is being
   * opened. This function is called before each pass over the records. A repair begins a new pass,
   * and only the last pass shows the state that was really opened.
   */
  readonly visitState?: () => StateVisitor;
  /**
   * The keys of the state that need not be verified before the storage is used. The caller must not
   * scan them with `scanState`, and must run `verifyDeferred` afterwards.
   */
  readonly deferrable?: KeyRange;
  /** Returns a random incarnation for a new directory. Called at first boot. */
  readonly randomIncarnation: () => string;
}

/** The result of recovery. */
export interface OpenResult extends OpenHead {
  readonly identity: StorageIdentity;
  /** The newest entries of the log, up to `maxTailBytes`. */
  readonly tail: readonly Entry[];
  readonly configurations: readonly IndexedConfiguration[];
  readonly logSizes: readonly LogSize[];
  /** The next unused *generation*, which is the number in the keys of one copy of the state. */
  readonly nextGeneration: number;
  /**
   * The index of the first log record on disk. It may be before the base of the log, because
   * compacted records are deleted later.
   */
  readonly oldestRecord: number;
  /**
   * The damage that was found while opening the device, either now or when the current repair
   * began.
   */
  readonly damage: string | null;
}

/**
 * Reads and verifies the head, the log and the state. If the other managers can restore damaged
 * data, that data is dropped and a repair mark is set (repair.ts). If the device cannot be opened,
 * this rejects with a StorageError and changes nothing.
 */
export async function openDevice(device: Device, options: EngineOptions): Promise<OpenResult> {
  const opened = await openOrRepair(device, options);
  // A dropped tail is an unreadable last write, which was cut off LevelDB's files.
  if (device.droppedTail == null) return opened;
  return { ...opened, ...(await recordDroppedTail(device, options, opened, device.droppedTail)) };
}

async function openOrRepair(device: Device, options: EngineOptions): Promise<OpenResult> {
  try {
    return await openIntact(device, options);
  } catch (error) {
    if (!(error instanceof StorageError) || error.code !== 'storageDamaged') throw error;
    // A repair keeps the files of the database, so all of them must be intact.
    if (device.deferral !== undefined) await finish(device.deferral.verifyFiles());
    await repairDevice(device, options, error);
    return {
      ...(await openIntact(device, options)),
      damage: device.damage ?? describeDamage(error),
    };
  }
}

async function openIntact(device: Device, options: EngineOptions): Promise<OpenResult> {
  // The identity is stored twice: in the database, and in the position file (`identityBytes`).
  const encodedIdentity = device.get(IDENTITY_KEY, null);
  if (encodedIdentity === undefined) {
    if (device.identityBytes !== null)
      throw damaged('The identity record is missing, though first boot was completed here');
    return initializeDevice(device, options);
  }

  const identityBytes = decodeRecord(IDENTITY_KEY, encodedIdentity);
  // The first boot was interrupted. Nothing was acknowledged yet, so the first boot can start
  // again.
  if (device.identityBytes === null) return initializeDevice(device, options);

  const identity = verifyBothIdentities(identityBytes, device.identityBytes, options);
  const { head, headHash: hash, slotSequence } = checkHead(device);
  const log = await checkLog(device, head, options.maxTailBytes);
  const skipped = device.deferral?.range ?? null;
  await verifyState(device, head, options.visitState?.(), skipped);
  if (skipped === null) device.deferral?.markVerified();

  return {
    identity,
    head,
    headHash: hash,
    slotSequence,
    nextSlot: slotToOverwrite(device),
    ...log,
    nextGeneration: Math.max(head.generation, await newestGeneration(device)) + 1,
    oldestRecord: await findOldestRecord(device, head),
    damage: head.damage ?? null,
  };
}

/** Any positive number would do. 0 marks a slot of the position file that was never written. */
const FIRST_SLOT_SEQUENCE = 2;

async function initializeDevice(device: Device, options: EngineOptions): Promise<OpenResult> {
  const existing = device.get(HEAD_KEY, null);
  if (existing !== undefined && decodeHead(existing).sequence !== 1)
    throw damaged('First boot is marked as unfinished, but the database holds later writes');

  const identity: StorageIdentity = {
    clusterId: options.clusterId,
    serverId: options.serverId,
    incarnation: options.randomIncarnation(),
  };
  const identityBytes = encodeIdentity(identity);
  const base: SnapshotMeta = { index: NO_INDEX, term: NO_TERM, configuration: options.bootstrap };
  const head: Head = {
    sequence: 1,
    previousHash: 0,
    hardState: { term: NO_TERM, vote: NO_SERVER, commit: NO_INDEX },
    ...createEmptyLog(base),
    applied: base,
    generation: 1,
  };

  await device.initialize(identityBytes);
  const encoded = encodeHead(head);
  const batch = device.batch();
  batch.put(IDENTITY_KEY, encodeRecord(IDENTITY_KEY, identityBytes));
  batch.put(HEAD_KEY, encoded);
  await batch.write(true);
  const hash = headHash(encoded);
  await device.writeSlot(
    0,
    encodePosition(settledPosition(head, hash, FIRST_SLOT_SEQUENCE, device.boot)),
  );
  await device.initialized();

  return {
    identity,
    head,
    headHash: hash,
    slotSequence: FIRST_SLOT_SEQUENCE,
    nextSlot: 1,
    tail: [],
    configurations: [],
    logSizes: [],
    damage: null,
    nextGeneration: 2,
    oldestRecord: 1,
  };
}

interface StoredIdentity extends StorageIdentity {
  readonly formatVersion: number;
}

const encodeIdentity = (identity: StorageIdentity): Buffer =>
  Buffer.from(
    JSON.stringify({ formatVersion: FORMAT_VERSION, ...identity } satisfies StoredIdentity),
  );

/** Decodes a stored identity. Throws `dataTooOld`, `formatVersion` or `storageDamaged`. */
export function decodeIdentity(bytes: Uint8Array): StorageIdentity {
  let identity: StoredIdentity;
  try {
    identity = JSON.parse(
      Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString(),
    ) as StoredIdentity;
  } catch (error) {
    throw damaged('The identity cannot be read, although its checksum is valid', error);
  }

  checkFormatVersion(identity.formatVersion);
  return {
    clusterId: identity.clusterId,
    serverId: identity.serverId,
    incarnation: identity.incarnation,
  };
}

/**
 * Checks that a stored identity belongs to this server. Throws the same errors as decodeIdentity,
 * and also `identityMismatch`. This is called before LevelDB is opened, and again with the identity
 * that is stored in LevelDB.
 */
export function verifyIdentity(
  bytes: Uint8Array,
  expected: { readonly clusterId: string; readonly serverId: ServerId },
): StorageIdentity {
  const identity = decodeIdentity(bytes);
  if (identity.clusterId !== expected.clusterId) {
    throw new StorageError(
      'identityMismatch',
      `The data directory belongs to cluster ${JSON.stringify(identity.clusterId)}, and this manager is started for cluster ${JSON.stringify(expected.clusterId)}. Give it its own directory, or the right cluster id.`,
    );
  }
  if (identity.serverId !== expected.serverId) {
    throw new StorageError(
      'identityMismatch',
      `The data directory belongs to server ${identity.serverId}, and this manager is started as server ${expected.serverId}. Two managers may never share or swap directories: give it its own.`,
    );
  }
  return identity;
}

function verifyBothIdentities(
  identityBytes: Uint8Array,
  fileIdentityBytes: Uint8Array,
  options: EngineOptions,
): StorageIdentity {
  const identity = verifyIdentity(identityBytes, options);
  if (!Buffer.from(identityBytes).equals(fileIdentityBytes)) {
    throw new StorageError(
      'identityMismatch',
      'The database and the position file beside it come from different directories: one of the two was copied or swapped. Put the matching one back.',
    );
  }
  return identity;
}

function checkHead(device: Device): Pick<OpenHead, 'head' | 'headHash' | 'slotSequence'> {
  const encoded = device.get(HEAD_KEY, null);
  if (encoded === undefined) throw damaged('The head record is missing');
  const head = decodeHead(encoded);
  const hash = headHash(encoded);

  const newest = newestPosition(device);
  if (newest === null) throw damaged('Neither slot of the position file can be read');
  if (!isHeadConsistent(head, hash, newest, device)) {
    const relation = describeRelation(head, newest);
    throw damaged(
      `The database is at batch ${head.sequence} (last log entry ${head.lastIndex}), ${relation} what the position file records: batch ${newest.acknowledged.sequence} was ` +
        `acknowledged, and batch ${newest.next.sequence} led to log entry ${newest.lastIndex} in term ${newest.term}. Acknowledged writes were lost, or an old copy was put in place`,
    );
  }

  if (head.base.index > head.applied.index || head.applied.index > head.lastIndex) {
    throw damaged(
      `The head record says base ${head.base.index}, applied ${head.applied.index}, last entry ${head.lastIndex}: these contradict each other`,
    );
  }
  return { head, headHash: hash, slotSequence: newest.slotSequence };
}

function describeRelation({ sequence }: Head, position: Position): string {
  if (sequence < position.acknowledged.sequence) return 'older than';
  if (sequence > position.next.sequence + 1) return 'newer than';
  return 'different from';
}

/**
 * The size of the log is sampled whenever it has grown by this factor, so even a long log has few
 * samples.
 */
const SAMPLE_GROWTH = 1.01;

/**
 * Verifies the hash chain of the log. PERF: only the tail is decoded, because a log can have
 * hundreds of MB.
 */
async function checkLog(
  device: Device,
  head: Head,
  maxTailBytes: number,
): Promise<Pick<OpenResult, 'tail' | 'configurations' | 'logSizes'>> {
  const logSizes: LogSize[] = [];
  let dataBytes = 0;
  const configurations: IndexedConfiguration[] = [];
  const tail = new NewestRecords(maxTailBytes);
  let last: ChainEnd = { index: head.base.index, term: head.base.term, hash: head.baseHash };

  const all = toRange(logKey(head.base.index + 1), LOG_END);
  for await (const page of readAhead(readPages(device.pages(all, null), 'the log'))) {
    for (const [key, value] of page) {
      const record = decodeLogRecord(key, value);
      checkFollows(last, key, record, head);
      last = record;

      const { index, term } = record;
      if (entryKind(record.encoded) === 'configuration')
        configurations.push(toConfiguration(record));

      dataBytes += record.dataBytes;
      const hasGrown = dataBytes > (logSizes.at(-1)?.dataBytes ?? 0) * SAMPLE_GROWTH;
      if (index === head.applied.index || (index < head.applied.index && hasGrown))
        logSizes.push({ index: index as LogIndex, term: term as Term, dataBytes });

      tail.add(record);
    }
    tail.trim();
  }

  const { index, hash, term } = last;
  if (index !== head.lastIndex || hash !== head.lastHash || term !== head.lastTerm) {
    throw damaged(
      `The log ends at entry ${index}; the head record says ${head.lastIndex}, term ${head.lastTerm}`,
    );
  }
  return { tail: tail.records.map(toEntry), configurations, logSizes };
}

class NewestRecords {
  readonly records: LogRecord[] = [];
  readonly #maxBytes: number;
  #bytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  add(record: LogRecord): void {
    this.records.push(record);
    this.#bytes += record.dataBytes;
  }

  /** Drops the oldest records until the rest fit into `maxBytes`, but always keeps the last. */
  trim(): void {
    let dropped = 0;
    while (this.#bytes > this.#maxBytes && dropped < this.records.length - 1) {
      this.#bytes -= (this.records[dropped] as LogRecord).dataBytes;
      dropped += 1;
    }
    this.records.splice(0, dropped);
  }
}

/** Throws `storageDamaged` unless the record is the next link of the log's hash chain. */
function checkFollows(previous: ChainEnd, key: Uint8Array, record: LogRecord, head: Head): void {
  const { index, hash, term } = previous;
  if (parseLogIndex(key) !== index + 1)
    throw damaged(
      `Log entry ${index + 1} is missing: the next one on disk is ${parseLogIndex(key)}`,
    );
  if (record.index !== index + 1)
    throw damaged(`Log entry ${index + 1} contains entry ${record.index}`);
  if (record.index > head.lastIndex)
    throw damaged(`Log entry ${record.index} lies after the last one, ${head.lastIndex}`);
  if (record.previousHash !== hash)
    throw damaged(
      `Log entry ${record.index} does not follow the entry ${index} that is on disk: the hash chain is broken between the two`,
    );
  if (record.term < term)
    throw damaged(
      `Log entry ${record.index} has term ${record.term}, less than the term ${term} of the entry before it`,
    );
}

function toConfiguration(record: LogRecord): IndexedConfiguration {
  const { index, data } = toEntry(record);
  try {
    return { index, configuration: decodeConfiguration(data) };
  } catch (error) {
    throw damaged(
      `Log entry ${index} holds a configuration that cannot be decoded, although its checksum is valid`,
      error,
    );
  }
}

async function findOldestRecord(device: Device, head: Head): Promise<number> {
  const before = {
    ...toRange(logKey(0), logKey(head.base.index + 1), 1),
    limit: 1,
    keysOnly: true,
  };
  for await (const page of readPages(device.pages(before, null), 'the log')) {
    for (const [key] of page) return parseLogIndex(key);
  }
  return head.base.index + 1;
}

/** Throws `dataTooOld` or `formatVersion` unless this build reads directories of that version. */
export function checkFormatVersion(version = 0): void {
  if (version < FORMAT_VERSION)
    throw new StorageError(
      'dataTooOld',
      'The data directory was written by a release before 0.12.0, and this release cannot read it. Nothing was changed. To keep the data, make a backup with Quorate 0.11.0, restore that backup with 0.12.0, and then upgrade to this release. See docs/operations/upgrade.md#from-a-clone-of-0110',
    );
  if (version !== FORMAT_VERSION)
    throw new StorageError(
      'formatVersion',
      `The data directory has format version ${version}; this version of Quorate reads ${FORMAT_VERSION}. Nothing was changed. Start the version that wrote it.`,
    );
}
