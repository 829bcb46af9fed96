/** --timestamps, --since and --print-task-output, with real workers. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

const sh = (script: string) => ({ type: 'exec' as const, argv: ['/bin/sh', '-c', script] });
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z /gm;

t.test('the times of log lines', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client, local } = cluster;
  const directory = temporary(t);
  /** Shell code that waits until the test opens this gate. */
  const until = (name: string) => `until [ -e ${directory}/${name} ]; do sleep 0.05; done`;
  const openGate = (name: string) => writeFileSync(join(directory, name), '');
  const logs = async (...args: string[]) => (await cluster.cli('logs', ...args)).stdout;

  /** Waits for a line, and returns a time after it and before all that follows. */
  const timeAfter = async (id: string, text: string): Promise<string> => {
    const time = await waitFor(text, async () => {
      for await (const chunk of client.logs(id, { timestamps: true }))
        if (chunk.bytes.includes(text)) return chunk.time;
      return null;
    });
    await waitFor('a later time', () => Date.now() > time);
    return new Date(time + 1).toISOString();
  };

  await t.test('select and mark the lines of all attempts, live and afterwards', async (t) => {
    const first = `seq 30000; echo old; ${until('a')}; echo crash; exit 1`;
    await client.submit({
      id: 'a',
      run: sh(
        `if [ $QUORATE_ATTEMPT = 1 ]; then ${first}; fi; echo again; ${until('b')}; echo end`,
      ),
      backoff: { delay: 0 },
      maxAttempts: 2,
    });

    const since = await timeAfter('a', 'old');
    const following = cluster.startCli('logs', 'a', '-f', '--since', since);
    t.match(await cluster.cli('logs', 'a', '--since', since), {
      stdout: '',
      stderr: `a has written nothing since ${since} (running)\n`,
    });

    openGate('a');
    const later = await timeAfter('a', 'again');
    openGate('b');
    t.match(await following.done, {
      stdout: 'crash\nagain\nend\n',
      stderr: 'a: attempt 2, on w1\n',
    });

    const marked = await logs('a', '--since', since, '--timestamps');
    t.equal(marked.replace(TIME, 'T '), 'T crash\nT again\nT end\n');
    // The text begins with an ISO time, so comparing the strings compares the times.
    t.ok(marked >= since && marked < later);
    t.match(await cluster.cli('logs', 'a', '--since', later), { stdout: 'end\n', stderr: '' });
    t.equal(await logs('a', '--since', later, '-n', '5'), 'end\n');
    // These are the 30,000 lines of `seq`, and old, crash, again and end.
    t.equal((await logs('a', '--since', '1h', '-t')).match(TIME)?.length, 30_004);
    t.match(JSON.parse(await logs('a', '--since', later, '-t', '--json')), { text: 'end\n' });
    t.match((await client.getTask('a')).result, { output: 'again\nend\n' });
  });

  await t.test('include the instances of a service that have crashed', async (t) => {
    // The first instance crashes when the gate opens. Its successor finds the gate open, and stays.
    const script = `[ -e ${directory}/c ] && echo restarted && exec sleep 1000; echo up; ${until('c')}; echo fatal; exit 1`;
    await client.apply({ services: { web: { command: sh(script).argv } } });
    const { id } = await waitFor('an instance', async () => {
      const { instances } = await client.services.get('web');
      return instances[0];
    });

    const since = await timeAfter(id, 'up');
    openGate('c');
    const read = () => cluster.cli('services', 'logs', 'web', '--since', since, '-t');
    const lines = await waitFor('the next instance', async () => {
      const { stdout } = await read();
      return stdout.includes('restarted') && stdout;
    });
    t.match(lines, new RegExp(`^${id} \\| \\S+Z fatal\n\\S+ \\| \\S+Z restarted\n$`));
    await client.services.delete('web');
  });

  await t.test('are printed by a worker, which never waits for its stdout', async (t) => {
    const module = join(directory, 'handlers.mjs');
    // A child that inherits stdout makes the pipe blocking. `inherit` logs while such a child runs,
    // lets the child write 3 MB, and returns its exit code. `flood` logs 30 MB after such a child.
    writeFileSync(
      module,
      `import { execFileSync, spawn } from 'node:child_process';
      import { once } from 'node:events';
      export default { async inherit(_, { log }) {
        const script = 'read go; head -c 3000000 /dev/zero';
        const child = spawn('sh', ['-c', script], { stdio: ['pipe', 'inherit', 'inherit'] });
        log('printed while the child runs');
        await new Promise((resolve) => setImmediate(() => setImmediate(resolve)));
        child.stdin.end('go\\n');
        return (await once(child, 'exit'))[0];
      }, flood(_, { log }) {
        execFileSync('true', { stdio: 'inherit' });
        for (let line = 0; line < 3000; line++) log('x'.repeat(9999));
        console.log('y'.repeat(1e6));
      } };`,
    );

    const token = readFileSync(local.tokenFile('worker'), 'utf8').trim();
    const flags = ['--node', 'w2', '--label', 'prints=yes', '--handlers', module];
    const worker = startCli(t, ['worker', ...flags, '--print-task-output', '--json'], {
      managers: local.addresses,
      env: { QUORATE_TOKEN: token },
    });

    const constraints = [{ label: 'prints', operator: 'exists' as const }];
    await client.submit({ id: 'p', queue: 'mail', run: sh('echo hello >&2'), constraints });
    const line = await waitFor(
      'a line',
      () => /^.*hello.*\n/m.exec(worker.stdout()),
      worker.stderr,
    );
    t.match(JSON.parse(line[0]), {
      time: /Z$/,
      node: 'w2',
      taskId: 'p',
      attempt: 1,
      queue: 'mail',
      stream: 'stderr',
      message: 'hello',
    });
    t.equal(await client.run('inherit', null), 0, 'a large write of a child that inherits stdout');

    // Nobody reads the worker's stdout now. The worker must drop lines, keep working, and still
    // stop.
    worker.process.stdout?.pause();
    for (const id of ['f1', 'f2']) {
      await client.submit({ id, run: { type: 'handler', name: 'flood' } });
      t.match(await client.waitFor(id), { state: 'succeeded', attempt: 1 });
    }
    await waitFor('the warning', () => worker.stderr().includes('lines are dropped'));

    worker.process.kill('SIGTERM');
    await waitFor('its end', () => worker.process.exitCode !== null, worker.stderr);
    t.equal(worker.process.exitCode, 0);
    worker.process.stdout?.resume();
  });
});
