import { findWriter } from '../../../src/client/drain.js';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { callerOf, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const DB: ServiceDefinition = { volumes: [{ name: 'db' }] };
const named = (id: string) => ({ params: { id } });

const list = async (c: ServiceCluster): Promise<string[]> =>
  (await c.call('listVolumes')).volumes.map((each) => `${each.name} ${each.nodeId} ${each.state}`);
const submit = (c: ServiceCluster, id: string, ...volumes: object[]) =>
  c.call('submitTask', { body: { id, run: { type: 'handler', name: 'work' }, volumes } });
const placesOf = async (c: ServiceCluster, ...ids: string[]) => {
  await c.elapse(1000);
  return ids.map((id) => c.state.tasks.get(id as never)?.status.nodeId);
};
const adviceFor = async (c: ServiceCluster, id: string): Promise<string> =>
  (await c.call('explainTask', named(id))).unblock.join(' ');
/** Waits for longer than any timeout after which it might start elsewhere. */
async function blockedFor(c: ServiceCluster): Promise<string | null> {
  await c.elapse(20_000);
  const view = await c.get('db');
  return nodesOf(view).length === 0 ? view.blocked : null;
}

t.test('a service waits for its data, and never gets an empty volume instead', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  await c.deploy('db', DB);
  t.strictSame(nodesOf(await c.deploy('db', { ...DB, env: { A: '1' } })), ['w1'], 'an update');
  const disk = c.disks.get('w1') ?? [];
  c.kill('w1');
  t.match(await blockedFor(c), /^volume db is on node w1, which is lost/);
  await c.call('removeNode', named('w1'));
  t.match(await blockedFor(c), /^volume db is on node w1, which is gone/);
  for (const other of [[], [{ name: 'db', id: 'other' }]]) {
    c.disks.set('w1', other);
    await c.join('w1', 'a');
    t.match(await blockedFor(c), /^volume db is missing on node w1/);
    t.strictSame([c.disks.get('w1'), c.disks.get('w2')], [other, undefined]);
  }
  t.strictSame(await list(c), ['db w1 missing']);
  c.disks.set('w1', disk);
  await c.join('w1', 'a');
  t.strictSame(nodesOf(await c.settle('db')), ['w1']);
});

t.test('a volume that its worker fails to create is created elsewhere', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  c.brokenNodeId = 'w1';
  await c.apply('db', DB);
  await c.elapse(1000);
  const late = [...c.state.volumes.byName.values()];
  t.strictSame(await list(c), ['db w1 creating']);
  t.strictSame(nodesOf(await c.settle('db')), ['w2']);
  c.brokenNodeId = '';
  c.disks.set('w1', late);
  await c.join('w1', 'a');
  await c.elapse(1000);
  t.strictSame([c.disks.get('w1'), c.state.volumes.byKey.size], [[], 1], 'a late one is removed');
});

t.test('a restored cluster learns of volumes, and creates none by itself', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.sim.wait(c.sim.leader.replica.propose([{ type: 'beginTimeline' }], 1));
  await c.apply('db', DB);
  t.match(await blockedFor(c), /^volume db is unknown, and autoCreateVolumes is off/);
  c.disks.set('w2', [{ name: 'db', id: 'younger' }]);
  await c.join('w2', 'b');
  t.strictSame(nodesOf(await c.settle('db')), ['w2']);

  await submit(c, 'a', { name: 'a' });
  await submit(c, 'b', { name: 'b' });
  await c.call('createVolume', { ...named('a'), body: { nodeId: 'w2' } });
  t.strictSame(await placesOf(c, 'a', 'b'), ['w2', null]);
  await c.call('updateSettings', { body: { autoCreateVolumes: true } });
  t.strictSame(await placesOf(c, 'b'), ['w1']);
});

t.test('a second writer is refused, or waits', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  await t.rejects(c.apply('db', { ...DB, replicas: 2 }), { message: /db has one writer/ });
  await t.rejects(c.apply('db', { ...DB, mode: 'global' }), { message: /is on one node/ });
  await t.rejects(c.apply('db', { ...DB, image: 'db' }), { message: /needs a target/ });
  await t.rejects(c.apply('db', { ...DB, update: { maxSurge: 1 } }), { message: /to volume db/ });
  await c.deploy('db', DB);
  await t.rejects(c.scale('db', 2), { code: 'serviceConflict' });
  await t.rejects(c.apply('other', DB), { code: 'volumeConflict' });

  await submit(c, 'reader', { name: 'db', readOnly: true });
  await submit(c, 'writer', { name: 'db' });
  await submit(c, 'shared1', { name: 'db', shared: true });
  await submit(c, 'shared2', { name: 'db', shared: true });
  const writers = () => placesOf(c, 'writer', 'shared1', 'shared2');
  t.strictSame(await placesOf(c, 'reader'), ['w1']);
  t.strictSame(await writers(), [null, null, null]);
  t.match(await adviceFor(c, 'writer'), /^A service writes to volume db, and keeps it/);
  await c.scale('db', 0);
  t.strictSame(await writers(), ['w1', null, null]);
  await c.crash('writer', 0);
  t.strictSame(await writers(), [undefined, 'w1', 'w1']);
});

