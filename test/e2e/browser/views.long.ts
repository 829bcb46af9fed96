/**
 * Tests the dashboard in Chromium, in situations that the demo's cluster does not have, such as the
 * death of a leader, a login, and thousands of nodes. demo.long.ts tests the individual views.
 */
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { QuorateClient } from '../../../src/client/quorate-client.ts';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import { readConsoleKey } from '../../../src/manager/keys/console-key.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { EMPTY_INPUT, InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser, openPage } from './browser.ts';

t.setTimeout(600_000);

const SCREENSHOTS = join(packageRoot(), '.out/screenshots');
mkdirSync(SCREENSHOTS, { recursive: true });
const screenshot = (page: Page, name: string): Promise<unknown> =>
  page.screenshot({ path: join(SCREENSHOTS, `${name}.png`), fullPage: true });

/** Checks that a new tab shares the login of `page`, and that another port gets no part of it. */
async function checkLoginScope(t: Test, page: Page): Promise<void> {
  const received: IncomingHttpHeaders[] = [];
  const other = createServer(({ headers }, reply) => {
    received.push(headers);
    reply.end('another user');
  }).listen(0, '127.0.0.1');
  await once(other, 'listening');

  const tab = await page.context().newPage();
  await tab.goto(page.url());
  await tab.getByText(/live, .* leads/).waitFor();
  await tab.goto(`http://127.0.0.1:${(other.address() as AddressInfo).port}/`);
  const stored = await tab.evaluate('localStorage.length');
  await tab.close();
  other.close().closeAllConnections();

  t.strictSame(
    [
      received.length > 0,
      received.flatMap((headers) => headers.cookie ?? headers.authorization ?? []),
      stored,
    ],
    [true, [], 0],
    'another port gets nothing',
  );
}

t.test(
  'when the leader dies, an open page reports it, continues with another manager, and misses nothing',
  async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) return;

    const cluster = await TestCluster.start(t, {
      plainText: 'the browser does not trust the CA',
      workers: ['w1'],
    });
    const { local, client } = cluster;

    const proxy = cluster.startCli('dashboard', '--no-open', '--json');
    const { address } = JSON.parse(
      await waitFor(
        'the address',
        () => (proxy.stdout().includes('\n') ? proxy.stdout() : null),
        proxy.stderr,
      ),
    ) as {
      address: string;
    };

    // One page goes through `quorate dashboard`, and the other directly to the leader.
    const { page: proxied, wrong: pageErrors } = await openPage(browser, address);
    const oldLeader = await local.leader();
    const { page: direct } = await openPage(browser, local.addressOf(oldLeader));
    for (const page of [proxied, direct]) await page.getByText(/live, .* leads/).waitFor();
    t.equal(proxied.url(), new URL('/', address).href, 'the key has left the address bar');
    await checkLoginScope(t, proxied);

    // A browser without that key is not let in.
    const { page: stranger } = await openPage(browser, proxied.url());
    await stranger.getByText('open the address that').waitFor();
    await stranger.close();

    // The leader dies while a form is open.
    const form = await proxied.context().newPage();
    await form.goto(new URL('/tasks?handler=during', address).href);
    await form.getByRole('button', { name: 'Submit a task' }).click();
    await cluster.killLeader();
    await form.getByRole('button', { name: 'Submit', exact: true }).click();
    await form.getByRole('heading', { level: 1, name: 'during' }).waitFor();
    t.equal((await client.listTasks({ handler: 'during' })).length, 1, 'a submit gets through');
    await form.close();

    await direct.getByText('This manager does not respond.').waitFor();
    t.equal(await direct.getByRole('status').getByRole('link').count(), 2, 'it names the others');

    // No worker has this handler, so the task misses its deadline and appears as a failure.
    await client.submit({
      id: 'after',
      maxAttempts: 1,
      run: { type: 'handler', name: 'nowhere' },
      startDeadline: Date.now() + 1500,
    });
    await proxied.getByRole('link', { name: 'after' }).waitFor();
    const { managers } = await client.cluster.get();
    const newLeader = managers.find(({ role }) => role === 'leader')?.name;
    await proxied.getByText(`live, ${newLeader} leads`).waitFor();
    await proxied.getByText(`Manager ${newLeader} became the leader`).first().waitFor();
    await proxied.getByRole('cell', { name: 'unreachable' }).waitFor();
    await proxied.getByText('Failure tolerance 0').waitFor();

    // The page of the old leader catches up when its manager returns.
    await cluster.restart(oldLeader);
    await direct.getByText(/live, .* leads/).waitFor();
    await direct.getByRole('link', { name: 'after' }).waitFor();

    await proxied.getByRole('link', { name: 'nowhere', exact: true }).click();
    await proxied.reload();
    await proxied.getByRole('listitem').getByText('1 failed').waitFor();
    t.match(proxied.url(), /\/queues\/nowhere$/, 'an address can be reloaded through the proxy');
    t.same(pageErrors, []);
  },
);

