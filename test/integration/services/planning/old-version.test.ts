/**
 * Until the new version has served, an old instance that ends gets an old successor.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. Its program
 * `slow` never becomes healthy. test/integration/scenarios/outages.scenarios.ts measures the
 * outages.
 */

import type { ServiceDefinition } from '../../../../src/protocol/schemas/services.ts';
import t from '../../../support/exact-tap.ts';
import { firstIdOf, idsOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

/** The version and state of each instance, sorted, as in `v1 healthy`. */
async function describe(cluster: ServiceCluster): Promise<string[]> {
  const { instances } = await cluster.get('web');
  return instances.map(({ version, state }) => `v${version} ${state}`).sort();
}

async function findInstance(cluster: ServiceCluster, version: number) {
  const { instances } = await cluster.get('web');
  const found = instances.find((each) => each.version === version && each.state !== 'failed');
  return { id: found?.id ?? '', nodeId: found?.nodeId ?? '' };
}

/** Deploys version 1, and begins an update to a version that never becomes healthy. */
async function beginBadUpdate(
  cluster: ServiceCluster,
  definition: ServiceDefinition = {},
  changes: ServiceDefinition = {},
): Promise<void> {
  await cluster.deploy('web', definition);
  const update = { minHealthyTime: 500, ...definition.update };
  await cluster.apply('web', { ...definition, update, command: ['slow'], ...changes });
  await cluster.elapse(1000);
}

/** Deploys version 1 on the node w1, and begins a bad update on the node w2. */
async function beginBadUpdateElsewhere(slots?: number): Promise<ServiceCluster> {
  const cluster = await ServiceCluster.open(['a'], slots);
  await cluster.deploy('web', {});
  await cluster.join('w2', 'b', slots);
  const constraints = [{ label: 'zone', operator: 'in' as const, values: ['b'] }];
  await beginBadUpdate(cluster, {}, { constraints });
  return cluster;
}

async function crashVersion(cluster: ServiceCluster, version: number, thenMs = 3000) {
  await cluster.crash((await findInstance(cluster, version)).id);
  await cluster.elapse(thenMs);
}

const ENDINGS: Record<string, (cluster: ServiceCluster, id: string, node: string) => unknown> = {
  crashes: (cluster, id) => cluster.crash(id),
  'is cancelled': (cluster, id) => cluster.call('cancelTask', { params: { id }, body: {} }),
  'loses its worker': (cluster, _, node) =>
    cluster.joinWith(node, { incarnation: 'next', held: [] }),
  'loses its node': (cluster, _, node) => cluster.kill(node),
  'is drained': (cluster, _, id) => cluster.call('drainNode', { params: { id }, query: {} }),
};

for (const [ending, end] of Object.entries(ENDINGS))
  t.test(`an old instance that ${ending} gets an old successor`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(2);
    await beginBadUpdate(cluster);
    const old = await findInstance(cluster, 1);

    await end(cluster, old.id, old.nodeId);
    await cluster.elapse(10_000);
    t.same(await describe(cluster), ['v1 healthy', 'v2 starting']);
    t.not((await findInstance(cluster, 1)).id, old.id);

    await cluster.setHealth((await findInstance(cluster, 2)).id, 'healthy');
    t.match(await cluster.settle('web'), { version: 2, rollout: { state: 'complete' } });
    cluster.sim.checkAll();
  });

t.test('a successor may take its time to start, and continues the count of restarts', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await beginBadUpdate(cluster, { replicas: 3 });

  cluster.isDependencyDown = true;
  await crashVersion(cluster, 1);
  const { instances } = await cluster.get('web');
  await cluster.elapse(10_000);

  t.same((await cluster.get('web')).instances, instances);
  t.same(await describe(cluster), ['v1 healthy', 'v1 healthy', 'v1 starting', 'v2 starting']);
  t.same(instances.map(({ restarts }) => restarts).sort(), [0, 0, 0, 1]);
});

