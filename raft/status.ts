import { plus } from './ids.js';
import { newestConfiguration } from './membership-history.js';
import type { RaftStatus } from './raft-types.js';
import { repairUntil } from './repair.js';
import { getLeader, type RaftState } from './state.js';

export function getStatus(state: RaftState): RaftStatus {
  const { role, log, writes, options } = state;
  return {
    id: state.id,
    role: role.name,
    term: state.term,
    vote: state.vote,
    leader: getLeader(state),
    commit: state.commit,
    applied: state.applied,
    firstIndex: plus(log.baseIndex, 1),
    lastIndex: log.last,
    durableIndex: writes.durableIndex,
    configuration: state.configuration,
    configurationIndex: newestConfiguration(state).index,
    removedAt: state.removedAt,
    halted: state.halted,
    repairUntil: repairUntil(state),
    progress:
      role.name !== 'leader'
        ? []
        : role.peers.map((peer) => ({
            server: peer.server,
            state: peer.state,
            match: peer.match,
            next: peer.next,
            inflightCount: peer.window.count,
            inflightBytes: peer.window.bytes,
            recentlyActive: state.tick - peer.lastContactAt < options.electionTicks,
          })),
  };
}
