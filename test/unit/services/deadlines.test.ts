/** A deadline judges a new version, not the recovery of a proven one. */
import t from '../../exact-tap.js';
import { idsOf, ServiceCluster } from './helpers.js';

/** Lets all starting instances report `health`, and returns the minutes that they were given. */
async function start(cluster: ServiceCluster, health: string, count = 1): Promise<number[]> {
  const list = () =>
    [...(cluster.workers.get('w1')?.attempts.values() ?? [])].filter(
      ({ taskId }) =>
        cluster.state.services.instances.get(taskId as never)?.status?.health === 'starting',
    );
  await cluster.until('db', () => list().length === count, 70_000);
  const starting = list();
  for (const { taskId } of starting) await cluster.setHealth(taskId, health);
  return starting.map(({ instance }) => (instance?.healthyDeadline as number) / 60_000);
}

t.test('ten minutes, doubled once for each miss, until an instance is healthy', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  const first = await cluster.deploy('db', { replicas: 2 });
  cluster.isDependencyDown = true;
  for (const id of idsOf(first)) await cluster.crash(id);
  t.strictSame(await start(cluster, 'unhealthy', 2), [10, 10]);
  t.strictSame(await start(cluster, 'unhealthy', 2), [20, 20]);
  t.strictSame(await start(cluster, 'healthy', 2), [40, 40]);
  await cluster.crash(idsOf(await cluster.settle('db'))[0] as string);
  t.strictSame(await start(cluster, 'healthy'), [10]);
  await cluster.apply('db', { env: { A: 'b' }, update: { minHealthyTime: 500 } });
  t.strictSame(await start(cluster, 'healthy'), [1]);
  t.strictSame(await start(cluster, 'healthy'), [1], 'each replica of a new version is judged');
  cluster.sim.checkAll();
});

t.test(
  'the restart and the rollback of a database are recoveries, its update is not',
  async (t) => {
    const cluster = await ServiceCluster.open(['a']);
    const db = { volumes: [{ name: 'data' }], update: { minHealthyTime: 500 } };
    await cluster.deploy('db', db);
    cluster.isDependencyDown = true;
    await cluster.call('restartService', { params: { id: 'db' }, body: {} });
    t.strictSame(await start(cluster, 'healthy'), [10]);
    await cluster.settle('db');
    await cluster.apply('db', { ...db, env: { A: 'b' } });
    t.strictSame(await start(cluster, 'unhealthy'), [1]);
    t.strictSame(await start(cluster, 'unhealthy'), [1]);
    t.strictSame(await start(cluster, 'healthy'), [4], 'it has failed, and there is no way back');
    await cluster.settle('db');
    await cluster.rollback('db');
    t.strictSame(await start(cluster, 'healthy'), [10]);
  },
);
