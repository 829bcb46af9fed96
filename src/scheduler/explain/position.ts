/*
 * Estimates a task's position in its queue. Suppose that the task is the third of its group, and
 * that 39 other groups have due tasks. The groups take turns (cluster/state/queues/groups.ts), so
 * each other group starts up to two tasks before this task, and a third task if that group's turn
 * comes earlier in the round. Tasks with a higher priority go first in any case.
 *
 * A *class* consists of the tasks of a queue that have the same requirements, and a *lane* holds
 * the tasks of one group in one class. Tasks without a group have no lane, and count as one more
 * group.
 *
 * The result is only an estimate, because new groups arrive, limits open and close, and large
 * numbers of tasks are sampled.
 */
import type {
  GroupTurn,
  Lane,
  SchedulingClass,
  TaskEntry,
  TurnRank,
} from '../../cluster/state/entries.ts';
import {
  findGroupLimit,
  isStopped,
  ranksFirst,
  urgentFirst,
} from '../../cluster/state/queues/groups.ts';
import { countBefore, firstUngrouped } from '../../cluster/state/queues/start-order.ts';
import { groupSeqOf, placeOf, type Task } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';

/**
 * The maximum number of lanes to look at, and the maximum number of tasks to look at in each lane.
 */
const SAMPLE = { lanes: 2000, tasks: 16 };

/**
 * How many due tasks of one other group have a higher priority than the task, and how many have the
 * same priority.
 */
interface Rivals {
  higher: number;
  same: number;
  /** Whether the group's turn comes before that of the task's group. */
  isEarlier: boolean;
  /** If the groups are sampled, how many groups this group represents. */
  weight: number;
}

/**
 * Estimates the task's position, counted from 1, among the due tasks of `classes`. All of those
 * classes belong to the task's queue.
 */
export function estimatePosition(
  task: TaskEntry,
  classes: readonly SchedulingClass[],
  nowMs: ClusterTime,
): number {
  const own = countOwnGroup(task, classes);
  let ahead = own.higher + own.same;
  for (const { higher, same, isEarlier, weight } of collectRivals(task, classes, nowMs)) {
    const turnsBeforeTask = own.same + (isEarlier ? 1 : 0);
    ahead += weight * (higher + Math.min(same, turnsBeforeTask));
  }
  return 1 + Math.round(ahead);
}

/** Counts the tasks of the task's own group that go before it. PERF: visits each of those tasks. */
function countOwnGroup(task: TaskEntry, classes: readonly SchedulingClass[]) {
  const { priority } = task.options;
  const { ordered } = task.schedulingClass.queueEntry.settings;
  const own = { higher: 0, same: 0 };
  for (const schedulingClass of classes) {
    if (task.lane === null) {
      // No task has a place before 0, so this counts only the higher priorities.
      const higher = countBefore(schedulingClass, priority, 0);
      own.higher += higher;
      own.same += countBefore(schedulingClass, priority, placeOf(task)) - higher;
    }
    for (const other of task.lane?.group.lanes.get(schedulingClass)?.due.items ?? []) {
      const isAhead = ordered ? groupSeqOf(other) < groupSeqOf(task) : urgentFirst(other, task);
      if (!isAhead) continue;
      if (!ordered && other.options.priority > priority) own.higher++;
      else own.same++;
    }
  }
  return own;
}

function collectRivals(
  task: TaskEntry,
  classes: readonly SchedulingClass[],
  nowMs: ClusterTime,
): Iterable<Rivals> {
  const counter = new RivalCounter(task);
  for (const schedulingClass of classes) {
    const { items } = schedulingClass.openLanes;
    const lanes = sample(items, Math.ceil(SAMPLE.lanes / classes.length));
    for (const lane of lanes) counter.addLane(lane, items.length / lanes.length);
    if (task.lane !== null) counter.addUngrouped(schedulingClass);
  }

  addLimitedGroups(counter, task, classes, nowMs);
  return counter.byGroup.values();
}

/**
 * A group that is at its limit competes too, because it gets its turn again when one of its tasks
 * ends. That is not true of a group that is halted or postponed.
 */
