/**
 * Collects the running attempts of batched handlers into batches. The cluster knows nothing about
 * batches: to the cluster, each item is an attempt whose handler has not returned yet.
 *
 * A batch is *open* while it collects items. It is sent when it is full, when its wait is over, or
 * when the worker begins to close. From then on, send.ts is responsible for the items. Each item
 * occupies a slot, so the worker's slots bound the memory of all batches together.
 */
import { AsyncResource } from 'node:async_hooks';
import type { Clock, Timer } from '../../../../shared/clock.js';
import type { BatchSettings } from './batched.js';
import { type BatchItem, sendBatch } from './send.js';

interface OpenBatch {
  readonly key: string;
  readonly settings: BatchSettings;
  readonly items: Set<BatchItem>;
  dueAt: number;
  timer: Timer | null;
}

export class Batcher {
  readonly #clock: Clock;
  /** The open batches of each batched handler, by the result of `toBatchKey`. */
  readonly #open = new Map<BatchSettings, Map<string, OpenBatch>>();
  /**
   * Calls begin in the asynchronous context in which the worker was created. Otherwise a call would
   * see the AsyncLocalStorage of whichever item had filled the batch, such as that item's tenant.
   */
  readonly #sendBatch = AsyncResource.bind(sendBatch);
  #isDraining = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Adds an item to its batch. The outcome arrives through the item's `resolve` or `reject`. */
  add(settings: BatchSettings, item: BatchItem): void {
    if (item.stopped.aborted) {
      item.reject(item.stopped.reason);
      return;
    }

    if (item.runsAlone) {
      void this.#sendBatch(settings.run, [item]);
      return;
    }

    const batch = this.#findOrOpen(settings, toBatchKey(item));
    batch.items.add(item);
    item.stopped.addEventListener('abort', () => this.#leaveOut(batch, item));
    // The item is idle from now on, which lets a test cluster advance its clock.
    item.owner.onIdleChanged?.(true);

    if (batch.items.size >= settings.size) this.#send(batch);
    else this.#sendWithin(batch, this.#getWaitMs(settings, item));
  }

  /** Sends all open batches now. Items that arrive later will not wait either. */
  drain(): void {
    this.#isDraining = true;
    for (const batches of this.#open.values()) {
      for (const batch of batches.values()) this.#send(batch);
    }
  }

  #findOrOpen(settings: BatchSettings, key: string): OpenBatch {
    const batches = this.#open.get(settings) ?? new Map<string, OpenBatch>();
    this.#open.set(settings, batches);

    let batch = batches.get(key);
    if (batch === undefined) {
      batch = { key, settings, items: new Set(), dueAt: Number.POSITIVE_INFINITY, timer: null };
      batches.set(key, batch);
    }
    return batch;
  }

  #getWaitMs({ waitMs }: BatchSettings, { owner }: BatchItem): number {
    if (this.#isDraining) return 0;

    // If a task's timeout is shorter than the wait, the task could otherwise use up all of its
    // attempts without ever being passed to `run`.
    const hasTimeout = owner.timeoutMs > 0;
    return hasTimeout ? Math.min(waitMs, owner.timeoutMs / 2) : waitMs;
  }

  #sendWithin(batch: OpenBatch, waitMs: number): void {
    const dueAt = this.#clock.nowMs() + waitMs;
    if (dueAt >= batch.dueAt) return;

    batch.dueAt = dueAt;
    batch.timer?.cancel();
    batch.timer = this.#clock.after(waitMs, () => this.#send(batch));
  }

  #leaveOut(batch: OpenBatch, item: BatchItem): void {
    const wasWaiting = batch.items.delete(item);
    if (!wasWaiting) return;

    item.reject(item.stopped.reason);
    if (batch.items.size === 0) this.#close(batch);
  }

  #send(batch: OpenBatch): void {
    const items = [...batch.items];
    this.#close(batch);
    void this.#sendBatch(batch.settings.run, items);
  }

  #close(batch: OpenBatch): void {
    batch.timer?.cancel();
    batch.items.clear();

    const batches = this.#open.get(batch.settings);
    batches?.delete(batch.key);
    if (batches?.size === 0) this.#open.delete(batch.settings);
  }
}

/**
 * Only items with the same key share a batch. The secrets are part of the key because the error of
 * a batch is stored with every item, and an item masks only its own secrets.
 */
const toBatchKey = ({ context }: BatchItem): string =>
  JSON.stringify([context.queue, context.group, Object.entries(context.secrets).sort()]);
