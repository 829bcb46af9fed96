import { setMaxListeners } from 'node:events';
import { isId } from '../../model/ids.ts';
import type { Progress } from '../../model/task.ts';
import type { Duration } from '../../model/text/durations.ts';
import { shareAcrossCopies } from '../../model/util/instanceof.ts';
import { type ErrorCode, QuorateError } from '../../protocol/errors.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import { parseDurationOption } from '../duration.ts';
import { withTaskId } from '../errors.ts';
import type { Managers } from '../managers/find-leader.ts';
import { Semaphore } from '../semaphore.ts';
import { POLL_MS, type WaitOutcome, WaitSet } from './wait-set.ts';

/** The options of `getTask` and `workflows.get`. */
export interface GetTaskOptions {
  /** How long to wait for the task to finish: `'10s'`, or milliseconds. At most a minute. */
  readonly wait?: Duration;
  /**
   * `linearizable` (the default) sees every committed change. `stale` also works without a leader,
   * and may be behind.
   */
  readonly consistency?: 'linearizable' | 'stale';
}

/** The options of `waitFor`. */
export interface WaitOptions {
  /** When the signal aborts, the wait rejects with its reason. */
  readonly signal?: AbortSignal | undefined;
  /** `'30s'`, or milliseconds. Default: no limit. */
  readonly timeout?: Duration;
  /**
   * Called when the task's progress changes. If updates follow each other quickly, you may only
   * receive the latest.
   */
  readonly onProgress?: ((progress: Progress) => void) | undefined;
}

/** The task did not finish within the time of the wait, but continues. The code is `waitTimeout`. */
export class WaitTimeoutError extends QuorateError {
  /** The id of the task. */
  declare readonly taskId: string;
  /** The last known state of the task, or null. */
  readonly task: TaskView | null;
  /** The client creates this error after it has waited for `timeoutMs`. */
  constructor(id: string, timeoutMs: number, task: TaskView | null) {
    super(
      'waitTimeout',
      `task ${id} is ${task === null ? 'not finished' : task.state} after ${timeoutMs} ms of waiting: wait longer, or call explain('${id}') to find out why`,
      null,
      { taskId: id },
    );
    this.name = 'WaitTimeoutError';
    this.task = task;
  }
}
shareAcrossCopies(WaitTimeoutError, 'WaitTimeoutError');

/** Polls are kept short while other waits are queued for a poll, so that each gets its turn. */
const SHORT_POLL_MS = 1000;
/** How many separate polls may be open at once. Further waits queue for their turn. */
const MAX_POLLS = 200;
/** A round over all waiters takes about POLL_MS at most, so no result expires before its turn. */
const getPollMs = (waiting: number): number =>
  waiting === 0 ? POLL_MS : Math.min(SHORT_POLL_MS, Math.ceil((POLL_MS * MAX_POLLS) / waiting));
/** How much later than its deadline a wait may end. */
const LATE_MS = 500;
const FINISHED: ReadonlySet<string> = new Set(['succeeded', 'failed', 'cancelled']);
/** The errors with which a request ends when its time is up. */
const TIMED_OUT: ReadonlySet<ErrorCode> = new Set(['noLeader', 'outcomeUnknown', 'overloaded']);

/** One step of a wait. It ends at the latest when the task finishes or has new progress to show. */
interface Poll {
  readonly id: string;
  /** With `progressAfter`, progress that is newer than this revision also ends the poll. */
  readonly query: { readonly progressAfter?: number };
  readonly deadlineAt: number;
  readonly signal: AbortSignal | undefined;
}

/**
 * Waits for the end of tasks. Concurrent waits share one long poll (wait-set.ts). A wait polls its
 * task by itself if it is the only one, which saves a request, or if the managers refuse to share
 * it. Behind a load balancer even a lone wait uses the set, because only the set's poll can get
 * past a hung manager.
 *
 * When a poll runs out of time during an outage, the next poll follows. Reporting `noLeader` would
 * tell the caller of `run` that nothing has happened, and its retry would run the task twice.
 */
export class TaskWaiter {
  readonly #caller: Caller;
  readonly #clock: Clock;
  readonly #set: WaitSet;
  readonly #polls: Semaphore;
  /** Makes a wait throw in an outage instead of polling on. The command line sets this. */
  readonly #endsInOutage: boolean;
  #openWaits = 0;

  constructor(caller: Caller, endsInOutage: boolean) {
    this.#endsInOutage = endsInOutage;
    this.#caller = caller;
    this.#clock = caller.context.clock;
    this.#set = new WaitSet(caller);
    this.#polls = new Semaphore(MAX_POLLS, this.#clock);
  }

