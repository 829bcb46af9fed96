/** The process of one group (groups.ts). run.ts passes the group's cases and its files. */
import { realpathSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { pathToFileURL } from 'node:url';
import t from '../support/exact-tap.ts';
import { runsOnlySlowTests } from './groups.ts';
import { FILE_ENDED, formatFile, type Outcome } from './reporter.ts';

// Tests compare paths, and on macOS the temporary directory lies behind a link.
if (realpathSync(tmpdir()) !== tmpdir()) process.env['TMPDIR'] = realpathSync(tmpdir());

type Subtest = (typeof t.subtests)[number];

function getOutcome(test: Subtest): Outcome {
  if (!test.passing()) return 'failed';
  return test.counts.skip > 0 ? 'skipped' : 'passed';
}

/** tap holds its results back until the process ends, so this line goes to run.ts directly. */
function announce(file: string, tests: readonly Subtest[]): void {
  const results = tests.map((test) => ({ file, outcome: getOutcome(test), durationMs: test.time }));
  writeSync(2, `\n${FILE_ENDED}${formatFile(results)}`);
}

async function load(cases: string | undefined, files: readonly string[]): Promise<void> {
  for (const file of files) {
    const tests: Subtest[] = [];
    const add = (test: Subtest): void => void tests.push(test);

    t.runOnly = cases === 'slow' && runsOnlySlowTests(file);
    t.on('subtestAdd', add);
    await import(pathToFileURL(file).href);
    t.off('subtestAdd', add);
    tests.at(-1)?.once('end', () => announce(file, tests));
  }
  // The runner kills a hung process. The shortest timeout of any file would apply to all of them.
  t.setTimeout(0);
}

// No test starts before all files are loaded. Otherwise tap may end when it has run the tests so
// far, and would silently drop those of a file that still waits in a top-level `await`.
const loaded = load(process.argv[2], JSON.parse(process.env['TEST_FILES'] ?? '[]'));
void t.waitOn(loaded);
await loaded;
