/*
 * How a leader replicates its log (paper section 5.3). Proposals are only appended here. They are
 * sent at the next *drain*, when the *shell* (the code that does the core's I/O) collects the
 * effects. What a peer gets depends on its state (progress.ts):
 *
 * - probe: It is unknown where the two logs agree. The leader sends one append, and goes back in
 *   the log after each rejection.
 * - replicate: The logs agree, so the leader sends appends without waiting for responses.
 * - snapshot: The entries that the peer needs are compacted, so the shell sends the whole state.
 *
 * Entries that are no longer in memory are first *fetched* from storage.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import { appendAsLeader, hasTooMuchUncommitted, trackProposed } from './append.ts';
import { advanceLeaderCommit } from './commit.ts';
import type { Entry } from './entry.ts';
import type { StepResult } from './event.ts';
import { getLastContact, sendHeartbeat, startRound } from './heartbeat.ts';
import {
  type LogIndex,
  maxIndex,
  minIndex,
  NO_INDEX,
  NO_SERVER,
  plus,
  type ServerId,
  type Term,
} from './ids.ts';
import { areConsecutive, entryCost, NO_DATA } from './log.ts';
import { isQuorum, isVoter, reachedByQuorum } from './membership.ts';
import { advanceCatchUpRounds, advanceChange } from './membership-change.ts';
import { type AppendResponse, type HeartbeatResponse, NO_ROUND, type TailLost } from './message.ts';
import { BUSY, ignored, OK } from './outcome.ts';
import {
  addToWindow,
  advanceMatch,
  becomeProbe,
  becomeReplicate,
  becomeSnapshot,
  type FollowerProgress,
  isWindowFull,
  NO_FETCH,
} from './progress.ts';
import { settleLeaderReads } from './reads.ts';
import { becomeFollower, becomeLeader } from './roles.ts';
import { fetch, findPeer, getLeader, type Leader, type RaftState } from './state.ts';
import { oldestWriteTicks } from './write-queue.ts';

/** A snapshot transfer counts as failed after this many election timeouts (trap A30). */
export const SNAPSHOT_TIMEOUTS = 20;

/** A new leader commits a noop to learn what else is committed (paper section 8). */
export function takeLeadership(state: RaftState): void {
  const leader = becomeLeader(state);
  appendAsLeader(state, leader, 'noop', NO_DATA);
}

/** Appends one entry for each command. */
export function propose(state: RaftState, commands: readonly Uint8Array[]): StepResult {
  const { role, log } = state;
  if (role.name !== 'leader') return { code: 'notLeader', leader: getLeader(state) };
  if (commands.length === 0) return ignored('nothing was proposed');
  // Proposals are rejected during a transfer, or the successor might never catch up with the log.
  if (role.transferTo !== NO_SERVER) return { code: 'transferring', to: role.transferTo };
  if (hasTooMuchUncommitted(state, role)) return BUSY;

  const first = plus(log.last, 1);
  for (const command of commands) appendAsLeader(state, role, 'command', command);
  trackProposed(state, first);
  return { code: 'proposed', first, term: state.term };
}

/**
 * Returns whether a write has been pending for so long that the leader must step down. If the
 * leader stayed, its heartbeats would prevent an election (trap A22). The limit is four times as
 * long if the other servers have not committed beyond what is on the leader's disk. In that case
 * their disks are probably slow too, and an election would not help.
 */
export function hasHungDisk(state: RaftState): boolean {
  const { maxWriteTicks } = state.options;
  const limit = state.commit > state.writes.durableIndex ? maxWriteTicks : 4 * maxWriteTicks;
  return oldestWriteTicks(state) >= limit && !isQuorum(state.configuration, [state.id]);
}