t.test('volumes are created where their writers fit, and beside their other volumes', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  const large = (name: string) => ({
    command: ['x'],
    resources: { slots: 6 },
    volumes: [{ name }],
  });
  await c.call('createVolume', { ...named('old'), body: { nodeId: 'w2' } });
  await c.call('apply', { body: { services: { a: large('a'), b: large('b') } } });
  t.strictSame([nodesOf(await c.settle('a')), nodesOf(await c.settle('b'))], [['w1'], ['w2']]);
  const read = (name: string) => ({ name, readOnly: true });
  await submit(c, 'dump', read('b'), { name: 'dumps' });
  await submit(c, 'apart', read('a'), read('b'));
  await submit(c, 'typo', read('c'));
  t.strictSame(await placesOf(c, 'dump', 'apart', 'typo'), ['w2', null, null]);
  t.match(await adviceFor(c, 'apart'), /volume a is on node w1, and volume b on node w2/);
  t.match(await adviceFor(c, 'typo'), /there is no volume c, and only a writer creates one/);
});

t.test('a drain names the instances with a volume, and leaves them', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  const before = await c.deploy('db', { replicas: 2, volumes: [{ name: 'db', shared: true }] });
  t.strictSame(nodesOf(before), ['w1', 'w1']);
  const node = await c.call('drainNode', named('w1'));
  await c.elapse(10_000);
  t.strictSame(idsOf(await c.get('db')), idsOf(before));
  const source = {
    nodes: { get: async () => node },
    services: { get: (id: string) => c.get(id) },
    async *listTasks(query: object) {
      yield* (await c.call('listTasks', { query })).tasks;
    },
  };
  t.match(await findWriter(source, node), /has volume db, and does not move from node w1/);
});

t.test('a volume moves to its copy, once nothing runs on it', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  await c.deploy('db', DB);
  const move = () => c.call('moveVolume', { ...named('db'), body: { nodeId: 'w2' } });
  await t.rejects(move(), { message: /w2 has no copy/ });
  c.disks.set('w2', c.disks.get('w1') ?? []);
  await c.join('w2', 'b');
  c.kill('w1');
  await c.elapse(10_000);
  await t.rejects(move(), { message: /still runs on it/ });
  await c.scale('db', 0);
  await c.elapse(1000);
  await move();
  await c.join('w1', 'a');
  await c.scale('db', 1);
  t.strictSame(nodesOf(await c.settle('db')), ['w2']);

  await c.call('removeService', named('db'));
  await c.elapse(1000);
  const remove = () => c.call('deleteVolume', named('db'));
  await t.rejects(remove(), { message: /node w1 has a copy/ }, 'it would be found again');
  c.disks.set('w1', []);
  await c.join('w1', 'a');
  await remove();
  t.strictSame(await list(c), []);
});

t.test('a service says that it waits for a task with its volume', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await submit(c, 'import', { name: 'db' });
  t.strictSame(await placesOf(c, 'import'), ['w1']);
  await c.apply('db', DB);
  t.match(await blockedFor(c), /volume db has another writer\. Wait until that ends, or cancel it/);
});

t.test('a volume outlives its users, and is deleted even if its node is away', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('db', DB);
  const task = {
    run: { type: 'handler', name: 'work' },
    volumes: [{ name: 'db', readOnly: true }],
  };
  await c.call('upsertSchedule', { body: { id: 'backup', every: '1h', task } });
  await c.call('triggerSchedule', { ...named('backup'), body: { runId: 'a' } });
  t.strictSame(await placesOf(c, 'backup:manual-a'), ['w1']);
  const remove = () => c.call('deleteVolume', named('db'));
  await t.rejects(remove(), { message: /schedule backup, service db/ });
  await c.call('removeService', named('db'));
  await c.call('removeSchedule', named('backup'));
  await c.elapse(1000);
  await t.rejects(remove(), { message: /remove the unfinished tasks of queue work$/ });
  await c.crash('backup:manual-a', 0);

  const [old] = c.disks.get('w1') ?? [];
  c.kill('w1');
  await c.call('removeNode', named('w1'));
  await remove();
  await c.join('w1', 'a');
  t.strictSame(await list(c), [], 'it is not found again');
  await c.deploy('db', DB);
  t.strictSame(
    c.disks.get('w1')?.map(({ id }) => id === old?.id),
    [false],
  );
});

