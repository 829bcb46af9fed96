import { mkdirSync, readdirSync, rmSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Clock, Timer } from '../../clock.js';
import type { Logger } from '../../logger.js';
import type { MonotonicTime, WallTime } from '../../model/time.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { OutputStoreFactory, ReopenedStore } from '../executors/output.js';
import { dataPath, StoredLog, segmentsPath } from './stored-log.js';

interface Entry {
  readonly path: string;
  readonly taskId: string;
  readonly retentionMs: number;
  bytes: number;
  /** null while the attempt runs. */
  finishedAt: MonotonicTime | null;
}

/** How long a log is kept after the end of its attempt if its task did not ask for more. */
const MIN_RETENTION_MS = 60_000;
/** The same for an attempt that did not succeed, and the most such logs. */
const UNSUCCESSFUL_RETENTION_MS = 86_400_000;
const MAX_UNSUCCESSFUL_LOGS = 1000;
const SWEEP_MS = 60_000;
/** The largest share of the space for one log that its task did not ask to keep. */
const MAX_TEMPORARY_SHARE = 0.5;
/** The default limit is the smaller of these two. */
const DEFAULT_MAX_BYTES = 1 << 30;
const DEFAULT_DISK_SHARE = 0.1;
/** EPOCH-RETENTION_MS-TASK_ID.log */
const NAME = /^(\d+)-(\d+)-(.+)\.log$/;

/** Whether the task asked to keep the log. */
const isRetained = ({ retentionMs }: Entry): boolean => retentionMs > MIN_RETENTION_MS;

/**
 * The logs on this worker's disk. A log is kept for as long as its task asked. By default that is a
 * minute, or a day if its attempt did not succeed. When the space is used up, the oldest logs
 * of finished attempts are deleted. Logs that a task asked to keep are deleted last, and only for
 * another such log. A log that gets no more space keeps its beginning.
 */
export class LogStore implements OutputStoreFactory {
  readonly #directory: string;
  readonly #maxBytes: number;
  readonly clock: Clock;
  readonly #logger: Logger;
  /** By epoch, oldest first. */
  readonly #entries = new Map<number, Entry>();
  /** The epochs of the logs that are kept for a day, oldest first. */
  readonly #unsuccessful = new Set<number>();
  /** The size of all logs. */
  bytes = 0;
  #timer: Timer;

