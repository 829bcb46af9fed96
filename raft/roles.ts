/*
 * The transitions between roles (paper figure 4). A server goes from follower to pre-candidate,
 * candidate and leader, and can fall back to follower from any role. Each transition creates a new
 * role object, so that the votes or progress of an old role cannot leak into a later term.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import {
  type LogIndex,
  minIndex,
  NO_SERVER,
  nextTerm,
  plus,
  type ServerId,
  type Term,
} from './ids.ts';
import { invariant } from './invariant.ts';
import { entryCost } from './log.ts';
import { mayCampaign } from './membership-history.ts';
import { addPeers } from './peers.ts';
import { endReads } from './reads.ts';
import {
  getVotes,
  type Leader,
  NO_TRANSFER_ROUND,
  type RaftState,
  type RoleState,
  randomElectionTimeout,
} from './state.ts';
import { hardStateDurable, writeHardState } from './write-queue.ts';

/** These fields are readonly in RaftState, so that only this file can assign them. */
type Mutable = { term: Term; vote: ServerId; role: RoleState };

/**
 * Makes this server a follower of `leader`, which may be NO_SERVER. Pending reads fail, and so do
 * the uncommitted proposals if this server was the leader.
 */
export function becomeFollower(state: RaftState, term: Term, leader: ServerId): void {
  leaveRole(state);
  raiseTerm(state, term);
  (state as Mutable).role = { name: 'follower', leader, reads: [] };
  startRandomTimer(state);
}

/** Starts a pre-vote, which changes neither term nor vote (thesis 9.6). */
export function becomePreCandidate(state: RaftState): void {
  invariant(state.role.name !== 'leader', 'a leader does not campaign: term', state.term);
  leaveRole(state);
  // An election that has timed out can still be won by late votes, so its votes are carried over.
  const electionVotes = getVotes(state.role);
  (state as Mutable).role = { name: 'preCandidate', yes: [], no: [], electionVotes };
  startRandomTimer(state);
}

/**
 * Makes this server a candidate: it increments its term and votes for itself (paper section 5.2).
 */
export function becomeCandidate(state: RaftState): void {
  invariant(state.repair === null, 'a server under repair does not campaign: term', state.term);
  invariant(
    state.role.name === 'preCandidate',
    'only a pre-candidate starts an election: term',
    state.term,
  );
  raiseToCandidate(state);
}

/** Becomes a candidate on request of its leader, without a pre-vote (thesis 3.10). */
export function becomeSuccessor(state: RaftState): void {
  invariant(
    state.role.name === 'follower' && state.role.leader !== NO_SERVER,
    'only a follower is handed leadership: term',
    state.term,
  );
  leaveRole(state);
  raiseToCandidate(state);
}

function raiseToCandidate(state: RaftState): void {
  raiseTerm(state, nextTerm(state.term));
  castVote(state, state.id);
  (state as Mutable).role = { name: 'candidate', yes: [], no: [] };
  startRandomTimer(state);
}

/** Makes this server the leader. The caller must have counted the votes of a quorum. */
export function becomeLeader(state: RaftState): Leader {
  invariant(getVotes(state.role) !== null, 'only a candidate becomes leader: term', state.term);
  invariant(
    state.vote === state.id && hardStateDurable(state.writes),
    'a leader has a durable vote for itself (trap A0): term, vote',
    state.term,
    state.vote,
  );
  invariant(mayCampaign(state), 'only a voter leads: term', state.term);

  const { log } = state;
  const next = plus(log.last, 1);
  let uncommittedBytes = 0;
  for (let index = plus(state.commit, 1); index < next; index = plus(index, 1)) {
    uncommittedBytes += entryCost(log.entryAt(index));
  }

  const role: Leader = {
    name: 'leader',
    peers: [],
    noopIndex: next,
    uncommittedBytes,
    round: 0,
    heartbeatAt: state.tick,
    // The previous leader may have left a membership change unfinished. membership-change.ts will
    // find out.
    changing: true,
    reads: [],
    transferTo: NO_SERVER,
    transferDeadline: 0,
    transferRound: NO_TRANSFER_ROUND,
  };
  addPeers(state, role, next);
  (state as Mutable).role = role;
  return role;
}

/** Votes for a candidate. A server votes for at most one candidate per term (paper section 5.2). */
export function castVote(state: RaftState, candidate: ServerId): void {
  invariant(
    state.vote === NO_SERVER || state.vote === candidate,
    'one vote in a term: voted, asked',
    state.vote,
    candidate,
  );

  if (state.vote === candidate) return;
  (state as Mutable).vote = candidate;
  writeHardState(state.writes);
}

/** Restarts the election timer with its current length. */
export function restartTimer(state: RaftState): void {
  state.timerAt = state.tick;
}

function raiseTerm(state: RaftState, term: Term): void {
  invariant(term >= state.term, 'terms never decrease: term, asked', state.term, term);
  if (term === state.term) return;
  (state as Mutable).term = term;
  (state as Mutable).vote = NO_SERVER;
  writeHardState(state.writes);
}

function startRandomTimer(state: RaftState): void {
  state.timerAt = state.tick;
  state.timerTicks = randomElectionTimeout(state);
}

function leaveRole(state: RaftState): void {
  endReads(state);
  if (state.role.name === 'leader') rejectUncommitted(state);
}

/** Reports uncommitted proposals as `leadershipLost`: a later leader may still commit them. */
function rejectUncommitted(state: RaftState): void {
  const { proposed, commit } = state;
  for (const range of proposed) {
    const from = range.first > commit ? range.first : plus(commit, 1);
    for (let index: LogIndex = from; index <= range.last; index = plus(index, 1)) {
      state.rejected.push({ index, term: range.term, reason: 'leadershipLost' });
    }
  }

  // The committed proposals stay in the list until they are delivered.
  let kept = 0;
  for (const range of proposed) {
    if (range.first > commit) continue;
    range.last = minIndex(range.last, commit);
    proposed[kept++] = range;
  }
  proposed.length = kept;
}
