/** What the commands say about rollouts, drains, the delete of a node, and the end of an upgrade. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { QuorateClient } from '../../../src/client/quorate-client.ts';
import { CLI } from '../../support/command.ts';
import { cli, environmentFor, startCli, TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { waitFor } from '../../support/wait.ts';

const hasScript = spawnSync('script', ['--version']).status === 0;

t.setTimeout(0);

t.test('a node with a database', { timeout: 0 }, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client } = cluster;
  const managers = cluster.local.addresses;

  await t.test('apply says why a new instance is not healthy yet', { timeout: 0 }, async (t) => {
    const db = {
      run: ['sleep', '600'],
      volumes: [{ name: 'data' }],
      healthCheck: { command: ['sh', '-c', 'echo recovering; exit 1'], interval: '500ms' },
      update: { healthyDeadline: '1h', progressDeadline: '2h' },
    };
    const input = JSON.stringify({ name: 'shop', volumes: { data: {} }, services: { db } });
    const call = startCli(t, ['apply', '-'], { managers, input });

    const cause = /has not passed its health check yet: .*recovering/;
    await waitFor('the cause', () => cause.test(call.stderr()), call.stderr);
  });

  await t.test('nodes ID names the deadline, and what cannot move', { timeout: 0 }, async (t) => {
    await client.nodes.drain('w1', { deadline: '1h' });

    const { stdout } = await cluster.cli('nodes', 'w1');
    t.match(stdout, /The drain will stop the remaining tasks at \d{4}-/);
    t.match(stdout, /Service shop\.db cannot move.*volume shop\.data.*stopped at the deadline/);
  });

  const skip = !hasScript && 'needs script';
  await t.test('nodes delete asks a terminal first', { skip, timeout: 0 }, async (t) => {
    const deleteNode = (answer: string, flags = '') =>
      spawnSync(
        'script',
        ['-qec', `'${process.execPath}' '${CLI}' nodes delete w1 ${flags}`, '/dev/null'],
        { input: answer, encoding: 'utf8', env: { ...process.env, ...environmentFor(managers) } },
      );

    const question = /only copy of volume shop\.data.*Delete node w1\?/s;
    t.match(deleteNode('no\n'), { status: 1, stdout: question });
    t.match(await client.nodes.get('w1'), { state: 'draining' });

    t.match(deleteNode('no\n', '--yes'), { status: 0, stdout: /only copy.*w1 is deleted/s });
  });
});

t.test('upgrade finish names the queues whose groups it shares', { timeout: 0 }, async (t) => {
  const cluster = await InProcessCluster.create(t, 1, { disableController: ['version'] });
  await cluster.init();
  const managers = [(await cluster.start(1)).apiAddress];
  await cluster.lowerVersion({ number: 11, release: '0.14.0', next: null });

  const { queues } = cluster.closing(new QuorateClient({ managers }));
  await queues.upsert('shopify', { concurrency: 20, perGroup: { concurrency: 1 } });
  await queues.upsert('orders', { limitedBy: 'shopify' });

  const finish = () => cli(t, ['upgrade', 'finish'], { managers });
  t.match(await finish(), { code: 0, stderr: /^warning: .*in limitedBy: shopify\./ });
  t.match(await finish(), { code: 0, stderr: '' });
});

t.test('queues NAME estimates the end of the backlog', { timeout: 0 }, async (t) => {
  const cluster = await InProcessCluster.open(t, 1);
  const client = cluster.closing(new QuorateClient({ managers: [cluster.addressOf(1)] }));

  // A manager gives an estimate only after it has watched the queue for a while.
  const estimate = { perMinute: 14, remainingMs: 600_000 };
  const body = JSON.stringify({ ...(await client.queues.get('mail')), estimate });
  const manager = createServer((_, reply) => {
    reply.setHeader('content-type', 'application/json').end(body);
  }).listen(0, '127.0.0.1');
  t.teardown(() => void manager.close());
  await once(manager, 'listening');

  const managers = [`http://127.0.0.1:${(manager.address() as AddressInfo).port}`];
  const { stdout } = await cli(t, ['queues', 'mail'], { managers });
  t.match(stdout, /backlog ends +in about 10 min, at 14 a minute/);
});
