/** What the dashboard says and does while managers die or hang. */
import t from '../../support/exact-tap.ts';
import { openBrowser } from './browser.ts';
import { beginBulk, logIn, loseResponse, startScene } from './scene.ts';
import { button, handler } from './task-helpers.ts';

t.setTimeout(900_000);

t.test('outages', { timeout: 900_000 }, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;

  await t.test('a cluster without a majority is called stopped', async (t) => {
    const { cluster, client, open } = await startScene(t, browser, { count: 3, tokens: true });
    const { token } = await client.tokens.create({ name: 'ann', role: 'read' });
    const page = await open('/');
    await logIn(page, token);
    await page.getByText(/live, .* leads/).waitFor();

    await Promise.all([cluster.stop(2), cluster.stop(3)]);
    const banner = page.locator('.trouble');
    await banner.getByText('does not hear from m2, m3').waitFor();
    await banner.getByText('The cluster has stopped').waitFor();

    await page.reload();
    await banner.getByText(/What you see is at least \d\d+ s old/).waitFor();
    t.notMatch(await page.locator('body').innerText(), /preCandidate|consistency=|about a second/);

    const stranger = await open('/');
    await stranger.getByText('The cluster has stopped').waitFor();
    await stranger.getByText('What to do').click();
    await stranger.getByText('quorate recover').first().waitFor();
    t.notMatch(await stranger.locator('body').innerText(), /m2|m3/, 'the names need a login');

    await cluster.start(2);
    await page.getByText(/live, .* leads/).waitFor();
  });

  await t.test('a manager that hangs is noticed before its requests time out', async (t) => {
    const { open } = await startScene(t, browser, { count: 3 });
    const page = await open('/');
    await page.getByText(/live, .* leads/).waitFor();

    const failed: string[] = [];
    page.on('requestfailed', (request) => failed.push(new URL(request.url()).pathname));
    await page.route('**/v1/**', () => {});
    await page.getByText('This manager does not respond.').waitFor();
    t.notOk(failed.includes('/v1/overview'));
    t.equal(await page.getByText('not live').count(), 1);
    t.same(await page.locator('.trouble a').allInnerTexts(), ['m2', 'm3']);
  });

  await t.test('the leader dies during a bulk action, and during a signal', async (t) => {
    const { cluster, client, open } = await startScene(t, browser, {
      count: 3,
      handlers: {
        async review(_, { waitForSignal }) {
          await waitForSignal('approved');
          await waitForSignal('archived');
        },
      },
    });
    await client.submitMany(Array.from({ length: 30 }, () => ({ run: handler('mail') })));
    await client.submit('review', null, { id: 'review' });

    const first = await cluster.leads();
    const list = await open('/tasks?queue=mail', cluster.follower);
    await beginBulk(list, 'Cancel');
    await button(list, 'Cancel 30 tasks').waitFor();
    await loseResponse(list, /v1\/tasks\/cancel/, () => cluster.stop(first));
    await button(list, 'Cancel 30 tasks').click();
    await button(list, 'Close').waitFor();
    t.equal(await list.getByRole('dialog').getByRole('status').innerText(), '30 of 30 cancelled.');
    t.equal((await client.listTasks({ state: 'cancelled' })).length, 30);
    await cluster.start(first);

    const second = await cluster.leads();
    const page = await open('/tasks/review', cluster.follower);
    await button(page, 'Send signal').click();
    await loseResponse(page, /\/signals?$/, () => cluster.stop(second));
    await button(page, 'Send').click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    await page
      .getByText(/Waits for .*archived/)
      .first()
      .waitFor();
    t.notOk(cluster.running.has(second), 'the leader has died');
    t.same(
      (await client.listCheckpoints('review')).filter(({ kind }) => kind === 'signal'),
      [],
      'the signal arrived once',
    );
  });
});
