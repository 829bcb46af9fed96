import type {
  RunKind,
  Level,
  Needs,
  Queued,
  Queues,
  Requirement,
  TaskEntry,
  TaskHeap,
} from './entries.js';
import { PLACEMENT_OPTIONS, type PlacementOptions, type Task } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';
import { Heap } from './heap.js';
import { nonDefaultFields, sameFields } from '../codec/fields.js';

export const olderFirst = (a: Task, b: Task): boolean => a.queuedSeq < b.queuedSeq;
const dueFirst = (a: TaskEntry, b: TaskEntry): boolean =>
  dueAt(a) < dueAt(b) || (dueAt(a) === dueAt(b) && a.queuedSeq < b.queuedSeq);

const trustedFirst = (a: TaskEntry, b: TaskEntry): boolean =>
  a.quarantinedUntil < b.quarantinedUntil || (a.quarantinedUntil === b.quarantinedUntil && olderFirst(a, b));

/** The time of the cluster before which a pending task is not placed. */
export const dueAt = ({ spec, submittedAt, backoffUntil }: Task): ClusterTime =>
  Math.max(spec.runAt, spec.delay === 0 ? 0 : submittedAt + spec.delay, backoffUntil);

/** Since when a pending task has been waiting for a node. */
export const waitsSinceMs = (task: Task): ClusterTime =>
  Math.max(
    dueAt(task),
    task.submittedAt,
    task.retriedAt,
    task.attempts[task.attempts.length - 1]?.finishedAt ?? 0,
  );

/** A heap that keeps the heapIndex of its tasks. A task is in at most one heap. */
const newTaskHeap = (before: TaskHeap['before']): TaskHeap =>
  new Heap(before, (task, index) => {
    task.heapIndex = index;
  });

export const newQueues = (): Queues => ({
  requirements: new Map(),
  latest: null,
  active: new Set(),
  delayed: newTaskHeap(dueFirst),
  behind: false,
  alone: newTaskHeap(trustedFirst),
});

/** Whether any task waits for a node. */
export const anyPlaceable = ({ active, alone }: Queues): boolean =>
  active.size > 0 || alone.first !== undefined;

const KINDS = { exec: { type: 'exec' }, container: { type: 'container' } } as const;
const PREFIXES = { exec: '', container: '#' } as const;
const kindText = (run: RunKind): string =>
  run.type === 'handler' ? `@${run.name}` : PREFIXES[run.type];
export const sameKind = (a: RunKind, b: RunKind): boolean =>
  a.type === b.type && (a.type !== 'handler' || a.name === (b as typeof a).name);

/**
 * A key that is equal if and only if the needs are equal. Relies on specFromRequest for the order
 * of keys within an option.
 */
export const needsKey = (needs: Needs): string =>
  JSON.stringify(nonDefaultFields(PLACEMENT_OPTIONS, needs)) + kindText(needs.run);

/** PERF: cheaper than comparing keys. */
export const sameNeeds = (a: Needs, b: Needs): boolean =>
  sameKind(a.run, b.run) && sameFields<PlacementOptions>(PLACEMENT_OPTIONS, a, b);

/** Returns the requirement for these needs, and counts one more task in it. */
export function joinRequirement(queues: Queues, needs: Needs): Requirement {
  const { latest } = queues;
  // PERF: most tasks have the same needs as the one before them.
  if (latest !== null && latest.tasks > 0 && sameNeeds(latest, needs)) {
    latest.tasks++;
    return latest;
  }
  const { run } = needs;
  const key = needsKey(needs);
  let requirement = queues.requirements.get(key);
  if (requirement === undefined) {
    requirement = {
      key,
      // Defaults stay the shared objects, which placement compares by identity.
      ...PLACEMENT_OPTIONS,
      ...nonDefaultFields(PLACEMENT_OPTIONS, needs),
      run: run.type === 'handler' ? { type: run.type, name: run.name } : KINDS[run.type],
      tasks: 0,
      placeable: 0,
      levels: [],
    };
    queues.requirements.set(key, requirement);
  }
  requirement.tasks++;
  queues.latest = requirement;
  return requirement;
}

export function leaveRequirement(queues: Queues, requirement: Requirement): void {
  requirement.tasks--;
  if (requirement.tasks === 0) queues.requirements.delete(requirement.key);
}

