/** Handlers in processes on real clusters, their guide and their examples. See also contract.test.ts. */
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { startAgent } from '../../../src/agent/index.ts';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { defineHandlers, Worker } from '../../../src/worker/index.ts';
import {
  cli,
  environmentFor,
  isAlive,
  startCli,
  TestCluster,
  temporary,
} from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { findPython, NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const PYTHONPATH = join(packageRoot(), 'dist/python');

/**
 * The Python handlers of these tests. A test can delay their import by creating the file
 * `tasks.py.slow`. The import then creates `tasks.py.loading`, and waits.
 */
const TASKS = `import os, subprocess, time
from quorate import handler
while os.path.exists(__file__ + ".slow"):
    open(__file__ + ".loading", "w").close()
    time.sleep(0.05)
@handler
def echo(input, context): return input
@handler
def reverse(input, context): return input[::-1]
@handler
def gather(input, context): return [repr(each.value) for each in context.results()]
@handler
def lookup(input, context): return {}[input]
@handler
def crash(input, context): os._exit(1)
@handler
def count(input, context):
    for _ in range(2): context.set_checkpoint("seen", context.get_checkpoint("seen", b"") + b"x")
    if context.attempt == 1: os._exit(1)
    if context.attempt == 2: raise ValueError()
    return len(context.get_checkpoint("seen"))
@handler
def oversized(input, context): context.set_checkpoint("a", "x" * (5 << 20))
@handler
def saves(input, context):
    if context.get_checkpoint("reason"): return context.get_checkpoint("reason")
    context.set_checkpoint("begun", True)
    context.progress(0.5, "waiting")
    context.wait_for_stop()
    context.set_checkpoint("reason", context.stop_reason)
    print(context.stop_reason)
@handler
def hangs(input, context):
    child = subprocess.Popen(["sleep", "600"])
    variables = [os.environ.get(name) for name in input]
    context.progress({"pids": [os.getpid(), child.pid], "variables": variables, "devices": context.devices})
    child.wait()
`;

function writeTasks(t: Test, text = TASKS): string {
  const file = join(temporary(t), 'tasks.py');
  writeFileSync(file, text);
  return file;
}

t.test('an embedded agent runs Python beside TypeScript', NEEDS_PYTHON, async (t) => {
  const file = writeTasks(t);
  const jobs = defineHandlers({
    parent: (_, { runChildren }) =>
      runChildren(
        'all',
        ['ab', 'cd'].map((input) => ({ name: 'reverse', input })),
      ),
    plain: () => 'plain',
  });
  const { client, worker, close } = await startAgent({
    dataDir: temporary(t),
    handlers: [jobs, pathToFileURL(file)],
    worker: { python: PYTHON, processes: 1 },
    logger: silentLogger,
  });
  t.teardown(() => close({ timeout: 0 }));

  /** Starts a task that occupies the only Python process until it is stopped. */
  const begin = async () => {
    const { id } = await client.submit('saves', null, { stopTimeout: '10m' });
    await waitFor(
      'progress',
      async () => (await client.getTask(id)).progress?.message === 'waiting',
    );
    return id;
  };

  await t.test('children, dependencies and checkpoints', async (t) => {
    t.same(await client.run('parent', null), ['ba', 'dc']);

    const inputs = [Uint8Array.of(97), { a: null }, null];
    const dependsOn = await Promise.all(
      inputs.map(async (input) => (await client.submit('echo', input)).id),
    );
    t.same(await client.run('gather', null, { dependsOn }), ["b'a'", "{'a': None}", 'None']);
    t.same(await client.run('gather', null), []);

    // Each of three attempts adds two bytes to the checkpoint.
    t.equal(await client.run('count', null, { backoff: { delay: 1 } }), 6);
    await t.rejects(client.run('oversized', null, { stopTimeout: '10m' }), {
      code: 'checkpointsTooLarge',
    });
  });

  await t.test('failures are grouped by their traceback', async (t) => {
    // `lookup` is in line 13 of TASKS.
    for (const key of ['a', 'b'])
      t.match(
        await client.run('lookup', key, { maxAttempts: 1 }).catch(({ stack }) => stack),
        /at lookup \(.*tasks.py:13\)/,
      );
    t.match((await client.getErrorGroups({ handler: 'lookup' })).groups, [{ count: 2 }]);
  });

  await t.test('a task that waits for a process has not begun, and can be cancelled', async (t) => {
    const id = await begin();
    // This timeout of 1 ms would expire at once if the wait counted as running.
    const waiting = await client.submit('echo', 1, { timeout: 1 });
    await waitFor('its arrival', () => worker.stats.running === 2);
    await client.run('plain', null);
    t.equal((await client.getTask(waiting.id)).state, 'assigned');

    await client.cancel(waiting.id);
    t.equal((await client.waitFor(waiting.id)).state, 'cancelled');
    await client.cancel(id);
    t.match(await client.waitFor(id), { state: 'cancelled', result: { output: 'cancelled\n' } });
  });

  await t.test('a handler can store a checkpoint after it was asked to stop', async (t) => {
    const id = await begin();
    await client.nodes.drain(worker.nodeId, { deadline: 0, wait: true });
    await client.nodes.undrain(worker.nodeId);
    t.equal((await client.waitFor(id)).result?.value, 'shutdown');
  });

  await t.test(
    'a slow replacement costs no attempt, and holds back no other handler',
    async (t) => {
      // The Python process crashes, and its successor hangs in the import. Meanwhile the worker
      // stops offering the Python handlers, and hands their task back.
      writeFileSync(`${file}.slow`, '');
      await t.rejects(client.run('crash', null, { maxAttempts: 1 }), { code: 'processExited' });
      const { id } = await client.submit('echo', 1, { maxAttempts: 1 });
      await waitFor(
        'the withdrawal',
        async () => !(await client.nodes.list())[0]?.capabilities?.handlers.includes('echo'),
      );
      await waitFor('its return', async () => (await client.getTask(id)).state === 'pending');
      t.equal(await client.run('plain', null), 'plain');

      rmSync(`${file}.slow`);
      const { state, attempts } = await client.waitFor(id);
      t.equal(state, 'succeeded');
      t.match(attempts.map(({ outcome }) => outcome).join(), /^(released,)?succeeded$/);
    },
  );
});

t.test('workers in a cluster with TLS', NEEDS_PYTHON, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client, local } = cluster;
  const managers = local.addresses;
  const token = readFileSync(local.tokenFile('worker'), 'utf8');
  const { token: submit } = await client.tokens.create({ name: 'shop', role: 'submit' });
  const more = { ADMIN: `${local.credentials.token}`, QUORATE_MY_TOKEN: submit, SHOP: submit };
  const options = { managers, env: { QUORATE_TOKEN: token, RENAMED: token, OWN: 'kept', ...more } };
  const toArgs = (file: string, ...more: string[]) => [
    'worker',
    '--allow',
    'handlers',
    '--processes',
    '1',
    '--handlers',
    file,
    ...more,
  ];

  await t.test('processes get only a submit token, and end with a killed worker', async (t) => {
    const worker = startCli(
      t,
      toArgs(writeTasks(t), '--python', PYTHON, '--device', `card=${process.pid}`),
      options,
    );
    const { id } = await client.submit('hangs', Object.keys(options.env), { devices: { card: 1 } });
    const data = await waitFor(
      'progress',
      async () => (await client.getTask(id)).progress?.data,
      worker.stderr,
    );
    // The values are in the order of `options.env`. Only OWN and SHOP reach the handler.
    t.match(data, {
      variables: [null, null, 'kept', null, null, submit],
      devices: { card: [`${process.pid}`] },
    });

    worker.process.kill('SIGKILL');
    await t.resolves(waitFor('their end', () => !(data as { pids: number[] }).pids.some(isAlive)));
  });

  await t.test('an import error ends the command with its traceback', async (t) => {
    t.match(await cli(t, toArgs(writeTasks(t, 'import absent'), '--python', PYTHON), options), {
      code: 2,
      stderr:
        /error \[invalidHandlers\].*\n {2}Traceback.*tasks.py", line 1.*No module named 'absent'/s,
    });
  });

  await t.test('close() does not wait for an import', async (t) => {
    const file = writeTasks(t);
    writeFileSync(`${file}.slow`, '');
    const worker = new Worker({
      managers,
      token,
      dataDir: null,
      handlers: pathToFileURL(file),
      python: PYTHON,
      containers: true,
      dockerHost: `${file}.sock`,
    });

    const rejected = t.rejects(worker.start(), { code: 'shuttingDown' });
    await waitFor('the import', () => existsSync(`${file}.loading`));
    await worker.close();
    await rejected;
  });

  const hasPerl = spawnSync('perl', ['-MJSON::PP', '-e1']).status === 0;
  await t.test(
    'the example in Perl',
    { skip: !hasPerl && 'JSON::PP is not installed' },
    async (t) => {
      const file = join(packageRoot(), 'examples/perl-handlers/handlers.pl');
      // The example must stay short.
      t.ok(readFileSync(file, 'utf8').split('\n').length < 60);
      startCli(t, toArgs(file), options);
      const { id } = await client.submit('countWords', { text: 'Été ou été' });
      t.match((await client.waitFor(id)).result, {
        value: { été: 2, ou: 1 },
        output: 'counting in attempt 1\n',
      });
      await t.rejects(client.run('countWords', {}, { maxAttempts: 1 }), {
        message: /the input has no text/,
      });
    },
  );

  const python = findPython('sklearn');
  await t.test(
    'the example with scikit-learn',
    { skip: python === null && 'sklearn is not installed' },
    async (t) => {
      const terminal = new Terminal(t, { ...environmentFor(managers), PYTHONPATH });
      cpSync(join(packageRoot(), 'examples/python-handlers'), terminal.home, { recursive: true });
      startCli(t, toArgs(join(terminal.home, 'tasks.py'), '--python', `${python}`), options);
      t.equal(await terminal.run(`${python} submit.py 5.1 3.5 1.4 0.2`), 'setosa\n');
      await t.rejects(terminal.run(`${python} submit.py 1`), {
        message: /expected the length and width/,
      });
    },
  );
});

