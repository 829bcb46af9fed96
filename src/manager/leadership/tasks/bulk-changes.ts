import type { MonotonicTime } from '../../../model/time.ts';
import type { BulkProgress } from '../../../protocol/schemas/task-changes.ts';

/** A change by filter that is in progress, such as a cancel. Such a change takes several API calls. */
export interface OpenChange {
  /** How many tasks the change holds in memory. */
  readonly size: number;
  /**
   * A change proposes its tasks in parts, called *slices*. This says whether a slice is waiting to
   * be proposed again. Without such a slice, the change cannot continue after an error.
   */
  readonly hasSlice: boolean;
  advance(isDryRun: boolean): Promise<BulkProgress>;
}

const MAX_IDLE_MS = 60_000;
/** The limit for all changes together. Only the most recently used change may exceed it. */
const MAX_HELD_TASKS = 1_000_000;
/** Each change counts as at least this many tasks, since its request can have this many ids. */
const MIN_SIZE = 10_000;

/**
 * Caches bulk changes between calls, so that each call does not have to search for the tasks again.
 * A change that was evicted is rebuilt from its cursor.
 */
export class BulkChanges {
  /** The least recently used comes first. */
  readonly #open = new Map<string, { change: OpenChange; usedAt: MonotonicTime }>();

  getOrCreate(key: string, nowMs: MonotonicTime, create: () => OpenChange): OpenChange {
    const change = this.#open.get(key)?.change ?? create();
    this.#open.delete(key);
    this.#open.set(key, { change, usedAt: nowMs });
    this.evict(nowMs);
    return change;
  }

  delete(key: string): void {
    this.#open.delete(key);
  }

  evict(nowMs: MonotonicTime): void {
    let held = 0;
    for (const { change } of this.#open.values()) held += Math.max(MIN_SIZE, change.size);

    for (const [key, { change, usedAt }] of this.#open) {
      const fits = held <= MAX_HELD_TASKS || this.#open.size === 1;
      if (fits && nowMs - usedAt < MAX_IDLE_MS) return;
      held -= Math.max(MIN_SIZE, change.size);
      this.#open.delete(key);
    }
  }
}
