/**
 * A "writer" is an instance with a writable mount that is not shared. It never runs beside another
 * instance of its service, and stays on the node that has its data. The images `missing` and
 * `locked` never start, whereas `crash` starts and then exits.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `apply` only
 * submits a definition, and `deploy` also waits until the service is ready. `nodesOf` lists the
 * nodes of the healthy instances, and `listed` the instances that get traffic.
 */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import {
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const DATA = { source: '/srv/db', target: '/data' };
const PLAIN = { image: 'db:1' };
const WRITER = { ...PLAIN, mounts: [DATA] };
const SHARED = { ...PLAIN, mounts: [{ ...DATA, shared: true }] };
const params = { id: 'db' };

const restart = (cluster: ServiceCluster) => cluster.call('restartService', { params, body: {} });
const rollback = (cluster: ServiceCluster) => cluster.call('rollbackService', { params, body: {} });
const update = (cluster: ServiceCluster, definition: ServiceDefinition) =>
  cluster.apply('db', { ...definition, update: { minHealthyTime: 500, healthyDeadline: 1000 } });

/** The states of the instances after `change`, while none can end. Then lets the service settle. */
async function statesDuring(
  cluster: ServiceCluster,
  change: () => Promise<unknown>,
): Promise<string[]> {
  cluster.holdsStops = true;
  await change();
  await cluster.elapse(3000);
  const { instances } = await cluster.get('db');

  cluster.holdsStops = false;
  await cluster.until(
    'db',
    ({ state, counts }) => state === 'ready' && counts.total === counts.desired,
  );
  return instances.map(({ state }) => state).sort();
}

for (const mode of ['replicated', 'global'] as const)
  t.test(`${mode}: an instance with a writable mount stops before the next starts`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('db', { ...WRITER, mode });

    for (const [name, change] of Object.entries({
      update: () => update(cluster, { ...WRITER, mode, image: 'db:2' }),
      restart: () => restart(cluster),
      unhealthy: async () =>
        cluster.setHealth((await cluster.get('db')).instances[0]?.id as string, 'unhealthy'),
      'an update that drops the mount': () => update(cluster, { ...PLAIN, mode }),
      'a rollback to the mount, from a definition with surge': () => rollback(cluster),
    }))
      t.strictSame(await statesDuring(cluster, change), ['stopping'], name);

    t.equal((await cluster.get('db')).definition.update?.maxSurge, 0);
    cluster.sim.checkAll();
  });

t.test(
  'a writer never moves: not for a drain, a crash, a lost node or a removed one',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(2);
    const first = await cluster.deploy('db', WRITER);
    const [id = ''] = nodesOf(first);

    // A drain leaves the writer running.
    await cluster.call('drainNode', { params: { id }, body: {} });
    await cluster.elapse(3000);
    t.strictSame((await cluster.get('db')).instances, first.instances);
    t.match((await cluster.get('db')).blocked, RegExp(`on node ${id}, which is draining`));
    await cluster.call('undrainNode', { params: { id }, body: {} });

    // After a crash, it starts on the same node.
    await cluster.crash(firstIdOf(first));
    const second = await cluster.settle('db');
    t.strictSame(nodesOf(second), [id]);

    // While its node is lost, it is not replaced.
    cluster.kill(id);
    await cluster.elapse(20_000);
    t.strictSame(idsOf(await cluster.get('db')), idsOf(second));
    t.strictSame(await cluster.listed('db'), idsOf(second));

    // Even after the node's removal, the service waits for that node to return.
    await cluster.call('removeNode', { params: { id } });
    await cluster.elapse(3000);
    t.match((await cluster.get('db')).blocked, RegExp(`on node ${id}, which is gone`));
    t.strictSame(idsOf(await cluster.get('db')), []);

    await cluster.join(id, 'a');
    t.strictSame(nodesOf(await cluster.settle('db')), [id]);
  },
);

t.test('writers keep their nodes through a scale-down, and those that serve stay', async (t) => {
  for (const lost of ['w1', 'w2']) {
    const cluster = await ServiceCluster.withWorkers(2);
    await cluster.deploy('db', { ...WRITER, replicas: 2 });
    await cluster.join('w3', 'a');

    cluster.kill(lost);
    const survivors = await cluster.until('db', ({ counts }) => counts.healthy === 1);
    const listed = await cluster.listed('db');

    await cluster.scale('db', 1);
    t.strictSame(idsOf(await cluster.settle('db')), listed);

    // From zero, the first replica returns to the node that served last, and none goes to w3.
    await cluster.scale('db', 0);
    await cluster.settle('db');
    await cluster.join(lost, 'a');
    await cluster.scale('db', 1);
    t.strictSame(nodesOf(await cluster.settle('db')), nodesOf(survivors));

    await cluster.scale('db', 2);
    t.strictSame(nodesOf(await cluster.settle('db')), ['w1', 'w2']);
  }
});

