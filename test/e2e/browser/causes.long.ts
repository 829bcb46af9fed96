/** The dashboard's pages name the real cause, and the real state. */
import type { WorkflowGraph } from '../../../src/protocol/schemas/workflows.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from './browser.ts';
import { region, startScene, visit } from './scene.ts';
import { button, createGate, handler } from './task-helpers.ts';

const DAY_MS = 86_400_000;

function fail(input: unknown): never {
  throw new Error(String(input));
}

t.setTimeout(900_000);

t.test('causes', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test('a workflow names the failure that was not allowed', async (t) => {
    let isRepaired = false;
    const handlers = { fail, deploy: () => isRepaired || fail('no such host'), notify: () => null };
    const { client, open } = await startScene(t, browser, { handlers });
    await client.workflows.submit({
      id: 'release',
      tasks: [
        {
          id: 'mirror',
          run: handler('fail', 'mirror is down'),
          maxAttempts: 1,
          allowFailure: true,
        },
        { id: 'deploy', run: handler('deploy'), maxAttempts: 1, dependsOn: ['mirror'] },
        { id: 'notify', run: handler('notify'), dependsOn: ['deploy'] },
      ],
    });
    await client.waitFor('release');

    const page = await open('/workflows/release');
    await page.getByText('3 tasks: 2 failed, 1 not run').waitFor();
    t.match(await region(page, 'Cause').innerText(), /^deploy failed.*no such host/s);

    isRepaired = true;
    await button(page, 'Retry').click();
    await page.locator('.title .state', { hasText: 'succeeded' }).waitFor();
    const workflow = await client.workflows.get('release');
    t.ok((workflow.retriedAt ?? 0) > workflow.submittedAt);

    // The workflow now seems to have been idle for three days before its retry.
    const json = { ...workflow, submittedAt: workflow.submittedAt - 3 * DAY_MS };
    await page.route(/v1\/workflows\/release$/, (route) => route.fulfill({ json }));
    await page.reload();
    await region(page, 'Timeline').waitFor();
    await page.waitForResponse(/v1\/overview/);
    t.equal(await region(page, 'Cause').count(), 0);
    t.match(await region(page, 'Details').innerText(), /, after [\d.]+ s/);
  });

  await t.test('lists and arrays tell failed tasks from those that have not run', async (t) => {
    const { client, open } = await startScene(t, browser, { handlers: { fail } });
    const task = { run: handler('fail'), maxAttempts: 1 };
    await client.workflows.submit({
      id: 'Album',
      tasks: [
        { ...task, id: 'fetch' },
        { ...task, id: 'login' },
        { ...task, id: 'resize', array: { from: 1, to: 5 }, dependsOn: ['fetch'] },
      ],
    });
    await client.waitFor('Album');

    const page = await open('/workflows?text=aLBUM');
    await page.getByText('2 failed, 1 not run', { exact: true }).waitFor();
    await page.getByText('5 not run', { exact: true }).waitFor();
    t.equal(await page.locator('.flow-progress .failed').count(), 1, 'only one bar has red');

    await page.getByRole('link', { name: 'Album:resize' }).click();
    await page.getByText('5 tasks: 5 not run').waitFor();
    await button(page, '5 not run').waitFor();

    // A task seems to have been deleted, so that the graph no longer tells how it has ended.
    await page.route(/Album\/graph$/, async (route) => {
      const json = await (await route.fetch()).json();
      json.stages[0].counts.purged = 1;
      await route.fulfill({ json });
    });
    await page.goBack();
    await page.getByText('5 not run', { exact: true }).waitFor();
    await page.getByText('3 failed or not run').waitFor();
  });

  await t.test('the timeline of a retried array or group begins with the retry', async (t) => {
    let isRepaired = false;
    const handlers = { work: (input: unknown) => isRepaired || input !== 'bad' || fail(input) };
    const { client, open } = await startScene(t, browser, { handlers });
    const inputs = [...Array.from({ length: 11 }, () => 'good'), 'bad'];
    const group = inputs.map((input, at) => ({ id: `part-${at}`, run: handler('work', input) }));
    const array = {
      id: 'array',
      run: { type: 'handler', name: 'work' } as const,
      array: { inputs },
    };
    const tasks = [array, ...group].map((task) => ({ ...task, maxAttempts: 1 }));
    await client.workflows.submit({ id: 'w', tasks });
    await client.waitFor('w');

    isRepaired = true;
    await client.retry('w');
    await client.waitFor('w');
    const { retriedAt = Number.NaN } = await client.workflows.get('w');

    const page = await open('/workflows');
    for (const [id, types] of [
      ['w', ['array', 'group']],
      ['w:array', ['array']],
    ] as const) {
      const [response] = await Promise.all([
        page.waitForResponse(/\/graph$/),
        page.goto(new URL(`/workflows/${id}`, page.url()).href),
      ]);
      const { stages }: WorkflowGraph = await response.json();
      t.same(
        stages.map(({ type, readyAt, startedAt }) => [
          type,
          Math.min(readyAt ?? 0, startedAt ?? 0) >= retriedAt,
        ]),
        types.map((type) => [type, true]),
      );
    }
  });

  await t.test('an event that happens while the page opens is listed once', async (t) => {
    const { client, open } = await startScene(t, browser);
    const page = await open('/healthz');
    const pauseFirst = (url: RegExp, queue: string) =>
      page.route(url, (route) => client.queues.pause(queue).then(() => route.continue()), {
        times: 1,
      });
    await pauseFirst(/v1\/events.*follow=no/, 'early');
    await pauseFirst(/v1\/audit/, 'late');

    await page.goto(new URL('/', page.url()).href);
    const events = region(page, 'Recent events');
    await events.getByText('early').first().waitFor();
    await client.queues.pause('last');
    await events.getByText('last').first().waitFor();
    const rows = await events
      .getByRole('listitem')
      .filter({ hasText: 'is paused' })
      .allInnerTexts();
    t.same(
      rows.map((row) => /early|late|last/.exec(row)?.[0]),
      ['last', 'late', 'early'],
    );
  });

  await t.test('a schedule shows its waiting runs, and why they wait', async (t) => {
    const { client, open } = await startScene(t, browser, { handlers: { fail } });
    const task = { run: handler('nowhere') };
    await client.schedules.upsert('sync', { every: '1d', overlap: 'allow', task });
    for (let runs = 0; runs < 11; runs++) await client.schedules.run('sync');

    const page = await open('/schedules/sync');
    await region(page, 'Waiting runs').getByText('11 runs are waiting.').waitFor();
    await region(page, 'Waiting runs')
      .getByText(/handler .?nowhere/)
      .first()
      .waitFor();
    t.equal(await region(page, 'Recent runs').locator('tbody tr').count(), 11);

    const month = new Date(Date.now() + 82 * DAY_MS).getUTCMonth() + 1;
    await client.schedules.upsert('yearly', { cron: `0 0 1 ${month} *`, timeZone: 'UTC', task });
    await page.getByRole('link', { name: 'Schedules', exact: true }).click();
    t.match(
      await page.getByRole('row', { name: 'yearly' }).locator('time small').innerText(),
      / 1 \w+ 20\d\d/,
    );
  });

  await t.test('failures show their age, and follow a retry', async (t) => {
    const { client, open } = await startScene(t, browser, { handlers: { fail } });
    await client.submit('fail', 'the card has expired', { id: 'a', maxAttempts: 1 });
    await client.waitFor('a');
    await client.queues.pause('fail');

    const page = await open('/failures');
    await page.getByText(/Counted .* ago/).waitFor();
    await button(page, 'Retry 1 task of fail').click();
    await page
      .getByRole('dialog')
      .getByText(/errors like “fail: .*the card has expired”/)
      .waitFor();

    // The next search takes long, as in a large cluster.
    const search = createGate();
    await page.route(/v1\/failures/, (route) => search.opened.then(() => route.continue()));
    await button(page, 'Retry 1 task').click();
    await button(page, 'Close').click();
    await page.getByRole('article').waitFor({ state: 'detached' });
    search.open();
    await page.getByText('No failed task matches').waitFor();

    await page.goto(new URL('/tasks/a', page.url()).href);
    await page.getByRole('link', { name: 'Open its queue' }).click();
    await button(page, 'Resume fail').waitFor();
  });

  await t.test('times are local, and a mistyped address gets a page', async (t) => {
    const { client, open } = await startScene(t, browser);
    const runAt = new Date(Date.now() + DAY_MS);
    runAt.setUTCHours(3, 0, 0, 0);
    await client.submit('mail', null, { id: 'a', runAt });

    const page = await open('/tasks/a');
    const text = await region(page, 'Scheduling').innerText();
    t.match(text, /12:00:00/);
    t.notMatch(text, /UTC/);

    t.equal((await page.goto(new URL('/taks', page.url()).href))?.status(), 404);
    await page.getByText('There is no such view.').waitFor();
    await page.goto(new URL('/100%', page.url()).href);
    await page.getByText('There is no such view.').waitFor();
    await page.goto(new URL('/v1/taks', page.url()).href);
    await page.getByText('routeNotFound').waitFor();
  });

  await t.test('versions of a service, a drain and a lost node', async (t) => {
    const cluster = await TestCluster.start(t, {
      plainText: 'the browser does not trust the CA',
      managers: 1,
      workers: ['w1'],
    });
    const { client } = cluster;
    const address = cluster.local.addresses[0];
    const deploy = async (script: string, state: string, more = {}) => {
      const update = { minHealthyTime: script === 'exit 1' ? '1h' : 0 };
      await client.services.upsert('web', {
        command: ['sh', '-c', script],
        replicas: 1,
        update,
        ...more,
      });
      await waitFor(state, async () => (await client.services.get('web')).rollout.state === state);
    };
    await deploy('exec sleep 601', 'complete');
    await deploy('exec sleep 602', 'complete');
    await deploy('exit 1', 'rolledBack');
    await deploy('exec sleep 604', 'progressing', { resources: { cpu: 500 } });

    const page = await visit(t, browser, `${address}/services/web`);
    const version = (number: number) =>
      page
        .locator('.service-versions > li')
        .filter({ has: page.getByText(`Version ${number}`, { exact: true }) });
    await version(2).getByText('serving').waitFor();
    t.same(await version(3).locator('.tag').allInnerTexts(), ['failed']);
    t.same(await region(page, 'Versions').getByRole('button').allInnerTexts(), [
      'Roll out 3 again',
      'Roll back to 2',
      'Roll back to 1',
    ]);

    // Version 5 fails without a crash, and version 6 is replaced after a crash.
    const tooLarge = { resources: { cpu: 500 } };
    await deploy('exec sleep 605', 'rolledBack', {
      ...tooLarge,
      update: { minHealthyTime: 0, progressDeadline: '1s' },
    });
    await deploy('exit 2', 'progressing', { update: { minHealthyTime: '1h', maxFailures: 100 } });
    await waitFor('a crash', async () => (await client.services.get('web')).rollout.failures > 0);
    // Version 7 never passes its migration, so it cannot be rolled out again.
    await deploy('exec sleep 607', 'progressing', { beforeRollout: { command: ['sleep', '600'] } });
    await deploy('exec sleep 608', 'progressing', tooLarge);
    await version(8).waitFor();
    const tags = [4, 5, 6, 7].map((number) => version(number).locator('.tag').allInnerTexts());
    t.same(await Promise.all(tags), [[], ['failed'], ['failed'], ['abandoned']]);
    t.same(await version(4).getByRole('button').allInnerTexts(), ['Roll out 4 again']);
    t.equal(await version(7).getByRole('button').count(), 0);

    await client.volumes.create('data', 'w1');
    await waitFor('the volume', async () => (await client.volumes.get('data')).state === 'ready');
    const { id } = await client.submit({
      run: { type: 'exec', argv: ['sh', '-c', 'echo hello; exec sleep 600'] },
    });
    const log = await visit(t, browser, `${address}/tasks/${id}`);
    await log.getByText('hello', { exact: true }).waitFor();

    await page.goto(`${address}/nodes/w1`);
    await button(page, 'Drain').click();
    await button(page, 'Undrain').waitFor();
    await page.reload();
    t.match(await region(page, 'Volumes').getByRole('row', { name: 'data' }).innerText(), /ready/);
    await page.getByRole('combobox').selectOption('Stop tasks in 1 h');
    await button(page, 'Set deadline').click();
    await page.getByText(/will be stopped in (59|60) min/).waitFor();

    const running = await (await page.request.get(`${address}/v1/tasks/${id}`)).json();
    await cluster.killWorker('w1');
    await page.getByText('Its worker stopped responding').waitFor();
    t.notMatch((await page.locator('.node-work .state').allInnerTexts()).join(), /running/);

    // The manager soon ends the tasks of a lost node, so its earlier response is used.
    await page.route(/v1\/tasks\?/, (route) =>
      route.fulfill({ json: { tasks: [running], cursor: null, lastScannedAt: null } }),
    );
    await page.route(`**/v1/tasks/${id}`, (route) => route.fulfill({ json: running }));
    for (const path of ['/tasks', `/tasks/${id}`]) {
      await page.goto(address + path);
      await page.getByText('unknown: the node is lost').waitFor();
    }

    await log.reload();
    await region(log, 'Output').getByText('node w1 does not respond').waitFor();
  });
});
