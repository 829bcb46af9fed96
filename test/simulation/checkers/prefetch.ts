/*
 * The rules of prefetching (docs/guides/placement.md#prefetching), seen from three sides:
 * the committed log, the leader's plans, and what the workers hear and start. None of the checks asks
 * cluster/queries/tasks/prefetch.ts.
 */
import { excludesNode } from '../../../src/cluster/queries/nodes/avoidance.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import { addLoad, canPlace, copyLoad } from '../../../src/cluster/state/nodes/placement.ts';
import { findStartBlocker } from '../../../src/cluster/state/queues/start-blockers.ts';
import type {
  ClusterState,
  NodeEntry,
  RecordLookup,
  TaskEntry,
} from '../../../src/cluster/state/state.ts';
import type { AssignedPair, CommandBatch, Outcome } from '../../../src/model/command.ts';
import type { TaskId } from '../../../src/model/ids.ts';
import { placeOf } from '../../../src/model/task.ts';
import type { AssignmentUpdate } from '../../../src/protocol/schemas/workers.ts';
import { listReservedCapacity } from '../../../src/scheduler/capacity/reserved-capacity.ts';
import type { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { fail } from '../../support/simulated/failure.ts';
import { LIMITED_QUEUES } from '../queues/settings.ts';

const RULE = 'prefetching';
const MAX_TASKS = 16;
const MAX_WAIT_MS = 100;

/** What a worker's process has heard. Times are on its own clock. */
export interface Heard {
  revision: number;
  readonly arrivedAt: Map<number, number>;
  readonly stopped: Set<number>;
}

export class PrefetchChecker {
  readonly stats = { assigned: 0, started: 0, handedBack: 0, blocked: 0, lost: 0 };
  /** The prefetched attempts whose start or end the log does not have yet, by epoch. */
  readonly #waiting = new Map<number, TaskId>();
  /**
   * For each waiting attempt that a pause, hold or drain has blocked: the revision of that change.
   */
  readonly #blockedAt = new Map<number, number>();
  /** The unfinished tasks whose prefetched attempt was lost. */
  readonly #excused = new Set<TaskId>();

  /** Called after the batch was applied to `state`. */
  batch(
    { commands }: CommandBatch,
    outcomes: readonly Outcome[],
    state: ClusterState,
    lookup: RecordLookup,
  ): void {
    commands.forEach((command, index) => {
      const outcome = outcomes[index];
      if (command.type !== 'assign' || outcome?.code !== 'assigned') return;
      command.pairs.forEach(({ taskId, nodeId, prefetched }, at) => {
        const epoch = outcome.epochs[at] as number;
        if (!prefetched || epoch === 0) return;

        const hasSucceeded = commands.some(
          (each) =>
            each.type === 'report' &&
            each.nodeId === nodeId &&
            each.items.some((item) => item.state === 'succeeded'),
        );
        if (!hasSucceeded)
          fail(RULE, `${taskId} is prefetched on ${nodeId} without a success there`);
        checkAssigned(
          state,
          state.tasks.get(taskId) as TaskEntry,
          state.nodes.get(nodeId) as NodeEntry,
        );

        this.#waiting.set(epoch, taskId);
        this.stats.assigned++;
      });
    });

    for (const [epoch, id] of this.#waiting) this.#follow(state, lookup, epoch, id);
    for (const id of this.#excused) this.#checkLosses(state, lookup, id);
  }

  #follow(state: ClusterState, lookup: RecordLookup, epoch: number, id: TaskId): void {
    const open = state.tasks.get(id);
    if (open?.status.epoch === epoch && open.status.state === 'assigned') {
      const node = state.nodes.get(open.status.nodeId as never) as NodeEntry;
      const isWaiting = node.used.slots > node.capacity.slots;
      if (isWaiting && !this.#blockedAt.has(epoch) && isBlocked(state, open, node)) {
        this.#blockedAt.set(epoch, state.revision);
        this.stats.blocked++;
      }
      return;
    }

    this.#waiting.delete(epoch);
    const task = open ?? findTask(state, id, lookup);
    const attempt = task?.status.attempts.find((each) => each.epoch === epoch);
    if (task == null || attempt?.startedAt !== null) return;

    if (attempt.outcome === 'lost') {
      this.stats.lost++;
      // EXCUSE(lost-prefetched-task)
      this.#excused.add(id);
    } else if (attempt.outcome === 'released' && task.status.state === 'pending') {
      this.stats.handedBack++;
      if (
        task.status.epoch === epoch &&
        (task.status.attempt > 0 || placeOf(task) !== task.queuedSeq)
      )
        fail(RULE, `${id} was handed back, and has lost an attempt or its place`);
    }
  }

  #checkLosses(state: ClusterState, lookup: RecordLookup, id: TaskId): void {
    const task = state.tasks.get(id) ?? findTask(state, id, lookup);
    if (!state.tasks.has(id) || task?.status.retriedAt !== 0) this.#excused.delete(id);
    if (task?.status.retriedAt !== 0) return;

    const { lostAttempts, quarantinedUntil, attempts, deadlineMissed, result } = task.status;
    if (quarantinedUntil > 0 && lostAttempts < 3)
      fail(RULE, `${id} is quarantined after ${lostAttempts} losses, of which one was prefetched`);

    const last = attempts.at(-1);
    const failedByLoss =
      task.status.state === 'failed' &&
      last?.outcome === 'lost' &&
      !deadlineMissed &&
      result?.error === last.reason &&
      !last.reason?.startsWith('poisonous');
    // The loss that fails a task is not in `lostAttempts`.
    if (failedByLoss && lostAttempts - 1 < task.options.maxLostAttempts)
      fail(RULE, `the loss of the prefetched attempt of ${id} has counted towards maxLostAttempts`);
  }

  /** Called when the main thread of a worker reads an update. */
  hear(heard: Heard, update: AssignmentUpdate, nowMs: number): void {
    if (update.type !== 'change' && update.type !== 'set') return;

    heard.revision = update.revision;
    for (const { epoch } of update.stop) heard.stopped.add(epoch);
    for (const { epoch, prefetched } of update.type === 'set' ? update.assignments : update.start)
      if (prefetched && !heard.arrivedAt.has(epoch)) heard.arrivedAt.set(epoch, nowMs);
  }

  /** Called when a handler starts. `freeSlots` is what the worker had free just before. */
  started(heard: Heard, taskId: string, epoch: number, freeSlots: number, nowMs: number): void {
    const arrivedAt = heard.arrivedAt.get(epoch);
    if (arrivedAt === undefined) return;
    this.stats.started++;

    const subject = `the prefetched ${taskId} starts`;
    if (freeSlots < 1) fail(RULE, `${subject} although its worker has no free slot`);
    if (nowMs - arrivedAt > MAX_WAIT_MS + 1)
      fail(RULE, `${subject} ${(nowMs - arrivedAt).toFixed(0)} ms after it arrived`);
    if (heard.stopped.has(epoch)) fail(RULE, `${subject} after its worker was told to stop it`);
    if (heard.revision >= (this.#blockedAt.get(epoch) ?? Number.POSITIVE_INFINITY))
      fail(RULE, `${subject} after its worker has seen the revision of a pause, hold or drain`);
  }
}

function checkAssigned(state: ClusterState, task: TaskEntry, node: NodeEntry): void {
  const { options, status, own } = task;
  const { settings } = task.schedulingClass.queueEntry;
  const group = settings.groupLimits[own.group] ?? (own.group === '' ? null : settings.perGroup);
  const faults = {
    'is not a handler': task.run.type !== 'handler',
    'was assigned before': status.attempts.length !== 1,
    'must not run twice':
      options.maxLostAttempts === 0 ||
      (options.maxAttempts === 1 && options.explicitMask < 2 ** 29),
    'is exclusive': options.exclusive,
    'is ordered': settings.ordered,
    'is under a limit':
      (settings.concurrency ?? settings.rateLimit ?? group?.concurrency ?? group?.rateLimit) !=
      null,
    'shares a limit': settings.limitedBy !== null,
    'reserves resources':
      options.resources.cpuMillis +
        options.resources.memoryMiB +
        Object.keys(options.devices).length >
      0,
    'is near a deadline': [own.deadline, own.startDeadline].some(
      (at) => at !== 0 && at < state.nowMs + 10 * MAX_WAIT_MS,
    ),
    'is on a node without the feature': !node.capabilities?.features?.includes('prefetch'),
    'is one too many': node.used.slots > node.capacity.slots + MAX_TASKS,
    'is on a slowed node': node.failureRates.some(
      ({ work, reviewAt }) => reviewAt > 0 && work.endsWith((task.run as { name: string }).name),
    ),
  };

  for (const [fault, isTrue] of Object.entries(faults))
    if (isTrue) fail(RULE, `${task.id} is prefetched on ${node.id}, but ${fault}`);
}

function isBlocked({ paused, nowMs }: ClusterState, task: TaskEntry, node: NodeEntry): boolean {
  const { name, heldUntil } = task.schedulingClass.queueEntry;
  return (
    node.draining ||
    paused.has(name) ||
    Math.max(heldUntil, task.lane?.group.heldUntil ?? 0) > nowMs
  );
}

/** Checks a plan, before its pairs are in flight, against a scan of all tasks and nodes. */
export function checkPrefetchPlan(
  scheduler: Scheduler,
  pairs: readonly AssignedPair[],
  nowMs: number,
): void {
  const { state, inFlight, reservations } = scheduler;
  const getLoad = (node: NodeEntry) => {
    const load = copyLoad(node);
    const change = inFlight.usedBy(node);
    if (change !== null) addLoad(load, change);
    return load;
  };

  const left = [...state.tasks.values()].filter(
    (task) =>
      task.status.state === 'pending' &&
      task.status.quarantinedUntil === 0 &&
      findStartBlocker(state, task, state.nowMs) === null &&
      !inFlight.assigns(task) &&
      !pairs.some(({ taskId }) => taskId === task.id),
  );

  for (const { taskId, nodeId } of pairs) {
    // A task that is submitted in the same batch is not in the state yet.
    const task = state.tasks.get(taskId);
    if (task === undefined) continue;

    for (const node of state.nodes.values())
      if (
        scheduler.isConnected(node.id) &&
        canPlace(node, task, getLoad(node)) &&
        !node.failureRates.some(({ isOutlier }) => isOutlier) &&
        listReservedCapacity(node, reservations, nowMs).length === 0
      )
        fail(RULE, `${taskId} is prefetched, although ${node.id} has a free slot for it`);

    const node = state.nodes.get(nodeId) as NodeEntry;
    const withoutSlots = getLoad(node);
    withoutSlots.used.slots = 0;
    withoutSlots.usedHandlers = null;
    for (const other of left) {
      const { queueEntry } = other.schedulingClass;
      const isInSameLine =
        queueEntry === task.schedulingClass.queueEntry && other.own.group === task.own.group;
      const lead = other.options.priority - task.options.priority;
      const isAhead = lead > 0 || (lead === 0 && isInSameLine && placeOf(other) < placeOf(task));
      // The starts in flight may have used up a limit of its queue.
      const isHeldByLimit = LIMITED_QUEUES.some((name) => name === queueEntry.name);
      if (
        isAhead &&
        !isHeldByLimit &&
        canPlace(node, other, withoutSlots) &&
        !excludesNode(state, other, node)
      )
        fail(RULE, `${taskId} is prefetched on ${nodeId} past ${other.id}, which goes before it`);
    }
  }
}
