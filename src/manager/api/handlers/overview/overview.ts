import { parsePortKind } from '../../../../model/service.js';
import { countDevices, canEverFit } from '../../../../cluster/state/fit.js';
import { isDegraded } from '../../../../cluster/state/health.js';
import { isPaused } from '../../../../cluster/state/queues/paused.js';
import { getQueueSettings } from '../../../../cluster/state/queues/queue-table.js';
import { firstWaiting } from '../../../../cluster/state/walk.js';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.js';
import type { Overview } from '../../../../protocol/schemas/overview.js';
import { type ApiHandlers, implement } from '../../api.js';
import { clusterView } from '../cluster.js';
import { explain } from '../../../../scheduler/explain.js';
import { FinishedCounts } from './finished-counts.js';
import { summarizeQueues } from './queue-summary.js';
import { managerHandlers } from '../managers.js';
import type { HandlersOptions } from '../options.js';
import { untilConsistent } from '../reads.js';
import { toSummary } from '../services/views.js';
import { MAX_LISTED_GROUPS, type UnschedulableGroup, computeAlerts } from './alerts.js';
import { computeStateAlerts } from './state-alerts.js';
import { computeWorkflowAlerts } from './workflow-alerts.js';
import { NO_INPUT } from '../../../shared/calls.js';
import { inScope, isWithin, type Scope } from '../../../../model/scope.js';
import { isJob } from '../../../../model/kind.js';

/** The overview is computed at most this often, for any number of readers. */
const CACHE_TTL_MS = 500;
const MAX_CACHED_SCOPES = 100;

export function overviewHandlers(options: HandlersOptions) {
  const { replica, clock } = options;
  const { listManagers } = managerHandlers(options);
  /** By scope, so that no caller gets the overview of another. */
  const caches = new Map<
    string,
    { finished: FinishedCounts; createdAt: number; overview: Promise<Overview> }
  >();

  const compute = async (
    context: Parameters<ApiHandlers['getOverview']>[1],
    finished: FinishedCounts,
  ): Promise<Overview> => {
    const scope = context.caller?.queues;
    const managers = replica.isLeader ? (await listManagers(NO_INPUT, context)).managers : null;
    const { state } = replica;
    const at = replica.dateMs();
    const summary = {
      at,
      cluster: clusterView(options, scope),
      managers,
      nodes: nodeColumns([...state.nodes.values()].filter((node) => isWithin(node.queues, scope))),
      finished: finished.read(state, replica.finished, at),
      queues: summarizeQueues(state, replica.leadership, scope),
    };
    const services = [...state.services.byId.values()]
      .filter(({ queue }) => inScope(scope, queue))
      .map((service) => toSummary(replica, service, scope));
    return {
      ...summary,
      alerts: computeAlerts(summary, findUnschedulable(state, scope), services, [
        ...computeStateAlerts(state, scope),
        ...computeWorkflowAlerts(state, replica.finished, scope, replica.clusterMs()),
      ]),
    };
  };

  return implement({
    getOverview: async ({ query }, context) => {
      await untilConsistent(replica, query.consistency);
      const nowMs = clock.nowMs();
      const scope = context.caller?.queues;
      const key = scope?.join() ?? '';
      const cache = caches.get(key);
      if (cache !== undefined && nowMs - cache.createdAt < CACHE_TTL_MS) {
        const cached = await cache.overview;
        if (!hasQueueChanged(cached, replica.state)) return cached;
      }
      if (caches.size > MAX_CACHED_SCOPES) caches.clear();
      const finished = cache?.finished ?? new FinishedCounts(scope);
      const overview = compute(context, finished);
      caches.set(key, { finished, createdAt: nowMs, overview });
      return overview;
    },
  });
}

/** A caller that has paused or configured a queue sees that at once. */
const hasQueueChanged = (overview: Overview, { queues, paused }: ClusterState): boolean =>
  overview.queues.listed.some(
    (queue) =>
      queue.paused !== isPaused(paused, queue.name) ||
      queue.settings !== getQueueSettings(queues, queue.name),
  );

/** PERF: each kind of task is compared with every node. */
const MAX_CLASSES = 100;

/** Jobs that no node could run even if empty, largest groups first. `more` counts the rest. */
export function findUnschedulable(
  state: ClusterState,
  scope?: Scope,
): {
  readonly listed: readonly UnschedulableGroup[];
  readonly more: number;
} {
  const { queues, nodes, paused } = state;
  const all = [...nodes.values()];
  const largest = [...queues.active]
    .filter(({ options }) => isJob(options))
    .filter(({ queue }) => inScope(scope, queue) && !isPaused(paused, queue))
    .sort((a, b) => b.placeable - a.placeable);
  const stuck = largest
    .slice(0, MAX_CLASSES)
    .filter((schedulingClass) => !all.some((node) => canEverFit(node, schedulingClass)));
  const listed = stuck
    .slice(0, MAX_LISTED_GROUPS)
    .flatMap((schedulingClass): UnschedulableGroup[] => {
      const first = firstWaiting(schedulingClass);
      return first === null
        ? []
        : [
            {
              tasks: schedulingClass.placeable,
              run: schedulingClass.run,
              id: first.id,
              help: explain(state, first).unblock[0] ?? '',
            },
          ];
    });
  return { listed, more: stuck.length - listed.length };
}

function nodeColumns(all: Iterable<NodeEntry>): Overview['nodes'] {
  const nodes = [...all].sort((a, b) => (a.id < b.id ? -1 : 1));
  return {
    ids: nodes.map(({ id }) => id),
    states: nodes.map(({ state }) => state[0]).join(''),
    tasks: nodes.map(({ assigned }) => assigned.size),
    utilization: nodes.map(utilizationPercent),
    degraded: nodes.filter(({ failureRates }) => failureRates.some(isDegraded)).map(({ id }) => id),
  };
}

/** The highest usage of all resources of a node, in per cent. */
export function utilizationPercent(
  node: Pick<NodeEntry, 'used' | 'capacity' | 'devices' | 'usedDevices'>,
): number {
  const { used, capacity, usedDevices } = node;
  let largest = 0;
  for (const name of ['cpuMillis', 'memoryMiB', 'slots'] as const)
    if (capacity[name] > 0) largest = Math.max(largest, used[name] / capacity[name]);
  for (const [kind, count] of usedDevices)
    if (parsePortKind(kind) === null)
      largest = Math.max(largest, count / Math.max(1, countDevices(node, kind)));
  return Math.min(100, Math.round(largest * 100));
}
