/**
 * A service keeps its static ports while it has no instance, and gives them up when it is done.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `deploy` applies a service and waits for its
 * rollout. `join(node, zone, slots)` registers a worker, or registers it again. A worker has ten
 * slots, and the program `crash` exits at once. `callerOf(role, queues)` is a caller whose token is
 * limited to those queues.
 */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import {
  callerOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const web = (port = 8080): ServiceDefinition => ({
  ports: [{ name: 'http', static: port }],
  update: { minHealthyTime: 0 },
});
const onNode = (id: string): ServiceDefinition => ({
  constraints: [{ label: 'node.id', operator: 'in', values: [id] }],
});

/**
 * Two services want the same port on w1, and `holder` has it. `waiter` is older, so the leader
 * plans it first, and it would take the port if the port were ever free.
 */
async function openContested(mode: 'replicated' | 'global' = 'replicated') {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.apply('waiter', { ...web(), replicas: 0 });
  await cluster.deploy('holder', { ...web(), mode });
  await cluster.apply('waiter', {
    ...web(),
    ...onNode('w1'),
    mode,
    ...(mode === 'replicated' && { replicas: 1 }),
  });
  await cluster.elapse(1500);
  return cluster;
}

type Event = (cluster: ServiceCluster, definition: ServiceDefinition) => Promise<unknown>;

/** Events through which `holder` keeps its port. */
const KEEPS: Record<string, Event> = {
  'an update': (cluster, definition) => cluster.apply('holder', { ...definition, env: { V: '2' } }),
  'a crash': async (cluster) => cluster.crashInstanceOf('holder'),
  'a restart': (cluster) => cluster.call('restartService', { params: { id: 'holder' }, body: {} }),
  'a failed update to another port': async (cluster, definition) => {
    await cluster.apply('holder', { ...definition, ...web(9000), command: ['crash'] });
    await cluster.until('holder', ({ rollout }) => rollout.state === 'rolledBack');
  },
  'a crash, and a restart of the manager before its replacement': async (cluster) => {
    await cluster.crashInstanceOf('holder');
    await cluster.restartManager();
    await cluster.join('w1', 'a');
  },
  'a restart of its worker': async (cluster) => {
    await cluster.join('w1', 'a', 0, { stopping: true, restarting: true });
    await cluster.elapse(500);
    cluster.workers.get('w1')?.attempts.clear();
    await cluster.joinWith('w1', { incarnation: 'i2' });
  },
};

/** Events after which `waiter` gets the port. */
const RELEASES: Record<string, Event> = {
  'is removed': (cluster) => cluster.call('removeService', { params: { id: 'holder' } }),
  'is scaled down': (cluster) => cluster.apply('holder', { ...web(), replicas: 0 }),
  'asks for another port': (cluster, definition) =>
    cluster.apply('holder', { ...definition, ...web(9000) }),
  'is moved': async (cluster, definition) => {
    await cluster.join('w2', 'a');
    await cluster.apply('holder', { ...definition, ...onNode('w2') });
  },
};

for (const mode of ['replicated', 'global'] as const) {
  for (const [name, event] of Object.entries(KEEPS))
    t.test(`a ${mode} service keeps its port through ${name}`, async (t) => {
      const cluster = await openContested(mode);
      const before = idsOf(await cluster.get('holder'));

      await event(cluster, { ...web(), mode });
      const view = await cluster.settle('holder');

      t.strictSame(nodesOf(view), ['w1']);
      t.strictNotSame(idsOf(view), before);
      t.strictSame(idsOf(await cluster.get('waiter')), []);
    });

  for (const [name, event] of Object.entries(RELEASES))
    t.test(`a ${mode} service gives up its port when it ${name}`, async (t) => {
      const cluster = await openContested(mode);
      await event(cluster, { ...web(), mode });
      t.strictSame(nodesOf(await cluster.settle('waiter')), ['w1']);
    });

  t.test(`of two new ${mode} services, one gets the port`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const service = { command: ['x'], ...web(), mode };
    await cluster.call('apply', { body: { services: { a: service, b: service } } });
    await cluster.settle('a');
    t.strictSame(idsOf(await cluster.get('b')), []);
  });

  t.test(`a ${mode} service that cannot fit claims no port`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.apply('big', { ...web(), mode, resources: { slots: 11 } });
    await cluster.elapse(1500);
    t.match((await cluster.get('big')).blocked, /needs 11 slots/);

    t.strictSame(nodesOf(await cluster.deploy('small', web())), ['w1']);
  });
}

t.test('an update returns to the node of its port, although another is emptier', async (t) => {
  const cluster = await openContested();
  await cluster.deploy('other', {});
  await cluster.join('w2', 'a');

  await cluster.apply('holder', { ...web(), env: { V: '2' } });
  t.strictSame(nodesOf(await cluster.settle('holder')), ['w1']);
});

t.test('several replicas keep their nodes, and scaling down frees exactly one', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b', 'c']);
  await cluster.deploy('holder', { ...web(), replicas: 3 });
  await cluster.apply('waiter', { ...web(), mode: 'global' });

  for (const id of idsOf(await cluster.get('holder'))) await cluster.crash(id);
  await cluster.settle('holder');

  const update = { minHealthyTime: 0, maxSurge: 1, maxUnavailable: 1 };
  await cluster.apply('holder', { ...web(), env: { V: '2' }, update });
  t.strictSame(nodesOf(await cluster.settle('holder')), ['w1', 'w2', 'w3']);

  await cluster.scale('holder', 2);
  const kept = nodesOf(await cluster.settle('holder'));
  const freed = nodesOf(await cluster.until('waiter', (view) => nodesOf(view).length > 0));
  t.strictSame([...kept, ...freed].sort(), ['w1', 'w2', 'w3']);

  await cluster.apply('holder', { ...web(), env: { V: '3' } });
  t.strictSame(nodesOf(await cluster.settle('holder')), kept);
});

t.test('blocked names the holder only to a caller who may see it', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('a', { ...web(), queue: 'red' });
  await cluster.apply('b', { ...web(), queue: 'blue', update: { progressDeadline: 2000 } });
  const blockedBy = (name: string): string =>
    `on w1, ${name} holds the port tcp/8080: add a node, or choose another port`;

  const failed = await cluster.until('b', ({ rollout }) => rollout.failure !== null);
  t.equal(failed.blocked, blockedBy('service a'));

  const team = callerOf('read', ['blue']);
  const view = await cluster.call('getService', { params: { id: 'b' } }, team);
  t.equal(view.blocked, blockedBy('another service'));
  t.equal(view.rollout.failure?.reason, `no progress for 2s: ${blockedBy('another service')}`);
  t.notMatch(JSON.stringify(await cluster.call('listServices', {}, team)), /service a/);
});