t.test('a team has only the volumes whose names its token covers', async (t) => {
  const c = await ServiceCluster.open(['a']);
  await c.deploy('db', DB);
  const team = callerOf('execute', ['shop-*']);
  const denied = { code: 'permissionDenied', message: /volume db/ };
  const task = { queue: 'shop-a', run: { type: 'exec', argv: ['x'] }, ...DB };
  await t.rejects(c.apply('shop-db', DB, team), denied);
  await t.rejects(c.call('submitTask', { body: task }, team), denied);
  await t.rejects(c.call('upsertSchedule', { body: { id: 's', every: '1h', task } }, team), denied);
  const workflow = { id: 'w', tasks: [{ id: 'a', ...task }] };
  await t.rejects(c.call('submitWorkflow', { body: workflow }, team), denied);
  await c.call('submitWorkflow', { body: workflow });
  await t.rejects(c.call('cancelTask', { ...named('w'), body: {} }, team), denied);
  const there = { ...named('db'), body: { nodeId: 'w1' } };
  await t.rejects(c.call('createVolume', there, team), denied);
  for (const route of ['getVolume', 'moveVolume', 'deleteVolume'] as const)
    await t.rejects(c.call(route, there, team) as Promise<unknown>, { code: 'volumeNotFound' });
  await c.apply('shop-db', { volumes: [{ name: 'shop-db' }] }, team);
  await c.settle('shop-db');
  const { volumes } = await c.call('listVolumes', {}, team);
  t.strictSame(
    volumes.map(({ name }) => name),
    ['shop-db'],
  );
});

t.test('a team neither rolls back to a foreign volume, nor learns who uses its own', async (t) => {
  const c = await ServiceCluster.open(['a', 'b']);
  const team = callerOf('execute', ['shop-*']);
  await c.deploy('shop-a', DB);
  await c.deploy('shop-a', {});
  await t.rejects(c.rollback('shop-a', {}, team), {
    code: 'permissionDenied',
    message: /volume db/,
  });

  const volumes = [{ name: 'shop-db' }];
  await c.deploy('hidden', { volumes });
  const run = { type: 'handler', name: 'hidden' };
  const task = { run, volumes: [{ name: 'shop-db', readOnly: true }] };
  await c.call('upsertSchedule', { body: { id: 'hidden', every: '1h', task } });
  const { usedBy } = await c.call('getVolume', named('shop-db'), team);
  t.strictSame(usedBy, ['the work of another team']);
  await t.rejects(c.call('deleteVolume', named('shop-db'), team), {
    message: /first remove the work of another team$/,
  });
  c.disks.set('w3', [{ name: 'shop-db', id: 'copy' }]);
  await c.join('w3', 'c');
  await t.rejects(c.call('moveVolume', { ...named('shop-db'), body: { nodeId: 'w3' } }, team), {
    message: /: the work of another team still runs on it/,
  });
});

t.test('a cluster takes the volumes of its origin and unmarked ones, and no others', async (t) => {
  const c = await ServiceCluster.open([]);
  for (const restoredFrom of ['first', 'second'])
    await c.sim.wait(c.sim.leader.replica.propose([{ type: 'beginTimeline', restoredFrom }], 1));
  const volumes = [
    { name: 'db', id: '1', cluster: 'other' },
    { name: 'marked', id: '2', cluster: 'first' },
    { name: 'plain', id: '3' },
  ];
  await c.join('w1', 'a', 10, { volumes });
  t.strictSame(await list(c), ['marked w1 ready', 'plain w1 ready']);
  await c.call('updateSettings', { body: { autoCreateVolumes: true } });
  await c.apply('db', DB);
  t.match(await blockedFor(c), /volume db on node w1 belongs to another cluster/);
});

t.test('new work cannot write to the mount of a service, and stored work stays', async (t) => {
  const c = await ServiceCluster.open(['a']);
  const mountAt = (source: string, more = {}) => ({
    image: 'db',
    mounts: [{ source, target: '/data', ...more }],
  });
  const toTask = (source: string, more = {}) => ({
    run: { type: 'container', ...mountAt(source, more) },
  });
  const [db, task] = [mountAt('/srv/db'), toTask('/srv/db')];
  const apply = (body: object) => c.call('apply', { body, query: { source: '/a.yaml' } });
  const schedule = (id: string, more: object) =>
    c.call('upsertSchedule', { body: { id, every: '1h', ...more } });
  const refusal = { code: 'volumeConflict', message: /writes to \/srv\/db too/ };
  const file = { services: { db }, schedules: { old: { every: '1h', task } } };
  await t.rejects(apply(file), refusal);
  await c.deploy('db', db);
  for (const source of ['/srv', '/srv/db/', '/srv/db/wal'])
    await t.rejects(c.call('submitTask', { body: toTask(source) }), refusal);
  const workflow = { tasks: [{ id: 'a', ...task }] };
  await t.rejects(c.call('submitWorkflow', { body: workflow }), refusal);
  for (const more of [{ task }, { workflow }, { task: { ...task, array: { from: 1, to: 2 } } }])
    await t.rejects(schedule('new', more), refusal);
  for (const body of [
    toTask('/srv/db2'),
    toTask('/srv', { readOnly: true }),
    toTask('/srv', { shared: true }),
  ])
    await c.call('submitTask', { body });
  await c.call('submitTask', { body: { ...task, queue: 'own' } }, callerOf('execute', ['own']));

  // A backup of 0.3.0 can have the same state.
  await c.scale('db', 0);
  await apply({ schedules: file.schedules });
  await schedule('flow', { workflow });
  await c.scale('db', 1);
  await apply(file);
  await schedule('flow', { workflow, every: '2h' });
  await c.call('triggerSchedule', { params: { id: 'old' }, body: {} });
  await t.rejects(c.apply('second', db), refusal);
});