/**
 * Adds a pending task to the delayed ones or to those that may be placed. Returns whether it may be
 * placed now.
 */
export function enqueue(queues: Queues, task: TaskEntry, nowMs: ClusterTime): boolean {
  if (dueAt(task) > nowMs) {
    task.queued = 'delayed';
    queues.delayed.push(task);
    return false;
  }
  if (task.quarantinedUntil > nowMs) {
    task.queued = 'alone';
    queues.alone.push(task);
    return true;
  }
  const { requirement } = task;
  const level = levelOf(requirement, task.spec.priority);
  if (requirement.placeable++ === 0) queues.active.add(requirement);
  const { last } = level;
  if (last !== null && last.queuedSeq > task.queuedSeq) {
    task.queued = 'returned';
    level.returned.push(task);
  } else {
    task.queued = 'listed';
    task.previous = last;
    if (last === null) level.first = task;
    else last.next = task;
    level.last = task;
  }
  return true;
}

/** Removes a pending task from its queue. */
export function dequeue(queues: Queues, task: TaskEntry): void {
  if (task.queued === 'blocked') {
    // It is in no queue (unique-keys.ts).
  } else if (task.queued === 'delayed') {
    queues.delayed.remove(task.heapIndex);
  } else if (task.queued === 'alone') {
    queues.alone.remove(task.heapIndex);
  } else {
    const { requirement } = task;
    const index = levelIndex(requirement.levels, task.spec.priority);
    const level = requirement.levels[index] as Level;
    if (task.queued === 'returned') level.returned.remove(task.heapIndex);
    else unlink(level, task);
    if (--requirement.placeable === 0) queues.active.delete(requirement);
    if (level.first === null && level.returned.items.length === 0 && requirement.levels.length > 1)
      requirement.levels.splice(index, 1);
  }
  task.queued = 'no';
}

/**
 * How many delayed tasks one block releases. A million tasks due at midnight would otherwise block
 * every manager, and its heartbeats, for seconds.
 */
export const RELEASED_PER_BLOCK_MAX = 10_000;

/**
 * Enqueues tasks whose delay has ended, and suspects that need no longer run alone. Returns whether
 * there were any.
 */
export function releaseDue(queues: Queues, nowMs: ClusterTime): boolean {
  let any = false;
  const isDue = (task: TaskEntry | undefined): task is TaskEntry =>
    task !== undefined && dueAt(task) <= nowMs;
  let left = RELEASED_PER_BLOCK_MAX;
  for (
    let task = queues.delayed.first;
    left > 0 && isDue(task);
    task = queues.delayed.first, left--
  ) {
    queues.delayed.remove(task.heapIndex);
    enqueue(queues, task, nowMs);
    any = true;
  }
  queues.behind = isDue(queues.delayed.first);
  for (
    let task = queues.alone.first;
    task !== undefined && task.quarantinedUntil <= nowMs;
    task = queues.alone.first
  ) {
    queues.alone.remove(task.heapIndex);
    enqueue(queues, task, nowMs);
    any = true;
  }
  return any;
}

export function unlink(level: Level, queued: Queued): void {
  if (queued.previous === null) level.first = queued.next;
  else queued.previous.next = queued.next;
  if (queued.next === null) level.last = queued.previous;
  else queued.next.previous = queued.previous;
  queued.previous = null;
  queued.next = null;
}

export function linkBefore(level: Level, next: Queued, queued: Queued): void {
  queued.previous = next.previous;
  queued.next = next;
  if (next.previous === null) level.first = queued;
  else next.previous.next = queued;
  next.previous = queued;
}

/** The index of the level with this priority, or where it belongs. */
export function levelIndex(levels: readonly Level[], priority: number): number {
  let low = 0;
  let high = levels.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((levels[middle] as Level).priority > priority) low = middle + 1;
    else high = middle;
  }
  return low;
}

function levelOf(requirement: Requirement, priority: number): Level {
  const { levels } = requirement;
  const index = levelIndex(levels, priority);
  const level = levels[index];
  if (level !== undefined && level.priority === priority) return level;
  if (requirement.placeable === 0 && levels.length === 1) {
    const sole = levels[0] as Level;
    sole.priority = priority;
    return sole;
  }
  const added: Level = { priority, first: null, last: null, returned: newTaskHeap(olderFirst) };
  levels.splice(index, 0, added);
  return added;
}
