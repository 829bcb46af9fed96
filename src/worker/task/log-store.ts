import { mkdirSync, readdirSync, rmSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Clock, Timer } from '../../clock.js';
import type { Logger } from '../../logger.js';
import type { MonotonicTime, WallTime } from '../../model/time.js';
import type { Assignment } from '../../protocol/worker-schemas.js';
import type { OutputShelf } from '../executors/output.js';
import { dataPath, StoredLog, turnsPath } from './stored-log.js';

interface Entry {
  readonly path: string;
  readonly taskId: string;
  readonly keepMs: number;
  bytes: number;
  /** null while the attempt runs. */
  endedMs: MonotonicTime | null;
}

/** How long a log is kept after the end of its attempt if its task did not ask for more. */
const KEEP_MS_MIN = 60_000;
const SWEEP_MS = 60_000;
/** The largest share of the space that one such log can take. */
const UNWANTED_SHARE = 0.5;
/** The default limit is the smaller of these two. */
const DEFAULT_BYTES_MAX = 1 << 30;
const DEFAULT_DISK_SHARE = 0.1;
/** EPOCH-KEEPMS-TASKID */
const NAME = /^(\d+)-(\d+)-(.+)\.log$/;

/** Whether the task asked to keep the log. */
const isWanted = ({ keepMs }: Entry): boolean => keepMs > KEEP_MS_MIN;

/**
 * The logs on this worker's disk. Logs that do not fit in memory are kept until a minute after
 * their end, and others for as long as their task asked. When the space is used up, the oldest logs
 * of ended attempts are deleted. Logs that a task asked to keep are deleted last, and only for
 * another such log. A log that gets no more space keeps its beginning.
 */
export class Shelf implements OutputShelf {
  readonly #folder: string;
  readonly #bytesMax: number;
  readonly #clock: Clock;
  readonly #logger: Logger;
  /** By epoch, oldest first. */
  readonly #entries = new Map<number, Entry>();
  /** The size of all logs. */
  bytes = 0;
  #timer: Timer;

  /**
   * Also finds the logs of earlier processes. With `bytesMax` null the limit is 1 GiB, or a tenth
   * of the disk if that is less. Throws if the folder cannot be used.
   */
  constructor(options: {
    readonly folder: string;
    readonly bytesMax: number | null;
    readonly clock: Clock;
    readonly logger: Logger;
  }) {
    this.#folder = options.folder;
    this.#clock = options.clock;
    this.#logger = options.logger;
    mkdirSync(this.#folder, { recursive: true, mode: 0o700 });
    this.#bytesMax = options.bytesMax ?? defaultBytesMax(this.#folder);
    const found = readdirSync(this.#folder).flatMap((file) => {
      const [, epoch, keepMs, taskId] = NAME.exec(file) ?? [];
      return taskId === undefined ? [] : [{ epoch: Number(epoch), keepMs: Number(keepMs), taskId }];
    });
    for (const { epoch, keepMs, taskId } of found.sort((a, b) => a.epoch - b.epoch)) {
      const path = this.#pathOf(epoch, keepMs, taskId);
      const { size, mtimeMs } = statSync(dataPath(path));
      const ageMs = Math.max(0, this.#clock.wallMs() - (mtimeMs as WallTime));
      this.#entries.set(epoch, {
        path,
        taskId,
        keepMs,
        bytes: size,
        endedMs: this.#clock.nowMs() - ageMs,
      });
      this.bytes += size;
    }
    this.#timer = this.#clock.after(0, () => this.#sweep());
  }

  open({ taskId, epoch, keepLog }: Assignment): StoredLog {
    const keepMs = Math.max(keepLog, KEEP_MS_MIN);
    const entry: Entry = {
      path: this.#pathOf(epoch, keepMs, taskId),
      taskId,
      keepMs,
      bytes: 0,
      endedMs: null,
    };
    this.#entries.set(epoch, entry);
    const log = (text: string, more: object = {}): void =>
      this.#logger.log('warn', text, { taskId, epoch, ...more });
    return new StoredLog(
      entry.path,
      (bytes) => {
        const wanted = isWanted(entry);
        const isTooLong = !wanted && entry.bytes + bytes > this.#bytesMax * UNWANTED_SHARE;
        if (isTooLong || !(this.#fits(bytes) || this.#makeRoom(bytes, wanted))) {
          log(
            `the log of a task is cut off: the logs on this worker have reached their limit of ${this.#bytesMax} bytes`,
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

  ended(epoch: number): void {
    const entry = this.#entries.get(epoch);
    if (entry !== undefined) entry.endedMs = this.#clock.nowMs();
  }

  /** Returns the path of the log for readStored(), or null if there is none. */
  find(taskId: string, epoch: number): string | null {
    const entry = this.#entries.get(epoch);
    return entry?.taskId === taskId ? entry.path : null;
  }

  close(): void {
    this.#timer.cancel();
  }

  #pathOf(epoch: number, keepMs: number, taskId: string): string {
    return join(this.#folder, `${epoch}-${keepMs}-${taskId}`);
  }

  #makeRoom(bytes: number, wanted: boolean): boolean {
    const older = [...this.#entries].filter(([, { endedMs }]) => endedMs !== null);
    const leaving = [
      ...older.filter(([, entry]) => !isWanted(entry)),
      ...(wanted ? older.filter(([, entry]) => isWanted(entry)) : []),
    ];
    for (const [epoch] of leaving) {
      if (this.#fits(bytes)) break;
      this.#remove(epoch);
    }
    return this.#fits(bytes);
  }

  #fits(bytes: number): boolean {
    return this.bytes + bytes <= this.#bytesMax;
  }

  /** Deletes the logs whose time is over. */
  #sweep(): void {
    const nowMs = this.#clock.nowMs();
    for (const [epoch, { endedMs, keepMs }] of this.#entries)
      if (endedMs !== null && endedMs + keepMs <= nowMs) this.#remove(epoch);
    this.#timer = this.#clock.after(SWEEP_MS, () => this.#sweep());
  }

  #remove(epoch: number): void {
    const entry = this.#entries.get(epoch);
    if (entry === undefined) return;
    this.#entries.delete(epoch);
    this.bytes -= entry.bytes;
    // The data file last: if the process crashes in between, the next one finds the log by it.
    for (const path of [turnsPath(entry.path), dataPath(entry.path)]) rmSync(path, { force: true });
  }
}

function defaultBytesMax(folder: string): number {
  const { blocks, bsize } = statfsSync(folder);
  return Math.min(DEFAULT_BYTES_MAX, Math.floor(blocks * bsize * DEFAULT_DISK_SHARE));
}
