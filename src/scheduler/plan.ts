import type { Requirements } from '../cluster/state/entries.js';
import type { NodeId, TaskId } from '../model/ids.js';
import type { TaskSpec } from '../model/model.js';
import { findQuarantinedTask, isSuitable } from '../cluster/state/fit.js';
import { ALL_TASKS } from '../cluster/state/paused.js';
import type { ClusterTime } from '../model/time.js';
import { anyPlaceable } from '../cluster/state/queue.js';
import { TaskOrder } from './order.js';
import { smallestCandidates } from '../cluster/state/labels.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import { InFlight } from './in-flight.js';
import { planQuarantined } from './quarantine.js';
import {
  fits,
  fitsRequirements,
  isBetter,
  computeCapacity,
  type NodeCapacity,
  CapacityHeap,
  type ClusterCapacity,
  allocate,
} from './capacity.js';

const NOTHING_IN_FLIGHT = new InFlight();
const alwaysConnected = (): boolean => true;

export interface Placement {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
}

/** Whether a task waits for a node. A plan may still be empty if nothing fits. */
export const hasPlaceable = (state: ClusterState): boolean => anyPlaceable(state.queues);

/**
 * Chooses nodes for up to maxPairs tasks, in the order of order.ts. Each task gets the node with
 * the most free resources, so that load spreads. Tasks that must run alone come first
 * (quarantine.ts). A task that fits nowhere does not delay tasks with other requirements. The state
 * is not changed.
 *
 * `isConnected` tells whether the worker of a node is connected; others get no tasks. `nowMs` is
 * the cluster time, which may be later than that of the state. `newTasks` are submitted by the next
 * batch, and placed after all pending tasks.
 * PERF: nodes + requirements x (nodes with free capacity, or those with a wanted label if fewer) +
 * pairs x log nodes.
 */
export function plan(
  state: ClusterState,
  maxPairs: number,
  inFlight: InFlight = NOTHING_IN_FLIGHT,
  isConnected: (node: NodeId) => boolean = alwaysConnected,
  nowMs: ClusterTime = state.nowMs,
  newTasks: readonly TaskSpec[] = [],
): Placement[] {
  const { active } = state.queues;
  if (
    maxPairs <= 0 ||
    (newTasks.length === 0 && !hasPlaceable(state)) ||
    state.paused.has(ALL_TASKS)
  )
    return [];
  const quarantined = planQuarantined(state, maxPairs, inFlight, isConnected, nowMs);
  const pairs: Placement[] = [];
  for (const { task, node } of quarantined.pairs)
    pairs.push({ taskId: task.spec.id, nodeId: node.id });
  const isExcluded = (node: NodeEntry): boolean =>
    quarantined.reserved?.node === node ||
    quarantined.pairs.some((pair) => pair.node === node) ||
    findQuarantinedTask(node, nowMs) !== null;
  const cluster = computeCapacity(
    state,
    newTasks.length === 0 ? active : [...active, ...newTasks],
    inFlight,
    isConnected,
    isExcluded,
  );
  if (cluster.list.length === 0) return pairs;
  const order = new TaskOrder(state, inFlight, nowMs);
  for (const schedulingClass of active)
    if (fits(cluster.max, schedulingClass.resources)) order.add(schedulingClass);
  order.addNew(newTasks);
  const queues = new Map<Requirements, PlanQueue>();
  for (let next = order.peek(); next !== null && pairs.length < maxPairs; next = order.peek()) {
    const { task, requirements } = next;
    const queue = queues.get(requirements) ?? {
      requirements,
      placed: 0,
      candidates: null,
      heap: null,
    };
    queues.set(requirements, queue);
    const free = selectNode(state, queue, cluster);
    if (free === null) {
      order.skipClass();
      continue;
    }
    pairs.push({ taskId: task.spec.id, nodeId: free.node.id });
    allocate(free, requirements);
    order.take();
  }
  return pairs;
}

/** Tasks with the same requirements, during one plan. */
interface PlanQueue {
  readonly requirements: Requirements;
  placed: number;
  /** Computed when the first task is placed. */
  candidates: readonly NodeCapacity[] | null;
  /** Created after MAX_SCANS tasks. */
  heap: CapacityHeap | null;
}

/** PERF: a queue's first tasks scan all nodes without allocating. A heap pays off only for more. */
const MAX_SCANS = 8;

function selectNode(
  state: ClusterState,
  queue: PlanQueue,
  cluster: ClusterCapacity,
): NodeCapacity | null {
  const { requirements } = queue;
  if (queue.heap !== null) return queue.heap.best();
  queue.candidates ??= candidates(state, requirements, cluster);
  if (queue.placed++ < MAX_SCANS) return scanForBest(queue.candidates, requirements);
  queue.heap = new CapacityHeap(requirements);
  for (const free of queue.candidates)
    if (fitsRequirements(free, requirements) && isSuitable(free.node, requirements))
      queue.heap.add(free);
  return queue.heap.best();
}

function scanForBest(
  candidates: readonly NodeCapacity[],
  requirements: Requirements,
): NodeCapacity | null {
  let best: NodeCapacity | null = null;
  for (const free of candidates)
    if (
      fitsRequirements(free, requirements) &&
      (best === null || isBetter(free, best)) &&
      isSuitable(free.node, requirements)
    )
      best = free;
  return best;
}

/** All nodes, or only those with a required label or handler if they are fewer. */
function candidates(
  state: ClusterState,
  { constraints, run }: Requirements,
  cluster: ClusterCapacity,
): readonly NodeCapacity[] {
  const bound = smallestCandidates(state.labels, constraints, run);
  if (bound === null || bound.size >= cluster.list.length) return cluster.list;
  const matching: NodeCapacity[] = [];
  const byNode = cluster.byNode();
  for (const nodes of bound.sets) {
    for (const node of nodes) {
      const free = byNode.get(node);
      if (free !== undefined) matching.push(free);
    }
  }
  return matching;
}
