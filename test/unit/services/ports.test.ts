/** A service keeps its static ports while it has no instance, and gives them up when it is done. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { callerOf, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const web = (port = 8080): ServiceDefinition => ({
  ports: [{ name: 'http', static: port }],
  update: { minHealthyTime: 0 },
});
const on = (id: string): ServiceDefinition => ({
  constraints: [{ label: 'node.id', operator: 'in', values: [id] }],
});

/** `holder` has the port on w1. `waiter` is older, so it comes first in each pass. */
async function openContested(mode: 'replicated' | 'global' = 'replicated') {
  const c = await ServiceCluster.open(['a']);
  await c.apply('waiter', { ...web(), replicas: 0 });
  await c.deploy('holder', { ...web(), mode });
  await c.apply('waiter', {
    ...web(),
    ...on('w1'),
    mode,
    ...(mode === 'replicated' && { replicas: 1 }),
  });
  await c.elapse(1500);
  return c;
}

type Event = (c: ServiceCluster, definition: ServiceDefinition) => Promise<unknown>;
const KEEPS: Record<string, Event> = {
  'an update': (c, definition) => c.apply('holder', { ...definition, env: { V: '2' } }),
  'a crash': async (c) => c.crash(idsOf(await c.get('holder'))[0] as string),
  'a restart': (c) => c.call('restartService', { params: { id: 'holder' }, body: {} }),
  'a failed update to another port': async (c, definition) => {
    await c.apply('holder', { ...definition, ...web(9000), command: ['crash'] });
    await c.until('holder', ({ rollout }) => rollout.state === 'rolledBack');
  },
  'a crash, and a restart of the manager before its replacement': async (c) => {
    await c.crash(idsOf(await c.get('holder'))[0] as string);
    const { leader } = c.sim;
    c.sim.crash(leader);
    await c.sim.wait(c.sim.boot(leader));
    await c.sim.until(() => c.sim.leading !== null, 'there is a leader');
    await c.join('w1', 'a');
  },
  'a restart of its worker': async (c) => {
    await c.join('w1', 'a', 0, { stopping: true, restarting: true });
    await c.elapse(500);
    c.workers.get('w1')?.attempts.clear();
    await c.join('w1', 'a', 10, { incarnation: 'i2' });
  },
};
const RELEASES: Record<string, Event> = {
  'is removed': (c) => c.call('removeService', { params: { id: 'holder' } }),
  'is scaled down': (c) => c.apply('holder', { ...web(), replicas: 0 }),
  'asks for another port': (c, definition) => c.apply('holder', { ...definition, ...web(9000) }),
  'is moved': async (c, definition) => {
    await c.join('w2', 'a');
    await c.apply('holder', { ...definition, ...on('w2') });
  },
};

for (const mode of ['replicated', 'global'] as const) {
  for (const [name, event] of Object.entries(KEEPS))
    t.test(`a ${mode} service keeps its port through ${name}`, async (t) => {
      const c = await openContested(mode);
      const before = idsOf(await c.get('holder'));
      await event(c, { ...web(), mode });
      const view = await c.settle('holder');
      t.strictSame(nodesOf(view), ['w1']);
      t.strictNotSame(idsOf(view), before);
      t.strictSame(idsOf(await c.get('waiter')), []);
    });
  for (const [name, event] of Object.entries(RELEASES))
    t.test(`a ${mode} service gives up its port when it ${name}`, async (t) => {
      const c = await openContested(mode);
      await event(c, { ...web(), mode });
      t.strictSame(nodesOf(await c.settle('waiter')), ['w1']);
    });

  t.test(`of two new ${mode} services, one gets the port`, async (t) => {
    const c = await ServiceCluster.open(['a']);
    const one = { command: ['x'], ...web(), mode };
    await c.call('apply', { body: { services: { a: one, b: one } } });
    await c.settle('a');
    t.strictSame(idsOf(await c.get('b')), []);
  });

  t.test(`a ${mode} service that cannot fit claims no port`, async (t) => {
    const c = await ServiceCluster.open(['a']);
    await c.apply('big', { ...web(), mode, resources: { slots: 11 } });
    await c.elapse(1500);
    t.match((await c.get('big')).blocked, /needs 11 slots/);
    t.strictSame(nodesOf(await c.deploy('small', web())), ['w1']);
  });
}

t.test('an update returns to the node of its port, although another is emptier', async (t) => {
  const c = await openContested();
  await c.deploy('other', {});
  await c.join('w2', 'a');
  await c.apply('holder', { ...web(), env: { V: '2' } });
  t.strictSame(nodesOf(await c.settle('holder')), ['w1']);
});

t.test('several replicas keep their nodes, and scaling down frees exactly one', async (t) => {
  const c = await ServiceCluster.open(['a', 'b', 'c']);
  await c.deploy('holder', { ...web(), replicas: 3 });
  await c.apply('waiter', { ...web(), mode: 'global' });
  for (const id of idsOf(await c.get('holder'))) await c.crash(id);
  await c.settle('holder');
  const update = { minHealthyTime: 0, maxSurge: 1, maxUnavailable: 1 };
  await c.apply('holder', { ...web(), env: { V: '2' }, update });
  t.strictSame(nodesOf(await c.settle('holder')), ['w1', 'w2', 'w3']);
  await c.scale('holder', 2);
  const kept = nodesOf(await c.settle('holder'));
  const freed = nodesOf(await c.until('waiter', (view) => nodesOf(view).length > 0));
  t.strictSame([...kept, ...freed].sort(), ['w1', 'w2', 'w3']);
  await c.apply('holder', { ...web(), env: { V: '3' } });
  t.strictSame(nodesOf(await c.settle('holder')), kept);
});

t.test('blocked names the holder only to a caller who may see it', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('a', { ...web(), queue: 'red' });
  await c.apply('b', { ...web(), queue: 'blue', update: { progressDeadline: 2000 } });
  const text = (name: string): string =>
    `on w1, ${name} holds the port tcp/8080: add a node, or choose another port`;
  const failed = await c.until('b', ({ rollout }) => rollout.failure !== null);
  t.equal(failed.blocked, text('service a'));
  const team = callerOf('read', ['blue']);
  const view = await c.call('getService', { params: { id: 'b' } }, team);
  t.equal(view.blocked, text('another service'));
  t.equal(view.rollout.failure?.reason, `no progress for 2s: ${text('another service')}`);
  t.notMatch(JSON.stringify(await c.call('listServices', {}, team)), /service a/);
});