export function leaderTick(
  state: RaftState,
  leader: Leader,
  stalled: boolean,
  graceTicks: number,
): StepResult {
  const { options, tick } = state;
  if (hasHungDisk(state)) {
    becomeFollower(state, state.term, NO_SERVER);
    return OK;
  }

  // A leader that no longer hears from a quorum steps down (thesis 6.2).
  const silentTicks = tick - reachedByQuorum(state.configuration, state, getLastContact);
  if (silentTicks >= options.electionTicks + graceTicks) {
    becomeFollower(state, state.term, NO_SERVER);
    return OK;
  }

  for (const peer of leader.peers) {
    if (
      peer.state === 'snapshot' &&
      tick - peer.snapshotAt >= SNAPSHOT_TIMEOUTS * options.electionTicks
    )
      becomeProbe(peer, plus(peer.match, 1));
  }

  // A stall counts as a single tick on the leader, but the followers have been waiting for the
  // whole duration of the stall. So the leader sends heartbeats immediately.
  if (stalled || tick - leader.heartbeatAt >= options.heartbeatTicks) {
    leader.heartbeatAt = tick;
    startRound(state, leader);
  } else if (options.commitWithTick) {
    for (const peer of leader.peers) {
      if (needsCommitIndex(state, peer)) sendHeartbeat(state, leader, peer);
    }
  }

  advanceCatchUpRounds(state, leader);
  advanceChange(state, leader);
  return OK;
}

export function onHeartbeatResponse(state: RaftState, message: HeartbeatResponse): StepResult {
  const { role } = state;
  if (role.name !== 'leader') return ignored('only a leader sends heartbeats');
  const peer = findPeer(role, message.from);
  if (peer === null) return ignored('no such heartbeat was sent');
  if (message.round === NO_ROUND) {
    // The peer is still receiving an append. The append is therefore not lost, and sending a second
    // copy would only delay it.
    peer.lastContactAt = state.tick;
    return OK;
  }
  if (message.round > role.round) return ignored('no such heartbeat was sent');

  peer.lastContactAt = state.tick;
  peer.probeSent = false;
  if (message.round > peer.roundAcked) {
    peer.roundAcked = message.round;
    settleLeaderReads(state, role);
  }

  if (peer.state === 'replicate' && peer.window.count > 0 && peer.match === peer.matchAtHeartbeat) {
    // The peer has acknowledged no append since the last heartbeat, so the appends in flight may be
    // lost. The leader finds out by sending an empty append, which the peer will reject if the
    // earlier appends were lost (trap A29).
    const before = plus(peer.next, -1);
    const beforeTerm = termBefore(state, peer, before);
    if (beforeTerm === null) becomeProbe(peer, plus(peer.match, 1));
    else sendAppend(state, peer, before, beforeTerm, []);
  }
  peer.matchAtHeartbeat = peer.match;
  return OK;
}

export function onAppendResponse(state: RaftState, message: AppendResponse): StepResult {
  const { role, log } = state;
  if (role.name !== 'leader') return ignored('only a leader sends appends');
  const peer = findPeer(role, message.from);
  if (peer === null) return ignored('not a member');
  if (message.matchIndex > log.last) return ignored('it acknowledges more than this log has');

  peer.lastContactAt = state.tick;
  if (message.accepted) onAccepted(state, role, peer, message);
  else onRejected(state, peer, message);
  return OK;
}

function onAccepted(
  state: RaftState,
  leader: Leader,
  peer: FollowerProgress,
  message: AppendResponse,
): void {
  const advanced = advanceMatch(peer, message.matchIndex);
  if (peer.state === 'probe') {
    // The logs agree up to `match`, so appends can be pipelined from now on.
    if (message.matchIndex === peer.match) becomeReplicate(peer);
  } else if (peer.state === 'snapshot' && peer.match >= state.log.baseIndex) {
    becomeReplicate(peer);
  }
  if (advanced) advanceLeaderCommit(state, leader);
}

/**
 * Forgets the acknowledgements of a peer that has lost entries. Committed entries stay committed,
 * because the peer will not vote until it has those entries again (repair.ts).
 */
export function onTailLost(state: RaftState, message: TailLost): StepResult {
  const { role } = state;
  if (role.name !== 'leader') return ignored('only a leader knows what was acknowledged');
  const peer = findPeer(role, message.from);
  if (peer === null) return ignored('not a member');
  peer.lastContactAt = state.tick;
  if (message.lastIndex >= peer.match) return ignored('it has lost nothing that it acknowledged');

  peer.match = NO_INDEX;
  peer.matchAtHeartbeat = NO_INDEX;
  if (peer.state !== 'snapshot') becomeProbe(peer, plus(message.lastIndex, 1));
  return OK;
}

