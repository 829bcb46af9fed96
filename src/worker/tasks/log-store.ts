import { mkdirSync, readdirSync, rmSync, statfsSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fromFileName, toFileName } from '../../../system/entries.ts';
import type { MonotonicTime, WallTime } from '../../model/time.ts';
import type { StoredLogRef } from '../../protocol/schemas/logs.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { OutputStoreFactory, ReopenedStore } from '../executors/output.ts';
import { StoredLog } from './stored-log.ts';

interface Entry {
  /** The number that identifies the attempt in the cluster. */
  readonly epoch: number;
  readonly log: StoredLog;
  readonly taskId: string;
  readonly retentionMs: number;
  /** Whether the task has a `logRetention`. Logs of earlier processes do not record that. */
  hasOwnRetention: boolean;
  pool: Pool;
  /** null while the attempt runs. */
  finishedAt: MonotonicTime | null;
}

/** Logs that compete for the same space. */
interface Pool {
  /** Oldest first. */
  readonly entries: Set<Entry>;
  bytes: number;
}

/** The least time for which a log is kept after the end of its attempt. */
const MIN_RETENTION_MS = 60_000;
/** How long the log of an unsuccessful attempt is kept, and how many such logs are kept. */
const UNSUCCESSFUL_RETENTION_MS = 86_400_000;
const MAX_UNSUCCESSFUL_LOGS = 1000;
/** How long the log and the files of a success are kept, while there is room. */
export const SUCCESS_RETENTION_MS = 7 * 86_400_000;
const SWEEP_MS = 60_000;
/**
 * The logs that tasks have asked to keep can use this share of the space before they have to make
 * room for other logs.
 */
const RETAINED_SHARE = 0.75;
/** A running log with an equal share of the space has about this many parts. */
const PARTS_PER_LOG = 16;
/** The default limit is the smaller of these two. */
const DEFAULT_MAX_BYTES = 1 << 30;
const DEFAULT_DISK_SHARE = 0.1;
/** EPOCH-RETENTION_MS-TASK_ID.log, and for a later part EPOCH-RETENTION_MS-TASK_ID@POSITION.log */
const NAME = /^(\d+)-(\d+)-([^@]+)(?:@(\d+))?\.log$/;
/** The empty file EPOCH.succeeded tells the next process that a log is that of a success. */
const SUCCESS_MARK = /^(\d+)\.succeeded$/;

/** Whether the task asked to keep the log. */
const isRetained = ({ retentionMs }: Pick<Entry, 'retentionMs'>): boolean =>
  retentionMs > MIN_RETENTION_MS;
const sumBytes = (entries: readonly Entry[]): number =>
  entries.reduce((sum, { log }) => sum + log.bytes, 0);

