/** Runs run.ts on small generated test files, and checks its output and exit code. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from '../support/exact-tap.ts';

const locate = (name: string): string => JSON.stringify(import.meta.resolve(name));
const HEADER = `import t from ${locate('../support/exact-tap.ts')}; import { slow } from ${locate('../support/slow.ts')};`;

/**
 * Runs these test files as a group, which is one process. Creates the file `printed` as soon as
 * there is output, so that a test can wait for it.
 */
async function run(t: Test, sources: string[], cases = 'quick') {
  const files = Object.fromEntries(sources.map((source, at) => [`${at}.mjs`, HEADER + source]));
  const cwd = t.testdir(files);

  const args = [join(import.meta.dirname, 'run.ts'), cases, ...Object.keys(files)];
  const child = spawn(process.execPath, args, { cwd, env: {} });
  let output = '';
  child.stdout.on('data', (text) => {
    output += text;
    writeFileSync(join(cwd, 'printed'), '');
  });

  const [code] = await once(child, 'close');
  return { code, output };
}

// A teardown makes tap end as soon as it is idle.
const PASSES = `t.teardown(() => {}); t.test('passes', async (t) => { t.ok(1); });`;
const LOADS_SLOWLY = 'await new Promise((resolve) => setTimeout(resolve, 300));';

t.test('the line of a file appears while the next one still runs', async (t) => {
  const waits = `import { existsSync } from 'node:fs'; ${LOADS_SLOWLY}
    t.test('waits', { timeout: 60_000 }, async (t) => {
      while (t.passing() && !existsSync('printed')) await new Promise((next) => setTimeout(next, 10));
    });`;

  t.match(await run(t, [PASSES, waits]), {
    code: 0,
    output: /^ok +0\.mjs \(1 test, .*\nok +1\.mjs .*\n\n2 passed, 0 failed, 0 skipped\n$/,
  });
});

t.test('a file that cannot be loaded fails the run', async (t) => {
  const throws = `${LOADS_SLOWLY} throw new Error('cannot load');`;
  t.match(await run(t, [PASSES, throws]), { code: 1, output: /cannot load/ });
});

t.test('a process that dies fails the run', async (t) => {
  const dies = `t.test('dies', async () => process.kill(process.pid, 'SIGKILL'));`;
  t.match(await run(t, [PASSES, dies]), { code: 1, output: /FAILED:\n\n.*\n +the group root:/ });
});

const MIXED = `${PASSES} slow.test('slow', async (t) => t.test('inner', async (t) => t.fail('ran')));`;

t.test('a slow test is listed beside the quick tests, and is not in their totals', async (t) => {
  t.match(await run(t, [MIXED]), {
    code: 0,
    output: /ONLY=slow-cases`: 1\n\n1 passed, 0 failed, 0 skipped\n$/,
  });
});

t.test('a slow group runs the slow test with its subtests, and no other', async (t) => {
  t.match(await run(t, [MIXED], 'slow'), {
    code: 1,
    output: /^FAIL +0\.mjs \(1 test, .*slow > inner > ran\n.*\n0 passed, 1 failed, 0 skipped\n$/s,
  });
});

t.test('a file that is named without a suite runs its quick and its slow tests', async (t) => {
  const cwd = t.testdir({ 'mixed.mjs': HEADER + MIXED });
  const runNamed = (file: string) =>
    spawnSync(process.execPath, [join(import.meta.dirname, 'run.ts'), file], {
      cwd,
      env: {},
      encoding: 'utf8',
    });

  t.match(runNamed('mixed.mjs'), { status: 1, stdout: /\n1 passed, 1 failed, 0 skipped\n$/ });
  t.match(runNamed('mistyped.mjs'), { status: 2, stderr: /there is no file mistyped\.mjs/ });
});
