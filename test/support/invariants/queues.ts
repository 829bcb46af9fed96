import { queueView } from '../../../src/cluster/queries/queues/queues.ts';
import { findWaitCause } from '../../../src/cluster/queries/queues/wait-causes.ts';
import type { GroupEntry, QueueEntry, TaskEntry } from '../../../src/cluster/state/entries.ts';
import { findGroupLimit } from '../../../src/cluster/state/queues/groups.ts';
import { findStartBlocker } from '../../../src/cluster/state/queues/start-blockers.ts';
import { delayReason, dueSinceMs } from '../../../src/cluster/state/queues/waiting-tasks.ts';
import {
  bucketBytes,
  classBytes,
  groupBytes,
  haltBytes,
  LANE_BYTES,
  QUEUE_BYTES,
} from '../../../src/cluster/state/sizes.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import {
  getGroupLimits,
  hasLimit,
  QUEUE_SETTINGS,
  schedulingQueueOf,
} from '../../../src/model/queue.ts';
import { isStepRetry } from '../../../src/model/steps/stored-history.ts';
import { groupSeqOf, type Task } from '../../../src/model/task.ts';
import { awaitsRetry } from '../../../src/model/tasks/attempts.ts';
import { invariant } from '../../../src/model/util/invariant.ts';
import { addToSum } from '../../../src/model/util/multimap.ts';
import { hasRule } from '../../../src/model/versions.ts';
import { createCauseContext } from '../../../src/scheduler/explain/pending-reason.ts';

/** Compares the counts and indexes of queues and groups with a scan of all tasks. */
export function checkNamedQueues(state: ClusterState): void {
  const { byName, internal, touched, touchedGroups } = state.queues;
  same('no queue or group is unsettled', touched.size + touchedGroups.length, 0);

  const tasks = new Map([...byName.keys(), ...internal.keys()].map((name) => [name, [] as Task[]]));
  for (const task of state.tasks.values())
    invariant(
      tasks.get(schedulingQueueOf(task))?.push(task) !== undefined,
      'every task has its queue',
      task.id,
    );

  let bytes = 0;
  for (const queue of [...byName.values(), ...internal.values()]) {
    checkQueue(state, queue, tasks.get(queue.name) as Task[]);
    checkSharing(state, queue);
    if (queue.kind === 'job') checkReasons(state, queue, tasks.get(queue.name) as Task[]);
    bytes += QUEUE_BYTES;
    for (const { items } of queue.halts.values())
      for (const { halt } of items) bytes += haltBytes(halt);
    for (const name in queue.settings.groupLimits) bytes += groupBytes(name);
    for (const schedulingClass of queue.classes) bytes += classBytes(schedulingClass);
    for (const { name, lanes, bucket } of queue.groups.values())
      bytes += bucketBytes(bucket) + groupBytes(name) + lanes.size * LANE_BYTES;
  }
  same('the size of the queues is exact', state.queues.bytes, bytes);
}

const same = (rule: string, actual: number, expected: number): void =>
  invariant(actual === expected, rule, actual, expected);

const findLimiter = (state: ClusterState, queue: QueueEntry): QueueEntry | null =>
  hasRule(state, 'sharedGroups') ? queue.limiter : null;

const isPaused = (state: ClusterState, queue: QueueEntry, group: string): boolean =>
  [queue, findLimiter(state, queue)].some((each) => each?.groups.get(group)?.pausedAt != null);

