/** Workflows and arrays on real managers and workers. */
import { execFile } from 'node:child_process';
import { chmodSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { QuorateClient, WorkflowView } from '../../../src/client/index.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

/**
 * Each frame prints its index and the number of results that it has received. The handler `results`
 * returns its input, or else the results of its dependencies. A JavaScript number cannot hold
 * 9007199254740993, so any rounding would show.
 */
const PIPELINE = `
tasks:
  - id: split
    run: [echo, 9007199254740993]
  - id: frames
    run: [sh, -c, 'echo $QUORATE_ARRAY_INDEX $(wc -l < $QUORATE_RESULTS_FILE)']
    array: { from: 1, to: 3, maxParallel: 2 }
    dependsOn: [split]
  - id: number
    run: { type: handler, name: results, input: 9007199254740993 }
  - id: merge
    run: { type: handler, name: results }
    dependsOn: [frames, number]
  - id: alarm
    run: [false]
    dependsOn: [{ id: merge, on: failed }]
`;

t.test('the command line, programs and threads, with TLS', async (t) => {
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--threads', '2'],
  });
  const cli = (line: string, ...more: string[]) => cluster.cli(...line.split(' '), ...more);
  const file = join(temporary(t), 'pipeline.yaml');
  writeFileSync(file, PIPELINE);

  const run = await cli(`run --id p --file ${file}`);
  t.match(run, {
    code: 0,
    stderr: /p:alarm skipped because of p:merge\n.*p succeeded after .*: 4 succeeded, 1 skipped/s,
  });
  const output = ['split | 9007199254740993', ...[1, 2, 3].map((n) => `frames:${n} | ${n} 1`)];
  const [first, ...frames] = run.stdout.trimEnd().split('\n');
  t.strictSame([first, ...frames.sort()], output);

  for (const flags of ['', ' -f', ' -n 1', ' --all'])
    t.match(await cli(`logs p${flags}`), { code: 0, stdout: `${output.join('\n')}\n`, stderr: '' });
  t.match(JSON.parse((await cli('logs p:frames --json')).stdout.split('\n')[1] as string), {
    task: 'p:frames:2',
    name: '2',
    stream: 'stdout',
    text: '2 1\n',
  });

  // An element succeeds at its second attempt. `run` shows both attempts, and `logs` only the last.
  const twice = 'printf "try $QUORATE_ATTEMPT"; echo oh >&2; [ $QUORATE_ATTEMPT = 2 ]';
  t.match(await cli('run -q --as-log --id r --array 7-7 --max-attempts 2 -- sh -c', twice), {
    code: 0,
    stdout: '7 | try 1\n7 | try 2\n',
    stderr: '7 | oh\n7: attempt 2, on w1\n7 | oh\n',
  });
  t.match(await cli('logs r'), { stdout: '7 | try 2\n' });

  t.strictSame((await cluster.client.getTask('p:merge')).result?.value, [
    '1 1\n',
    '2 1\n',
    '3 1\n',
    9007199254740993n,
  ]);
  t.match((await cli('workflows p')).stdout, /^p:merge +succeeded +w1 .* p:frames, p:number$/m);
  t.match(
    (await cli(`submit --id p --max-attempts 1 --file ${file} --json`)).stdout,
    containing('"existing":true'),
  );

  // Each command that reads a workflow names the line of a mistake.
  const faulty = `${file}.yaml`;
  writeFileSync(faulty, 'tasks:\n  - id: a\n    run: echo hi\n    timout: 1s\n');
  const stderr = `error [invalidRequest]: ${faulty}:4: tasks[0].timout: unknown field; did you mean timeout?\n`;
  for (const command of ['run', 'submit', 'schedules add s --every 1h'])
    t.match(await cli(`${command} --file ${faulty}`), { code: 2, stderr }, command);

  // One failed element fails the array `a`, and the task that depends on its success.
  const failSecond = ['sh', '-c', 'echo $QUORATE_ARRAY_INDEX; [ $QUORATE_ARRAY_INDEX != 2 ]'];
  t.match(await cli('run --id a --array 1-3 --max-parallel 2 --', ...failSecond), {
    code: 1,
    stderr: /a:2 failed on w1 after [^:]+: .*code/,
  });
  t.match((await cli('workflows a --state failed')).stdout, /\nID .*\na:2 +failed .*\n$/);
  t.match((await cli('workflows p --graph')).stdout, /^p:frames +array +3 succeeded /m);

  t.match(await cli('run --id b --depends-on a -- true'), {
    code: 1,
    stderr: /a has failed because of task a:2/,
  });
  const { stdout } = await cli('run --depends-on a=failed -- sh -c', 'cat $QUORATE_RESULTS_FILE');
  t.match(
    stdout
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line)),
    [{ id: 'a:1', output: '1\n' }, { state: 'failed', exitCode: 1 }, { id: 'a:3' }],
  );
  t.match((await cli('retry a:2')).stderr, /or --dependents: b\n/);

  t.match(await cli('run --depends-on nothing -- true'), {
    code: 4,
    stderr: containing('dependencyNotFound'),
  });
  t.match(await cli('submit --array 5 -- true'), { code: 2, stderr: containing('FROM-TO') });
  t.match((await cli('workflows')).stdout, /^p +succeeded +5\/5 /m);

  t.match(
    (await cli(`schedules add s --every 1h --file ${file}`)).stdout,
    containing('a workflow of 5 tasks'),
  );
  const { id: taskId } = await cluster.client.schedules.run('s');
  t.match(await cluster.client.waitFor(taskId), { state: 'succeeded' });
  const metrics = await (await cluster.fetch(`${cluster.local.addresses[0]}/metrics`)).text();
  // The five are p and the scheduled run, the array `frames` of each, and the array r.
  t.match(metrics, containing('quorate_workflows_finished_total{outcome="succeeded"} 5\n'));

  // Ctrl-C cancels the whole array.
  const interrupted = cluster.startCli(...'run --id c --array 1-2 -- sleep 1000'.split(' '));
  await waitFor('a running element', () => interrupted.stderr().includes('c:1 running'));
  interrupted.process.kill('SIGINT');
  t.match(await interrupted.done, { signal: 'SIGINT' });
  t.match(await cluster.client.workflows.get('c'), { counts: { cancelled: 2 } });
});

