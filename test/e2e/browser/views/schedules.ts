import type { Page } from 'playwright-core';
import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

const row = (page: Page, id: string) =>
  page.getByRole('row').filter({ has: page.getByRole('link', { name: id, exact: true }) });

/** The list of schedules and the page of one schedule: errors, actions, time zones and permissions. */
export default async (t: Test, demo: Demo): Promise<void> => {
  const { client } = demo;
  const page = await demo.open('admin', '/');
  await page
    .getByRole('listitem')
    .filter({ hasText: 'sync-crm is failing' })
    .getByRole('link')
    .click();
  await page
    .getByRole('region', { name: 'Last error' })
    .getByText('ECONNREFUSED')
    .first()
    .waitFor();
  const run = page.getByRole('link', { name: /^syncCrm/ }).first();
  t.match(await run.getAttribute('href'), /^\/tasks\/sync-crm%3A/);
  await demo.inspect(t, page, 'schedule');

  await page.getByRole('link', { name: 'Schedules', exact: true }).click();
  await row(page, 'sync-crm').getByRole('link', { name: 'ECONNREFUSED' }).waitFor();
  t.match(await row(page, 'sync-crm').innerText(), /failing\s+\d+ failed/);
  t.match(await row(page, 'heartbeat').innerText(), /active\s+.*\d+ succeeded/);
  t.match(await row(page, 'nightly-report').innerText(), /30 2 \* \* \* Europe\/Berlin/);
  await demo.inspect(t, page, 'schedules');

  await page.getByRole('link', { name: 'Failing', exact: true }).click();
  await row(page, 'sync-crm').waitFor();
  await row(page, 'heartbeat').waitFor({ state: 'detached' });

  // The runs of the schedule `own` are arrays, whose elements must not be listed as runs.
  const array = { from: 1, to: 12 };
  const yearly = { cron: '@yearly', overlap: 'skip' } as const;
  await client.schedules.upsert('own', {
    ...yearly,
    task: { name: 'heartbeat', input: null, queue: 'default', array },
  });
  await client.schedules.upsert('own-mail', {
    ...yearly,
    task: { name: 'mail', input: null, delay: '1h' },
  });
  await client.schedules.upsert('own-handler', {
    ...yearly,
    task: { name: 'sendEmail', input: null, queue: 'mail' },
  });

  await page.getByRole('link', { name: 'All', exact: true }).click();
  await row(page, 'own').getByRole('button', { name: 'Pause' }).press('Enter');
  await row(page, 'own').getByText('paused').waitFor();
  t.equal((await client.schedules.get('own')).paused, true);
  await page.keyboard.press('Enter');
  await row(page, 'own').getByText('active').waitFor();

  await row(page, 'own').getByRole('button', { name: 'Run now' }).click();
  await row(page, 'own').getByText('1 succeeded').waitFor();

  await page.getByRole('link', { name: 'own', exact: true }).click();
  const runs = page.getByRole('link', { name: /^own:manual/ });
  t.match(await runs.first().getAttribute('href'), /^\/workflows\//);
  t.equal(await runs.count(), 1);

  const reader = await demo.open('read', '/schedules/nightly-report', 'Asia/Tokyo');
  await reader.getByText('Times are in Asia/Tokyo').waitFor();
  await reader
    .getByText(/02:30:00 CES?T \w+,? (09|10):30 GMT\+9 here/)
    .first()
    .waitFor();
  await demo.inspect(t, reader, 'schedule-zones');

  await reader.getByRole('link', { name: 'Schedules', exact: true }).click();
  await row(reader, 'nightly-report')
    .getByText(/0[23]:[03]0 CES?T/)
    .waitFor();
  t.equal(await reader.getByRole('main').getByRole('button').count(), 0, 'a reader has no button');

  const scoped = await demo.open('scoped', '/schedules');
  const runNow = row(scoped, 'own-mail').getByRole('button', { name: 'Run now' });
  await runNow.click();
  await scoped.getByRole('link', { name: 'Show the new run' }).waitFor();
  await runNow.click();
  await scoped.getByRole('alert').getByText('own-mail').waitFor();

  t.equal(await row(scoped, 'sync-crm').count(), 0, 'only the schedules of its queues');
  await row(scoped, 'own-handler').waitFor();
  t.equal(await row(scoped, 'own-handler').getByRole('button').count(), 0, 'nor its handler');

  await scoped.goto(`${demo.address}/schedules/sync-crm`);
  await scoped.getByText('no such schedule in the queues of your token').waitFor();

  await client.cancel((await client.schedules.get('own-mail')).lastTaskId as string);
  for (const id of ['own', 'own-mail', 'own-handler']) await client.schedules.delete(id);
};
