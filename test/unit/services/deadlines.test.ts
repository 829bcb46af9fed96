/** A deadline judges a new version, not the recovery of a proven one. */
import t from '../../exact-tap.js';
import { idsOf, ServiceCluster } from './helpers.js';

/** Lets all starting instances report `health`, and returns the minutes that they were given. */
async function start(c: ServiceCluster, health: string, count = 1): Promise<number[]> {
  const list = () =>
    [...(c.workers.get('w1')?.attempts.values() ?? [])].filter(
      ({ taskId }) =>
        c.state.services.instances.get(taskId as never)?.status?.health === 'starting',
    );
  await c.until('db', () => list().length === count, 70_000);
  const starting = list();
  for (const { taskId } of starting) await c.setHealth(taskId, health);
  return starting.map(({ instance }) => (instance?.healthyDeadline as number) / 60_000);
}

t.test('ten minutes, doubled once for each miss, until an instance is healthy', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const first = await c.deploy('db', { replicas: 2 });
  c.isDependencyDown = true;
  for (const id of idsOf(first)) await c.crash(id);
  t.strictSame(await start(c, 'unhealthy', 2), [10, 10]);
  t.strictSame(await start(c, 'unhealthy', 2), [20, 20]);
  t.strictSame(await start(c, 'healthy', 2), [40, 40]);
  await c.crash(idsOf(await c.settle('db'))[0] as string);
  t.strictSame(await start(c, 'healthy'), [10]);
  await c.apply('db', { env: { A: 'b' }, update: { minHealthyTime: 500 } });
  t.strictSame(await start(c, 'healthy'), [1]);
  t.strictSame(await start(c, 'healthy'), [1], 'each replica of a new version is judged');
  c.sim.checkAll();
});

t.test(
  'the restart and the rollback of a database are recoveries, its update is not',
  async (t) => {
    const c = await ServiceCluster.open(['a']);
    const db = { volumes: [{ name: 'data' }], update: { minHealthyTime: 500 } };
    await c.deploy('db', db);
    c.isDependencyDown = true;
    await c.call('restartService', { params: { id: 'db' }, body: {} });
    t.strictSame(await start(c, 'healthy'), [10]);
    await c.settle('db');
    await c.apply('db', { ...db, env: { A: 'b' } });
    t.strictSame(await start(c, 'unhealthy'), [1]);
    t.strictSame(await start(c, 'unhealthy'), [1]);
    t.strictSame(await start(c, 'healthy'), [4], 'it has failed, and there is no way back');
    await c.settle('db');
    await c.rollback('db');
    t.strictSame(await start(c, 'healthy'), [10]);
  },
);
