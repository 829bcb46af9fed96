/**
 * Two incidents with the recipe of docs/guides/frameworks.md#webhooks. The cause of each must be found in three
 * clicks from the overview, and in two commands after `quorate status`.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { cli } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser, openPage } from './browser.ts';
import { inspect, SCREENSHOTS } from './demo.ts';

t.setTimeout(600_000);

/**
 * Starts a cluster, a worker, and a server that plays the customers' receivers. `respond` returns
 * the HTTP status for a customer, or null if that customer's receiver hangs.
 */
async function startWebhooks(t: Test, respond: (customer: string) => number | null) {
  const receivers = createServer(({ url = '' }, response) => {
    const status = respond(url.slice(1));
    if (status !== null) response.writeHead(status).end();
  }).listen(0, '127.0.0.1');
  await once(receivers, 'listening');
  t.teardown(() => receivers.close().closeAllConnections());

  const cluster = await InProcessCluster.open(t, 1);
  const managers = [cluster.addressOf(1)];
  const client = cluster.closing(new QuorateClient({ managers }));
  const worker = new Worker({
    managers,
    nodeId: 'w1',
    dataDir: join(cluster.root, 'worker'),
    logger: silentLogger,
    capacity: { slots: 8 },
    handlers: {
      async deliver(input: unknown, { signal }) {
        const { ok, status } = await fetch((input as { url: string }).url, {
          method: 'POST',
          signal,
        });
        if (!ok) throw new Error(`the receiver responded with ${status}`);
      },
    },
  });
  await worker.start();
  cluster.closing({ close: () => worker.close({ timeout: 0, stopTimeout: 0 }) });
  await client.queues.upsert('deliver', { perGroup: { concurrency: 2 } });

  const { port } = receivers.address() as AddressInfo;
  const hasAlert = async (wanted: string) =>
    (await client.cluster.getAlerts()).some(({ code }) => code === wanted);
  const run = async (...args: string[]) => (await cli(t, args, { managers })).stdout;
  return {
    client,
    address: cluster.addressOf(1),
    run,
    send: (group: string, id: string) =>
      client.submit(
        'deliver',
        { url: `http://127.0.0.1:${port}/${group}` },
        { id, group, maxAttempts: 10, backoff: { delay: '10s', maxDelay: '1h' } },
      ),
    /** Waits until the alert is present or, with `isWanted: false`, until it is over. */
    untilAlert: (code: string, { isWanted = true } = {}) =>
      waitFor(
        `the alert ${code}`,
        async () => (await hasAlert(code)) === isWanted,
        () => `it is not ${isWanted ? 'there' : 'over'}`,
      ),
    /** Runs `quorate status`, and then the command that its alert names. */
    async followStatus(): Promise<{ status: string; next: string }> {
      const status = await run('status');
      const [, command = ''] = /with: quorate (.*) \(docs/.exec(status) ?? [];
      const next = await run(...command.split(' '));
      t.comment(`${status}\n${next}`);
      return { status, next };
    },
  };
}

const range = (length: number): number[] => Array.from({ length }, (_, at) => at);

t.test('the causes of two incidents are near', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  // Each alert takes half a minute, so both incidents begin now.
  let isDown = true;
  const outage = await startWebhooks(t, () => (isDown ? 503 : 200));
  await Promise.all(range(300).map((at) => outage.send(`customer-${at % 10}`, `delivery-${at}`)));

  const stuck = await startWebhooks(t, (customer) => (customer === 'acme' ? null : 200));
  for (const at of range(20)) await stuck.send('acme', `acme-${at}`);
  await Promise.all(range(39).map((at) => stuck.send(`customer-${at}`, `delivery-${at}`)));

  await t.test('every receiver is down', async (t) => {
    await outage.untilAlert('queueFailing');
    const { page, wrong: pageErrors } = await openPage(browser, outage.address);
    page.setDefaultTimeout(90_000);

    const alert = page.getByRole('listitem').filter({ hasText: 'in queue deliver are failing' });
    await alert.waitFor();
    await page.getByRole('slider', { name: 'Attempts over time' }).waitFor();
    t.equal(await page.locator('[data-title="Failed attempts"]').innerText(), '100%');
    t.equal(await page.locator('[data-title=Delayed]').innerText(), '0');
    // `inspect` saves screenshots, and checks the page's accessibility.
    await inspect(t, page, 'outage-overview');

    await alert.getByRole('link').click();
    const group = page.getByRole('article').filter({ hasText: 'the receiver responded with 503' });
    await group.waitFor();
    await inspect(t, page, 'outage-failures');

    await group.getByRole('link', { name: 'All tasks' }).click();
    await page.locator('.task-list .state', { hasText: 'retrying' }).first().waitFor();
    await page.screenshot({ path: join(SCREENSHOTS, 'outage-tasks.png') });

    const { status, next } = await outage.followStatus();
    t.match(status, /in queue deliver are failing/);
    t.match(next, /\(retrying\) .*the receiver responded with 503/);

    // The alert ends when deliveries succeed again.
    isDown = false;
    await Promise.all(range(10).map((at) => outage.send(`customer-${at}`, `repaired-${at}`)));
    await outage.untilAlert('queueFailing', { isWanted: false });
    t.same(pageErrors, []);
    await page.close();
  });

  await t.test('one customer is stuck', async (t) => {
    await stuck.untilAlert('queueLate');
    const { page, wrong: pageErrors } = await openPage(browser, stuck.address);
    page.setDefaultTimeout(90_000);

    const alert = page.getByRole('listitem').filter({ hasText: 'groups that are held back' });
    await alert.getByRole('link').click();
    const row = page.locator('.groups tbody tr').first();
    // Of acme's 20 deliveries, 2 run, which is the limit of a group, and 18 wait.
    t.match(await row.innerText(), /^acme\s+2\s+18\s+0\s.*2 at a time\s+acme-0 running for/s);
    await inspect(t, page, 'stuck-queue');

    // A group without tasks can be looked up too.
    await page.getByRole('link', { name: 'Largest backlog' }).click();
    await page.getByLabel('Name of a group').fill('nobody');
    await page.keyboard.press('Enter');
    await page.getByRole('rowheader', { name: 'nobody' }).waitFor();

    await page.goBack();
    await row.getByRole('link', { name: 'acme-0' }).click();
    await page.getByText('/acme').first().waitFor();

    // The list of tasks can be filtered by group.
    await page.goto(`${stuck.address}/tasks`);
    await page.getByRole('button', { name: 'Filters' }).click();
    await page.getByLabel('Group', { exact: true }).fill('customer-7');
    await page.keyboard.press('Enter');
    await page.locator('.task-list tbody tr:only-child', { hasText: 'customer-7' }).waitFor();

    // The commands lead to the same cause.
    const { status, next } = await stuck.followStatus();
    t.match(status, /groups that are held back/);
    t.match(next, /^acme +2 +18 +0 .* acme-0 \(for /m);
    t.match(await stuck.run('queues', 'deliver', '--group', 'acme'), /running task +acme-1/);
    t.match(
      await stuck.run('tasks', '--state', 'backlog', '--group', 'acme'),
      /acme-2 +pending \(backlog\)/,
    );
    t.same(pageErrors, []);
  });

  await t.test('that customer is limited, paused and resumed in its row', async (t) => {
    const { page, wrong: pageErrors } = await openPage(browser, stuck.address);
    await page.goto(`${stuck.address}/queues/deliver`);

    await page.getByRole('button', { name: 'Limits of group acme' }).click();
    await page.getByLabel('Concurrency').fill('1');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.locator('.groups').getByText('1 at a time').waitFor();

    await page.getByRole('button', { name: 'Pause group acme' }).click();
    await page.locator('.paused-groups').waitFor();
    await inspect(t, page, 'paused-group');
    t.match(await stuck.client.queues.get('deliver'), {
      paused: false,
      pausedGroups: ['acme'],
      settings: { concurrency: null, groupLimits: { acme: { concurrency: 1 } } },
    });

    await page.getByRole('button', { name: 'Resume group acme' }).click();
    await page.locator('.paused-groups').waitFor({ state: 'detached' });
    t.same(pageErrors, []);
  });
});
