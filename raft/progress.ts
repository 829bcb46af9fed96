/*
 * What a leader tracks for each peer. A *fetch* reads entries from storage that have left the
 * memory.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import { type LogIndex, NO_INDEX, NO_TERM, plus, type ServerId, type Term } from './ids.ts';
import { invariant } from './invariant.ts';

/** Stands for "no fetch is pending". The ids of fetches from storage begin at 1. */
export const NO_FETCH = 0;
/** The value of `roundTicks` until the peer has completed a catch-up round. */
export const NOT_MEASURED = -1;

export type ProgressState = 'probe' | 'replicate' | 'snapshot';

/**
 * What the leader knows about one peer (nextIndex and matchIndex in paper figure 2). It always
 * holds that 0 <= match < next. The state decides how the leader sends entries to the peer:
 *
 * - probe: The leader sends one append at a time, until the peer accepts an append.
 * - replicate: The leader sends appends without waiting for responses, as far as the window allows.
 * - snapshot: The leader sends no appends, because the peer is receiving a snapshot.
 */
export interface FollowerProgress {
  readonly server: ServerId;
  state: ProgressState;
  /** The peer's log is known to agree with the leader's up to this index. */
  match: LogIndex;
  /** The index of the next entry to send. */
  next: LogIndex;
  /**
   * In the state probe, this is true while the next append must wait until the peer has responded
   * to the previous append or to a heartbeat.
   */
  probeSent: boolean;
  /** The last commit index that was sent to this peer. */
  commitSent: LogIndex;
  /** The tick at which the peer last responded in this term. */
  lastContactAt: number;
  /** The newest round of heartbeats that the peer has acknowledged. */
  roundAcked: number;
  /**
   * The value of `match` at the peer's last heartbeat response. If `match` has not advanced since
   * then, appends may have been lost.
   */
  matchAtHeartbeat: LogIndex;
  /** The tick at which the peer entered the state snapshot. */
  snapshotAt: number;
  /**
   * The id of the pending fetch for this peer (0 if there is none), and the value that `next` had
   * when the fetch was requested.
   */
  fetchId: number;
  fetchNext: LogIndex;
  /** The index and term of an entry that is no longer in memory, as learned from a fetch. */
  knownIndex: LogIndex;
  knownTerm: Term;
  /**
   * These three fields track the catch-up rounds of a learner that will become a voter (thesis
   * 4.2.1). They hold the end of the log when the current round began (0 if there is no round), the
   * tick at which that round began, and how many ticks the previous round took.
   */
  catchUpIndex: LogIndex;
  catchUpStartedAt: number;
  roundTicks: number;
  readonly window: InflightWindow;
}

/** A ring buffer of appends in flight to a peer. `bytes` sums their costs (trap A28). */
export interface InflightWindow {
  /** For each append, the index of its last entry, and its size in bytes. */
  readonly last: LogIndex[];
  readonly cost: number[];
  /** The position of the oldest append in both arrays. */
  head: number;
  count: number;
  bytes: number;
}

export function createProgress(server: ServerId, next: LogIndex, tick: number): FollowerProgress {
  return {
    server,
    state: 'probe',
    match: NO_INDEX,
    next,
    probeSent: false,
    commitSent: NO_INDEX,
    lastContactAt: tick,
    roundAcked: 0,
    matchAtHeartbeat: NO_INDEX,
    snapshotAt: 0,
    fetchId: NO_FETCH,
    fetchNext: NO_INDEX,
    knownIndex: NO_INDEX,
    knownTerm: NO_TERM,
    catchUpIndex: NO_INDEX,
    catchUpStartedAt: 0,
    roundTicks: NOT_MEASURED,
    window: { last: [], cost: [], head: 0, count: 0, bytes: 0 },
  };
}

export function becomeProbe(peer: FollowerProgress, next: LogIndex): void {
  invariant(next > peer.match, 'match < next: match, next', peer.match, next);
  peer.state = 'probe';
  peer.next = next;
  peer.probeSent = false;
  peer.fetchId = NO_FETCH;
  clearWindow(peer.window);
}

export function becomeReplicate(peer: FollowerProgress): void {
  peer.state = 'replicate';
  peer.next = plus(peer.match, 1);
  peer.probeSent = false;
  peer.fetchId = NO_FETCH;
  clearWindow(peer.window);
}

export function becomeSnapshot(peer: FollowerProgress, tick: number): void {
  peer.state = 'snapshot';
  peer.snapshotAt = tick;
  peer.fetchId = NO_FETCH;
  clearWindow(peer.window);
}

/**
 * Records that the peer has acknowledged the entries up to `match`. Returns false if the leader
 * already knew that.
 */
export function advanceMatch(peer: FollowerProgress, match: LogIndex): boolean {
  if (match <= peer.match) return false;
  peer.match = match;
  if (peer.next <= match) peer.next = plus(match, 1);

  const { window } = peer;
  while (window.count > 0 && (window.last[window.head] as LogIndex) <= match) {
    window.bytes -= window.cost[window.head] as number;
    window.head = (window.head + 1) % window.last.length;
    window.count -= 1;
  }
  return true;
}

export const isWindowFull = (window: InflightWindow, maxCount: number, maxBytes: number): boolean =>
  window.count >= maxCount || window.bytes >= maxBytes;

export function addToWindow(
  window: InflightWindow,
  last: LogIndex,
  cost: number,
  maxCount: number,
): void {
  const size = window.last.length;
  if (window.count === size) {
    // PERF: the ring grows as needed and never shrinks.
    invariant(size < maxCount, 'a window holds no more than it may: count', window.count);
    rotateToStart(window);
    window.last.push(last);
    window.cost.push(cost);
  } else {
    const i = (window.head + window.count) % size;
    window.last[i] = last;
    window.cost[i] = cost;
  }

  window.count += 1;
  window.bytes += cost;
}

/** Moves the oldest append of a full ring to position 0, so that the ring can grow at its end. */
function rotateToStart(window: InflightWindow): void {
  for (const last of window.last.splice(0, window.head)) window.last.push(last);
  for (const cost of window.cost.splice(0, window.head)) window.cost.push(cost);
  window.head = 0;
}

function clearWindow(window: InflightWindow): void {
  window.head = 0;
  window.count = 0;
  window.bytes = 0;
}
