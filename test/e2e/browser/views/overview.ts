import type { Page } from 'playwright-core';
import { PAGES } from '../../../../src/protocol/dashboard-pages.ts';
import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

async function readFigure(page: Page, name: string): Promise<number> {
  const tile = page.locator('.figures > div', { hasText: new RegExp(`^${name}`) });
  const text = await tile.locator('dd').innerText();
  return Number(text.replaceAll(',', ''));
}

/** The frame around all views, the first page, and its chart. */
export default async (t: Test, demo: Demo): Promise<void> => {
  await demo.client.channels.upsert('ops', { format: 'slack', url: 'http://127.0.0.1:1' });
  await demo.client.channels.test('ops');
  const page = await demo.open('admin', '/');
  const channel = page.getByRole('region', { name: 'Notifications' }).getByRole('row').last();
  t.match(await channel.innerText(), /ops\s+slack\s+failing\s.*could not be reached/s);

  const attention = page.getByRole('region', { name: 'Needs attention' });
  const late = attention.getByRole('listitem').filter({ hasText: 'Queue mail is late' });
  t.match(await late.innerText(), /rate limit: \d+ a /);
  t.match(await attention.innerText(), /Queue reports is paused, and \d+ tasks are waiting/);
  const workflow = attention
    .getByRole('listitem')
    .filter({ hasText: /Workflow release-\d+ failed/ })
    .first();
  t.match(await workflow.getByRole('link').getAttribute('href'), /^\/workflows\/release-\d+$/);

  t.notMatch(await attention.innerText(), /alerts\.md/);
  await late.getByText('What to do').press('Enter');
  await late.getByText('quorate explain ID').waitFor();
  t.notMatch(await late.innerText(), /Level:|`|\]\(/, 'the advice is shown without its markup');

  t.equal(await page.title(), 'Overview · demo · Quorate');
  t.equal(await page.getByRole('banner').getByRole('link').first().innerText(), 'demo');

  t.ok((await readFigure(page, 'Delayed')) >= 3000, 'tasks that are due in three days are delayed');
  const backlog = await readFigure(page, 'Backlog');
  t.ok(backlog > 0 && backlog < 3000, `and are not in the backlog of ${backlog}`);
  const paused = (await demo.client.queues.get('reports')).backlog;
  t.ok(await page.locator('.figures').getByText(`due, ${paused} paused`).isVisible());

  const chart = page.getByRole('slider', { name: 'Finished tasks over time' });
  await chart.waitFor();
  await demo.inspect(t, page, 'overview');
  await demo.client.channels.delete('ops');
  await readChart(t, page);

  await late.getByRole('link').press('Enter');
  await page.getByRole('heading', { name: 'mail', level: 1 }).waitFor();
  await page.locator('main:focus').waitFor();
  t.equal(await page.title(), 'mail · Queues · demo · Quorate');
  await page.goBack();
  await attention.waitFor();

  await page.setViewportSize({ width: 320, height: 700 });
  for (const { title } of PAGES) {
    const link = page.getByRole('navigation', { name: 'Views' }).getByRole('link', { name: title });
    const box = await link.boundingBox();
    t.ok(box !== null && box.x >= 0 && box.x + box.width <= 320, `${title} is in reach at 320 px`);
  }

  const scoped = await demo.open('scoped', '/');
  const queues = scoped.getByRole('region', { name: 'Queues' });
  await queues.getByRole('button', { name: 'Pause mail' }).waitFor();
  t.same(await queues.getByRole('rowheader').allInnerTexts(), ['mail']);
  t.notMatch(await scoped.getByRole('main').innerText(), /reports|billing|webhooks/);
  await scoped.getByRole('slider', { name: 'Finished tasks over time' }).waitFor();
  await demo.inspect(t, scoped, 'overview-scoped');

  await scoped.getByRole('link', { name: 'Nodes' }).click();
  await scoped.getByText('Your token is limited to the queue mail.').waitFor();
};

async function readChart(t: Test, page: Page): Promise<void> {
  const chart = page.getByRole('slider', { name: 'Finished tasks over time' });
  const readout = page.locator('.readout');

  await page.getByRole('link', { name: '6 hours' }).click();
  await page.getByText('One bar is 5 min').first().waitFor();
  t.match(page.url(), /\/\?range=6h$/);

  await chart.press('Home');
  await chart.and(page.locator('[aria-valuenow="0"]')).waitFor();
  t.match(await readout.innerText(), /^\d\d:\d[05] to \d\d:\d[05]\s+0 failed\s+0 succeeded/);

  // Six hours have 72 bars.
  await chart.press('End');
  await chart.and(page.locator('[aria-valuenow="71"]')).waitFor();
  const newest = await chart.getAttribute('aria-valuetext');
  await chart.press('ArrowLeft');
  await chart.and(page.locator('[aria-valuenow="70"]')).waitFor();
  t.match(`${newest} ${await chart.getAttribute('aria-valuetext')}`, / [1-9][\d,]* succeeded/);

  await chart.blur();
  await readout.waitFor({ state: 'detached' });
  await page.locator('.u-over').first().hover();
  await readout.waitFor();
  t.match(await chart.getAttribute('aria-valuenow'), /^3[56]$/, 'the pointer is in the middle');
}
