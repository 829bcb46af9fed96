import type { RaftInit } from '../../../raft/raft-types.js';
import type { RecoveredState } from '../../../storage/storage.js';
import type { Random } from '../../random.js';

/** The initial state of the Raft core: the recovered storage, and a random seed of 53 bits. */
export function createRaftInit(recovered: RecoveredState, witness: boolean, random: Random): RaftInit {
  return {
    id: recovered.identity.serverId,
    hardState: recovered.hardState,
    snapshot: recovered.base,
    lastIndex: recovered.lastIndex,
    lastTerm: recovered.lastTerm,
    tail: recovered.tail,
    configurations: recovered.configurations,
    applied: recovered.applied.index,
    seed: random.uint32() * 0x20_0000 + (random.uint32() >>> 11),
    ...(witness ? { witness } : {}),
  };
}
