/** How fast the disk is on which the benchmarks keep their data. */
import { appendFileSync, closeSync, fdatasyncSync, mkdtempDisposableSync, openSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const SYNCS = 200;
const BLOCK = Buffer.alloc(4096, 1);

/** Appends to a file and syncs it, as a log does. Returns the milliseconds of each sync. */
export function timeSyncs(): number[] {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'quorate-syncs-'));
  const file = openSync(join(folder.path, 'log'), 'a');

  try {
    return Array.from({ length: SYNCS }, () => {
      appendFileSync(file, BLOCK);
      const startedAt = performance.now();
      fdatasyncSync(file);
      return performance.now() - startedAt;
    });
  } finally {
    closeSync(file);
  }
}
