import { mkdirSync, readdirSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { fromFileName, toFileName } from '../../../system/entries.js';
import type { Clock, Timer } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
import type { MonotonicTime, WallTime } from '../../model/time.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { OutputStoreFactory, ReopenedStore } from '../executors/output.js';
import { StoredLog } from './stored-log.js';

interface Entry {
  readonly epoch: number;
  readonly log: StoredLog;
  readonly taskId: string;
  readonly retentionMs: number;
  /** null while the attempt runs. */
  finishedAt: MonotonicTime | null;
}

/** How long a log is kept after the end of its attempt if its task did not ask for more. */
const MIN_RETENTION_MS = 60_000;
/** The same for an attempt that did not succeed, and the most such logs. */
const UNSUCCESSFUL_RETENTION_MS = 86_400_000;
const MAX_UNSUCCESSFUL_LOGS = 1000;
const SWEEP_MS = 60_000;
/** The logs that tasks asked to keep give way to the others only beyond this share of the space. */
const RETAINED_SHARE = 0.75;
/** A running log with an equal share of the space has about this many parts. */
const PARTS_PER_LOG = 16;
/** The default limit is the smaller of these two. */
const DEFAULT_MAX_BYTES = 1 << 30;
const DEFAULT_DISK_SHARE = 0.1;
/** EPOCH-RETENTION_MS-TASK_ID.log, and for a later part EPOCH-RETENTION_MS-TASK_ID@POSITION.log */
const NAME = /^(\d+)-(\d+)-([^@]+)(?:@(\d+))?\.log$/;

/** Whether the task asked to keep the log. */
const isRetained = ({ retentionMs }: Entry): boolean => retentionMs > MIN_RETENTION_MS;
const sumBytes = (entries: readonly Entry[]): number =>
  entries.reduce((sum, { log }) => sum + log.bytes, 0);

/**
 * The logs on this worker's disk. A log is kept for as long as its task asked. By default that is a
 * minute, or a day if its attempt did not succeed. When the space is used up, the largest
 * running log loses its oldest part, or else the oldest finished log does.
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
  readonly #running = new Set<Entry>();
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
      const [, epoch, retentionMs, taskId, from = 0] = NAME.exec(file) ?? [];
      return taskId === undefined
        ? []
        : [
            {
              file,
              epoch: Number(epoch),
              retentionMs: Number(retentionMs),
              taskId: fromFileName(taskId),
              from: Number(from),
            },
          ];
    });
    found.sort((a, b) => a.epoch - b.epoch || a.from - b.from);
    for (const { file, epoch, retentionMs, taskId, from } of found) {
      const { size, mtimeMs } = statSync(join(this.#directory, file));
      const entry = this.#entries.get(epoch) ?? this.#add(epoch, retentionMs, taskId);
      entry.log.addPart({ from, length: size, bytes: size });
      entry.finishedAt =
        this.clock.nowMs() - Math.max(0, this.clock.wallMs() - (mtimeMs as WallTime));
      this.bytes += size;
      // Keep the log as unsuccessful, because its attempt may have been lost with the earlier
      // process.
      if (!isRetained(entry)) this.#markUnsuccessful(epoch);
    }
    this.#timer = this.clock.after(0, () => this.#sweep());
  }

  open({ taskId, epoch, logRetention }: Assignment): StoredLog {
    this.#remove(epoch);
    const entry = this.#add(epoch, Math.max(logRetention, MIN_RETENTION_MS), taskId);
    this.#running.add(entry);
    return entry.log;
  }

  reopen({ taskId, epoch }: Assignment): ReopenedStore | null {
    const entry = this.#entries.get(epoch);
    if (entry?.taskId !== taskId || entry.finishedAt === null) return null;
    const writtenAt = this.clock.wallMs() - (this.clock.nowMs() - entry.finishedAt);
    entry.finishedAt = null;
    this.#running.add(entry);
    this.#unsuccessful.delete(epoch);
    return { store: entry.log, writtenAt };
  }

  #add(epoch: number, retentionMs: number, taskId: string): Entry {
    const store = this;
    const log = new StoredLog(
      join(this.#directory, `${epoch}-${retentionMs}-${toFileName(taskId)}`),
      {
        get maxPartBytes() {
          return store.#maxBytes / PARTS_PER_LOG / Math.max(1, store.#running.size);
        },
        reserve: (bytes) => this.#reserve(bytes),
        onError: (action, { message: error }) =>
          this.#logger.log('warn', `the log of a task cannot be ${action}`, {
            taskId,
            epoch,
            error,
          }),
      },
    );
    const entry = { epoch, log, taskId, retentionMs, finishedAt: null };
    this.#entries.set(epoch, entry);
    return entry;
  }

  /** inResult and truncated: the attempt succeeded, and its result has all of the log, or its end. */
  markFinished(epoch: number, how: 'inResult' | 'truncated' | 'unsuccessful'): void {
    const entry = this.#entries.get(epoch);
    if (entry === undefined) return;
    entry.finishedAt = this.clock.nowMs();
    this.#running.delete(entry);
    if (isRetained(entry)) return;
    if (how === 'inResult') this.#remove(epoch);
    if (how === 'unsuccessful') this.#markUnsuccessful(epoch);
  }

  #markUnsuccessful(epoch: number): void {
    const [oldest = epoch] = this.#unsuccessful.add(epoch);
    if (this.#unsuccessful.size > MAX_UNSUCCESSFUL_LOGS) this.#remove(oldest);
  }

  find(taskId: string, epoch: number): StoredLog | null {
    const entry = this.#entries.get(epoch);
    return entry?.taskId === taskId ? entry.log : null;
  }

  close(): void {
    this.#timer.cancel();
  }

  #reserve(bytes: number): boolean {
    if (bytes > this.#maxBytes) return false;
    while (!this.#fits(bytes)) this.#freeSome();
    this.bytes += bytes;
    return true;
  }

  /** Takes space from the largest user. The finished logs count as one user. Some log has bytes. */
  #freeSome(): void {
    const all = [...this.#entries.values()].filter(({ log }) => log.bytes > 0);
    const retained = all.filter(isRetained);
    const candidates =
      retained.length === all.length || sumBytes(retained) > this.#maxBytes * RETAINED_SHARE
        ? retained
        : all.filter((entry) => !isRetained(entry));
    const finished = candidates.filter(({ finishedAt }) => finishedAt !== null);
    const [largest] = candidates
      .filter(({ finishedAt }) => finishedAt === null)
      .sort((a, b) => b.log.bytes - a.log.bytes);
    const { epoch, log, finishedAt } =
      largest !== undefined && largest.log.bytes > sumBytes(finished)
        ? largest
        : (finished[0] as Entry);
    this.bytes -= log.dropOldest();
    if (log.bytes === 0 && finishedAt !== null) this.#remove(epoch);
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
    this.#running.delete(entry);
    this.bytes -= entry.log.bytes;
    entry.log.remove();
  }
}

function getDefaultMaxBytes(directory: string): number {
  const { blocks, bsize } = statfsSync(directory);
  return Math.min(DEFAULT_MAX_BYTES, Math.floor(blocks * bsize * DEFAULT_DISK_SHARE));
}
