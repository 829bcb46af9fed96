/** What the dashboard says and does while managers die or hang. */

import { QuorateClient } from '../../../src/client/quorate-client.ts';
import { readConsoleKey } from '../../../src/manager/keys/console-key.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { waitFor } from '../../support/wait.ts';
import { openBrowser } from './browser.ts';
import { NO_NGINX, startNginx } from './chat-site.ts';
import { beginBulk, logIn, loseResponse, startScene, visit } from './scene.ts';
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

  await t.test('the leader dies during a bulk retry, and each task runs once more', async (t) => {
    let runs = 0;
    const fail = () => Promise.reject(new Error(`run ${++runs}`));
    const { cluster, client, open } = await startScene(t, browser, {
      count: 3,
      handlers: { fail },
    });
    const untilFailed = () =>
      waitFor(
        'the failures',
        async () => (await client.listTasks({ state: 'failed' })).length === 30,
      );
    await client.submitMany(
      Array.from({ length: 30 }, () => ({ run: handler('fail'), maxAttempts: 1 })),
    );
    await untilFailed();

    const leader = await cluster.leads();
    const page = await open('/tasks?state=failed', cluster.follower);
    await beginBulk(page, 'Retry');
    await button(page, 'Retry 30 tasks').waitFor();
    // The tasks have failed again when the page repeats its request.
    await loseResponse(page, /v1\/tasks\/retry/, async () => {
      await waitFor('the second runs', () => runs === 60);
      await untilFailed();
      await cluster.stop(leader);
    });
    await button(page, 'Retry 30 tasks').click();
    await button(page, 'Close').waitFor();
    t.equal(await page.getByRole('dialog').getByRole('status').innerText(), '30 of 30 retried.');
    t.notOk(cluster.running.has(leader), 'the leader has died');
    await untilFailed();
    t.equal(runs, 60);
  });

  await t.test('a login behind nginx works on every manager', { skip: NO_NGINX }, async (t) => {
    const cluster = await InProcessCluster.create(t, 3, { tokens: true });
    const ports = [await freePort(), await freePort(), await freePort()];
    await Promise.all(
      ports.map((port, index) => cluster.start(index + 1, { listenProxy: `127.0.0.1:${port}` })),
    );
    const key = readConsoleKey(cluster.directoryOf(await cluster.leads()));
    const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
    const client = cluster.closing(new QuorateClient({ managers, token: key?.token as string }));
    const { token } = await client.tokens.create({ name: 'ann', role: 'operate' });
    await client.submit('mail', null);

    // As in docs/operations/setup.md, nginx takes the managers in turns, and replaces the Host.
    const servers = ports.map((port) => `server 127.0.0.1:${port} max_fails=0;`).join(' ');
    const address = await startNginx(
      t,
      'location / { proxy_pass http://quorate; proxy_http_version 1.1; proxy_pass_header Date; }',
      `upstream quorate { ${servers} }`,
    );
    const page = await visit(t, browser, `${address}/queues/mail`);
    await logIn(page, token);
    await button(page, 'Pause mail').click();
    await button(page, 'Resume mail').waitFor();

    await cluster.stop(await cluster.leads());
    await page.reload();
    await button(page, 'Resume mail').click();
    await button(page, 'Pause mail').waitFor();
    await button(page, 'Log out').click();
    await page.getByText('This cluster requires a token.').waitFor();
    t.equal(page.url(), `${address}/queues/mail`);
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
