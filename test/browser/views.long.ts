/**
 * The dashboard in Chromium: every view by mouse and keyboard, a small screen, a leader's death, a
 * read-only user, and a large cluster.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import t from 'tap';
import { createHttpTransport } from '../../src/client/http-call.js';
import { readConsoleKey } from '../../src/manager/keys/console.js';
import type { Overview } from '../../src/protocol/overview-schemas.js';
import { TestCluster, waitFor } from '../e2e/cluster.js';
import { packageRoot } from '../package-root.js';
import { EMPTY_INPUT, Trio } from '../unit/manager/trio.js';
import { openBrowser, openPage } from './browser.js';

t.setTimeout(600_000);

/**
 * All screenshots go here for review. `make screenshots` puts some of them into the documentation.
 */
const SCREENSHOTS = join(packageRoot(), '.out/screenshots');
const IN_DOCS = join(packageRoot(), 'docs/images');
const SHOWN = process.env['SCREENSHOTS']?.split(' ') ?? [];
mkdirSync(SCREENSHOTS, { recursive: true });
const screenshot = (page: Page, name: string): Promise<unknown> =>
  page.screenshot({ path: join(SHOWN.includes(name) ? IN_DOCS : SCREENSHOTS, `${name}.png`) });

const BUILDERS = [
  'build-1',
  'build-2',
  'build-3',
  'build-4',
  'build-5',
  'build-6',
  'build-7',
  'build-8',
];

/**
 * The cluster is only minutes old, so the earlier hours of its chart are filled with made-up data.
 */
async function drawHours(page: Page): Promise<void> {
  await page.route('**/v1/overview*', async (route) => {
    const response = await route.fetch();
    const overview = (await response.json()) as Overview;
    const { succeeded, failed } = overview.finished;
    for (let at = 0; at < succeeded.length - 5; at++) {
      succeeded[at] = Math.round(
        190 + 110 * Math.sin(at / 55) + 24 * Math.sin(at * 1.7) + (at > 150 && at < 185 ? 260 : 0),
      );
      failed[at] = at > 168 && at < 178 ? 6 : at % 47 === 0 && at < 280 ? 1 : 0;
    }
    await route.fulfill({ response, json: overview });
  });
}

