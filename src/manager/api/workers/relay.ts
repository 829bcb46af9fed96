import type { Transport } from '../../../protocol/transport.js';
import type { ClusterRef } from '../../../protocol/timeline.js';
import { nodeId as toNodeId } from '../../../model/ids.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { RequestInput } from '../../../protocol/http.js';
import type { LeaderInfo } from '../../../protocol/worker-messages.js';
import type { AssignmentUpdate } from '../../../protocol/worker-schemas.js';
import type { Caller } from '../access/roles.js';
import type { Replica } from '../../replica/replica.js';
import { meetWorker } from '../handlers/check-cluster.js';
import type { HandlersOptions } from '../handlers/options.js';

/** What a worker's line needs of its manager beside the API's handlers. */
export interface LineSource {
  readonly isWitness: boolean;
  /** Throws a QuorateError if the worker belongs elsewhere. */
  meet(cluster: ClusterRef): void;
  leader(): LeaderInfo;
  waits(nodeId: string): void;
  relay(
    input: RequestInput<'watchAssignments'>,
    signal: AbortSignal,
    caller: Caller | null,
  ): Promise<AsyncIterable<AssignmentUpdate>>;
}

/** A follower passes on what it cannot answer: `relay` opens the stream at the leader. */
export function lineSource(
  replica: Replica,
  call: Transport,
  over?: HandlersOptions['over'],
): LineSource {
  return {
    isWitness: replica.isWitness,
    meet: (cluster) => meetWorker({ replica, ...(over === undefined ? {} : { over }) }, cluster),
    leader: () => {
      const { leader } = replica;
      return {
        term: replica.status().term,
        address: leader?.api ?? null,
        ready: replica.isLeader && replica.leadership !== null && !replica.isStopping,
      };
    },
    waits: (nodeId) => replica.leadership?.deferLease(toNodeId(nodeId)),
    relay: async (input, signal, caller) => {
      const { leader } = replica;
      if (leader === null || leader.id === replica.config.serverId) throw replica.noLeader();
      const opened = await call.watch(leader.api, input, {
        silenceMs: replica.config.timing.leaseMs,
        signal,
        authorization: caller?.authorization ?? null,
      });
      if (opened.kind === 'ok') return opened.lines;
      if (opened.kind === 'rejected')
        throw new QuorateError(
          opened.problem.code,
          opened.problem.detail,
          opened.problem.retryAfterMs ?? null,
        );
      throw new QuorateError(
        'noLeader',
        `manager ${leader.name} leads, but did not answer (${opened.reason})`,
        200,
      );
    },
  };
}
