/** When a service that is being updated raises an alert for its missing instances. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { firstIdOf, ServiceCluster } from '../../unit/services/helpers.js';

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
    [{ beforeRollout: { command: ['migrate'] } }, /^serviceBlocked: .* 1 of 2 .* beforeRollout/],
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