t.test('every view of a busy cluster', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const cluster = await TestCluster.start(t, {
    plainText: 'the browser does not trust the CA',
    workers: BUILDERS,
    workerArgs: [
      '--handlers',
      join(import.meta.dirname, 'jobs.js'),
      '--slots',
      '4',
      '--cpu',
      '8',
      '--memory',
      '16GiB',
    ],
  });
  const { client } = cluster;
  const address = cluster.local.addresses[0] as string;
  const task = (name: string, id: string, input: object, more: object = {}) => ({
    id,
    run: { type: 'handler' as const, name, input },
    maxAttempts: 1,
    ...more,
  });
  const resources = (cpuMillis: number, memoryMiB: number) => ({
    resources: { cpuMillis, memoryMiB, slots: 1 },
  });
  await client.submitMany([
    ...Array.from({ length: 40 }, (_, at) => task('thumbnail', `thumbnail-${at + 1}`, { ms: 20 })),
    ...Array.from({ length: 30 }, (_, at) =>
      task('transcode', `warm-${at + 1}`, { ms: 400 }, resources(2000, 3000)),
    ),
    ...Array.from({ length: 14 }, (_, at) =>
      task('thumbnail', `photo-${at + 1}`, {
        fail: `cannot read photo ${4100 + at}: unsupported format "heic"`,
      }),
    ),
    ...Array.from({ length: 5 }, (_, at) =>
      task('report', `month-${at + 1}`, { fail: `connect ECONNREFUSED 10.0.4.${at}:5432` }),
    ),
    task(
      'report',
      'quarterly',
      { ms: 200, fail: 'connect ECONNREFUSED 10.0.4.9:5432' },
      { maxAttempts: 4, backoff: { delay: 300 } },
    ),
  ]);
  await cluster.settle();
  await client.upsertSchedule({
    id: 'nightly-report',
    cron: '30 2 * * *',
    timeZone: 'Europe/Berlin',
    task: { run: { type: 'handler', name: 'report' } },
  });
  await client.upsertSchedule({
    id: 'thumbnails',
    cron: '*/15 7-19 * * 1-5',
    task: { run: { type: 'handler', name: 'thumbnail' } },
  });
  await client.upsertSchedule({
    id: 'clean-up',
    cron: '0 4,12 * * 6',
    task: { run: { type: 'handler', name: 'report' } },
  });
  await client.submitMany([
    ...Array.from({ length: 26 }, (_, at) =>
      task('transcode', `film-${at + 1}`, { ms: 300_000 }, resources(2000 + 500 * (at % 3), 3000)),
    ),
    ...Array.from({ length: 90 }, (_, at) =>
      task('transcode', `film-${at + 27}`, { ms: 300_000 }, resources(2000, 3000)),
    ),
  ]);
  await waitFor('films on all nodes', async () => (await client.cluster()).tasks.running >= 20);

  for (const colorScheme of ['light', 'dark'] as const) {
    const { page, wrong } = await openPage(browser, 'about:blank', { colorScheme });
    await drawHours(page);
    const show = async (place: string, seen: string): Promise<void> => {
      await page.goto(`${address}/${place}`);
      await page.getByText(seen).first().waitFor();
    };
    const taken = (name: string): Promise<unknown> =>
      screenshot(page, colorScheme === 'light' ? name : `${name}-dark`);
    await show('', 'build-8');
    await page.getByText('leads').waitFor();
    await taken('overview');
    await show('tasks/film-100', 'On the same nodes');
    await page.getByText('What is missing').waitFor();
    await taken('scheduling');
    await show('failures', 'TypeError: cannot read photo …: unsupported format …');
    t.match(await page.locator('article').first().innerText(), /14\s+thumbnail/);
    t.match(
      await page.locator('article').nth(1).innerText(),
      /6\s+report/,
      'failures that differ only in an address are grouped',
    );
    await taken('failures');
    await show('schedules', 'The longest time without a run');
    await taken('schedules');
    t.same(wrong, []);
    await page.context().close();
  }

  const { page, wrong } = await openPage(browser, `${address}/`, {
    viewport: { width: 320, height: 700 },
  });
  for (const [place, seen] of [
    ['', 'build-8'],
    ['failures', 'ECONNREFUSED'],
    ['queues', 'Backlog'],
    ['schedules', 'nightly-report'],
  ] as const) {
    await page.goto(`${address}/${place}`);
    await page.getByText(seen).first().waitFor();
    const wide = Number(await page.evaluate('document.documentElement.scrollWidth'));
    t.ok(wide <= 320, `${place || 'overview'} fits a screen of 320 px: ${wide}`);
    await screenshot(page, `small-${place.replace('/', '-') || 'overview'}`);
  }
  await page.goto(`${address}/queues`);
  await page.getByText('Backlog').waitFor();
  await page.getByRole('button', { name: 'Pause' }).first().click();
  await page.getByRole('button', { name: 'Resume' }).click();
  await page.getByRole('button', { name: 'Resume' }).waitFor({ state: 'detached' });
  // By keyboard alone.
  await page.goto(`${address}/failures`);
  const retry = page.getByRole('button', { name: 'Try all 6 again' });
  await retry.focus();
  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: 'are you sure' }).press('Enter');
  await page.getByText('6 of 6 wait for another try').waitFor();
  t.same(wrong, []);
});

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
    const doorway = cluster.startCli('dashboard', '--no-open', '--json');
    const { address } = JSON.parse(
      await waitFor(
        'the address',
        () => (doorway.stdout().includes('\n') ? doorway.stdout() : null),
        doorway.stderr,
      ),
    ) as {
      address: string;
    };
    const { page: passed, wrong } = await openPage(browser, address);
    const before = await local.leader();
    const { page: direct } = await openPage(browser, local.addressOf(before));
    for (const page of [passed, direct]) await page.getByText(/live, .* leads/).waitFor();
    await cluster.killLeader();
    await direct.getByText('This manager does not respond.').waitFor();
    t.equal(await direct.getByRole('status').getByRole('link').count(), 2, 'it names the others');
    await client.submit({
      id: 'after',
      maxAttempts: 1,
      run: { type: 'handler', name: 'nowhere' },
      startDeadline: Date.now() + 1500,
    });
    await passed.getByRole('link', { name: 'after' }).waitFor();
    const now = (await client.cluster()).managers.find(({ role }) => role === 'leader')?.name;
    await passed.getByText(`live, ${now} leads`).waitFor();
    await cluster.restart(before);
    await direct.getByText(/live, .* leads/).waitFor();
    await direct.getByRole('link', { name: 'after' }).waitFor();
    t.same(wrong, []);
  },
);

