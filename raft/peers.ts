/*
 * Which servers a leader replicates to, and whether they keep up. A new server is a learner until
 * it has caught up, which is measured in *rounds* (thesis 4.2.1). A round ends when the learner has
 * all entries that the log had when the round began. A short round shows that it is close behind.
 */

import type { IndexedConfiguration } from './entry.ts';
import { type LogIndex, NO_INDEX } from './ids.ts';
import { members } from './membership.ts';
import { newestConfiguration } from './membership-history.ts';
import { createProgress, type FollowerProgress, NOT_MEASURED } from './progress.ts';
import type { Leader, RaftState } from './state.ts';

/**
 * Adds the members of the newest committed configuration, and of all later configurations, to the
 * leader's peers. A server that is being removed stays a peer until the change is committed, so
 * that the server learns of its removal. `next` is the first index to probe.
 */
export function addPeers(state: RaftState, leader: Leader, next: LogIndex): void {
  for (let i = state.configurations.length - 1; i >= 0; i -= 1) {
    const { index, configuration } = state.configurations[i] as IndexedConfiguration;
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
  const willBePromoted = next?.voters.includes(peer.server) && learners.includes(peer.server);
  if (!willBePromoted) {
    peer.catchUpIndex = NO_INDEX;
    peer.catchUpStartedAt = 0;
    peer.roundTicks = NOT_MEASURED;
  } else if (peer.catchUpIndex === NO_INDEX) {
    peer.catchUpIndex = state.log.last;
    peer.catchUpStartedAt = state.tick;
  }
}

/** Called on each tick. Starts the next round once the peer has reached `catchUpIndex`. */
export function advanceCatchUpRound(state: RaftState, peer: FollowerProgress): void {
  if (peer.catchUpIndex === NO_INDEX || peer.match < peer.catchUpIndex) return;
  peer.roundTicks = state.tick - peer.catchUpStartedAt;
  peer.catchUpIndex = state.log.last;
  peer.catchUpStartedAt = state.tick;
}

/**
 * Returns whether the peer's last catch-up round took less than an election timeout (thesis 4.2.1).
 */
export function hasCaughtUp(state: RaftState, peer: FollowerProgress): boolean {
  const { electionTicks } = state.options;
  const wasRoundShort = peer.roundTicks > NOT_MEASURED && peer.roundTicks < electionTicks;
  return wasRoundShort && isActive(state, peer);
}

/** Whether the peer has everything that is committed. */
export const hasAllCommitted = (state: RaftState, peer: FollowerProgress): boolean =>
  peer.state === 'replicate' && peer.match >= state.commit && isActive(state, peer);

/** Whether the leader has heard from the peer within an election timeout. */
export const isActive = (state: RaftState, peer: FollowerProgress): boolean =>
  state.tick - peer.lastContactAt < state.options.electionTicks;
