/**
 * Tests the runner of `make check`, with small shell scripts as the parts that it runs. The record
 * is the file with the outcomes of earlier runs. A part's tier says when it runs: on every push
 * (`ci`), for each release (`gate`), or when it has waited longest (`rotation`).
 */
import { execFileSync } from 'node:child_process';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import t, { type Test } from '../../support/exact-tap.ts';
import { SKIPPED_HEADING } from '../reporter.ts';
import { describeHead, listChanges, listCommitsFrom } from './git.ts';
import { CANNOT_RUN, type Member, type Part, type PartHeading } from './part.ts';
import { CheckRecord, type Run, type Setup } from './record.ts';
import { type RunOptions, runParts, runRotation } from './run.ts';
import { readFoundSeeds, withFoundSeeds } from './seeds.ts';
import { sortByWait } from './select.ts';
import { judgeRelease } from './status.ts';

const part = (
  name: string,
  script: string,
  more: Partial<PartHeading & Member> = {},
): PartHeading & Member => ({
  name,
  what: 'a part',
  tier: 'ci',
  command: ['sh', '-c', script],
  ...more,
});
const merge = (name: string, ...members: Member[]): Part => ({
  name,
  what: 'a part with members',
  tier: 'ci',
  members,
});
const FAIL = 'exit 3';

interface TestOptions extends Partial<RunOptions> {
  readonly setup?: Setup;
  readonly nodeFolder?: string;
  readonly rotationMinutes?: number;
}

/**
 * Each call of `run` reads the record from its files again, as a new `make check` would. A part
 * moves the runner's clock by printing `minute`, and interrupts the runner by printing `interrupt`.
 */
function createRunner(t: Test) {
  const folder = t.testdir({ 'seeds.json': '{}', records: {} });
  const localFile = join(folder, 'local');
  const foundSeedsFile = join(folder, 'seeds.json');
  const openRecord = (release = '1.0.0', file = localFile) =>
    new CheckRecord(file, join(folder, 'records'), release);

  async function run(parts: Part[], given: TestOptions = {}) {
    let output = '';
    const controller = new AbortController();
    const options: RunOptions = {
      write: (text) => {
        output += text;
        if (/^interrupt$/m.test(output)) controller.abort('SIGTERM');
      },
      now: () => (output.match(/^minute$/gm)?.length ?? 0) * 60_000,
      interruption: controller.signal,
      record: openRecord(),
      commit: 'abc',
      trustedCommits: ['abc'],
      foundSeedsFile,
      ...given,
    };

    const { rotationMinutes, nodeFolder = dirname(process.execPath) } = given;
    const toJob = (part: Part) => ({ part, nodeFolder, setup: { node: '24.1.0', ...given.setup } });
    const isGood =
      rotationMinutes === undefined
        ? await runParts(parts.map(toJob), options)
        : await runRotation(sortByWait(parts, openRecord()).map(toJob), rotationMinutes, options);

    const started = Array.from(output.matchAll(/^=== (\w+), on/gm), ([, name]) => name);
    return { isGood, output, started };
  }

  /** Records an earlier run, which is a pass unless `more` says otherwise. */
  function addRun(name: string, daysAgo: number, more: Partial<Run> = {}): void {
    const startedAt = new Date(Date.now() - daysAgo * 86_400_000).toISOString();
    const code = { release: '1.0.0', commit: 'old', node: '24.1.0' };
    openRecord().add({ part: name, ...code, startedAt, seconds: 60, outcome: 'passed', ...more });
  }

  return { run, openRecord, addRun, folder, localFile, foundSeedsFile };
}

t.test(
  'every part runs, its output is forwarded, and the last line is the summary for CI',
  async (t) => {
    const { run, openRecord } = createRunner(t);
    const { isGood, output } = await run([part('one', 'echo seed 7'), part('two', '')]);

    t.equal(isGood, true);
    t.match(output, /one, on Node.js 24.1.0: a part\nseed 7\n/);
    t.match(output, /\n2 passed, 0 failed, 0 skipped\n$/);
    t.match(openRecord().listRuns('one'), [
      { outcome: 'passed', seeds: '7', commit: 'abc', node: '24.1.0' },
    ]);
  },
);

t.test('a run that keeps going still fails, and reports every part', async (t) => {
  const { run, folder } = createRunner(t);
  const reportFile = join(folder, 'report');
  const { isGood, output } = await run([part('one', FAIL), part('two', '')], {
    reportFile,
  });

  t.equal(isGood, false);
  t.match(output, /FAILED one: exit code 3\..* make check ONLY=one FULL=1 NODE_RELEASE=24\n/);
  t.match(
    readFileSync(reportFile, 'utf8'),
    /^failed {3}one, \d+ s: exit code 3\npassed {3}two, \d+ s\n$/,
  );
});

