/*
 * A file that only occupies space on the data directory's disk. When space runs out, half of this
 * reserve is released, so that the database can still write and compact. The other half lets the
 * manager start again after a failed write.
 */
import { execFile } from 'node:child_process';
import { readdir, stat, statfs, truncate, unlink } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Compactor } from '../../../storage/compactor.ts';
import { DATABASE, RESERVE } from '../../../storage/directory.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import {
  type DiskLevel,
  type DiskSpace,
  getDiskThresholds,
  isAtLeast,
  reserveBytes,
} from './disk-space.ts';

/** The reserve file is created after this delay, so that short-lived managers never write one. */
const RESERVE_AFTER_MS = 10_000;

/** Deletes the reserve file if the disk is out of space, because opening the database writes. */
export async function releaseReserveForStartup(directory: string): Promise<void> {
  try {
    const { bavail, blocks, bsize } = await statfs(directory);
    if (bavail * bsize < getDiskThresholds(blocks * bsize).full)
      await unlink(join(directory, RESERVE));
  } catch {
    // There is no reserve, or opening the directory will report the problem.
  }
}

export class ReserveFile {
  /** The released part of the reserve. Not counted as free space, as it is taken back later. */
  releasedBytes = 0;
  /** The largest size that the reserve file has had. It does not shrink with the data. */
  #peakBytes = 0;
  /** The reserve file does not grow before this time. */
  #growAt: number;
  readonly #directory: string;
  readonly #path: string;
  readonly #maxReserveBytes: number;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #compactor: Pick<Compactor, 'totalBytes'>;

  constructor(
    directory: string,
    maxReserveBytes: number,
    clock: Clock,
    logger: Logger,
    compactor: Pick<Compactor, 'totalBytes'>,
  ) {
    this.#directory = directory;
    this.#path = join(directory, RESERVE);
    this.#maxReserveBytes = maxReserveBytes;
    this.#clock = clock;
    this.#logger = logger;
    this.#compactor = compactor;
    this.#growAt = clock.nowMs() + RESERVE_AFTER_MS;
  }

  async adjust(level: DiskLevel, space: DiskSpace): Promise<void> {
    const fileBytes = await getFileBytes(this.#path);
    this.#peakBytes = Math.max(this.#peakBytes, fileBytes);
    const keptBytes = Math.floor(this.#peakBytes / 2);
    if (isAtLeast(level, 'out') && fileBytes > keptBytes) await this.#release(fileBytes, keptBytes);
    else if (this.#clock.nowMs() >= this.#growAt) await this.#grow(space, fileBytes);
  }

  async #release(fileBytes: number, keptBytes: number): Promise<void> {
    await truncate(this.#path, keptBytes);
    this.releasedBytes = fileBytes - keptBytes;
    this.#logger.log(
      'warn',
      `${this.releasedBytes} bytes of the reserve file were released, so that the database can still write: free space on this disk`,
      { file: this.#path },
    );
  }

  /** `fallocate` reserves the blocks without writing them. */
  async #grow({ freeBytes, sizeBytes }: DiskSpace, fileBytes: number): Promise<void> {
    const { low } = getDiskThresholds(sizeBytes);
    // Nothing may delay the next check of a disk that is filling up.
    if (freeBytes < low) return;

    const dataBytes = this.#compactor.totalBytes() + (await this.#getLogBytes());
    const neededBytes = reserveBytes(dataBytes, sizeBytes, this.#maxReserveBytes);
    const bytes = Math.max(neededBytes, this.#peakBytes);
    // The reserve may take at most half of the free space above the level `low`.
    if (fileBytes >= bytes || freeBytes < 2 * bytes + low) return;

    try {
      await promisify(execFile)('fallocate', ['--length', String(bytes), this.#path]);
      this.releasedBytes = 0;
    } catch (error) {
      if (fileBytes > 0) {
        // The file system supports a reserve file, since there is one, so try again later.
        this.#growAt = this.#clock.nowMs() + RESERVE_AFTER_MS;
        await truncate(this.#path, fileBytes).catch(() => {});
      } else {
        // Even the first allocation has failed, so give up on a reserve file.
        this.#growAt = Number.POSITIVE_INFINITY;
        await unlink(this.#path).catch(() => {});
      }
      this.#logger.log(
        'info',
        `no reserve file of ${bytes} bytes can be kept on the disk of ${this.#directory}: ${(error as Error).message.trim()}`,
      );
    }
  }

  /** The size of LevelDB's log, which has the writes that are in no table yet. */
  async #getLogBytes(): Promise<number> {
    const folder = join(this.#directory, DATABASE);
    let sum = 0;
    for (const name of await readdir(folder).catch(() => [])) {
      if (name.endsWith('.log')) sum += await getFileBytes(join(folder, name));
    }
    return sum;
  }
}

/** 0 for a missing file: LevelDB may have deleted it meanwhile. */
export const getFileBytes = (path: string): Promise<number> =>
  stat(path).then(
    ({ size }) => size,
    () => 0,
  );