t.test('the guide works as it is written, and with an agent', NEEDS_PYTHON, async (t) => {
  const port = await freePort(new Set(), null);
  const terminal = new Terminal(t, { QUORATE_MANAGERS: `127.0.0.1:${port}` });
  // django.test.ts runs the middleware, which needs a library. The one for GPUs needs a GPU.
  const blocks = BLOCKS.filter(
    ({ page, heading }) =>
      page === 'docs/guides/python.md' && !['Middleware', 'GPUs'].includes(heading),
  );
  const python = blocks.filter(({ language }) => language === 'python');
  const unitTest = python.findIndex(({ heading }) => heading === 'Test a handler');
  const write = (name: string, parts: typeof blocks): void =>
    writeFileSync(join(terminal.home, name), parts.map(({ text }) => text).join(''));

  // The guide shows the handlers first, then their unit test, and then the client.
  write('tasks.py', python.slice(0, unitTest));
  write('test_tasks.py', python.slice(unitTest, unitTest + 1));
  write('calls.py', python.slice(unitTest + 1));
  terminal.addProgram('python3', `exec '${PYTHON}' "$@"`);
  t.match(
    await terminal.run(`PYTHONPATH=${PYTHONPATH} python3 -m unittest 2>&1`),
    /Ran 1 test.*OK/s,
  );

  await terminal.run(`quorate dev --managers 1 --workers 0 --port ${port}`);
  let output = '';
  for (const { text } of blocks.filter(({ language }) => language === 'sh'))
    for (const command of text.trim().split('\n')) output = await terminal.run(command);
  t.same(JSON.parse(output), [1, 2]);
  t.equal(await terminal.run('quorate run --handler poll --input 0'), '1\n');

  t.equal(
    await terminal.run(`PYTHONPATH=${PYTHONPATH} python3 calls.py`),
    '[1, 2]\npending\ncancelled\n[[1], [2]]\nsucceeded hello world\n[5, 5]\nsucceeded\n',
  );
  await terminal.stop();

  // An agent serves these handlers beside a JavaScript handler.
  writeFileSync(join(terminal.home, 'jobs.mjs'), 'export default { plain: () => 7 }');
  await terminal.run(
    `quorate agent --data-dir data --listen 127.0.0.1:${port} --allow handlers --handlers jobs.mjs --handlers tasks.py --python '${PYTHON}'`,
  );
  const run = 'env -u QUORATE_MANAGERS QUORATE_DATA_DIR=data quorate run --handler';
  t.match(await terminal.run(`${run} train --input '{"turns": 2}' 2>&1`), /^turn 0$.*^turn 1$/ms);
  t.equal(await terminal.run(`${run} plain`), '7\n');
});
