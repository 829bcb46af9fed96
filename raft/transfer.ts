import type { Outcome, TransferRefusal } from './event.js';
import { NO_SERVER, type ServerId } from './ids.js';
import { mayLead } from './membership.js';
import { endLease } from './lease.js';
import { OK } from './outcome.js';
import type { Progress } from './progress.js';
import { type Leader, leaderOf, NO_ROUND, peerOf, type State } from './state.js';

/**
 * Transfers leadership (thesis 3.10): the leader refuses new proposals, brings its successor up to
 * date, and tells it to campaign at once. The transfer ends when the successor leads, or after an
 * election timeout, which nothing prolongs (trap A48).
 */

export function onTransferLeadership(state: State, to: ServerId): Outcome {
  const { role } = state;
  if (role.name !== 'leader') return { code: 'notLeader', leader: leaderOf(state) };
  if (role.transferTo !== NO_SERVER) {
    // A repeated request does not prolong the transfer.
    return to === role.transferTo || to === NO_SERVER
      ? OK
      : refused(
          'transferUnderWay',
          `leadership is being handed to server ${role.transferTo} already`,
        );
  }
  const successor = to === NO_SERVER ? fittest(state, role) : to;
  if (successor === NO_SERVER)
    return refused('nobodyFits', 'no other voter keeps up with this leader');
  const fault = successorFault(state, role, successor);
  if (fault !== null) return refused('cannotLead', fault);
  role.transferTo = successor;
  role.transferDeadline = state.tick + state.options.electionTicks;
  role.transferRound = NO_ROUND;
  return OK;
}

/**
 * Called once per drain, after the appends. Tells the successor to campaign as soon as it has the
 * whole log.
 */
export function advanceTransfer(state: State, leader: Leader): void {
  if (leader.transferTo === NO_SERVER) return;
  const peer = peerOf(leader, leader.transferTo);
  if (peer === null || !mayLead(state.configuration, leader.transferTo)) {
    // The configuration has changed meanwhile (trap A49).
    endTransfer(leader);
    return;
  }
  // Everything must be committed, too, so that the outcome of all proposals is known before this
  // leader steps down.
  if (peer.match !== state.log.last || state.commit !== state.log.last) return;
  // TimeoutNow was sent. If the successor has answered a later heartbeat in this term, the message
  // was lost, and is sent again.
  if (leader.transferRound !== NO_ROUND && peer.roundAcked <= leader.transferRound) return;
  leader.transferRound = leader.round;
  endLease(leader);
  state.outbox.push({ type: 'timeoutNow', from: state.id, to: peer.server, term: state.term });
}

/** Called with each tick of a leader. After the deadline it accepts proposals again. */
export function expireTransfer(state: State, leader: Leader): void {
  if (leader.transferTo !== NO_SERVER && state.tick >= leader.transferDeadline) endTransfer(leader);
}

function endTransfer(leader: Leader): void {
  leader.transferTo = NO_SERVER;
}

function successorFault(state: State, leader: Leader, to: ServerId): string | null {
  if (to === state.id) return 'it is already the leader';
  const peer = peerOf(leader, to);
  if (peer === null || !mayLead(state.configuration, to))
    return `server ${to} is a witness, or does not stay a voter`;
  return isHeard(state, peer) ? null : `server ${to} has not answered for an election timeout`;
}

const isHeard = (state: State, peer: Progress): boolean =>
  state.tick - peer.heardAt < state.options.electionTicks;

/** The active voter with the longest log; among equals the one that was heard last. */
function fittest(state: State, leader: Leader): ServerId {
  let best: Progress | null = null;
  for (const peer of leader.peers) {
    if (
      peer.state !== 'replicate' ||
      !mayLead(state.configuration, peer.server) ||
      !isHeard(state, peer)
    )
      continue;
    if (
      best === null ||
      peer.match > best.match ||
      (peer.match === best.match && peer.heardAt > best.heardAt)
    )
      best = peer;
  }
  return best === null ? NO_SERVER : best.server;
}

const refused = (reason: TransferRefusal, text: string): Outcome => ({
  code: 'refused',
  reason,
  text,
});