t.test('the replicas that an update adds get no old instance', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await beginBadUpdate(cluster, { replicas: 1 }, { replicas: 2, update: { maxSurge: 2 } });

  await crashVersion(cluster, 1);
  t.same(await describe(cluster), ['v1 healthy', 'v2 starting', 'v2 starting']);
});

t.test('once the new version has served, it succeeds the old instances', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await beginBadUpdate(cluster, { replicas: 3 });
  await cluster.setHealth((await findInstance(cluster, 2)).id, 'healthy');
  await cluster.elapse(2000);

  await crashVersion(cluster, 1);
  t.same(await describe(cluster), ['v1 healthy', 'v2 healthy', 'v2 starting', 'v2 starting']);
});

t.test('an update that may stop instances first never starts old code', async (t) => {
  const cases: [old: ServiceDefinition, changes: ServiceDefinition][] = [
    [{ update: { maxSurge: 0 } }, {}],
    [{ update: { maxSurge: 1, maxUnavailable: 1 } }, {}],
    [{ exclusive: true }, { exclusive: false, update: { maxSurge: 1, maxUnavailable: 0 } }],
  ];
  for (const [definition, changes] of cases) {
    const cluster = await ServiceCluster.withWorkers(2);
    await beginBadUpdate(cluster, definition, changes);
    await cluster.elapse(3000);
    t.same(await describe(cluster), ['v2 starting'], JSON.stringify(definition));
  }
});

t.test(
  'a service that was scaled to zero starts no old code, also after a second apply',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(2);
    await cluster.deploy('web', {});
    await cluster.scale('web', 0);
    await cluster.settle('web');

    await cluster.apply('web', { command: ['slow'] });
    await cluster.scale('web', 1);
    await cluster.elapse(2000);
    t.same(await describe(cluster), ['v2 starting']);

    await cluster.apply('web', { command: ['slow', 'again'] });
    await cluster.elapse(2000);
    t.same(await describe(cluster), ['v3 starting']);

    // The next update begins with a serving instance again.
    await cluster.setHealth((await findInstance(cluster, 3)).id, 'healthy');
    await cluster.settle('web');
    await cluster.apply('web', { command: ['slow', 'later'] });
    await crashVersion(cluster, 3);
    t.same(await describe(cluster), ['v3 starting', 'v4 starting']);
  },
);

t.test('the old version does not take the only room of the new version', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 1 });
  await beginBadUpdate(cluster, { update: { maxFailures: 5 } });
  await crashVersion(cluster, 1);
  t.same(await describe(cluster), ['v2 starting']);

  // The room is free while the new version waits for its backoff.
  await crashVersion(cluster, 2);
  t.same(await describe(cluster), ['v2 starting']);
});

t.test('an old instance that is still starting yields the only room', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 1 });
  await cluster.deploy('web', {});
  cluster.isDependencyDown = true;
  await crashVersion(cluster, 1);

  await cluster.apply('web', { command: ['repaired'] });
  await cluster.elapse(3000);
  t.same(await describe(cluster), ['v2 starting']);
});

t.test('on nodes that are full of jobs, the successor gets the next free room', async (t) => {
  const cluster = await beginBadUpdateElsewhere(2);
  for (let i = 0; i < 6; i++)
    await cluster.call('submitTask', { body: { run: { type: 'handler', name: 'work' } } });
  await cluster.elapse(500);

  cluster.kill((await findInstance(cluster, 1)).nodeId);
  await cluster.elapse(10_000);
  t.same(await describe(cluster), ['v1 pending', 'v1 unknown', 'v2 starting']);

  const job = cluster.listAssignments().find(({ instance }) => instance === undefined);
  await cluster.succeed(job?.taskId ?? '');
  await cluster.elapse(2000);
  t.same(await describe(cluster), ['v1 healthy', 'v2 starting']);
});

t.test('if the lost node returns, the successor that is still starting is stopped', async (t) => {
  const cluster = await beginBadUpdateElsewhere();
  const old = await findInstance(cluster, 1);

  cluster.isDependencyDown = true;
  cluster.kill(old.nodeId);
  await cluster.elapse(10_000);
  t.same(await describe(cluster), ['v1 starting', 'v1 unknown', 'v2 starting']);

  await cluster.join(old.nodeId, 'a');
  await cluster.elapse(2000);
  t.same(await describe(cluster), ['v1 healthy', 'v2 starting']);
  t.same(await cluster.listed('web'), [old.id]);
});