function addLimitedGroups(
  counter: RivalCounter,
  task: TaskEntry,
  classes: readonly SchedulingClass[],
  nowMs: ClusterTime,
): void {
  const { heldGroups } = task.schedulingClass.queueEntry;
  const competing = new Set(classes);
  const sampleSize = Math.min(heldGroups.size, SAMPLE.lanes);
  let sampled = 0;
  for (const group of heldGroups) {
    if (sampled === sampleSize) break;
    sampled++;

    const limit = findGroupLimit(group, nowMs);
    if (limit === null || isStopped(limit)) continue;
    for (const lane of group.lanes.values()) {
      if (competing.has(lane.schedulingClass)) counter.addLane(lane, heldGroups.size / sampleSize);
    }
  }
}

/** Counts the rivals of one task in each of the other groups. */
class RivalCounter {
  readonly byGroup = new Map<GroupTurn, Rivals>();
  readonly #task: TaskEntry;
  /** The rank of the task's own group in the current round. */
  readonly #ownRank: TurnRank;

  constructor(task: TaskEntry) {
    const { lane, schedulingClass } = task;
    const group = lane?.group ?? schedulingClass.queueEntry.ungrouped;
    const next = lane === null ? firstUngrouped(schedulingClass) : lane.due.first;
    this.#task = task;
    this.#ownRank = this.#toRank(group, next ?? task);
  }

  /** Counts the lane's due tasks, unless they belong to the task's own group. */
  addLane(lane: Lane, weight: number): void {
    const { group, due } = lane;
    if (group === this.#task.lane?.group || due.first === undefined) return;

    const { priority } = this.#task.options;
    const { ordered } = this.#task.schedulingClass.queueEntry.settings;
    const isOpen = lane.heapIndex >= 0;
    // A closed group starts nothing in this round, and an ordered group starts only its first task.
    const canAllOvertake = isOpen && !ordered;

    const rivals = this.#getRivals(group, weight);
    const tasks = sample(due.items, SAMPLE.tasks);
    // Each sampled task stands for this many tasks.
    const share = due.items.length / tasks.length;
    for (const { options } of tasks) {
      // An ordered group competes with the priority of its first task, which is that of the lane.
      const rivalPriority = ordered && isOpen ? lane.priority : options.priority;
      if (rivalPriority > priority && canAllOvertake) rivals.higher += share;
      else if (rivalPriority >= priority) rivals.same += share;
    }

    const isUrgent = ordered && lane.priority > priority;
    if (isOpen && (isUrgent || this.#hasEarlierTurn(group, due.first))) rivals.isEarlier = true;
  }

  addUngrouped(schedulingClass: SchedulingClass): void {
    const { priority } = this.#task.options;
    const { ungrouped } = this.#task.schedulingClass.queueEntry;
    const next = firstUngrouped(schedulingClass);
    if (next === null || next.options.priority < priority) return;

    const rivals = this.#getRivals(ungrouped, 1);
    rivals.higher += countBefore(schedulingClass, priority, 0);
    if (schedulingClass.priorityQueues.some((queue) => queue.priority === priority))
      rivals.same = ungrouped.due - rivals.higher;
    if (this.#hasEarlierTurn(ungrouped, next)) rivals.isEarlier = true;
  }

  #getRivals(group: GroupTurn, weight: number): Rivals {
    const rivals = this.byGroup.get(group) ?? { higher: 0, same: 0, isEarlier: false, weight };
    this.byGroup.set(group, rivals);
    return rivals;
  }

  #hasEarlierTurn(group: GroupTurn, next: Task): boolean {
    return ranksFirst(this.#toRank(group, next), this.#ownRank);
  }

  /**
   * Ranks a group whose next task is `next`. All ranks get the same priority, so only the turn and
   * then the task's place in the queue (`queuedSeq`) decide.
   */
  #toRank({ turn }: GroupTurn, next: Task): TurnRank {
    return { priority: this.#task.options.priority, turn, queuedSeq: placeOf(next) };
  }
}

/** At most `size` items, evenly spread. */
const sample = <Item>(items: readonly Item[], size: number): readonly Item[] =>
  items.length <= size
    ? items
    : Array.from(
        { length: size },
        (_, at) => items[Math.floor((at * items.length) / size)] as Item,
      );
