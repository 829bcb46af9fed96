import type { Clock } from '../../shared/clock.ts';
import { IdleDumpError } from './dump-errors.ts';

/**
 * Yields the chunks of a dump, and throws an IdleDumpError if the next chunk takes longer than
 * `timeoutMs`. The timer runs only while the reader asks for a chunk, so a slow store does not
 * count. After a timeout, the caller must kill the dump's command.
 */
export async function* withIdleTimeout(
  dump: AsyncIterable<Uint8Array>,
  clock: Clock,
  timeoutMs: number,
): AsyncIterable<Uint8Array> {
  const chunks = dump[Symbol.asyncIterator]();
  const readChunk = () =>
    new Promise<IteratorResult<Uint8Array>>((resolve, reject) => {
      const timer = clock.after(timeoutMs, () => reject(new IdleDumpError(timeoutMs)));
      chunks
        .next()
        .finally(() => timer.cancel())
        .then(resolve, reject);
    });

  try {
    for (let next = await readChunk(); !next.done; next = await readChunk()) yield next.value;
  } finally {
    // This is not awaited, because a dump that hangs returns only after its command was killed.
    chunks.return?.().catch(() => {});
  }
}
