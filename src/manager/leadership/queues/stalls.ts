/*
 * Finds the queues that stand still (src/manager/leadership/queues/stall-watch.ts).
 *
 * Suppose that a handler without a timeout waits for a response that never comes. One attempt after
 * another hangs, until those attempts occupy every slot. Nothing fails, and the backlog grows.
 *
 * - A task that is due but cannot start waits for *occupants*: the running attempts that use up
 *   the concurrency of the task's queue or group, or that use the room which the task needs.
 * - An attempt is *hung* if it has shown no progress for too long. `StallWatch` decides that.
 * - A queue is *stalled* if one of its tasks waits for occupants, and all of those occupants are
 *   hung.
 *
 * If an occupant ends, a new attempt takes its place, and a new attempt is not hung. So a backlog
 * that moves is never stalled.
 */

import { canEverRun } from '../../../cluster/queries/volumes.ts';
import type {
  GroupEntry,
  NodeEntry,
  QueueEntry,
  SchedulingClass,
  TaskEntry,
} from '../../../cluster/state/entries.ts';
import {
  getCapacity,
  getKeptFrom,
  getUsed,
  isHandlerBusy,
  toAmounts,
} from '../../../cluster/state/nodes/placement.ts';
import { findGroupLimit, isStopped } from '../../../cluster/state/queues/groups.ts';
import { countActive } from '../../../cluster/state/queues/shared-limits.ts';
import { findQueueBlocker } from '../../../cluster/state/queues/start-blockers.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import { getGroupLimits } from '../../../model/queue.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';

/** The scheduler may not have looked at a task yet that has waited for less than this. */
const MIN_WAIT_MS = 30_000;
/**
 * PERF: once a search has visited this many nodes, it leaves out the remaining *scheduling
 * classes*. Such a class holds the tasks of a queue that have the same needs.
 */
const MAX_NODE_VISITS = 20_000;

export interface Stall {
  readonly queue: string;
  /** The occupant that has run for longest. It may belong to another queue. */
  readonly oldest: TaskEntry;
  /** The queues to which the occupants belong. */
  readonly blockingQueues: readonly string[];
}

/**
 * Lists the stalled queues. PERF: visits running attempts and scheduling classes, but no backlog.
 */
export function findStalls(
  state: ClusterState,
  nowMs: ClusterTime,
  listHung: () => readonly TaskEntry[],
): Stall[] {
  const getWaitMs = ({ due }: QueueEntry): number => nowMs - (due.oldestAt ?? nowMs);
  const waiting = [...state.queues.byName.values()].filter(
    (queue) => getWaitMs(queue) >= MIN_WAIT_MS,
  );
  const hung = waiting.length === 0 ? [] : listHung();
  if (hung.length === 0) return [];

  const search = new OccupantSearch(state, nowMs, hung);
  return waiting
    .sort((a, b) => getWaitMs(b) - getWaitMs(a))
    .flatMap((queue) => {
      const occupants = search.listHungOccupants(queue);
      if (occupants.length === 0) return [];

      const blockingQueues = [...new Set(occupants.map((task) => task.schedulingClass.queue))];
      return { queue: queue.name, oldest: occupants.reduce(pickOlder), blockingQueues };
    });
}

/** Epochs number all attempts in the order of their assignment. */
const pickOlder = (a: TaskEntry, b: TaskEntry): TaskEntry =>
  a.status.epoch < b.status.epoch ? a : b;

/** The hung jobs that keep a task off a node, or `mayFit` if the node has room or may get room. */
type NodeOccupants = TaskEntry[] | 'mayFit';

/**
 * Each method named `list…` returns the occupants of a waiting task if all of those occupants are
 * hung. Otherwise it returns an empty list.
 */
class OccupantSearch {
  readonly #state: ClusterState;
  readonly #nowMs: ClusterTime;
  readonly #hung: ReadonlySet<TaskEntry>;
  readonly #hungByOwner = new Map<QueueEntry | GroupEntry, TaskEntry[]>();
  readonly #amounts = new Map<SchedulingClass, ReadonlyMap<string, number>>();
  #nodeVisits = 0;

  constructor(state: ClusterState, nowMs: ClusterTime, hung: readonly TaskEntry[]) {
    this.#state = state;
    this.#nowMs = nowMs;
    this.#hung = new Set(hung);

    for (const task of hung) {
      this.#getHung(task.schedulingClass.queueEntry).push(task);
      const { limiter } = task.schedulingClass.queueEntry;
      if (limiter !== null) this.#getHung(limiter).push(task);
      // A lane links a task to its group within the queue.
      if (task.lane !== null) this.#getHung(task.lane.group).push(task);
      if (task.lane?.group.limiter) this.#getHung(task.lane.group.limiter).push(task);
    }
  }

