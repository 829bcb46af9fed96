/** Nothing stops a serving instance unless its replacement serves, and a failed check only unlists. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { type FakeWorker, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const KINDS: Record<string, ServiceDefinition> = {
  replicated: { replicas: 3 },
  'without surge': { replicas: 3, update: { maxSurge: 0 } },
  global: { mode: 'global' },
  writer: { replicas: 3, image: 'db', mounts: [{ source: '/srv', target: '/srv' }] },
};
const NODES = ['w1', 'w2', 'w3'];

for (const [kind, definition] of Object.entries(KINDS)) {
  t.test(`instances stay listed while all nodes are silent, and are kept (${kind})`, async (t) => {
    const c = await ServiceCluster.open(['a', 'a', 'a']);
    const ids = idsOf(await c.deploy('api', definition));
    for (const id of NODES) c.kill(id);
    await c.until('api', ({ instances }) => instances[0]?.state === 'unknown');
    await c.elapse(3000);
    t.strictSame(await c.listed('api'), ids);
    for (const id of NODES) await c.join(id, 'a');
    t.strictSame(idsOf(await c.settle('api')), ids);
    c.sim.checkAll();
  });

  t.test(`paused workers keep their instances, also during an update (${kind})`, async (t) => {
    const c = await ServiceCluster.open(['a', 'a', 'a']);
    const ids = idsOf(await c.deploy('api', definition));
    for (const id of NODES) await c.join(id, 'a', 10, { paused: true });
    const update = { minHealthyTime: 500, ...definition.update };
    await c.apply('api', { ...definition, update, env: { VERSION: '2' } });
    await c.elapse(3000);
    t.strictSame(await c.listed('api'), ids);
    for (const id of NODES) await c.join(id, 'a');
    t.match(await c.settle('api'), { version: 2, rollout: { state: 'complete' } });
  });

  t.test(`a short outage of a dependency kills no instance (${kind})`, async (t) => {
    const c = await ServiceCluster.open(['a', 'a', 'a']);
    const ids = idsOf(await c.deploy('api', definition));
    c.isDependencyDown = true;
    for (const id of ids) await c.setHealth(id, 'unhealthy');
    await c.elapse(10_000);
    t.strictSame(await c.listed('api'), []);
    for (const id of ids) await c.setHealth(id, 'healthy');
    t.strictSame(idsOf(await c.settle('api')), ids);
  });

  t.test(`instances that stay unhealthy are replaced one at a time (${kind})`, async (t) => {
    const c = await ServiceCluster.open(['a', 'a', 'a']);
    const update = { ...definition.update, healthyDeadline: '2s' };
    const ids = idsOf(await c.deploy('api', { ...definition, update }));
    c.isDependencyDown = true;
    for (const id of ids) await c.setHealth(id, 'unhealthy');
    await c.elapse(15_000);
    const { instances } = await c.get('api');
    t.equal(instances.filter(({ id }) => ids.includes(id)).length, kind === 'replicated' ? 3 : 2);
    c.isDependencyDown = false;
    for (const { id } of instances) if (!ids.includes(id)) await c.setHealth(id, 'healthy');
    const replaced = idsOf(await c.settle('api'));
    t.strictSame(
      replaced.filter((id) => ids.includes(id)),
      [],
    );
  });
}

t.test('a sole unhealthy instance is replaced, also without room beside it', async (t) => {
  for (const definition of [{}, { exclusive: true, leaseDuration: '5m' }]) {
    const c = await ServiceCluster.open(['a'], 1);
    const [id] = idsOf(await c.deploy('api', { ...definition, update: { healthyDeadline: '2s' } }));
    await c.setHealth(id as string, 'unhealthy');
    t.not(idsOf(await c.settle('api'))[0], id);
  }
});

t.test('a returning worker stops only what was replaced or removed', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const constraints = [{ label: 'zone', operator: 'in' as const, values: ['a'] }];
  const kept = idsOf(await c.deploy('kept', { constraints }));
  const [cancelled] = idsOf(await c.deploy('cancelled', { constraints }));
  for (const id of ['replaced', 'removed', 'scaled']) await c.deploy(id, {});
  await c.join('w2', 'b');
  c.kill('w1');
  await c.until('replaced', (view) => nodesOf(view).join() === 'w2', 12_000);
  t.equal((await c.listed('replaced')).length, 1, 'the silent one is not listed beside it');
  await c.call('removeService', { params: { id: 'removed' } });
  await c.call('cancelTask', { params: { id: cancelled }, body: {} });
  await c.scale('scaled', 0);
  await c.elapse(2000);
  await c.join('w1', 'a');
  const { attempts } = c.workers.get('w1') as FakeWorker;
  t.strictSame(
    [...attempts.values()].map(({ taskId }) => taskId),
    kept,
  );
  c.sim.checkAll();
});

t.test('an instance that has failed its check is not listed when its node is lost', async (t) => {
  const c = await ServiceCluster.open(['a'], 1);
  await c.setHealth(idsOf(await c.deploy('api', {}))[0] as string, 'unhealthy');
  c.kill('w1');
  await c.until('api', ({ instances }) => instances[0]?.state === 'unknown');
  t.strictSame(await c.listed('api'), []);
});

t.test('a worker that restarts keeps its containers, and its programs move first', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const container = idsOf(await c.deploy('container', { image: 'web' }));
  const global = idsOf(await c.deploy('global', { image: 'web', mode: 'global' }));
  await c.deploy('program', {});
  await c.deploy('shipper', { mode: 'global' });
  await c.join('w2', 'a');
  await c.join('w1', 'a', 0, { stopping: true, restarting: true });
  for (const id of ['program', 'shipper'])
    await c.until(id, (view) => view.instances.length === 1 && nodesOf(view).join() === 'w2');
  await c.join('w1', 'a', 10, { incarnation: 'i2' });
  t.strictSame(idsOf(await c.settle('container')), container);
  t.equal(idsOf(await c.settle('global'))[0], global[0]);
});

t.test('a restart in place unlists the instance, and is recorded', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const [taskId] = idsOf(await c.deploy('api', {}));
  await c.setHealth(taskId as string, 'restarting');
  await c.elapse(2000);
  t.strictSame(await c.listed('api'), []);
  const worker = c.workers.get('w1') as FakeWorker;
  const [epoch] = worker.attempts.keys();
  const instance = { health: 'healthy', message: null, host: 'w1', ports: {}, restarts: 1 };
  await c.report(worker, [{ taskId, epoch, state: 'running', progress: null, instance }]);
  const view = await c.settle('api');
  t.strictSame([idsOf(view), view.failureCount, view.instances[0]?.restarts], [[taskId], 1, 1]);
});

t.test('no listed instance is stopped in the first 30 s after an outage of managers', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('api', { replicas: 2, ports: ['http'] });
  const { leader } = c.sim;
  c.sim.crash(leader);
  await c.sim.elapse(10_000);
  await c.sim.wait(c.sim.boot(leader));
  await c.sim.until(() => c.sim.leading !== null, 'there is a leader');
  await c.join('w1', 'a');
  await c.scale('api', 1);
  await c.elapse(29_000);
  t.equal((await c.listed('api')).length, 2);
  await c.settle('api', 3000);
});
