import type { HistoryPage, HistoryWrite } from '../../model/steps/history.ts';
import { acceptRulesVersion } from '../../model/steps/task-rules.ts';
import type { Assignment, ChildRequest } from '../../protocol/schemas/workers.ts';
import type { ResultsPage } from '../../protocol/schemas/workflows.ts';
import { sleep } from '../../shared/clock.ts';
import type { LeaderAccess } from '../connection/call-leader.ts';
import type { ExecutionOutcome, HistoryPort, WriteResult } from '../executors/executor.ts';
import type { RateGuard } from './rate-guard.ts';
import type { Outbox } from './reports.ts';
import type { ResultCache } from './result-cache.ts';
import { fetchHistory, fetchResults } from './results.ts';

/** How often a retry asks the rate guard again. */
const GUARD_POLL_MS = 50;

export interface HistoryOptions {
  readonly rateGuard: RateGuard;
  /** Cancels the timeout of an attempt. If `next` is 'running', the timeout begins anew. */
  readonly resetTimeout: (epoch: number, next: 'paused' | 'running') => void;
  readonly outbox: Outbox;
  readonly resultCache: ResultCache;
  readonly resultSource: () => LeaderAccess;
}

/**
 * A task's *history* is the append-only list in which the cluster records the steps and waits of
 * its handler. This class reads and writes that list for one attempt, even while the attempt is
 * stopping. `HistoryPort` describes the methods that the handler's executor calls.
 */
export class RemoteHistory implements HistoryPort {
  /** Whether a write was refused because the cluster's state had reached its size limit. */
  hasWaitedForRoom = false;
  readonly #assignment: Assignment;
  readonly #options: HistoryOptions;
  /** Aborts when the attempt has ended. */
  readonly #attemptEnded = new AbortController();
  /**
   * While the timeout is paused, this is the length of the history that the handler has seen. The
   * timeout starts again when the history grows beyond that length.
   */
  #pausedAtLength: number | null = null;
  /** The retries of parallel steps pass the rate guard one by one. */
  #lastRetry = Promise.resolve();
  #suspendsAfterStop = false;
  /** The greatest length of the history that the managers have announced. */
  #length = 0;
  #listener: ((length: number) => void) | null = null;
  /** Whether the whole worker has begun to shut down. The attempt may still be running. */
  #isWorkerClosing = false;
  #workerClosingListener: (() => void) | null = null;

  constructor(assignment: Assignment, options: HistoryOptions) {
    this.#assignment = assignment;
    this.#options = options;
  }

  /** True in a test cluster, whose clock stands still, so that streamed chunks need no timer. */
  get sendsChunksAtOnce(): boolean {
    return this.#options.resultSource().connection.progressIntervalMs === 0;
  }

  async write(write: HistoryWrite<ChildRequest[]>): Promise<WriteResult> {
    const { taskId, epoch } = this.#assignment;
    const rulesVersion = acceptRulesVersion(this.#assignment);
    const result = await this.#options.outbox.write(taskId, epoch, {
      ...write,
      ...(rulesVersion !== undefined && { rulesVersion }),
    });
    this.hasWaitedForRoom ||= result.verdict === 'stateFull';
    return result;
  }

  /**
   * Reads the entries from index `from`. Without `valuesFrom`, the page has no checkpoint values.
   */
  read(from: number, valuesFrom?: number): Promise<HistoryPage> {
    const { resultSource, resultCache } = this.#options;
    const fetch = (range: { from: number; valuesFrom?: number }) =>
      fetchHistory(resultSource(), this.#assignment, range, this.#attemptEnded.signal);
    // Cache only the reads that ask for values. Those are the reads at the start of a run, which
    // the task's next run will repeat.
    if (valuesFrom === undefined) return fetch({ from });
    return resultCache.getHistory(this.#cacheKey(), from, (next) =>
      fetch({ from: next, valuesFrom }),
    );
  }

  readChildren(name: string, cursor: string | null): Promise<ResultsPage> {
    const { resultSource, resultCache } = this.#options;
    return resultCache.get(this.#cacheKey(name, cursor), () =>
      fetchResults(resultSource(), this.#assignment, cursor, this.#attemptEnded.signal, {
        children: name,
      }),
    );
  }

  readFailedChildren(index: number, cursor: string | null): Promise<ResultsPage> {
    const source = this.#options.resultSource();
    return fetchResults(source, this.#assignment, cursor, this.#attemptEnded.signal, {
      failedChildren: index,
    });
  }

  /** Resolves when the worker's own check of the rate limits allows the retry of a step. */
  admitRetry(): Promise<void> {
    this.#lastRetry = this.#lastRetry.then(() => this.#passGuard());
    return this.#lastRetry;
  }

  async #passGuard(): Promise<void> {
    const { rateGuard, resultSource } = this.#options;
    const { clock } = resultSource();
    const { rateLimits = [] } = this.#assignment;
    while (!this.#attemptEnded.signal.aborted && !rateGuard.admit(rateLimits, clock.nowMs()))
      await sleep(clock, GUARD_POLL_MS);
  }

  async pauseTimeout(length: number): Promise<void> {
    const hasAlreadyGrown = this.#length > length;
    if (hasAlreadyGrown) {
      this.#restartTimeout();
      return;
    }
    this.#pausedAtLength = length;
    this.#options.resetTimeout(this.#assignment.epoch, 'paused');
  }

  async restartTimeout(): Promise<void> {
    this.#restartTimeout();
  }

  #restartTimeout(): void {
    this.#pausedAtLength = null;
    this.#options.resetTimeout(this.#assignment.epoch, 'running');
  }

  async suspendAfterStop(): Promise<void> {
    this.#suspendsAfterStop = true;
  }

  /**
   * Returns the outcome to report. After `suspendAfterStop`, a timeout or release is reported as a
   * suspension from which the task resumes at once.
   */
  toReported(outcome: ExecutionOutcome): ExecutionOutcome {
    const isStopped = outcome.state === 'timedOut' || outcome.state === 'released';
    if (!this.#suspendsAfterStop || !isStopped) return outcome;
    // A suspended task resumes as soon as its history is longer than `length`.
    return { ...outcome, state: 'released', suspend: { length: 0 } };
  }

  /**
   * `submittedAt` tells apart two tasks that have used the same id. `stepKey` changes when a task
   * is retried with a fresh history.
   */
  #cacheKey(...parts: (string | null)[]): string {
    const { taskId, submittedAt, stepKey } = this.#assignment;
    return JSON.stringify([taskId, submittedAt, stepKey, ...parts]);
  }

  watch(listener: (length: number) => void): void {
    this.#listener = listener;
    listener(this.#length);
  }

  onGrown(length: number): void {
    this.#length = Math.max(this.#length, length);
    // Restart the timeout here, because the handler's thread cannot do so if it is blocked.
    if (this.#pausedAtLength !== null && length > this.#pausedAtLength) this.#restartTimeout();
    this.#listener?.(this.#length);
  }

  watchClosing(listener: () => void): void {
    this.#workerClosingListener = listener;
    if (this.#isWorkerClosing) listener();
  }

  onWorkerClosing(): void {
    this.#isWorkerClosing = true;
    this.#workerClosingListener?.();
  }

  /** Called when the attempt has ended. Aborts the reads, and the waits for the rate guard. */
  close(): void {
    this.#attemptEnded.abort(CLOSED);
  }
}

/** PERF: the default reason of an abort is a new error, with a stack. */
const CLOSED = new Error('the attempt has ended');
