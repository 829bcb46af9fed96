import { newestConfiguration } from './history.js';
import type { LogIndex } from './ids.js';
import { members } from './membership.js';
import { createProgress, type FollowerProgress } from './progress.js';
import type { Leader, RaftState } from './state.js';

/**
 * Adds the members of the newest committed configuration, and of all later configurations, to the
 * leader's peers. A server that is being removed stays a peer until the change is committed, so
 * that the server learns of its removal. `next` is the first index to probe.
 */
export function addPeers(state: RaftState, leader: Leader, next: LogIndex): void {
  for (let i = state.configurations.length - 1; i >= 0; i -= 1) {
    const { index, configuration } = state.configurations[
      i
    ] as (typeof state.configurations)[number];
    for (const server of members(configuration)) {
      if (server === state.id || leader.peers.some((peer) => peer.server === server)) continue;
      leader.peers.push(createProgress(server, next, state.tick));
    }
    if (index <= state.commit) break;
  }

  leader.peers.sort((a, b) => a.server - b.server);
  for (const peer of leader.peers) updateCatchUp(state, peer);
}

/** Starts or ends the catch-up rounds of a learner that will become a voter (thesis 4.2.1). */
function updateCatchUp(state: RaftState, peer: FollowerProgress): void {
  const { next, learners } = newestConfiguration(state).configuration;
  if (next === null || !next.voters.includes(peer.server) || !learners.includes(peer.server)) {
    peer.catchUpIndex = 0 as LogIndex;
    peer.catchUpStartedAt = 0;
    peer.roundTicks = -1;
  } else if (peer.catchUpIndex === 0) {
    peer.catchUpIndex = state.log.last;
    peer.catchUpStartedAt = state.tick;
  }
}

/** Called on each tick. Starts the next round once the peer has reached `catchUpIndex`. */
export function advanceCatchUpRound(state: RaftState, peer: FollowerProgress): void {
  if (peer.catchUpIndex === 0 || peer.match < peer.catchUpIndex) return;
  peer.roundTicks = state.tick - peer.catchUpStartedAt;
  peer.catchUpIndex = state.log.last;
  peer.catchUpStartedAt = state.tick;
}

/**
 * Returns whether the peer's last catch-up round took less than an election timeout (thesis 4.2.1).
 */
export function hasCaughtUp(state: RaftState, peer: FollowerProgress): boolean {
  const { electionTicks } = state.options;
  return peer.roundTicks >= 0 && peer.roundTicks < electionTicks && isActive(state, peer);
}

/** Whether the peer has everything that is committed. */
export const hasAllCommitted = (state: RaftState, peer: FollowerProgress): boolean =>
  peer.state === 'replicate' && peer.match >= state.commit && isActive(state, peer);

/** Whether the leader has heard from the peer within an election timeout. */
export const isActive = (state: RaftState, peer: FollowerProgress): boolean =>
  state.tick - peer.lastContactAt < state.options.electionTicks;
