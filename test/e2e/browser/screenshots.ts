/**
 * `make screenshots`: takes the pictures of docs/images, once the clusters have some history. The
 * demo shows the problems, and the shop shows a healthy cluster.
 */
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { openBrowser } from './browser.ts';
import { startDemo } from './demo.ts';
import { startShop } from './shop/shop.ts';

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

t.test('screenshots', { timeout: TIMEOUT_MS }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const demo = (await startDemo(t, browser))(t);
  const shop = await startShop(t, browser);
  await sleep(systemClock, HISTORY_MS);

  const overview = await shop.open('/');
  await overview.getByText('3 managers and 4 nodes are healthy').waitFor();
  await save(overview, 'overview', `${section('History')}:has(.chart canvas)`);

  await save(await demo.open('admin', '/'), 'problems', section('Queues'));
});