t.test('a read-only token is offered no forbidden action', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await InProcessCluster.open(t, 1, { tokens: true });
  // The console key is the credential that a manager leaves in its data directory.
  const key = readConsoleKey(cluster.directoryOf(1));
  if (key === null) throw new Error('the manager left no key');

  const transport = createHttpTransport({ token: key.token });
  t.teardown(() => transport.close());
  const created = await transport.call(
    key.address,
    'createToken',
    { ...EMPTY_INPUT, body: { name: 'ann', role: 'read' } },
    { timeoutMs: 60_000 },
  );
  if (created.kind !== 'ok') throw new Error(JSON.stringify(created));
  await transport.call(
    key.address,
    'submitTask',
    { ...EMPTY_INPUT, body: { id: 'a', run: { type: 'handler', name: 'x' } } },
    { timeoutMs: 60_000 },
  );

  const { page, wrong: pageErrors } = await openPage(
    browser,
    `${cluster.at(1).apiAddress}/tasks/a`,
  );
  await page.getByLabel('Token').fill('letmein');
  await page.keyboard.press('Enter');
  await page.getByRole('alert').getByText('this is not a valid token').waitFor();
  await screenshot(page, 'login');

  await page.getByLabel('Token').fill(created.response.token);
  await page.keyboard.press('Enter');
  await page.getByRole('heading', { name: 'Scheduling' }).waitFor();
  t.match(page.url(), /\/tasks\/a$/, 'the address outlasts the login');
  t.equal(await page.getByRole('button', { name: 'Cancel' }).count(), 0);
  await checkLoginScope(t, page);

  await page.getByRole('button', { name: 'log out' }).click();
  await page.getByLabel('Token').waitFor();
  t.same(pageErrors, []);
});

t.test(
  'a token with the grant controls its queue, and reruns no task over a newer one',
  async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) return;

    const cluster = await InProcessCluster.open(t, 1, { tokens: true });
    const key = readConsoleKey(cluster.directoryOf(1));
    if (key === null) throw new Error('the manager left no key');
    const client = cluster.closing(
      new QuorateClient({ managers: [key.address], token: key.token }),
    );

    const options = { group: 'acme', unique: { key: 'k', onConflict: 'replace' } } as const;
    await client.submit('mail', 'old', { ...options, id: 'old' });
    await client.submit('mail', 'newer', { ...options, id: 'newer' });
    const { token } = await client.tokens.create({
      name: 'web',
      role: 'submit',
      controlsQueues: true,
    });

    const address = cluster.at(1).apiAddress;
    const { page, wrong: pageErrors } = await openPage(browser, `${address}/queues/mail`);
    const button = (name: string) => page.getByRole('button', { name, exact: true });
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');

    await button('Limits of mail').click();
    await page.getByRole('dialog').getByLabel('Concurrency').first().fill('7');
    await button('Save').click();
    await page.getByRole('dialog').waitFor({ state: 'hidden' });
    await button('Pause group acme').click();
    await button('Resume group acme').waitFor();
    await button('Pause mail').click();
    await button('Resume mail').waitFor();

    await client.apply({ queues: { mail: { weight: 2 } } });
    t.match(await client.queues.get('mail'), {
      paused: true,
      pausedGroups: ['acme'],
      settings: { concurrency: 7, weight: 2 },
    });

    await page.goto(address);
    await button('Resume mail').click();
    await button('Pause mail').waitFor();

    await client.cluster.pause();
    await page.goto(`${address}/queues`);
    await page.getByText('The whole cluster is paused: no task starts.').waitFor();
    await button('Limits of mail').waitFor();
    t.equal(await button('Resume the cluster').count(), 0);

    await page.goto(`${address}/tasks/old`);
    await button('Edit and run again').click();
    await button('Submit').click();
    await page.getByText('task newer has the unique key').waitFor();
    t.equal((await client.getTask('newer')).state, 'pending');
    t.same(pageErrors, []);
  },
);