function checkQueue(state: ClusterState, queue: QueueEntry, tasks: readonly Task[]): void {
  const counts = { pending: 0, assigned: 0, running: 0, scheduled: 0, backoff: 0, suspended: 0 };
  let [slots, due, grouped, oldestAt] = [0, 0, 0, Number.POSITIVE_INFINITY];
  let paused = 0;
  for (const task of tasks) {
    const { queued } = task as TaskEntry;
    counts[task.status.state as 'pending']++;
    if (task.own.group !== '' || queue.settings.ordered) grouped++;
    if (task.status.state !== 'pending') slots += Math.max(1, task.options.resources.slots);
    else if (queued === 'delayed') counts[delayReason(task)]++;
    else if (queued !== 'blocked') {
      due++;
      if (isPaused(state, queue, task.own.group)) paused++;
      else oldestAt = Math.min(oldestAt, dueSinceMs(state.queues, task));
    }
  }

  for (const name of Object.keys(counts) as (keyof typeof counts)[])
    same(`a queue counts its tasks: ${name}`, queue.counts[name], counts[name]);
  checkRetrying(state, queue, tasks as readonly TaskEntry[]);
  same('a queue counts its attempts', queue.active, counts.assigned + counts.running);
  same('a queue counts its slots', queue.slots, slots);
  same('a queue counts its due tasks', queue.due.size, due);
  same('a queue counts the due tasks of paused groups', queue.due.paused, paused);
  const pausedGroups = [...queue.groups.values()].filter(({ name }) =>
    isPaused(state, queue, name),
  );
  same('a queue counts its paused groups', queue.pausedGroups.size, pausedGroups.length);
  same(
    'a queue knows its longest wait',
    Math.floor((queue.due.oldestAt ?? Number.POSITIVE_INFINITY) / 1000),
    Math.floor(oldestAt / 1000),
  );
  invariant(
    tasks.length + queue.groups.size > 0 ||
      queue.settings !== QUEUE_SETTINGS ||
      queue.sharing !== null ||
      queue.heldUntil > state.nowMs,
    'an unused queue is dropped',
    queue.name,
  );

  let [held, open] = [0, 0];
  const heldGroups = [...queue.groups.values()].filter(({ lanes }) =>
    [...lanes.values()].some((lane) => lane.held > 0),
  );
  same('a queue counts its held groups', queue.heldGroups.size, heldGroups.length);
  invariant(
    heldGroups.every((group) => queue.heldGroups.has(group)),
    'a queue indexes its held groups',
    queue.name,
  );

  for (const group of queue.groups.values()) {
    grouped -= checkGroup(state, group);
    checkGroupSharing(state, group);
    for (const lane of group.lanes.values()) {
      held += lane.held;
      if (lane.heapIndex >= 0) open++;
    }
  }
  for (const { heldByGroup, openLanes } of queue.classes) {
    held -= heldByGroup;
    open -= openLanes.items.length;
  }

  same('every task with a group is in its list', grouped, 0);
  same('classes count the tasks that groups hold', held, 0);
  same('classes index only the lanes of groups', open, 0);
}

function checkSharing({ queues }: ClusterState, queue: QueueEntry): void {
  const { name, settings, limiter, sharing } = queue;
  const named = settings.limitedBy === null ? null : queues.byName.get(settings.limitedBy);
  invariant(limiter === named, 'a queue is linked to the queue that it names', name);
  invariant(limiter === null || sharing === null, 'shared limits form no chain', name);
  invariant(
    limiter === null || limiter.sharing?.sharers.has(queue) === true,
    'a limiter knows its sharers',
    name,
  );
  if (sharing === null) return;

  const sharers = [...queues.byName.values()].filter((other) => other.settings.limitedBy === name);
  invariant(sharers.length > 0, 'only a queue with sharers counts them', name);
  same('a limiter has only its sharers', sharing.sharers.size, sharers.length);
  const active = sharers.reduce((sum, { counts }) => sum + counts.assigned + counts.running, 0);
  same('a limiter counts the attempts of its sharers', sharing.active, active);
}

function checkGroupSharing(state: ClusterState, group: GroupEntry): void {
  const { queue, name, limiter, sharing } = group;
  const owner = findLimiter(state, queue);
  const shared = owner?.groups.get(name);
  const isShared =
    owner !== null && (hasLimit(getGroupLimits(owner.settings, name)) || shared?.pausedAt != null);
  invariant(limiter === (isShared ? shared : null), 'a group is linked while it is shared', name);

  const sharers = [...(queue.sharing?.sharers ?? [])]
    .flatMap(({ groups }) => groups.get(name) ?? [])
    .filter((other) => other.limiter === group);
  invariant(
    sharers.length > 0 === (sharing !== null),
    'only a group with sharers counts them',
    name,
  );
  same('a group has only its sharers', sharing?.sharers.length ?? 0, sharers.length);
  const active = sharers.reduce((sum, sharer) => sum + sharer.active, 0);
  same('a group counts the attempts of its sharers', sharing?.active ?? 0, active);
}

