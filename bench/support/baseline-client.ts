/** Calls that work with the client of this build and with that of 0.3.0, which has other names. */
import type { ClusterView, QuorateClient } from '../../src/client/index.js';

interface BaselineClient {
  cluster(): Promise<ClusterView>;
  pause(): Promise<unknown>;
}

export const getCluster = (client: QuorateClient | BaselineClient): Promise<ClusterView> =>
  'queues' in client ? client.cluster.get() : client.cluster();

export const pauseCluster = (client: QuorateClient | BaselineClient): Promise<unknown> =>
  'queues' in client ? client.cluster.pause() : client.pause();

type FindErrorGroups = (
  filter: Record<string, never>,
  options: { maxTasks: number },
) => Promise<{ count: number }>;

export const getErrorGroups = (
  client: { getErrorGroups: FindErrorGroups } | { listErrorGroups: FindErrorGroups },
  maxTasks: number,
): Promise<{ count: number }> =>
  'getErrorGroups' in client
    ? client.getErrorGroups({}, { maxTasks })
    : client.listErrorGroups({}, { maxTasks });
