/** `make screenshots`: takes the pictures of docs/images from the demo, once it has some history. */
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { sleep, systemClock } from '../../src/shared/clock.js';
import t from '../exact-tap.js';
import { packageRoot } from '../support/package-root.js';
import { openBrowser } from './browser.js';
import { startDemo } from './demo.js';

/** How long the demo runs first, so that the charts have bars. */
const HISTORY_MS = Number(process.env['MINUTES'] || 15) * 60_000;
const TIMEOUT_MS = HISTORY_MS + 600_000;
const WIDTH = 1200;
t.setTimeout(TIMEOUT_MS);

/** Saves the page from its top to the end of a section. */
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
}

t.test('screenshots', { timeout: TIMEOUT_MS }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const { client, open } = (await startDemo(t, browser))(t);
  await sleep(systemClock, HISTORY_MS);

  await save(await open('admin', '/'), 'overview', 'section[aria-label=Queues]');
  await save(await open('admin', '/queues/mail'), 'queue', 'section:has(.chart canvas)');
  await save(await open('admin', '/failures'), 'failures', 'article >> nth=3');
  await save(await open('admin', '/tasks/order-1042'), 'task', 'section:has(.task-waits li)');

  const { id } = await client.submit({
    id: 'resize-panorama',
    queue: 'images',
    run: { type: 'handler', name: 'resizeImage' },
    resources: { memoryMiB: 12 * 1024 },
  });
  await save(await open('admin', `/tasks/${id}`), 'scheduling', 'section[aria-label=Scheduling]');
});
