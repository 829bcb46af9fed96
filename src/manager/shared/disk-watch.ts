import { readdir, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import type { Compactor } from '../../../storage/compactor.ts';
import { RESERVE, VOLUMES } from '../../../storage/directory.ts';
import { atNextPeriod, type Clock, type Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import {
  type DiskLevel,
  type DiskSpace,
  getDiskLevel,
  getDiskThresholds,
  isAtLeast,
} from './disk-space.ts';
import { getFileBytes, ReserveFile } from './reserve-file.ts';

const CHECK_INTERVAL_MS = 1000;
/** The interval between checks if the disk would take several such intervals to fill up. */
const LONG_INTERVAL_MS = 4000;
/**
 * We assume that nothing fills a disk faster than this, not even an incoming snapshot. The next
 * check comes before the disk could be full at this rate.
 */
const MAX_BYTES_PER_MS = 1 << 20;
const MIN_CHECK_INTERVAL_MS = 20;
/** Compactions make the level swing, so an improvement is logged only after this long. */
const LEVEL_HOLD_MS = 5000;
/** Space is reclaimed below this share of free disk, before the alert fires. */
const RECLAIM_BELOW = 0.2;
/** Space is also reclaimed when the database takes more than this share of the disk. */
const RECLAIM_ABOVE = 0.1;
/** While space is ample, the pause after a compaction is this multiple of its duration. */
const RECLAIM_PAUSE_FACTOR = 10;
const MAX_RECLAIM_PAUSE_MS = 20_000;

/** The database on the watched disk. */
export interface WatchedData {
  /** Roughly the bytes that will be written if all unfinished tasks finish. */
  backlogBytes(): number;
  /** Whether there are other managers, which could send this one a snapshot. */
  hasPeers(): boolean;
  readonly compactor: Pick<Compactor, 'run' | 'pendingBytes' | 'totalBytes'>;
}

/**
 * Watches the free space of the data directory's disk. After each measurement, it adjusts the
 * reserve file, and compacts the database if that is due.
 */
export class DiskWatch {
  /** Null if the free space could not be read. */
  space: DiskSpace | null = null;
  readonly #directory: string;
  readonly #reserve: ReserveFile;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #timer: Timer | null = null;
  #closed = false;
  #worstRecentLevel: DiskLevel = 'ample';
  #worstLevelSeenAt = 0;
  readonly #data: WatchedData;
  #reclaiming = false;
  /** While space is ample, no compaction starts before this time. */
  #reclaimPausedUntil = 0;
  /** When the last compaction began. Even on a full disk, at most one begins per second. */
  #lastReclaimAt = Number.NEGATIVE_INFINITY;

  constructor(
    directory: string,
    maxReserveBytes: number,
    clock: Clock,
    logger: Logger,
    data: WatchedData,
  ) {
    this.#data = data;
    this.#directory = directory;
    this.#clock = clock;
    this.#logger = logger;
    this.#reserve = new ReserveFile(directory, maxReserveBytes, clock, logger, data.compactor);
  }

  async start(): Promise<void> {
    await this.#check();
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }

  /** The size of the data directory in bytes, without the reserve and an agent's volumes. */
  usedBytes(): Promise<number> {
    return getTreeSize(this.#directory, [RESERVE, VOLUMES]);
  }

  async #check(): Promise<void> {
    try {
      const { bavail, blocks, bsize } = await statfs(this.#directory);
      const availableBytes = bavail * bsize;
      const releasedBytes = Math.min(availableBytes, this.#reserve.releasedBytes);
      this.space = {
        freeBytes: availableBytes - releasedBytes,
        releasedBytes,
        sizeBytes: blocks * bsize,
        backlogBytes: this.#data.backlogBytes(),
        compactionBytes: this.#data.compactor.pendingBytes(),
        snapshotBytes: this.#data.hasPeers() ? this.#data.compactor.totalBytes() : 0,
      };

      const level = getDiskLevel(this.space);
      this.#recordLevel(level, this.space);
      await this.#reserve.adjust(level, this.space);

      // Compact only with some space left, because running out during a compaction ends the
      // process.
      if (availableBytes > getDiskThresholds(this.space.sizeBytes).out / 4)
        void this.#reclaimIfDue(this.space);
    } catch (error) {
      this.space = null;
      this.#logger.log(
        'warn',
        `the free space on the disk of ${this.#directory} cannot be read: ${(error as Error).message}`,
      );
    }

    this.#scheduleCheck();
  }

  #scheduleCheck(): void {
    const fillMs =
      this.space === null ? CHECK_INTERVAL_MS : this.space.freeBytes / MAX_BYTES_PER_MS;
    const intervalMs = fillMs > 4 * LONG_INTERVAL_MS ? LONG_INTERVAL_MS : CHECK_INTERVAL_MS;
    const delayMs = Math.max(MIN_CHECK_INTERVAL_MS, Math.min(intervalMs, fillMs));
    if (!this.#closed) this.#timer = atNextPeriod(this.#clock, delayMs, () => void this.#check());
  }

  /** Compacts the database if that is due, which frees the space of deleted records. */
  async #reclaimIfDue({ freeBytes, sizeBytes }: DiskSpace): Promise<void> {
    const startedAt = this.#clock.nowMs();
    const worthwhile =
      freeBytes < RECLAIM_BELOW * sizeBytes ||
      this.#data.compactor.totalBytes() > RECLAIM_ABOVE * sizeBytes;
    const due =
      this.#worstRecentLevel !== 'ample' || (worthwhile && startedAt >= this.#reclaimPausedUntil);
    if (!due || this.#reclaiming || this.#closed) return;
    if (startedAt < this.#lastReclaimAt + CHECK_INTERVAL_MS) return;

    this.#lastReclaimAt = startedAt;
    this.#reclaiming = true;
    await this.#data.compactor
      .run()
      .catch((error: Error) =>
        this.#logger.log(
          'warn',
          `the database in ${this.#directory} cannot be compacted: ${error.message}`,
        ),
      );
    this.#reclaiming = false;
    this.#reclaimPausedUntil =
      this.#clock.nowMs() +
      Math.min(MAX_RECLAIM_PAUSE_MS, RECLAIM_PAUSE_FACTOR * (this.#clock.nowMs() - startedAt));
  }

  #recordLevel(level: DiskLevel, space: DiskSpace): void {
    const hasImproved = !isAtLeast(level, this.#worstRecentLevel);
    if (hasImproved && this.#clock.nowMs() <= this.#worstLevelSeenAt + LEVEL_HOLD_MS) return;

    if (level !== this.#worstRecentLevel)
      this.#logger.log(
        level === 'ample' ? 'info' : 'warn',
        `the disk of ${this.#directory} has ${LEVEL_TEXT[level]}`,
        { ...space },
      );
    this.#worstRecentLevel = level;
    this.#worstLevelSeenAt = this.#clock.nowMs();
  }
}

/** Skips directories that have disappeared meanwhile or cannot be read, such as lost+found. */
async function getTreeSize(directory: string, excluded: readonly string[] = []): Promise<number> {
  let sum = 0;
  for (const entry of await readdir(directory, { withFileTypes: true }).catch(() => [])) {
    if (excluded.includes(entry.name)) continue;
    const path = join(directory, entry.name);
    if (entry.isDirectory()) sum += await getTreeSize(path);
    else if (entry.isFile()) sum += await getFileBytes(path);
  }
  return sum;
}

const LEVEL_TEXT: Record<DiskLevel, string> = {
  ample: 'enough free space again',
  low: 'little free space',
  short: 'very little free space. If this is so on most managers, the cluster takes no new tasks',
  out: 'almost no free space. If this is so on most managers, the cluster starts no tasks',
  full: 'no free space. This manager stops following the leader, unless the quorum needs it',
};
