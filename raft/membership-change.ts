/*
 * How a leader changes the membership. In a configuration, `next` is the target while new voters
 * catch up, and `outgoing` has the old voters during the joint step. Both are null otherwise.
 * A leader begins its term by appending a noop entry.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import { appendConfiguration, hasTooMuchUncommitted, trackProposed } from './append.ts';
import type { TargetMembership } from './entry.ts';
import type { StepResult } from './event.ts';
import { NO_INDEX, NO_SERVER } from './ids.ts';
import {
  firstStep,
  leaveJoint,
  matchesTarget,
  members,
  toJoint,
  validateTarget,
} from './membership.ts';
import { configurationAt, newestConfiguration } from './membership-history.ts';
import { BUSY, reject } from './outcome.ts';
import { advanceCatchUpRound, hasAllCommitted, hasCaughtUp, isActive } from './peers.ts';
import type { FollowerProgress } from './progress.ts';
import { findPeer, getLeader, type Leader, type RaftState } from './state.ts';
import { onTransferLeadership } from './transfer.ts';
import { isTarget } from './validate.ts';

/**
 * Starts a change of the membership (paper section 6, thesis chapter 4). The cluster goes through
 * these steps:
 *
 *     now  ->  (waiting: new voters are learners until they have caught up)  ->  joint  ->  new
 *
 * Each step is a configuration entry, which takes effect as soon as it is appended. The leader
 * appends the next configuration when the previous configuration is committed. Each configuration
 * also describes the remaining steps, so that a new leader can continue the change (trap A37). If a
 * change keeps the same voters, it needs no joint configuration.
 */
export function changeMembership(state: RaftState, target: TargetMembership): StepResult {
  const { role, commit, log } = state;
  if (role.name !== 'leader') return { code: 'notLeader', leader: getLeader(state) };
  if (!isTarget(target))
    return reject('invalidTarget', 'voters and learners must be lists of server ids');
  if (target.voters.length === 0)
    return reject('noVoterLeft', 'the last voter cannot be removed: add another one first');
  const error = validateTarget(target);
  if (error !== null) return reject('invalidTarget', error);

  // Before it has committed an entry of its own term, a leader does not know which changes are
  // committed (trap A34).
  if (commit < role.noopIndex)
    return reject(
      'noCommitInTerm',
      'the leader has not committed an entry of its term yet: try again',
    );
  if (role.transferTo !== NO_SERVER)
    return reject(
      'transferInProgress',
      `leadership is being handed to server ${role.transferTo}: ask there, or here again`,
    );

  const { index, configuration } = newestConfiguration(state);
  if (configuration.outgoing !== null || index > commit)
    return reject('changeInProgress', `the change at ${index} is not complete yet: try again`);
  if (matchesTarget(configuration, target))
    return reject(
      'unchanged',
      configuration.next === null
        ? 'the membership is already as requested'
        : 'this change is already in progress',
    );

  if (hasTooMuchUncommitted(state, role)) return BUSY;

  const step = firstStep(configuration, target, (server) => {
    const peer = findPeer(role, server);
    return peer !== null && (hasAllCommitted(state, peer) || hasCaughtUp(state, peer));
  });

  appendConfiguration(state, role, step);
  trackProposed(state, log.last);
  return { code: 'proposed', first: log.last, term: state.term };
}

/**
 * Appends the next configuration of a membership change, if the change is ready for that step. This
 * is called whenever the commit index advances, and on each tick. While leadership is being
 * transferred, it does nothing, and the next leader will continue the change. This function may
 * itself start a transfer.
 */
export function advanceChange(state: RaftState, leader: Leader): void {
  if (!leader.changing || state.commit < leader.noopIndex) return;
  const { index, configuration } = newestConfiguration(state);
  if (index > state.commit || leader.transferTo !== NO_SERVER) return;

  // Both majorities have committed the joint configuration, so the cluster may now move on to the
  // new configuration (trap A38).
  if (configuration.outgoing !== null) {
    // A leader that is no voter in the new configuration transfers leadership first, so that it
    // never holds an uncommitted configuration that excludes itself (trap A41). NO_SERVER lets
    // the transfer choose the successor.
    if (configuration.voters.includes(state.id))
      appendConfiguration(state, leader, leaveJoint(configuration));
    else onTransferLeadership(state, NO_SERVER);
    return;
  }

  if (configuration.next !== null && allCaughtUp(state, leader, configuration.next.voters))
    appendConfiguration(state, leader, toJoint(configuration));
  else finishChange(state, leader);
}

function allCaughtUp(state: RaftState, leader: Leader, voters: readonly number[]): boolean {
  for (const peer of leader.peers) {
    const isNewVoter = voters.includes(peer.server) && peer.catchUpIndex !== NO_INDEX;
    if (isNewVoter && !hasCaughtUp(state, peer)) return false;
  }
  return true;
}

/** Advances the catch-up rounds of learners that will become voters. Called on each tick. */
export function advanceCatchUpRounds(state: RaftState, leader: Leader): void {
  if (!leader.changing) return;
  for (const peer of leader.peers) advanceCatchUpRound(state, peer);
}

/**
 * Runs once the newest configuration is committed. The leader stops tracking the peers that this
 * configuration has removed, except for peers that can still learn of their removal from the log.
 * While such a peer or a waiting change remains, `changing` stays true, so that this runs again.
 */
function finishChange(state: RaftState, leader: Leader): void {
  const { configuration } = newestConfiguration(state);
  const all = members(configuration);

  let kept = 0;
  for (const peer of leader.peers) {
    if (all.includes(peer.server) || isLearningOfRemoval(state, peer)) leader.peers[kept++] = peer;
  }
  leader.peers.length = kept;

  const tracksRemovedPeer = leader.peers.some((peer) => !all.includes(peer.server));
  leader.changing = configuration.next !== null || tracksRemovedPeer;
}

/**
 * Returns whether a removed server can still learn from the log that it was removed. A server that
 * cannot will have to ask the members (removal.ts).
 */
function isLearningOfRemoval(state: RaftState, peer: FollowerProgress): boolean {
  const known = configurationAt(state, peer.match);
  return (
    isActive(state, peer) &&
    peer.match >= state.log.baseIndex &&
    known !== null &&
    members(known).includes(peer.server)
  );
}
