/** Computes the first page of the dashboard, and serves the alerts. */

import { countPrefetched } from '../../../cluster/queries/tasks/prefetch.ts';
import { isDegraded } from '../../../cluster/state/nodes/failure-rates.ts';
import { countDevices } from '../../../cluster/state/nodes/placement.ts';
import { isQueuePaused } from '../../../cluster/state/queues/shared-limits.ts';
import { getQueueSettings } from '../../../cluster/state/queues/table.ts';
import type { ClusterState, NodeEntry } from '../../../cluster/state/state.ts';
import { isWithin, scopeOf } from '../../../model/access/scope.ts';
import { isCrashLooping } from '../../../model/nodes/crashes.ts';
import { parsePortKind } from '../../../model/service.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { Overview } from '../../../protocol/schemas/overview.ts';
import { computeAlerts } from '../../alerts/alerts.ts';
import { NO_INPUT } from '../../shared/calls.ts';
import { summarizeQueues } from '../../summaries/queues.ts';
import { type ApiHandlers, implement } from '../api.ts';
import { clusterView } from './cluster.ts';
import { managerHandlers } from './managers.ts';
import type { HandlersOptions } from './options.ts';
import { untilConsistent } from './read-consistency.ts';

/** The overview is computed at most this often, for any number of readers. */
const CACHE_TTL_MS = 500;
const MAX_CACHED_SCOPES = 100;

export function overviewHandlers(options: HandlersOptions) {
  const { replica, clock } = options;
  const { listManagers } = managerHandlers(options);
  /** Each scope has its own entry, so that no caller gets the overview of another scope. */
  const caches = new Map<string, { createdAt: number; overview: Promise<Overview> }>();

  const compute = async (context: Parameters<ApiHandlers['getOverview']>[1]): Promise<Overview> => {
    const scope = scopeOf(context.caller);
    const managers = replica.isLeader ? (await listManagers(NO_INPUT, context)).managers : null;
    const nodes = [...replica.state.nodes.values()].filter((node) =>
      isWithin(scopeOf(node), scope),
    );
    const queues = summarizeQueues(replica, scope);
    return {
      at: replica.dateMs(),
      cluster: clusterView(options, scope),
      finished: replica.recorder.readThroughput(replica.state, scope, '1h', replica.clusterMs()),
      queues,
      alerts: computeAlerts(options, { scope, queues }),
      managers,
      nodes: nodeColumns(nodes, replica.clusterMs()),
    };
  };

  return implement({
    getAlerts: async (_input, { caller }) => ({
      alerts: computeAlerts(options, { scope: scopeOf(caller) }),
    }),

    getOverview: async ({ query }, context) => {
      await untilConsistent(replica, query.consistency);

      const nowMs = clock.nowMs();
      const scope = scopeOf(context.caller);
      const key = JSON.stringify(scope);
      const cache = caches.get(key);
      if (cache !== undefined && nowMs - cache.createdAt < CACHE_TTL_MS) {
        const cached = await cache.overview;
        if (!hasQueueChanged(cached, replica.state)) return cached;
      }

      if (caches.size > MAX_CACHED_SCOPES) caches.clear();
      const overview = compute(context);
      caches.set(key, { createdAt: nowMs, overview });
      return overview;
    },
  });
}

/** Whether the cached overview is outdated. Pausing or configuring a queue must show at once. */
const hasQueueChanged = (overview: Overview, { queues, paused }: ClusterState): boolean =>
  overview.queues.listed.some(
    (queue) =>
      queue.paused !== isQueuePaused({ paused, queues }, queue.name) ||
      (queue.pausedGroups?.length ?? 0) !==
        (queues.byName.get(queue.name)?.pausedGroups.size ?? 0) ||
      queue.settings !== getQueueSettings(queues, queue.name),
  );

/**
 * Lists the nodes compactly, with one array per field. `states` has one initial letter per node.
 */
function nodeColumns(all: Iterable<NodeEntry>, nowMs: ClusterTime): Overview['nodes'] {
  const nodes = [...all].sort((a, b) => (a.id < b.id ? -1 : 1));
  return {
    ids: nodes.map(({ id }) => id),
    states: nodes.map(({ state }) => state[0]).join(''),
    tasks: nodes.map(({ assigned }) => assigned.size),
    utilization: nodes.map((node) => utilizationPercent(node, countPrefetched(node))),
    degraded: nodes.filter(({ failureRates }) => failureRates.some(isDegraded)).map(({ id }) => id),
    crashing: nodes.filter(({ crashes }) => isCrashLooping(crashes, nowMs)).map(({ id }) => id),
  };
}

/**
 * The highest usage of all resources of a node, in per cent. The `prefetched` tasks only wait on
 * the node, so their slots do not count.
 */
export function utilizationPercent(
  node: Pick<NodeEntry, 'used' | 'capacity' | 'devices' | 'usedDevices'>,
  prefetched = 0,
): number {
  const { capacity, usedDevices } = node;
  const used = { ...node.used, slots: node.used.slots - prefetched };

  let largest = 0;
  for (const name of ['cpuMillis', 'memoryMiB', 'slots'] as const) {
    if (capacity[name] > 0) largest = Math.max(largest, used[name] / capacity[name]);
  }
  for (const [kind, count] of usedDevices) {
    // Static ports are tracked like devices, but say nothing about the load.
    if (parsePortKind(kind) === null)
      largest = Math.max(largest, count / Math.max(1, countDevices(node, kind)));
  }
  return Math.min(100, Math.round(largest * 100));
}
