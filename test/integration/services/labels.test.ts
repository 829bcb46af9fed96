/**
 * A worker restarts with other labels, and adopts containers whose constraints it no longer satisfies.
 *
 * `ServiceCluster` has a real manager and fake workers in virtual time. `join(node, zone)` registers
 * a worker, or registers it again, with the label `zone`.
 */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import {
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const inZone = (...values: string[]): ServiceDefinition => ({
  image: 'web',
  constraints: [{ label: 'zone', operator: 'in', values }],
});

/** Deploys the service on w1. The node w2 joins afterwards, in the zone `otherZone`. */
async function deployOnFirstNode(definition: ServiceDefinition, otherZone: string) {
  const cluster = await ServiceCluster.open(['a']);
  const view = await cluster.deploy('web', { ...inZone('a'), ...definition });
  await cluster.join('w2', otherZone);
  return { cluster, ids: idsOf(view) };
}

const MOVABLE: Record<string, ServiceDefinition> = {
  'with a surge': { replicas: 2 },
  'without a surge': { update: { maxSurge: 0 } },
  'with a static port': { ports: [{ name: 'http', static: 8080 }] },
};

for (const [kind, definition] of Object.entries(MOVABLE))
  t.test(`a replica ${kind} serves until its replacement does`, async (t) => {
    const { cluster, ids } = await deployOnFirstNode(definition, 'a');

    cluster.isDependencyDown = true;
    await cluster.join('w1', 'b');
    await cluster.elapse(5000);
    t.same(await cluster.listed('web'), ids);

    const { instances, blocked } = await cluster.get('web');
    t.equal(blocked, null);
    for (const { id } of instances) await cluster.setHealth(id, 'healthy');
    const view = await cluster.settle('web');
    t.same(nodesOf(view), new Array(ids.length).fill('w2'));
    t.equal(view.version, 1);

    const { result } = await cluster.call('getTask', { params: { id: ids[0] } });
    t.match(result?.error, /the labels of node w1 no longer satisfy its constraints/);
    cluster.sim.checkAll();
  });

t.test('an exclusive replica moves only after its preflight has passed', async (t) => {
  const { cluster, ids } = await deployOnFirstNode({ exclusive: true, leaseDuration: '5m' }, 'a');

  cluster.offlineNodeIds = ['w2'];
  await cluster.join('w1', 'b');
  await cluster.elapse(5000);
  t.same(await cluster.listed('web'), ids);

  cluster.offlineNodeIds = [];
  await cluster.until('web', (view) => nodesOf(view).join() === 'w2');
});

const STAYING: Record<string, [ServiceDefinition, otherZone: string, why: string]> = {
  'has no other place': [{}, 'b', 'it has no other place yet'],
  'is exclusive and has no other place': [{ exclusive: true }, 'b', 'it has no other place yet'],
  'has a volume': [{ volumes: [{ name: 'data', target: '/data' }] }, 'a', 'its data is there'],
  'has a mount': [{ mounts: [{ source: '/srv', target: '/srv' }] }, 'a', 'its data is there'],
};

for (const [kind, [definition, otherZone, why]] of Object.entries(STAYING))
  t.test(`a replica that ${kind} stays, and is reported`, async (t) => {
    const { cluster, ids } = await deployOnFirstNode(definition, otherZone);

    await cluster.join('w1', 'mistyped');
    await cluster.elapse(10_000);
    const view = await cluster.get('web');
    t.same([view.state, idsOf(view), await cluster.listed('web')], ['ready', ids, ids]);
    t.match(view.blocked, new RegExp(`${ids[0]} stays on node w1 because ${why}.*zone`));
    const { alerts } = await cluster.call('getAlerts');
    t.match(alerts, [{ code: 'serviceBlocked', subject: 'web', level: 'warn' }]);

    await cluster.join('w1', 'a');
    await cluster.elapse(1000);
    t.match(await cluster.get('web'), { blocked: null, instances: [{ id: ids[0] }] });
  });

t.test('only as many replicas move as the suitable nodes can hold', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  await cluster.deploy('web', { ...inZone('a'), replicas: 3 });
  await cluster.join('w2', 'a', 2);

  await cluster.join('w1', 'b');
  await cluster.elapse(10_000);
  const view = await cluster.get('web');
  t.same([view.state, view.instances.length, nodesOf(view)], ['ready', 3, ['w1', 'w2', 'w2']]);
  t.match(view.blocked, /stays on node w1 because it has no other place yet/);

  await cluster.join('w3', 'a');
  await cluster.until('web', (later) => nodesOf(later).join() === 'w2,w2,w3');
});

t.test('a replica gets no replacement if the other replica has the only static port', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  const ports = [{ name: 'http', static: 8080 }];
  const ids = idsOf(await cluster.deploy('web', { ...inZone('a'), replicas: 2, ports }));

  await cluster.join('w1', 'b');
  await cluster.elapse(10_000);
  t.same(idsOf(await cluster.get('web')), ids);
});

t.test('a replica that must stop first gets room on a node that is full of jobs', async (t) => {
  const cluster = await ServiceCluster.open(['a'], 1);
  await cluster.deploy('web', { ...inZone('a'), exclusive: true, leaseDuration: '5m' });
  await cluster.join('w2', 'a', 1);
  const constraints = inZone('a').constraints;
  for (let i = 0; i < 10; i++)
    await cluster.call('submitTask', {
      body: { run: { type: 'handler', name: 'work' }, constraints },
    });

  await cluster.join('w1', 'b', 1);
  await cluster.elapse(2000);
  const job = cluster.listAssignments().find(({ instance }) => instance === undefined);
  await cluster.succeed(job?.taskId ?? '');
  await cluster.elapse(5000);
  t.same(nodesOf(await cluster.get('web')), ['w2']);
});

t.test('an adopted container that is starting again is not stopped', async (t) => {
  const { cluster } = await deployOnFirstNode({}, 'a');
  const id = firstIdOf(await cluster.get('web'));

  await cluster.setHealth(id, 'starting');
  await cluster.join('w1', 'b');
  await cluster.elapse(2000);
  t.same(idsOf(await cluster.get('web')), [id]);
});

t.test('if the constraints follow the labels, the service is updated in place', async (t) => {
  const definition = { ports: [{ name: 'http', static: 8080 }] };
  const { cluster } = await deployOnFirstNode(definition, 'c');
  await cluster.join('w1', 'b');

  const view = await cluster.deploy('web', { ...definition, ...inZone('b') });
  t.match(view, { version: 2, blocked: null, instances: [{ nodeId: 'w1' }] });
});

t.test('an application with singleNode moves as a whole', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  const update = { minHealthyTime: 500 };
  const services = { web: { ...inZone('a'), update }, cache: { image: 'cache', update } };
  const body = { name: 'shop', singleNode: true, services };
  await cluster.call('apply', { body, query: { source: '/a.yaml' } });
  for (const id of ['shop.web', 'shop.cache']) await cluster.settle(id);

  await cluster.join('w2', 'a');
  await cluster.join('w1', 'b');
  for (const id of ['shop.web', 'shop.cache'])
    t.same(nodesOf(await cluster.until(id, (view) => nodesOf(view).join() === 'w2')), ['w2']);
});

t.test('an instance of a global service is stopped at once', async (t) => {
  const { cluster } = await deployOnFirstNode({ mode: 'global' }, 'b');
  await cluster.join('w1', 'b');
  await cluster.elapse(1000);
  t.same(idsOf(await cluster.get('web')), []);
});
