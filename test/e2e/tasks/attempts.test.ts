/**
 * Retries, rejections and stuck attempts on four real workers, whose handlers are in
 * faulty-worker.ts. The worker `broken` fails its tasks, and only `newer` accepts a new input.
 *
 * The handlers `work` and `deaf` run until the file `gate` exists, and `deaf` ignores a request to
 * stop. `limited` runs one task at a time, and postpones its very first attempt.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { environmentFor, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

t.test('attempts on real processes', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client, local } = cluster;
  const directory = temporary(t);
  const handlers = join(import.meta.dirname, '../../support/e2e/faulty-worker.ts');
  for (const name of ['broken', 'newer', 'plain', 'threads'])
    startCli(
      t,
      [
        'worker',
        '--node',
        name,
        '--label',
        `name=${name}`,
        '--handlers',
        handlers,
        ...(name === 'threads' ? ['--threads', '2'] : ['--slots', '10']),
      ],
      { managers: local.addresses, env: { FAULT: name } },
    );
  await waitFor('the workers', async () => (await client.nodes.list()).length === 4);

  const on = (name: string) => ({
    constraints: [{ label: 'name', operator: 'in' as const, values: [name] }],
  });
  const runMany = async (count: number, name: string, input: object, options = {}) => {
    const task = { run: { type: 'handler' as const, name, input }, ...options };
    const results = await client.submitMany(Array.from({ length: count }, () => ({ ...task })));
    const tasks = [];
    for (const { id } of results) tasks.push(await client.waitFor(id));
    return tasks;
  };
  const metrics = async () => (await cluster.fetch(`${local.addresses[0]}/metrics`)).text();
  const untilRunning = (id: string) =>
    waitFor(`${id} to run`, async () => (await client.getTask(id)).state === 'running');

  await t.test('one of four nodes fails every task, and none of 300 fails for good', async (t) => {
    const gate = join(directory, 'work');
    const all = runMany(300, 'work', { gate });
    // The node is slowed, so waiting for more retries would take a minute.
    await waitFor('a retry to fail while the other nodes are full', async () => {
      const tasks = await client.listTasks({ state: 'pending', limit: 5, order: 'oldest' });
      return tasks.some(({ attempt }) => attempt === 2);
    });
    t.match(await metrics(), /^quorate_nodes_slowed 1$/m);
    t.same((await cluster.cli('nodes')).stdout.match(/^\S+(?= +ready, slowed)/gm), ['broken']);

    writeFileSync(gate, '');
    t.same(
      (await all).filter(({ state }) => state !== 'succeeded'),
      [],
    );

    /** Runs eight more tasks, and tells whether `broken` then counts as worse than the others. */
    const probeDegraded = async () => {
      await runMany(8, 'work', { gate }, { backoff: { delay: 0 } });
      return (await client.nodes.get('broken')).degraded.length > 0;
    };
    await waitFor('the node to be degraded', probeDegraded);
    t.match((await cluster.cli('status')).stdout, /Node broken is degraded for handler work/);
    t.match(JSON.stringify((await client.cluster.getOverview()).alerts), /Node broken is degraded/);
    t.same((await metrics()).match(/^quorate_alerts\{code="nodeDegraded".*/gm), [
      'quorate_alerts{code="nodeDegraded",subject="broken",severity="critical",notify="true"} 1',
    ]);

    // This file makes `broken` work again.
    writeFileSync(`${gate}.repaired`, '');
    await waitFor('the node to recover', async () => !(await probeDegraded()));
    t.match(await metrics(), /^quorate_nodes_slowed 0$/m);
  });

  await t.test('tasks that only the newer worker accepts go there', async (t) => {
    const tasks = await runMany(100, 'convert', { format: 'webp' }, { maxAttempts: 1 });
    t.same(
      [...new Set(tasks.map(({ state, nodeId }) => `${state} ${nodeId}`))],
      ['succeeded newer'],
    );
    t.equal(Math.max(...tasks.map(({ attempts }) => attempts.length)), 2, 'after one rejection');
    await t.rejects(client.run('convert', { format: 'gif' }), { code: 'invalidInput' });
  });

  await t.test('concurrency and postponing, in the main thread and in threads', async (t) => {
    for (const node of ['plain', 'threads']) {
      const file = join(directory, node);
      const [first] = await runMany(3, 'limited', { file }, { ...on(node), maxAttempts: 1 });
      t.match(first, {
        attempts: [{ outcome: 'postponed' }, { outcome: 'succeeded' }],
        result: { value: 1 },
      });

      // Each attempt writes ( at its start and ) at its end, so no two attempts have overlapped.
      t.equal(readFileSync(file, 'utf8'), '()()()()');
    }
  });

  await t.test('a handler that does not stop keeps its key, and blocks a drain', async (t) => {
    const gate = join(directory, 'deaf');
    const options = { ...on('plain'), unique: 'key', timeout: 50, stopTimeout: 0 };
    await client.submit('deaf', { gate }, { ...options, id: 'stuck' });
    await waitFor('it to be stuck', async () => (await client.getTask('stuck')).stuckAt > 0);
    await t.rejects(client.submit('deaf', { gate }, options), { code: 'uniqueConflict' });
    t.match(await metrics(), /^quorate_alerts\{code="taskStuck".* 1$/m);
    t.match(await cluster.cli('nodes', 'drain', 'plain', '--wait', '--deadline', '0'), {
      code: 1,
      stderr: /1 task left.*drainIncomplete.*cancel --force stuck/s,
    });

    await cluster.cli('cancel', '--force', 'stuck');
    t.match(await client.getTask('stuck'), {
      state: 'cancelled',
      attempt: 1,
      result: { output: 'started\n' },
    });

    // A thread can be ended, so there the same handler does not block a drain.
    await client.submit(
      'deaf',
      { gate },
      { ...on('threads'), unique: 'key', stopTimeout: 0, id: 'moved' },
    );
    await untilRunning('moved');
    t.equal((await client.nodes.drain('threads', { deadline: 0, wait: true })).tasks, 0);
    t.match(await client.getTask('moved'), { state: 'pending', attempt: 0 });
  });

  await t.test('restarts by a file watcher cost a task nothing', async (t) => {
    await client.submit('untilThere', { file: join(directory, 'never') }, { id: 'long' });
    const env = { ...process.env, ...environmentFor(local.addresses), QUORATE_DATA_DIR: directory };
    // Each round starts a program with the worker `images-1`, signals it, and kills it, as a
    // watcher does. The flags give the program its own SIGTERM listener, which does nothing or
    // exits.
    const rounds = [
      ['', 'SIGTERM'],
      ['--own-listener', 'SIGTERM'],
      ['--exit', 'SIGTERM'],
      ['', 'SIGUSR2'],
      ['', 'SIGHUP'],
      ['', 'SIGINT'],
    ] as const;
    for (const [restarts, [flag, signal]] of rounds.entries()) {
      const child = spawn(
        process.execPath,
        [join(import.meta.dirname, '../../support/e2e/sdk-worker.ts'), flag],
        {
          env,
        },
      );
      const exited = once(child, 'exit');
      t.teardown(() => void child.kill('SIGKILL'));
      await waitFor(
        'the next attempt',
        async () => (await client.getTask('long')).attempts[restarts]?.startedAt,
      );
      t.match(await client.getTask('long'), { attempt: 1, quarantinedUntil: 0 });

      child.kill(signal);
      await waitFor('the shutdown', async () => (await client.nodes.get('images-1')).stopping);
      child.kill('SIGKILL');
      await exited;
    }
  });
});
