/** The command line and the dashboard retry the dead letters of sagas on real processes. */

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { defineHandlers, NonRetryableError, Worker } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { CLI } from '../../support/command.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser, openPage } from '../browser/browser.ts';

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
    async reserve(_: null, { waitForSignal, step }) {
      await step('hold', () => {}, { undo: () => call('release') });
      await waitForSignal('paid');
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

  const outstanding = await cluster.cli('tasks', '--undo', 'outstanding');
  t.match(outstanding.stdout, /seat +failed \(undo outstanding\)/);
  t.match((await cluster.cli('tasks', 'seat')).stdout, containing('to complete the undoing'));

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

    await page.goto(`${local.addresses[0]}/tasks?undo=outstanding`);
    await page.getByRole('cell').getByText('undo outstanding').waitFor();

    await page.goto(`${local.addresses[0]}/tasks/seat`);
    await page.getByText('The undoing is outstanding.').waitFor();
    await page.getByRole('button', { name: 'Retry', exact: true }).waitFor();
    t.same(wrong, []);
  });

  const retry = await cluster.cli('retry', '--state', 'failed');
  t.match(retry.stderr, containing(`1 task tried again, ${PARCELS + 1} rejected`));
  t.match(retry.stderr, containing('its ancestor order no longer waits for it'));
  await client.waitFor('seat');
  t.same(effects, ['release']);
  t.match((await cluster.cli('tasks', 'seat')).stdout, containing('failed (undone)'));

  const [parcel] = await client.listTasks({ handler: 'ship', limit: 1 });
  const refused = await cluster.cli('retry', parcel?.id ?? '');
  t.match(refused.stderr, containing('quorate retry --after-rollback'));
  await cluster.cli('retry', '--after-rollback', parcel?.id ?? '');
  await waitFor('the parcel that was retried by id', () => effects.includes('ship') || null);
});

t.test('a cancel of several orders refunds none whose child has shipped', async (t) => {
  const cluster = await TestCluster.start(t, {
    plainText: 'the worker needs no token',
    managers: 1,
    workers: [],
  });
  const { client, local } = cluster;

  const refunded: string[] = [];
  const handlers = defineHandlers({
    async order(_: null, { taskId, runChildren, waitForSignal }) {
      await runChildren('parcels', [{ name: 'ship' }], { undo: () => refunded.push(taskId) });
      await waitForSignal('delivered');
    },
    ship: (_: null, { step }) => step('ship', () => {}, { irreversible: true }),
  });
  const worker = new Worker({ managers: local.addresses, handlers, logger: silentLogger });
  await worker.start();
  t.teardown(() => worker.close({ timeout: 0 }));

  for (const id of ['ann', 'bob']) await client.submit('order', null, { id });
  const listShipped = () => client.listTasks({ handler: 'ship', state: 'succeeded' });
  await waitFor('both parcels', async () => (await listShipped()).length === 2 || null);

  // This is the state in which the command finds a task that its own batch has just cancelled.
  await client.cancel('ann');
  await client.waitFor('ann');
  const { stdout } = await cluster.cli('cancel', 'ann', 'bob');
  t.match(stdout, containing('To undo it all the same: quorate cancel ann'));
  t.match([await client.waitFor('bob'), refunded], [{ undo: 'outstanding' }, []]);
  t.match(
    (await cluster.cli('tasks', 'ann')).stdout,
    containing('has passed an irreversible step'),
  );

  await cluster.cli('cancel', 'ann');
  t.match([await client.waitFor('ann'), refunded], [{ undo: 'done' }, ['ann']]);
});

/** The handlers of a release, which write their effects to `journal`. `bug` runs between two steps. */
const toModule = (journal: string, bug: string): string => `
import { appendFileSync } from 'node:fs';

export default {
  async order(_, { taskId, step }) {
    const call = (effect) => appendFileSync(${JSON.stringify(journal)}, taskId + ' ' + effect + '\\n');
    await step('charge', () => call('charge'), { undo: () => call('refund') });
    ${bug}
    await step('ship', () => call('ship'));
  },
};
`;

t.test('a release with a bug between two steps ships no order that is refunded', async (t) => {
  const cluster = await TestCluster.start(t, {
    plainText: 'the workers of the service need no token',
    managers: 1,
    workers: ['w1'],
  });
  const { client, local } = cluster;
  const folder = temporary(t);
  const journal = join(folder, 'journal');

  const deploy = (release: string, bug: string) => {
    const [module, file] = [join(folder, `${release}.mjs`), join(folder, 'shop.json')];
    writeFileSync(module, toModule(journal, bug));
    const worker = {
      run: [process.execPath, CLI, 'worker', '--handlers', module],
      env: environmentFor(local.addresses),
      replicas: 2,
      update: { minHealthyTime: '1s' },
    };
    writeFileSync(file, JSON.stringify({ name: 'shop', services: { worker } }));
    return cluster.cli('apply', file, '--timeout', '4m');
  };
  const first = await deploy('good', '');
  t.equal(first.code, 0, first.stderr);

  // Every fourth order has a single attempt, so that the bug can make it fail for good.
  const ids: string[] = [];
  const submit = async (): Promise<void> => {
    const id = `order-${ids.length}`;
    await client.submit('order', null, { id, maxAttempts: ids.push(id) % 4 === 0 ? 1 : 3 });
  };
  const submits: Promise<void>[] = [];
  const load = setInterval(() => submits.push(submit()), 500);
  const second = await deploy('broken', 'null.address;').finally(() => clearInterval(load));
  await Promise.all(submits);
  t.equal(second.code, 1, 'the release is refused');

  const tasks = await Promise.all(ids.map((id) => client.waitFor(id)));
  const lines = readFileSync(journal, 'utf8').split('\n');
  const listOutcomes = (id: string) =>
    ['ship', 'refund'].filter((effect) => lines.includes(`${id} ${effect}`));
  t.same(
    tasks.map(({ id }) => [id, listOutcomes(id)]),
    tasks.map(({ id, undo }) => [id, [undo === 'done' ? 'refund' : 'ship']]),
  );

  const hit = tasks.filter(({ attempts }) => attempts.some(({ errors }) => errors.length > 0));
  const refunded = tasks.filter(({ undo }) => undo === 'done');
  t.ok(hit.length > 0, `of ${ids.length} orders, ${hit.length} met the bug`);
  t.comment(`${refunded.length} orders were refunded`);
});

t.test('--dependents names an order that has been refunded, and fails', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client } = cluster;
  const file = join(temporary(t), 'order.yaml');
  writeFileSync(
    file,
    `tasks:
  - { id: charge, run: ['true'] }
  - { id: ship, run: ['true'], dependsOn: [charge, stock] }
  - { id: refund, run: ['true'], dependsOn: [{ id: ship, on: always }] }
`,
  );
  await cluster.cli('submit', '--id', 'stock', '--max-attempts', '1', '--', 'false');
  t.match(await cluster.cli('submit', '--id', 'order', '--file', file), { code: 0 });
  await client.waitFor('order');

  t.match(await cluster.cli('retry', 'stock', '--dependents'), {
    code: 1,
    stdout: /^stock /,
    stderr: /order:ship was not tried again: .*--after-rollback/,
  });
});
