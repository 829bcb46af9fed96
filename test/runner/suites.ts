import { globSync } from 'node:fs';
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

/** The suite that a file's suffix or folder selects, or null if the file is no test. */
function getSuite(path: string): Suite | null {
  if (path.endsWith('.long.ts')) return 'long';
  if (path.endsWith('.slow.test.ts')) return 'slow';
  if (!path.endsWith('.test.ts')) return null;
  if (path.startsWith('test/e2e/')) return 'e2e';
  return INTEGRATION_FOLDERS.test(path) ? 'integration' : 'quick';
}

/** The files that match, sorted. Some checks install applications, whose files are not ours. */
export const listSources = (pattern: string): string[] =>
  globSync(pattern, {
    cwd: packageRoot(),
    exclude: (path) => path.endsWith('node_modules'),
  }).sort();

/** The files of a suite, sorted, and relative to the repository. */
export function listTests(suite: Suite): string[] {
  return listSources('test/**/*.ts').filter((path) => getSuite(path) === suite);
}