/** Values must arrive as written: 1.10, 3.10 and 0640 keep their zeros, and no shell runs $(id). */
const RELEASE = `
parameters: { TAG: 1.10, NOTE: }
tasks:
  - id: build
    run: [sh, -c, 'echo "$NOTE"; echo ''{"file":"app-\${TAG}"}'' > $QUORATE_VALUE_FILE']
  - id: test
    run: [echo, '\${PYTHON}']
    array: { matrix: { PYTHON: [3.9, 3.10] }, maxParallel: 1 }
    dependsOn: [build]
  - id: copy
    run: [sh, -c, 'echo $QUORATE_WORKFLOW_MEMBER $QUORATE_RESULT_BUILD_FILE $QUORATE_ARRAY_INPUT of $QUORATE_ARRAY_SIZE']
    array: { inputs: [0640, { to: $(id) }], maxParallel: 1 }
    dependsOn: [build, test]
`;

t.test('parameters, a matrix, a list and a value, from the command line', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const file = join(temporary(t), 'release.yaml');
  writeFileSync(file, RELEASE);
  const cli = (line: string, ...more: string[]) => cluster.cli(...line.split(' '), ...more);
  const output = (tag: string): string =>
    [
      'build | $(id); "',
      'test:0 (3.9) | 3.9',
      'test:1 (3.10) | 3.10',
      `copy:0 | copy app-${tag} 0640 of 2`,
      `copy:1 | copy app-${tag} {"to":"$(id)"} of 2\n`,
    ].join('\n');
  const note = ['--param', 'NOTE=$(id); "'];

  t.match(await cli(`run --file ${file}`, ...note), { code: 0, stdout: output('1.10') });

  await cli(`schedules add s --every 1d --file ${file} --param TAG=2`, ...note);
  const { id: taskId } = await cluster.client.schedules.run('s');
  t.match(await cli(`logs -f ${taskId}`), { code: 0, stdout: output('2') });

  for (const [flags, error] of [
    [[], ':2: parameters.NOTE: it has no value'],
    [['--param', 'TAGS=1'], ':2: parameters: --param TAGS is not among them; did you mean TAG?'],
    [[...note, '--param', 'TAG=1;id'], ':5: tasks[0].run[2]: TAG is "1;id", which a shell could'],
  ] as const)
    t.match(await cli(`run --file ${file}`, ...flags), { code: 2, stderr: containing(error) });

  t.match(await cli('run --max-parallel 1 --matrix A=x,y --matrix B=z -- printenv A'), {
    stdout: '0 (x, z) | x\n1 (y, z) | y\n',
  });
  t.match(await cli('run --inputs [] -- false'), { code: 0, stderr: /succeeded .*: no tasks\n/ });
});

