import type { Needs } from '../cluster/state/entries.js';
import { Heap } from '../cluster/state/heap.js';
import type { NodeId, TaskId } from '../model/ids.js';
import { placeableTasks } from '../cluster/state/walk.js';
import type { TaskSpec } from '../model/model.js';
import { aloneOn, isSuitable } from '../cluster/state/fit.js';
import { EVERYTHING, isPaused } from '../cluster/state/paused.js';
import type { ClusterTime } from '../model/time.js';
import { anyPlaceable } from '../cluster/state/queue.js';
import { smallestCandidates } from '../cluster/state/labels.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import { InFlight } from './in-flight.js';
import { planAlone } from './quarantine.js';
import { groupByNeeds, inOrder, type WaitingTask } from './new-tasks.js';
import {
  fits,
  fitsNeeds,
  isBetter,
  openRooms,
  type Room,
  RoomHeap,
  type Rooms,
  takeFrom,
} from './capacity.js';

const NOTHING_IN_FLIGHT = new InFlight();
const everywhere = (): boolean => true;

export interface Pair {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
}

/** Whether a task waits for a node. A plan may still be empty if nothing fits. */
export const hasPlaceable = (state: ClusterState): boolean => anyPlaceable(state.queues);

/**
 * Chooses nodes for up to pairsMax tasks, by priority and then by age. Each task gets the node with
 * the most free resources, so that load spreads. Tasks that must run alone come first (quarantine.ts). A
 * task that fits nowhere does not delay tasks with other needs. The state is not changed.
 *
 * `reaches` tells whether the worker of a node is connected; others get no tasks. `nowMs` is the
 * cluster's time, which may be later than that of the state. `newTasks` are submitted by the next
 * block, and placed after all pending tasks.
 * PERF: nodes + requirements x (nodes with room, or those with a wanted label if fewer) + pairs x
 * log nodes.
 */
export function plan(
  state: ClusterState,
  pairsMax: number,
  inFlight: InFlight = NOTHING_IN_FLIGHT,
  reaches: (node: NodeId) => boolean = everywhere,
  nowMs: ClusterTime = state.nowMs,
  newTasks: readonly TaskSpec[] = [],
): Pair[] {
  const { active } = state.queues;
  if (
    pairsMax <= 0 ||
    (newTasks.length === 0 && !hasPlaceable(state)) ||
    state.paused.has(EVERYTHING)
  )
    return [];
  const alone = planAlone(state, pairsMax, inFlight, reaches, nowMs);
  const pairs: Pair[] = [];
  for (const { task, node } of alone.pairs) pairs.push({ taskId: task.spec.id, nodeId: node.id });
  const closed = (node: NodeEntry): boolean =>
    alone.reserved?.node === node ||
    alone.pairs.some((pair) => pair.node === node) ||
    aloneOn(node, nowMs) !== null;
  const rooms = openRooms(
    state,
    newTasks.length === 0 ? active : [...active, ...newTasks],
    inFlight,
    reaches,
    closed,
  );
  if (rooms.list.length === 0) return pairs;
  const queues = new Heap<PlanQueue>(goesFirst);
  const open = (needs: Needs, tasks: () => Iterator<WaitingTask, void>): void => {
    if (!fits(rooms.most, needs.resources) || isPaused(state.paused, needs.run)) return;
    const walk = tasks();
    const task = nextTask(walk, inFlight);
    if (task !== null) queues.push({ needs, walk, task, placed: 0, candidates: null, rooms: null });
  };
  for (const requirement of active) open(requirement, () => placeableTasks(requirement));
  for (const group of groupByNeeds(state, newTasks)) open(group.needs, () => inOrder(state, group));
  for (
    let queue = queues.first;
    queue !== undefined && pairs.length < pairsMax;
    queue = queues.first
  ) {
    const room = bestRoom(state, queue, rooms);
    if (room === null) {
      queues.remove();
      continue;
    }
    pairs.push({ taskId: queue.task.spec.id, nodeId: room.node.id });
    takeFrom(room, queue.needs);
    const next = nextTask(queue.walk, inFlight);
    if (next === null) queues.remove();
    else {
      queue.task = next;
      queues.firstChanged();
    }
  }
  return pairs;
}

/** Tasks with the same needs, during one plan. */
interface PlanQueue {
  readonly needs: Needs;
  readonly walk: Iterator<WaitingTask, void>;
  /** The next task to place. */
  task: WaitingTask;
  placed: number;
  /** Computed when the first task is placed. */
  candidates: readonly Room[] | null;
  /** Created after SCANS_MAX tasks. */
  rooms: RoomHeap | null;
}

function goesFirst({ task: a }: PlanQueue, { task: b }: PlanQueue): boolean {
  return (
    a.spec.priority > b.spec.priority ||
    (a.spec.priority === b.spec.priority && a.queuedSeq < b.queuedSeq)
  );
}

/** The next task that no block in flight assigns, or null. */
function nextTask(walk: Iterator<WaitingTask, void>, inFlight: InFlight): WaitingTask | null {
  for (;;) {
    const { value } = walk.next();
    if (!value) return null;
    if (!inFlight.assigns(value.queuedSeq)) return value;
  }
}

/**
 * PERF: the first tasks of a queue scan all rooms, which allocates nothing. A heap of rooms pays
 * only for more tasks.
 */
const SCANS_MAX = 8;

function bestRoom(state: ClusterState, queue: PlanQueue, rooms: Rooms): Room | null {
  const { needs } = queue;
  if (queue.rooms !== null) return queue.rooms.best();
  queue.candidates ??= candidates(state, needs, rooms);
  if (queue.placed++ < SCANS_MAX) return bestOf(queue.candidates, needs);
  queue.rooms = new RoomHeap(needs);
  for (const room of queue.candidates)
    if (fitsNeeds(room, needs) && isSuitable(room.node, needs)) queue.rooms.add(room);
  return queue.rooms.best();
}

function bestOf(candidates: readonly Room[], needs: Needs): Room | null {
  let best: Room | null = null;
  for (const room of candidates)
    if (
      fitsNeeds(room, needs) &&
      (best === null || isBetter(room, best)) &&
      isSuitable(room.node, needs)
    )
      best = room;
  return best;
}

/** All rooms, or only those of nodes with a required label or handler if they are fewer. */
function candidates(
  state: ClusterState,
  { constraints, run }: Needs,
  rooms: Rooms,
): readonly Room[] {
  const bound = smallestCandidates(state.labels, constraints, run);
  if (bound === null || bound.size >= rooms.list.length) return rooms.list;
  const some: Room[] = [];
  const byNode = rooms.byNode();
  for (const nodes of bound.sets) {
    for (const node of nodes) {
      const room = byNode.get(node);
      if (room !== undefined) some.push(room);
    }
  }
  return some;
}
