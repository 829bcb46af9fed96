/*
 * Lets concurrent calls of `getTask` share a request. Suppose that a page shows 64 tasks, and asks
 * for all of them at once. The reads of one pass of the event loop are collected, and sent together
 * as waits that are ready immediately (wait-set.ts).
 *
 * - A read stays linearizable. It is sent after its call, as a wait of its own, and the leader
 *   confirms its leadership before it adds a wait. Two reads of one task share no result.
 * - Sharing only saves work. If the managers refuse it, or do not respond in time, each read makes
 *   its own request in the rest of its `requestTimeout`, and fails as that request does.
 *
 * Without sharing, reads from 64 callers cost 4.5 times the CPU time (`read` in bench/width.ts).
 */
import { isId } from '../../model/ids.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import type { Caller } from '../caller.ts';
import type { GetTaskOptions } from './wait.ts';
import { WaitSet } from './wait-set.ts';

/** Fewer reads cost no more in requests of their own, one of which can use a socket. */
const MIN_SHARED_READS = 3;
const NO_LONG_POLL = 0;

/** The reads that have begun in one pass of the event loop. */
interface Batch {
  size: number;
  readonly isComplete: Promise<void>;
}

export class TaskReader {
  readonly #caller: Caller;
  /** Not the set of `waitFor`, whose long poll would have to be renewed after each batch. */
  readonly #set: WaitSet;
  #batch: Batch | null = null;
  #openReads = 0;

  constructor(caller: Caller) {
    this.#caller = caller;
    this.#set = new WaitSet(caller, NO_LONG_POLL);
  }

  /** See Client.getTask. */
  async getTask(id: string, options: GetTaskOptions): Promise<TaskView> {
    const input = { params: { id }, query: { ...options } };
    const limits = this.#caller.limitsFor(options.wait);
    const hasOptions = Object.values(input.query).some((value) => value !== undefined);
    // A malformed id could make the manager reject the request of all reads.
    if (hasOptions || typeof id !== 'string' || !isId(id))
      return this.#caller.request('getTask', input, limits);

    const startedAt = this.#caller.context.clock.nowMs();
    this.#openReads++;
    try {
      const task = (await this.#shouldShare()) ? await this.getSnapshot(id) : null;
      return task ?? (await this.#caller.request('getTask', input, { ...limits, startedAt }));
    } finally {
      this.#openReads--;
    }
  }

  /** See Client.getSnapshot. */
  async getSnapshot(taskId: string): Promise<TaskView | null> {
    const { attemptMs, timeoutMs } = this.#caller.limitsFor();
    // Leave time for a request of its own, also if `requestTimeout` is short.
    const deadlineAt = this.#caller.context.clock.nowMs() + Math.min(attemptMs, timeoutMs / 2);
    const outcome = await this.#set.wait({ taskId, immediate: true }, deadlineAt, undefined);
    return outcome === 'refused' || outcome === 'expired' ? null : outcome;
  }

  async #shouldShare(): Promise<boolean> {
    // Let the caller begin its other reads, as in `Promise.all`.
    await Promise.resolve();
    // A lone read does not wait for the event loop, which the fake timers of a test may have stopped.
    if (this.#openReads < MIN_SHARED_READS) return false;

    const batch = this.#joinBatch();
    await batch.isComplete;
    return batch.size >= MIN_SHARED_READS;
  }

  #joinBatch(): Batch {
    if (this.#batch === null) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#batch = { size: 0, isComplete: promise };
      this.#caller.context.clock.soon(() => {
        this.#batch = null;
        resolve();
      });
    }

    this.#batch.size++;
    return this.#batch;
  }
}
