/** The dashboard keeps what matters in view, and speaks in its own words instead of the API's. */
import { NonRetryableError } from '../../../src/worker/executors/errors.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from './browser.ts';
import { logIn, region, startScene } from './scene.ts';
import { button, handler } from './task-helpers.ts';

function fail(): never {
  throw new Error('no');
}

t.setTimeout(900_000);

t.test('wording', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test("a failing queue does not push out the cluster's events", async (t) => {
    const { client, open } = await startScene(t, browser, { handlers: { fail } });
    const failTasks = async (failed: number) => {
      await client.submitMany(
        Array.from({ length: 40 }, () => ({ run: handler('fail'), maxAttempts: 1 })),
      );
      await waitFor(
        'the failures',
        async () => (await client.cluster.get()).tasks.failed === failed,
      );
    };
    await client.queues.pause('reports');
    await failTasks(40);

    const page = await open('/');
    const rows = region(page, 'Recent events').getByRole('listitem');
    const paused = rows.filter({ hasText: 'Queue reports is paused' });
    t.match(await paused.innerText(), /^\d+ [A-Z][a-z]+,? \d\d:\d\d/);

    await failTasks(80);
    await client.queues.pause('last');
    await rows.filter({ hasText: 'Queue last is paused' }).waitFor();
    t.equal(await paused.count(), 1);
    t.equal(await rows.filter({ hasText: 'failed' }).count(), 1);

    await page.getByRole('link', { name: 'More events' }).click();
    await page.getByRole('link', { name: 'Failed tasks' }).click();
    const failures = page.getByRole('listitem').filter({ hasText: 'failed' });
    await failures.nth(49).waitFor();
    await page.getByRole('link', { name: 'Next page' }).click();
    await waitFor('the last page', async () => (await failures.count()) === 30);
  });

  await t.test('a dead manager is not said to be behind', async (t) => {
    const { cluster, open } = await startScene(t, browser, { count: 3 });
    const leader = await cluster.leads();
    const page = await open('/', cluster.follower);
    await cluster.stop(leader);

    const row = region(page, 'Managers').getByRole('row', { name: `m${leader}` });
    await row.getByText(/^no contact for /).waitFor();
    t.notMatch(await row.innerText(), /behind/);
  });

  await t.test(
    'the dialog of limits offers what is allowed, and names its own fields',
    async (t) => {
      const { client, open } = await startScene(t, browser, { tokens: true });
      await client.submit('mail', null, { group: 'acme' });
      const { token } = await client.tokens.create({
        name: 'team',
        role: 'submit',
        queues: ['mail'],
        controlsQueues: true,
      });
      const page = await open('/queues/mail');
      await logIn(page, token);
      const dialog = page.getByRole('dialog');

      for (const [opener, legend] of [
        ['Limits of mail', 'The whole queue'],
        ['Limits of mail', 'Each group'],
        ['Limits of group acme', 'Only this group of mail'],
      ] as const) {
        await button(page, opener).click();
        const fields = dialog.getByRole('group', { name: legend });
        for (const [label, bad, good] of [
          ['Rate', '0', '5'],
          ['Rate', 'many', '5'],
          ['Per', '0s', '1s'],
          ['Burst', '-1', ''],
          ['Concurrency', '1.5', ''],
        ] as const) {
          await fields.getByLabel(label).fill(bad);
          await button(page, 'Save').click();
          await fields.getByLabel(label).and(page.locator('[aria-invalid=true]:focus')).waitFor();
          t.notMatch(await dialog.getByRole('alert').innerText(), /rateLimit|perGroup|groupLimits/);
          await fields.getByLabel(label).fill(good);
        }
        t.equal(await dialog.getByLabel('Weight').count(), 0);

        // Playwright answers no to a question, unless it is told otherwise.
        await button(page, 'Cancel').click();
        t.equal(await fields.getByLabel('Rate').inputValue(), '5');
        page.once('dialog', (question) => void question.accept());
        await button(page, 'Cancel').click();
        await dialog.waitFor({ state: 'detached' });
      }
    },
  );

  await t.test('forms, retries and schedules', async (t) => {
    let charges = 0;
    const { client, open } = await startScene(t, browser, {
      handlers: {
        review: (_, { waitForSignal }) => waitForSignal('approved'),
        async order(_, { step }) {
          const charge = () => {
            if (++charges === 1) throw new NonRetryableError('no such card');
          };
          await step('charge', charge).catch(async (error: unknown) => {
            await step('apologize', () => null);
            throw error;
          });
        },
      },
    });
    await client.submit('review', null, { id: 'review' });
    const page = await open('/tasks/review');
    const dialog = page.getByRole('dialog');
    const goTo = (path: string) => page.goto(new URL(path, page.url()).href);

    await t.test('Close asks only before it discards input', async (t) => {
      for (const [opener, label] of [
        ['Send signal', 'Value (JSON)'],
        ['Edit and run again', 'Input (JSON)'],
      ] as const) {
        await button(page, opener).click();
        await button(page, 'Close').click();
        await dialog.waitFor({ state: 'detached' });

        await button(page, opener).click();
        await dialog.getByLabel(label).fill('"precious"');
        await button(page, 'Close').click();
        t.equal(await dialog.getByLabel(label).inputValue(), '"precious"');
        page.once('dialog', (question) => void question.accept());
        await button(page, 'Close').click();
        await dialog.waitFor({ state: 'detached' });
      }
    });

    await t.test('a refused retry offers a button in place of a flag', async (t) => {
      await client.submit('order', null, { id: 'shop.order', maxAttempts: 1 });
      await client.waitFor('shop.order');
      await goTo('/tasks/shop.order');
      await button(page, 'Retry').click();
      t.match(
        await page.getByRole('alert').innerText(),
        /cannot be retried: its handler has begun .* only fail again\.$/,
      );

      await button(page, 'Retry from the start').click();
      await button(page, 'Retry from the start: are you sure?').click();
      await page.locator('.title .state', { hasText: 'succeeded' }).waitFor();
      t.equal(charges, 2);
    });

    await t.test('a run that would overlap names the run before it', async (t) => {
      await client.schedules.upsert('nightly', {
        every: '1d',
        overlap: 'skip',
        task: { name: 'report' },
      });
      const { id } = await client.schedules.run('nightly');
      await goTo('/schedules/nightly');
      await button(page, 'Run now: nightly').click();
      const text = await page.getByRole('alert').innerText();
      t.ok(text.includes(`its run ${id} has not finished`), text);
      t.notMatch(text, /unique key/);

      await goTo(`/tasks/${id}`);
      t.notMatch(await region(page, 'Details').innerText(), /unique key/i);
    });
  });
});