t.test('a part that this machine cannot run is skipped with its reason', async (t) => {
  const { isGood, output } = await createRunner(t).run([
    part('one', `echo 'one\nno tape drive' >&2; exit ${CANNOT_RUN}`),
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

t.test('all members of a part run, and the part has the worst of their outcomes', async (t) => {
  const { run, openRecord } = createRunner(t);
  const good = part('good', 'echo "$COLOR $SEEDS"', { env: { COLOR: 'red' }, seeds: '1..3' });
  const unfit = part('unfit', FAIL, { tools: ['tape'] });
  const { isGood, output } = await run([
    merge('broken', part('first', FAIL), unfit, part('second', 'exit 4'), good),
    merge('partial', unfit, good),
    merge('whole', good, part('plain', 'test -z "$COLOR$SEEDS"')),
  ]);

  t.equal(isGood, false);
  t.equal(output.match(/^red 1\.\.3$/gm)?.length, 3);
  t.match(output, /FAILED broken: .*\n.* add MEMBER=/);

  const record = openRecord();
  const lack = 'unfit: this machine lacks tape';
  t.match(record.listRuns('broken'), [
    { outcome: 'failed', why: `first: exit code 3; ${lack}; second: exit code 4` },
  ]);
  t.match(record.listRuns('partial'), [{ outcome: 'skipped', why: lack }]);
  t.match(record.listRuns('whole'), [{ outcome: 'passed', seeds: 'good: 1..3' }]);
});

t.test(
  'an interruption between members records nothing, and starts no further member',
  async (t) => {
    const { run, openRecord } = createRunner(t);
    const { output } = await run([merge('both', part('one', 'echo interrupt'), part('two', ''))]);

    t.notMatch(output, /both\/two/);
    t.same(openRecord().listRuns('both'), []);
  },
);

t.test('each member keeps and repeats its own found seeds', async (t) => {
  const { run, foundSeedsFile } = createRunner(t);
  const fuzzing = { minutes: 1, seedsPerRound: 1 };
  const sim = merge('sim', part('bad', FAIL, { fuzzing }), part('good', '', { seeds: '1' }));
  await run([sim]);

  const found = readFoundSeeds(foundSeedsFile);
  t.same(Object.keys(found), ['sim/bad']);

  const { output } = await run([withFoundSeeds(sim, found)]);
  t.same(output.match(/(?<=^SEEDS=).*/gm), [String(found['sim/bad']), '1']);
});

t.test('a part that lacks a required tool fails', async (t) => {
  const before = process.env['REQUIRED_TOOLS'] ?? '';
  t.teardown(() => {
    process.env['REQUIRED_TOOLS'] = before;
  });
  process.env['REQUIRED_TOOLS'] = 'docker';

  const { isGood, output } = await createRunner(t).run([
    part('one', `echo no Docker here >&2; exit ${CANNOT_RUN}`),
  ]);
  t.equal(isGood, false);
  t.match(output, /FAILED one: no Docker here/);
});

t.test('tests that were skipped inside a part show in the record', async (t) => {
  const { run, openRecord } = createRunner(t);
  /** A script that prints a reporter's summary: one skipped test, and 76 files of another part. */
  const print = (passed: number) => {
    const others = 'Other commands run these:\n  files for other parts of `make check`: 76\n';
    const skipped = `${SKIPPED_HEADING}  a test: no tape drive\n`;
    const text = `\n${others}\n${skipped}\n${passed} passed, 0 failed, 1 skipped`;
    return `echo '${text}'`;
  };

  const some = part('some', print(2));
  await run([some, part('all', print(0)), merge('merged', some, part('other', ''))]);
  const skippedTests = ['a test: no tape drive'];
  t.match(openRecord().listRuns('some'), [{ outcome: 'passed', skippedTests }]);
  t.match(openRecord().listRuns('merged'), [{ outcome: 'passed', skippedTests }]);
  t.match(openRecord().listRuns('all'), [{ outcome: 'skipped', why: skippedTests[0] }]);
});

t.test('the next run continues with the parts that have not passed on this commit', async (t) => {
  const { run, localFile } = createRunner(t);
  const parts = [
    part('good', ''),
    part('bad', FAIL),
    part('unfit', '', { tools: ['no-such-program'] }),
    part('unreached', ''),
  ];
  await run(parts.slice(0, 3));
  // A crash has cut off the last line of the record.
  appendFileSync(localFile, '\n{"part":"unreached","commit":"abc","outc');

  t.same((await run(parts)).started, ['bad', 'unfit', 'unreached']);
  t.same((await run(parts)).started, ['bad', 'unfit']);

  // The passes do not count for another commit, Node.js or selection of seeds, so all four rerun.
  const changes = [
    { trustedCommits: ['new'] },
    { setup: { node: '20.1.0' } },
    { setup: { narrowedBy: 'SEEDS=7' } },
  ];
  for (const change of changes)
    t.equal((await run(parts, change)).started.length, 4, JSON.stringify(change));
});

t.test('an interruption ends the part, is no failure, and loses no earlier pass', async (t) => {
  const { run, openRecord, foundSeedsFile } = createRunner(t);
  const fuzzing = { minutes: 1, seedsPerRound: 1 };
  // The runner waits for the end of the output, which the shell's child keeps open too.
  const endless = part('two', 'sleep 1000 & echo interrupt; wait', { fuzzing });

  const { isGood, started } = await run([part('one', ''), endless, part('three', '')]);
  t.same({ isGood, started }, { isGood: false, started: ['one', 'two'] });
  t.same(openRecord().listRuns('two'), []);
  t.same(readFoundSeeds(foundSeedsFile), {});

  const parts = ['one', 'two', 'three'].map((name) => part(name, ''));
  t.same((await run(parts)).started, ['two', 'three']);
});

t.test('a part and the programs that it starts use the chosen Node.js', async (t) => {
  const { run, folder } = createRunner(t);
  writeFileSync(join(folder, 'node'), '#!/bin/sh\necho chosen', { mode: 0o755 });

  const parts = [part('direct', '', { command: ['node'] }), part('script', 'node')];
  const { output } = await run(parts, { nodeFolder: folder });
  t.equal(output.match(/^chosen$/gm)?.length, 2);
});

t.test('a part runs beside a waiting part, or alone if that part has passed', async (t) => {
  const { run, folder } = createRunner(t);
  const pipe = join(folder, 'pipe');
  execFileSync('mkfifo', [pipe]);

  // Neither end of the pipe can be opened without the other end.
  const night = part('night', `cat '${pipe}'`);
  const { output } = await run([
    part('sim', `echo hello > '${pipe}'`, { runsBeside: 'night' }),
    night,
  ]);
  t.match(output, /^hello$.*^2 passed/ms);

  t.same((await run([part('late', '', { runsBeside: 'night' }), night])).started, ['late']);
});

t.test('the rotation fills its budget with the parts that have waited longest', async (t) => {
  const { run, addRun } = createRunner(t);
  const parts = [
    part('recent', 'echo minute'),
    part('old', `echo minute; ${FAIL}`),
    part('huge', 'echo minute; echo minute; echo minute'),
    part('unfit', '', { tools: ['no-such-program'] }),
    part('new', 'echo minute'),
  ];
  // The numbers are days ago. The small run of `old` does not count as its turn.
  addRun('huge', 9, { seconds: 180 });
  addRun('old', 8);
  addRun('recent', 2);
  addRun('old', 1, { isSmall: true });
  const rotate = async () => (await run(parts, { rotationMinutes: 2.5 })).started;

  // Parts that have never run come first. The budget has room for two parts of one minute, and
  // `huge` runs only when it is the first that is not skipped.
  t.same(await rotate(), ['unfit', 'new', 'old']);
  t.same(await rotate(), ['unfit', 'huge'], 'a part beyond the budget gets its turn too');
  t.same(await rotate(), ['unfit', 'recent', 'new']);
});

t.test('only an open failure or a gap in the gate blocks a release', async (t) => {
  const { openRecord, addRun } = createRunner(t);
  const failed = { outcome: 'failed' } as const;
  // The current release is 1.0.0. The runs are a day apart, from 30 days ago, and `{}` is a pass.
  const cases: [name: string, tier: Part['tier'], runs: Partial<Run>[], blocks: boolean][] = [
    ['never run', 'rotation', [], false],
    ['an old pass', 'rotation', [{ release: '0.9.0' }], false],
    ['a failure after a pass', 'rotation', [{}, failed], true],
    ['a failure of the previous release', 'rotation', [{ ...failed, release: '0.9.0' }], true],
    ['a pass after a failure', 'rotation', [failed, {}], false],
    ['a skip after a failure', 'rotation', [failed, { outcome: 'skipped' }], true],
    ['a smaller pass after a failure', 'rotation', [failed, { isSmall: true }], true],
    ['a narrowed pass after a failure', 'rotation', [failed, { narrowedBy: 'SEEDS=1' }], true],
    ['a pass on another Node.js', 'rotation', [failed, { node: '20.1.0' }], true],
    ['a gate before a later fix', 'gate', [{}], false],
    ['the gate of the previous release', 'gate', [{ release: '0.9.0' }], true],
    ['the gate of another patch', 'gate', [{ release: '1.0.1' }], false],
    ['CI of another patch', 'ci', [{ release: '1.0.1' }], true],
    ['a skip in the gate', 'gate', [{ outcome: 'skipped' }], true],
    ['a narrowed gate', 'gate', [{ narrowedBy: 'STEPS=1' }], true],
    ['CI on uncommitted code', 'ci', [{ commit: 'abc-dirty' }], true],
  ];

  for (const [name, tier, runs, blocks] of cases) {
    for (const [at, run] of runs.entries()) addRun(name, 30 - at, run);
    t.same(
      judgeRelease([part(name, '', { tier })], openRecord()).blockers,
      blocks ? [name] : [],
      name,
    );
  }
  t.match(
    judgeRelease([part('a pass after a failure', '')], openRecord()).text,
    /60 s {2}passed 29 days ago on old with Node.js 24.1.0, after 1 failed run\n/,
  );
});

// A reason is a note in the saved record that lets a release go ahead despite a failed part.
t.test('a saved record works in another clone, and a reason lasts for one release', async (t) => {
  const { run, openRecord, folder } = createRunner(t);
  writeFileSync(
    openRecord().savedFile,
    JSON.stringify({ reasons: { bad: 'no tape drive' }, runs: [] }),
  );
  const parts = [part('good', ''), part('bad', FAIL)];
  await run(parts);
  openRecord().save();
  t.equal(openRecord().listRuns('bad').length, 1, 'a run in both files counts once');

  const judgeClone = (release: string) =>
    judgeRelease(parts, openRecord(release, join(folder, 'other')));
  t.match(judgeClone('1.0.0').text, /bad has failed .* The recorded reason: no tape drive\n/);
  t.same(judgeClone('1.0.0').blockers, []);
  t.same(judgeClone('1.1.0').blockers, ['good', 'bad']);
});

t.test('a fuzzer repeats its found seeds, and then draws new seeds for its minutes', async (t) => {
  const { run, openRecord } = createRunner(t);
  const sim = part('sim', 'echo minute', { fuzzing: { minutes: 2, seedsPerRound: 2 } });
  const { output } = await run([withFoundSeeds(sim, { sim: [7, 8, 9] })]);

  // The three found seeds fill two rounds. Two rounds of new seeds then take a minute each.
  const rounds = output.match(/(?<=^SEEDS=).*/gm) ?? [];
  t.match(rounds.join(' '), /^7,8 9 \d+\.\.\d+ \d+\.\.\d+$/);
  t.not(rounds[2], rounds[3]);
  t.match(openRecord().listRuns('sim'), [{ outcome: 'passed', seeds: rounds.join(',') }]);
});

t.test('a new seed that fails is kept once, and a crash keeps its whole round', async (t) => {
  const { run, foundSeedsFile } = createRunner(t);
  const fuzzing = { minutes: 1, seedsPerRound: 5 };
  // This script blames the last seed of its range, such as 14 for SEEDS=10..14.
  const failLast = `echo "failed seeds: \${SEEDS##*..} (retries)"; ${FAIL}`;
  const parts = [part('sim', failLast, { fuzzing }), part('crash', FAIL, { fuzzing })];

  const { output } = await run(parts);
  const found = readFoundSeeds(foundSeedsFile);
  t.same(found['sim'], [Number(/^SEEDS=\d+\.\.(\d+)$/m.exec(output)?.[1])]);
  t.equal(found['crash']?.length, 5);

  await run(parts.map((each) => withFoundSeeds(each, found)));
  t.same(readFoundSeeds(foundSeedsFile), found);
});

t.test('a diff has moved and uncommitted files, but not the output of checks', async (t) => {
  const root = t.testdir({ 'old.ts': 'code', bench: { results: {} } });
  const settings = ['user.name=Ada', 'user.email=ada@example.com', 'commit.gpgsign=false'];
  const git = (...args: string[]) =>
    execFileSync('git', [...settings.flatMap((each) => ['-c', each]), ...args], { cwd: root });

  git('init', '--quiet');
  git('add', '.');
  git('commit', '--message=candidate');
  const candidate = describeHead(root);

  git('mv', 'old.ts', 'moved.ts');
  git('commit', '--message=fix');
  writeFileSync(join(root, 'bench/results/soak.json'), '{}');
  const fix = describeHead(root);
  t.same(listCommitsFrom(root, candidate), [candidate, fix]);

  writeFileSync(join(root, 'new.ts'), '');
  t.equal(describeHead(root), `${fix}-dirty`);
  t.same(listChanges(root, candidate), ['moved.ts', 'old.ts', 'new.ts']);
});
