import { crc32 } from 'node:zlib';
import type { Configuration, HardState, RepairMark, SnapshotMeta } from '../raft/entry.ts';
import { type LogIndex, logIndex, type Term, term } from '../raft/ids.ts';
import { HEAD_KEY } from './keys.ts';
import { damaged, decodeRecord, encodeRecord, readChecksum, writeUint53 } from './record.ts';

/**
 * The head is the record that says where the log and the state stand after a batch. Every batch
 * rewrites the head, so the head is always exactly as new as the last batch. Heads form a chain, in
 * which each head holds the checksum of the previous head.
 */
export interface Head {
  /** Counts synced batches of this directory: 1, 2, 3, ... */
  readonly sequence: number;
  /** The checksum of the previous head, or 0 for the first head. */
  readonly previousHash: number;
  readonly hardState: HardState;
  /** The last compacted entry. The log begins after it. */
  readonly base: SnapshotMeta;
  /** The previousHash of the record at base.index + 1. */
  readonly baseHash: number;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  readonly lastHash: number;
  /** The last entry that the stored state includes. */
  readonly applied: SnapshotMeta;
  /** The number in the keys of the live state records. Each installed snapshot has a new number. */
  readonly generation: number;
  /** The damage that caused the current repair (hardState.repair), if any. */
  readonly damage?: string | null;
}

/** Encodes the head as JSON, because the head is small and people can read JSON in a hex dump. */
export const encodeHead = (head: Head): Buffer =>
  encodeRecord(HEAD_KEY, Buffer.from(serializeHead(head)));

/**
 * A head as it is stored on disk. The configuration of `applied` is left out if it is the same as
 * the configuration of `base`.
 */
type StoredHead = readonly [
  position: readonly [
    sequence: number,
    previousHash: number,
    hardState: HardState,
    base: readonly [LogIndex, Term, hash: number],
    last: readonly [LogIndex, Term, hash: number],
    applied: readonly [LogIndex, Term],
    generation: number,
    damage: string | null,
  ],
  ofBase: Configuration,
  ofApplied?: Configuration,
];

/**
 * PERF: the head makes up most of a small batch, and a sync takes longer whenever the file needs
 * another block. So the stored head uses few field names, and does not repeat a configuration.
 */
export function serializeHead(head: Head): string {
  const { base, applied } = head;
  const position = JSON.stringify([
    head.sequence,
    head.previousHash,
    head.hardState,
    [base.index, base.term, head.baseHash],
    [head.lastIndex, head.lastTerm, head.lastHash],
    [applied.index, applied.term],
    head.generation,
    head.damage ?? null,
  ] satisfies StoredHead[0]);
  const ofBase = serializeConfiguration(base.configuration);
  const ofApplied = serializeConfiguration(applied.configuration);
  return ofApplied === ofBase ? `[${position},${ofBase}]` : `[${position},${ofBase},${ofApplied}]`;
}

const configurationTexts = new WeakMap<Configuration, string>();

function serializeConfiguration(configuration: Configuration): string {
  let text = configurationTexts.get(configuration);
  if (text === undefined) {
    text = JSON.stringify(configuration);
    configurationTexts.set(configuration, text);
  }
  return text;
}

function toHead([position, ofBase, ofApplied = ofBase]: StoredHead): Head {
  const [sequence, previousHash, hardState, base, last, applied, generation, damage] = position;
  return {
    sequence,
    previousHash,
    hardState,
    base: { index: base[0], term: base[1], configuration: ofBase },
    baseHash: base[2],
    lastIndex: last[0],
    lastTerm: last[1],
    lastHash: last[2],
    applied: { index: applied[0], term: applied[1], configuration: ofApplied },
    generation,
    damage,
  };
}

export function decodeHead(value: Uint8Array): Head {
  const body = decodeRecord(HEAD_KEY, value);
  try {
    return toHead(
      JSON.parse(Buffer.from(body.buffer, body.byteOffset, body.byteLength).toString()),
    );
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