/**
 * After a peer has rejected an append, moves back to the index at which the two logs may agree (end
 * of paper section 5.3).
 */
function onRejected(state: RaftState, peer: FollowerProgress, message: AppendResponse): void {
  if (peer.state === 'snapshot' || message.rejectedIndex <= peer.match) return;
  if (peer.state === 'replicate') {
    becomeProbe(peer, plus(peer.match, 1));
    return;
  }

  // Only the rejection of the current probe counts. Any other answers an earlier append.
  if (message.rejectedIndex !== peer.next - 1) return;
  const agreed = state.log.lastPossibleMatch(
    minIndex(message.hintIndex, plus(message.rejectedIndex, -1)),
    message.hintTerm,
  );
  becomeProbe(peer, maxIndex(plus(agreed, 1), plus(peer.match, 1)));
}

/**
 * Sends entries and commit indexes to all peers. This is called once per drain, so that all
 * proposals since the previous drain are sent together.
 */
export function replicateAll(state: RaftState, leader: Leader): void {
  // PERF: peers that need the same entries share one array, so that the shell can encode it once.
  let sharedFrom: LogIndex = NO_INDEX;
  let shared: Entry[] = [];
  const { log, options } = state;

  for (const peer of leader.peers) {
    while (canSend(state, peer)) {
      const before = plus(peer.next, -1);
      const beforeTerm = prepareAppend(state, peer, before);
      if (beforeTerm === null) break;

      const to = sendLimit(state, peer);
      let entries: Entry[];
      if (peer.next > to) {
        // A probe is sent even if there are no entries for it.
        entries = [];
      } else if (to < log.last) {
        // A non-voter gets only the committed part of the log, so it cannot use the shared array.
        entries = log.slice(peer.next, to, options.maxAppendBytes);
      } else {
        if (sharedFrom !== peer.next) shared = log.slice(peer.next, to, options.maxAppendBytes);
        sharedFrom = peer.next;
        entries = shared;
      }

      sendAppend(state, peer, before, beforeTerm, entries);
      recordSent(state, peer, entries);
    }

    if (!options.commitWithTick && needsCommitIndex(state, peer))
      sendHeartbeat(state, leader, peer);
  }
}

/**
 * Returns the term at `before` if the peer's next append can be built from memory. Otherwise this
 * asks for a snapshot or a fetch, and returns null.
 */
function prepareAppend(state: RaftState, peer: FollowerProgress, before: LogIndex): Term | null {
  const { log, options } = state;
  if (before < log.baseIndex) {
    startSnapshot(state, peer);
    return null;
  }

  const beforeTerm = termBefore(state, peer, before);
  const isOnlyOnDisk = peer.next < log.first && peer.next <= log.last;
  if (beforeTerm !== null && !isOnlyOnDisk) return beforeTerm;

  const from = beforeTerm === null ? before : peer.next;
  peer.fetchNext = peer.next;
  peer.fetchId = fetch(state, from, log.first, options.maxAppendBytes);
  return null;
}

/** Sends a peer the entries that were fetched from storage for that peer. */
export function onPeerFetched(
  state: RaftState,
  peer: FollowerProgress,
  entries: readonly Entry[],
): StepResult {
  peer.fetchId = NO_FETCH;
  if (peer.state === 'snapshot' || peer.next !== peer.fetchNext)
    return ignored('the peer needs other entries by now');

  const head = entries[0];
  if (head === undefined) {
    startSnapshot(state, peer);
    return OK;
  }

  // The entry before `peer.next` may have been fetched only to learn its term.
  let rest = entries;
  if (head.index === peer.next - 1) {
    peer.knownIndex = head.index;
    peer.knownTerm = head.term;
    rest = entries.slice(1);
  }

  const before = plus(peer.next, -1);
  const beforeTerm = termBefore(state, peer, before);
  const areRequested =
    beforeTerm !== null &&
    areConsecutive(rest, before, beforeTerm, state.term) &&
    plus(before, rest.length) <= state.log.last;
  if (!areRequested) return ignored('these are not the requested entries');

  const to = sendLimit(state, peer);
  rest = rest.filter((entry) => entry.index <= to);
  if (rest.length === 0 || (peer.state === 'probe' && peer.probeSent)) return OK;

  sendAppend(state, peer, before, beforeTerm, rest);
  recordSent(state, peer, rest);
  const last = rest[rest.length - 1] as Entry;
  peer.knownIndex = last.index;
  peer.knownTerm = last.term;
  return OK;
}

