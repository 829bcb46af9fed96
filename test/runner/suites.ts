import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../support/package-root.ts';

/**
 * Where a test file runs. `quick` is `make test`; the others are parts of `make check`:
 * `integration`, `e2e`, `slow-cases`, and for `long` either a part of its own or `long-tests`.
 */
export type Suite = 'quick' | 'integration' | 'slow' | 'e2e' | 'long';

/**
 * The tests in these folders play long stories on whole clusters, or try every combination. They
 * would double the time of `make test`, so CI runs them as a separate part on every push.
 */
const INTEGRATION_FOLDERS = /^test\/(integration|simulation|compatibility)\//;

/** The suite that a compiled file's suffix or folder selects, or null if the file is no test. */
function getSuite(path: string): Suite | null {
  if (path.endsWith('.long.js')) return 'long';
  if (path.endsWith('.slow.test.js')) return 'slow';
  if (!path.endsWith('.test.js')) return null;
  if (path.startsWith('test/e2e/')) return 'e2e';
  return INTEGRATION_FOLDERS.test(path) ? 'integration' : 'quick';
}

/** The compiled files of a suite, sorted, and relative to dist/. */
export function listTests(suite: Suite): string[] {
  return readdirSync(join(packageRoot(), 'dist/test'), { recursive: true, encoding: 'utf8' })
    .map((name) => `test/${name}`)
    .filter((path) => getSuite(path) === suite)
    .sort();
}
