/** When a service that is being updated raises an alert for its missing instances. */

import type { ServiceDefinition } from '../../../../src/protocol/schemas/services.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { firstIdOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

const UPDATE = { minHealthyTime: 500, healthyDeadline: '10s' };

async function listBadAlerts(cluster: ServiceCluster): Promise<string[]> {
  const { alerts } = await cluster.call('getAlerts');
  return alerts.flatMap(({ level, code, text }) => (level === 'bad' ? `${code}: ${text}` : []));
}

/** Begins an update whose old instances do not end when they are told to stop. */
async function beginSlowStop(replicas: number) {
  const cluster = await ServiceCluster.withWorkers(1);
  const definition = { replicas, stopTimeout: '1h', update: { ...UPDATE, maxSurge: 0 } };
  await cluster.deploy('web', definition);
  cluster.holdsStops = true;
  const apply = (release: string) => cluster.apply('web', { ...definition, env: { release } });
  await apply('2');
  return { cluster, apply };
}

t.test('a stop that keeps the service down for a healthyDeadline raises an alert', async (t) => {
  const { cluster, apply } = await beginSlowStop(1);
  await cluster.elapse(9000);
  t.same(await listBadAlerts(cluster), []);

  await apply('3');
  await cluster.elapse(2000);
  t.same(await listBadAlerts(cluster), [
    'serviceDegraded: Service web has 0 of 1 instances healthy, and an instance has been stopping for longer than its healthyDeadline: see quorate services web.',
  ]);

  cluster.holdsStops = false;
  await cluster.settle('web');
  t.same(await listBadAlerts(cluster), []);
});

t.test('a slow stop is no problem while another instance is healthy', async (t) => {
  const { cluster } = await beginSlowStop(2);
  await cluster.elapse(15_000);
  t.match((await cluster.get('web')).counts, { healthy: 1 });
  t.same(await listBadAlerts(cluster), []);
});

t.test('old instances that stay unhealthy raise an alert, also during a migration', async (t) => {
  const updates: [ServiceDefinition, RegExp][] = [
    [{ command: ['slow'] }, /^serviceDegraded: .* 1 of 2 .* previous version does not pass/],
    [{ beforeRollout: { command: ['migrate'] } }, /^serviceDegraded: .* 1 of 2 .* beforeRollout/],
  ];
  for (const [changes, expected] of updates) {
    const cluster = await ServiceCluster.withWorkers(1);
    const view = await cluster.deploy('web', { replicas: 2, update: UPDATE });
    await cluster.apply('web', { replicas: 2, update: UPDATE, ...changes });

    cluster.isDependencyDown = true;
    await cluster.crash(firstIdOf(view));
    await cluster.elapse(9000);
    t.same(await listBadAlerts(cluster), []);

    await cluster.elapse(4000);
    t.match(await listBadAlerts(cluster), [expected]);
  }
});

t.test('a crash loop of the old version raises its alert during a migration', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', {});
  await cluster.apply('web', { beforeRollout: { command: ['migrate'] } });

  for (let crashes = 0; crashes < 3; crashes++) {
    await cluster.crashInstanceOf('web');
    await cluster.elapse(5000);
  }
  t.match(await listBadAlerts(cluster), [/^serviceCrashLooping/]);
});

t.test('a long pull raises an alert only if the service was serving before', async (t) => {
  for (const wasServing of [true, false]) {
    const cluster = await ServiceCluster.withWorkers(1);
    const definition = { image: 'web', update: { ...UPDATE, maxSurge: 0 } };
    if (wasServing) await cluster.deploy('web', definition);

    cluster.holdsPulls = true;
    await cluster.apply('web', { ...definition, image: 'next' });
    await cluster.elapse(12_000);
    t.match(await listBadAlerts(cluster), wasServing ? [/has not started within/] : []);
  }
});

/** The old instance crashes, and its successor never becomes healthy. */
async function beginOutage(definition: ServiceDefinition = {}) {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', { update: UPDATE, ...definition });
  cluster.isDependencyDown = true;
  await cluster.crashInstanceOf('web');
  await cluster.elapse(3000);
  return cluster;
}

async function expectOutage(t: Test, cluster: ServiceCluster, seconds: number): Promise<void> {
  const gaps: number[] = [];
  for (let second = 0; second < seconds; second++) {
    const alerts = await listBadAlerts(cluster);
    if (!alerts.some((alert) => alert.startsWith('serviceDegraded'))) gaps.push(second);
    await cluster.elapse(1000);
  }
  t.same(gaps, [], 'the alert is there in every second');
}

t.test('an outage keeps its alert through repairs that do not help', async (t) => {
  const cluster = await beginOutage();
  const repair = (changes: ServiceDefinition) =>
    cluster.apply('web', { update: UPDATE, ...changes });

  await repair({ command: ['v2'] });
  await expectOutage(t, cluster, 3);
  await repair({ command: ['v3'] });
  await cluster.restartManager();
  await expectOutage(t, cluster, 40);
  await repair({ command: ['v4'], beforeRollout: { command: ['migrate'] } });
  await expectOutage(t, cluster, 20);
});

t.test('the alert ends as soon as an instance of the repair is healthy', async (t) => {
  const cluster = await beginOutage();
  cluster.isDependencyDown = false;
  await cluster.apply('web', { command: ['v2'], update: { minHealthyTime: '20s' } });
  await cluster.until('web', ({ counts }) => counts.healthy === 1);
  t.match(await cluster.get('web'), { state: 'updating' });
  t.same(await listBadAlerts(cluster), []);
});

t.test('an outage that an update has caused keeps its alert in the next update', async (t) => {
  const { cluster, apply } = await beginSlowStop(1);
  await cluster.elapse(11_000);
  cluster.isDependencyDown = true;
  await apply('3');
  cluster.holdsStops = false;
  await expectOutage(t, cluster, 8);
});

t.test('a first deployment is an outage only if it has crashed or found no node', async (t) => {
  const slowPull = { image: 'web' };
  for (const first of [{ command: ['crash'] }, { resources: { slots: 1000 } }, slowPull]) {
    const cluster = await ServiceCluster.withWorkers(1);
    cluster.holdsPulls = true;
    await cluster.apply('web', { update: UPDATE, ...first });
    await cluster.elapse(12_000);

    await cluster.apply('web', { update: UPDATE, image: 'next' });
    await cluster.elapse(2000);
    t.match(await listBadAlerts(cluster), first === slowPull ? [] : [/^serviceDegraded/]);
  }
});

t.test('scaling to zero ends an outage', async (t) => {
  const cluster = await beginOutage();
  await cluster.apply('web', { command: ['v2'], update: UPDATE });
  await cluster.scale('web', 0);
  await cluster.elapse(2000);
  await cluster.scale('web', 1);
  await cluster.elapse(2000);
  t.same(await listBadAlerts(cluster), []);
});
