/*
 * The queue of writes (R1 to R4 in README.md). The core collects changes into one write, which the
 * next `drain` issues with the next sequence number. A message that depends on that write is held
 * back until a `persisted` event reports the write's number. Messages never wait for a term and
 * index instead, because those may belong to another entry by the time they are durable (trap A5).
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type { WriteRequest } from './effects.ts';
import type { Entry, HardState, SnapshotMeta } from './entry.ts';
import {
  type LogIndex,
  maxIndex,
  minIndex,
  NO_INDEX,
  NO_TERM,
  plus,
  type ServerId,
  type WriteSeq,
} from './ids.ts';
import { invariant } from './invariant.ts';
import type { AppendResponse, Message } from './message.ts';
import type { RaftState, WriteQueue } from './state.ts';

export function createWriteQueue(durableIndex: LogIndex, commitWritten: LogIndex): WriteQueue {
  return {
    nextSeq: 1 as WriteSeq,
    persistedSeq: 0 as WriteSeq,
    hardSeq: 0 as WriteSeq,
    dirty: false,
    hardDirty: false,
    truncateFrom: null,
    entries: [],
    snapshot: null,
    commitWritten,
    durableIndex,
    issued: [],
    held: [],
  };
}

/** Called when term, vote or repair has changed. */
export function writeHardState(writes: WriteQueue): void {
  writes.dirty = true;
  writes.hardDirty = true;
  writes.hardSeq = writes.nextSeq;
}

export function writeEntry(writes: WriteQueue, entry: Entry): void {
  writes.dirty = true;
  writes.entries.push(entry);
}

export function writeTruncation(writes: WriteQueue, from: LogIndex): void {
  while (
    writes.entries.length > 0 &&
    (writes.entries[writes.entries.length - 1] as Entry).index >= from
  )
    writes.entries.pop();

  writes.dirty = true;
  writes.truncateFrom = writes.truncateFrom === null ? from : minIndex(writes.truncateFrom, from);
  limitDurable(writes, plus(from, -1));
}

/**
 * Requests the write that makes a staged snapshot live. `keepsRest` says whether the entries after
 * the snapshot stay in the log. If they do not, the log counts as durable only up to `commit`.
 */
export function writeSnapshot(
  writes: WriteQueue,
  snapshot: SnapshotMeta,
  keepsRest: boolean,
  commit: LogIndex,
): void {
  const after = plus(snapshot.index, 1);
  writes.dirty = true;
  writes.snapshot = snapshot;

  if (keepsRest) {
    writes.entries = writes.entries.filter((entry) => entry.index >= after);
    if (writes.truncateFrom !== null) writes.truncateFrom = maxIndex(writes.truncateFrom, after);
  } else {
    writes.entries = [];
    writes.truncateFrom = after;
    limitDurable(writes, commit);
  }
}

/** The entries after `last` have been replaced, so no earlier write makes those indexes durable. */
function limitDurable(writes: WriteQueue, last: LogIndex): void {
  writes.durableIndex = minIndex(writes.durableIndex, last);
  for (const write of writes.issued) write.last = minIndex(write.last, last);
}

/**
 * Returns the collected changes as a write request with the next number, or null if there are none.
 */
export function issueWrite(state: RaftState): WriteRequest | null {
  const { writes } = state;
  if (!writes.dirty) return null;

  const seq = writes.nextSeq;
  let hardState: HardState | null = null;
  if (writes.hardDirty || writes.commitWritten !== state.commit) {
    // A new commit index does not cause a write by itself. It is stored with the next write.
    const { term, vote, commit, repair } = state;
    hardState = repair === null ? { term, vote, commit } : { term, vote, commit, repair };
    writes.commitWritten = state.commit;
  }
  const write: WriteRequest = {
    seq,
    hardState,
    truncateFrom: writes.truncateFrom,
    entries: writes.entries,
    snapshot: writes.snapshot,
  };

  writes.issued.push({ seq, last: state.log.last, tick: state.tick });
  writes.nextSeq = (seq + 1) as WriteSeq;
  writes.dirty = false;
  writes.hardDirty = false;
  writes.truncateFrom = null;
  writes.entries = [];
  writes.snapshot = null;
  return write;
}