export function onSnapshotSent(state: RaftState, to: ServerId, ok: boolean): StepResult {
  const { role } = state;
  const peer = role.name === 'leader' ? findPeer(role, to) : null;
  if (peer === null || peer.state !== 'snapshot') return ignored('it is not being sent a snapshot');
  // The peer's next response will show how much of the log it has. Until then, assume that it has
  // the snapshot if sending succeeded, and wait in the state probe.
  const assumedMatch = ok ? maxIndex(peer.match, state.log.baseIndex) : peer.match;
  becomeProbe(peer, plus(assumedMatch, 1));
  peer.probeSent = true;
  return OK;
}

export function onUnreachable(state: RaftState, server: ServerId): StepResult {
  const { role } = state;
  const peer = role.name === 'leader' ? findPeer(role, server) : null;
  if (peer === null || peer.state !== 'replicate') return ignored('no appends are in flight to it');
  becomeProbe(peer, plus(peer.match, 1));
  return OK;
}

/** Whether a peer lacks the commit index and has no append in flight. */
const needsCommitIndex = (state: RaftState, peer: FollowerProgress): boolean =>
  peer.state === 'replicate' &&
  peer.window.count === 0 &&
  peer.commitSent < minIndex(state.commit, peer.match);

function canSend(state: RaftState, peer: FollowerProgress): boolean {
  if (peer.fetchId !== NO_FETCH || peer.state === 'snapshot') return false;
  if (peer.state === 'probe') return !peer.probeSent;
  return (
    peer.next <= sendLimit(state, peer) &&
    !isWindowFull(peer.window, state.options.maxInflightCount, state.options.maxInflightBytes)
  );
}

/**
 * Returns the last index that may be sent to a peer. Non-voters receive only committed entries. A
 * removed server therefore sees the configuration that excludes it only when its removal is final.
 */
function sendLimit(state: RaftState, peer: FollowerProgress): LogIndex {
  return isVoter(state.configuration, peer.server) ? state.log.last : state.commit;
}

/** The term of the entry before an append, from memory or from an earlier fetch, or else null. */
function termBefore(state: RaftState, peer: FollowerProgress, index: LogIndex): Term | null {
  const known = state.log.termAt(index);
  if (known !== null) return known;
  const wasFetched = peer.knownIndex === index && index > NO_INDEX;
  return wasFetched ? peer.knownTerm : null;
}

function sendAppend(
  state: RaftState,
  peer: FollowerProgress,
  prevIndex: LogIndex,
  prevTerm: Term,
  entries: readonly Entry[],
): void {
  const commit = minIndex(state.commit, plus(prevIndex, entries.length));
  peer.commitSent = maxIndex(peer.commitSent, commit);
  state.outbox.push({
    type: 'appendRequest',
    from: state.id,
    to: peer.server,
    term: state.term,
    prevIndex,
    prevTerm,
    commit,
    entries,
  });
}

function recordSent(state: RaftState, peer: FollowerProgress, entries: readonly Entry[]): void {
  if (peer.state === 'probe') {
    peer.probeSent = true;
    return;
  }
  let cost = 0;
  for (const entry of entries) cost += entryCost(entry);
  addToWindow(
    peer.window,
    plus(peer.next, entries.length - 1),
    cost,
    state.options.maxInflightCount,
  );
  peer.next = plus(peer.next, entries.length);
}

/**
 * Asks the shell to send a snapshot, because the entries that the peer needs have been compacted
 * (paper section 7). No snapshot is sent to an inactive peer. `probeSent` then holds back further
 * probes until that peer responds.
 */
function startSnapshot(state: RaftState, peer: FollowerProgress): void {
  peer.probeSent = true;
  if (state.tick - peer.lastContactAt >= state.options.electionTicks) return;
  becomeSnapshot(peer, state.tick);
  state.snapshots.push({ to: peer.server, term: state.term });
}
