/*
 * Suppose that a task is the third of its group, and that 39 other groups have due tasks. The groups
 * take turns (cluster/state/queues/groups.ts), so each of the others starts up to two tasks before it,
 * and a third if its turn comes earlier in the round. Tasks with a higher priority go first anyway.
 * This is an estimate: new groups arrive, limits open and close, and large numbers are sampled.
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

/** The most lanes that are looked at, and the most tasks of each. */
const SAMPLE = { lanes: 2000, tasks: 16 };

/** The due tasks of one group that have a higher priority than the task, and the same. */
interface Rivals {
  higher: number;
  same: number;
  /** Whether the group's turn comes before that of the task's group. */
  isEarlier: boolean;
  /** How many groups this one stands for in a sample. */
  weight: number;
}

/** The task's place from 1, among the due tasks of `classes`, which are classes of its queue. */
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

/** The tasks of its own group that go first. PERF: visits each of them. */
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
      // A closed group gets no start in this round, and an ordered one only that of its first task.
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
  // A group at its limit has its turn again when one of its tasks ends.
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
