import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from '../exact-tap.js';
import { SKIPPED_HEADING } from '../reporter.js';
import { CANNOT_RUN, type Part } from './part.js';
import { CheckRecord } from './record.js';
import { type RunOptions, runParts } from './run.js';
import { readFoundSeeds, withFoundSeeds } from './seeds.js';
import { formatGaps, formatList } from './status.js';

const part = (name: string, script: string, more: Partial<Part> = {}): Part => ({
  name,
  what: 'a part',
  tier: 'ci',
  command: ['node', '-e', script],
  ...more,
});
const FAIL = 'process.exitCode = 3';

/** Each call of `run` reads the record from its files again, as a new `make check` would. */
function createRunner(t: Test) {
  const folder = t.testdir({ 'seeds.json': '{}' });
  const localFile = join(folder, 'local');
  const savedFile = join(folder, 'saved.json');
  const foundSeedsFile = join(folder, 'seeds.json');
  const open = () => new CheckRecord(localFile, savedFile);
  async function run(parts: Part[], options: Partial<RunOptions> = {}) {
    let output = '';
    const write = (text: string) => {
      output += text;
    };
    const defaults = { write, record: open(), getHash: () => 'old', trustsRecord: true };
    const isGood = await runParts(parts, { ...defaults, foundSeedsFile, ...options });
    const started = Array.from(output.matchAll(/^=== \d+\/\d+ (\w+)/gm), ([, name]) => name);
    return { isGood, output, started };
  }
  return { run, open, folder, localFile, savedFile, foundSeedsFile };
}

t.test(
  'every part runs, its output is forwarded, and the last line is the summary for CI',
  async (t) => {
    const { run, open } = createRunner(t);
    const { isGood, output } = await run([part('one', 'console.log("seed 7")'), part('two', '')]);
    t.equal(isGood, true);
    t.match(output, /1\/2 one: a part\nseed 7\n/);
    t.match(output, /\n2 passed, 0 failed, 0 skipped\n$/);
    t.match(open().listRuns('one', 'old'), [{ outcome: 'passed', seeds: '7' }]);
  },
);

t.test('a run that keeps going still fails, and reports every part', async (t) => {
  const { run, folder } = createRunner(t);
  const reportFile = join(folder, 'report');
  const { isGood, output } = await run([part('one', FAIL), part('two', '')], {
    reportFile,
    tier: 'release',
  });
  t.equal(isGood, false);
  t.match(output, /FAILED one: exit code 3\..* make check ONLY=one TIER=release\n/);
  t.match(
    readFileSync(reportFile, 'utf8'),
    /^failed {3}one, \d+ s: exit code 3\npassed {3}two, \d+ s\n$/,
  );
});

t.test('a part that this machine cannot run is skipped with its reason', async (t) => {
  const { isGood, output } = await createRunner(t).run([
    part('one', `console.error('one\\nno tape drive'); process.exitCode = ${CANNOT_RUN}`),
    part('two', FAIL, { tools: ['sh', 'no-such-program'] }),
    part('three', '', { toolsOfSomeTests: ['NO_SUCH_VARIABLE'] }),
    part('four', '', { tools: ['sh'] }),
  ]);
  t.equal(isGood, true);
  t.match(output, /SKIPPED one: no tape drive\n/);
  t.match(output, /SKIPPED two: this machine lacks no-such-program\n/);
  t.match(output, /SKIPPED three: only some tests ran, .* lacks NO_SUCH_VARIABLE\n/);
  t.match(output, /\npassed {3}four, \d+ s\n1 passed, 0 failed, 3 skipped\n$/);
});

t.test('a part that lacks a required tool fails', async (t) => {
  const before = process.env['REQUIRED_TOOLS'] ?? '';
  t.teardown(() => {
    process.env['REQUIRED_TOOLS'] = before;
  });
  process.env['REQUIRED_TOOLS'] = 'docker';
  const { isGood, output } = await createRunner(t).run([
    part('one', `console.error('no Docker here'); process.exitCode = ${CANNOT_RUN}`),
  ]);
  t.equal(isGood, false);
  t.match(output, /FAILED one: no Docker here/);
});