  /** See Client.waitFor. The timeout counts from `startedAt`. */
  async waitFor(
    id: string,
    options: WaitOptions,
    startedAt = this.#clock.nowMs(),
  ): Promise<TaskView> {
    checkOptions('waitFor', options, { signal: true, timeout: true, onProgress: true });
    const { signal, timeout, onProgress } = options;
    const timeoutMs = parseDurationOption('timeout', timeout ?? Number.POSITIVE_INFINITY);
    const deadlineAt = startedAt + timeoutMs;
    // A program can use one signal for many waits, so Node.js must not warn of a listener leak.
    if (signal instanceof AbortSignal) setMaxListeners(Number.MAX_SAFE_INTEGER, signal);

    let task: TaskView | null = null;
    let lastProgress = '';
    this.#openWaits += 1;
    try {
      // Let the caller begin its other waits first, or this wait would seem to be the only one.
      await Promise.resolve();
      do {
        const query: Poll['query'] =
          onProgress === undefined ? {} : { progressAfter: task?.revision ?? 0 };
        const polled = await this.#poll({ id, query, deadlineAt, signal });
        if (polled === 'expired') break;
        if (polled === 'outage') continue;

        task = polled;
        if (task.progress != null && JSON.stringify(task.progress) !== lastProgress) {
          lastProgress = JSON.stringify(task.progress);
          onProgress?.(task.progress);
        }
        if (FINISHED.has(task.state)) return task;
      } while (this.#clock.nowMs() < deadlineAt);
    } finally {
      this.#openWaits -= 1;
    }

    signal?.throwIfAborted();
    throw new WaitTimeoutError(id, timeoutMs, task);
  }

  async #poll(poll: Poll): Promise<TaskView | 'expired' | 'outage'> {
    const { managers } = this.#caller.context;
    const isWorthSharing = this.#openWaits > 1 || managers.mayBeBalanced;
    // A malformed id could make the manager reject the request of all waits.
    const isShared = isWorthSharing && typeof poll.id === 'string' && isId(poll.id);

    try {
      if (!isShared) return await this.#pollAlone(poll);
      const outcome = await this.#pollShared(poll);
      return outcome === 'refused' ? await this.#pollAlone(poll) : outcome;
    } catch (error) {
      if (!(error instanceof QuorateError) || error === poll.signal?.reason) throw error;
      if (TIMED_OUT.has(error.code) && this.#clock.nowMs() >= poll.deadlineAt) return 'expired';

      throwUnlessOutage(error, poll.id, managers, this.#endsInOutage);
      return 'outage';
    }
  }

  async #pollShared({ id: taskId, query, deadlineAt, signal }: Poll): Promise<WaitOutcome> {
    const outcome = await this.#set.wait({ taskId, ...query }, deadlineAt, signal);
    if (outcome !== 'expired') return outcome;
    // Read the task once more, so that the WaitTimeoutError can name the task's current state.
    return this.#set.wait({ taskId, immediate: true }, this.#clock.nowMs() + LATE_MS, signal);
  }

  async #pollAlone({ id, query, deadlineAt, signal }: Poll): Promise<TaskView | 'expired'> {
    const polls = this.#polls;
    signal?.throwIfAborted();
    if (!(await polls.acquire(deadlineAt, signal))) return 'expired';

    try {
      const leftMs = deadlineAt - this.#clock.nowMs();
      const wait = Math.max(0, Math.min(Math.floor(leftMs), getPollMs(polls.waiting)));
      const { attemptMs, timeoutMs } = this.#caller.limitsFor(wait);
      return await this.#caller.request(
        'getTask',
        { params: { id }, query: { wait, ...query } },
        {
          attemptMs,
          timeoutMs: Math.min(timeoutMs, Math.max(leftMs, 1) + LATE_MS),
          ...(signal && { signal }),
        },
      );
    } finally {
      polls.release();
    }
  }
}

/**
 * Handles the error of a poll. Returns if the cluster has an outage that the caller should wait out
 * by polling again. Otherwise throws. With `endsInOutage`, the caller waits out no outage.
 */
export function throwUnlessOutage(
  error: unknown,
  taskId: string,
  managers: Managers,
  endsInOutage: boolean,
): void {
  if (!(error instanceof QuorateError)) throw error;

  const isOutage = TIMED_OUT.has(error.code);
  const maySeeOtherCluster = isOutage || error.code === 'taskNotFound';
  if (maySeeOtherCluster && managers.areAllForeign) {
    const detail = `the wait for task ${taskId} has ended, because the managers at these addresses now belong to another cluster (${managers.summary()}). Create a client with the addresses of the task's cluster`;
    throw new QuorateError('wrongCluster', detail, null, { taskId });
  }

  // A client that has never had a response probably has a wrong address.
  const shouldPollAgain = isOutage && managers.hasResponded && !endsInOutage;
  if (!shouldPollAgain) throw withTaskId(error, taskId);
}
