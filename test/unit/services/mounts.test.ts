/** Two instances of a service never run on one node if either has a writable mount that is not shared. */
import t from '../../exact-tap.js';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import { nodesOf, ServiceCluster } from './helpers.js';

const DATA = { source: '/srv/db', target: '/data' };
const PLAIN = { image: 'db:1' };
const WRITER = { ...PLAIN, mounts: [DATA] };
const SHARED = { ...PLAIN, mounts: [{ ...DATA, shared: true }] };
const params = { id: 'db' };

const restart = (c: ServiceCluster) => c.call('restartService', { params, body: {} });
const rollback = (c: ServiceCluster) => c.call('rollbackService', { params, body: {} });
const update = (c: ServiceCluster, definition: ServiceDefinition) =>
  c.apply('db', { ...definition, update: { minHealthyTime: 500 } });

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

t.test('an instance with a writable mount stops first in a drain', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  const [id] = nodesOf(await c.deploy('db', WRITER));
  const drain = () => c.call('drainNode', { params: { id }, body: {} });
  t.strictSame(await statesDuring(c, drain), ['stopping']);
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
    t.match(blocked, /^no ready node can run version/);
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