t.test('the update of a writer is rolled back only if it has never started', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  const nodes = nodesOf(await cluster.deploy('db', WRITER));
  const rollOut = async (image: string) => {
    await cluster.apply('db', { ...WRITER, image, update: { progressDeadline: '5s' } });
    const { rollout } = await cluster.until('db', ({ state }) => state !== 'updating');
    return rollout.state;
  };

  t.equal(await rollOut('missing'), 'rolledBack');
  t.equal(await rollOut('locked'), 'rolledBack');
  t.equal(await rollOut('crash'), 'failed');
  t.equal(await rollOut('missing'), 'failed', 'the version before it has started');

  t.equal((await rollback(cluster)).version, 1);
  t.strictSame(nodesOf(await cluster.settle('db')), nodes);
  cluster.sim.checkAll();
});

t.test('mounts that are shared or read-only allow a surge', async (t) => {
  for (const definition of [SHARED, { ...PLAIN, mounts: [{ ...DATA, readOnly: true }] }]) {
    const cluster = await ServiceCluster.withWorkers(1);
    t.match((await cluster.deploy('db', definition)).definition.mounts, definition.mounts);
    t.strictSame(await statesDuring(cluster, () => restart(cluster)), ['healthy', 'stopping']);
  }
});

t.test('a surge with a writable mount is rejected', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const mounts = [{ source: '/tmp', target: '/tmp', shared: true }, DATA];
  for (const policy of [{ maxSurge: 1 }, { maxUnavailable: 0 }])
    await t.rejects(cluster.apply('db', { ...PLAIN, mounts, update: policy }), {
      code: 'invalidRequest',
      message: /^body\.services\.db\.update\.max\w+: .*\/srv\/db.*shared: true/,
    });
});

t.test('replicas with a writable mount need a node each', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  const { changes } = await update(cluster, { ...WRITER, replicas: 3 });
  t.equal(changes[0]?.fit?.fits, false);
  await cluster.elapse(10_000);
  const view = await cluster.get('db');
  t.strictSame([nodesOf(view), view.counts.total], [['w1', 'w2'], 2]);
  t.match(view.blocked, /\/srv\/db.*add a node/);

  await update(cluster, { ...WRITER, image: 'db:2' });
  await cluster.elapse(3000);
  t.match(
    (await cluster.get('db')).counts,
    { healthy: 2, updated: 0 },
    'maxUnavailable is used up',
  );

  // With a shared mount, all three replicas fit on the two nodes.
  await update(cluster, SHARED);
  await cluster.until('db', ({ state, counts }) => state === 'ready' && counts.updated === 3);
});

t.test('a writer is not stopped for a version that no node can run', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', { ...WRITER, resources: { slots: 10 } });

  for (const change of [{ resources: { slots: 11 } }, { secrets: ['MISSPELT'] }]) {
    await update(cluster, { ...WRITER, ...change });
    await cluster.elapse(3000);
    const { counts, blocked } = await cluster.get('db');
    t.match(counts, { healthy: 1, updated: 0 });
    t.match(blocked, /can never fit here|has no secret MISSPELT/);
  }

  await cluster.deploy('db', { ...WRITER, image: 'db:2', resources: { slots: 10 } });
});

t.test('replicas that wait for room do not end up on one node', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 2 });
  await cluster.deploy('filler', { resources: { slots: 2 }, replicas: 2 });
  await update(cluster, { ...WRITER, replicas: 2 });
  await cluster.elapse(500);

  const waiting = (await cluster.get('db')).instances.map(({ id }) => id);
  await cluster.elapse(10_000);
  t.strictSame(
    (await cluster.get('db')).instances.map(({ id }) => id),
    waiting,
    'they are not placed again and again',
  );

  await cluster.call('scaleService', { params: { id: 'filler' }, body: { replicas: 1 } });
  await cluster.elapse(10_000);
  t.equal(nodesOf(await cluster.get('db')).length, 1);

  await cluster.join('w3', 'a');
  const ready = await cluster.until('db', ({ state }) => state === 'ready');
  t.equal(new Set(nodesOf(ready)).size, 2);
});