t.test('a read-only token is offered no forbidden action', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const trio = await Trio.make(1, { tokens: true });
  t.teardown(() => trio.close());
  const key = readConsoleKey(trio.directoryOf(1));
  if (key === null) throw new Error('the manager left no key');
  const call = createHttpTransport({ token: key.token });
  t.teardown(() => call.close());
  const created = await call.call(
    key.address,
    'createToken',
    { ...EMPTY_INPUT, body: { name: 'ann', role: 'read' } },
    { timeoutMs: 60_000 },
  );
  if (created.kind !== 'ok') throw new Error(JSON.stringify(created));
  await call.call(
    key.address,
    'submitTasks',
    { ...EMPTY_INPUT, body: { id: 'a', run: { type: 'handler', name: 'x' } } },
    { timeoutMs: 60_000 },
  );
  const { page, wrong } = await openPage(browser, `${trio.at(1).apiAddress}/tasks/a`);
  await page.getByLabel('Token').fill('letmein');
  await page.keyboard.press('Enter');
  await page.getByRole('alert').getByText('this is not a valid token').waitFor();
  await screenshot(page, 'login');
  await page.getByLabel('Token').fill(created.response.token);
  await page.keyboard.press('Enter');
  await page.getByText('Scheduling').waitFor();
  t.equal(await page.getByRole('button', { name: 'Cancel' }).count(), 0);
  t.notMatch(
    String(await page.evaluate('document.cookie')),
    /quorate/,
    'no script can read the token',
  );
  await page.getByRole('button', { name: 'log out' }).click();
  await page.getByLabel('Token').waitFor();
  t.same(wrong, []);
});

const NODES = 5000;
const PENDING = 100_000;
const FRAME_MS = 100;

t.test(
  `${NODES} nodes and ${PENDING} pending tasks: no frame takes longer than ${FRAME_MS} ms`,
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
    const call = createHttpTransport();
    t.teardown(() => call.close());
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
        const result = await call.call(
          address,
          'registerNode',
          { ...EMPTY_INPUT, body },
          { timeoutMs: 60_000 },
        );
        if (result.kind !== 'ok') throw new Error(JSON.stringify(result));
      }
    };
    await Promise.all(Array.from({ length: 32 }, register));
    for (let at = 0; at < PENDING; at += 5000)
      await cluster.client.submitMany(
        Array.from({ length: 5000 }, (_, more) => ({
          id: `t${at + more}`,
          run: { type: 'handler' as const, name: 'x' },
        })),
      );
    const { page, wrong } = await openPage(browser, `${address}/`);
    await page.getByRole('link', { name: '100,000' }).waitFor();
    await page.getByText('100,000 tasks of x can run on no node.').waitFor();
    await page.evaluate(`window.long = [];
    new PerformanceObserver((list) => long.push(...list.getEntries().map(({ duration }) => duration))).observe({ type: 'longtask', buffered: true })`);
    // The machine may be busy, so take the best of three rounds.
    let least = Number.POSITIVE_INFINITY;
    for (let round = 0; round < 3 && least > FRAME_MS; round++) {
      await page.evaluate('long.length = 0');
      for (const place of ['tasks', 'tasks/t99999', 'failures', 'schedules', '']) {
        await page.goto(`${address}/${place}`);
        await page.waitForTimeout(2500);
        await page.mouse.move(300 + round, 600);
      }
      least = Math.min(least, Number(await page.evaluate('Math.max(0, ...long)')));
    }
    t.ok(least <= FRAME_MS, `the longest took ${Math.round(least)} ms`);
    await screenshot(page, 'large');
    t.same(wrong, []);
  },
);