t.test('a page explains conditions, forbidden secrets and errors in the right words', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await InProcessCluster.open(t, 1, { tokens: true });
  const key = readConsoleKey(cluster.directoryOf(1));
  if (key === null) throw new Error('the manager left no key');
  const client = cluster.closing(new QuorateClient({ managers: [key.address], token: key.token }));

  const run = { type: 'handler', name: 'x' } as const;
  await client.submit({ id: 'first', run });
  await client.submit({ id: 'last', run, dependsOn: [{ id: 'first', on: 'always' }] });
  const { token } = await client.tokens.create({ name: 'ann', role: 'submit' });

  const { page } = await openPage(browser, `${cluster.at(1).apiAddress}/tasks/last`);
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
  t.match(await page.getByText('once it has').innerText(), /finished, even if/);
  const cancel = page.getByRole('button', { name: 'Cancel' });
  t.equal(await cancel.count(), 1);

  // The response now pretends that the task uses a secret, so this token may not cancel it.
  await page.route(/\/v1\/tasks\/last(\?|$)/, async (route) => {
    const task = await (await route.fetch()).json();
    await route.fulfill({ json: { ...task, secrets: ['shop:KEY'] } });
  });
  await page.reload();
  await page.getByText('tasks that use the secrets of an application').waitFor();
  t.equal(await cancel.count(), 0);
  await page.unrouteAll({ behavior: 'wait' });

  // Two errors with the same status get different explanations.
  const json = { code: 'overloaded', detail: 'too many requests' };
  await page.route('**/v1/overview', (route) => route.fulfill({ status: 503, json }));
  t.match(await page.getByText(json.detail).innerText(), /^This page could not be updated/);
  json.code = 'noLeader';
  await page.getByText('There is no leader.').waitFor();
});

t.test('a lost node can be removed, and a drain can stop tasks at once', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await TestCluster.start(t, {
    plainText: 'the browser does not trust the CA',
    managers: 1,
  });
  const { client } = cluster;

  await cluster.killWorker('w1');
  const { page, wrong: pageErrors } = await openPage(browser, `${cluster.local.addresses[0]}/`);
  await page.getByRole('listitem').filter({ hasText: 'is lost: w1' }).getByRole('link').click();
  await page.getByText('Its worker stopped responding').waitFor();

  await page.getByRole('button', { name: 'Remove' }).click();
  await page.getByRole('button', { name: 'are you sure' }).click();
  await page.getByRole('link', { name: 'w2' }).click();
  t.same(
    (await client.nodes.list()).map(({ id }) => id),
    ['w2'],
  );

  const { id } = await client.submit({ run: { type: 'exec', argv: ['sleep', '600'] } });
  await page.getByRole('row', { name: id }).getByText('running').waitFor();
  await page.getByRole('combobox').selectOption('Stop tasks now');
  await page.getByRole('button', { name: 'Drain' }).click();
  await page.getByRole('button', { name: 'are you sure' }).click();
  await page.getByText('It is empty.').waitFor();
  t.match(await client.getTask(id), { state: 'pending', attempts: [{ outcome: 'released' }] });
  t.same(pageErrors, []);
});

