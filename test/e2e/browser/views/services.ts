import type { Page } from 'playwright-core';
import { BROKEN_NODE } from '../../../../src/cli/lib/demo/machines.ts';
import { service } from '../../../../src/cli/lib/demo/workload.ts';
import { HANDLER_STATES } from '../../../../src/model/services/probation.ts';
import type { VolumeBackupStatus } from '../../../../src/protocol/backups/volume-schemas.ts';
import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

const region = (page: Page, name: string) => page.getByRole('region', { name, exact: true });
const countActions = (page: Page) =>
  page
    .getByRole('main')
    .getByRole('button', { name: /^(Scale|Restart|Roll)/ })
    .count();

/** The list of services and the page of one service. */
export default async (t: Test, demo: Demo): Promise<void> => {
  await checkFailedRollout(t, demo);
  await checkProbation(t, demo);
  await checkActions(t, demo);
  await checkVolumesAndVersions(t, demo);
  await checkApplications(t, demo);
};

async function checkFailedRollout(t: Test, demo: Demo): Promise<void> {
  const page = await demo.open('read', '/');
  const alert = page.getByRole('listitem').filter({ hasText: /Service checkout .* rolled back/ });
  await alert.getByRole('link').click();
  await page.waitForURL(/\/services\/checkout$/);

  const rollout = region(page, 'Rollout');
  await rollout.getByRole('heading', { name: /Version 2 failed and was rolled back/ }).waitFor();
  const { failure } = (await demo.client.services.get('checkout')).rollout;
  t.equal(await rollout.locator('pre').textContent(), failure?.output.trimEnd());
  await region(page, 'Recent events').getByText('The rollback completed').waitFor();

  const instances = region(page, 'Instances');
  t.equal(await instances.locator('a[href^="/nodes/worker-"]').count(), 2);
  t.match(await instances.innerText(), /http [\d.]+:\d+/);
  t.equal(await countActions(page), 0, 'a reader cannot change it');
  await demo.inspect(t, page, 'service');

  await instances.getByRole('link', { name: /^Logs/ }).first().click();
  await page.waitForURL(/\/tasks\/checkout%3A/);

  await page.getByRole('navigation').getByRole('link', { name: 'Services' }).click();
  await page.getByRole('row', { name: /^api ready.*2 of 2/ }).waitFor();
  t.same(
    await page.getByRole('rowheader').allInnerTexts(),
    [
      'No application',
      'checkout',
      'api',
      'Application storefront',
      'storefront.search',
      'storefront.web',
    ],
    'trouble first',
  );
  await demo.inspect(t, page, 'services');
}

