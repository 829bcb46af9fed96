import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { LEFT_OUT } from './reporter.ts';

/**
 * A failed `make test` ends with the failed tests and their errors, because a truncated log keeps
 * its end.
 */

const REPORTER = join(import.meta.dirname, 'reporter.ts');
const TAP = join(packageRoot(), 'node_modules/tap/dist/esm/index.js');
const IMPORT = `import t from ${JSON.stringify(TAP)};`;

/**
 * Runs a test file for each body, and returns the reporter's output. `requiredTools` may not be
 * skipped.
 */
function run(
  t: { teardown(handler: () => void): void },
  bodies: string | readonly string[],
  requiredTools = '',
): { readonly code: number | null; readonly output: string } {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-reporter-'));
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const files = [bodies].flat().map((body, at) => {
    const file = join(directory, `${at}-sample.test.mjs`);
    writeFileSync(file, `${IMPORT}\n${body}`);
    return file;
  });

  // With these two variables, the child would take itself for a part of this test run.
  const { NODE_TEST_CONTEXT: _, TAP: __, ...env } = process.env;
  const { status, stdout } = spawnSync(
    process.execPath,
    ['--test', `--test-reporter=${REPORTER}`, ...files],
    {
      env: { ...env, REQUIRED_TOOLS: requiredTools },
      encoding: 'utf8',
    },
  );
  return { code: status, output: stdout };
}

t.test('a file is one line, and tests are counted instead of assertions', async (t) => {
  const body = `for (const title of ['a', 'b']) t.test(title, async (t) => { console.error('loud'); t.ok(1); t.ok(2); });`;
  t.match(run(t, body), {
    code: 0,
    output: /^ok +\S+sample\.test\.mjs \(2 tests, [\d.]+ s\)\n\n2 passed, 0 failed, 0 skipped\n$/,
  });
});

const SKIPS = `t.test('disk', { skip: 'not root' }, async () => {});
t.test('page', async (t) => { t.ok(1); t.pass('click', { skip: 'no Chromium' }); });
t.test('does not throw', async () => {});`;

t.test('tests that were skipped, in whole or in part, are listed with their reasons', async (t) => {
  t.match(run(t, SKIPS), {
    code: 0,
    output:
      /here:\n {2}disk: not root\n {2}page > click: no Chromium\n\n1 passed, 0 failed, 2 skipped\n$/,
  });
});

t.test('the tests of other tiers are listed apart, and do not count as skipped', async (t) => {
  const slow = `t.test('slow', { skip: '${LEFT_OUT.slowTests}' }, async () => {});`;
  const { output } = run(t, `${slow}\n${SKIPS}\n${slow}`);

  t.match(output, /run these:\n {2}tests for `make check ONLY=slow-cases`: 2\n\nSKIPPED/);
  t.match(output, /no Chromium\n\n1 passed, 0 failed, 2 skipped\n$/);
});

t.test('a skip for lack of a required tool fails the run', async (t) => {
  t.match(run(t, SKIPS, 'docker chromium'), {
    code: 1,
    output: /demands it: no Chromium\n.*\n1 passed, 1 failed, 1 skipped\n$/s,
  });
});

t.test(
  "a failed assertion is reported once, with its enclosing tests, its location and its file's stderr",
  async (t) => {
    const body = `t.test('outer', async (t) => t.test('inner', async (t) => { console.error('seen before'); t.equal(1, 2, 'one is two'); }));`;
    const { code, output } = run(t, body);

    t.equal(code, 1);
    t.match(
      output,
      /^FAIL .*\n\nFAILED:\n\n {2}outer > inner > one is two\n {4}.*sample\.test\.mjs:2\n {4}Error: one is two\n/,
    );
    t.match(
      output,
      /stderr of .*sample\.test\.mjs:\n {4}seen before\n\n0 passed, 1 failed, 0 skipped\n$/,
    );
  },
);

t.test('a file whose process died is named', async (t) => {
  const { code, output } = run(
    t,
    `t.test('dies', async () => process.kill(process.pid, 'SIGKILL'));`,
  );

  t.equal(code, 1);
  t.match(output, /FAILED:\n\n {2}.*sample\.test\.mjs\n/);
  t.match(output, /its process ended with SIGKILL/);
});

t.test('the files after a timeout are still listed and counted', async (t) => {
  // The first test outlives the timeout of its file, and fails while the second test is running.
  const timesOut = `t.setTimeout(100); setTimeout(() => {}, 1000);
    const secondHasBegun = new Promise((resolve) => { globalThis.begin = resolve; });
    t.test('first', async (t) => { await secondHasBegun; await t.test('late', async () => {}); });
    t.test('second', async () => { begin(); await new Promise((next) => setTimeout(next, 1000)); });`;
  const { code, output } = run(t, [timesOut, `t.test('passes', async (t) => { t.ok(1); });`]);

  t.equal(code, 1);
  t.match(output, /^ok +\S+1-sample\.test\.mjs \(1 test, /m);
});

t.test('a long error is cut to its beginning, and a long stderr to its end', async (t) => {
  const body = `t.test('long', async () => { for (let i = 1; i <= 99; i += 1) console.error('line ' + i); t.strictSame(Array(99).fill(1), []); });`;
  const { output } = run(t, body);

  t.match(output, /\.\.\. \d+ more lines\n/);
  t.match(output, /line 99\n/);
  t.notMatch(output, /line 50\n/);
});
