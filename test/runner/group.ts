/** Runs several test files in one process. The files in dist/groups call this (groups.ts). */
import { realpathSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import t from '../support/exact-tap.ts';
import { FILE_ENDED, formatFile, type Outcome } from './reporter.ts';

// Tests compare paths, and on macOS the temporary directory lies behind a link.
if (realpathSync(tmpdir()) !== tmpdir()) process.env['TMPDIR'] = realpathSync(tmpdir());

export interface GroupFile {
  /** Relative to the group's own file. */
  readonly path: string;
  /** Whether to leave out the tests that are not declared with `slow.test`. */
  readonly slowOnly?: boolean;
}

type Subtest = (typeof t.subtests)[number];

function getOutcome(test: Subtest): Outcome {
  if (!test.passing()) return 'failed';
  return test.counts.skip > 0 ? 'skipped' : 'passed';
}

/** tap holds its results back until the process ends, so this line goes to run-groups.ts directly. */
function announce(url: URL, tests: readonly Subtest[]): void {
  if (process.env['NODE_TEST_CONTEXT'] === undefined) return;
  const file = relative('.', fileURLToPath(url));
  const results = tests.map((test) => ({ file, outcome: getOutcome(test), durationMs: test.time }));
  writeSync(2, `\n${FILE_ENDED}${formatFile(results)}`);
}

async function load(groupUrl: string, files: readonly GroupFile[]): Promise<void> {
  for (const { path, slowOnly = false } of files) {
    const url = new URL(path, groupUrl);
    const tests: Subtest[] = [];
    const add = (test: Subtest): void => void tests.push(test);

    t.runOnly = slowOnly;
    t.on('subtestAdd', add);
    await import(url.href);
    t.off('subtestAdd', add);
    tests.at(-1)?.once('end', () => announce(url, tests));
  }
  // The runner kills a hung process. The shortest timeout of any file would apply to all of them.
  t.setTimeout(0);
}

/**
 * No test starts before all files are loaded. Otherwise tap may end when it has run the tests so
 * far, and would silently drop those of a file that still waits in a top-level `await`.
 */
export async function runGroup(groupUrl: string, files: readonly GroupFile[]): Promise<void> {
  const loaded = load(groupUrl, files);
  void t.waitOn(loaded);
  await loaded;
}
