/**
 * What a crash of the only manager must not change. Other job queues get each of these cases wrong.
 *
 * `story` gives each test a cluster with one manager, m1, in virtual time. `startRecorder` starts a
 * worker with the handlers `echo`, `fail` and `hang`, and returns the growing list of their inputs.
 * A restore leaves the cluster paused. The number given to `restore` or `restart` is the downtime
 * in milliseconds.
 */
import t from '../../support/exact-tap.ts';
import type { TimelineCluster } from './cluster.ts';
import { startRecorder, story } from './story.ts';

const declare = ({ client }: TimelineCluster, cron: string) =>
  client.schedules.upsert('s', { cron, task: { name: 'echo', input: null } });
/** The cluster starts at midnight, so this pattern is first due a minute later. */
const DAILY = '1 0 * * *';

for (const isDeclaredAgain of [false, true])
  t.test(
    `a schedule makes up for its very first time (declared again: ${isDeclaredAgain})`,
    story(async (t, cluster) => {
      await declare(cluster, DAILY);
      // The second declaration reaches the log before the leader can submit the missed run.
      if (isDeclaredAgain) {
        await cluster.restore(await cluster.backUp(), 90_000);
        await cluster.client.schedules.upsert('s', {
          cron: DAILY,
          task: { name: 'echo', input: 'new input' },
        });
        await cluster.client.cluster.resume();
      } else await cluster.restart(90_000);

      await cluster.advance(2000);
      await cluster.restart();
      await cluster.advance(2000);
      t.same(
        (await cluster.client.listTasks()).map(({ id }) => id),
        ['s:2055-01-01T00:01:00Z'],
      );
    }),
  );

t.test(
  'a schedule does not make up for a time from before it got its pattern',
  story(async (t, cluster) => {
    await declare(cluster, '0 12 * * *');
    await cluster.restart(90_000);
    await cluster.advance(2000);

    await declare(cluster, DAILY);
    await cluster.restart();
    await cluster.advance(2000);
    t.match(await cluster.client.schedules.get('s'), { submitted: 0, missedRuns: 0 });
  }),
);

t.test(
  'a task that a submit shares with a waiting caller runs once after a restart',
  story(async (t, cluster) => {
    const options = { unique: { key: 'k', onConflict: 'ignore' } } as const;
    const result = cluster.client.run('echo', 'caller', options);
    await cluster.advance(1000);
    await cluster.client.submit('echo', 'joiner', options);

    await cluster.restart();
    const inputs = await startRecorder(cluster);
    t.equal(await result, 'caller');
    t.same(inputs, ['caller']);
  }),
);

t.test(
  'a new due time, a retry and a new priority are kept',
  story(async (t, cluster) => {
    const { client } = cluster;
    await client.submit('echo', 'due', { id: 'due', delay: '1h', priority: 1 });
    await client.submit('echo', 'retried', { id: 'retried' });
    await client.submit('echo', 'urgent', { id: 'urgent' });
    await client.cancel('retried');

    await client.updateTask('due', { runAt: 'now' });
    await client.retry('retried');
    await client.updateTask('urgent', { priority: 9 });
    await cluster.restart();

    const inputs = await startRecorder(cluster);
    await client.waitFor('retried');
    t.same(inputs, ['urgent', 'due', 'retried']);
  }),
);

t.test(
  'epochs go on rising after all tasks were deleted',
  story(async (t, cluster) => {
    const { client } = cluster;
    await cluster.startWorker({ epoch: (_, { epoch }) => epoch });
    t.equal(await client.run('epoch', null, { id: 'only' }), 1);
    await client.deleteTask('only');

    await cluster.restart();
    // After the flush, the next start loads the stored state instead of replaying the log.
    await cluster.replica.flush();
    await cluster.restart();
    t.equal(await client.run('epoch', null), 2);
  }),
);

t.test(
  'tasks that have failed out of order keep their order and their count',
  story(async (t, cluster) => {
    const { client } = cluster;
    await startRecorder(cluster);
    for (const [id, delay] of Object.entries({ a: 600, b: 0, c: 300 }))
      await client.submit('fail', null, { id, delay, maxAttempts: 1 });
    await client.waitFor('a');

    // The first restart replays the log, and the second loads the state. Lists show the newest
    // first.
    for (const source of ['the log', 'the stored state']) {
      await cluster.restart();
      const failed = await client.listTasks({ state: 'failed' });
      t.same(
        failed.map(({ id, attempts }) => `${id} ${attempts.length}`),
        ['a 1', 'c 1', 'b 1'],
        source,
      );
      t.equal((await client.cluster.get()).tasks.failed, 3);
    }
  }),
);
