/**
 * Decides which items share a batch, and when the batch is *due*: when it is full, when its wait is
 * over, or when the worker begins to close.
 *
 * A batch is *open* while it takes items, which is until it is full or its owner closes it.
 * batcher.ts closes a batch as soon as it is due. ../processes/batches.ts first waits for a process.
 */

import type { Clock, Timer } from '../../../../shared/clock.ts';

export interface BatchLimits {
  readonly size: number;
  readonly waitMs: number;
}

export interface Batch<Settings, Item> {
  readonly key: string;
  readonly settings: Settings;
  readonly items: Set<Item>;
  isDue: boolean;
  dueAt: number;
  timer: Timer | null;
}

export class Collector<Settings extends BatchLimits, Item> {
  readonly #clock: Clock;
  /** Called once for each batch, unless all items leave before the batch is due. */
  readonly #onDue: (batch: Batch<Settings, Item>) => void;
  /** The open batches of each batched handler, by key. */
  readonly #open = new Map<Settings, Map<string, Batch<Settings, Item>>>();
  #isDraining = false;

  constructor(clock: Clock, onDue: (batch: Batch<Settings, Item>) => void) {
    this.#clock = clock;
    this.#onDue = onDue;
  }

  /** Adds an item to the open batch with these settings and this key. `timeoutMs` is 0 for none. */
  add(settings: Settings, key: string, item: Item, timeoutMs: number): Batch<Settings, Item> {
    const batch = this.#findOrOpen(settings, key);
    batch.items.add(item);

    if (batch.items.size >= settings.size) {
      this.close(batch);
      this.#makeDue(batch);
    } else {
      this.#makeDueWithin(batch, this.#getWaitMs(settings, timeoutMs));
    }
    return batch;
  }

  remove(batch: Batch<Settings, Item>, item: Item): void {
    batch.items.delete(item);
    if (batch.items.size === 0) this.close(batch);
  }

  /** Later items with the same key will open a new batch. */
  close(batch: Batch<Settings, Item>): void {
    batch.timer?.cancel();

    const batches = this.#open.get(batch.settings);
    if (batches?.get(batch.key) !== batch) return;
    batches.delete(batch.key);
    if (batches.size === 0) this.#open.delete(batch.settings);
  }

  /** Makes all open batches due now. Items that arrive later will not wait either. */
  drain(): void {
    this.#isDraining = true;
    for (const batches of this.#open.values()) {
      for (const batch of batches.values()) this.#makeDue(batch);
    }
  }

  #findOrOpen(settings: Settings, key: string): Batch<Settings, Item> {
    const batches = this.#open.getOrInsertComputed(settings, () => new Map());
    return batches.getOrInsertComputed(key, () => {
      const dueAt = Number.POSITIVE_INFINITY;
      return { key, settings, items: new Set<Item>(), isDue: false, dueAt, timer: null };
    });
  }

  #getWaitMs({ waitMs }: Settings, timeoutMs: number): number {
    if (this.#isDraining) return 0;

    // If a task's timeout is shorter than the wait, the task could otherwise use up all of its
    // attempts without ever being passed to `run`.
    return timeoutMs > 0 ? Math.min(waitMs, timeoutMs / 2) : waitMs;
  }

  #makeDueWithin(batch: Batch<Settings, Item>, waitMs: number): void {
    const dueAt = this.#clock.nowMs() + waitMs;
    if (batch.isDue || dueAt >= batch.dueAt) return;

    batch.dueAt = dueAt;
    batch.timer?.cancel();
    batch.timer = this.#clock.after(waitMs, () => this.#makeDue(batch));
  }

  #makeDue(batch: Batch<Settings, Item>): void {
    if (batch.isDue) return;
    batch.isDue = true;
    this.#onDue(batch);
  }
}
