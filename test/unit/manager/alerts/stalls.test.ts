/**
 * The alert `queueStalled` with real workers and handlers. notify/outages.long.ts has the messages.
 *
 * A queue is stalled if tasks wait while those that run show no progress for 30 minutes, or for
 * three times the queue's usual duration if that is longer.
 */
import type { HandlerContext } from '../../../../src/index.ts';
import { toAlertSamples } from '../../../../src/manager/metrics/alerts.ts';
import { createAlert } from '../../../../src/model/alert.ts';
import { createTestCluster, type TestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

type Work = (cluster: TestCluster, context: HandlerContext, input: string) => Promise<unknown>;

/** Starts a worker with one slot, and submits one task for each input. */
async function start(t: Test, work: Work, inputs = ['', '']): Promise<TestCluster> {
  const cluster = await createTestCluster({ handlerWait: 0 });
  t.teardown(() => cluster.close());

  const handlers = {
    work: (input: string, context: HandlerContext) => work(cluster, context, input),
  };
  await cluster.startWorker({ handlers, capacity: { slots: 1 } });
  for (const input of inputs) await cluster.client.submit('work', input);
  return cluster;
}

/** Advances the time by `duration`, so the durations of several calls add up. */
async function isStalledAfter(cluster: TestCluster, duration: string): Promise<boolean> {
  await cluster.advance(duration);
  const alerts = await cluster.client.cluster.getAlerts();
  return alerts.some(({ code }) => code === 'queueStalled');
}

const SIGNS_OF_PROGRESS: Record<string, (context: HandlerContext) => unknown> = {
  'a step': (context) => context.step('one', () => 1),
  'a checkpoint': (context) => context.setCheckpoint('row', 1),
  'a report of progress': (context) => context.progress(0.5),
};

for (const [name, showProgress] of Object.entries(SIGNS_OF_PROGRESS))
  t.test(`${name} begins the 30 minutes again`, async (t) => {
    const cluster = await start(t, async (cluster, context) => {
      await cluster.sleep('20m');
      await showProgress(context);
      await cluster.sleep('1d');
    });

    // The progress at 20 minutes moves the alert to 50 minutes.
    t.equal(await isStalledAfter(cluster, '49m'), false);
    t.equal(await isStalledAfter(cluster, '2m'), true);
  });

t.test('a chunk begins the 30 minutes again', async (t) => {
  const cluster = await start(t, (cluster, { step }) =>
    step('answer', async ({ emit }) => {
      await cluster.sleep('20m');
      emit('word');
      await cluster.sleep('1d');
    }),
  );

  t.equal(await isStalledAfter(cluster, '49m'), false);
  t.equal(await isStalledAfter(cluster, '2m'), true);
});

const WAITS: Record<string, Work> = {
  sleeps: (_, context) => context.sleep('pause', '1d'),
  'waits for a signal': (_, context) => context.waitForSignal('approved'),
};

for (const [name, wait] of Object.entries(WAITS))
  t.test(`a handler that ${name} stalls neither its slot nor its ordered group`, async (t) => {
    const cluster = await start(t, wait, []);
    await cluster.client.queues.upsert('work', { ordered: true });
    for (const group of ['ann', 'ann', 'bob']) await cluster.client.submit('work', '', { group });

    t.equal(await isStalledAfter(cluster, '2h'), false);
    t.match(await cluster.client.queues.get('work'), {
      pendingReasons: { suspended: 2, limit: 1 },
    });
  });

const sleepForInput: Work = (cluster, _, duration) => cluster.sleep(duration);

t.test('a queue of long jobs is stalled after three times their usual duration', async (t) => {
  const cluster = await start(t, sleepForInput, ['2h', '9d', '2h']);

  // The second job starts at 2 h, and counts as stalled 3 × 2 h later.
  t.equal(await isStalledAfter(cluster, '7h59m'), false);
  t.equal(await isStalledAfter(cluster, '2m'), true);
});

t.test('a long step before a wait counts towards the usual duration', async (t) => {
  const renderAndWait: Work = async (cluster, context) => {
    await context.step('render', () => cluster.sleep('1h'));
    await context.sleep('review', '10m');
  };
  const cluster = await start(t, renderAndWait, ['']);
  await cluster.advance('75m');

  for (const input of ['second', 'third']) await cluster.client.submit('work', input);

  t.equal(await isStalledAfter(cluster, '55m'), false);
});

t.test('one very long run does not become the usual duration of a queue', async (t) => {
  const cluster = await start(t, sleepForInput, [...Array(20).fill('1s'), '5h', '9d', '1s']);

  // The job of nine days starts at 5 h, and gets only the usual 30 minutes.
  t.equal(await isStalledAfter(cluster, '5h31m'), true);
});

t.test('the usual duration is still known when the finished tasks have been deleted', async (t) => {
  const cluster = await start(t, sleepForInput, ['2h', '2h', '2h']);
  await cluster.client.queues.upsert('work', { retention: { succeeded: '1m' } });

  t.equal(await isStalledAfter(cluster, '3h50m'), false);
  t.equal((await cluster.client.queues.get('work')).counts.succeeded, 0);
});

t.test('other work on a node does not hide that a handler or a device is used up', async (t) => {
  const cluster = await createTestCluster({ handlerWait: 0 });
  t.teardown(() => cluster.close());
  const hang = () => cluster.sleep('9d');
  await cluster.startWorker({
    handlers: {
      limited: { concurrency: 1, run: hang },
      train: hang,
      mail: () => cluster.sleep('5m'),
    },
    capacity: { slots: 3 },
    devices: { gpu: ['0'] },
  });
  const { client } = cluster;
  for (const input of [1, 2]) {
    await client.submit('limited', input);
    await client.submit('train', input, { devices: { gpu: 1 } });
  }
  for (let mail = 0; mail < 10; mail++) await client.submit('mail', mail);

  await cluster.advance('31m');

  const stalls = (await client.cluster.getAlerts()).filter(({ code }) => code === 'queueStalled');
  t.same(stalls.map(({ subject }) => subject).sort(), ['limited', 'train']);
});

t.test('the gauge of alerts has bounded labels, without the ids of tasks', async (t) => {
  const stalls = Array.from({ length: 500 }, (_, id) => createAlert('queueStalled', `q${id}`, ''));
  const samples = toAlertSamples(stalls);

  // Twenty subjects are named, and the other 480 share a sample.
  t.equal(samples.length, 21);
  t.same(samples.at(-1), [
    { code: 'queueStalled', subject: '(others)', severity: 'critical', notify: 'true' },
    480,
  ]);

  const stuck = ['a', 'b'].map((id) => createAlert('taskStuck', id, ''));
  t.same(toAlertSamples(stuck), [
    [{ code: 'taskStuck', subject: '', severity: 'warning', notify: 'false' }, 2],
  ]);
});

t.test(
  'a queue is stalled if the attempts of another queue hang under a shared limit',
  async (t) => {
    const cluster = await start(t, sleepForInput, []);
    const sharer = { limitedBy: 'ses' };
    await cluster.client.apply({ queues: { ses: { concurrency: 1 }, hung: sharer, work: sharer } });
    await cluster.client.submit('work', '9d', { queue: 'hung' });
    await cluster.advance('1s');
    await cluster.client.submit('work', '1s');

    t.equal(await isStalledAfter(cluster, '29m'), false);
    t.equal(await isStalledAfter(cluster, '2m'), true);
  },
);

t.test("a queue is stalled if another sharer's attempt hangs in a shared group", async (t) => {
  const cluster = await start(t, sleepForInput, []);
  const [ses, sharer] = [{ perGroup: { concurrency: 1 } }, { limitedBy: 'ses' }];
  await cluster.client.apply({ queues: { ses, hung: sharer, work: sharer } });
  await cluster.client.submit('work', '9d', { queue: 'hung', group: 'acme' });
  await cluster.advance('1s');
  await cluster.client.submit('work', '1s', { group: 'acme' });

  t.equal(await isStalledAfter(cluster, '31m'), true);
});
