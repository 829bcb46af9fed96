import type { Test } from '../../../support/exact-tap.ts';
import type { Demo } from '../demo.ts';

/** The page of failures: groups of similar errors, filters, and the retry of a whole group. */
export default async (t: Test, demo: Demo): Promise<void> => {
  const { client } = demo;
  const page = await demo.open('admin', '/failures');
  const groups = page.locator('.error-groups article');
  await groups.first().waitFor();
  const first = groups.filter({ hasText: 'Stack trace' }).first();
  t.notOk(await first.locator('.stack').isVisible(), 'a stack is folded');
  await first.getByText('Stack trace').press('Enter');
  await first.locator('.stack li').first().waitFor();
  await demo.inspect(t, page, 'failures');

  await page.getByLabel('Queue').fill('webhooks');
  await page.getByLabel('Queue').press('Enter');
  await page.waitForURL(/queue=webhooks/);
  await page.getByRole('link', { name: 'Clear filters' }).waitFor();
  await groups.first().waitFor();
  const statuses = (await groups.locator('.message').allInnerTexts()).map(
    (text) => /\b(?:401|404|429|503)\b/.exec(text)?.[0],
  );
  t.same(statuses.sort(), ['401', '404', '429', '503'], 'one group for each status');

  await page.getByLabel('Node').fill('not a node');
  await page.getByLabel('Node').press('Enter');
  await page.getByRole('alert').getByText('is not valid').waitFor();

  // Three programs fail alike. One cannot be retried, because another task has taken its key.
  const queue = 'failures-view';
  const ids = ['a', 'b', 'c', 'other'].map((name) => `${queue}-${name}`);
  for (const [index, id] of ids.entries()) {
    const text = index === 3 ? 'the printer is on fire' : `no invoice ${index}`;
    await client.submit({
      id,
      queue,
      unique: id,
      maxAttempts: 1,
      run: { type: 'exec', argv: ['sh', '-c', `echo ${text} >&2; exit 3`] },
    });
  }
  await Promise.all(ids.map((id) => client.waitFor(id)));

  await client.queues.pause(queue);
  const holder = await client.submit({
    queue,
    unique: `${queue}-c`,
    run: { type: 'exec', argv: ['true'] },
  });
  t.teardown(async () => {
    for (const id of [holder.id, ...ids.slice(0, 2)]) await client.cancel(id).catch(() => {});
    for (const id of [holder.id, ...ids]) await client.deleteTask(id);
    await client.queues.resume(queue);
  });

  await page.goto(`${demo.address}/failures?queue=${queue}`);
  await page.getByText('4 failed tasks in 2 groups').waitFor();
  t.match(
    await groups.first().getByRole('heading').innerText(),
    /last seen .* ago, first seen .* ago/,
  );

  const bars = await groups
    .first()
    .getByRole('img', { name: 'Trend' })
    .locator('title')
    .allTextContents();
  const charted = bars.reduce((sum, text) => sum + Number(/(\d+) failed$/.exec(text)?.[1]), 0);
  t.equal(charted, 3, 'the trend has each failure of its group');

  await groups.first().getByText('Last output').click();
  await groups.first().locator('pre').getByText('no invoice').waitFor();
  await groups.first().getByRole('link', { name: 'All tasks' }).click();
  await page.getByTitle(`${queue}-a`).waitFor();
  t.equal(await page.getByText(`${queue}-other`).count(), 0, 'only its tasks');

  await page.goBack();
  await page.getByRole('button', { name: 'Retry 3 tasks of sh' }).press('Enter');
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: 'Retry 3 tasks' }).press('Enter');
  await dialog.getByText('2 of 3 retried, 1 failed.').waitFor();
  await dialog
    .getByRole('link', { name: `${queue}-c` })
    .first()
    .waitFor();
  const refusal = await dialog.getByRole('listitem').innerText();
  t.match(refusal, new RegExp(`^${queue}-c was not accepted`), 'a refusal names its task once');
  await demo.inspect(t, page, 'failures-retry');

  await dialog.getByRole('button', { name: 'Close' }).click();
  await page.getByText('2 failed tasks in 2 groups').waitFor();
  const states = await Promise.all(ids.map(async (id) => (await client.getTask(id)).state));
  t.same(states, ['pending', 'pending', 'failed', 'failed']);

  const reader = await demo.open('read', '/failures');
  await reader.locator('article').first().waitFor();
  t.equal(await reader.getByRole('button', { name: 'Retry' }).count(), 0, 'a reader cannot retry');

  const team = await demo.open('scoped', '/failures');
  await team.locator('article').first().waitFor();
  const buttons = await team.getByRole('button', { name: 'Retry' }).count();
  t.equal(buttons, 0, 'nor can a token that is not for the handler');
  const queues = await team.locator('article a[href^="/queues/"]').allInnerTexts();
  t.same([...new Set(queues)], ['mail'], 'a token sees only its queues');

  await team.goto(`${demo.address}/failures?queue=webhooks`);
  await team.getByText('cannot see the failures of webhooks').waitFor();
};
