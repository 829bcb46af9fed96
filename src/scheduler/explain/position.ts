/*
 * Estimates a task's position in its queue. Suppose that the task is the third of its group, and
 * that 39 other groups have due tasks. The groups take turns (cluster/state/queues/groups.ts), so
 * each other group starts up to two tasks before this task, and a third task if that group's turn
 * comes earlier in the round. Tasks with a higher priority go first in any case.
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
} from '../../cluster/state/entries.js';
import { findGroupLimit, ranksFirst, urgentFirst } from '../../cluster/state/queues/groups.js';
import { countBefore, firstUngrouped } from '../../cluster/state/walk.js';
import { groupSeqOf, placeOf, type Task } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';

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
  for (const { higher, same, isEarlier, weight } of collectRivals(task, classes, nowMs))
    ahead += weight * (higher + Math.min(same, own.same + Number(isEarlier)));
  return 1 + Math.round(ahead);
}

/** Counts the tasks of the task's own group that go before it. PERF: visits each of those tasks. */
function countOwnGroup(task: TaskEntry, classes: readonly SchedulingClass[]) {
  const { priority } = task.options;
  const { ordered } = task.schedulingClass.queueEntry.settings;
  const own = { higher: 0, same: 0 };
  for (const each of classes) {
    if (task.lane === null) {
      const higher = countBefore(each, priority, 0);
      own.higher += higher;
      own.same += countBefore(each, priority, placeOf(task)) - higher;
    }
    for (const other of task.lane?.group.lanes.get(each)?.due.items ?? [])
      if (ordered ? groupSeqOf(other) < groupSeqOf(task) : urgentFirst(other, task))
        own[!ordered && other.options.priority > priority ? 'higher' : 'same']++;
  }
  return own;
}

function collectRivals(
  task: TaskEntry,
  classes: readonly SchedulingClass[],
  nowMs: ClusterTime,
): Iterable<Rivals> {
  const { lane: ownLane, schedulingClass } = task;
  const { ungrouped, heldGroups, settings } = schedulingClass.queueEntry;
  const { priority } = task.options;
  const toRank = ({ turn }: GroupTurn, next: Task): TurnRank => ({
    priority,
    turn,
    queuedSeq: placeOf(next),
  });
  const ownNext = (ownLane === null ? firstUngrouped(schedulingClass) : ownLane.due.first) ?? task;
  const ownRank = toRank(ownLane?.group ?? ungrouped, ownNext);

  const rivals = new Map<GroupTurn, Rivals>();
  const getRivals = (group: GroupTurn, weight: number): Rivals => {
    const found = rivals.get(group) ?? { higher: 0, same: 0, isEarlier: false, weight };
    rivals.set(group, found);
    return found;
  };

  const addLane = ({ group, due, heapIndex, priority: top }: Lane, weight: number): void => {
    if (group === ownLane?.group || due.first === undefined) return;
    const found = getRivals(group, weight);
    const isOpen = heapIndex >= 0;
    const tasks = sample(due.items, SAMPLE.tasks);
    const share = due.items.length / tasks.length;
    for (const { options } of tasks) {
      // A higher priority does not put all of a group's tasks ahead if the group is closed or
      // ordered. A closed group starts nothing in this round, and an ordered group starts only its
      // first task.
      const lead = (settings.ordered && isOpen ? top : options.priority) - priority;
      if (lead >= 0) found[lead > 0 && isOpen && !settings.ordered ? 'higher' : 'same'] += share;
    }

    const isUrgent = settings.ordered && top > priority;
    found.isEarlier ||= isOpen && (isUrgent || ranksFirst(toRank(group, due.first), ownRank));
  };

  for (const each of classes) {
    const { items } = each.openLanes;
    const lanes = sample(items, Math.ceil(SAMPLE.lanes / classes.length));
    for (const lane of lanes) addLane(lane, items.length / lanes.length);

    const next = ownLane === null ? null : firstUngrouped(each);
    if (next === null || next.options.priority < priority) continue;
    const found = getRivals(ungrouped, 1);
    found.higher += countBefore(each, priority, 0);
    if (each.priorityQueues.some((line) => line.priority === priority))
      found.same = ungrouped.due - found.higher;
    found.isEarlier ||= ranksFirst(toRank(ungrouped, next), ownRank);
  }

  // A group that is at its limit competes too, because it gets its turn again when one of its tasks
  // ends.
  const competing = new Set(classes);
  const visited = Math.min(heldGroups.size, SAMPLE.lanes);
  let left = visited;
  for (const group of heldGroups) {
    if (left-- === 0) break;
    const limit = findGroupLimit(group, nowMs);
    if (limit === null || limit === 'halted' || limit === 'groupPostponed') continue;
    for (const lane of group.lanes.values())
      if (competing.has(lane.schedulingClass)) addLane(lane, heldGroups.size / visited);
  }

  return rivals.values();
}

/** At most `size` items, evenly spread. */
const sample = <Item>(items: readonly Item[], size: number): readonly Item[] =>
  items.length <= size
    ? items
    : Array.from(
        { length: size },
        (_, at) => items[Math.floor((at * items.length) / size)] as Item,
      );
