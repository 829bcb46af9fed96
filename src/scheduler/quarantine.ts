import type { NodeEntry, SchedulingClass } from '../cluster/state/entries.js';
import { findQuarantinedTask, canPlace } from '../cluster/state/fit.js';
import { findHold } from '../cluster/state/holds.js';
import { byAge } from '../cluster/state/walk.js';
import type { ClusterTime } from '../model/time.js';
import type { NodeId } from '../model/ids.js';
import type { Task } from '../model/model.js';
import type { ClusterState } from '../cluster/state/state.js';
import type { InFlight } from './in-flight.js';

/** A plan for the tasks that must run alone (src/cluster/commands/quarantine.ts). */
export interface QuarantinePlan {
  readonly pairs: readonly { readonly task: Task; readonly node: NodeEntry }[];
  /** The one node, if any, that is being emptied because this task finds no empty one. */
  readonly reserved: { readonly task: Task; readonly node: NodeEntry } | null;
}

const EMPTY_PLAN: QuarantinePlan = { pairs: [], reserved: null };

/** Called before all other tasks are placed, because those would fill the nodes. */
export function planQuarantined(
  state: ClusterState,
  maxPairs: number,
  inFlight: InFlight,
  isConnected: (node: NodeId) => boolean,
  nowMs: ClusterTime,
): QuarantinePlan {
  const { quarantined } = state.queues;
  if (quarantined.first === undefined) return EMPTY_PLAN;
  const nodes = [...state.nodes.values()].filter(
    (node) => node.state === 'ready' && isConnected(node.id),
  );
  const free = new Set(
    nodes.filter((node) => node.assigned.size === 0 && inFlight.usedBy(node) === null),
  );
  const pairs: QuarantinePlan['pairs'][number][] = [];
  const unavailable = new Set<SchedulingClass>();
  let reserved: QuarantinePlan['reserved'] = null;
  for (const task of byAge(quarantined.items)) {
    const { schedulingClass } = task;
    if (pairs.length >= maxPairs || (free.size === 0 && reserved !== null)) break;
    if (
      inFlight.assigns(task.queuedSeq) ||
      unavailable.has(schedulingClass) ||
      findHold(state, task, nowMs) !== null
    )
      continue;
    const node = fewestTasks(free, (candidate) => canPlace(candidate, schedulingClass));
    if (node !== null) {
      pairs.push({ task, node });
      free.delete(node);
      continue;
    }
    unavailable.add(schedulingClass);
    const next: NodeEntry | null =
      reserved === null ? soonestFree(nodes, schedulingClass, pairs, nowMs) : null;
    if (next !== null) reserved = { task, node: next };
  }
  return { pairs, reserved };
}

/** The feasible node with the fewest tasks. It gets no more, so the next plan chooses it again. */
function soonestFree(
  nodes: readonly NodeEntry[],
  schedulingClass: SchedulingClass,
  pairs: QuarantinePlan['pairs'],
  nowMs: ClusterTime,
): NodeEntry | null {
  const feasible = nodes.filter((node) =>
    canPlace({ ...node, used: NO_USE, usedDevices: new Map() }, schedulingClass),
  );
  // Prefers a node where another quarantined task runs alone, or will.
  return (
    feasible.find(
      (node) =>
        findQuarantinedTask(node, nowMs) !== null || pairs.some((pair) => pair.node === node),
    ) ?? fewestTasks(feasible, () => true)
  );
}
const NO_USE = { cpuMillis: 0, memoryMiB: 0, slots: 0 };

/** Ties go to the oldest session, so that the plan does not depend on Map order. */
function fewestTasks(
  nodes: Iterable<NodeEntry>,
  fits: (node: NodeEntry) => boolean,
): NodeEntry | null {
  let best: NodeEntry | null = null;
  for (const node of nodes) {
    if (!fits(node)) continue;
    const less =
      best === null ? -1 : node.assigned.size - best.assigned.size || node.session - best.session;
    if (less < 0) best = node;
  }
  return best;
}
