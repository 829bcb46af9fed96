/**
 * The dashboard in a real browser: a failed task is seen, and tried again. All views:
 * test/e2e/browser/demo.long.ts.
 */

import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { openBrowser, openPage } from '../browser/browser.ts';

t.setTimeout(300_000);

t.test('a user finds a failed task and retries it', async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) return;
  const cluster = await TestCluster.start(t, {
    plainText: 'the browser does not trust the CA',
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--allow', 'exec'],
  });
  await cluster.client.submit({
    id: 'broken',
    maxAttempts: 1,
    run: { type: 'exec', argv: ['sh', '-c', 'echo no disk 7; exit 3'] },
  });
  await cluster.client.waitFor('broken');

  const { page, wrong: pageErrors } = await openPage(browser, cluster.local.addresses[0] as string);
  await page.getByRole('link', { name: 'See why' }).click();
  await page.getByText('exited with code 3: no disk 7').waitFor();
  await page.getByRole('link', { name: 'Task', exact: true }).click();
  await page.getByRole('heading', { name: 'echo no disk 7; exit 3' }).waitFor();

  await page.getByRole('button', { name: 'Retry', exact: true }).click();
  await page.locator('.flow-timeline > ol > li').nth(1).waitFor();
  t.equal((await cluster.client.getTask('broken')).attempts.length, 2);

  // A browser has six connections to a host for all its windows. So eight windows can load only if
  // no page keeps a connection to itself.
  await cluster.client.submit({ id: 'long', run: { type: 'exec', argv: ['sleep', '300'] } });
  for (let windows = 1; windows < 8; windows++) {
    const next = await page.context().newPage();
    await next.goto(`${cluster.local.addresses[0]}/tasks/long`);
    await next.getByText('live, ').waitFor();
  }
  await cluster.client.cancel('long');
  t.same(pageErrors, [], 'no script failed, and the content security policy blocked nothing');
});
