import { mock } from 'node:test';
import t from '../../exact-tap.js';
import { ServiceCluster } from './helpers.js';

t.test('a service at rest is planned rarely, but it is still planned', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  await cluster.deploy('web', { replicas: 2 });
  await cluster.elapse(2000);
  // Every plan looks at the instances of its service a few times.
  const looks = mock.method(cluster.state.services, 'instancesOf');
  await cluster.elapse(20_000);
  const count = looks.mock.callCount();
  looks.mock.restore();
  t.ok(count > 0 && count < 100, `${count} looks in 20 s, where 200 plans would take 600 or more`);
});

t.test('a deadline that ends a rest is met without delay', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  for (const minHealthyTime of [7300, 11_100, 13_900]) {
    const id = `web${minHealthyTime}`;
    await cluster.apply(id, { update: { minHealthyTime } });
    await cluster.until(id, ({ counts }) => counts.healthy === 1);
    const dueAt = cluster.nowMs + minHealthyTime;
    await cluster.until(id, ({ rollout }) => rollout.state === 'complete');
    t.ok(cluster.nowMs - dueAt <= 250, `complete ${cluster.nowMs - dueAt} ms after it was due`);
  }
});

t.test('a change of the state ends a rest at once', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  await cluster.deploy('web', {});
  for (const replicas of [2, 3, 4]) {
    await cluster.elapse(6000 + 170 * replicas);
    const scaledAt = cluster.nowMs;
    await cluster.scale('web', replicas);
    await cluster.until('web', ({ counts }) => counts.total === replicas);
    t.ok(cluster.nowMs - scaledAt <= 200, `started after ${cluster.nowMs - scaledAt} ms`);
  }
});