t.test('a retry asks whether to repeat or to keep an aborted step', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await InProcessCluster.open(t, 1);
  const managers = [cluster.addressOf(1)];
  const client = cluster.closing(new QuorateClient({ managers }));
  const begun = new Set<string>();
  const worker = new Worker({
    managers,
    dataDir: join(cluster.root, 'worker'),
    logger: silentLogger,
    handlers: {
      // The step's first run returns 'half' when it is aborted. A second run returns 'whole'.
      ask: (_, { step, taskId }) =>
        step('answer', async ({ signal }) => {
          if (begun.has(taskId)) return 'whole';
          begun.add(taskId);
          await once(signal, 'abort');
          return 'half';
        }),
    },
  });
  await cluster.closing(worker).start();

  for (const [name, value] of [
    ['Repeat aborted steps', 'whole'],
    ['Keep their values', 'half'],
  ] as const) {
    const { id } = await client.submit('ask');
    await waitFor('the step', () => begun.has(id));
    await client.cancel(id);
    await client.waitFor(id);

    const { page } = await openPage(browser, `${managers[0]}/tasks/${id}`);
    await page.getByText('may be incomplete').waitFor();
    await page.getByRole('button', { name: 'Retry', exact: true }).click();
    await page.getByRole('button', { name }).waitFor();
    await screenshot(page, 'aborted-step');
    await page.getByRole('button', { name }).click();

    await page.locator('.title .state', { hasText: 'succeeded' }).waitFor();
    t.equal((await client.getTask(id)).result?.value, value);
  }
});

const NODES = 5000;
const PENDING = 100_000;
const QUEUES = 5000;
const FRAME_MS = 100;

t.test(
  `${NODES} nodes, ${QUEUES} queues and ${PENDING} pending tasks: no frame takes longer than ${FRAME_MS} ms`,
  async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) return;

    const cluster = await TestCluster.start(t, {
      plainText: 'the browser does not trust the CA',
      managers: 1,
      workers: [],
      managerArgs: ['--lease', '10m'],
    });
    const address = cluster.local.addresses[0] as string;
    const transport = createHttpTransport();
    t.teardown(() => transport.close());

    // The nodes have no workers. 32 parallel callers register them, and the long lease keeps them.
    const names = Array.from(
      { length: NODES },
      (_, at) => `rack-${Math.floor(at / 40)}-${at % 40}`,
    );
    const register = async (): Promise<void> => {
      for (let id = names.pop(); id !== undefined; id = names.pop()) {
        const body = {
          id,
          capacity: { cpuMillis: 8000, memoryMiB: 16_000, slots: 8 },
          incarnation: 'i',
          held: [],
          capabilities: { programs: false, handlers: ['y'] },
        };
        const result = await transport.call(
          address,
          'registerNode',
          { ...EMPTY_INPUT, body },
          { timeoutMs: 60_000 },
        );
        if (result.kind !== 'ok') throw new Error(JSON.stringify(result));
      }
    };
    await Promise.all(Array.from({ length: 32 }, register));

    // No node has the handler `x`, so its tasks stay pending. Each other queue gets a delayed task.
    for (let at = 0; at < PENDING; at += 5000)
      await cluster.client.submitMany(
        Array.from({ length: 5000 }, (_, more) => ({
          id: `t${at + more}`,
          run: { type: 'handler' as const, name: 'x' },
        })),
      );
    await cluster.client.submitMany(
      Array.from({ length: QUEUES - 1 }, (_, at) => ({
        queue: `tenant-${at}`,
        run: { type: 'handler' as const, name: 'y' },
        delay: '3d',
      })),
    );

    const { page, wrong: pageErrors } = await openPage(browser, `${address}/`);
    await page.getByRole('link', { name: '100,000' }).waitFor();
    t.equal(await page.getByRole('region', { name: 'Queues' }).getByRole('rowheader').count(), 10);
    await page.getByText('100,000 tasks of x cannot run on any node.').waitFor();

    await page.getByRole('link', { name: '5,000 queues' }).click();
    await page.getByText('the 50 most urgent of 5,000').waitFor();
    t.equal(await page.getByRole('rowheader').first().innerText(), 'x');
    await page.getByRole('link', { name: 'By name' }).click();
    await page.getByRole('link', { name: 'Next page' }).click();
    await page.getByRole('link', { name: 'tenant-1050', exact: true }).waitFor();

    await page.getByLabel('Name of a queue').fill('tenant-77');
    await page.keyboard.press('Enter');
    await page.getByText('Delayed: not due yet').waitFor();

    // The first visit of a page also compiles its code, so take the best of three.
    let longest = 0;
    for (const place of ['tasks', 'tasks/t99999', 'failures', 'queues', 'nodes', 'schedules', '']) {
      let best = Number.POSITIVE_INFINITY;
      for (let visit = 0; visit < 3 && best > FRAME_MS; visit++)
        best = Math.min(best, await measureLongestTask(browser, page, `${address}/${place}`));
      t.comment(`/${place}: ${Math.round(best)} ms`);
      longest = Math.max(longest, best);
    }
    t.ok(longest <= FRAME_MS, `the longest took ${Math.round(longest)} ms`);
    await screenshot(page, 'large');

    await page.goto(`${address}/nodes?order=id`);
    await page.getByRole('link', { name: 'rack-0-0', exact: true }).waitFor();
    t.equal(await page.getByRole('rowheader').count(), 50, 'nodes come in pages');
    await page.getByRole('link', { name: 'Next page' }).click();
    await page.getByRole('link', { name: 'rack-1-19', exact: true }).waitFor();
    await page.getByRole('searchbox').fill('rack-124-39');
    await page.keyboard.press('Enter');
    await page.getByRole('link', { name: 'rack-124-39' }).waitFor();
    t.same(pageErrors, []);
  },
);

