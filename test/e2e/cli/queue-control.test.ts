/** An application's token sets a quota that outlives a deploy, and redelivers a webhook. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { cli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(0);

t.test('a token with --control-queues, quorate apply and quorate rerun', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const folder = temporary(t);
  const tokenFile = join(folder, 'token');
  const asWeb = (...args: string[]) =>
    cli(t, args, { managers: cluster.local.addresses, env: { QUORATE_TOKEN_FILE: tokenFile } });
  const apply = async (settings: string): Promise<string> => {
    writeFileSync(join(folder, 'shop.yaml'), `queues:\n  mail-a: ${settings}\n`);
    return (await cluster.cli('apply', join(folder, 'shop.yaml'))).stdout;
  };

  const grant = ['--role', 'submit', '--queue', 'mail-*', '--control-queues'];
  await cluster.cli('tokens', 'create', 'web', ...grant, '--out', tokenFile);
  t.match((await cluster.cli('tokens')).stdout, /web +submit\+control-queues/);
  t.match((await asWeb('queues', 'set', 'mail-a', '--concurrency', '3')).stdout, /concurrency 3/);
  t.match((await asWeb('queues', 'pause', 'mail-a')).stdout, /paused/);
  t.match((await asWeb('queues', 'reset', 'mail-a')).stderr, /needs operate/);

  t.match(await apply('{ weight: 2 }'), /weight: 1 -> 2\n.*\[settingsKept\].*\(concurrency: 3\)/);
  t.match(await apply('{ concurrency: null }'), /concurrency: 3 -> \(none\)/);

  const unique = { key: 'hook', onConflict: 'replace' } as const;
  await cluster.client.submit('mail-a', { to: 'ann' }, { id: 'hook', unique });
  t.match((await asWeb('rerun', 'hook')).stderr, /only a finished task can be rerun/);

  await cluster.client.cancel('hook');
  t.match((await asWeb('rerun', 'hook')).stderr, /quorate retry hook/);

  await cluster.client.submit('mail-a', { to: 'bob' }, { id: 'newer', unique });
  await cluster.client.cancel('newer');
  t.match(await asWeb('rerun', 'hook', '--id', 'copy'), { stdout: 'copy\n', stderr: '' });
  t.match((await asWeb('rerun', 'hook', '--id', 'copy')).stderr, /was submitted before/);
  await cluster.client.cancel('copy');
  const { stdout } = await asWeb('rerun', 'hook');
  t.match(await cluster.client.getTask(stdout.trim()), {
    submittedBy: 'web',
    run: { input: { to: 'ann' } },
  });
  t.equal((await cluster.client.listTasks({ queue: 'mail-a' })).length, 4);
});
