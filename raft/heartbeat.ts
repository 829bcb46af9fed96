/*
 * The leader's heartbeats. They are sent in numbered rounds, and a response repeats the number.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md.
 */

import { maxIndex, minIndex, NO_TERM, type ServerId } from './ids.ts';
import type { FollowerProgress } from './progress.ts';
import { findPeer, type Leader, type RaftState } from './state.ts';

/**
 * Sends a round of heartbeats to all peers (paper section 5.2). Responses confirm the leadership
 * for reads, and show which peers are active.
 */
export function startRound(state: RaftState, leader: Leader): void {
  leader.round += 1;
  for (const peer of leader.peers) sendHeartbeat(state, leader, peer);
}

/** Sends a heartbeat whose commit index is at most the peer's match index (trap A23). */
export function sendHeartbeat(state: RaftState, leader: Leader, peer: FollowerProgress): void {
  const commit = minIndex(state.commit, peer.match);
  peer.commitSent = maxIndex(peer.commitSent, commit);
  // Entries from the noop on are of this term. An earlier entry may have left the memory.
  const commitTerm =
    commit >= leader.noopIndex ? state.term : (state.log.termAt(commit) ?? NO_TERM);

  state.outbox.push({
    type: 'heartbeat',
    from: state.id,
    to: peer.server,
    term: state.term,
    commit,
    commitTerm,
    round: leader.round,
  });
}

/** The newest round of heartbeats that a voter has acknowledged. */
export function getAckedRound(state: RaftState, server: ServerId): number {
  if (state.role.name !== 'leader') return 0;
  return server === state.id ? state.role.round : (findPeer(state.role, server)?.roundAcked ?? 0);
}

/** The tick at which the leader last heard from a voter in this term. */
export function getLastContact(state: RaftState, server: ServerId): number {
  if (server === state.id || state.role.name !== 'leader') return state.tick;
  return findPeer(state.role, server)?.lastContactAt ?? 0;
}