t.test('if the node of both versions is cut off, its old instance is kept', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await beginBadUpdate(cluster);
  const old = await findInstance(cluster, 1);

  cluster.kill('w1');
  await cluster.elapse(10_000);
  t.same(await cluster.listed('web'), [old.id]);

  await cluster.join('w1', 'a');
  await cluster.elapse(3000);
  t.same(await describe(cluster), ['v1 healthy', 'v2 starting']);
  t.same(await cluster.listed('web'), [old.id]);
});

t.test('the third crash of the old version gives its replica to the update', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await beginBadUpdate(cluster, { replicas: 3 });
  const { instances } = await cluster.get('web');
  const [first, second, third] = instances.filter(({ version }) => version === 1);

  for (const old of [first, second]) {
    await cluster.crash(old?.id ?? '');
    await cluster.elapse(3000);
  }
  t.same(await describe(cluster), ['v1 healthy', 'v1 healthy', 'v1 healthy', 'v2 starting']);

  await cluster.crash(third?.id ?? '');
  await cluster.elapse(3000);
  t.same(await describe(cluster), ['v1 healthy', 'v1 healthy', 'v2 starting', 'v2 starting']);
});

t.test('a crash loop is noticed even if many replicas crash together', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: 20 });
  await cluster.deploy('web', { replicas: 12 });

  // The service remembers only ten failures, which all belong to the last round.
  for (const waitMs of [5000, 5000, 0]) {
    for (const id of idsOf(await cluster.get('web'))) await cluster.crash(id);
    await cluster.elapse(waitMs);
  }
  await cluster.apply('web', { command: ['slow'] });
  await cluster.elapse(500);

  const instances = await describe(cluster);
  t.equal(instances.filter((each) => each === 'v2 starting').length, 12);
});

t.test('a rollback by hand does not start the version that it leaves', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await cluster.deploy('web', {});
  const bad = await cluster.deploy('web', { command: ['bad'] });

  cluster.isDependencyDown = true;
  await cluster.rollback('web');
  await cluster.crash(firstIdOf(bad));
  await cluster.elapse(3000);
  t.same(await describe(cluster), ['v1 starting']);
});

t.test('an update to the mode global does not spread the old version', async (t) => {
  const cluster = await ServiceCluster.withWorkers(3);
  await beginBadUpdate(cluster, {}, { mode: 'global' });
  t.same(await describe(cluster), ['v1 healthy', 'v2 starting', 'v2 starting', 'v2 starting']);
});

t.test('a crash on the node with the surge does not pass the surge to another node', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await beginBadUpdate(cluster, { mode: 'global' });
  const { nodeId } = await findInstance(cluster, 2);
  const { instances } = await cluster.get('web');

  const old = instances.find((each) => each.version === 1 && each.nodeId === nodeId);
  await cluster.crash(old?.id ?? '');
  await cluster.elapse(3000);
  t.same(await describe(cluster), ['v1 healthy', 'v1 healthy', 'v2 starting']);
});

t.test('a global service keeps the old version on each node, within its surge', async (t) => {
  const cluster = await ServiceCluster.withWorkers(3);
  await beginBadUpdate(cluster, { mode: 'global' });
  const before = await cluster.get('web');

  cluster.isDependencyDown = true;
  for (const { id, version } of before.instances) if (version === 1) await cluster.crash(id);
  await cluster.elapse(5000);
  t.same(await describe(cluster), ['v1 starting', 'v1 starting', 'v1 starting', 'v2 starting']);

  await cluster.join('w4', 'a');
  await cluster.elapse(2000);
  const { instances } = await cluster.get('web');
  const onNewNode = instances.filter(({ nodeId }) => nodeId === 'w4');
  t.match(onNewNode, [{ version: 2 }], 'a node that joins has no old instance to succeed');
});
