import { nodeId as toNodeId } from '../../../model/ids.ts';
import { fromProblem, QuorateError } from '../../../protocol/errors.ts';
import type { Transport } from '../../../protocol/transport.ts';
import type { Replica } from '../../replica/replica.ts';
import { checkWorkerCluster } from '../handlers/nodes/check-cluster.ts';
import type { HandlersOptions } from '../handlers/options.ts';
import type { GatewayOptions } from './gateway.ts';

/** The gateway's dependencies other than the API handlers. */
type GatewaySource = Omit<
  GatewayOptions,
  'handlers' | 'workerRequests' | 'limits' | 'clock' | 'logger'
>;

/**
 * Connects the gateway for workers (gateway.ts) to this manager's replica. If a worker can reach
 * only a follower, `relay` opens the worker's stream of assignments at the leader.
 */
export function createGatewaySource(
  replica: Replica,
  call: Transport,
  options: Pick<HandlersOptions, 'retire' | 'ring'> = {},
): GatewaySource {
  return {
    work: replica.work,
    checkCluster: (cluster) => checkWorkerCluster({ replica, ...options }, cluster),
    leader: () => {
      const { leader } = replica;
      return {
        term: replica.status().term,
        address: leader?.api ?? null,
        ready: replica.isLeader && replica.leadership !== null && !replica.isStopping,
      };
    },
    managers: () => replica.members.managers.map(({ api }) => api),
    onLeaderChange: (listener) => replica.onLeaderChange(listener),
    onWaiting: (nodeId) => replica.leadership?.deferLease(toNodeId(nodeId)),
    onHeartbeats: (heartbeats) => replica.routeHeartbeats(heartbeats),
    relay: async (input, signal, caller) => {
      const { leader } = replica;
      if (leader === null || leader.id === replica.config.serverId) throw replica.noLeader();

      const opened = await call.watch(leader.api, input, {
        silenceMs: replica.config.timing.leaseMs,
        signal,
        authorization: caller?.authorization ?? null,
      });
      if (opened.kind === 'ok') return opened.lines;
      if (opened.kind === 'rejected') throw fromProblem(opened.problem);
      throw new QuorateError(
        'noLeader',
        `manager ${leader.name} leads, but did not respond (${opened.reason})`,
        200,
      );
    },
  };
}
