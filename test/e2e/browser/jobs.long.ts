/** The dashboard shows how far a whole job has come, and what has gone wrong in it. */
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import t from '../../support/exact-tap.ts';
import { openBrowser } from './browser.ts';
import { region, startScene } from './scene.ts';
import { button } from './task-helpers.ts';

const handlers = {
  album: (inputs: unknown, { runChildren }: HandlerContext) =>
    runChildren(
      'photos',
      (inputs as string[]).map((input) => ({ name: 'photo', input })),
    ),
  photo: async (input: unknown, { waitForSignal }: HandlerContext) => {
    if (input === 'slow') await waitForSignal('go');
    if (String(input).startsWith('bad')) throw new Error(`cannot read ${input}`);
  },
  order: async (_: unknown, { step, runChildren }: HandlerContext) => {
    await step('charge', () => 1, { undo: () => {} });
    await runChildren('parcels', [{ name: 'ship' }]);
    throw new Error('no invoice');
  },
  ship: (_: unknown, { step }: HandlerContext) => step('ship', () => 1, { irreversible: true }),
  mail: (message: unknown) => {
    throw new Error(String(message));
  },
};
const run = { type: 'handler', name: 'photo' } as const;

t.setTimeout(900_000);

t.test('whole jobs', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const { client, open } = await startScene(t, browser, { handlers });

  await t.test('a parent counts its children, and they lead back to it', async (t) => {
    await client.submit('album', ['good', 'good', 'slow'], { id: 'holiday' });
    const page = await open('/tasks/holiday');
    await region(page, 'Children').getByText('2 of 3 ended').waitFor();

    await page.goto(new URL('/tasks?state=unfinished', page.url()).href);
    await page.getByText('Children: 2 of 3 ended').waitFor();
    await page.getByRole('link', { name: 'holiday', exact: true }).click();

    // The children's workflow is not listed, but the parent leads to it.
    await region(page, 'Timeline').locator('a[href*="workflows/"]').first().click();
    await page.getByText('These tasks are children of holiday').waitFor();
    t.match(await region(page, 'What it waits for').innerText(), /^Waiting for child 2/);

    await page.goto(new URL('/workflows', page.url()).href);
    await page.getByText('No workflows or arrays yet').waitFor();
  });

  await t.test('an array shows its failures with their inputs, on exactly two pages', async (t) => {
    const inputs = [...Array.from({ length: 50 }, (_, index) => `bad <b>${index}`), 'good'];
    await client.submit({ id: 'sweep', run, array: { inputs }, maxAttempts: 1 });
    await client.waitFor('sweep');

    const page = await open('/workflows/sweep');
    await region(page, 'Cause').getByText('50 tasks have failed in all').waitFor();
    t.match(await region(page, 'Cause').innerText(), /^element \d+ failed/);
    const row = page.getByRole('row', { name: /sweep:3 / });
    t.match(await row.innerText(), /"bad <b>3".*cannot read bad <b>3/s);

    await button(page, 'Next tasks').click();
    await page.getByRole('link', { name: 'sweep:49', exact: true }).waitFor();
    t.equal(await button(page, 'Next tasks').count(), 0);

    await page.setViewportSize({ width: 320, height: 700 });
    t.ok(await page.evaluate('document.documentElement.scrollWidth <= 320'), 'it fits a phone');

    // The list of tasks has 50 rows on a page.
    await page.goto(new URL('/tasks?state=failed&handler=photo', page.url()).href);
    await page.getByText('50 tasks', { exact: true }).waitFor();
    t.equal(await page.getByRole('link', { name: 'Next page' }).count(), 0);
  });

  await t.test('a running array does not wait for an element that has succeeded', async (t) => {
    await client.submit({ id: 'busy', run, array: { inputs: ['slow'] } });
    const page = await open('/workflows/busy');
    const box = region(page, 'What it waits for');
    await box.getByText(/waits for signal "go"/).waitFor();
    t.match(await box.innerText(), /^Waiting for element 0/);

    // The element ends, but the page has not seen the next answer about its array yet.
    const json = await client.explain('busy');
    const workflow = await client.workflows.get('busy');
    await page.route(/tasks\/busy\/explain/, (route) => route.fulfill({ json }));
    await page.route(/v1\/workflows\/busy$/, (route) => route.fulfill({ json: workflow }));
    await client.signal('busy:0', 'go');
    await client.waitFor('busy');
    await page.reload();
    await box.getByText(/waits for signal "go"/).waitFor();
    t.notMatch(await box.innerText(), /Succeeded/);
  });

  await t.test('a filter is counted by state', async () => {
    const page = await open('/tasks?text=sweep');
    await button(page, 'Count by state').click();
    await page.getByText('51 tasks: 1 succeeded, 50 failed').waitFor();
  });

  await t.test('the messages of an error group are shown before its retry', async (t) => {
    for (const message of ['SMTP 421 try later', 'SMTP 550 try later', 'SMTP 550 no such user']) {
      const { id } = await client.submit('mail', message, { maxAttempts: 1 });
      await client.waitFor(id);
    }

    const page = await open('/failures?handler=mail');
    await page.getByText('3 failed tasks in 2 groups').waitFor();
    const messages = /no such user\n.*550 try later/;
    t.match(await page.getByRole('list', { name: 'Messages' }).innerText(), messages);

    await page.getByRole('button', { name: 'Retry 2 tasks of mail' }).click();
    const list = page.getByRole('dialog').getByRole('list', { name: 'Messages' });
    t.match(await list.innerText(), messages);
  });

  await t.test('a parent leads to the child that holds its undoing', async (t) => {
    await client.submit('order', null, { id: 'order-1', maxAttempts: 1 });
    const { undoHeldBy } = await client.waitFor('order-1');

    const page = await open('/tasks/order-1');
    await page.getByRole('link', { name: 'See the descendant' }).click();
    await page.getByRole('heading', { level: 1, name: /^ship/ }).waitFor();
    t.equal(decodeURIComponent(new URL(page.url()).pathname), `/tasks/${undoHeldBy}`);
  });

  await t.test('a shared queue shows no zeros of its own beside its sharers', async (t) => {
    await client.queues.upsert('shop', { concurrency: 1 });
    await client.queues.upsert('stock', { limitedBy: 'shop' });
    await client.submit('nobody', null, { queue: 'stock' });

    const page = await open('/queues/shop');
    await page.getByText('shared limit: 0 of 1 running, 1 waiting').waitFor();
    t.equal(await page.getByText('due, not started').count(), 0);

    await client.submit('nobody', null, { queue: 'shop' });
    await page.getByText('due, not started').waitFor();
  });

  await t.test('a queue estimates the end of its backlog', async () => {
    const estimate = { perMinute: 14, remainingMs: 600_000 };
    const json = { ...(await client.queues.get('photo')), estimate };
    const page = await open('/queues/photo');
    await page.route(/v1\/queues\/photo$/, (route) => route.fulfill({ json }));
    await page.getByText('Backlog ends in at 14 a minute').waitFor();
  });
});
