import { toBrotli } from '../../shared/payload.ts';
import { findZstdHolders } from '../../shared/payload-holders.ts';
import type { WorkClass, WorkQueue } from '../overload/work-queue.ts';

/**
 * Converts the payloads of a response to Brotli, for a client or worker that has not said that it
 * reads zstd. Those of 0.14.0 can stay connected after an upgrade has finished. Each conversion
 * waits for its turn, as many responses can be ready at once.
 */
export async function replaceZstd(
  response: unknown,
  work: WorkQueue,
  workClass: WorkClass,
): Promise<void> {
  const holders = findZstdHolders(response);
  if (holders.length > 0) await work.resume(workClass);
  for (const holder of holders) holder.payload = toBrotli(holder.payload);
}
