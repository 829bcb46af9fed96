import type { MonotonicTime } from '../../model/time.js';
import type { BulkProgress } from '../../protocol/schemas/tasks.js';

/** A cancel or retry by filter, between two of its calls. */
export interface OpenChange {
  /** How many tasks it holds in memory. */
  readonly size: number;
  /** Whether a slice waits to be proposed again. Otherwise it cannot continue after an error. */
  readonly hasSlice: boolean;
  advance(isDryRun: boolean): Promise<BulkProgress>;
}

const MAX_IDLE_MS = 60_000;
/** The limit of all changes together. Only the one that was used last may exceed it. */
const MAX_HELD_TASKS = 1_000_000;
/** What a change counts for at least, since its request can have this many ids. */
const MIN_SIZE = 10_000;

/** Saves the searches of bulk changes. A change that is dropped is rebuilt from its cursor. */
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
