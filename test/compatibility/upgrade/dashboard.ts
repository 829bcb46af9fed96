/** A new follower serves its dashboard while the leader still runs the previous release. */
import { openBrowser, openPage } from '../../e2e/browser/browser.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { startMixedCluster } from './mixed-cluster.ts';

t.setTimeout(0);

async function checkDashboard(t: Test): Promise<void> {
  const browser = await openBrowser(t);
  if (browser === null) return;

  const plainText = 'the browser does not trust the CA';
  const mixed = await startMixedCluster(t, temporary(t), { plainText });
  const { client } = mixed.cluster;
  await Promise.all([mixed.changeManager(2, 'new'), mixed.changeWorker('w1', 'old')]);
  await mixed.lead(1);

  const run = { type: 'exec' as const, argv: ['false'] };
  await client.queues.upsert('mail', { concurrency: 1 });
  await client.submit('echo', 'Dear Ada', { id: 'letter', queue: 'mail', delay: '1d' });
  await client.schedules.upsert('nightly', { every: '1d', task: { run } });
  await client.services.upsert('web', { command: ['serve'], replicas: 0 });
  await client.workflows.submit({ id: 'Report', tasks: [{ id: 'sum', run, maxAttempts: 1 }] });
  await client.waitFor('Report');

  const address = mixed.cluster.addressOf(2);
  const { page, wrong } = await openPage(browser, address);
  page.setDefaultTimeout(120_000);
  const main = page.getByRole('main');
  const dialog = page.getByRole('dialog');

  const textsByPath = {
    '/': 'mail',
    '/queues': 'mail',
    '/queues/mail': 'Max pending',
    '/tasks?text=dear+ada': 'letter',
    '/tasks?hasGroup=no': 'letter',
    '/tasks/letter': 'Dear Ada',
    '/failures?text=REPORT': 'exit',
    '/workflows?text=report': 'Report',
    '/workflows/Report': 'sum',
    '/services/web': 'serve',
    '/schedules/nightly': 'false',
    '/nodes/w1': 'diary',
  };
  for (const [path, text] of Object.entries(textsByPath)) {
    await page.goto(address + path);
    await main.getByText(text).first().waitFor();
    t.notMatch(await main.innerText(), /undefined|NaN/, path);
  }

  await page.goto(`${address}/tasks?text=Ada`);
  await page.getByRole('checkbox', { name: 'Select letter' }).check();
  for (const name of ['Select all that match', 'Cancel…'])
    await page.getByRole('button', { name }).click();
  await dialog.getByRole('button', { name: 'Cancel 1 task' }).click();
  t.match(await client.waitFor('letter'), { state: 'cancelled' });
  t.same(wrong, []);
}

t.test('the new dashboard works with an old leader', { timeout: 0 }, checkDashboard);
