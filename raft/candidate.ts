/*
 * How a server gets elected (paper section 5.2). When its election timer expires, it first holds a
 * *pre-vote*, which asks whether the others would vote for it, and changes nobody's term. Only if a
 * quorum agrees does it raise its term and ask for real votes. vote.ts has the voters' side.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md. The
 * rules R1 to R6 are in README.md.
 */

import type { StepResult } from './event.ts';
import { NO_INDEX, NO_SERVER, nextTerm, type ServerId } from './ids.ts';
import { takeLeadership } from './leader.ts';
import { isElectionLost, isQuorum, isVoter, members } from './membership.ts';
import { mayCampaign } from './membership-history.ts';
import type { PreVoteResponse, TimeoutNow, VoteResponse } from './message.ts';
import { ignored, OK } from './outcome.ts';
import { NO_FETCH } from './progress.ts';
import { becomeCandidate, becomeFollower, becomePreCandidate, becomeSuccessor } from './roles.ts';
import { getVotes, MAX_TERM_OR_INDEX, type RaftState } from './state.ts';
import { hardStateDurable, oldestWriteTicks, sendWhenDurable } from './write-queue.ts';

/** Returns the reason why this server may not campaign, or null if it may. */
export function checkCanCampaign(state: RaftState): string | null {
  if (state.role.name === 'leader') return 'it is already the leader';
  if (state.removedAt !== NO_INDEX) return 'it was removed from the cluster';
  if (!mayCampaign(state)) return 'only voters campaign';
  if (state.repair !== null) return 'it is under repair: acknowledged entries may be missing';
  if (state.gapFetch !== NO_FETCH) return 'its log is being read from storage';
  if (state.installing !== null) return 'a snapshot is being installed';
  if (state.term >= MAX_TERM_OR_INDEX) return 'there are no terms left';
  // A server with a stalled disk could never make its vote durable, so its campaign would only
  // disturb the others (trap A22).
  if (oldestWriteTicks(state) >= state.options.electionTicks) return 'its disk has stalled';
  return null;
}

/** Starts a pre-vote: asks whether a quorum would vote for this server (thesis 9.6). */
export function campaign(state: RaftState): StepResult {
  const error = checkCanCampaign(state);
  if (error !== null) return ignored(error);

  becomePreCandidate(state);
  const { log } = state;
  for (const to of members(state.configuration)) {
    if (to === state.id || !isVoter(state.configuration, to)) continue;
    state.outbox.push({
      type: 'preVoteRequest',
      from: state.id,
      to,
      term: nextTerm(state.term),
      lastIndex: log.last,
      lastTerm: log.lastTerm,
    });
  }

  return countPreVotes(state);
}

export function onPreVoteResponse(state: RaftState, message: PreVoteResponse): StepResult {
  const { role } = state;
  if (role.name !== 'preCandidate') return ignored('there is no pre-vote');
  addVote(message.granted ? role.yes : role.no, message.from);
  return countPreVotes(state);
}

export function onVoteResponse(state: RaftState, message: VoteResponse): StepResult {
  const { role } = state;
  const votes = getVotes(role);
  if (votes === null) return ignored('there is no election');

  if (message.granted) addVote(votes, message.from);
  else if (role.name === 'candidate') {
    addVote(role.no, message.from);
    if (isElectionLost(state.configuration, role.no)) becomeFollower(state, state.term, NO_SERVER);
  }

  return countVotes(state);
}

/**
 * Makes this server the leader once it has the votes of a majority (paper section 5.2). The server
 * must not become leader before its own term and vote are durable (R3, trap A0).
 */
export function countVotes(state: RaftState): StepResult {
  const votes = getVotes(state.role);
  if (votes === null || !hardStateDurable(state.writes)) return OK;
  if (isQuorum(state.configuration, [state.id, ...votes])) takeLeadership(state);
  return OK;
}

/**
 * Starts the election once a quorum agrees. If the pre-vote is lost, the server gives up, unless
 * late votes can still win its previous election.
 */
function countPreVotes(state: RaftState): StepResult {
  const { role } = state;
  if (role.name !== 'preCandidate') return OK;
  if (isQuorum(state.configuration, [state.id, ...role.yes])) startElection(state);
  else if (role.electionVotes === null && isElectionLost(state.configuration, role.no))
    becomeFollower(state, state.term, NO_SERVER);
  return OK;
}

/** Starts the real election, which follows a successful pre-vote. */
function startElection(state: RaftState): void {
  becomeCandidate(state);
  requestVotes(state, { transfer: false });
}

/** Starts an election without a pre-vote, if the current leader requests it. */
export function onTimeoutNow(state: RaftState, message: TimeoutNow): StepResult {
  const { role } = state;
  if (message.term !== state.term || role.name !== 'follower' || role.leader !== message.from)
    return ignored('only its own leader hands leadership over');
  const error = checkCanCampaign(state);
  if (error !== null) return ignored(error);

  startTransferElection(state);
  return OK;
}

/**
 * Starts an election because the leader has asked for it (thesis 3.10). The other servers will vote
 * in this election even if they have recently heard from a leader.
 */
function startTransferElection(state: RaftState): void {
  becomeSuccessor(state);
  requestVotes(state, { transfer: true });
}

/**
 * Asks the other voters for their votes. The requests are held back until this server's own term
 * and vote are durable. Otherwise a candidate could crash, return with a shorter log in the same
 * term, and count votes that were given to its longer log.
 */
function requestVotes(state: RaftState, { transfer }: { readonly transfer: boolean }): void {
  const { log } = state;
  for (const to of members(state.configuration)) {
    if (to === state.id || !isVoter(state.configuration, to)) continue;
    sendWhenDurable(state, {
      type: 'voteRequest',
      from: state.id,
      to,
      term: state.term,
      lastIndex: log.last,
      lastTerm: log.lastTerm,
      transfer,
    });
  }
  countVotes(state);
}

function addVote(list: ServerId[], server: ServerId): void {
  if (!list.includes(server)) list.push(server);
}
