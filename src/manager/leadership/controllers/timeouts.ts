/**
 * A worker stops an attempt when its timeout is over, or when the leader asks for that. But the
 * code of a handler may ignore the stop. So the leader keeps a deadline of its own, which is the
 * timeout plus the time allowed for stopping plus a margin. An attempt that outlasts this deadline
 * is *stuck*.
 */

import type { ClusterState } from '../../../cluster/state/state.ts';
import { Heap } from '../../../cluster/state/util/heap.ts';
import type { Epoch, TaskId } from '../../../model/ids.ts';
import { getMaxStopWait, type StopOrderEntry } from '../../../model/services/stop-order.ts';
import { MAX_WAIT_IN_SLOT_MS } from '../../../model/steps/history.ts';
import type { Task } from '../../../model/task.ts';
import { getStopCause, LATE_CALL_IN_BATCH } from '../../../model/tasks/attempts.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { Controller, ControllerContext } from './controller.ts';

interface TimeoutEntry {
  at: MonotonicTime;
  readonly taskId: TaskId;
  readonly epoch: Epoch;
}

/** The leader's extra wait for the report of an attempt that should have stopped. */
const MARGIN_MS = 5000;
const NO_TIMEOUT = 0;
/** The timeout of an attempt that should stop now. */
const AT_ONCE_MS = 1;
const NO_TIME_TO_STOP = 0;
const MIN_SWEEP_SIZE = 1024;
const MAX_TIMEOUTS_PER_TICK = 1000;

/** Marks an attempt as stuck if it keeps running after its timeout, or after a request to stop. */
export function timeoutController({ host }: ControllerContext): Controller {
  const timeouts = new AttemptTimeouts();
  const startedAt = host.clock.nowMs();
  const track = (task: Task | undefined, nowMs: MonotonicTime): void => {
    if (task === undefined) return;
    const { id, status } = task;
    const { timeout, stopTimeout } = task.options;

    if (getStopCause(task) !== null) {
      const stopMs = stopTimeout + getWaitForDependents(host.state, task);
      timeouts.add(id, status.epoch, AT_ONCE_MS, stopMs, nowMs, host.state);
    } else if (status.state === 'running') {
      timeouts.add(id, status.epoch, timeout, stopTimeout, nowMs, host.state);
    }
  };

  const retryAfterMargin = (taskId: TaskId, epoch: Epoch): void =>
    timeouts.add(taskId, epoch, AT_ONCE_MS, NO_TIME_TO_STOP, host.clock.nowMs(), host.state);

  for (const node of host.state.nodes.values()) {
    for (const task of node.assigned.values()) track(task, startedAt);
  }

  return {
    maxInFlight: Number.POSITIVE_INFINITY,
    onEvent(event, nowMs) {
      if (event.type === 'stop') track(host.state.tasks.get(event.taskId), nowMs);
      else if (event.type === 'appended') timeouts.onAppended(host.state.tasks.get(event.taskId));
      else if (event.type === 'started') {
        const { taskId, epoch, timeout, stopTimeout } = event;
        timeouts.add(taskId, epoch, timeout, stopTimeout, nowMs, host.state);
      }
    },
    idleMs: (_, now) => timeouts.nextAt - now.monotonic,
    onStall: (ms) => timeouts.onStall(ms),
    *reconcile(state, now) {
      const due = timeouts.due(now.monotonic, MAX_TIMEOUTS_PER_TICK, state);
      if (due.length === 0) return;
      yield {
        commands: due.map((attempt) => ({ type: 'timeoutAttempt', ...attempt })),
        settled(outcomes) {
          const hasFailed = outcomes === null;
          if (hasFailed) for (const { taskId, epoch } of due) retryAfterMargin(taskId, epoch);
        },
      };
    },
  };
}

/**
 * A worker stops an instance only after the instances that depend on it. Returns how long that may
 * take. PERF: O(tasks of its node).
 */
function getWaitForDependents(
  { nodes, services }: ClusterState,
  { options, status }: Task,
): number {
  if (options.kind !== 'instance' || status.nodeId === null) return 0;

  const onNode: StopOrderEntry[] = [];
  for (const { options: other } of nodes.get(status.nodeId)?.assigned.values() ?? []) {
    const service = other.kind === 'instance' ? services.byId.get(other.serviceId ?? '') : null;
    if (service?.dependsOn?.length)
      onNode.push({ service: service.id, dependsOn: service.dependsOn, stopMs: other.stopTimeout });
  }
  return getMaxStopWait(options.serviceId as string, onNode);
}