const CI = `parameters: { BRANCH: main, SECONDS: '0' }
unique: { key: 'ci-\${BRANCH}', onConflict: replace }
tasks:
  - { id: lint, run: 'false', allowFailure: true }
  - { id: docs, run: [sh, -c, exit 78], skipExitCodes: [78] }
  - { id: site, run: echo site, dependsOn: [docs] }
  - { id: test, run: [sleep, '\${SECONDS}'], dependsOn: [lint] }
  - { id: cleanup, run: echo clean, dependsOn: [{ id: test, on: always }] }
`;

t.test('failures, skips, keys and retries, from the command line', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const file = join(temporary(t), 'ci.yaml');
  writeFileSync(file, CI);
  const cli = (line: string, ...more: string[]) => cluster.cli(...line.split(' '), ...more);

  // A second run for the same branch replaces the first, whose cleanup still runs.
  const old = await cli(`submit --id old --max-attempts 1 --file ${file} --param SECONDS=600`);
  t.match(old, { code: 0, stderr: '' });
  await waitFor(
    'the old test',
    async () => (await cluster.client.getTask('old:test')).state === 'running',
  );
  t.match(await cli(`run --file ${file}`), {
    code: 0,
    stdout: 'cleanup | clean\n',
    stderr: /succeeded .*: 2 succeeded, 1 failed \(1 allowed\), 2 skipped\n/,
  });
  t.match(await cli('workflows old'), {
    stdout: /unique key +ci-main\n.*old:cleanup +succeeded/s,
  });

  t.match(await cli('run --array 1-9 --max-parallel 1 --fail-fast -- false'), {
    code: 1,
    stderr: /1 failed, 8 cancelled\n/,
  });

  // A member whose key belongs to an earlier task gets the outcome of that task.
  const shared = join(temporary(t), 'shared.yaml');
  writeFileSync(
    shared,
    "tasks: [{ id: a, run: 'false', unique: { key: k, ttl: 1h, onConflict: ignore } }]",
  );
  t.match(await cli(`run --id first --file ${shared}`), { code: 1 });
  t.match(await cli(`run --file ${shared}`), { code: 1, stderr: /:a failed as first:a did/ });

  // The retry includes the dependent task, so it prints no hint about --dependents.
  await cli('submit --id a --label case=hint --delay 1h -- true');
  await cli('submit --id b --label case=hint --depends-on a=succeededOrSkipped -- true');
  await cli('cancel a');
  t.match(await cli('retry --state cancelled --label case=hint'), {
    code: 0,
    stderr: '2 tasks tried again, 0 rejected\n',
  });
});

