/*
 * Finds the part of a damaged log that a repair can keep (repair.ts). Each record holds the
 * checksum of the record before it, so damage splits the log into *chains* of records that fit
 * together.
 *
 * Suppose that the log has the entries 1 to 100, and the state includes them up to entry 50, the
 * *applied* index. Entries up to 50 are no longer needed, but there must be no gap after them:
 *
 *   damaged entries   what is kept
 *   20                51 to 100, from the last chain
 *   90                1 to 89, the first chain
 *   20 and 90         an empty log that begins after entry 50
 */

import { logIndex, term } from '../raft/ids.ts';
import { type Device, toRange } from './device.ts';
import { type Head, hashMeta } from './head.ts';
import { LOG_END, logKey, parseLogIndex } from './keys.ts';
import { readPages } from './read.ts';
import { decodeLogRecord, type LogRecord } from './record.ts';

/** The fields of a head that say where the log begins (after `base`) and where it ends. */
export type LogBounds = Pick<Head, 'base' | 'baseHash' | 'lastIndex' | 'lastTerm' | 'lastHash'>;

export type ChainEnd = Pick<LogRecord, 'index' | 'term' | 'hash'>;

interface Chain {
  readonly firstIndex: number;
  /** The checksum that the chain's first record expects of the record before it. */
  readonly previousHash: number;
  end: ChainEnd;
}

/** A log without entries that begins after `base`. */
export const createEmptyLog = (base: Head['base'], hash = hashMeta(base)): LogBounds => ({
  base,
  baseHash: hash,
  lastIndex: base.index,
  lastTerm: base.term,
  lastHash: hash,
});

export async function findIntactLog(device: Device, head: Head): Promise<LogBounds> {
  const { base, baseHash, applied } = head;
  const firstChain: Chain = {
    firstIndex: base.index + 1,
    previousHash: baseHash,
    end: { index: base.index, term: base.term, hash: baseHash },
  };
  let lastChain = firstChain;
  let appliedHash = applied.index === base.index ? baseHash : null;

  const range = toRange(logKey(base.index + 1), LOG_END);
  for await (const page of readPages(device.pages(range, null), 'the log')) {
    for (const [key, value] of page) {
      const record = readRecord(key, value);
      if (record === null || record.index > head.lastIndex) continue;

      if (follows(record, lastChain.end)) lastChain.end = record;
      else lastChain = { firstIndex: record.index, previousHash: record.previousHash, end: record };
      if (record.index === applied.index) appliedHash = record.hash;
    }
  }

  return (
    keepLastChain(head, lastChain, appliedHash) ??
    keepFirstChain(head, firstChain) ??
    keepNothing(head)
  );
}

const follows = (record: LogRecord, previous: ChainEnd): boolean =>
  record.index === previous.index + 1 &&
  record.previousHash === previous.hash &&
  record.term >= previous.term;

/** Returns null unless the chain has all entries after the applied index. */
function keepLastChain(head: Head, chain: Chain, appliedHash: number | null): LogBounds | null {
  const { base, baseHash, applied, lastIndex, lastTerm, lastHash } = head;
  const reachesEnd = chain.end.index === lastIndex && chain.end.hash === lastHash;
  if (!reachesEnd || chain.firstIndex > applied.index + 1) return null;

  const isWholeLog = chain.firstIndex === base.index + 1 && chain.previousHash === baseHash;
  if (isWholeLog) return { base, baseHash, lastIndex, lastTerm, lastHash };

  const containsApplied = chain.firstIndex <= applied.index;
  const newBaseHash = containsApplied ? (appliedHash as number) : chain.previousHash;
  return { base: applied, baseHash: newBaseHash, lastIndex, lastTerm, lastHash };
}

/** Returns null unless the chain reaches the applied index. */
function keepFirstChain({ base, baseHash, applied }: Head, { end }: Chain): LogBounds | null {
  if (end.index < applied.index) return null;
  return {
    base,
    baseHash,
    lastIndex: logIndex(end.index),
    lastTerm: term(end.term),
    lastHash: end.hash,
  };
}

function keepNothing({ applied, lastIndex, lastHash }: Head): LogBounds {
  // If every entry was applied, nothing is lost, and the unchanged checksum shows that.
  return applied.index === lastIndex ? createEmptyLog(applied, lastHash) : createEmptyLog(applied);
}

/** Returns null if the record is damaged. */
function readRecord(key: Uint8Array, value: Uint8Array): LogRecord | null {
  try {
    const record = decodeLogRecord(key, value);
    return record.index === parseLogIndex(key) ? record : null;
  } catch {
    return null;
  }
}