const soonerFirst = (a: TimeoutEntry, b: TimeoutEntry): boolean => a.at < b.at;

/**
 * The deadlines of running attempts, on this leader's monotonic clock. Each deadline counts from
 * when this leader first saw the attempt running. To bound the memory, finished attempts are swept
 * out once they may outnumber the running attempts.
 */
export class AttemptTimeouts {
  #heap = new Heap(soonerFirst);
  #sweepThreshold = MIN_SWEEP_SIZE;
  /** The tasks whose worker may have restarted the timeout since their deadline was set. */
  readonly #renewed = new WeakSet<Task>();
  /** For each item of a batch, the attempt that has been given more time for its call. */
  readonly #lateCalls = new WeakMap<Task, Epoch>();

  get size(): number {
    return this.#heap.items.length;
  }

  get nextAt(): MonotonicTime {
    return this.#heap.first?.at ?? Number.POSITIVE_INFINITY;
  }

  add(
    taskId: TaskId,
    epoch: Epoch,
    timeoutMs: number,
    stopTimeoutMs: number,
    nowMs: MonotonicTime,
    state: ClusterState,
  ): void {
    if (timeoutMs === NO_TIMEOUT) return;
    if (this.size >= this.#sweepThreshold) this.#sweep(state);
    this.#heap.push({ at: nowMs + timeoutMs + stopTimeoutMs + MARGIN_MS, taskId, epoch });
  }

  /**
   * Called when an entry was added to the task's history of steps. The entry may end the backoff of
   * a failed step, whose retry gets the whole timeout again.
   */
  onAppended(task: Task | undefined): void {
    if (task?.options.timeout) this.#renewed.add(task);
  }

  /** Postpones all deadlines after a leader stall, because timely reports may still be unread. */
  onStall(ms: number): void {
    for (const entry of this.#heap.items) entry.at += ms;
  }

  /** Removes and returns at most `max` attempts that are still running after their deadline. */
  due(nowMs: MonotonicTime, max: number, state: ClusterState): { taskId: TaskId; epoch: Epoch }[] {
    const found: { taskId: TaskId; epoch: Epoch }[] = [];
    while (found.length < max) {
      const entry = this.#heap.first;
      if (entry === undefined || entry.at > nowMs) break;
      this.#heap.remove();
      if (!needsDeadline(entry, state)) continue;

      const { taskId, epoch } = entry;
      const task = state.tasks.get(taskId) as Task;
      const { timeout, stopTimeout } = task.options;
      const getsMoreTime = this.#takeExtension(task, state);
      if (getsMoreTime) this.add(taskId, epoch, timeout, stopTimeout, nowMs, state);
      else found.push({ taskId, epoch });
    }
    return found;
  }

  /** Whether an overdue attempt gets its whole timeout again. Each renewal counts only once. */
  #takeExtension(task: Task, state: ClusterState): boolean {
    if (getStopCause(task) !== null) return false;
    const wasRenewed = this.#renewed.delete(task);
    return wasRenewed || mayAwaitRetry(task, state) || this.#takeLateCall(task);
  }

  /** An item waits at most half of its timeout for its batch, so one extension is enough. */
  #takeLateCall(task: Task): boolean {
    const { progress, epoch } = task.status;
    if (progress?.message !== LATE_CALL_IN_BATCH || this.#lateCalls.get(task) === epoch)
      return false;
    this.#lateCalls.set(task, epoch);
    return true;
  }

  #sweep(state: ClusterState): void {
    const { items } = this.#heap;
    this.#heap = new Heap(soonerFirst);
    for (const entry of items) if (needsDeadline(entry, state)) this.#heap.push(entry);
    this.#sweepThreshold = Math.max(MIN_SWEEP_SIZE, this.size * 2);
  }
}

/** Whether a step may be waiting in its slot for a retry. The timeout does not run meanwhile. */
const mayAwaitRetry = ({ id }: Task, { histories, nowMs }: ClusterState): boolean =>
  histories
    .listWaits(id)
    .some(({ isPaced, until }) => isPaced && until <= nowMs + MAX_WAIT_IN_SLOT_MS);

/** Whether the entry's attempt is still on its node, and has not been marked as stuck. */
function needsDeadline(entry: TimeoutEntry, state: ClusterState): boolean {
  const task = state.tasks.get(entry.taskId);
  return (
    task !== undefined &&
    task.status.epoch === entry.epoch &&
    task.status.state !== 'pending' &&
    task.status.stuckAt === 0
  );
}
