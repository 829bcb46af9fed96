import { getAckedRound } from './heartbeat.js';
import { NO_SERVER } from './ids.js';
import { reachedByQuorum } from './membership.js';
import type { Leader, RaftState } from './state.js';

/**
 * Leases (thesis 6.4.1), off by default. A follower that has heard from its leader does not vote
 * for an election timeout. So for a time after a quorum has acknowledged, the leader can serve
 * reads without asking. That time counts from when the heartbeats were sent. Leases rely on clocks
 * of about the same rate, and on the rules for the shell in README.md. They end at a stall (trap
 * A46) and at a transfer (trap A47).
 */

/** Called with each tick of a leader, before it sends anything. */
export function leaseTick(state: RaftState, leader: Leader, stalled: boolean): void {
  const { leaseTicks } = state.options;
  if (leaseTicks === 0) return;
  if (stalled) invalidateLease(leader);
  leader.roundsBefore.push(leader.round);
  if (leader.roundsBefore.length > leaseTicks) leader.roundsBefore.shift();
}

/** Heartbeats that were already sent no longer count for the lease. */
export function invalidateLease(leader: Leader): void {
  leader.leaseAfter = leader.round;
}

/**
 * Ends leases for the rest of the term: a TimeoutNow may arrive at any time, and leases do not
 * prevent the election that it starts (trap A47).
 */
export function endLease(leader: Leader): void {
  leader.leaseAfter = Number.MAX_SAFE_INTEGER;
}

/**
 * Whether a quorum has acknowledged a round of heartbeats that was sent within the last leaseTicks.
 */
export function isLeaseValid(state: RaftState, leader: Leader): boolean {
  const { leaseTicks } = state.options;
  if (leaseTicks === 0 || leader.transferTo !== NO_SERVER) return false;
  const old = leader.roundsBefore.length < leaseTicks ? 0 : (leader.roundsBefore[0] as number);
  const floor = old > leader.leaseAfter ? old : leader.leaseAfter;
  return reachedByQuorum(state.configuration, state, getAckedRound) > floor;
}

/**
 * Whether a leader may rely on this follower: it must neither vote nor campaign for an election
 * timeout after it has heard from any leader. A restart counts as having heard from one, because
 * the server has forgotten when it did.
 */
export const isBoundByLease = (state: RaftState): boolean =>
  state.options.leaseTicks > 0 && state.tick - state.leaderContactAt < state.options.electionTicks;