/**
 * The most CPU time that a task of the page takes, from its load to its third overview, in
 * milliseconds. Unlike the time on the clock, it hardly depends on the load of the machine.
 */
async function measureLongestTask(browser: Browser, page: Page, address: string): Promise<number> {
  await browser.startTracing(page, { categories: ['disabled-by-default-devtools.timeline'] });
  await page.goto(address);
  for (let polls = 0; polls < 2; polls++) {
    await page.waitForResponse('**/v1/overview');
    await page.mouse.move(300 + polls, 600);
  }

  const { traceEvents } = JSON.parse(String(await browser.stopTracing())) as {
    traceEvents: {
      name: string;
      pid: number;
      tid: number;
      tdur?: number;
      args?: { name?: string };
    }[];
  };

  // Only the page's main thread counts. `tdur` is an event's CPU time in microseconds.
  const threads = traceEvents.filter(({ args }) => args?.name === 'CrRendererMain');
  const longest = traceEvents
    .filter(({ pid, tid }) => threads.some((thread) => thread.pid === pid && thread.tid === tid))
    .reduce((max, { name, tdur = 0 }) => (name === 'RunTask' ? Math.max(max, tdur) : max), 0);
  if (longest === 0) throw new Error('the trace has no CPU times');
  return longest / 1000;
}

/** Runs the member or child of this page again as a copy, which needs a second question. */
async function submitDespiteRollback(t: Test, page: Page, reason: RegExp): Promise<void> {
  const before = page.url();
  const dialog = page.getByRole('dialog');
  await page.getByRole('button', { name: 'Edit and run again' }).click();
  await dialog.getByRole('button', { name: 'Submit', exact: true }).click();

  const message = await dialog.getByRole('alert').innerText();
  t.match(message, reason);
  t.notMatch(message, /--|quorate |afterRollback/);
  t.equal(await dialog.getByRole('checkbox').count(), 0, 'the original cannot be deleted');
  await screenshot(page, 'copy-after-rollback');

  await dialog.getByRole('button', { name: 'Submit despite the rollback' }).click();
  await dialog.getByRole('button', { name: 'are you sure' }).click();
  await page.waitForURL(({ href }) => href !== before);
}