function checkRetrying(
  { histories }: ClusterState,
  queue: QueueEntry,
  tasks: readonly TaskEntry[],
): void {
  const retrying = tasks.filter(
    (task) =>
      queue.kind === 'job' && (awaitsRetry(task) || histories.listWaits(task.id).some(isStepRetry)),
  );
  same('a queue counts its retrying tasks', queue.retrying.size, retrying.length);

  const byGroup = new Map(queue.retryingByGroup);
  for (const task of retrying) {
    invariant(queue.retrying.has(task), 'a queue indexes its retrying tasks', task.id);
    addToSum(byGroup, task.own.group, -1);
  }
  same('a queue counts the retrying tasks of each group', byGroup.size, 0);

  const inBackoff = tasks.filter(
    (task) => task.queued === 'delayed' && delayReason(task) === 'backoff' && awaitsRetry(task),
  );
  same('a queue counts the backoffs after failures', queue.counts.retryBackoff, inBackoff.length);
}

function checkReasons(state: ClusterState, { name }: QueueEntry, tasks: readonly Task[]): void {
  const { queues, nowMs } = state;
  // Thousands of timers that end together take several batches.
  if (queues.hasDueBacklog || (queues.throttledGroups.first?.wakeAt ?? nowMs + 1) <= nowMs) return;

  const context = createCauseContext(state, null, nowMs);
  const counted = { ...queueView(context, name).pendingReasons };
  for (const task of tasks as readonly TaskEntry[]) {
    if (task.status.state !== 'pending') continue;
    const { reason } = findWaitCause(context, task);
    counted[reason]--;

    // A closed limit is the reason, except that a shared limit must not hide a lack of workers.
    const blocker = findStartBlocker(state, task, nowMs);
    const lacksWorkers = reason === 'noSuchNode' && blocker?.queue?.sharing != null;
    invariant(
      lacksWorkers || reason === (blocker?.reason ?? reason),
      'a blocker is the reason',
      task.id,
    );
  }
  for (const [reason, excess] of Object.entries(counted))
    invariant(excess === 0, 'the counts by reason equal a scan', name, reason, excess);
}

/** Returns the number of tasks in the group. */
function checkGroup({ queues, nowMs }: ClusterState, group: GroupEntry): number {
  const tasks: TaskEntry[] = [];
  for (let task = group.first; task !== null; task = task.next as TaskEntry | null) {
    invariant(
      task.own.group === group.name &&
        tasks.slice(-1).every((last) => groupSeqOf(last) < groupSeqOf(task)),
      'a group lists its tasks in order',
      task.id,
    );
    tasks.push(task);
  }

  same(
    'a group counts its attempts',
    group.active,
    tasks.filter((task) => task.status.state !== 'pending').length,
  );
  invariant(
    (tasks.length === 0 && group.pausedAt === null && group.sharing === null) ===
      (group.timers === queues.idleGroups),
    'only a group without tasks, a pause and sharers will be dropped',
    group.name,
  );

  const isOpen =
    group.pausedAt === null && group.timers === null && findGroupLimit(group, nowMs) === null;
  for (const lane of group.lanes.values()) {
    const due = tasks.filter((task) => task.lane === lane && task.queued === 'grouped');
    const free = due.filter(
      (task) => isOpen && (!group.queue.settings.ordered || task === group.first),
    );
    same('a lane has its due tasks', lane.due.items.length, due.length);
    same('a lane counts its held tasks', lane.held, due.length - free.length);
    invariant(
      free.length > 0 === lane.heapIndex >= 0,
      'a lane is open while it can start a task',
      group.name,
    );
  }
  return tasks.length;
}
