/**
 * Each item occupies a slot while it waits, so the worker's settings limit the size of a batch. The
 * messages of the errors here continue the words "the handler module".
 */
import type { Logger } from '../../../../shared/logger.ts';
import type { HandlerInfo } from '../describe.ts';

const SLOTS_PER_THREAD = 1;

/** Throws if a handler of a thread has batches of more than one item. */
export function refuseBatchesInThreads(info: HandlerInfo): void {
  const [first] = listShortBatches(info, SLOTS_PER_THREAD);
  if (first !== undefined)
    throw new Error(
      `has the batched handler '${first.handler}', whose batches cannot form in threads, because a thread runs one task at a time: run this handler without threads`,
    );
}

/** Throws if a batched handler could never hold two items at once. */
export function refuseBatchesOfOne(info: HandlerInfo, slots: number): void {
  for (const { handler, size, maxItems } of listShortBatches(info, slots)) {
    if (maxItems === 1)
      throw new Error(
        `has the batched handler '${handler}', whose batches cannot form, because this worker would hold only one item at a time: raise the worker's slots and the handler's concurrency to at least ${size}`,
      );
  }
}

export function warnOfShortBatches(info: HandlerInfo, slots: number, logger: Logger): void {
  for (const fields of listShortBatches(info, slots))
    logger.log(
      'warn',
      "a handler's batches can never be full, so every batch will wait: raise the worker's slots and the handler's concurrency to at least the size of a batch",
      fields,
    );
}

/** Lists the handlers whose batches can never be full, because the worker holds too few items. */
function listShortBatches({ batchSizes = {}, concurrency }: HandlerInfo, slots: number) {
  return Object.entries(batchSizes)
    .map(([handler, size]) => {
      const maxItems = Math.min(slots, concurrency[handler] ?? slots);
      return { handler, size, maxItems };
    })
    .filter(({ size, maxItems }) => maxItems < size);
}
