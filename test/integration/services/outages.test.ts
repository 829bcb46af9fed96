/**
 * Services during outages of nodes, managers and dependencies. A serving instance is stopped only
 * once its replacement serves. A failed health check only takes the instance out of discovery.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `deploy` applies a service and waits for its
 * rollout. `listed` returns the instances that discovery lists. `kill` makes a worker fall silent.
 * `join(node, zone, slots)` registers a worker, or registers it again.
 */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import {
  type FakeWorker,
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

/**
 * A *surge* starts a replacement before the old instance stops. A writer of a mount cannot surge.
 */
const KINDS: Record<string, ServiceDefinition> = {
  replicated: { replicas: 3 },
  'without surge': { replicas: 3, update: { maxSurge: 0 } },
  global: { mode: 'global' },
  writer: { replicas: 3, image: 'db', mounts: [{ source: '/srv', target: '/srv' }] },
};
const NODES = ['w1', 'w2', 'w3'];

for (const [kind, definition] of Object.entries(KINDS)) {
  t.test(`instances stay listed while all nodes are silent, and are kept (${kind})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    const ids = idsOf(await cluster.deploy('api', definition));

    for (const id of NODES) cluster.kill(id);
    await cluster.until('api', ({ instances }) => instances[0]?.state === 'unknown');
    await cluster.elapse(3000);
    t.strictSame(await cluster.listed('api'), ids);

    for (const id of NODES) await cluster.join(id, 'a');
    t.strictSame(idsOf(await cluster.settle('api')), ids);
    cluster.sim.checkAll();
  });

  t.test(`paused workers keep their instances, also during an update (${kind})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    const ids = idsOf(await cluster.deploy('api', definition));

    for (const id of NODES) await cluster.joinWith(id, { paused: true });
    const update = { minHealthyTime: 500, ...definition.update };
    await cluster.apply('api', { ...definition, update, env: { VERSION: '2' } });
    await cluster.elapse(3000);
    t.strictSame(await cluster.listed('api'), ids);

    for (const id of NODES) await cluster.join(id, 'a');
    t.match(await cluster.settle('api'), { version: 2, rollout: { state: 'complete' } });
  });

  t.test(`a short outage of a dependency kills no instance (${kind})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    const ids = idsOf(await cluster.deploy('api', definition));

    // While this is set, no new instance becomes healthy either.
    cluster.isDependencyDown = true;
    for (const id of ids) await cluster.setHealth(id, 'unhealthy');
    await cluster.elapse(10_000);
    t.strictSame(await cluster.listed('api'), []);

    for (const id of ids) await cluster.setHealth(id, 'healthy');
    t.strictSame(idsOf(await cluster.settle('api')), ids);
  });

  t.test(`instances that stay unhealthy are replaced one at a time (${kind})`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(3);
    const update = { ...definition.update, healthyDeadline: '2s' };
    const ids = idsOf(await cluster.deploy('api', { ...definition, update }));

    cluster.isDependencyDown = true;
    for (const id of ids) await cluster.setHealth(id, 'unhealthy');
    await cluster.elapse(15_000);
    const { instances } = await cluster.get('api');
    const oldInstances = instances.filter(({ id }) => ids.includes(id));
    // Only the replicated kind keeps all old instances while the first replacement is starting.
    t.equal(oldInstances.length, kind === 'replicated' ? 3 : 2);

    cluster.isDependencyDown = false;
    for (const { id } of instances) if (!ids.includes(id)) await cluster.setHealth(id, 'healthy');
    const replaced = idsOf(await cluster.settle('api'));
    t.strictSame(
      replaced.filter((id) => ids.includes(id)),
      [],
    );
  });
}

t.test('a sole unhealthy instance is replaced, also without room beside it', async (t) => {
  for (const definition of [{}, { exclusive: true, leaseDuration: '5m' }]) {
    const cluster = await ServiceCluster.withWorkers(1, { slots: 1 });
    const [id] = idsOf(
      await cluster.deploy('api', { ...definition, update: { healthyDeadline: '2s' } }),
    );

    await cluster.setHealth(id as string, 'unhealthy');
    t.not(idsOf(await cluster.settle('api'))[0], id);
  }
});

t.test('a returning worker stops only what was replaced or removed', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  // These two services cannot move to w2, which is in the zone b.
  const constraints = [{ label: 'zone', operator: 'in' as const, values: ['a'] }];
  const kept = idsOf(await cluster.deploy('kept', { constraints }));
  const [cancelled] = idsOf(await cluster.deploy('cancelled', { constraints }));
  for (const id of ['replaced', 'removed', 'scaled']) await cluster.deploy(id, {});
  await cluster.join('w2', 'b');

  cluster.kill('w1');
  await cluster.until('replaced', (view) => nodesOf(view).join() === 'w2', 12_000);
  t.equal((await cluster.listed('replaced')).length, 1, 'only the replacement is listed');

  await cluster.call('removeService', { params: { id: 'removed' } });
  await cluster.call('cancelTask', { params: { id: cancelled }, body: {} });
  await cluster.scale('scaled', 0);
  await cluster.elapse(2000);

  await cluster.join('w1', 'a');
  const { attempts } = cluster.workers.get('w1') as FakeWorker;
  t.strictSame(
    [...attempts.values()].map(({ taskId }) => taskId),
    kept,
  );
  cluster.sim.checkAll();
});

t.test('an instance that has failed its check is not listed when its node is lost', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 1 });
  const view = await cluster.deploy('api', {});
  await cluster.setHealth(firstIdOf(view), 'unhealthy');

  cluster.kill('w1');
  await cluster.until('api', ({ instances }) => instances[0]?.state === 'unknown');
  t.strictSame(await cluster.listed('api'), []);
});

t.test('a worker that restarts keeps its containers, and its programs move first', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const container = idsOf(await cluster.deploy('container', { image: 'web' }));
  const global = idsOf(await cluster.deploy('global', { image: 'web', mode: 'global' }));
  await cluster.deploy('program', {});
  await cluster.deploy('shipper', { mode: 'global' });
  await cluster.join('w2', 'a');

  // The worker announces its restart, and offers no slots.
  await cluster.join('w1', 'a', 0, { stopping: true, restarting: true });
  for (const id of ['program', 'shipper'])
    await cluster.until(id, (view) => view.instances.length === 1 && nodesOf(view).join() === 'w2');

  // A new incarnation means a new worker process.
  await cluster.joinWith('w1', { incarnation: 'i2' });
  t.strictSame(idsOf(await cluster.settle('container')), container);
  t.equal(idsOf(await cluster.settle('global'))[0], global[0]);
});

t.test('a restart in place unlists the instance, and is recorded', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const [taskId] = idsOf(await cluster.deploy('api', {}));

  await cluster.setHealth(taskId as string, 'restarting');
  await cluster.elapse(2000);
  t.strictSame(await cluster.listed('api'), []);

  const worker = cluster.workers.get('w1') as FakeWorker;
  const [epoch] = worker.attempts.keys();
  const instance = { health: 'healthy', message: null, host: 'w1', ports: {}, restarts: 1 };
  await cluster.report(worker, [{ taskId, epoch, state: 'running', progress: null, instance }]);
  const view = await cluster.settle('api');
  t.strictSame([idsOf(view), view.failureCount, view.instances[0]?.restarts], [[taskId], 1, 1]);
});

// A proxy may take that long to poll again, and would send requests to a stopped instance.
t.test('no listed instance is stopped in the first 30 s after an outage of managers', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('api', { replicas: 2, ports: ['http'] });

  await cluster.restartManager({ downMs: 10_000 });
  await cluster.join('w1', 'a');

  await cluster.scale('api', 1);
  await cluster.elapse(29_000);
  t.equal((await cluster.listed('api')).length, 2);
  await cluster.settle('api', 3000);
});
