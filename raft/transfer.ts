/*
 * Transfers leadership (thesis 3.10). The leader rejects new proposals, brings its successor up to
 * date, and then tells the successor to campaign immediately. The transfer ends when the successor
 * has become leader, or after one election timeout. Nothing extends that deadline (trap A48).
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import type { StepResult } from './event.ts';
import { NO_SERVER, type ServerId } from './ids.ts';
import { OK, reject } from './outcome.ts';
import { isActive } from './peers.ts';
import type { FollowerProgress } from './progress.ts';
import { findPeer, getLeader, type Leader, NO_TRANSFER_ROUND, type RaftState } from './state.ts';

/** Starts a transfer. If `to` is NO_SERVER, the leader chooses the successor. */
export function onTransferLeadership(state: RaftState, to: ServerId): StepResult {
  const { role } = state;
  if (role.name !== 'leader') return { code: 'notLeader', leader: getLeader(state) };
  if (role.transferTo !== NO_SERVER) {
    // A repeated request does not prolong the transfer.
    return to === role.transferTo || to === NO_SERVER
      ? OK
      : reject(
          'transferInProgress',
          `leadership is being handed to server ${role.transferTo} already`,
        );
  }

  const successor = to === NO_SERVER ? pickSuccessor(state, role) : to;
  if (successor === NO_SERVER)
    return reject('noSuccessor', 'no other voter keeps up with this leader');
  const error = validateSuccessor(state, role, successor);
  if (error !== null) return reject('cannotLead', error);

  role.transferTo = successor;
  role.transferDeadline = state.tick + state.options.electionTicks;
  role.transferRound = NO_TRANSFER_ROUND;
  return OK;
}

/**
 * Sends TimeoutNow once the successor has the whole log. Called once per drain, after the appends.
 */
export function advanceTransfer(state: RaftState, leader: Leader): void {
  if (leader.transferTo === NO_SERVER) return;
  const peer = findPeer(leader, leader.transferTo);
  if (peer === null || !state.configuration.voters.includes(leader.transferTo)) {
    // The configuration has changed meanwhile (trap A49).
    endTransfer(leader);
    return;
  }

  // Everything must be committed, too, so that the outcome of all proposals is known before this
  // leader steps down.
  if (peer.match !== state.log.last || state.commit !== state.log.last) return;
  // If TimeoutNow was sent already, and the successor has since acknowledged a later heartbeat in
  // this term, then the message was lost and must be sent again.
  if (leader.transferRound !== NO_TRANSFER_ROUND && peer.roundAcked <= leader.transferRound) return;

  leader.transferRound = leader.round;
  state.outbox.push({ type: 'timeoutNow', from: state.id, to: peer.server, term: state.term });
}

/**
 * Ends a transfer whose deadline has passed, so that the leader accepts proposals again. Called on
 * each tick of a leader.
 */
export function expireTransfer(state: RaftState, leader: Leader): void {
  if (leader.transferTo !== NO_SERVER && state.tick >= leader.transferDeadline) endTransfer(leader);
}

function endTransfer(leader: Leader): void {
  leader.transferTo = NO_SERVER;
}

function validateSuccessor(state: RaftState, leader: Leader, to: ServerId): string | null {
  if (to === state.id) return 'it is already the leader';
  const peer = findPeer(leader, to);
  if (peer === null || !state.configuration.voters.includes(to))
    return `server ${to} is not a voter, or does not stay one`;
  return isActive(state, peer) ? null : `server ${to} has not responded for an election timeout`;
}

/**
 * Picks the active voter with the longest log. Among voters with equally long logs, it picks the
 * voter that the leader has heard from most recently.
 */
function pickSuccessor(state: RaftState, leader: Leader): ServerId {
  let best: FollowerProgress | null = null;
  for (const peer of leader.peers) {
    const isKeepingUp = peer.state === 'replicate' && isActive(state, peer);
    if (!isKeepingUp || !state.configuration.voters.includes(peer.server)) continue;
    if (best === null || isBetterSuccessor(peer, best)) best = peer;
  }
  return best === null ? NO_SERVER : best.server;
}

function isBetterSuccessor(a: FollowerProgress, b: FollowerProgress): boolean {
  return a.match === b.match ? a.lastContactAt > b.lastContactAt : a.match > b.match;
}