/**
 * The logs on this worker's disk. A log is kept for as long as its task asked. By default that is
 * seven days, or a day if its attempt did not succeed. When the space is used up, the logs of those
 * successes go first. After them, the largest running log loses its oldest part, or else the oldest
 * finished log does.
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
  /** The logs that tasks asked to keep, those of the other successes, and all others. */
  readonly #successes: Pool = { entries: new Set(), bytes: 0 };
  readonly #retained: Pool = { entries: new Set(), bytes: 0 };
  readonly #others: Pool = { entries: new Set(), bytes: 0 };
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
    this.#maxBytes = options.maxBytes ?? Math.min(DEFAULT_MAX_BYTES, getDiskShare(this.#directory));

    this.#loadExisting();
    this.#timer = this.clock.after(0, () => this.#sweep());
  }

  #loadExisting(): void {
    const files = readdirSync(this.#directory);
    const succeeded = new Set(
      files.flatMap((file) => SUCCESS_MARK.exec(file)?.[1] ?? []).map(Number),
    );
    const found = files.map(parseFileName).filter((part) => part !== null);
    found.sort((a, b) => a.epoch - b.epoch || a.from - b.from);

    for (const { file, epoch, retentionMs, taskId, from } of found) {
      const { size, mtimeMs } = statSync(join(this.#directory, file));
      const entry = this.#entries.get(epoch) ?? this.#add(epoch, retentionMs, taskId);
      entry.pool.bytes += entry.log.addPart(from, size);
      entry.finishedAt =
        this.clock.nowMs() - Math.max(0, this.clock.wallMs() - (mtimeMs as WallTime));
      // Keep the log as unsuccessful, because its attempt may have been lost with the earlier
      // process.
      if (!isRetained(entry) && !succeeded.has(epoch)) this.#markUnsuccessful(epoch);
    }

    for (const epoch of [...succeeded].sort((a, b) => a - b)) {
      const entry = this.#entries.get(epoch);
      if (entry === undefined) this.#setSuccessMark(epoch, false);
      else if (!isRetained(entry)) this.#move(entry, this.#successes);
    }
    for (const { log } of this.#retained.entries) this.#retained.bytes += log.roundUp();
  }

  /** The size of all logs. */
  get bytes(): number {
    return this.#retained.bytes + this.#successes.bytes + this.#others.bytes;
  }

  open({ taskId, epoch, logRetention }: Assignment): StoredLog {
    this.#remove(epoch);
    const entry = this.#add(epoch, Math.max(logRetention, MIN_RETENTION_MS), taskId);
    entry.hasOwnRetention = logRetention > 0;
    this.#running.add(entry);
    return entry.log;
  }

  /**
   * Continues a log that an earlier process has begun, for an adopted attempt. Null if there is
   * none.
   */
  reopen({ taskId, epoch, logRetention }: Assignment): ReopenedStore | null {
    const entry = this.#entries.get(epoch);
    if (entry?.taskId !== taskId || entry.finishedAt === null) return null;

    const writtenAt = this.clock.wallMs() - (this.clock.nowMs() - entry.finishedAt);
    entry.finishedAt = null;
    entry.hasOwnRetention = logRetention > 0;
    // The container may have succeeded, and the earlier process was killed before its report.
    if (entry.pool === this.#successes) {
      this.#move(entry, this.#others);
      this.#setSuccessMark(epoch, false);
    }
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
        reserve: (bytes) => this.#reserve(entry, bytes),
        onError: (action, { message: error }) =>
          this.#logger.log('warn', `the log of a task cannot be ${action}`, {
            taskId,
            epoch,
            error,
          }),
      },
    );

    const pool = isRetained({ retentionMs }) ? this.#retained : this.#others;
    const entry: Entry = {
      epoch,
      log,
      taskId,
      retentionMs,
      hasOwnRetention: false,
      pool,
      finishedAt: null,
    };
    this.#entries.set(epoch, entry);
    pool.entries.add(entry);
    return entry;
  }

  /**
   * Records how the attempt of a log has ended. With `inResult`, the attempt succeeded and its
   * result has the whole log. With `truncated`, it succeeded and its result has only the end of the
   * log.
   */
  markFinished(epoch: number, how: 'inResult' | 'truncated' | 'unsuccessful'): void {
    const entry = this.#entries.get(epoch);
    if (entry === undefined) return;
    entry.finishedAt = this.clock.nowMs();
    this.#running.delete(entry);

    if (isRetained(entry)) {
      // Count whole disk blocks, because nothing else limits the number of tiny retained logs.
      this.#retained.bytes += entry.log.roundUp();
      // The rounding may have taken the store over its limit.
      this.#makeRoom(0);
    } else if (how === 'inResult') {
      this.#remove(epoch);
    } else if (how === 'unsuccessful') {
      this.#markUnsuccessful(epoch);
    } else if (!entry.hasOwnRetention) {
      this.#move(entry, this.#successes);
      this.#setSuccessMark(epoch, true);
    }
  }

  #move(entry: Entry, pool: Pool): void {
    entry.pool.entries.delete(entry);
    entry.pool.bytes -= entry.log.bytes;
    entry.pool = pool;
    pool.entries.add(entry);
    pool.bytes += entry.log.bytes;
  }

  #setSuccessMark(epoch: number, isSet: boolean): void {
    const path = join(this.#directory, `${epoch}.succeeded`);
    try {
      if (isSet) writeFileSync(path, '');
      else rmSync(path, { force: true });
    } catch {
      // Without its mark, the log is kept for a day after a restart. A stray mark does no harm.
    }
  }

  #markUnsuccessful(epoch: number): void {
    this.#unsuccessful.add(epoch);
    const [oldest = epoch] = this.#unsuccessful;
    if (this.#unsuccessful.size > MAX_UNSUCCESSFUL_LOGS) this.#remove(oldest);
  }

  find(taskId: string, epoch: number): StoredLog | null {
    const entry = this.#entries.get(epoch);
    return entry?.taskId === taskId ? entry.log : null;
  }

  /** The number of logs. */
  get size(): number {
    return this.#entries.size;
  }

  list(): StoredLogRef[] {
    return Array.from(this.#entries.values(), (entry) => ({
      taskId: entry.taskId,
      epoch: entry.epoch,
      isRetained: isRetained(entry),
    }));
  }

  /** Deletes a log. Returns false, and keeps the log, if its attempt is still running. */
  removeFinished(epoch: number): boolean {
    if (this.#entries.get(epoch)?.finishedAt === null) return false;
    this.#remove(epoch);
    return true;
  }

  close(): void {
    this.#timer.cancel();
  }

  #reserve(entry: Entry, bytes: number): boolean {
    if (bytes > this.#maxBytes) return false;
    this.#makeRoom(bytes);
    entry.pool.bytes += bytes;
    return true;
  }

  #makeRoom(bytes: number): void {
    while (this.bytes + bytes > this.#maxBytes) this.#freeSome();
  }

  /** Drops the oldest part of one log. The store must not be empty. */
  #freeSome(): void {
    const { epoch, log, pool, finishedAt } = this.#chooseLogToShrink();
    pool.bytes -= log.dropOldest();
    if (log.bytes === 0 && finishedAt !== null) this.#remove(epoch);
  }

  /**
   * A success goes first, unless it has just ended. Then `quorate run` may still be printing it, so
   * it competes like any other log, and only takes the place of a failure.
   *
   * Within a pool, the choice is the largest running log, if it is larger than all finished logs
   * together, and otherwise the oldest finished log.
   *
   * PERF: this does not iterate over the finished logs, of which 1 GiB holds a quarter of a
   * million.
   */
  #chooseLogToShrink(): Entry {
    const [success] = this.#successes.entries;
    if (success?.finishedAt != null && success.finishedAt + MIN_RETENTION_MS <= this.clock.nowMs())
      return success;

    const retainedBytes = this.#retained.bytes;
    const shrinksRetained =
      retainedBytes > this.#maxBytes * RETAINED_SHARE || retainedBytes === this.bytes;
    const pool = shrinksRetained ? this.#retained : this.#others;

    const running = [...this.#running].filter((entry) => entry.pool === pool);
    const [largest] = running.sort((a, b) => b.log.bytes - a.log.bytes);
    const competingBytes = shrinksRetained ? retainedBytes : this.bytes - retainedBytes;
    if (largest !== undefined && largest.log.bytes > competingBytes - sumBytes(running))
      return largest;

    if (success !== undefined && !shrinksRetained) return success;
    return findOldestFinished(pool) as Entry;
  }

  #getKeptMs({ epoch, pool, retentionMs }: Entry): number {
    if (pool === this.#successes) return SUCCESS_RETENTION_MS;
    return this.#unsuccessful.has(epoch) ? UNSUCCESSFUL_RETENTION_MS : retentionMs;
  }

  /** Deletes the logs whose time is over. */
  #sweep(): void {
    const nowMs = this.clock.nowMs();
    for (const [epoch, entry] of this.#entries) {
      const { finishedAt } = entry;
      if (finishedAt !== null && finishedAt + this.#getKeptMs(entry) <= nowMs) this.#remove(epoch);
    }
    this.#timer = this.clock.after(SWEEP_MS, () => this.#sweep());
  }

  #remove(epoch: number): void {
    const entry = this.#entries.get(epoch);
    if (entry === undefined) return;
    this.#entries.delete(epoch);
    this.#unsuccessful.delete(epoch);
    this.#running.delete(entry);
    entry.pool.entries.delete(entry);
    entry.pool.bytes -= entry.log.bytes;
    entry.log.remove();
    if (entry.pool === this.#successes) this.#setSuccessMark(epoch, false);
  }
}

/** Returns null unless the file has the output of a part of a log. */
function parseFileName(file: string) {
  const [, epoch, retentionMs, taskId, from = 0] = NAME.exec(file) ?? [];
  if (taskId === undefined) return null;
  return {
    file,
    epoch: Number(epoch),
    retentionMs: Number(retentionMs),
    taskId: fromFileName(taskId),
    from: Number(from),
  };
}

function findOldestFinished({ entries }: Pool): Entry | undefined {
  for (const entry of entries) {
    if (entry.finishedAt !== null) return entry;
  }
  return undefined;
}

/** A tenth of the disk, in bytes. */
export function getDiskShare(directory: string): number {
  const { blocks, bsize } = statfsSync(directory);
  return Math.floor(blocks * bsize * DEFAULT_DISK_SHARE);
}