/**
 * Called when all write requests up to `seq` are durable. Releases the messages that were waiting
 * for those writes, except for messages from an older term. Returns false if the writes were
 * already known to be durable.
 */
export function markPersisted(state: RaftState, seq: WriteSeq): boolean {
  const { writes } = state;
  invariant(
    seq < writes.nextSeq,
    'only issued writes can be persisted: seq, next',
    seq,
    writes.nextSeq,
  );
  if (seq <= writes.persistedSeq) return false;
  writes.persistedSeq = seq;

  let completed = 0;
  for (const write of writes.issued) {
    if (write.seq > seq) break;
    writes.durableIndex = maxIndex(writes.durableIndex, write.last);
    completed += 1;
  }
  writes.issued.splice(0, completed);

  let released = 0;
  for (const { seq: awaitedSeq, message } of writes.held) {
    if (awaitedSeq > seq) break;
    if (message.term === state.term) state.outbox.push(message);
    released += 1;
  }
  writes.held.splice(0, released);
  return true;
}

/** Whether the current term and vote are durable. */
export const hardStateDurable = (writes: WriteQueue): boolean =>
  writes.hardSeq <= writes.persistedSeq;

/** Returns the number of the write that will make all changes so far durable. */
const newestSeq = (writes: WriteQueue): WriteSeq =>
  writes.dirty ? writes.nextSeq : ((writes.nextSeq - 1) as WriteSeq);

/** Sends a message when the current term and vote are durable (trap A1). */
export function sendWhenDurable(state: RaftState, message: Message): void {
  if (hardStateDurable(state.writes)) state.outbox.push(message);
  else hold(state.writes, state.writes.hardSeq, message);
}

/** Acknowledges the log up to `match` when it is durable (paper section 5.3, trap A5). */
export function acknowledge(state: RaftState, to: ServerId, match: LogIndex): void {
  const { writes } = state;
  const message: AppendResponse = {
    type: 'appendResponse',
    from: state.id,
    to,
    term: state.term,
    accepted: true,
    matchIndex: match,
    rejectedIndex: NO_INDEX,
    hintIndex: NO_INDEX,
    hintTerm: NO_TERM,
  };

  if (match <= writes.durableIndex && hardStateDurable(writes) && state.installing === null) {
    state.outbox.push(message);
    return;
  }

  const seq = newestSeq(writes);
  const newest = writes.held[writes.held.length - 1];
  // Appends in the same write are acknowledged together.
  if (newest?.seq === seq && acknowledgesSameLeader(newest.message, message)) {
    if (newest.message.matchIndex < match) newest.message = message;
    return;
  }

  hold(writes, seq, message);
}

const acknowledgesSameLeader = (held: Message, next: AppendResponse): held is AppendResponse =>
  held.type === 'appendResponse' && held.accepted && held.to === next.to && held.term === next.term;

/**
 * Keeps a message back until the write `seq` is durable. The held messages stay sorted by `seq`.
 */
function hold(writes: WriteQueue, seq: WriteSeq, message: Message): void {
  invariant(
    seq > writes.persistedSeq,
    'a held message waits for a pending write: seq, persisted',
    seq,
    writes.persistedSeq,
  );

  let i = writes.held.length;
  while (i > 0 && (writes.held[i - 1] as { seq: WriteSeq }).seq > seq) i -= 1;
  if (i === writes.held.length) writes.held.push({ seq, message });
  else writes.held.splice(i, 0, { seq, message });
}

/**
 * Returns how many ticks ago the oldest pending write was issued, or 0 if no write is pending (trap
 * A22).
 */
export const oldestWriteTicks = (state: RaftState): number =>
  state.writes.issued.length === 0
    ? 0
    : state.tick - (state.writes.issued[0] as { tick: number }).tick;
