import { plus } from './ids.ts';
import { newestConfiguration } from './membership-history.ts';
import type { RaftStatus } from './raft-types.ts';
import { repairUntil } from './repair.ts';
import { getLeader, type RaftState } from './state.ts';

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
