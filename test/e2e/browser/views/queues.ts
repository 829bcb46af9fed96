import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

/** The list of queues and the page of one queue: charts, pausing, limits and permissions. */
export default async (t: Test, demo: Demo): Promise<void> => {
  const { client } = demo;
  const page = await demo.open('admin', '/queues');
  const row = (name: string) =>
    page.getByRole('row').filter({ has: page.getByRole('link', { name, exact: true }) });
  t.match(await row('mail').innerText(), /rate limit: \d+ a /);
  t.match(await row('reports').innerText(), /paused\s+0\s+24\s/);
  t.match(await row('billing').locator('[data-title=Delayed]').innerText(), /^3,0\d\d$/);
  await demo.inspect(t, page, 'queues');

  const names = () => page.getByRole('rowheader').allInnerTexts();
  const urgent = await names();
  t.ok(urgent.indexOf('mail') < urgent.indexOf('billing'), `late before waiting: ${urgent}`);

  await row('mail').hover();
  const place = (await names()).indexOf('mail');
  await client.queues.pause('mail');
  await row('mail').locator('.queue-status', { hasText: 'paused' }).waitFor();
  t.equal((await names()).indexOf('mail'), place, 'no row moves under the pointer');
  await client.queues.resume('mail');

  await page.getByRole('link', { name: 'By name' }).click();
  await page.locator('tbody tr:first-child', { hasText: /^billing/ }).waitFor();

  await row('mail').getByRole('link').click();
  await page.reload();
  const cause = page.getByRole('region', { name: 'Why tasks wait' });
  t.match(await cause.innerText(), /rate limit: .*tasks are due.*raise the rate limit/is);
  await page.getByText("The leader's record begins on").waitFor();
  const times = page.getByRole('region', { name: 'Wait and run time' });
  const slowest = page.getByRole('region', { name: 'Slowest tasks' }).getByRole('link').first();
  t.match(await slowest.getAttribute('href'), /^\/tasks\/./);
  t.match(await times.innerText(), /Run time(\s+[\d.]+ m?s){3}/);
  await demo.inspect(t, page, 'queue');

  await page.getByRole('link', { name: '24 hours' }).click();
  await page.mouse.move(0, 0);
  await page.locator('[aria-label="Backlog over time"][aria-valuemax="95"]').waitFor();
  for (const [name, value] of Object.entries({
    Backlog: / [1-9]\d* due/,
    Wait: / [\d.]+ (ms|s|min) mean wait/,
    'Run time': / [\d.]+ m?s mean run time/,
  })) {
    const chart = page.getByRole('slider', { name: `${name} over time` });
    const read = async (key: string, interval: number) => {
      await chart.press(key);
      await chart.and(page.locator(`[aria-valuenow="${interval}"]`)).waitFor();
      return chart.getAttribute('aria-valuetext');
    };
    t.match(await read('Home', 0), /: no data$/, `${name}: a gap is not zero`);
    // The newest interval may have begun just now.
    t.match(`${await read('End', 95)} ${await read('ArrowLeft', 94)}`, value, name);
  }

  // A queue can be paused and resumed on the overview, with the keyboard.
  await page.goto(demo.address);
  await page.getByRole('button', { name: 'Pause billing' }).press('Enter');
  await row('billing').locator('.queue-status', { hasText: 'paused' }).waitFor();
  t.equal((await client.queues.get('billing')).paused, true);

  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: 'Pause billing' }).waitFor();
  t.equal((await client.queues.get('billing')).paused, false);

  const before = (await client.queues.get('billing')).settings;
  await page.getByRole('button', { name: 'Limits of billing' }).press('Enter');
  const dialog = page.getByRole('dialog', { name: 'Limits of billing' });
  const whole = dialog.getByRole('group', { name: 'The whole queue' });
  await whole.getByLabel('Concurrency').fill('0');
  await page.keyboard.press('Enter');
  await whole.getByLabel('Concurrency').and(page.locator('[aria-invalid=true]:focus')).waitFor();
  await demo.inspect(t, page, 'queue-limits');

  await whole.getByLabel('Concurrency').fill('7');
  await whole.getByLabel('Rate').fill('30');
  await whole.getByLabel('Per').fill('soon');
  await page.keyboard.press('Enter');
  await whole.getByLabel('Per').and(page.locator('[aria-invalid=true]:focus')).waitFor();
  t.same((await client.queues.get('billing')).settings, before, 'a rejected form changes nothing');

  await whole.getByLabel('Per').fill('5m');
  await client.queues.update('billing', { weight: 3, perGroup: { concurrency: 2 } });
  await page.keyboard.press('Enter');
  await dialog.waitFor({ state: 'detached' });
  t.match(
    (await client.queues.get('billing')).settings,
    {
      concurrency: 7,
      rateLimit: { max: 30, per: 300_000, burst: null },
      weight: 3,
      perGroup: { concurrency: 2 },
    },
    "somebody else's change stays",
  );

  await page.goto(`${demo.address}/queues/billing`);
  await page.getByRole('button', { name: 'Limits of billing' }).click();
  t.equal(await whole.getByLabel('Per').inputValue(), '5m');
  await whole.getByLabel('Rate').fill('');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await dialog.waitFor({ state: 'detached' });
  t.match((await client.queues.get('billing')).settings, { concurrency: 7, rateLimit: null });
  await client.queues.upsert('billing', before);

  await client.queues.upsert('posters', { rateLimit: { max: 1, per: '1h' } });
  const poster = { path: 'poster.tif', widths: [1], ms: 1 };
  for (const _ of [1, 2])
    await client.submit('resizeImage', poster, { queue: 'posters', priority: 1000 });
  await page.goto(`${demo.address}/queues/posters`);
  await cause.getByText(/The quota is spent until .*\d.*burst: 1/).waitFor();

  // The quota of `posters` is spent, so it now holds back a queue that joins it.
  await client.queues.upsert('flyers', { weight: 2 });
  await page.goto(`${demo.address}/queues/flyers`);
  await page.getByRole('button', { name: 'Limits of flyers' }).click();
  await page.getByLabel('Limited by').fill('postres');
  await page.keyboard.press('Enter');
  await page.getByRole('alert').getByText('queue postres has no settings').waitFor();
  await page.getByLabel('Limited by').fill('posters');
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
  await client.submit('resizeImage', poster, { queue: 'flyers' });
  await cause.getByText('shared rate limit of posters').waitFor();
  await cause.getByRole('link', { name: 'the page of queue posters' }).click();
  await page.getByRole('row', { name: /^flyers .*shared rate limit of posters/ }).waitFor();
  await page.getByText(/In all: .* of the quota of .* used, \d+ waiting/).waitFor();
  await demo.inspect(t, page, 'queue-sharers');
  await client.cancelTasks({ queue: 'flyers' });
  await client.queues.reset('flyers');

  await client.cancelTasks({ queue: 'posters' });
  await client.queues.reset('posters');

  await client.cluster.pause();
  await page.goto(`${demo.address}/queues`);
  await page.getByRole('button', { name: 'Resume the cluster' }).click();
  await page.getByRole('button', { name: 'Pause mail' }).waitFor();

  const reader = await demo.open('read', '/');
  for (const path of ['/', '/queues', '/queues/mail']) {
    await reader.goto(demo.address + path);
    await reader.locator('.queue-status').first().waitFor();
    t.equal(await reader.getByRole('button', { name: /Pause|Resume|Limits/ }).count(), 0, path);
  }

  const scoped = await demo.open('scoped', '/queues');
  await scoped.getByRole('button', { name: 'Pause mail' }).click();
  await scoped.locator('.queue-status', { hasText: 'paused' }).waitFor();
  await scoped.getByRole('button', { name: 'Resume mail' }).click();
  await scoped.getByRole('button', { name: 'Pause mail' }).waitFor();
  t.same(await scoped.getByRole('rowheader').allInnerTexts(), ['mail']);

  await scoped.goto(`${demo.address}/queues/billing`);
  await scoped.getByText('It cannot see this queue.').waitFor();
};
