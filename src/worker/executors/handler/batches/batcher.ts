/**
 * Collects the running attempts of batched handlers into batches. The cluster knows nothing about
 * batches: to the cluster, each item is an attempt whose handler has not returned yet.
 *
 * collector.ts decides when a batch is due, and send.ts is then responsible for it. Each item
 * occupies a slot, so the worker's slots bound the memory of all batches together.
 */
import { AsyncResource } from 'node:async_hooks';
import type { Clock } from '../../../../shared/clock.ts';
import type { BatchSettings } from './batched.ts';
import { type Batch, Collector } from './collector.ts';
import { type BatchItem, sendBatch } from './send.ts';

export class Batcher {
  readonly #collector: Collector<BatchSettings, BatchItem>;
  /**
   * Calls begin in the asynchronous context in which the worker was created. Otherwise a call would
   * see the AsyncLocalStorage of whichever item had filled the batch, such as that item's tenant.
   */
  readonly #sendBatch = AsyncResource.bind(sendBatch);

  constructor(clock: Clock) {
    this.#collector = new Collector(clock, (batch) => this.#send(batch));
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

    // The item is idle from now on, which lets a test cluster advance its clock.
    item.owner.onIdleChanged?.(true);
    const batch = this.#collector.add(settings, toBatchKey(item), item, item.owner.timeoutMs);
    item.stopped.addEventListener('abort', () => this.#leaveOut(batch, item));
  }

  /** Sends all open batches now. Items that arrive later will not wait either. */
  drain(): void {
    this.#collector.drain();
  }

  #leaveOut(batch: Batch<BatchSettings, BatchItem>, item: BatchItem): void {
    if (batch.isDue) return;
    this.#collector.remove(batch, item);
    item.reject(item.stopped.reason);
  }

  #send(batch: Batch<BatchSettings, BatchItem>): void {
    this.#collector.close(batch);
    void this.#sendBatch(batch.settings.run, [...batch.items]);
  }
}

/**
 * Only items with the same key share a batch. The secrets are part of the key because the error of
 * a batch is stored with every item, and an item masks only its own secrets.
 */
const toBatchKey = ({ context }: BatchItem): string =>
  JSON.stringify([context.queue, context.group, Object.entries(context.secrets).sort()]);
