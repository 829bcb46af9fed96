/** The pages and the commands name the cure that helps, and show each element of an array. */
import type { Locator, Page } from 'playwright-core';
import { DashboardProxy } from '../../../src/cli/lib/dashboard-proxy.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from './browser.ts';
import { logIn, region, startScene, visit } from './scene.ts';
import { button, handler } from './task-helpers.ts';

const LONG = { timeout: 900_000 };
const QUICK = { update: { minHealthyTime: 0 } };

const link = (within: Page | Locator, name: string): Locator =>
  within.getByRole('link', { name, exact: true });
const goTo = (page: Page, path: string) => page.goto(new URL(path, page.url()).href);

t.setTimeout(900_000);

t.test('cures', LONG, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test('one node', LONG, async (t) => {
    const plainText = 'the browser does not trust the CA';
    const cluster = await TestCluster.start(t, { plainText, managers: 1, workers: ['w1'] });
    const { client } = cluster;
    const page = await visit(t, browser, `${cluster.local.addresses[0]}/`);

    await t.test(
      'an element shows its line, and its list shows its error',
      NEEDS_PYTHON,
      async (t) => {
        const script = 'import os\nraise ValueError("no such dataset")';
        const run = { type: 'exec' as const, argv: [PYTHON, '-c', script] };
        await client.submit({
          id: 'lines',
          run,
          array: { inputs: ['one', 'two <b>'] },
          maxAttempts: 1,
        });
        await client.submit({
          id: 'grid',
          run,
          array: { matrix: { rate: ['1', '2'], seed: ['7'] } },
          maxAttempts: 1,
        });
        await client.submit({ id: 'range', run, array: { from: 5, to: 7 }, maxAttempts: 1 });
        for (const id of ['lines', 'grid', 'range']) await client.waitFor(id);

        await goTo(page, '/workflows/lines');
        const row = page.getByRole('row', { name: /lines:1 / });
        await row.getByText('exited with code 1: ValueError: no such dataset').waitFor();
        await link(row, 'lines:1').click();
        await region(page, 'Input from its array').getByText('two <b>').waitFor();
        await page.getByText('element 1 of lines').waitFor();
        await goTo(page, '/tasks/grid:1');
        await region(page, 'Input from its array').getByText('rate=2 seed=7').waitFor();
        await goTo(page, '/tasks?text=rate%3D2');
        await page.getByText('The search leaves out the lines and matrix values').waitFor();

        t.match((await cluster.cli('tasks', 'lines:1')).stdout, /array input:? +two <b>/);
        t.match(
          (await cluster.cli('workflows', 'lines')).stdout,
          /two <b> .*ValueError: no such dataset/,
        );
        t.match(await client.workflows.listTasks('range', { fromIndex: 6 }), [
          { id: 'range:6' },
          { id: 'range:7' },
        ]);
      },
    );

    await t.test('a rollout and a rollback are counted and named truly', LONG, async (t) => {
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
      for (const seconds of ['601', '602']) {
        await deploy(seconds, '0s');
        await client.applications.waitFor('shop');
      }
      await goTo(page, '/services/shop.api');
      const deployments = region(page, 'Deployments');
      await deployments.getByText('Deployment 2').waitFor();
      t.notMatch(await deployments.innerText(), /no longer runs/);

      await button(page, 'Roll back to 1').click();
      await button(page, 'Roll back to 1: are you sure?').click();
      await deployments
        .getByText('It no longer runs in shop.api, which was rolled back to version 1.')
        .waitFor();
      t.match((await cluster.cli('applications', 'shop')).stdout, /deployment 2 no longer runs/);
      await client.services.waitFor('shop.api');

      await deploy('603', '1h');
      await region(page, 'Instances').getByText('1 of 1 (+1 extra) healthy').waitFor();
      t.match((await cluster.cli('services', 'shop.api')).stdout, /1 of 1 \(\+1 extra\) healthy/);

      const replicas = page.getByLabel('Replicas');
      await replicas.fill('99999999');
      await button(page, 'Scale').click();
      await page.getByRole('alert').waitFor();
      await replicas.fill('2');
      await page.getByRole('alert').waitFor({ state: 'detached' });
      await client.applications.delete('shop');
      await waitFor('the removal', async () => (await client.services.list()).length === 0);
    });

    await t.test(
      'a drain says why it cannot end, and its outage leads to Undrain',
      LONG,
      async (t) => {
        await client.apply({
          volumes: { data: {} },
          services: {
            db: { command: ['sleep', '600'], volumes: [{ name: 'data' }], ...QUICK },
            web: { command: ['sleep', '600'], ...QUICK },
          },
        });
        for (const id of ['db', 'web']) await client.services.waitFor(id);

        const drain = await cluster.cli('nodes', 'drain', 'w1');
        t.match(drain.stderr, /Service web holds up the drain, because no other node can take/);
        t.match(drain.stderr, /Service db cannot move/);
        await goTo(page, '/nodes/w1');
        const notice = page.locator('.node-notice');
        await notice.getByText(/Service web holds up the drain.*no node is ready/).waitFor();
        t.notMatch(await notice.innerText(), /db holds up/);

        await client.nodes.drain('w1', { deadline: '20m' });
        await page.getByRole('combobox').selectOption('1h');
        await button(page, 'Set deadline').press('Enter');
        await button(page, 'Postpone deadline').press('Enter');
        await notice.getByText(/will be stopped in (5\d|60) min/).waitFor();
        await goTo(page, '/events');
        const events = page.getByRole('listitem');
        await events.filter({ hasText: 'is still draining: its deadline was postponed' }).waitFor();
        t.equal(await events.filter({ hasText: 'w1 is draining' }).count(), 1);
        t.equal(await events.filter({ hasText: 'w1 is ready' }).count(), 1, 'when it registered');
        for (const command of ['events', 'audit']) {
          const { stdout } = await cluster.cli(command, '--node', 'w1');
          t.match(stdout, /its deadline was postponed/, command);
          t.notMatch(stdout, /draining( ->)? +ready/, command);
        }

        await client.nodes.drain('w1', { deadline: 0 });
        await client.submit({ run: { type: 'exec', argv: ['true'] } });
        await goTo(page, '/services/db');
        const rollout = region(page, 'Rollout');
        await rollout.getByRole('heading', { name: 'Version 1 is down' }).waitFor();
        await rollout.getByText('Healthy instances of version 1: 0 of 1').waitFor();
        await link(rollout, 'w1').waitFor();

        await goTo(page, '/');
        const alerts = page.locator('.alerts > li');
        for (const hasText of ['Service db has 0', 'Service web has 0', 'A task is pending'])
          await link(alerts.filter({ hasText }), 'w1').waitFor();
        const ofDb = alerts.filter({ hasText: 'Service db has 0' });
        await ofDb.getByText('What to do').click();
        await ofDb.getByText('See serviceBlocked').last().click();
        await ofDb.getByText('cannot start or move an instance').waitFor();
        const wrongCures = /bring the node back|start a worker|drain that node/i;
        t.notMatch(await region(page, 'Needs attention').innerText(), wrongCures);
        const { stdout } = await cluster.cli('status');
        t.match(stdout, /undrain\s+w1/);
        t.notMatch(stdout, wrongCures);

        await link(ofDb, 'w1').click();
        await button(page, 'Undrain').click();
        for (const id of ['db', 'web']) await client.services.waitFor(id);
      },
    );

    await t.test('a tenant leads to the limit that holds it back', LONG, async (t) => {
      await client.queues.upsert('api', { perGroup: { concurrency: 1 } });
      await client.queues.upsert('imports', { limitedBy: 'api' });
      const run = { type: 'exec' as const, argv: ['sleep', '600'] };
      for (const id of ['first', 'second', 'third'])
        await client.submit({ id, run, queue: 'imports', group: 'acme' });
      const isRunning = async (id: string) => (await client.getTask(id)).state === 'running';
      await waitFor('the first task', () => isRunning('first'));

      const raised = await cluster.cli(
        'queues',
        'set',
        'imports',
        '--group',
        'acme',
        '--concurrency',
        '2',
      );
      t.match(raised.stderr, /warning: queue api still holds this group back/);
      await goTo(page, '/tasks/second');
      await link(page, 'Open queue api, which holds it back').click();
      await region(page, 'Groups').getByText('concurrency limit').waitFor();
      t.match(page.url(), /queues\/api\?group=acme$/);
      t.notMatch(await page.locator('main').innerText(), /Pending/, 'api has no tasks of its own');

      await goTo(page, '/queues/imports');
      await link(page, 'Limits in api').waitFor();
      await link(page, 'Limits in api').click();
      await page.getByRole('heading', { name: 'api', exact: true }).waitFor();
      await button(page, 'Limits of group acme').click();
      await page.getByRole('dialog').getByLabel('Concurrency').fill('5');
      await button(page, 'Save').click();
      await waitFor('the second task', () => isRunning('second'));

      // Now the limit of 2 in imports holds the tenant back.
      await link(page, 'Limits in imports').click();
      t.match(page.url(), /queues\/imports\?group=acme$/);
      await goTo(page, '/tasks/third');
      await link(page, 'Open its queue').waitFor();
    });
  });

  await t.test('Back returns to the state and the page of an array', async (t) => {
    const photo = (input: unknown) => {
      if (input === 'bad') throw new Error('cannot read it');
    };
    const { client, open } = await startScene(t, browser, { handlers: { photo } });
    const inputs = ['bad', 'bad', ...Array.from({ length: 30 }, () => 'good')];
    await client.submit({
      id: 'sweep',
      run: { type: 'handler', name: 'photo' },
      array: { inputs },
      maxAttempts: 1,
    });
    await client.waitFor('sweep');

    const page = await open('/workflows/sweep');
    await button(page, '30 succeeded').click();
    await button(page, 'Next tasks').click();
    await link(page, 'sweep:31').click();
    await page.getByText('element 31 of sweep').waitFor();
    await page.goBack();
    await link(page, 'sweep:31').waitFor();
    await page.reload();
    await link(page, 'sweep:31').waitFor();
    await button(page, 'First tasks').click();
    await link(page, 'sweep:2').waitFor();

    // The counts are newer than the graph.
    const workflow = await client.workflows.get('sweep');
    const json = { ...workflow, counts: { ...workflow.counts, failed: 13, succeeded: 19 } };
    await page.route(/v1\/workflows\/sweep$/, (route) => route.fulfill({ json }));
    await button(page, '13 failed').waitFor();
    t.match(await region(page, 'Cause').innerText(), /13 tasks have failed in all/);
  });

  await t.test('a long input leaves room for the id, and is marked as cut', async (t) => {
    const { client, open } = await startScene(t, browser);
    const run = { type: 'exec' as const, argv: ['true'] };
    await client.submit({ id: 'long', run, array: { inputs: ['x'.repeat(3000)] } });

    const page = await open('/workflows/long');
    await page.getByText(/^x{200}…$/).waitFor();
    t.equal(await link(page, 'long:0').evaluate((id) => id.getClientRects().length), 1, 'lines');
  });

  await t.test('a task that waits for a draining node links to that node', async (t) => {
    const { client, open } = await startScene(t, browser, { handlers: { call: () => null } });
    const { id } = await waitFor('the node', async () => (await client.nodes.list())[0]);
    await client.nodes.drain(id);
    await client.submit({ id: 'late', run: handler('call') });

    const page = await open('/tasks/late');
    const advice = page.locator('.help', { hasText: 'Undrain node' });
    t.equal(await link(advice, id).getAttribute('href'), `/nodes/${id}`);
  });

  await t.test('a limited token is not led to a queue that it cannot see', async (t) => {
    const handlers = { call: () => null };
    const { client, open } = await startScene(t, browser, { tokens: true, handlers });
    const { token } = await client.tokens.create({ name: 'ann', role: 'read', queues: ['call'] });
    await client.queues.upsert('api', { rateLimit: { max: 1, per: '1h' } });
    await client.queues.upsert('call', { limitedBy: 'api' });
    for (const id of ['first', 'second']) await client.submit({ id, run: handler('call') });
    await client.waitFor('first');

    const page = await open('/tasks/second');
    await logIn(page, token);
    await page.getByText(/shared limit .* of queue api/).waitFor();
    t.equal(await link(page, 'Open its queue').getAttribute('href'), '/queues/call');
  });

  await t.test('a saturated rate is shown as saturated', async (t) => {
    const { client, open } = await startScene(t, browser, { handlers: { call: () => null } });
    await client.queues.upsert('api', { rateLimit: { max: 2, per: '1s' } });
    await client.queues.upsert('call', { limitedBy: 'api' });
    await client.submitMany(Array.from({ length: 200 }, () => ({ run: handler('call') })));

    const page = await open('/queues/api');
    await region(page, 'Queues that share this limit')
      .getByText(/ 1[012]\d(\.\d)? of 120 starts a minute/)
      .waitFor();
    t.equal(await link(page, 'Pending').count(), 0);
  });

  await t.test('Back asks before it discards input', async (t) => {
    const { client, open } = await startScene(t, browser);
    await client.submit('mail', null, { id: 'letter' });
    const page = await open('/tasks');
    const input = page.getByRole('dialog').getByLabel('Input (JSON)');
    const goBack = async (answer: 'accept' | 'dismiss') => {
      const asked = page.waitForEvent('dialog');
      await page.evaluate('setTimeout(() => history.back())');
      await (await asked)[answer]();
    };
    const edit = async () => {
      await button(page, 'Edit and run again').click();
      await input.fill('"precious"');
    };

    await page.getByTitle('letter').click();
    await edit();
    for (const _ of [1, 2]) {
      await goBack('dismiss');
      await page.waitForURL(/tasks\/letter$/);
      t.equal(await input.inputValue(), '"precious"');
    }
    await goBack('accept');
    await button(page, 'Submit a task').waitFor();

    // Here Back leaves the document.
    await goTo(page, '/tasks/letter');
    await edit();
    await goBack('dismiss');
    t.equal(await input.inputValue(), '"precious"');
  });

  await t.test('a run that was started by hand has one caller', async (t) => {
    const { client, open } = await startScene(t, browser, { tokens: true });
    const { token } = await client.tokens.create({ name: 'ann', role: 'operate' });
    await client.schedules.upsert('nightly', { every: '1d', task: { name: 'report' } });
    const page = await open('/schedules/nightly');
    await logIn(page, token);
    await button(page, 'Run now: nightly').click();
    const { id } = await waitFor('the run', async () => (await client.listTasks())[0]);

    await goTo(page, `/tasks/${id}`);
    const details = await region(page, 'Details').innerText();
    t.same(details.match(/\bby (?!hand)\w+$/gm), ['by ann']);
    t.match(details, /with the rights of \w+/);
  });

  await t.test('quorate dashboard offers no login after its token is revoked', async (t) => {
    const { cluster, client } = await startScene(t, browser, { tokens: true });
    const { id, token } = await client.tokens.create({ name: 'ann', role: 'read' });
    const proxy = cluster.closing(new DashboardProxy([cluster.addressOf(1)], { token }));
    await proxy.listen(0);
    const page = await visit(t, browser, proxy.address('reusable'));
    await page.getByText(/live, .* leads/).waitFor();

    await client.tokens.revoke(id);
    await page.getByText('start quorate dashboard again').waitFor();
    t.equal(await page.getByLabel('Token').count(), 0);

    const stranger = await visit(t, browser, page.url());
    await stranger.getByText('which contains a key').waitFor();
    t.equal(await stranger.getByLabel('Token').count(), 0);
  });
});
