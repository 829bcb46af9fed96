/**
 * Keeps the temporary (scratch) directories of programs from filling the disk. The watch polls the
 * free space, which is cheap. Only when that falls below a reserve does it measure the directories,
 * and then it evicts (kills) the program with the largest directory
 * (docs/decisions/tasks.md#the-worker).
 */
import { execFile } from 'node:child_process';
import { statfs } from 'node:fs/promises';
import { dirname } from 'node:path';
import type { Clock, Timer } from '../../../shared/clock.ts';

const MEBI = 1 << 20;
const MIN_CHECK_MS = 50;
const MAX_CHECK_MS = 5000;
/** The next check comes before a program that writes this fast has reached the reserve. */
const MAX_BYTES_PER_MS = 4 * MEBI;
/** The pause after a measurement that evicted nothing, in multiples of the time that it took. */
const PAUSE_FACTOR = 4;

/**
 * How many bytes programs must leave free on a disk of this size. With this much left, a manager
 * only warns. It begins to refuse tasks at half of the reserve, or less.
 */
const getReserve = (sizeBytes: number): number =>
  Math.min(Math.max(sizeBytes / 20, 256 * MEBI), 2048 * MEBI, sizeBytes / 4);

/** Kills a program. */
type Evict = (reason: string) => void;

export class ScratchWatch {
  readonly #clock: Clock;
  readonly #byPath = new Map<string, Evict>();
  /** Evicted directories whose space is not free yet. */
  readonly #evictedBytes = new Map<string, number>();
  #timer: Timer | null = null;
  /** The free space when the directories were last measured. Infinite while there is enough. */
  #lastFreeBytes = Number.POSITIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** All paths must have the same parent. */
  add(path: string, evict: Evict): void {
    this.#byPath.set(path, evict);
    if (this.#timer === null) this.#schedule(dirname(path), MIN_CHECK_MS);
  }

  /** Call it when the program has ended. `removed` resolves when its directory is gone. */
  delete(path: string, removed: Promise<void>): void {
    void removed.then(() => this.#evictedBytes.delete(path));
    this.#byPath.delete(path);
    if (this.#byPath.size > 0) return;
    this.#timer?.cancel();
    this.#timer = null;
  }

  #schedule(parent: string, delayMs: number): void {
    const timer = this.#clock.after(delayMs, async () => {
      const nextMs = await this.#check(parent).catch(() => MAX_CHECK_MS);
      if (this.#timer === timer) this.#schedule(parent, Math.max(MIN_CHECK_MS, nextMs));
    });
    this.#timer = timer;
  }

  /** Evicts a program if space is short. Returns the time until the next check. */
  async #check(parent: string): Promise<number> {
    const evictedBytes = sum(this.#evictedBytes.values());
    const { bsize, blocks, bavail } = await statfs(parent);
    const isSizeUnknown = blocks === 0;
    if (isSizeUnknown) return MAX_CHECK_MS;

    const freeBytes = bavail * bsize + evictedBytes;
    const reserveBytes = getReserve(blocks * bsize);
    const spareBytes = freeBytes - reserveBytes;
    if (spareBytes >= 0) {
      this.#lastFreeBytes = Number.POSITIVE_INFINITY;
      return Math.min(MAX_CHECK_MS, spareBytes / MAX_BYTES_PER_MS);
    }

    const paths = [...this.#byPath.keys()].filter((path) => !this.#evictedBytes.has(path));
    const isUnchanged = Math.abs(this.#lastFreeBytes - freeBytes) < MEBI;
    if (paths.length === 0 || isUnchanged) return MIN_CHECK_MS;
    this.#lastFreeBytes = freeBytes;

    const startedAt = this.#clock.nowMs();
    const sizes = await measure(paths);
    // If the scratch directories hold little, something else has filled the disk. Evict nothing,
    // because one of the programs may be cleaning up.
    if (sum(sizes.values()) <= Math.max(freeBytes, reserveBytes / 4))
      return Math.min(MAX_CHECK_MS, PAUSE_FACTOR * (this.#clock.nowMs() - startedAt));

    this.#evictLargest(sizes, freeBytes, parent);
    return MIN_CHECK_MS;
  }

  #evictLargest(sizes: Map<string, number>, freeBytes: number, parent: string): void {
    const [path, bytes] = findLargest(sizes);
    const evict = this.#byPath.get(path);
    // The program may have ended while the directories were measured.
    if (evict === undefined) return;
    this.#evictedBytes.set(path, bytes);
    evict(
      `its scratch directory took ${toMiB(bytes)} MiB, and left only ${toMiB(freeBytes)} MiB free in ${parent}`,
    );
  }
}

const sum = (values: Iterable<number>): number => [...values].reduce((a, b) => a + b, 0);
const findLargest = (sizes: Map<string, number>): [path: string, bytes: number] =>
  [...sizes].reduce((largest, entry) => (entry[1] > largest[1] ? entry : largest));
const toMiB = (bytes: number): number => Math.round(bytes / MEBI);

/** Bytes by path. du follows no link, and still prints a total if files vanish meanwhile. */
function measure(paths: readonly string[]): Promise<Map<string, number>> {
  return new Promise((resolve) =>
    execFile('du', ['-skx', ...paths], { timeout: 60_000 }, (_error, stdout) => {
      const lines = [...stdout.matchAll(/^(\d+)\t(.*)$/gm)];
      resolve(new Map(lines.map(([, size, path]) => [path as string, Number(size) * 1024])));
    }),
  );
}
