/** What the pages and the commands say about drains, lost nodes, services and a stopped cluster. */
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from './browser.ts';
import { region, visit } from './scene.ts';
import { button } from './task-helpers.ts';

const PLAIN = { plainText: 'the browser does not trust the CA' };
const MINUTE_MS = 60_000;

t.setTimeout(900_000);

t.test('upkeep', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test('one node', { timeout: 900_000 }, async (t) => {
    const cluster = await TestCluster.start(t, { ...PLAIN, managers: 1, workers: ['w1'] });
    const { client } = cluster;
    const address = cluster.local.addresses[0];
    const page = await visit(t, browser, `${address}/services`);
    const untilRollout = (id: string, state: string) =>
      waitFor(state, async () => (await client.services.get(id)).rollout.state === state);

    await t.test('a service names what is wrong now', async (t) => {
      const deploy = (script: string, check: string) =>
        client.services.upsert('web', {
          command: ['sh', '-c', script],
          replicas: 1,
          healthCheck: { command: ['sh', '-c', check], interval: '500ms' },
          update: { minHealthyTime: 0, healthyDeadline: '10m', progressDeadline: '20m' },
        });
      await deploy('exec sleep 601', 'true');
      await untilRollout('web', 'complete');

      await deploy('exec sleep 602', 'echo no database; exit 1');
      await page.getByText(/has not passed its health check yet: .*no database/).waitFor();
      t.equal(await page.locator('td .error').count(), 0, 'a start has not failed yet');
      await page.goto(`${address}/services/web`);
      const rollout = region(page, 'Rollout');
      await rollout
        .getByText(/version 2 has not passed its health check yet.*no database/)
        .waitFor();
      const { instances } = await client.services.get('web');
      t.match(instances.at(-1), { state: 'starting', message: /no database/ });
      t.match((await cluster.cli('services')).stdout, /has not passed its health check/);

      await deploy('exit 7', 'exit 1');
      await untilRollout('web', 'rolledBack');
      await rollout.getByText('exited with code 7').waitFor();
    });

    await t.test('a good version is not called abandoned after a rollback', async (t) => {
      const deploy = (seconds: string, minHealthyTime: string) =>
        client.apply({
          name: 'shop',
          services: {
            api: {
              command: ['sleep', seconds],
              update: { minHealthyTime, progressDeadline: '2h' },
            },
          },
        });
      await deploy('601', '0s');
      await client.applications.waitFor('shop');
      await deploy('602', '1h');
      await page.goto(`${address}/services/shop.api`);
      await waitFor(
        'version 2',
        async () => (await client.services.get('shop.api')).counts.updated > 0,
      );
      await button(page, 'Roll back to 1').click();
      await button(page, 'Roll back to 1: are you sure?').click();

      const deployments = region(page, 'Deployments');
      await deployments.getByText('it was rolled back by hand').waitFor();
      await button(page, 'Roll out 2 again').waitFor();
      t.notMatch(await deployments.innerText(), /left alone|stays that way/);
      t.notMatch(await region(page, 'Versions').innerText(), /abandoned/);
      const [{ changes = [] } = {}] = await client.applications.listDeployments('shop');
      t.match(changes[0]?.kept?.text, 'it was rolled back by hand, and stays that way');
    });

    await t.test('a drain says what holds it up, and which deadline holds', async (t) => {
      await client.apply({
        volumes: { data: {} },
        services: {
          db: {
            command: ['sleep', '600'],
            volumes: [{ name: 'data' }],
            update: { minHealthyTime: 0 },
          },
        },
      });
      await untilRollout('db', 'complete');
      const readDeadline = async () => (await client.nodes.get('w1')).drainDeadline;

      await page.goto(`${address}/nodes/w1`);
      await button(page, 'Drain').click();
      const notice = page.locator('.node-notice');
      await notice.getByText(/Service db cannot move.*volume data.*drain will not end/).waitFor();

      await client.nodes.drain('w1', { deadline: '20m' });
      const first = await readDeadline();
      await notice.getByText(/Service db .* will be stopped at the deadline/).waitFor();
      const later = await cluster.cli('nodes', 'drain', 'w1', '--deadline', '2h');
      t.match(later.stderr, /--deadline has no effect, because an earlier deadline of w1 holds/);

      await page.getByRole('combobox').selectOption('1h');
      await button(page, 'Set deadline').press('Enter');
      await page.getByRole('alert').getByText('an earlier deadline holds').waitFor();
      t.equal(await readDeadline(), first);

      t.equal(await page.locator(':focus').innerText(), 'Postpone deadline');
      await page.keyboard.press('Enter');
      await notice.getByText(/will be stopped in (5\d|60) min/).waitFor();
      t.ok((await readDeadline()) >= first + 40 * MINUTE_MS);
      t.equal((await client.nodes.get('w1')).state, 'draining');
      t.equal(await page.getByRole('alert').count(), 0);

      await page.getByRole('combobox').selectOption('10m');
      await button(page, 'Set deadline').click();
      await notice.getByText(/will be stopped in (\d|10) min/).waitFor();
      await button(page, 'Undrain').click();
      await notice.waitFor({ state: 'detached' });
    });

    await t.test('a lost node names what is down, and what only it has', async (t) => {
      await cluster.killWorker('w1');
      await page.getByText(/Service db cannot move.*is down until the node returns/).waitFor();
      await page.getByRole('note').getByText('has the only copy of volume data').waitFor();
      const alerts = await client.cluster.getAlerts();
      t.match(alerts.find(({ code }) => code === 'nodeLost')?.text, /except for service db, whose/);

      // The crash of version 3 is not why the service is degraded.
      await page.goto(`${address}/services/web`);
      await page.locator('.title .state', { hasText: 'degraded' }).waitFor();
      await page.getByText('Why version 3 had failed').waitFor();
      t.notMatch(await region(page, 'Rollout').innerText(), /code 7|rolled back/);

      const deleted = await cluster.cli('nodes', 'delete', 'w1');
      t.match(deleted, { code: 0, stderr: /has the only copy of volume data/ });
    });
  });

  await t.test('the dashboard starts without a leader', { timeout: 900_000 }, async (t) => {
    const cluster = await TestCluster.start(t, { workers: [] });
    await cluster.killLeader();
    await cluster.local.leader();
    const silent = await waitFor('the silence', async () =>
      (await cluster.client.managers.list()).find(({ silentMs }) => silentMs > 0),
    );
    t.equal(silent.lag, null, 'the new leader has never heard from the dead manager');
    await cluster.killLeader();

    const proxy = cluster.startCli('dashboard', '--no-open', '--json');
    const line = await waitFor(
      'the address',
      () => /^.*\n/.exec(proxy.stdout())?.[0],
      proxy.stderr,
    );
    const page = await visit(t, browser, JSON.parse(line).address);

    const banner = page.locator('.trouble');
    await banner.getByText('The cluster has stopped').waitFor();
    await banner.getByText(/does not hear from m\d, m\d/).waitFor();
    t.equal(
      await banner.getByRole('link').count(),
      0,
      'the others are silent, and this one answers',
    );
    await banner.getByText('What to do').click();
    await banner.getByText('quorate recover').first().waitFor();
  });
});
