/** The SDK, the command line and the dashboard cancel and retry by filter with the same result. */

import { TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { openBrowser, openPage } from '../browser/browser.ts';

t.setTimeout(300_000);

/** More tasks than a bulk operation handles in one step. */
const TASKS = 600;
const GROUPS = 10;

/** Cancels or retries all tasks of the test's queue that are in this state. */
type Act = (verb: 'cancel' | 'retry', state: 'pending' | 'cancelled') => Promise<unknown>;

t.test('a cancel starts no task of an ordered group, and a retry keeps its order', async (t) => {
  const cluster = await TestCluster.start(t, {
    plainText: 'the browser does not trust the CA',
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--allow', 'exec'],
  });
  const { client } = cluster;

  async function check(t: Test, queue: string, act: Act): Promise<void> {
    const ids = Array.from({ length: TASKS }, (_, n) => `${queue}-${n}`);
    await client.queues.upsert(queue, { ordered: true });

    // The first task of each group is delayed, and holds back the others.
    await client.submitMany(
      ids.map((id, n) => ({
        id,
        queue,
        group: `g${n % GROUPS}`,
        delay: n < GROUPS ? '1h' : 0,
        run: { type: 'exec', argv: ['true'] },
      })),
    );

    await act('cancel', 'pending');
    const cancelled = await client.listTasks({ queue, state: 'cancelled', limit: TASKS });
    t.equal(cancelled.filter(({ attempts }) => attempts.length === 0).length, TASKS);

    await client.queues.pause(queue);
    await act('retry', 'cancelled');
    const pending = await client.listTasks({ queue, state: 'pending', limit: TASKS });
    t.same(
      pending.map(({ id }) => id),
      ids,
    );
  }

  await t.test('SDK', (t) =>
    check(t, 'sdk', (verb, state) => client[`${verb}Tasks`]({ queue: 'sdk', state })),
  );
  await t.test('command line', (t) =>
    check(t, 'cli', (verb, state) => cluster.cli(verb, '--queue', 'cli', '--state', state)),
  );
  await t.test('command line with ids', (t) =>
    check(t, 'ids', (verb, state) =>
      verb === 'cancel'
        ? cluster.cli(verb, ...Array.from({ length: TASKS }, (_, n) => `ids-${n}`))
        : client.retryTasks({ queue: 'ids', state }),
    ),
  );
  await t.test('dashboard', async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) return;
    const address = cluster.local.addresses[0] as string;
    const { page, wrong: pageErrors } = await openPage(browser, address);
    const click = (name: string) => page.getByRole('button', { name }).click();
    await check(t, 'page', async (verb, state) => {
      await page.goto(`${address}/tasks?queue=page&state=${state}`);
      await page.getByLabel('Select this page').check();
      await click('Select all that match');
      await click(`${verb}…`);
      await click(`${verb} ${TASKS} tasks`);
      await page.getByText(new RegExp(`^${TASKS} of ${TASKS} \\w+\\.$`)).waitFor();
    });
    t.same(pageErrors, []);
  });
});
