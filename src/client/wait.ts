import { setMaxListeners } from 'node:events';
import type { Clock } from '../clock.js';
import { type ErrorCode, QuorateError } from '../protocol/errors.js';
import type { TaskView } from '../protocol/schemas.js';
import { parseDurationOption } from './duration.js';
import type { RetryLimits } from './retry.js';
import { Semaphore } from './semaphore.js';

export interface WaitOptions {
  readonly signal?: AbortSignal;
  /** `'30s'`, or milliseconds. Default: no limit. */
  readonly timeout?: number | string;
}

/** The task did not finish within the caller's timeout. The task itself continues. */
export class WaitTimeoutError extends Error {
  readonly code = 'waitTimeout';
  /** The last known state of the task, or null. */
  readonly task: TaskView | null;
  constructor(id: string, timeoutMs: number, task: TaskView | null) {
    super(
      `task ${id} is ${task === null ? 'not finished' : task.state} after ${timeoutMs} ms of waiting: wait longer, or ask explain('${id}') why`,
    );
    this.name = 'WaitTimeoutError';
    this.task = task;
  }
}

const POLL_MS = 20_000;
/** Polls are short while other waiters have none, so that every waiter gets its turn. */
const SHORT_POLL_MS = 1000;
const MAX_POLLS = 200;
/** How much later than its deadline a wait may end. */
const LATE_MS = 500;
const FINISHED: ReadonlySet<string> = new Set(['succeeded', 'failed', 'cancelled']);
const TIMED_OUT: ReadonlySet<ErrorCode> = new Set(['noLeader', 'outcomeUnknown', 'overloaded']);

interface WaiterOptions {
  readonly clock: Clock;
  readonly timeoutMs: number;
  readonly attemptMs: number;
  /** Long-polls a task: resolves when it is finished, or after `waitMs`. */
  readonly poll: (id: string, waitMs: number, limits: RetryLimits) => Promise<TaskView>;
}

/** Waits for the end of tasks, with a limited number of long polls at a time. */
export class TaskWaiter {
  readonly #options: WaiterOptions;
  readonly #polls: Semaphore;

  constructor(options: WaiterOptions) {
    this.#options = options;
    this.#polls = new Semaphore(MAX_POLLS, options.clock);
  }

  /** See Client.waitFor. */
  async waitFor(id: string, { signal, timeout }: WaitOptions): Promise<TaskView> {
    const timeoutMs = parseDurationOption('timeout', timeout ?? Number.POSITIVE_INFINITY);
    const polls = this.#polls;
    const { clock, attemptMs, poll } = this.#options;
    const deadlineAt = clock.nowMs() + timeoutMs;
    // A program can use one signal for many waits: that is no leak.
    if (signal instanceof AbortSignal) setMaxListeners(Number.MAX_SAFE_INTEGER, signal);
    let task: TaskView | null = null;
    for (;;) {
      signal?.throwIfAborted();
      if (!(await polls.acquire(deadlineAt, signal))) {
        signal?.throwIfAborted();
        throw new WaitTimeoutError(id, timeoutMs, task);
      }
      try {
        const leftMs = deadlineAt - clock.nowMs();
        if (leftMs <= 0 && task !== null) throw new WaitTimeoutError(id, timeoutMs, task);
        const waitMs = Math.max(
          0,
          Math.min(Math.floor(leftMs), polls.hasWaiters ? SHORT_POLL_MS : POLL_MS),
        );
        const limits = {
          attemptMs: attemptMs + waitMs,
          timeoutMs: Math.min(this.#options.timeoutMs + waitMs, Math.max(leftMs, 1) + LATE_MS),
        };
        task = await poll(id, waitMs, signal === undefined ? limits : { ...limits, signal });
      } catch (error) {
        if (
          error instanceof QuorateError &&
          TIMED_OUT.has(error.code) &&
          clock.nowMs() >= deadlineAt
        )
          throw new WaitTimeoutError(id, timeoutMs, task);
        throw error;
      } finally {
        polls.release();
      }
      if (FINISHED.has(task.state)) return task;
    }
  }
}
