/**
 * To save CPU time, the leader rarely plans a service that has nothing to do: the service is "at
 * rest". A rest must not delay the reaction to a change or a deadline.
 *
 * To *plan* a service is to decide which instances to start or stop. The leader makes a *pass* over
 * the services every 100 ms. A rest lasts up to 5 s, or 1 s while other things change. Time is
 * virtual.
 */
import { mock } from 'node:test';
import { followReferences } from '../../../../src/cluster/queries/services/addresses.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import t from '../../../support/exact-tap.ts';
import { idsOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

t.test('a service at rest is planned rarely, but it is still planned', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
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
  const cluster = await ServiceCluster.withWorkers(1);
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
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', {});
  for (const replicas of [2, 3, 4]) {
    // Each change comes at a different moment of the rest.
    await cluster.elapse(6000 + 170 * replicas);

    const scaledAt = cluster.nowMs;
    await cluster.scale('web', replicas);
    await cluster.until('web', ({ counts }) => counts.total === replicas);
    t.ok(cluster.nowMs - scaledAt <= 200, `started after ${cluster.nowMs - scaledAt} ms`);
  }
});

/** Submits a job that no worker can run, so that the state changes before every pass. */
async function elapseBusy(cluster: ServiceCluster, ms: number): Promise<void> {
  for (const end = cluster.nowMs + ms; cluster.nowMs < end; await cluster.elapse(1))
    await cluster.call('submitTask', { body: { run: { type: 'handler', name: 'other' } } });
}

t.test('a flow of jobs does not keep a steady service from resting', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', { replicas: 2 });
  await elapseBusy(cluster, 2000);

  // Of a leader's frequent work, only a plan reads the history of a service's rollouts.
  const service = must(cluster.state.services.byId.get('web'), 'the service exists');
  const { servedVersions } = service;
  const plannedAt = new Set([cluster.nowMs]);
  const get = () => {
    plannedAt.add(cluster.nowMs);
    return servedVersions;
  };
  Object.defineProperty(service, 'servedVersions', { get });

  await elapseBusy(cluster, 10_000);
  const times = [...plannedAt, cluster.nowMs];
  t.ok(times.length < 30, `${times.length} plans in 100 passes`);
  const gaps = times.slice(1).map((time, index) => time - (times[index] ?? time));
  t.ok(Math.max(...gaps) <= 1500, `at most ${Math.max(...gaps)} ms between two plans`);
});

const CHANGES: Record<string, (cluster: ServiceCluster) => Promise<unknown>> = {
  'a new version': (cluster) => cluster.apply('web', { mode: 'global', env: { A: 'b' } }),
  'a new node': (cluster) => cluster.join('w2', 'a'),
};

for (const [name, change] of Object.entries(CHANGES))
  t.test(`beside a flow of jobs, ${name} ends a rest at once`, async (t) => {
    // The change comes at different moments of the rest.
    for (const busyMs of [2000, 2400, 2800]) {
      const cluster = await ServiceCluster.withWorkers(1);
      await cluster.deploy('web', { mode: 'global' });
      await elapseBusy(cluster, busyMs);

      await change(cluster);
      await elapseBusy(cluster, 200);
      // The new instance exists beside the first instance.
      t.equal(cluster.state.services.instances.size, 2);
    }
  });

t.test('beside a flow of jobs, a cancelled instance is replaced at once', async (t) => {
  for (const busyMs of [2000, 2400, 2800]) {
    const cluster = await ServiceCluster.withWorkers(1);
    const [id] = idsOf(await cluster.deploy('web', {}));
    await elapseBusy(cluster, busyMs);

    // Until the instance has ended, only its task shows the cancel.
    cluster.holdsStops = true;
    await cluster.call('cancelTask', { params: { id }, body: {} });
    await elapseBusy(cluster, 200);
    t.equal(cluster.state.services.instances.size, 2);
  }
});

t.test('beside a flow of jobs, a reference follows its service at once', async (t) => {
  for (const busyMs of [2000, 2400, 2800]) {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('db', { ports: [{ name: 'sql', static: 5432 }] });
    await cluster.deploy('web', { env: { DB: '${services.db.sql}' } });
    await elapseBusy(cluster, busyMs);

    const ports = [{ name: 'sql', static: 5433 }];
    await cluster.apply('db', { ports, update: { minHealthyTime: 500 } });

    // Add up the time during which the stored reference of web is out of date.
    const { state } = cluster;
    const getWeb = () => must(state.services.byId.get('web'), 'the service exists');
    let lateMs = 0;
    for (let step = 0; step < 60; step++) {
      await elapseBusy(cluster, 50);
      // `followReferences` returns the same object if the service is up to date.
      if (followReferences(state, getWeb(), state.nowMs) !== getWeb()) lateMs += 50;
    }

    t.match(JSON.stringify(getWeb().versions), /w1:5433/);
    t.ok(lateMs <= 200, `${lateMs} ms late`);
  }
});
