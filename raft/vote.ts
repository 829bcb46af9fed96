/*
 * How a server answers candidates (paper section 5.2). A *pre-vote* only asks whether this server
 * would vote, and binds nobody. A real vote is given once per term, and is on disk before it is
 * sent. candidate.ts has the other side.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type { StepResult } from './event.ts';
import { type LogIndex, NO_SERVER, type Term } from './ids.ts';
import type { PreVoteRequest, VoteRequest } from './message.ts';
import { ignored, OK } from './outcome.ts';
import { notifyIfRemoved } from './removal.ts';
import { becomeFollower, castVote, restartTimer } from './roles.ts';
import type { RaftState } from './state.ts';
import { hardStateDurable, oldestWriteTicks, sendWhenDurable } from './write-queue.ts';

/**
 * Returns whether a candidate's log is at least as up to date as this server's log. The log with
 * the later last term is more up to date. If the terms are equal, the longer log is (paper section
 * 5.4.1).
 */
export const isUpToDate = (state: RaftState, lastIndex: LogIndex, lastTerm: Term): boolean =>
  lastTerm > state.log.lastTerm || (lastTerm === state.log.lastTerm && lastIndex >= state.log.last);

/**
 * Returns whether this server is the leader, or has heard from a leader within the minimum election
 * timeout. In both cases the server ignores vote requests (end of paper section 6; thesis 4.2.3).
 */
export const hasRecentLeader = (state: RaftState): boolean =>
  state.role.name === 'leader' ||
  (state.role.name === 'follower' &&
    state.role.leader !== NO_SERVER &&
    state.tick - state.timerAt < state.options.electionTicks);

/**
 * Responds to a pre-vote without changing term or vote. The response carries this server's term, so
 * that a stale candidate catches up (trap A16). No pre-vote is granted while term or vote are being
 * written, because an election is then in progress and must not be disrupted.
 */
export function onPreVoteRequest(state: RaftState, message: PreVoteRequest): StepResult {
  const granted =
    state.repair === null &&
    hardStateDurable(state.writes) &&
    // A server with a hung disk could not make the real vote durable afterwards.
    oldestWriteTicks(state) < state.options.maxWriteTicks &&
    !hasRecentLeader(state) &&
    message.term > state.term &&
    isUpToDate(state, message.lastIndex, message.lastTerm);
  state.outbox.push({
    type: 'preVoteResponse',
    from: state.id,
    to: message.from,
    term: state.term,
    granted,
  });

  // Give up this server's own pre-vote. If two concurrent pre-votes both succeed, the real vote is
  // split, which costs syncs and an election timeout.
  if (granted && state.role.name === 'preCandidate' && state.role.electionVotes === null)
    becomeFollower(state, state.term, NO_SERVER);
  notifyIfRemoved(state, message.from);
  return OK;
}

/**
 * Responds to a request for a vote. The caller has already adopted the request's term. The response
 * is held back until the vote is durable (trap A1).
 */
export function onVoteRequest(state: RaftState, message: VoteRequest): StepResult {
  // During a repair acknowledged entries may be missing, so a comparison with the candidate's log
  // proves nothing.
  if (state.role.name === 'leader' || state.repair !== null) return rejectVote(state, message);

  // The logs are compared even if this server has already voted for the candidate, which may have
  // restarted with a shorter log since (trap A14).
  const free = state.vote === NO_SERVER || state.vote === message.from;
  if (!free || !isUpToDate(state, message.lastIndex, message.lastTerm))
    return rejectVote(state, message);

  if (state.role.name !== 'follower') becomeFollower(state, state.term, NO_SERVER);
  castVote(state, message.from);
  restartTimer(state);
  sendWhenDurable(state, {
    type: 'voteResponse',
    from: state.id,
    to: message.from,
    term: state.term,
    granted: true,
  });
  return OK;
}

function rejectVote(state: RaftState, message: VoteRequest): StepResult {
  sendWhenDurable(state, {
    type: 'voteResponse',
    from: state.id,
    to: message.from,
    term: state.term,
    granted: false,
  });
  return ignored("already voted, the candidate's log is older, or this server is under repair");
}
