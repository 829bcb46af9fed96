/** A backup that the previous release has made is restored by this build. */
import { join } from 'node:path';
import { quorate } from '../../chaos/upgrade.ts';
import { startCli, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { Machine } from './machine.ts';
import { checkTasks, startCopy } from './restored-copy.ts';

t.setTimeout(0);

const SECRET = 'sealed by the previous release';

async function checkBackup(t: Test, hasSecrets: boolean): Promise<void> {
  const folder = temporary(t);
  const machine = new Machine(folder, 'old');
  const cluster = await LocalCluster.start({
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--exec-user', `${process.getuid?.()}`],
    directory: folder,
    mainOf: () => machine.main,
    ...(!hasSecrets && { plainText: 'a cluster without TLS has no recovery key' }),
  });
  t.teardown(async () => void (await cluster.close()));

  const { client } = cluster;
  await client.submit({ id: 'done', run: { type: 'exec', argv: ['echo', 'before'] } });
  await client.waitFor('done');
  await client.queues.pause('later');
  await client.submit({ id: 'waiting', queue: 'later', run: { type: 'exec', argv: ['true'] } });
  if (hasSecrets) {
    await client.secrets.set('shop', { KEY: SECRET });
    const argv = ['sh', '-c', `test "$KEY" = '${SECRET}'`];
    const task = { run: { type: 'exec' as const, argv }, secrets: ['KEY'], maxAttempts: 1 };
    await client.apply({
      name: 'shop',
      secrets: ['KEY'],
      schedules: { check: { every: '1d', task } },
    });
  }

  const before = await client.listTasks();
  const file = join(folder, 'old.backup');
  t.match(await quorate(machine, cluster, ['backup', file]), { code: 0 });

  const flags = hasSecrets
    ? ['--with-secrets', '--recovery-key-file', cluster.recoveryKeyFile]
    : [];
  const { client: copy, address } = await startCopy(t, file, ...flags);
  await checkTasks(t, copy, before);

  const { token } = await copy.tokens.create({ name: 'workers', role: 'worker' });
  startCli(t, ['worker', '--node', 'w1'], { managers: [address], env: { QUORATE_TOKEN: token } });
  await copy.cluster.resume();
  await copy.queues.resume('later');
  t.match(await copy.waitFor('waiting', { timeout: '2m' }), { state: 'succeeded' });

  if (!hasSecrets) return;
  const { id } = await copy.schedules.run('shop.check');
  t.match(await copy.waitFor(id, { timeout: '2m' }), { state: 'succeeded' }, 'it has the secret');
}

t.test('a plain backup', { timeout: 0 }, (t) => checkBackup(t, false));
t.test('a backup with secrets', { timeout: 0 }, (t) => checkBackup(t, true));
