/**
 * How long an instance may take to become healthy. A new version gets one minute. An instance of a
 * version that has already served gets ten, because it may have data to recover.
 *
 * The workers are fakes in virtual time. While `isDependencyDown` is set, new instances stay
 * `starting`. The tests then report `unhealthy` to act out a missed deadline.
 */
import t from '../../../support/exact-tap.ts';
import { firstIdOf, idsOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

/**
 * Waits until `count` instances are starting, and lets them report `health`. Returns the deadline
 * that each instance was given, in minutes.
 */
async function finishStarting(
  cluster: ServiceCluster,
  health: string,
  { count = 1 } = {},
): Promise<number[]> {
  const listStarting = () =>
    [...(cluster.workers.get('w1')?.attempts.values() ?? [])].filter(
      ({ taskId }) =>
        cluster.state.services.instances.get(taskId as never)?.status?.health === 'starting',
    );
  await cluster.until('db', () => listStarting().length === count, 70_000);

  const starting = listStarting();
  for (const { taskId } of starting) await cluster.setHealth(taskId, health);
  return starting.map(({ instance }) => (instance?.healthyDeadline as number) / 60_000);
}

t.test('a recovery gets ten minutes, which double after each missed deadline', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const first = await cluster.deploy('db', { replicas: 2 });

  cluster.isDependencyDown = true;
  for (const id of idsOf(first)) await cluster.crash(id);
  t.strictSame(await finishStarting(cluster, 'unhealthy', { count: 2 }), [10, 10]);
  t.strictSame(await finishStarting(cluster, 'unhealthy', { count: 2 }), [20, 20]);
  t.strictSame(await finishStarting(cluster, 'healthy', { count: 2 }), [40, 40]);

  // A healthy start resets the doubling.
  const settled = await cluster.settle('db');
  await cluster.crash(firstIdOf(settled));
  t.strictSame(await finishStarting(cluster, 'healthy'), [10]);

  await cluster.apply('db', { env: { A: 'b' }, update: { minHealthyTime: 500 } });
  t.strictSame(await finishStarting(cluster, 'healthy'), [1]);
  t.strictSame(
    await finishStarting(cluster, 'healthy'),
    [1],
    'the second replica gets one minute too',
  );
  cluster.sim.checkAll();
});

t.test(
  'the restart and the rollback of a database are recoveries, its update is not',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const db = { volumes: [{ name: 'data' }], update: { minHealthyTime: 500 } };
    await cluster.deploy('db', db);

    cluster.isDependencyDown = true;
    await cluster.call('restartService', { params: { id: 'db' }, body: {} });
    t.strictSame(await finishStarting(cluster, 'healthy'), [10]);
    await cluster.settle('db');

    // The deadline doubles only once the update has failed: two misses make it four minutes.
    await cluster.apply('db', { ...db, env: { A: 'b' } });
    t.strictSame(await finishStarting(cluster, 'unhealthy'), [1]);
    t.strictSame(await finishStarting(cluster, 'unhealthy'), [1]);
    t.strictSame(
      await finishStarting(cluster, 'healthy'),
      [4],
      'the update has failed, and cannot be rolled back',
    );
    await cluster.settle('db');

    await cluster.rollback('db');
    t.strictSame(await finishStarting(cluster, 'healthy'), [10]);
  },
);

t.test('a rollback by hand that never gets healthy fails within its deadlines', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const update = { maxSurge: 0 };
  await cluster.deploy('db', { update });
  await cluster.deploy('db', { update, env: { A: 'b' } });

  cluster.isDependencyDown = true;
  await cluster.rollback('db');
  t.strictSame(await finishStarting(cluster, 'unhealthy'), [1]);
  t.strictSame(await finishStarting(cluster, 'unhealthy'), [1]);

  t.strictSame(await finishStarting(cluster, 'healthy'), [10], 'the stable version returns');
  t.match(await cluster.settle('db'), { version: 2, rollout: { state: 'rolledBack' } });
});
