import type { HistoryPage, HistoryWrite } from '../../model/steps/history.js';
import type { Assignment, ChildRequest } from '../../protocol/schemas/workers.js';
import type { ResultsPage } from '../../protocol/schemas/workflows.js';
import type { HistoryPort, WriteResult } from '../executors/executor.js';
import type { ResultCache } from './result-cache.js';
import type { Outbox } from './reports.js';
import { fetchHistory, fetchResults, type ResultSource } from './results.js';

interface Options {
  readonly outbox: Outbox;
  readonly resultCache: ResultCache;
  readonly resultSource: () => ResultSource;
}

/** An attempt's way to its history in the cluster. It still works while the attempt is stopping. */
export class RemoteHistory implements HistoryPort {
  /** Whether a write has found the state of the cluster full. */
  hasWaitedForRoom = false;
  readonly #assignment: Assignment;
  readonly #options: Options;
  readonly #closing = new AbortController();
  #length = 0;
  #listener: ((length: number) => void) | null = null;

  constructor(assignment: Assignment, options: Options) {
    this.#assignment = assignment;
    this.#options = options;
  }

  async write(write: HistoryWrite<ChildRequest[]>): Promise<WriteResult> {
    const { taskId, epoch } = this.#assignment;
    const result = await this.#options.outbox.write(taskId, epoch, write);
    this.hasWaitedForRoom ||= result.verdict === 'stateFull';
    return result;
  }

  read(from: number, valuesFrom?: number): Promise<HistoryPage> {
    const range = { from, ...(valuesFrom !== undefined && { valuesFrom }) };
    return fetchHistory(
      this.#options.resultSource(),
      this.#assignment,
      range,
      this.#closing.signal,
    );
  }

  readChildren(name: string, cursor: string | null): Promise<ResultsPage> {
    const { resultSource, resultCache } = this.#options;
    // The date tells apart tasks with one id, and the key of the steps changes with a fresh start.
    const { taskId, submittedAt, stepKey } = this.#assignment;
    return resultCache.get(JSON.stringify([taskId, submittedAt, stepKey, name, cursor]), () =>
      fetchResults(resultSource(), this.#assignment, cursor, this.#closing.signal, name),
    );
  }

  watch(listener: (length: number) => void): void {
    this.#listener = listener;
    listener(this.#length);
  }

  onGrown(length: number): void {
    this.#length = Math.max(this.#length, length);
    this.#listener?.(this.#length);
  }

  /** Ends the reads. */
  close(): void {
    this.#closing.abort(CLOSED);
  }
}

/** PERF: the default reason of an abort is a new error, with a stack. */
const CLOSED = new Error('the attempt has ended');
