/** `quorate run ... > file` exits with 0 only if the file has what the program wrote. */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { VERSION_10 } from '../../support/cluster/replicas.ts';
import { CLI } from '../../support/command.ts';
import {
  cli,
  environmentFor,
  startCli,
  TestCluster,
  temporary,
} from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(600_000);

const hasScript = spawnSync('script', ['--version']).status === 0;

t.test('the exit code says whether stdout is whole', async (t) => {
  const folder = temporary(t);
  writeFileSync(join(folder, 'USER_NAME'), 'postgres', { mode: 0o600 });
  const cluster = await TestCluster.start(t, {
    workers: ['w1'],
    workerArgs: ['--secrets', folder],
  });
  const toArgs = (script: string, flags: string[]) => [
    'run',
    '--secret',
    'USER_NAME',
    ...flags,
    '--',
    'sh',
    '-c',
    script,
  ];
  const run = (script: string, ...flags: string[]) => cluster.cli(...toArgs(script, flags));

  await t.test('a masked secret', async (t) => {
    t.match(await run('echo OWNER TO postgres'), {
      code: 74,
      stdout: 'OWNER TO ***\n',
      stderr: /secret.*--as-log/,
    });
    t.match(await run('echo postgres', '--as-log'), { code: 0 });
    t.match(await run('echo postgres; exit 3'), { code: 3 });
    t.match(
      await run('echo "***"; echo postgres >&2'),
      { code: 0 },
      'stars, and a secret in stderr',
    );
    t.match(await run('echo postgres', '--json'), { code: 0, stdout: /"stdoutMasked":true/ });
  });

  await t.test('a terminal', { skip: !hasScript && 'needs script of util-linux' }, async (t) => {
    const command = `'${process.execPath}' '${CLI}' run --secret USER_NAME -- echo postgres`;
    const env = { ...process.env, ...environmentFor(cluster.local.addresses) };
    t.equal(spawnSync('script', ['-qec', command, '/dev/null'], { env }).status, 0);
  });

  await t.test('/dev/null cannot be spoilt, unlike another device', async (t) => {
    const command = `'${process.execPath}' '${CLI}' run --secret USER_NAME -- echo postgres`;
    const env = { ...process.env, ...environmentFor(cluster.local.addresses) };
    const runInto = (path: string) => spawnSync('sh', ['-c', `${command} > ${path}`], { env });
    t.same([runInto('/dev/null').status, runInto('/dev/zero').status], [0, 74]);
  });

  await t.test('two attempts', async (t) => {
    const retry = ['--max-attempts', '2'];
    const succeedsSecond = '[ $QUORATE_ATTEMPT = 2 ]';
    t.match(await run(`echo rows; ${succeedsSecond}`, ...retry), {
      code: 74,
      stderr: /earlier attempt/,
    });
    t.match(await run(`echo connecting >&2; ${succeedsSecond} && echo rows`, ...retry), {
      code: 0,
      stdout: 'rows\n',
    });
  });

  await t.test('an array', async (t) => {
    const array = ['--array', '1-3', '--max-attempts', '2'];
    const succeeds = '[ $QUORATE_ARRAY_INDEX$QUORATE_ATTEMPT != 21 ]';
    t.match(await run(`echo rows; ${succeeds}`, '--id', 'twice', ...array), {
      code: 74,
      stderr: /not what twice:2 wrote: it also has the output of an earlier attempt/,
    });
    t.match(await run(`${succeeds} || ! echo rows`, ...array), { code: 74 }, 'a silent retry');
    t.match(await run('echo postgres', ...array), { code: 74, stderr: /secret/ });
    t.match(await run('echo postgres', '--as-log', ...array), { code: 0 });
    t.match(await run(`echo connecting >&2; ${succeeds} && echo '***'`, ...array), { code: 0 });
  });

  await t.test('a gap', async (t) => {
    const long = ['seq 100000', '--id', 'long', '--log-retention', '1h'] as const;
    const { code, stdout } = await run(...long);
    t.same([code, stdout.length], [0, 588_895]);
    await run('seq 100000', '--id', 'array', '--log-retention', '1h', '--array', '1-1');
    const readLogs = (...args: string[]) => cluster.cli('logs', ...args).then(({ code }) => code);
    t.same([await readLogs('long'), await readLogs('array')], [0, 0]);

    await run('seq 3', '--id', 'short');
    const command = ['sh', '-c', 'echo up; exec sleep 1000'];
    const beforeRollout = { command: ['seq', '100000'] };
    await cluster.client.apply({ services: { web: { command, beforeRollout } } });
    const readService = (...args: string[]) => cluster.cli('services', 'logs', 'web', ...args);
    await waitFor('the instance', async () => (await readService()).stdout.includes('up'));
    t.match(await readService('-n', '5000'), { code: 0, stderr: '' });

    // Without its worker, only the end of the output is left.
    await cluster.local.kill(cluster.local.workers.get('w1') as never);
    await waitFor(
      'the loss of the node',
      async () => (await cluster.client.nodes.get('w1')).state === 'lost',
    );
    t.match(await run(...long), { code: 74, stderr: /has a gap/ });
    const array = [
      'seq 100000',
      '--id',
      'array',
      '--log-retention',
      '1h',
      '--array',
      '1-1',
    ] as const;
    t.match(await run(...array), { code: 74, stderr: /has a gap/ });
    t.same(
      [await readLogs('long'), await readLogs('long', '-f'), await readLogs('array')],
      [74, 74, 74],
    );
    t.same([await readLogs('long', '-n', '20'), await readLogs('long', '--json')], [0, 0]);

    // The last 64 KiB have about 11,000 lines.
    const lostBytes = 588_895 - (64 << 10);
    const gap = { code: 74, stderr: /523,359 bytes before this are missing/ };
    for (const args of [['long'], ['long', '-f'], ['array']])
      t.match(await cluster.cli('logs', ...args, '-n', '20000'), gap, args.join(' '));
    const json = await cluster.cli('logs', 'long', '-n', '20000', '--json');
    t.match(json, { code: 0, stdout: new RegExp(`"skipped":${lostBytes},`) });
    t.match(await cluster.cli('logs', 'short', '-n', '20000'), { code: 0, stderr: '' });

    const chunks = await Array.fromAsync(cluster.client.logs('long', { last: 100_000 }));
    t.equal(chunks.find(({ bytes }) => bytes.length > 0)?.skipped, 100_000 - (64 << 10));

    for (const format of [[], ['--json']])
      t.match(await readService('--since', '1h', '-n', '5', ...format), {
        code: 74,
        stderr: /node w1 does not respond/,
      });
    t.match(await readService('-n', '20000'), gap, 'the beforeRollout task');
    await cluster.client.services.delete('web');
    await cluster.local.startWorker('w2').ready;
  });

  await t.test('a failover spoils nothing', async (t) => {
    const gate = join(folder, 'gate');
    const script = `echo one; until [ -e ${gate} ]; do sleep 0.1; done; echo two`;
    const call = cluster.startCli(...toArgs(script, []));
    await waitFor('the first line', () => call.stdout() !== '');
    await cluster.killLeader();
    writeFileSync(gate, '');
    t.match(await call.done, { code: 0, stdout: 'one\ntwo\n' });
  });
});

t.test('under cluster version 10, a result does not say that a secret was masked', async (t) => {
  const folder = temporary(t);
  writeFileSync(join(folder, 'USER_NAME'), 'postgres', { mode: 0o600 });
  const cluster = await InProcessCluster.create(t, 1, { disableController: ['version'] });
  await cluster.init();
  const managers = [(await cluster.start(1)).apiAddress];
  await cluster.lowerVersion(VERSION_10);
  startCli(t, ['worker', '--allow', 'exec', '--secrets', folder], { managers });

  const runCli = (...args: string[]) => cli(t, ['run', ...args], { managers });
  const { stdout } = await runCli('--json', '--secret', 'USER_NAME', '--', 'echo', 'postgres');
  t.match(JSON.parse(stdout).result, { output: '***\n', stdoutMasked: false });

  const run = async (...args: string[]) => (await runCli(...args)).code;
  t.equal(await run('--secret', 'USER_NAME', '--', 'echo', 'postgres'), 74, 'the stars say it');
  t.equal(await run('--secret', 'USER_NAME', '--', 'echo', 'rows'), 0);
  t.equal(await run('--', 'echo', '***'), 0, 'a task without secrets');
});
