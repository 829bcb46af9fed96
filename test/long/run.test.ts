import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../exact-tap.js';
import { listTests } from '../suites.js';
import { NIGHTLY_PARTS } from './parts.js';
import { CANNOT_RUN, type Part, runParts, takeShard } from './run.js';

const part = (name: string, script: string): Part => ({
  name,
  what: 'a part',
  args: ['-e', script],
});

async function run(...parts: Part[]): Promise<{ readonly good: boolean; readonly said: string }> {
  let output = '';
  const good = await runParts(parts, (text) => {
    output += text;
  });
  return { good, said: output };
}

t.test(
  'every part runs, its output is forwarded, and the last line is the summary for CI',
  async (t) => {
    const { good, said: output } = await run(part('one', 'console.log("seed 7")'), part('two', ''));
    t.equal(good, true);
    t.match(output, /1\/2 one: a part\nseed 7\n/);
    t.match(output, /\n2 passed, 0 failed, 0 skipped\n$/);
  },
);

t.test('the first failure ends the run and prints how to rerun that part', async (t) => {
  const { good, said: output } = await run(
    part('one', ''),
    part('two', 'process.exitCode = 3'),
    part('three', ''),
  );
  t.equal(good, false);
  t.match(output, /FAILED two: exit code 3\..* make test-long ONLY=two\n/);
  t.match(output, /\nnot run {2}three\n1 passed, 1 failed, 0 skipped\n$/);
});

t.test('a part that this machine cannot run is skipped with its reason', async (t) => {
  const { good, said: output } = await run(
    part(
      'one',
      `console.error('one'); console.error('no tape drive'); process.exitCode = ${CANNOT_RUN}`,
    ),
    part('two', ''),
  );
  t.equal(good, true);
  t.match(output, /SKIPPED one: no tape drive\n/);
  t.match(
    output,
    /\nskipped {2}one, \d+ s: no tape drive\npassed {3}two, \d+ s\n1 passed, 0 failed, 1 skipped\n$/,
  );
});

t.test('a part that lacks a required tool fails', async (t) => {
  process.env['REQUIRED_TOOLS'] = 'docker';
  const { good, said: output } = await run(
    part('one', `console.error('no Docker here'); process.exitCode = ${CANNOT_RUN}`),
  );
  t.equal(good, false);
  t.match(output, /FAILED one: no Docker here/);
});

t.test('part names are unique', async (t) => {
  t.equal(new Set(NIGHTLY_PARTS.map(({ name }) => name)).size, NIGHTLY_PARTS.length);
});

t.test('the nightly run has each long test file exactly once', async (t) => {
  const files = NIGHTLY_PARTS.flatMap(({ args }) => args).filter((arg) => arg.endsWith('.long.js'));
  t.same(
    files.sort(),
    listTests('long')
      .map((name) => `dist/${name}`)
      .sort(),
  );
});

t.test('a run that keeps going still fails, and reports every part', async (t) => {
  const reportFile = join(t.testdir(), 'report');
  const parts = [part('one', 'process.exitCode = 3'), part('two', '')];
  t.equal(await runParts(parts, () => {}, { keepGoing: true, reportFile }), false);
  t.match(
    readFileSync(reportFile, 'utf8'),
    /^failed {3}one, \d+ s: exit code 3\npassed {3}two, \d+ s\n$/,
  );
});

t.test('the shards of the nightly run contain each part exactly once', async (t) => {
  const toNames = (parts: readonly Part[]) => parts.map(({ name }) => name).sort();
  const shards = [1, 2, 3, 4, 5, 6].flatMap((n) => takeShard(NIGHTLY_PARTS, `${n}/6`) ?? []);
  t.same(toNames(shards), toNames(NIGHTLY_PARTS));
  for (const wrong of ['0/6', '7/6', '3', '']) t.equal(takeShard(NIGHTLY_PARTS, wrong), null);
});
