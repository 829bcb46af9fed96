import { resolve } from 'node:path';
import type { LogRequest, LogResponse } from '../../protocol/schemas/logs.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { callLeader, type LeaderAccess } from '../connection/call-leader.ts';
import { AttemptOutput, toLogResponse } from '../executors/output.ts';
import { type AskLeader, removeDeletedLogs } from './deleted-logs.ts';
import { FileStore } from './file-store.ts';
import { getDiskShare, LogStore } from './log-store.ts';
import type { OutputPrinter } from './output-printer.ts';

/**
 * The memory for the output of finished attempts. It is kept for late readers, because the cluster
 * stores only the output of a task's last attempt.
 */
const MAX_FINISHED_BYTES = 4 << 20;

/**
 * The output and the collected files of the attempts of this worker. Managers read both over the
 * worker's connections.
 */
export class TaskLogs {
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** By the attempt's epoch. */
  readonly #running = new Map<number, AttemptOutput>();
  /** Oldest first. */
  readonly #finished = new Map<number, { output: AttemptOutput; bytes: number }>();
  #finishedBytes = 0;
  #logStore: LogStore | null = null;
  /** Null if this worker has no disk for collected files. */
  files: FileStore | null = null;
  readonly #closed = new AbortController();
  /** Null unless the output is also printed to the worker's stdout. */
  readonly printer: OutputPrinter | null;

  constructor(clock: Clock, logger: Logger, printer: OutputPrinter | null = null) {
    this.printer = printer;
    this.#clock = clock;
    this.#logger = logger;
  }

  /**
   * From now on, output that does not fit in memory is stored in this directory. Collected files
   * are stored beside it, and get `maxBytes` again, or by default a tenth of the disk.
   */
  storeIn(directory: string, maxBytes: number | null = null): void {
    const clock = this.#clock;
    const logger = this.#logger;
    try {
      this.#logStore = new LogStore({ directory, maxBytes, clock, logger });
      this.files = new FileStore({
        directory: resolve(directory, '../collected'),
        maxBytes: maxBytes ?? getDiskShare(directory),
        clock,
        logger,
      });
    } catch (error) {
      logger.log(
        'warn',
        'logs of tasks cannot be stored on this disk: only their last part is kept, in memory',
        { folder: directory, error: (error as Error).message },
      );
    }
  }

  /** From now on, the stored logs and files of deleted tasks are deleted too. */
  watchDeletions(getLeader: () => LeaderAccess): void {
    if (this.#logStore === null) return;
    const { signal } = this.#closed;
    const ask: AskLeader = (logs) =>
      callLeader(getLeader(), 'findDeletedLogs', { query: {}, body: { logs } }, signal);
    void removeDeletedLogs(this.#logStore, ask, this.#clock, signal);
    if (this.files !== null) void removeDeletedLogs(this.files, ask, this.#clock, signal);
  }

  get diskBytes(): number {
    return this.#logStore?.bytes ?? 0;
  }

  close(): void {
    this.#closed.abort();
    this.#logStore?.close();
    this.files?.close();
    this.printer?.flush();
  }

  /** PERF: most attempts run handlers that write nothing, so this must be cheap. */
  begin(assignment: Assignment): AttemptOutput {
    const output = new AttemptOutput(assignment, this.#logStore, this.#clock);
    if (this.printer !== null) output.copyTo(this.printer.open(assignment));
    this.#running.set(assignment.epoch, output);
    return output;
  }

  /**
   * Ends the output of an attempt. Unless the attempt has succeeded, the output is also written to
   * disk, because the cluster may not store it.
   */
  end({ epoch, run }: Assignment, succeeded = true): AttemptOutput | null {
    const output = this.#running.get(epoch);
    if (output === undefined) return null;
    this.#running.delete(epoch);
    output.end(!succeeded);

    // PERF: many handlers print nothing, so nothing is kept for them. A program's empty output is
    // kept, because it shows a reader that nothing is missing.
    if (output.total === 0 && run.type === 'handler') return output;
    const afterSuccess = output.keptBytes < output.total ? 'truncated' : 'inResult';
    this.#logStore?.markFinished(epoch, succeeded ? afterSuccess : 'unsuccessful');

    this.#keepForLateReaders(epoch, output);
    return output;
  }

  #keepForLateReaders(epoch: number, output: AttemptOutput): void {
    this.#finished.set(epoch, { output, bytes: output.heldBytes });
    this.#finishedBytes += output.heldBytes;
    for (const [oldest, { bytes }] of this.#finished) {
      if (this.#finishedBytes <= MAX_FINISHED_BYTES) break;
      this.#finished.delete(oldest);
      this.#finishedBytes -= bytes;
    }
  }

  /** Returns null if this worker has no output of the attempt. Never rejects. */
  async read(request: LogRequest): Promise<LogResponse> {
    if (request.isForFiles) return this.files?.read(request) ?? null;

    const { taskId, epoch, from, waitMs, since, maxBytes } = request;
    const output = this.#running.get(epoch) ?? this.#finished.get(epoch)?.output;
    if (output !== undefined) return output.read(from, waitMs, this.#clock, since, maxBytes);

    const log = this.#logStore?.find(taskId, epoch) ?? null;
    if (log === null) return null;
    const sinceOffset = since === undefined ? null : await log.findSince(since);
    // A negative position counts from the end of the log.
    const position = from < 0 ? log.total + from : from;
    return log.read(Math.max(sinceOffset ?? 0, position), maxBytes).then(
      (chunk) => toLogResponse(chunk, (to) => to >= log.total, sinceOffset),
      () => null,
    );
  }
}