t.test('tests that were skipped inside a part show in the record', async (t) => {
  const { run, open } = createRunner(t);
  const print = (passed: number) => {
    const list = '  a test: no tape drive\n  files for `make check ONLY=e2e`: 76\n';
    const text = `\n${SKIPPED_HEADING}${list}\n${passed} passed, 0 failed, 77 skipped`;
    return `console.log(${JSON.stringify(text)})`;
  };
  await run([part('some', print(2)), part('all', print(0))]);
  const skippedTests = ['a test: no tape drive'];
  t.match(open().listRuns('some', 'old'), [{ outcome: 'passed', skippedTests }]);
  t.match(open().listRuns('all', 'old'), [{ outcome: 'skipped', why: skippedTests[0] }]);
});

t.test('the next run continues with the parts that have not passed on this code', async (t) => {
  const { run, localFile } = createRunner(t);
  const parts = [
    part('good', ''),
    part('bad', FAIL),
    part('unfit', '', { tools: ['no-such-program'] }),
    part('unreached', ''),
  ];
  await run(parts.slice(0, 3));
  appendFileSync(localFile, '\n{"part":"unreached","hash":"old","outc');
  t.same((await run(parts)).started, ['bad', 'unfit', 'unreached']);
  t.same((await run(parts)).started, ['bad', 'unfit']);
  t.equal((await run(parts, { getHash: () => 'new' })).started.length, 4, 'the code has changed');
  t.equal((await run(parts, { trustsRecord: false })).started.length, 4, 'as in CI');
});

t.test('the record shows a failure before a pass, and a failure takes a pass back', async (t) => {
  const { run, open } = createRunner(t);
  await run([part('flaky', FAIL), part('broken', ''), part('good', '')]);
  await run([part('flaky', ''), part('broken', FAIL)], { trustsRecord: false });
  const parts = ['flaky', 'broken', 'good', 'new'].map((name) => part(name, ''));
  t.same(
    formatGaps(parts, open(), () => 'old'),
    {
      text: [
        '  flaky: passed after 1 failed run',
        '  broken: failed: exit code 3',
        '  new: not run',
        '2 of 4 parts have passed on this code. 2 have neither a pass nor a recorded reason.\n',
      ].join('\n'),
      unexplained: 2,
    },
  );
  t.match(
    formatList(parts, open(), () => 'changed'),
    /\ngood +ci +\d+ s {2}not run\n.*\nnew +ci +unknown {2}not run\n/,
  );
});

t.test('a saved record works in another clone, and keeps the reasons', async (t) => {
  const { run, open, folder, savedFile } = createRunner(t);
  writeFileSync(savedFile, JSON.stringify({ reasons: { bad: 'no tape drive' }, runs: [] }));
  const parts = [part('good', ''), part('bad', FAIL)];
  await run(parts);
  open().save(new Map(parts.map(({ name }) => [name, 'old'])));
  t.equal(open().listRuns('bad', 'old').length, 1, 'a run in both files counts once');
  const clone = new CheckRecord(join(folder, 'other'), savedFile);
  t.match(
    formatGaps(parts, clone, () => 'old'),
    { text: /bad: failed: .* The recorded reason: no tape drive\n1 of 2/, unexplained: 0 },
  );
  t.equal(formatGaps(parts, clone, () => 'new').unexplained, 1);
});

t.test('random seeds are printed, and a seed that fails joins the fixed seeds', async (t) => {
  const { run, open, foundSeedsFile } = createRunner(t);
  const failLast = `console.log('failed seeds: 2 (a), ' + process.env.SEEDS.split('..').pop() + ' (b)'); ${FAIL}`;
  const sim = part('sim', failLast, { seeds: { fixed: '1..3', random: 5 } });
  const { output } = await run([sim]);
  const [seeds, first, last] = /(?<=^SEEDS=)1\.\.3,(\d+)\.\.(\d+)$/m.exec(output) ?? [];
  t.equal(Number(last) - Number(first), 4);
  t.match(open().listRuns('sim', 'old'), [{ seeds }]);
  t.equal(withFoundSeeds(sim, readFoundSeeds(foundSeedsFile)).seeds?.fixed, `1..3,${last}`);
});

t.test('a part with random seeds runs again on the next night', async (t) => {
  const { run, open } = createRunner(t);
  const parts = [part('random', '', { seeds: { fixed: '1', random: 1 } }), part('fixed', '')];
  const startedAt = new Date(Date.now() - 24 * 3_600_000).toISOString();
  for (const { name } of parts)
    open().add({ part: name, hash: 'old', startedAt, seconds: 1, outcome: 'passed' });
  t.same((await run(parts)).started, ['random']);
  t.same((await run(parts)).started, []);
});