  /**
   * Also finds the logs of earlier processes. With `maxBytes` null the limit is 1 GiB, or a tenth
   * of the disk if that is less. Throws if the directory cannot be used.
   */
  constructor(options: {
    readonly directory: string;
    readonly maxBytes: number | null;
    readonly clock: Clock;
    readonly logger: Logger;
  }) {
    this.#directory = options.directory;
    this.clock = options.clock;
    this.#logger = options.logger;
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 });
    this.#maxBytes = options.maxBytes ?? getDefaultMaxBytes(this.#directory);
    const found = readdirSync(this.#directory).flatMap((file) => {
      const [, epoch, retentionMs, taskId] = NAME.exec(file) ?? [];
      return taskId === undefined
        ? []
        : [{ epoch: Number(epoch), retentionMs: Number(retentionMs), taskId }];
    });
    for (const { epoch, retentionMs, taskId } of found.sort((a, b) => a.epoch - b.epoch)) {
      const path = this.#buildPath(epoch, retentionMs, taskId);
      const { size, mtimeMs } = statSync(dataPath(path));
      const ageMs = Math.max(0, this.clock.wallMs() - (mtimeMs as WallTime));
      this.#entries.set(epoch, {
        path,
        taskId,
        retentionMs,
        bytes: size,
        finishedAt: this.clock.nowMs() - ageMs,
      });
      this.bytes += size;
      // Keep the log as unsuccessful, because its attempt may have been lost with the earlier
      // process.
      if (retentionMs <= MIN_RETENTION_MS) this.#markUnsuccessful(epoch);
    }
    this.#timer = this.clock.after(0, () => this.#sweep());
  }

  open({ taskId, epoch, logRetention }: Assignment): StoredLog {
    const retentionMs = Math.max(logRetention, MIN_RETENTION_MS);
    const entry: Entry = {
      path: this.#buildPath(epoch, retentionMs, taskId),
      taskId,
      retentionMs,
      bytes: 0,
      finishedAt: null,
    };
    this.#remove(epoch);
    this.#entries.set(epoch, entry);
    return this.#createLog(epoch, entry);
  }

  reopen({ taskId, epoch }: Assignment): ReopenedStore | null {
    const entry = this.#entries.get(epoch);
    if (entry?.taskId !== taskId) return null;
    try {
      const store = this.#createLog(epoch, entry);
      const writtenAt = store.resume();
      entry.finishedAt = null;
      this.#unsuccessful.delete(epoch);
      return { store, writtenAt };
    } catch {
      return null;
    }
  }

  #createLog(epoch: number, entry: Entry): StoredLog {
    const { taskId } = entry;
    const log = (text: string, extra: object = {}): void =>
      this.#logger.log('warn', text, { taskId, epoch, ...extra });
    return new StoredLog(
      entry.path,
      (bytes) => {
        const retained = isRetained(entry);
        const isTooLong = !retained && entry.bytes + bytes > this.#maxBytes * MAX_TEMPORARY_SHARE;
        if (isTooLong || !(this.#fits(bytes) || this.#evict(bytes, retained))) {
          log(
            `the log of a task is cut off: the logs on this worker have reached their limit of ${this.#maxBytes} bytes`,
          );
          return false;
        }
        entry.bytes += bytes;
        this.bytes += bytes;
        return true;
      },
      (error) => log('the log of a task cannot be written', { error: error.message }),
    );
  }

  /** inResult and truncated: the attempt succeeded, and its result has all of the log, or its end. */
  markFinished(epoch: number, how: 'inResult' | 'truncated' | 'unsuccessful'): void {
    const entry = this.#entries.get(epoch);
    if (entry === undefined) return;
    entry.finishedAt = this.clock.nowMs();
    if (isRetained(entry)) return;
    if (how === 'inResult') this.#remove(epoch);
    if (how === 'unsuccessful') this.#markUnsuccessful(epoch);
  }

  #markUnsuccessful(epoch: number): void {
    const [oldest = epoch] = this.#unsuccessful.add(epoch);
    if (this.#unsuccessful.size > MAX_UNSUCCESSFUL_LOGS) this.#remove(oldest);
  }

  /** Returns the path of the log for readStored(), or null if there is none. */
  find(taskId: string, epoch: number): string | null {
    const entry = this.#entries.get(epoch);
    return entry?.taskId === taskId ? entry.path : null;
  }

  close(): void {
    this.#timer.cancel();
  }

  #buildPath(epoch: number, retentionMs: number, taskId: string): string {
    return join(this.#directory, `${epoch}-${retentionMs}-${taskId}`);
  }

  #evict(bytes: number, retained: boolean): boolean {
    const older = [...this.#entries].filter(([, { finishedAt }]) => finishedAt !== null);
    const candidates = [
      ...older.filter(([, entry]) => !isRetained(entry)),
      ...(retained ? older.filter(([, entry]) => isRetained(entry)) : []),
    ];
    for (const [epoch] of candidates) {
      if (this.#fits(bytes)) break;
      this.#remove(epoch);
    }
    return this.#fits(bytes);
  }

  #fits(bytes: number): boolean {
    return this.bytes + bytes <= this.#maxBytes;
  }

  /** Deletes the logs whose time is over. */
  #sweep(): void {
    const nowMs = this.clock.nowMs();
    for (const [epoch, { finishedAt, retentionMs }] of this.#entries) {
      const keptMs = this.#unsuccessful.has(epoch) ? UNSUCCESSFUL_RETENTION_MS : retentionMs;
      if (finishedAt !== null && finishedAt + keptMs <= nowMs) this.#remove(epoch);
    }
    this.#timer = this.clock.after(SWEEP_MS, () => this.#sweep());
  }

  #remove(epoch: number): void {
    const entry = this.#entries.get(epoch);
    if (entry === undefined) return;
    this.#entries.delete(epoch);
    this.#unsuccessful.delete(epoch);
    this.bytes -= entry.bytes;
    // The data file last: if the process crashes in between, the next one finds the log by it.
    try {
      for (const path of [segmentsPath(entry.path), dataPath(entry.path)])
        rmSync(path, { force: true });
    } catch (error) {
      this.#logger.log('warn', 'the log of a task cannot be deleted', {
        error: (error as Error).message,
      });
    }
  }
}

function getDefaultMaxBytes(directory: string): number {
  const { blocks, bsize } = statfsSync(directory);
  return Math.min(DEFAULT_MAX_BYTES, Math.floor(blocks * bsize * DEFAULT_DISK_SHARE));
}
