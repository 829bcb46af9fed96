import { crc32 } from 'node:zlib';
import type { HardState, RepairMark, SnapshotMeta } from '../raft/entry.js';
import { type LogIndex, logIndex, type Term, term } from '../raft/ids.js';
import { HEAD_KEY } from './keys.js';
import { readChecksum, damaged, encodeRecord, decodeRecord, writeUint53 } from './record.js';

/**
 * The position of log and state after a batch. Every batch rewrites this one record, so it is
 * exactly as new as the last batch. Heads form a chain: each holds the checksum of the one before.
 */
export interface Head {
  /** Counts synced batches of this directory: 1, 2, 3, ... */
  readonly sequence: number;
  /** The checksum of the head before this one; 0 for the first. */
  readonly previousHash: number;
  readonly hardState: HardState;
  readonly base: SnapshotMeta;
  /** The previousHash of the record at base.index + 1. */
  readonly baseHash: number;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly lastHash: number;
  readonly applied: SnapshotMeta;
  /** The generation of the live state records. */
  readonly generation: number;
  /** The damage that caused the current repair (hardState.repair), if any. */
  readonly damage?: string | null;
}

/** JSON, because it is small and people can read it in a hex dump. */
export const encodeHead = (head: Head): Buffer =>
  encodeRecord(HEAD_KEY, Buffer.from(serializeHead(head)));

/** PERF: equals JSON.stringify, but caches `base` and `applied`, which seldom change. */
export function serializeHead(head: Head): string {
  const {
    sequence,
    previousHash,
    hardState,
    base,
    baseHash,
    lastIndex,
    lastTerm,
    lastHash,
    applied,
    generation,
    damage,
  } = head;
  return (
    `{"sequence":${sequence},"previousHash":${previousHash},"hardState":${serializeHardState(hardState)},"base":${serializeMeta(base)},"baseHash":${baseHash},` +
    `"lastIndex":${lastIndex},"lastTerm":${lastTerm},"lastHash":${lastHash},"applied":${serializeMeta(applied)},"generation":${generation},` +
    `"damage":${damage == null ? 'null' : JSON.stringify(damage)}}`
  );
}

const serializeHardState = (hardState: HardState): string =>
  hardState.repair == null
    ? `{"term":${hardState.term},"vote":${hardState.vote},"commit":${hardState.commit}}`
    : JSON.stringify(hardState);

const metaTexts = new WeakMap<SnapshotMeta, string>();

function serializeMeta(meta: SnapshotMeta): string {
  let text = metaTexts.get(meta);
  if (text === undefined) {
    text = JSON.stringify(meta);
    metaTexts.set(meta, text);
  }
  return text;
}

export function decodeHead(value: Uint8Array): Head {
  const body = decodeRecord(HEAD_KEY, value);
  try {
    return JSON.parse(
      Buffer.from(body.buffer, body.byteOffset, body.byteLength).toString(),
    ) as Head;
  } catch (error) {
    throw damaged('The head record cannot be read, although its checksum is valid', error);
  }
}

export const headHash = readChecksum;

/** Used as the previous record's checksum when the base of the log has no record of its own. */
export function hashMeta(meta: SnapshotMeta): number {
  const bytes = Buffer.allocUnsafe(16);
  writeUint53(bytes, meta.index, 0);
  writeUint53(bytes, meta.term, 8);
  return crc32(bytes);
}

/** Upper bounds for the term, the vote and the last entry that this server acknowledged. */
export function repairBoundsFromHead({ hardState, lastIndex, lastTerm }: Head): {
  readonly hardState: HardState;
  readonly lost: RepairMark;
} {
  return {
    hardState,
    lost: {
      index: logIndex(Math.max(lastIndex, hardState.repair?.index ?? 0)),
      term: term(Math.max(lastTerm, hardState.repair?.term ?? 0)),
    },
  };
}