t.test('a retry after a rollback is refused, and then offered', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await InProcessCluster.open(t, 1);
  const managers = [cluster.addressOf(1)];
  const client = cluster.closing(new QuorateClient({ managers }));
  const shipped = new Set<string>();
  const worker = new Worker({
    managers,
    dataDir: join(cluster.root, 'worker'),
    logger: silentLogger,
    handlers: {
      work: () => null,
      ship: (_, { taskId }) => {
        if (shipped.has(taskId)) return;
        shipped.add(taskId);
        throw new Error('the carrier is down');
      },
    },
  });
  await cluster.closing(worker).start();

  for (const [id, path] of [
    ['first', 'workflows/first'],
    ['second', 'tasks/second:ship'],
  ] as const) {
    const flow = client.workflow(id);
    const charge = flow.add('work');
    const ship = flow.add('ship', undefined, { id: 'ship', dependsOn: [charge], maxAttempts: 1 });
    flow.add('work', undefined, { dependsOn: [{ task: ship, on: 'ranAndFailed' }] });
    await flow.submit();
    await client.waitFor(id);

    const { page } = await openPage(browser, `${managers[0]}/${path}`);
    if (id === 'second') {
      await submitDespiteRollback(t, page, /has run after the failure/);
      await page.goBack();
    }
    await page.getByRole('button', { name: 'Retry', exact: true }).click();
    await page.getByRole('button', { name: 'Retry despite the rollback' }).click();
    t.notMatch(await page.getByRole('alert').allInnerTexts().then(String), /--|quorate |SDK/);
    await page.getByRole('button', { name: 'are you sure' }).click();
    await waitFor('the retry', async () => (await client.getTask(id)).state === 'succeeded');
    t.equal((await client.getTask(`${id}:ship`)).state, 'succeeded');

    await page.goto(`${managers[0]}/workflows/${id}`);
    await page
      .getByRole('link', { name: /succeeded earlier/ })
      .first()
      .waitFor();
    await screenshot(page, 'retried-rollback');
  }
});

t.test('a refunded child asks before its retry, and a copy can replace its task', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await InProcessCluster.open(t, 1);
  const managers = [cluster.addressOf(1)];
  const client = cluster.closing(new QuorateClient({ managers }));
  const worker = new Worker({
    managers,
    dataDir: join(cluster.root, 'worker'),
    logger: silentLogger,
    handlers: {
      async order(_, { step, runChildren }) {
        await step('charge', () => 1, { undo: () => {} });
        await runChildren('parcel', [{ name: 'ship', maxAttempts: 1 }]);
      },
      async ship(_, { step }) {
        await step('label', () => 1);
        throw new Error('the carrier is down');
      },
    },
  });
  await cluster.closing(worker).start();
  await client.waitFor((await client.submit('order', null)).id);
  const id = (await client.listTasks({ handler: 'ship' }))[0]?.id ?? '';

  const { page } = await openPage(browser, `${managers[0]}/tasks/${id}`);
  await page.getByRole('button', { name: 'Retry', exact: true }).click();
  await page.getByRole('button', { name: 'Retry despite the rollback' }).waitFor();
  t.match(await page.getByText('no longer waits for it').innerText(), /replaced its work\.$/);

  await submitDespiteRollback(t, page, /no longer waits for it/);
  const copyId = page.url().split('/').at(-1) as string;
  await client.waitFor(copyId);

  await page.reload();
  await page.getByRole('button', { name: 'Edit and run again' }).click();
  await page.getByText('This task has finished 1 step.').waitFor();
  await page.getByRole('checkbox', { name: 'Delete the original' }).check();
  const before = page.url();
  await page.getByRole('button', { name: 'Submit', exact: true }).click();
  await page.waitForURL(({ href }) => href !== before);
  await t.rejects(client.getTask(copyId), { code: 'taskNotFound' });
  t.equal((await client.getTask(id)).state, 'failed');
});
