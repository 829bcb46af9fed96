import type { LogIndex } from './ids.js';
import { newestConfiguration } from './history.js';
import { isWitness, members } from './membership.js';
import { newProgress, type Progress } from './progress.js';
import type { Leader, State } from './state.js';

/**
 * Adds the members of the newest committed configuration and of all later ones to the peers of the
 * leader. A server that is being removed stays a peer until the change is committed, so that it
 * learns of it. `next` is the first index to probe.
 */
export function addPeers(state: State, leader: Leader, next: LogIndex): void {
  for (let at = state.configurations.length - 1; at >= 0; at -= 1) {
    const { index, configuration } = state.configurations[
      at
    ] as (typeof state.configurations)[number];
    for (const server of members(configuration)) {
      if (server === state.id || leader.peers.some((peer) => peer.server === server)) continue;
      leader.peers.push(newProgress(server, next, state.tick, isWitness(configuration, server)));
    }
    if (index <= state.commit) break;
  }
  leader.peers.sort((a, b) => a.server - b.server);
  for (const peer of leader.peers) followRounds(state, peer);
}

/** Starts or ends the rounds of a learner that will become a voter (thesis 4.2.1). */
function followRounds(state: State, peer: Progress): void {
  const { next, learners } = newestConfiguration(state).configuration;
  if (next === null || !next.voters.includes(peer.server) || !learners.includes(peer.server)) {
    peer.goal = 0 as LogIndex;
    peer.goalAt = 0;
    peer.roundTicks = -1;
  } else if (peer.goal === 0) {
    peer.goal = state.log.last;
    peer.goalAt = state.tick;
  }
}

/**
 * Called with each tick. Starts the next round when the peer has all entries that the log had when
 * the current one began.
 */
export function countRound(state: State, peer: Progress): void {
  if (peer.goal === 0 || peer.match < peer.goal) return;
  peer.roundTicks = state.tick - peer.goalAt;
  peer.goal = state.log.last;
  peer.goalAt = state.tick;
}

/** Whether the last round took less than an election timeout (thesis 4.2.1). */
export function hasCaughtUp(state: State, peer: Progress): boolean {
  const { electionTicks } = state.options;
  return peer.roundTicks >= 0 && peer.roundTicks < electionTicks && isActive(state, peer);
}

/** Whether the peer has everything that is committed. */
export const hasAllCommitted = (state: State, peer: Progress): boolean =>
  peer.state === 'replicate' && peer.match >= state.commit && isActive(state, peer);

/** Whether the leader has heard from the peer within an election timeout. */
export const isActive = (state: State, peer: Progress): boolean =>
  state.tick - peer.heardAt < state.options.electionTicks;
