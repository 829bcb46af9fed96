/**
 * Devices and secrets on a real worker. A device is discovered and held by one attempt at a time,
 * even across a worker's death. A secret never leaks.
 */
import { chmodSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

t.test('GPUs and secrets of a worker', { timeout: 0 }, async (t) => {
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: [] });
  const managers = local.addresses;
  const folder = temporary(t);
  const secrets = join(folder, 'secrets');
  mkdirSync(secrets, { mode: 0o700 });
  writeFileSync(join(secrets, 'TOKEN'), 'hunter2\n', { mode: 0o600 });

  // The pid keeps the ids distinct from those of a concurrent run of this test.
  const [a, b] = [`GPU-a-${process.pid}`, `GPU-b-${process.pid}`];
  // A fake nvidia-smi that reports three GPUs, of which the worker may use two.
  const smi = join(folder, 'nvidia-smi');
  writeFileSync(
    smi,
    `#!/bin/sh\necho "GPU 0: Some GPU (UUID: ${a})"\necho "GPU 1: Some GPU (UUID: GPU-hidden)"\necho "GPU 2: Some GPU (UUID: ${b})"\n`,
  );
  chmodSync(smi, 0o755);
  const env = {
    CUDA_VISIBLE_DEVICES: '0,2',
    PATH: `${folder}:${process.env['PATH']}`,
    QUORATE_DATA_DIR: join(folder, 'state'),
  };

  const startWorker = async (node = 'n') => {
    const worker = startCli(t, ['worker', '--node', node, '--secrets', secrets], { managers, env });
    await waitFor(
      'the worker to be registered',
      () => worker.stdout().includes('is registered'),
      worker.stderr,
    );
    return worker;
  };
  const run = (...args: string[]) => cli(t, ['run', '--quiet', ...args], { managers });

  const first = await startWorker();
  t.match(await client.nodes.get('n'), {
    devices: { gpu: [a, b] },
    usedDevices: {},
    secrets: ['TOKEN'],
  });

  const other = await startWorker('other');
  t.match(
    await client.nodes.get('other'),
    { devices: { gpu: [] } },
    'two workers on one machine do not both offer its GPUs',
  );
  other.process.kill('SIGTERM');
  await other.done;

  // A task gets a GPU and a secret only if it asks for them. The secret is masked in its output.
  const reported = await run(
    '--device',
    'gpu=1',
    '--as-log',
    '--secret',
    'TOKEN',
    '--',
    'sh',
    '-c',
    `[ $TOKEN = $(cat ${secrets}/TOKEN) ] && echo $CUDA_VISIBLE_DEVICES $QUORATE_DEVICE_GPU $TOKEN; echo $TOKEN >&2`,
  );
  t.match(reported, { code: 0, stdout: `${a} ${a} ***\n`, stderr: '***\n' });
  t.match(await run('--', 'sh', '-c', 'echo "[$CUDA_VISIBLE_DEVICES] [$TOKEN]"'), {
    code: 0,
    stdout: '[] []\n',
  });

  // A missing secret is reported at once, and the task waits.
  const needsSecret = startCli(t, ['run', '--secret', 'OTHER', '--', 'true'], { managers });
  await waitFor(
    'to be told what is missing',
    () => /pending: no worker has the secret OTHER/.test(needsSecret.stderr()),
    needsSecret.stderr,
  );
  writeFileSync(join(secrets, 'OTHER'), 'x', { mode: 0o600 });
  t.match(await needsSecret.done, { code: 0 }, 'a worker learns of new secrets by itself');

  // A task that needs too many GPUs waits too.
  const greedy = startCli(t, ['run', '--device', 'gpu=3', '--', 'true'], { managers });
  await waitFor(
    'to be told what is missing',
    () => /pending: no worker offers 3 gpu/.test(greedy.stderr()),
    greedy.stderr,
  );
  greedy.process.kill('SIGINT');
  await greedy.done;

  t.match(await run('--device', 'gpu=0', '--', 'true'), {
    code: 2,
    stderr: /^error \[usage\]: --device gpu=0: give a number/,
  });
  t.match(await run('--env', 'TOKEN=1', '--secret', 'TOKEN', '--', 'true'), {
    code: 2,
    stderr: /run\.env\.TOKEN: secrets has this name too/,
  });

  // This program allocates 200 MiB. The exit code 137 means that it was killed.
  const big = await cli(
    t,
    ['run', '--memory', '32MiB', '--', 'perl', '-e', 'my $x = "x" x (200 << 20)'],
    { managers },
  );
  if ((await client.nodes.get('n')).limits)
    t.match(big, { code: 137, stderr: /failed \(outOfMemory: it took more than the 32 MiB/ });
  else t.pass('memory limits', { skip: 'this machine gives a worker no control groups' });

  t.match(await cli(t, ['worker', '--secrets', join(folder, 'nowhere')], { managers }), {
    code: 2,
    stderr: /^error \[invalidConfig\]: --secrets .*: not a directory/,
  });

  // The program ignores SIGTERM, so it outlives its worker by a few seconds. It holds a file lock
  // until it exits, so a second attempt that began too early would log `beside another`.
  const log = join(folder, 'log');
  writeFileSync(log, '');
  const script = `trap "" TERM; flock -n ${folder}/lock sh -c 'echo alone >> ${log}; sleep 600' || echo beside another >> ${log}`;
  const { id } = await client.submit({
    run: { type: 'exec', argv: ['sh', '-c', script] },
    devices: { gpu: 2 },
    maxAttempts: 3,
    backoff: { delay: 0 },
    stopTimeout: 0,
  });
  const lines = () =>
    readFileSync(log, 'utf8')
      .split('\n')
      .filter((line) => line !== '');
  await waitFor('the program to run', () => lines().length === 1);

  first.process.kill('SIGKILL');
  await first.done;
  const second = await startWorker();
  await waitFor('it to run again', () => lines().length === 2, second.stderr);
  t.same(
    lines(),
    ['alone', 'alone'],
    'the devices were not given away before the first program had ended',
  );

  await client.cancel(id);
  await client.waitFor(id);
  second.process.kill('SIGTERM');
  await second.done;

  // The secret was requested by name, passed in a command's environment and printed. Still, only
  // its worker may know the value.
  await local.close();
  const [manager] = local.places;
  const files = readdirSync(manager?.directory ?? '', {
    recursive: true,
    withFileTypes: true,
  }).filter((file) => file.isFile());
  const countFilesWith = (text: string) =>
    files.filter((file) => readFileSync(join(file.parentPath, file.name)).includes(text)).length;
  t.ok(countFilesWith('TOKEN') > 0, 'its name is on the disk of a manager');
  t.equal(countFilesWith('hunter2'), 0, 'its value is not');
});
