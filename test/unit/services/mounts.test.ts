/** Two instances of a service never run on one node if either has a writable mount that is not shared. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { idsOf, nodesOf, ServiceCluster } from './helpers.js';

const DATA = { source: '/srv/db', target: '/data' };
const PLAIN = { image: 'db:1' };
const WRITER = { ...PLAIN, mounts: [DATA] };
const SHARED = { ...PLAIN, mounts: [{ ...DATA, shared: true }] };
const params = { id: 'db' };

const restart = (c: ServiceCluster) => c.call('restartService', { params, body: {} });
const rollback = (c: ServiceCluster) => c.call('rollbackService', { params, body: {} });
const update = (c: ServiceCluster, definition: ServiceDefinition) =>
  c.apply('db', { ...definition, update: { minHealthyTime: 500, healthyDeadline: 1000 } });

/** The states of the instances after `change`, while none can end. Then lets the service settle. */
async function statesDuring(c: ServiceCluster, change: () => Promise<unknown>): Promise<string[]> {
  c.holdsStops = true;
  await change();
  await c.elapse(3000);
  const { instances } = await c.get('db');
  c.holdsStops = false;
  await c.until('db', ({ state, counts }) => state === 'ready' && counts.total === counts.desired);
  return instances.map(({ state }) => state).sort();
}

for (const mode of ['replicated', 'global'] as const)
  t.test(`${mode}: an instance with a writable mount stops before the next starts`, async (t) => {
    const c = await ServiceCluster.open(['a']);
    await c.deploy('db', { ...WRITER, mode });
    for (const [name, change] of Object.entries({
      update: () => update(c, { ...WRITER, mode, image: 'db:2' }),
      restart: () => restart(c),
      unhealthy: async () =>
        c.setHealth((await c.get('db')).instances[0]?.id as string, 'unhealthy'),
      'an update that drops the mount': () => update(c, { ...PLAIN, mode }),
      'a rollback to the mount, from a definition with surge': () => rollback(c),
    }))
      t.strictSame(await statesDuring(c, change), ['stopping'], name);
    t.equal((await c.get('db')).definition.update?.maxSurge, 0);
    c.sim.checkAll();
  });

t.test(
  'a writer never moves: not for a drain, a crash, a lost node or a removed one',
  async (t) => {
    const c = await ServiceCluster.open(['a', 'a']);
    const first = await c.deploy('db', WRITER);
    const [id = ''] = nodesOf(first);
    await c.call('drainNode', { params: { id }, body: {} });
    await c.elapse(3000);
    t.strictSame((await c.get('db')).instances, first.instances);
    t.match((await c.get('db')).blocked, RegExp(`on node ${id}, which is draining`));
    await c.call('undrainNode', { params: { id }, body: {} });

    await c.crash(idsOf(first)[0] as string);
    const second = await c.settle('db');
    t.strictSame(nodesOf(second), [id]);

    c.kill(id);
    await c.elapse(20_000);
    t.strictSame(idsOf(await c.get('db')), idsOf(second));
    t.strictSame(await c.listed('db'), idsOf(second));
    await c.call('removeNode', { params: { id } });
    await c.elapse(3000);
    t.match((await c.get('db')).blocked, RegExp(`on node ${id}, which is gone`));
    t.strictSame(idsOf(await c.get('db')), []);
    await c.join(id, 'a');
    t.strictSame(nodesOf(await c.settle('db')), [id]);
  },
);

t.test('writers keep their nodes through a scale-down, and those that serve stay', async (t) => {
  for (const lost of ['w1', 'w2']) {
    const c = await ServiceCluster.open(['a', 'a']);
    await c.deploy('db', { ...WRITER, replicas: 2 });
    await c.join('w3', 'a');
    c.kill(lost);
    const left = await c.until('db', ({ counts }) => counts.healthy === 1);
    const listed = await c.listed('db');
    await c.scale('db', 1);
    t.strictSame(idsOf(await c.settle('db')), listed);
    await c.scale('db', 0);
    await c.settle('db');
    await c.join(lost, 'a');
    await c.scale('db', 1);
    t.strictSame(nodesOf(await c.settle('db')), nodesOf(left));
    await c.scale('db', 2);
    t.strictSame(nodesOf(await c.settle('db')), ['w1', 'w2']);
  }
});

