/** Runs `quorate dev --demo`, kills its leader, and starts it again on the same data. */
import { QuorateClient } from '../../../src/client/index.ts';
import { isAlive, startCli, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { waitUntilFilled } from '../browser/filled.ts';

t.test(
  'dev --demo: work continues after a failover and a restart, and no process is left',
  async (t) => {
    const args = ['dev', '--demo', '--json', '--port', '31520', '--data-dir', temporary(t)];
    const start = async () => {
      const dev = startCli(t, args);
      const events = (name?: string) =>
        (dev.stdout().match(/^\{.*\n/gm) ?? [])
          .map((line) => JSON.parse(line) as Record<string, unknown>)
          .filter(({ event }) => name === undefined || event === name);
      const ready = await waitFor('the demo', () => events('ready')[0], dev.stdout);
      const client = new QuorateClient({ managers: ready['managers'] as string[] });
      t.teardown(() => client.close());

      const stop = async (): Promise<void> => {
        dev.process.kill('SIGINT');
        t.match(await dev.done, { code: 0, stderr: /^$/ });
        const pids = events().flatMap(({ pid }) => (typeof pid === 'number' ? [pid] : []));
        t.same(pids.filter(isAlive), [], 'no manager or worker is left');
      };
      return { client, events, stop };
    };

    const { client, events, stop } = await start();
    await waitUntilFilled(client);

    // The leader is killed, and the demo keeps working.
    const { leader, clusterName } = await client.cluster.get();
    t.equal(clusterName, 'demo');

    const victim = events('managerReady').find(({ manager }) => manager === leader);
    process.kill(victim?.['pid'] as number, 'SIGKILL');
    const since = Date.now();
    await waitFor('new work after the failover', async () =>
      (await client.listTasks({ queue: 'webhooks', state: 'succeeded', limit: 1 })).some(
        ({ submittedAt }) => submittedAt > since,
      ),
    );

    // The instances of the demo's services answer, until the demo is stopped.
    const endpoints = [
      ...(await client.services.listEndpoints('api')),
      ...(await client.services.listEndpoints('checkout')),
    ];
    const urls = endpoints.map(({ host, ports }) => `http://${host}:${ports['http']}/`);
    t.equal(await (await fetch(urls[0] as string)).text(), 'release 1.18.2\n');

    await stop();
    for (const url of urls)
      await t.rejects(fetch(url), { message: 'fetch failed' }, 'no instance is left');

    const again = await start();
    await waitFor('the next release', () =>
      again.client.workflows.get('release-2').catch(() => null),
    );

    // The demo's first start has submitted these backlogs.
    t.equal(
      (await again.client.queues.get('billing')).counts.pending,
      3000,
      'no backlog is doubled',
    );
    t.ok((await again.client.queues.get('mail')).counts.pending <= 400);
    await again.stop();
  },
);