t.test('the examples that translate pipelines of other systems', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  let runs = 0;
  const run = async (name: string, ...parameters: string[]) => {
    const id = `p${++runs}`;
    const file = join(packageRoot(), `examples/pipelines/${name}.yaml`);
    const flags = parameters.flatMap((parameter) => ['--param', parameter]);
    const { code, stdout } = await cluster.cli('run', '--id', id, '--file', file, ...flags);
    const { skipped } = (await cluster.client.workflows.get(id)).counts;
    return { code, skipped, lines: stdout.trimEnd().split('\n').sort() };
  };

  // Programs may run as another user.
  const shared = temporary(t);
  chmodSync(shared, 0o777);
  t.strictSame(await run('release', 'TAG=3.0.1', `SHARED=${shared}`), {
    code: 0,
    skipped: 0,
    lines: [
      'attest | signed 1188828957 18',
      'draft | drafted 3.0.1',
      'upload | uploaded app-3.0.1.whl',
    ],
  });
  t.strictSame(readdirSync(shared), []);

  t.strictSame(await run('checks', 'MERGE_REQUEST=12'), {
    code: 0,
    skipped: 1,
    lines: [
      'index | no index',
      'lint | linted',
      'release-notes | notes of 12',
      ...['code', 'dependencies', 'secrets'].map(
        (target, n) => `scan:${n} (${target}) | scanned ${target}`,
      ),
      ...['1.13', '1.14', '1.15'].map((go, n) => `test:${n} (${go}) | tested with ${go}`),
    ],
  });

  t.strictSame(await run('notify'), {
    code: 1,
    skipped: 0,
    lines: ['bad-news | it went wrong', 'mail | p3 "state":"failed"'],
  });
  t.strictSame(await run('notify', 'EXIT_CODE=0'), {
    code: 0,
    skipped: 1,
    lines: ['good-news | all is well', 'mail | p4 "state":"succeeded"'],
  });
});

const until = (client: QuorateClient, id: string, test: (view: WorkflowView) => boolean) =>
  waitFor(`workflow ${id}`, async () => test(await client.workflows.get(id)));

t.test('an array of 100,000 and a chain of 10,000 cause no election', async (t) => {
  // The chain takes each manager nearly the default election timeout in CPU time, which they get
  // only on an idle machine. `make check ONLY=large-backlogs MEMBER=large-workflows` keeps that default.
  const managerArgs = process.env['IDLE_MACHINE'] === '1' ? [] : ['--election-ticks', '100'];
  const cluster = await TestCluster.start(t, { workers: [], managerArgs });
  const { client } = cluster;
  const { term } = await client.cluster.getLeader();

  await client.submit('frame', null, { id: 'array', array: { from: 1, to: 100_000 } });
  await client.submit('encode', null, { id: 'after', dependsOn: ['array'] });

  const flow = client.workflow('chain');
  let last = flow.add('work', null);
  for (let count = 1; count < 10_000; count++) last = flow.add('work', null, { dependsOn: [last] });
  await flow.submit();
  t.match(
    (await client.explain(last.id)).summary,
    /held up by task chain:work-1, through 9998 more/,
  );

  await client.cancel('chain:work-1');
  t.match(await flow.wait(), { counts: { cancelled: 10_000 }, causedBy: 'chain:work-1' });

  await client.cancel('array');
  await until(client, 'array', ({ counts }) => counts.cancelled > 50_000);
  t.equal((await client.cluster.getLeader()).term, term);

  await cluster.killLeader();
  t.match(
    await client.waitFor('after'),
    { state: 'cancelled', causedBy: 'array' },
    'the next leader continues',
  );
  t.match(await client.workflows.get('array'), { counts: { cancelled: 100_000, pending: 0 } });
});

t.test(
  "the example compresses this repository's dependencies, although a worker is killed",
  async (t) => {
    const example = join(packageRoot(), 'examples/compress');
    const cluster = await TestCluster.start(t, {
      plainText: 'the example is written for quorate dev',
      managers: 1,
      workerArgs: ['--handlers', join(example, 'handlers.mjs'), '--slots', '1'],
    });
    const { client } = cluster;

    const done = promisify(execFile)(
      process.execPath,
      [join(example, 'main.mjs'), packageRoot(), temporary(t)],
      {
        env: { QUORATE_MANAGERS: cluster.local.addresses.join() },
      },
    );
    const id = await waitFor('the workflow', async () => {
      for await (const view of client.workflows.list())
        if (view.counts.succeeded >= 3) return view.id;
      return null;
    });

    await cluster.killWorker('w1');
    t.match((await done).stdout, /all-\d+\.gz holds \d\d+ packages, sha256 [0-9a-f]{64}\n$/);
    const tasks = await client.listTasks({ handler: 'compress', limit: 1000 });
    t.ok(
      tasks.some(({ attempts }) => attempts.length > 1),
      'a part was compressed again',
    );
    t.match(await client.waitFor(id), { state: 'succeeded' });
  },
);