t.test('the update of a writer is rolled back only if it has never started', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  const nodes = nodesOf(await c.deploy('db', WRITER));
  const endOf = async (image: string) => {
    await c.apply('db', { ...WRITER, image, update: { progressDeadline: '5s' } });
    const { rollout } = await c.until('db', ({ state }) => state !== 'updating');
    return rollout.state;
  };
  t.equal(await endOf('missing'), 'rolledBack');
  t.equal(await endOf('locked'), 'rolledBack');
  t.equal(await endOf('crash'), 'failed');
  t.equal(await endOf('missing'), 'failed', 'the version before it has started');
  t.equal((await rollback(c)).version, 1);
  t.strictSame(nodesOf(await c.settle('db')), nodes);
  c.sim.checkAll();
});

t.test('mounts that are shared or read-only allow a surge', async (t) => {
  for (const definition of [SHARED, { ...PLAIN, mounts: [{ ...DATA, readOnly: true }] }]) {
    const c = await ServiceCluster.open(['a']);
    t.match((await c.deploy('db', definition)).definition.mounts, definition.mounts);
    t.strictSame(await statesDuring(c, () => restart(c)), ['healthy', 'stopping']);
  }
});

t.test('a surge with a writable mount is rejected', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const mounts = [{ source: '/tmp', target: '/tmp', shared: true }, DATA];
  for (const policy of [{ maxSurge: 1 }, { maxUnavailable: 0 }])
    await t.rejects(c.apply('db', { ...PLAIN, mounts, update: policy }), {
      code: 'invalidRequest',
      message: /^body\.services\.db\.update\.max\w+: .*\/srv\/db.*shared: true/,
    });
});

t.test('replicas with a writable mount need a node each', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  const { changes } = await update(c, { ...WRITER, replicas: 3 });
  t.equal(changes[0]?.fit?.fits, false);
  await c.elapse(10_000);
  const view = await c.get('db');
  t.strictSame([nodesOf(view), view.counts.total], [['w1', 'w2'], 2]);
  t.match(view.blocked, /\/srv\/db.*add a node/);

  await update(c, { ...WRITER, image: 'db:2' });
  await c.elapse(3000);
  t.match((await c.get('db')).counts, { healthy: 2, updated: 0 }, 'maxUnavailable is used up');
  await update(c, SHARED);
  await c.until('db', ({ state, counts }) => state === 'ready' && counts.updated === 3);
});

t.test('a writer is not stopped for a version that no node can run', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('db', { ...WRITER, resources: { slots: 10 } });
  for (const change of [{ resources: { slots: 11 } }, { secrets: ['MISSPELT'] }]) {
    await update(c, { ...WRITER, ...change });
    await c.elapse(3000);
    const { counts, blocked } = await c.get('db');
    t.match(counts, { healthy: 1, updated: 0 });
    t.match(blocked, /can never fit here|has no secret MISSPELT/);
  }
  await c.deploy('db', { ...WRITER, image: 'db:2', resources: { slots: 10 } });
});

t.test('replicas that wait for room do not end up on one node', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 2);
  await c.deploy('filler', { resources: { slots: 2 }, replicas: 2 });
  await update(c, { ...WRITER, replicas: 2 });
  await c.elapse(500);
  const waiting = (await c.get('db')).instances.map(({ id }) => id);
  await c.elapse(10_000);
  t.strictSame(
    (await c.get('db')).instances.map(({ id }) => id),
    waiting,
    'they are not placed again and again',
  );
  await c.call('scaleService', { params: { id: 'filler' }, body: { replicas: 1 } });
  await c.elapse(10_000);
  t.equal(nodesOf(await c.get('db')).length, 1);
  await c.join('w3', 'a');
  t.equal(new Set(nodesOf(await c.until('db', ({ state }) => state === 'ready'))).size, 2);
});
