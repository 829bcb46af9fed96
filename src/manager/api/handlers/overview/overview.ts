import type { Resources } from '../../../../model/model.js';
import { countDevices, canPlace } from '../../../../cluster/state/fit.js';
import { isPaused } from '../../../../cluster/state/paused.js';
import { firstWaiting } from '../../../../cluster/state/walk.js';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.js';
import type { Overview } from '../../../../protocol/overview-schemas.js';
import type { Handlers } from '../../api.js';
import { clusterView } from '../cluster.js';
import { explain } from '../../../../scheduler/explain.js';
import { EndedCounts } from './finished-counts.js';
import { managerHandlers } from '../managers.js';
import type { HandlersOptions } from '../options.js';
import { untilConsistent } from '../reads.js';
import { STUCK_TOLD, type Stuck, wantsOf } from './alerts.js';

/** The overview is computed at most this often, for any number of readers. */
const AGE_MS = 500;

export function overviewHandlers(options: HandlersOptions): Pick<Handlers, 'getOverview'> {
  const { replica, clock } = options;
  const { listManagers } = managerHandlers(options);
  const ended = new EndedCounts();
  let latest: { readonly madeMs: number; readonly overview: Promise<Overview> } | null = null;

  const make = async (context: Parameters<Handlers['getOverview']>[1]): Promise<Overview> => {
    const managers = replica.isLeader
      ? (await listManagers({ params: {}, query: {}, body: null }, context)).managers
      : null;
    const { state } = replica;
    const at = replica.dateMs();
    const seen = {
      at,
      cluster: clusterView(options),
      managers,
      nodes: nodeColumns(state.nodes.values()),
      finished: ended.read(state, replica.finished, at),
    };
    return { ...seen, alerts: wantsOf(seen, stuckIn(state)) };
  };

  return {
    getOverview: async ({ query }, context) => {
      await untilConsistent(replica, query.consistency);
      const nowMs = clock.nowMs();
      if (latest === null || nowMs - latest.madeMs >= AGE_MS)
        latest = { madeMs: nowMs, overview: make(context) };
      return latest.overview;
    },
  };
}

/** PERF: each kind of task is compared with every node. */
const LIKES_MAX = 100;

/**
 * Finds waiting tasks that no node could run even if it were empty, the largest groups first.
 * `more` is the number of groups that are left out.
 */
export function stuckIn(state: ClusterState): {
  readonly told: readonly Stuck[];
  readonly more: number;
} {
  const { queues, nodes, paused } = state;
  const empty = [...nodes.values()]
    .filter(({ state }) => state === 'ready')
    .map((node) => ({ ...node, used: NOTHING, usedDevices: NO_DEVICES_USED }));
  const most = [...queues.active]
    .filter(({ run }) => !isPaused(paused, run))
    .sort((a, b) => b.placeable - a.placeable);
  const stuck = most
    .slice(0, LIKES_MAX)
    .filter((like) => !empty.some((node) => canPlace(node, like)));
  const told = stuck.slice(0, STUCK_TOLD).flatMap((like): Stuck[] => {
    const first = firstWaiting(like);
    return first === null
      ? []
      : [
          {
            tasks: like.placeable,
            run: like.run,
            id: first.spec.id,
            help: explain(state, first).unblock[0] ?? '',
          },
        ];
  });
  return { told, more: stuck.length - told.length };
}
const NOTHING: Resources = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
const NO_DEVICES_USED: NodeEntry['usedDevices'] = new Map();

function nodeColumns(all: Iterable<NodeEntry>): Overview['nodes'] {
  const nodes = [...all].sort((a, b) => (a.id < b.id ? -1 : 1));
  return {
    ids: nodes.map(({ id }) => id),
    states: nodes.map(({ state }) => state[0]).join(''),
    tasks: nodes.map(({ assigned }) => assigned.size),
    utilization: nodes.map(filledPercent),
  };
}

/** The highest usage of all resources of a node, in per cent. */
export function filledPercent(
  node: Pick<NodeEntry, 'used' | 'capacity' | 'devices' | 'usedDevices'>,
): number {
  const { used, capacity, usedDevices } = node;
  let most = 0;
  for (const name of ['cpuMillis', 'memoryMiB', 'slots'] as const)
    if (capacity[name] > 0) most = Math.max(most, used[name] / capacity[name]);
  for (const [kind, count] of usedDevices)
    most = Math.max(most, count / Math.max(1, countDevices(node, kind)));
  return Math.min(100, Math.round(most * 100));
}
