/** What the handler of a preempted task, the "victim", sees on a real worker with one slot. */
import { once } from 'node:events';
import type { HandlerContext, StoppedError } from '../../../../src/index.ts';
import { createTestCluster, type TestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

/**
 * Runs `batch` with a stop timeout of 10 s, and submits an urgent task after a minute. Five minutes
 * later, it returns the victim and how long the urgent task has waited.
 */
async function preempt(
  t: Test,
  batch: (context: HandlerContext, cluster: TestCluster) => Promise<unknown>,
  afterStopTimeout?: (cluster: TestCluster) => Promise<unknown>,
) {
  const cluster = await createTestCluster({ handlerWait: 0 });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  await client.queues.upsert('batch', {
    defaults: { preemptible: true, priority: -1, stopTimeout: '10s' },
  });
  const handlers = {
    batch: (_: null, context: HandlerContext) => batch(context, cluster),
    urgent: () => 1,
  };
  await cluster.startWorker({ capacity: { slots: 1 }, handlers });

  await client.submit('batch', null, { id: 'victim' });
  await cluster.advance('1m');

  await client.submit('urgent', null, { id: 'urgent' });
  await cluster.advance('11s');
  await afterStopTimeout?.(cluster);
  await cluster.advance('289s');

  const { finishedAt, submittedAt } = await client.getTask('urgent');
  return {
    victim: await client.getTask('victim'),
    waitedSeconds: Math.floor(((finishedAt as number) - submittedAt) / 1000),
  };
}

t.test('urgent work waits for the end of its victim, whose early value is dropped', async (t) => {
  const seen: unknown[] = [];
  const { victim, waitedSeconds } = await preempt(t, async ({ signal, step }, cluster) => {
    await step('first', () => seen.push('first'));
    return step('second', async () => {
      // The second run finds the reason that the first run has added below.
      if (seen.length > 1) return 'whole';
      await once(signal, 'abort');
      seen.push((signal.reason as StoppedError).reason);
      await cluster.sleep('8s');
      return 'partial';
    });
  });

  t.same([seen, waitedSeconds], [['first', 'preempted'], 8]);
  t.match(victim, {
    attempt: 1,
    result: { value: 'whole' },
    attempts: [{ outcome: 'released', reason: /^preempted/ }, { outcome: 'succeeded' }],
  });
});

t.test('a handler that returns at its signal continues from its last checkpoint', async (t) => {
  const { victim } = await preempt(t, async ({ signal, getCheckpoint, setCheckpoint }) => {
    const saved = await getCheckpoint('page');
    if (saved !== undefined) return saved;
    await once(signal, 'abort');
    await setCheckpoint('page', 7);
    return 'partial';
  });

  t.match(victim, { attempt: 1, result: { value: 7 } });
});

t.test('a victim that finishes without noticing its signal has succeeded', async (t) => {
  const { victim } = await preempt(t, (_, cluster) => cluster.sleep('63s'));
  t.match(victim, { preemption: { count: 1 }, attempts: [{ outcome: 'succeeded' }] });
});

t.test(
  'a victim that ignores its signal has succeeded even after its stop timeout, with all its output',
  async (t) => {
    const { victim } = await preempt(
      t,
      async ({ log }, cluster) => {
        log('begun');
        await cluster.sleep('2m');
        log('done');
        return 7;
      },
      async ({ client }) => t.ok((await client.getTask('victim')).stuckAt > 0, 'stuck meanwhile'),
    );

    t.match(victim, {
      stuckAt: 0,
      result: { value: 7, output: 'begun\ndone\n' },
      attempts: [{ outcome: 'succeeded' }],
    });
  },
);

t.test('a step that outlasts the stop timeout is not repeated', async (t) => {
  const ran: string[] = [];
  const { victim, waitedSeconds } = await preempt(t, async ({ step }, cluster) => {
    for (const name of ['a', 'b'])
      await step(name, () => cluster.sleep('2m').then(() => ran.push(name)));
  });

  // Step a ends at 120 s, which is 60 s after the urgent task has arrived.
  t.same([victim.state, ran, waitedSeconds], ['succeeded', ['a', 'b'], 60]);
});

t.test('a victim that notices its signal after its stop timeout runs again', async (t) => {
  const { victim } = await preempt(t, async (context, cluster) => {
    await cluster.sleep('2m');
    return context.signal.aborted ? 'partial' : 'whole';
  });

  t.match(victim, {
    result: { value: 'whole' },
    attempts: [{ outcome: 'released' }, { outcome: 'succeeded' }],
  });
});

for (const [name, outcome, act] of [
  ['a cancel', 'released', ({ client }: TestCluster) => client.cancel('victim')],
  ['a shutdown', 'released', ({ workers }: TestCluster) => workers[0]?.close()],
  ['the loss of its node', 'lost', (cluster: TestCluster) => cluster.loseWorker()],
] as const)
  t.test(`${name} ends a victim that has outlasted its stop timeout`, async (t) => {
    const { victim } = await preempt(
      t,
      (_, cluster) => cluster.sleep('3m'),
      async (cluster) => act(cluster),
    );
    t.equal(victim.attempts[0]?.outcome, outcome);
  });

t.test('a job is not preempted while it runs a step with one attempt', async (t) => {
  const { victim, waitedSeconds } = await preempt(t, async ({ step, signal }, cluster) => {
    await step('pay', () => cluster.sleep('90500ms'), { maxAttempts: 1 });
    await step('ship', () => Promise.race([cluster.sleep('1m'), once(signal, 'abort')]));
  });

  t.match(victim, { state: 'succeeded', preemption: { count: 1 } });
  // The payment ends 30.5 s after the urgent task has arrived.
  t.ok(waitedSeconds === 30 || waitedSeconds === 31, `${waitedSeconds} s`);
});