  listHungOccupants(queue: QueueEntry): readonly TaskEntry[] {
    const blocker = findQueueBlocker(this.#state, queue, this.#nowMs);
    if (blocker?.limit === 'concurrency' && blocker.queue !== null)
      return this.#listIfAllHung(blocker.queue, countActive(blocker.queue));
    // A pause, a postponement and a rate limit make tasks wait on purpose.
    if (blocker !== null) return [];

    const inGroup = this.#listInGroups(queue);
    if (inGroup.length > 0) return inGroup;

    for (const schedulingClass of queue.classes) {
      // Some due tasks of the class are not held back by the limits of their groups.
      const needsOnlyRoom = schedulingClass.placeable > schedulingClass.heldByGroup;
      if (!needsOnlyRoom || this.#nodeVisits >= MAX_NODE_VISITS) continue;
      const onNodes = this.#listOnNodes(schedulingClass);
      if (onNodes.length > 0) return onNodes;
    }
    return [];
  }

  #getHung(owner: QueueEntry | GroupEntry): TaskEntry[] {
    return this.#hungByOwner.getOrInsertComputed(owner, () => []);
  }

  #listIfAllHung(owner: QueueEntry | GroupEntry, active: number): TaskEntry[] {
    const hung = this.#getHung(owner);
    return hung.length === active ? hung : [];
  }

  #listInGroups(queue: QueueEntry): TaskEntry[] {
    // The attempts that use up a shared group's limit may all be in other queues.
    const hung = this.#getHung(queue.limiter ?? queue);
    const groups = new Set(hung.flatMap(({ own }) => queue.groups.get(own.group) ?? []));
    return [...groups]
      .filter((group) => queue.heldGroups.has(group))
      .flatMap((group) => findFullGroup(group, this.#nowMs) ?? [])
      .flatMap((full) => this.#listIfAllHung(full, countActive(full)));
  }

  #listOnNodes(waiting: SchedulingClass): TaskEntry[] {
    const occupants: TaskEntry[] = [];
    for (const node of this.#state.nodes.values()) {
      this.#nodeVisits++;
      if (!canEverRun(this.#state, node, waiting)) continue;

      const onNode = this.#findOnNode(node, waiting);
      if (onNode === 'mayFit') return [];
      for (const task of onNode) occupants.push(task);
    }
    return occupants;
  }

  /**
   * Looks for a resource, such as slots or GPUs, that the node lacks and that only hung jobs use,
   * and returns those jobs. If only services use the lacking resource, the list is empty.
   */
  #findOnNode(node: NodeEntry, waiting: SchedulingClass): NodeOccupants {
    for (const [key, amount] of this.#getAmounts(waiting)) {
      if (!lacksResource(node, waiting, key, amount)) continue;

      const users = this.#findIfAllHung(node, (job) =>
        this.#getAmounts(job.schedulingClass).has(key),
      );
      if (users !== 'mayFit') return users;
    }

    // A worker can also limit how many tasks of one handler it runs at a time.
    if (waiting.run.type !== 'handler' || !isHandlerBusy(node, waiting, node)) return 'mayFit';
    const { name } = waiting.run;
    return this.#findIfAllHung(node, ({ run }) => run.type === 'handler' && run.name === name);
  }

  #findIfAllHung(node: NodeEntry, isInTheWay: (job: TaskEntry) => boolean): NodeOccupants {
    const jobs: TaskEntry[] = [];
    for (const task of node.assigned.values()) {
      if (!usesRoom(task) || !isInTheWay(task)) continue;
      if (!this.#hung.has(task)) return 'mayFit';
      jobs.push(task);
    }
    return jobs;
  }

  /** PERF: thousands of running jobs share a scheduling class. */
  #getAmounts(schedulingClass: SchedulingClass): ReadonlyMap<string, number> {
    const listAmounts = () => new Map(Object.entries(toAmounts(schedulingClass)));
    return this.#amounts.getOrInsertComputed(schedulingClass, listAmounts);
  }
}

/** The group or its limiter, if the group waits for the attempts that count there. Otherwise null. */
function findFullGroup(group: GroupEntry, nowMs: ClusterTime): GroupEntry | null {
  const limit = findGroupLimit(group, nowMs);
  if (isStopped(limit)) return null;
  if (limit === 'ordered' || isFull(group)) return group;
  return group.limiter !== null && isFull(group.limiter) ? group.limiter : null;
}

function isFull(group: GroupEntry): boolean {
  const { concurrency } = getGroupLimits(group.queue.settings, group.name);
  return concurrency !== null && countActive(group) >= concurrency;
}

/** Whether the node has less than `amount` free of one resource, such as `slots`. */
export function lacksResource(
  node: NodeEntry,
  waiting: SchedulingClass,
  key: string,
  amount: number,
): boolean {
  const keptForServices = getKeptFrom(node, waiting, key, amount);
  return amount > getCapacity(node, key) - getUsed(node, key) - keptForServices;
}

/** A prefetched task is already on its node, but still waits there for a slot. */
export const usesRoom = ({ options, status }: TaskEntry): boolean =>
  isJob(options) && status.prefetch !== 'waiting';
