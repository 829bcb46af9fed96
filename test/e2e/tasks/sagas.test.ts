/** The command line and the dashboard retry the dead letters of sagas on real processes. */

import { defineHandlers, NonRetryableError, Worker } from '../../../src/index.js';
import { silentLogger } from '../../../src/shared/logger.js';
import { openBrowser, openPage } from '../../browser/browser.js';
import t from '../../exact-tap.js';
import { containing } from '../../pattern.js';
import { TestCluster, waitFor } from '../cluster.js';

t.setTimeout(300_000);

/** More than the 100 rejections that a response lists. */
const PARCELS = 120;

t.test('a bulk retry does not ship a refunded order, and completes a late undoing', async (t) => {
  const cluster = await TestCluster.start(t, {
    plainText: 'the browser does not trust the CA',
    managers: 1,
    workers: [],
  });
  const { client, local } = cluster;

  const effects: string[] = [];
  let isDown = true;
  const call = (name: string): void => {
    if (isDown) throw new NonRetryableError(`${name} is down`);
    effects.push(name);
  };
  const handlers = defineHandlers({
    async order(parcels: number, { step, runChildren, nonCancellable }) {
      try {
        await runChildren(
          'parcels',
          Array.from({ length: parcels }, () => ({ name: 'ship', input: null })),
        );
      } catch (error) {
        await nonCancellable(() => step('refund', () => {}));
        throw error;
      }
    },
    async reserve(_: null, { waitForSignal, step, nonCancellable }) {
      try {
        await waitForSignal('paid');
      } finally {
        await nonCancellable(() => step('release', () => call('release')));
      }
    },
    ship: () => call('ship'),
  });
  const worker = new Worker({ managers: local.addresses, handlers, logger: silentLogger });
  await worker.start();
  t.teardown(() => worker.close({ timeout: 0 }));

  await client.submit('reserve', null, { id: 'seat', deadline: Date.now() + 10_000 });
  await client.submit('order', PARCELS, { id: 'order' });
  await Promise.all([client.waitFor('seat'), client.waitFor('order')]);
  isDown = false;

  const preview = await cluster.cli('retry', '--state', 'failed', '--dry-run', '--json');
  const listed = preview.stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line).id);
  t.same(listed.toSorted(), ['seat']);
  t.match(preview.stderr, containing(`${PARCELS + 1} tasks would be left out`));

  await t.test('the dashboard', async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) return;
    const { page, wrong } = await openPage(browser, `${local.addresses[0]}/tasks?state=failed`);

    await page.getByLabel('Select this page').check();
    await page.getByRole('button', { name: 'Select all that match' }).click();
    await page.getByRole('button', { name: 'Retry…' }).click();
    await page.getByRole('button', { name: 'Retry 1 task' }).waitFor();
    t.match(
      await page.getByRole('dialog').innerText(),
      containing(`${PARCELS + 1} tasks will be left out`),
    );

    await page.goto(`${local.addresses[0]}/tasks/seat`);
    await page.getByRole('button', { name: 'Retry', exact: true }).waitFor();
    t.same(wrong, []);
  });

  const retry = await cluster.cli('retry', '--state', 'failed');
  t.match(retry.stderr, containing(`1 task tried again, ${PARCELS + 1} rejected`));
  t.match(retry.stderr, containing('its ancestor order no longer waits for it'));
  await client.waitFor('seat');
  t.same(effects, ['release']);

  const [parcel] = await client.listTasks({ handler: 'ship', limit: 1 });
  await cluster.cli('retry', parcel?.id ?? '');
  await waitFor('the parcel that was retried by id', () => effects.includes('ship') || null);
});
