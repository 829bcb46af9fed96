/** `--collect`, `--output-dir` and `quorate wait`, on real managers and workers. */
import { execFile } from 'node:child_process';
import {
  existsSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { QuorateClient } from '../../../src/client/quorate-client.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

const folder = temporary(t);
const dataDir = temporary(t);
mkdirSync(join(folder, 'secrets'));
writeFileSync(join(folder, 'secrets/WORD'), 'postgres', { mode: 0o600 });
const cluster = await TestCluster.start(t, {
  managers: 1,
  workers: ['w1'],
  directory: dataDir,
  workerArgs: ['--secrets', join(folder, 'secrets'), '--slots', '4'],
});
const { client, local } = cluster;

const list = (path: string): string[] => readdirSync(join(folder, path)).sort();
const read = (path: string): string => readFileSync(join(folder, path), 'utf8');

/** The job, and its output folder, have the same name. */
const run = (id: string, script: string, ...flags: string[]) =>
  cluster.cli(
    'run',
    '--id',
    id,
    '--output-dir',
    join(folder, id),
    ...flags,
    '--',
    'sh',
    '-c',
    script,
  );
const wait = (id: string, ...flags: string[]) =>
  cluster.cli('wait', id, '--output-dir', join(folder, id), ...flags);

async function runPython(program: string, token: string): Promise<string> {
  const env = {
    ...process.env,
    PYTHONPATH: join(packageRoot(), 'python'),
    QUORATE_MANAGERS: local.addresses.join(),
    QUORATE_TOKEN: token,
  };
  const python = process.env['TEST_PYTHON'] ?? 'python3';
  return (await promisify(execFile)(python, ['-B', '-c', program], { cwd: folder, env })).stdout;
}

t.test('a failure goes to .failed, until a retry has succeeded', async (t) => {
  const script = `echo out; echo err >&2; echo $N > n.txt; test $N = a || test -e ${folder}/fixed`;
  t.match(await run('grid', script, '--matrix', 'N=a,b', '--collect', '*.txt'), {
    code: 1,
    stdout: '',
  });
  t.same(list('grid'), ['.failed', '.quorate-output', '0']);
  t.same(
    ['stdout', 'stderr', 'files/n.txt'].map((name) => read(`grid/0/${name}`)),
    ['out\n', 'err\n', 'a\n'],
  );
  t.match(JSON.parse(read('grid/.failed/1/task.json')), {
    id: 'grid:1',
    matrix: { N: 'b' },
    exitCode: 1,
  });
  t.equal(read('grid/.failed/1/files/n.txt'), 'b\n');

  writeFileSync(join(folder, 'fixed'), '');
  await client.retry('grid');
  t.match(await Promise.all([wait('grid'), wait('grid')]), [{ code: 0 }, { code: 0 }]);
  t.same(list('grid'), ['.quorate-output', '0', '1']);
  t.equal(read('grid/1/files/n.txt'), 'b\n');
});

t.test('a folder with other content is refused before the submit', async (t) => {
  const refusal = (reason: RegExp) => ({ code: 2, stderr: reason });
  t.match(await run('secrets', 'true'), refusal(/has other content/));
  t.match(
    await cluster.cli('run', '--output-dir', join(folder, 'grid'), '--', 'true'),
    refusal(/belongs to grid/),
  );

  await client.deleteTask('grid');
  t.match(await run('grid', 'true'), refusal(/an earlier task with the id grid/));
  t.same(await client.listTasks(), []);

  t.match(await run('free', 'true', '--collect', '../x'), refusal(/leads out of the working/));
  t.same(list('free'), [], 'a refused submit leaves its folder free');
});

t.test('a long stdout is whole, and a masked one has another name', async (t) => {
  t.match(await run('long', 'seq 50000'), { code: 0 });
  t.equal(read('long/0/stdout').split('\n').length, 50_001);

  t.match(await run('masked', 'echo $WORD', '--secret', 'WORD'), {
    code: 74,
    stderr: /stdout.masked/,
  });
  t.same(list('masked/0'), ['stderr', 'stdout.masked', 'task.json']);
  t.match(await wait('masked', '--as-log'), { code: 0 });
});

t.test('wait exits as the task does, and a missing file fails the task', async (t) => {
  await client.submit({ id: 'three', run: ['sh', '-c', 'exit 3'], maxAttempts: 1 });
  t.match(await cluster.cli('wait', 'three'), { code: 3 });
  t.match(await cluster.cli('wait', 'nobody'), { code: 4 });
  t.match(await run('none', 'true', '--collect', 'x'), {
    code: 1,
    stderr: /no file that matches "x"/,
  });
});

t.test('the bar of a parent counts its children, and estimates the end', async (t) => {
  const handlers = join(folder, 'handlers.mjs');
  writeFileSync(
    handlers,
    `export default {
      gated: (_, { waitForSignal }) => waitForSignal('go'),
      parent: (_, { runChildren }) => runChildren('all', [1, 2, 3].map(() => ({ name: 'gated' }))),
    };`,
  );
  const worker = local.startWorker('w2', ['--handlers', handlers]);
  await client.submit({ id: 'parent', name: 'parent' });

  const call = cluster.startCli('wait', 'parent');
  await waitFor('the bar', () => call.stderr().includes('0/3'), call.stderr);
  const [first, ...others] = await client.listTasks({ handler: 'gated' });
  await client.signal(first?.id as string, 'go');
  await waitFor('the estimate', () => /1\/3 33%.* left/.test(call.stderr()), call.stderr);

  for (const { id } of others) await client.signal(id, 'go');
  t.match(await call.done, { code: 0 });
  await local.stopOne(worker);
});

t.test('members have their names, and an allowed failure is no success', async (t) => {
  await client.workflows.submit({
    id: 'flow',
    tasks: [
      { id: 'each', run: ['true'], array: { inputs: ['x', 'y'] } },
      { id: 'lint', run: ['false'], allowFailure: true, maxAttempts: 1 },
      { id: 'alarm', run: ['true'], dependsOn: [{ id: 'each', on: 'failed' }] },
    ],
  });
  t.match(await wait('flow'), { code: 1, stderr: /flow succeeded/ });
  t.same([list('flow'), list('flow/.failed')], [['.failed', '.quorate-output', 'each'], ['lint']]);
  t.match(JSON.parse(read('flow/each/1/task.json')), { input: 'y' });
});

t.test('elements that were cancelled before their start leave nothing', async (t) => {
  await client.submit({ id: 'many', run: ['true'], array: { from: 1, to: 3000 }, delay: '1h' });
  await client.cancel('many');
  const { code, stderr } = await wait('many');
  t.same([code, list('many')], [130, ['.quorate-output']]);
  t.notMatch(stderr, /missing/);
});

t.test(
  'the SDK, Python and HTTP read the files, but only for the submitter or an admin',
  async (t) => {
    const connect = async (name: string) => {
      const { token } = await client.tokens.create({ name, role: 'execute' });
      const user = new QuorateClient({ managers: local.addresses, token });
      t.teardown(() => user.close());
      return { user, token };
    };
    const [ann, bob] = [await connect('ann'), await connect('bob')];
    const argv = ['sh', '-c', 'mkdir d; head -c 900000 /dev/urandom > d/ä.bin'];
    await ann.user.submit({
      id: 'own',
      run: { type: 'exec', argv, collect: ['d'] },
      array: { from: 0, to: 0 },
    });
    await ann.user.waitFor('own');

    t.same(await ann.user.saveFiles('own:0', join(folder, 'sdk')), ['d/ä.bin']);
    await t.rejects(ann.user.saveFiles('own:0', join(folder, 'sdk')), { code: 'invalidRequest' });
    mkdirSync(join(folder, 'empty'));
    symlinkSync('empty', join(folder, 'link'));
    await ann.user.saveFiles('own:0', join(folder, 'link'));
    t.same(list('empty'), ['d'], 'a folder that exists is filled, and not replaced');
    await t.rejects(bob.user.saveFiles('own:0', join(folder, 'bob')), { code: 'permissionDenied' });
    await t.rejects(client.saveFiles('own', join(folder, 'bob')), { code: 'filesNotFound' });
    t.same(
      list('').filter((name) => /bob|partial/.test(name)),
      [],
    );

    const headers = { accept: 'application/x-tar' };
    const response = await cluster.fetch(`${local.addressOf(1)}/v1/tasks/own:0/files`, { headers });
    t.ok(Buffer.from(await response.arrayBuffer()).equals(await buffer(client.readFiles('own:0'))));

    const program = `import os; from quorate.client import QuorateClient as C
print(C().save_files("own:0", "py"))
os.mkdir("here"); os.chdir("here"); C().save_files("own:0", "."); print(os.listdir())`;
    t.equal(await runPython(program, ann.token), "['d/ä.bin']\n['d']\n");
    t.equal(read('py/d/ä.bin'), read('sdk/d/ä.bin'));
  },
);

t.test('the files of a failure or a timeout need an explicit request', async (t) => {
  const flags = ['--collect', 'report', '--collect', 'missing', '--max-attempts', '1'];
  t.match(await run('red', 'echo red > report; echo log; exit 3', ...flags), { code: 3 });
  t.match(await run('hung', 'echo hung > report; sleep 600', ...flags, '--timeout', '2s'), {
    code: 124,
  });
  t.same(
    [read('red/.failed/0/files/report'), read('hung/.failed/0/files/report')],
    ['red\n', 'hung\n'],
  );

  await t.rejects(client.saveFiles('red', join(folder, 'red-sdk')), {
    code: 'filesNotFound',
    message: /allowFailed/,
  });
  t.same(await client.saveFiles('red', join(folder, 'red-sdk'), { allowFailed: true }), ['report']);

  const get = (query: string) =>
    cluster.fetch(`${local.addressOf(1)}/v1/tasks/red/files${query}`, {
      headers: { accept: 'application/x-tar' },
    });
  t.equal((await get('')).status, 404);
  t.match(await (await get('?allowFailed=true')).text(), /^report\0/);

  const program = `from quorate.client import QuorateClient as C
try: C().save_files("red", "red-py")
except Exception as error: print(error.code)
try: C().save_files("red", "red-py", allow_failed="false")
except TypeError: print("TypeError")
print(C().save_files("red", "red-py", allow_failed=True))`;
  const { token } = await client.tokens.create({ name: 'root', role: 'admin' });
  t.equal(await runPython(program, token), "filesNotFound\nTypeError\n['report']\n");
});

t.test('each client can rerun a failure after its rollback, if it says so', async (t) => {
  const exec = (program: string) => ({ type: 'exec' as const, argv: [program] });
  const unique = { key: 'order', onConflict: 'replace' } as const;
  await client.submit({ id: 'ship', run: exec('false'), maxAttempts: 1, unique });
  const dependsOn = [{ id: 'ship', on: 'ranAndFailed' as const }];
  await client.submit({ id: 'refund', run: exec('true'), dependsOn });
  await client.waitFor('refund');
  // The failure is now outdated, so a copy takes the place of a retry.
  await client.waitFor((await client.submit({ run: exec('true'), unique })).id);

  t.match((await cluster.cli('rerun', 'ship')).stderr, /quorate rerun --after-rollback ship/);
  t.match(await cluster.cli('rerun', 'ship', '--after-rollback', '--id', 'by-cli'), { code: 0 });
  await client.waitFor('by-cli');

  await t.rejects(client.rerun('ship'), { code: 'retryRejected' });
  await client.waitFor((await client.rerun('ship', { afterRollback: true })).id);

  const program = `from quorate.client import QuorateClient as C
try: C().rerun("ship")
except Exception as error: print(error.code)
print(C().rerun("ship", id="by-python", after_rollback=True).id)`;
  const { token } = await client.tokens.create({ name: 'operator', role: 'admin' });
  t.equal(await runPython(program, token), 'retryRejected\nby-python\n');
  await client.waitFor('by-python');
});

t.test('what a node has is missing while it is down, and for good once it is lost', async (t) => {
  const argv = [
    'sh',
    '-c',
    'head -c 5000 /dev/zero > zeros; echo $QUORATE_ARRAY_INDEX of $QUORATE_ARRAY_SIZE',
  ];
  await client.submit({
    id: 'sweep',
    run: { type: 'exec', argv, collect: ['zeros'] },
    array: { from: 1, to: 4 },
  });
  await client.waitFor('sweep');
  await cluster.killWorker('w1');
  rmSync(join(folder, 'long/0'), { recursive: true });
  rmSync(join(folder, 'red/.failed'), { recursive: true });

  t.match(await wait('sweep'), { code: 74, stderr: /no response from node w1.*sweep:1.*sweep:4/ });
  t.match(await wait('long'), { code: 74, stderr: /no response from node w1/ });
  t.same([list('sweep'), list('long')], [['.quorate-output'], ['.quorate-output']]);
  t.match(await wait('red'), { code: 3, stderr: /lacks the files of red: node w1/ });
  t.same(list('red/.failed/0'), ['stderr', 'stdout', 'task.json']);

  await waitFor('the delete of the node', () =>
    client.nodes.delete('w1').then(
      () => true,
      () => null,
    ),
  );
  for (const id of ['sweep', 'long'])
    t.match(await wait(id), {
      code: 74,
      stderr: /from node w1, which the cluster no longer has.*the output is gone/,
    });

  const findArchive = (id: string) =>
    resolve(dataDir, ...globSync(`**/collected/*-${id}.tar`, { cwd: dataDir }));
  rmSync(findArchive('sweep:2'));
  writeFileSync(findArchive('sweep:3'), readFileSync(findArchive('sweep:3')).fill(1, 600, 601));
  writeFileSync(findArchive('sweep:4'), readFileSync(findArchive('sweep:4')).fill(1, 0, 100));
  await local.startWorker('w1').ready;
  await waitFor('the node', () => buffer(client.readFiles('sweep:1')).catch(() => null));

  t.match(await wait('sweep'), {
    code: 74,
    stderr: /quorate rerun sweep:2.*quorate wait COPY --output-dir.*sweep:2, sweep:3, sweep:4/,
  });
  t.same(list('sweep'), ['.quorate-output', '1']);
  t.match(await wait('red'), { code: 3 });
  t.same([read('red/.failed/0/stdout'), read('red/.failed/0/files/report')], ['log\n', 'red\n']);
  t.match(await cluster.cli('rerun', 'sweep:2', '--id', 'copy'), { stdout: 'copy\n' });
  t.match(await wait('copy'), { code: 0 });
  t.equal(readFileSync(join(folder, 'copy/0/stdout'), 'utf8'), '2 of 4\n');
  t.same(list('copy/0/files'), ['zeros']);
  t.match(await wait('long'), { code: 0 });
  t.ok(existsSync(join(folder, 'long/0/stdout')));
});
