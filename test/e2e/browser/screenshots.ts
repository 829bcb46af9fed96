/**
 * `make screenshots`: takes the pictures of docs/images, once the clusters have some history. The
 * demo shows the problems, and the shop shows a healthy cluster, deployments and a sick node.
 */
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { sleep, systemClock } from '../../../src/shared/clock.js';
import t from '../../support/exact-tap.js';
import { packageRoot } from '../../support/package-root.js';
import { openBrowser } from './browser.js';
import { type Demo, startDemo } from './demo.js';
import { SICK_NODE } from './shop/handlers.js';
import { type Shop, startShop } from './shop/shop.js';

/** How long the clusters run first. The default fills the charts, which show 15 minutes. */
const HISTORY_MS = Number(process.env['MINUTES'] || 15) * 60_000;
const TIMEOUT_MS = HISTORY_MS + 900_000;
const WIDTH = 1200;
t.setTimeout(TIMEOUT_MS);

const section = (title: string): string => `section[aria-label="${title}"]`;

/** Saves the page from its top to the end of a section, and closes the page. */
async function save(page: Page, name: string, lastSection: string): Promise<void> {
  await page.getByText(/live, .* leads/).waitFor();
  await page.locator(lastSection).waitFor();
  const box = await page.locator(lastSection).boundingBox();
  if (box === null) throw new Error(`${name}: ${lastSection} is not visible`);
  await page.screenshot({
    path: join(packageRoot(), 'docs/images', `${name}.png`),
    fullPage: true,
    clip: { x: 0, y: 0, width: WIDTH, height: box.y + box.height + 8 },
  });
  await page.close();
}

async function saveShop({ open, deployTwice, addSickNode }: Shop): Promise<void> {
  const overview = await open('/');
  await overview.getByText('3 managers and 4 nodes are healthy').waitFor();
  await save(overview, 'overview', `${section('History')}:has(.chart canvas)`);

  await deployTwice();
  await save(await open('/services'), 'deployments', `${section('Deployments')}:has(li)`);

  await addSickNode();
  await save(await open(`/nodes/${SICK_NODE}`), 'node', section('Run times'));
}

async function saveDemo({ client, open }: Demo): Promise<void> {
  await save(await open('admin', '/'), 'problems', section('Queues'));
  await save(await open('admin', '/failures'), 'failures', 'article >> nth=3');
  await save(await open('admin', '/tasks/order-1042'), 'task', 'section:has(.task-waits li)');

  const queue = await open('admin', '/queues/mail');
  await queue.locator('.chart canvas').first().waitFor();
  await save(queue, 'queue', section('Wait and run time'));

  const { id } = await client.submit({
    id: 'resize-panorama',
    queue: 'images',
    run: { type: 'handler', name: 'resizeImage' },
    resources: { memoryMiB: 12 * 1024 },
  });
  await save(await open('admin', `/tasks/${id}`), 'scheduling', section('Scheduling'));
}

t.test('screenshots', { timeout: TIMEOUT_MS }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const demo = (await startDemo(t, browser))(t);
  const shop = await startShop(t, browser);
  await sleep(systemClock, HISTORY_MS);

  await saveShop(shop);
  await saveDemo(demo);
});
