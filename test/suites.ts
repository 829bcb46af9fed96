import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from './support/package-root.js';

/**
 * Where a test file runs. `quick` is `make test`; the others are parts of `make check`: `e2e`,
 * `slow-cases`, and for `long` either a part of its own or `long-tests`.
 */
export type Suite = 'quick' | 'slow' | 'e2e' | 'long';

/** The suite that a compiled file's suffix or folder selects, or null if the file is no test. */
function getSuite(path: string): Suite | null {
  if (path.endsWith('.long.js')) return 'long';
  if (path.endsWith('.slow.test.js')) return 'slow';
  if (!path.endsWith('.test.js')) return null;
  return path.startsWith('test/e2e/') ? 'e2e' : 'quick';
}

/** The compiled files of a suite, sorted, and relative to dist/. */
export function listTests(suite: Suite): string[] {
  return readdirSync(join(packageRoot(), 'dist/test'), { recursive: true, encoding: 'utf8' })
    .map((name) => `test/${name}`)
    .filter((path) => getSuite(path) === suite)
    .sort();
}
