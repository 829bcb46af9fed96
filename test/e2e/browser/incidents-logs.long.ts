/**
 * Two incidents: an error occurred at a known time, and a service leaks memory. An operator must find
 * each cause in three clicks from the overview, and in two commands after `quorate status`.
 * The pictures are saved in .out/screenshots.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Locator, Page } from 'playwright-core';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser, openPage } from './browser.ts';

t.setTimeout(600_000);

const ERROR = 'error: the pool of database connections is exhausted';
const section = (page: Page, name: string): Locator =>
  page.getByRole('region', { name, exact: true });
const takePicture = (page: Page, name: string): Promise<unknown> =>
  page.screenshot({ path: join(packageRoot(), `.out/screenshots/incident-${name}.png`) });

t.test('incidents', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    plainText: 'the browser does not know the certificate authority',
  });
  const { client } = cluster;

  const directory = temporary(t);
  // A service's script waits for a file, so that the test decides when the script continues.
  const untilSignal = (name: string) => `until [ -e ${directory}/${name} ]; do sleep 0.1; done`;
  const signal = (name: string) => writeFileSync(join(directory, name), '');

  const { page, wrong: pageErrors } = await openPage(browser, cluster.local.addresses[0] as string);
  page.setDefaultTimeout(90_000);
  /** Opens the overview, and clicks the targets in order. */
  const clickFromOverview = async (...targets: Locator[]): Promise<void> => {
    await page.goto(cluster.local.addresses[0] as string);
    for (const target of targets) await target.click();
  };
  const link = (name: string | RegExp): Locator => page.getByRole('link', { name, exact: true });
  const run = async (...args: string[]): Promise<string> => (await cluster.cli(...args)).stdout;

  await t.test('an error occurred at a known time', async (t) => {
    // The error is far from both ends of the log, and no longer in the worker's memory.
    const requests = (name: string) => `seq -f 'GET /${name}/%g 200' 9000`;
    const script = [
      requests('cart'),
      untilSignal('error'),
      `echo '${ERROR}' >&2`,
      untilSignal('more'),
      requests('orders'),
      untilSignal('last'),
      'echo the last line',
      'exec sleep 3600',
    ].join('; ');
    await client.apply({ services: { shop: { command: ['/bin/sh', '-c', script] } } });

    const { id } = await waitFor('an instance', async () => {
      const { instances } = await client.services.get('shop');
      return instances[0];
    });
    /** Waits until the log has `text`, and returns the time at which it was written. */
    const timeOf = (text: string): Promise<number> =>
      waitFor(text, async () => {
        for await (const { bytes, time } of client.logs(id, { last: 100, timestamps: true }))
          if (bytes.includes(text)) return time;
        return null;
      });

    // The operator knows the first whole second after the last request before the error.
    const knownTime = Math.ceil(((await timeOf('/cart/9000')) + 1) / 1000) * 1000;
    await waitFor('the next second', () => Date.now() >= knownTime);
    signal('error');
    const errorAt = new Date(await timeOf(ERROR)).toISOString();
    signal('more');
    await timeOf('/orders/9000');

    // The commands find the error.
    t.match(await run('status'), /^cluster/);
    t.match(await run('services'), /^shop /m);
    const since = new Date(knownTime).toISOString();
    const printed = await run('services', 'logs', 'shop', '--since', since, '--timestamps');
    t.equal(printed.split('\n')[0], `${id} | ${errorAt} ${ERROR}`);

    // So does the dashboard. The log has twice 9,000 requests, and the error.
    await clickFromOverview(link('Services'), link('shop'), link(`Logs of ${id}`));
    const output = section(page, 'Output');
    const lines = output.locator('.log-line');
    await output.getByText('These are the last 2,000 of 18,001 lines').waitFor();

    signal('last');
    await output.getByText('the last line').waitFor();
    // The field leaves out seconds that are zero.
    await output.getByLabel('Since').fill(since.slice(0, 19).replace(/:00$/, ''));
    await output.getByText('These are the first 2,000 lines since that time').waitFor();
    t.equal(await lines.first().textContent(), errorAt.slice(0, -1).replace('T', ' ') + ERROR);
    await takePicture(page, 'known-time');

    // A search finds the error too, whatever its case.
    await output.getByLabel('Since').fill('');
    await output.getByLabel('Search').fill('DATABASE');
    await output.getByText('1 line matches.').waitFor();
    t.equal(await output.locator('mark').textContent(), 'database');
    await output.getByRole('button', { name: 'Fill window' }).click();
    t.match(await page.getByRole('dialog').boundingBox(), { x: 0, y: 0, ...page.viewportSize() });
    await takePicture(page, 'search');

    // The match leads to the lines around it.
    await lines.first().getByRole('button').click();
    await output.getByText('These are the lines around that time').waitFor();
    t.equal(await output.getByLabel('Search').inputValue(), '');
    await output.getByText(ERROR).waitFor();
    await takePicture(page, 'context');
    await page.keyboard.press('Escape');
    await page.getByRole('dialog').waitFor({ state: 'detached' });

    const download = async (): Promise<string> => {
      const begun = page.waitForEvent('download');
      await output.getByRole('button', { name: 'Download' }).click();
      return readFileSync(await (await begun).path(), 'utf8');
    };

    // A download has timestamps only while the page shows them.
    t.match(await download(), new RegExp(`Z GET /cart/9000 200\n${errorAt} ${ERROR}\n`));
    await output.getByRole('button', { name: 'Times' }).click();
    t.equal(await output.locator('time').count(), 0);
    const chunks: Buffer[] = [];
    for await (const { bytes } of client.logs(id)) chunks.push(bytes);
    t.ok((await download()) === Buffer.concat(chunks).toString(), 'the file has the exact bytes');
    await output.getByRole('button', { name: 'Times' }).click();

    // The log fits on a phone.
    await page.setViewportSize({ width: 320, height: 700 });
    await output.scrollIntoViewIfNeeded();
    t.equal(await page.evaluate('document.documentElement.scrollWidth'), 320);
    await takePicture(page, 'narrow');
    await page.setViewportSize({ width: 1200, height: 900 });
  });

  const { limits } = await client.nodes.get('w1');
  const skip = !limits && 'the worker cannot create control groups here';
  await t.test('a service leaks memory', { skip }, async (t) => {
    // This program allocates as many MiB as a file says, and never frees any memory.
    const leak = `my @kept; while (1) { open my $file, '<', $ARGV[0]; my $goal = <$file>; push @kept, 'x' x 2**20 while @kept < $goal; select undef, undef, undef, 0.1 }`;
    const goal = join(directory, 'goal');
    let goalMiB = 10;
    writeFileSync(goal, String(goalMiB));
    const resources = { cpu: 0.25, memory: '200MiB' };
    await client.apply({
      services: {
        search: { command: ['perl', '-e', leak, goal], resources },
        images: { command: ['sleep', '3600'], resources, replicas: 2 },
      },
    });

    const measure = (minMiB: number) =>
      waitFor(`${minMiB} MiB`, async () => {
        const [usage] = (await client.cluster.getUsage({ serviceId: 'search' })).tasks;
        return (usage?.memoryMiB ?? 0) >= minMiB && usage;
      });
    // The leak grows until it takes more than 90% of the limit.
    await measure(goalMiB);
    for (goalMiB of [70, 130, 182]) {
      writeFileSync(goal, String(goalMiB));
      await measure(goalMiB);
    }
    const { id, memoryMiB } = await measure(goalMiB);
    t.ok((memoryMiB as number) < 200);

    const alert = `Instance ${id} uses 1[89]\\d of its 200 MiB of memory`;
    await waitFor('the alert', async () => new RegExp(alert).test(await run('status')));

    // The commands show the growth.
    const growth = /grew from \d\d to 1[89]\d MiB in /;
    const details = await run('services', 'search');
    t.match(details, growth);
    t.match(details, /0\.\d\d\/0\.25 +1[89]\d\/200MiB/);
    t.match((await run('stats')).split('\n')[1], new RegExp(`^${id} .* 9\\d% +${growth.source}`));
    t.match(await run('services'), /^search .* 1[89]\d\/200MiB/m);
    t.match(await run('tasks', id), /^memory +1[89]\d of 200 MiB \(9\d%\); it grew/m);

    // In the dashboard, the alert leads to the service and to its instance.
    await clickFromOverview();
    const item = page.getByRole('listitem').filter({ hasText: new RegExp(alert) });
    await item.waitFor();
    await takePicture(page, 'leak-overview');
    await item.getByRole('link').click();

    const used = /1[89]\d MiB of 200 MiB/;
    const trend = /From \d\d MiB to 1[89]\d MiB in /;
    await section(page, 'Instances').getByText(used).waitFor();
    await section(page, 'Memory over time').getByText(trend).waitFor();
    await takePicture(page, 'leak-service');
    await link(`Logs of ${id}`).click();
    await section(page, 'CPU and memory').getByText(trend).waitFor();
    await takePicture(page, 'leak-instance');

    // The lists show the memory too. The two replicas of `images` have 200 MiB each.
    await clickFromOverview(link('Services'));
    await page.getByRole('row', { name: 'search' }).getByText(used).waitFor();
    await page.getByRole('row', { name: 'images' }).getByText('of 400 MiB').waitFor();
    await takePicture(page, 'leak-services');
    await page.goto(`${cluster.local.addresses[0]}/nodes/w1`);
    await section(page, 'Service instances').getByText(used).waitFor();
    await takePicture(page, 'leak-node');
  });

  t.same(pageErrors, []);
});
