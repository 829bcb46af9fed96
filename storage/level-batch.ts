/**
 * Collects operations for the array form of `batch` in `level`. The array form frees its native
 * copy of the data together with the write. In classic-level 3.0.0, the chained form would keep
 * that copy until a full garbage collection, and V8 does not know how large the copy is.
 */
import type { DeviceBatch } from './device.ts';

export type Operation =
  | { readonly type: 'put'; readonly key: Buffer; readonly value: Buffer }
  | { readonly type: 'del'; readonly key: Buffer };

/**
 * The scratch buffer is large enough for most batches. Only the part of it that has ever been used
 * takes up memory.
 */
const SCRATCH_BYTES = 4 << 20;

/**
 * Returns a function that begins a batch. `write` must copy the values before it returns, because
 * the next batch reuses their memory. `write` may keep the keys without copying them.
 */
export function createBatches(
  write: (operations: Operation[], sync: boolean) => Promise<void>,
): () => DeviceBatch {
  // A batch copies its values into a scratch buffer, and leaves that buffer here for the next
  // batch.
  let spare: Buffer | null = null;
  return () => {
    const operations: Operation[] = [];
    let scratch: Buffer | null = null;
    let usedBytes = 0;

    const copy = (value: Uint8Array): Buffer => {
      if (usedBytes + value.length > SCRATCH_BYTES) return Buffer.from(value);
      if (scratch === null) {
        scratch = spare ?? Buffer.allocUnsafeSlow(SCRATCH_BYTES);
        spare = null;
      }
      scratch.set(value, usedBytes);
      usedBytes += value.length;
      return scratch.subarray(usedBytes - value.length, usedBytes);
    };

    return {
      put(key, value) {
        operations.push({ type: 'put', key: Buffer.from(key), value: copy(value) });
      },
      delete(key) {
        operations.push({ type: 'del', key: Buffer.from(key) });
      },
      write(sync) {
        const written = write(operations, sync);
        spare ??= scratch;
        return written;
      },
    };
  };
}