/** No real rollout has all states at once, so the test adds them to a real response. */
async function checkProbation(t: Test, demo: Demo): Promise<void> {
  const error = "TypeError: Cannot read properties of undefined (reading 'email')";
  const handlers = HANDLER_STATES.map((state, index) => ({
    handler: `sendReceipt${index}`,
    state,
    error: ['comparing', 'failed', 'inconclusive'].includes(state) ? error : null,
    successes: state === 'passed' ? 3 : 0,
    strikes: state === 'failed' ? 6 : 0,
    isWarmingUp: state === 'comparing',
    taskId: state === 'failed' ? 'order-1' : null,
  }));
  const probation = { version: 2, hadOldWorker: true, handlers };
  const json = { ...(await demo.client.services.get('checkout')), probation };

  const page = await demo.open('read', '/services');
  await page.route(/v1\/services\/checkout\?/, (route) => route.fulfill({ json }));
  await page.goto(`${demo.address}/services/checkout`);

  const failed = region(page, 'Handlers').getByRole('row', { name: /failed.* 6 of 6.* TypeError/ });
  t.equal(await failed.getByRole('link').first().getAttribute('href'), '/tasks/order-1');
  t.match(
    await region(page, 'Handlers').getByRole('row', { name: 'being compared' }).innerText(),
    /0 of 3 successes, 0 of 6 strikes; .* warming up\s+TypeError/,
  );
  t.match(await region(page, 'Rollout').innerText(), /waiting for tasks .* sendReceipt1 \(0 of 3/);
  await demo.inspect(t, page, 'service-probation');
}

async function checkVolumesAndVersions(t: Test, demo: Demo): Promise<void> {
  const { client } = demo;
  const id = 'browser-store';
  const definition = { ...service('1.0.0'), replicas: 0, volumes: [{ name: 'store-data' }] };
  await client.volumes.create('store-data', BROKEN_NODE);
  await client.services.upsert(id, definition);
  await client.services.upsert(id, {
    ...definition,
    env: { RELEASE: 'hush-1', PASSWORD: 'hush-2' },
    resources: { cpu: 0.5, memory: '256MiB' },
  });

  const page = await demo.open('admin', '/services');
  for (const path of ['/services', `/nodes/${BROKEN_NODE}`, `/services/${id}`]) {
    await page.goto(demo.address + path);
    const name = new RegExp(`store-data ready.* ${BROKEN_NODE}.* none.* service ${id}`);
    await region(page, 'Volumes').getByRole('row', { name }).waitFor();
  }

  const changes = await page.locator('.service-changes li').allInnerTexts();
  t.strictSame(changes.map((text) => text.replace(/\s+/g, ' ')).sort(), [
    'env.PASSWORD + (hidden)',
    'env.RELEASE changed; its value is hidden',
    'resources.cpu − 0.25 + 0.5',
  ]);
  t.notMatch(await page.content(), /hush/, 'not even an admin is shown the values');
  await demo.inspect(t, page, 'service-volume');

  await checkAgeOfBackups(t, demo, page);

  await page.goto(`${demo.address}/services/api`);
  await page.waitForResponse(/v1\/volumes$/);
  t.equal(await region(page, 'Volumes').count(), 0, 'a service has only its own volumes');

  await client.services.delete(id);
  await client.volumes.delete('store-data');
}

/** The demo has no store, so the backup is added to the manager's response. */
async function checkAgeOfBackups(t: Test, demo: Demo, page: Page): Promise<void> {
  const backup: VolumeBackupStatus = {
    state: 'overdue',
    everyMs: 3_600_000,
    last: { id: 'b', createdAt: Date.now() - 5 * 3_600_000, bytes: 1 },
    error: null,
    taskId: null,
  };
  await page.route(/v1\/volumes$/, async (route) => {
    const volumes = (await demo.client.volumes.list()).map((volume) => ({ ...volume, backup }));
    await route.fulfill({ json: { volumes, revision: 1 } });
  });

  // The age must come from the cluster's clock, because the clock of a laptop can be wrong.
  await page.clock.setSystemTime(Date.now() + 86_400_000);
  await page.goto(`${demo.address}/services`);
  const table = region(page, 'Volumes');
  await table.getByRole('row', { name: /store-data .*\b5 ?h.* ago \(overdue\)/ }).waitFor();
  t.equal(await table.getByRole('columnheader', { name: 'Last backup' }).count(), 1);
  await demo.inspect(t, page, 'volume-backups');
  await page.unrouteAll({ behavior: 'wait' });
}

async function checkApplications(t: Test, demo: Demo): Promise<void> {
  const idle = { ...service('1.0.0'), replicas: 0 };
  await demo.client.apply({ name: 'blog', services: { db: idle, web: idle } });

  const page = await demo.open('read', '/services');
  const group = page.getByRole('rowgroup').filter({ hasText: 'Application blog' });
  await group.waitFor();
  t.same(await group.getByRole('link').allInnerTexts(), ['blog.db', 'blog.web']);
  await checkDeployments(t, demo, page);
  await demo.inspect(t, page, 'services-applications');

  await group.getByRole('link', { name: 'blog.db' }).click();
  await page.reload();
  await page.getByRole('heading', { level: 1, name: 'blog.db' }).waitFor();
  await region(page, 'Deployments').getByText('Deployment 2').waitFor();
  await page.close();

  await demo.client.apply({ name: 'blog' }, { prune: true });
}

async function checkDeployments(t: Test, { client }: Demo, page: Page): Promise<void> {
  await client.applications.waitFor('blog');
  const web = { ...service('1.0.0'), replicas: 0, beforeRollout: { command: ['false'] } };
  await client.apply({ name: 'blog', services: { web } });

  const deployments = region(page, 'Deployments');
  await deployments.getByText('failed', { exact: true }).waitFor();
  t.match(await deployments.getByRole('listitem').allTextContents(), [
    /^Deployment 2 failed .+ by .+change web \(beforeRollout.*blog\.web: beforeRollout failed/,
    /^Deployment 1 succeeded .+ by .+add db, add web$/,
  ]);

  await deployments.getByLabel('Application').selectOption('storefront');
  await deployments.getByText(/add search/).waitFor();
  await deployments.getByLabel('Application').selectOption('blog');
  await deployments.getByText('Deployment 2').waitFor();
}

async function checkActions(t: Test, demo: Demo): Promise<void> {
  const { client } = demo;
  const id = 'browser-relay';
  const definition = {
    ...service('1.0.0'),
    replicas: 1,
    update: { minHealthyTime: 0 },
  };
  await client.services.upsert(id, definition);
  const page = await demo.open('admin', `/services/${id}`);
  const heading = (name: RegExp) => region(page, 'Rollout').getByRole('heading', { name });
  const confirm = async (name: string): Promise<void> => {
    await page.getByRole('button', { name, exact: true }).click();
    await page.getByRole('button', { name: `${name}: are you sure?` }).click();
  };
  await heading(/Version 1 is rolled out/).waitFor();

  await confirm('Restart');
  await heading(/Version 2 is rolled out/).waitFor();

  await confirm('Roll back to 1');
  await heading(/Version 1 is rolled out/).waitFor();

  await page.getByLabel('Replicas').fill('2');
  await page.keyboard.press('Enter');
  await region(page, 'Instances').getByText('2 of 2 healthy').waitFor();
  await region(page, 'Recent events')
    .getByText(/It was scaled by/)
    .waitFor();

  const tooLarge = { resources: { cpu: 500 } };
  await client.apply({
    services: { [id]: { ...definition, ...tooLarge, replicas: 2 } },
  });
  await heading(/Stuck rolling out version 3/).waitFor();
  t.match(await region(page, 'Rollout').innerText(), /Reason: no room/);
  await demo.inspect(t, page, 'service-blocked');

  await page.getByLabel('Replicas').fill('0');
  await confirm('Stop all');
  await region(page, 'Instances').getByText('0 of 0 healthy').waitFor();

  await client.services.delete(id);
  await page.getByRole('alert').getByText(`there is no service ${id}`).waitFor();

  const beforeRollout = { command: ['false'] };
  await client.services.upsert('browser-migrator', { ...definition, beforeRollout });
  await page.goto(new URL('/services/browser-migrator', demo.address).href);
  const failure = region(page, 'Rollout').getByText(/of version 1 failed/);
  t.match(await failure.innerText(), /^Task browser-migrator:before-rollout/, 'it is no instance');

  await failure.getByRole('link').click();
  await page.getByText('This is the beforeRollout task').waitFor();
  t.equal(await page.getByRole('button', { name: /Retry|run again/ }).count(), 0);
  await client.services.delete('browser-migrator');

  await client.services.upsert('browser-mailer', { ...definition, queue: 'mail', replicas: 0 });
  const scoped = await demo.open('scoped', '/services');
  await scoped.getByRole('table').waitFor();
  t.same(await scoped.getByRole('rowheader').allInnerTexts(), ['browser-mailer']);

  await scoped.getByRole('link', { name: 'browser-mailer' }).click();
  await region(scoped, 'Recent events').getByText('A definition was applied').waitFor();
  t.equal(await countActions(scoped), 2, 'a limited token can change the services of its queues');
  await client.services.delete('browser-mailer');

  await scoped.goto(new URL('/services/api', demo.address).href);
  await scoped.getByRole('alert').getByText('there is no service api').waitFor();
}
