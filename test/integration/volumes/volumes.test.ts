/**
 * Where volumes are created, who may write to them, and how they are moved and deleted.
 * `cluster.disks` holds the volumes that each fake worker reports when it joins.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `deploy` applies a service and waits for its
 * rollout. `join(node, zone, slots)` registers a worker, or registers it again. `kill` makes a
 * worker fall silent. `callerOf(role, queues)` is a caller whose token is limited to those queues.
 */
import { waitUntilDrained } from '../../../src/client/drain-node.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import t from '../../support/exact-tap.ts';
import {
  callerOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const DB: ServiceDefinition = { volumes: [{ name: 'db' }] };
const named = (id: string) => ({ params: { id } });

const listVolumes = async (cluster: ServiceCluster): Promise<string[]> =>
  (await cluster.call('listVolumes')).volumes.map(
    (each) => `${each.name} ${each.nodeId} ${each.state}`,
  );

const submit = (cluster: ServiceCluster, id: string, ...volumes: object[]) =>
  cluster.call('submitTask', { body: { id, run: { type: 'handler', name: 'work' }, volumes } });

/**
 * Waits a second, and returns the node of each task: null while the task is pending, and undefined
 * once it has finished.
 */
const placesOf = async (cluster: ServiceCluster, ...ids: string[]) => {
  await cluster.elapse(1000);
  return ids.map((id) => cluster.state.tasks.get(id as never)?.status.nodeId);
};

const adviceFor = async (cluster: ServiceCluster, id: string): Promise<string> =>
  (await cluster.call('explainTask', named(id))).unblock.join(' ');

/**
 * Waits for longer than any timeout after which db might start elsewhere. Returns why the service
 * is blocked, or null if it runs.
 */
async function waitForBlockedReason(cluster: ServiceCluster): Promise<string | null> {
  await cluster.elapse(20_000);
  const view = await cluster.get('db');
  return nodesOf(view).length === 0 ? view.blocked : null;
}

t.test('a service waits for its data, and never gets an empty volume instead', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  await cluster.deploy('db', DB);
  t.strictSame(
    nodesOf(await cluster.deploy('db', { ...DB, env: { A: '1' } })),
    ['w1'],
    'an update',
  );

  const disk = cluster.disks.get('w1') ?? [];
  cluster.kill('w1');
  t.match(await waitForBlockedReason(cluster), /^volume db is on node w1, which is lost/);

  await cluster.call('removeNode', named('w1'));
  t.match(await waitForBlockedReason(cluster), /^volume db is on node w1, which is gone/);

  // w1 returns with an empty disk, and then with another volume of the same name.
  for (const other of [[], [{ name: 'db', id: 'other' }]]) {
    cluster.disks.set('w1', other);
    await cluster.join('w1', 'a');
    t.match(await waitForBlockedReason(cluster), /^volume db is missing on node w1/);
    t.strictSame([cluster.disks.get('w1'), cluster.disks.get('w2')], [other, undefined]);
  }
  t.strictSame(await listVolumes(cluster), ['db w1 missing']);

  cluster.disks.set('w1', disk);
  await cluster.join('w1', 'a');
  t.strictSame(nodesOf(await cluster.settle('db')), ['w1']);
});

t.test('a volume that its worker fails to create is created elsewhere', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  cluster.brokenNodeId = 'w1';
  await cluster.apply('db', DB);
  await cluster.elapse(1000);
  const lateVolumes = [...cluster.state.volumes.byName.values()];
  t.strictSame(await listVolumes(cluster), ['db w1 creating']);
  t.strictSame(nodesOf(await cluster.settle('db')), ['w2']);

  cluster.brokenNodeId = '';
  cluster.disks.set('w1', lateVolumes);
  await cluster.join('w1', 'a');
  await cluster.elapse(1000);
  t.strictSame(
    [cluster.disks.get('w1'), cluster.state.volumes.byKey.size],
    [[], 1],
    'a volume that was created too late is removed',
  );
});

t.test('a restored cluster learns of volumes, and creates none by itself', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  // This command marks the cluster as restored from a backup.
  await cluster.sim.wait(cluster.sim.leader.replica.propose([{ type: 'beginTimeline' }], 1));
  await cluster.apply('db', DB);
  t.match(
    await waitForBlockedReason(cluster),
    /^volume db is unknown, and autoCreateVolumes is off/,
  );

  cluster.disks.set('w2', [{ name: 'db', id: 'younger' }]);
  await cluster.join('w2', 'b');
  t.strictSame(nodesOf(await cluster.settle('db')), ['w2']);

  await submit(cluster, 'a', { name: 'a' });
  await submit(cluster, 'b', { name: 'b' });
  await cluster.call('createVolume', { ...named('a'), body: { nodeId: 'w2' } });
  t.strictSame(await placesOf(cluster, 'a', 'b'), ['w2', null]);

  await cluster.call('updateSettings', { body: { autoCreateVolumes: true } });
  t.strictSame(await placesOf(cluster, 'b'), ['w1']);
});

t.test('a second writer is refused, or waits', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  await t.rejects(cluster.apply('db', { ...DB, replicas: 2 }), { message: /db has one writer/ });
  await t.rejects(cluster.apply('db', { ...DB, mode: 'global' }), { message: /is on one node/ });
  await t.rejects(cluster.apply('db', { ...DB, image: 'db' }), { message: /needs a target/ });
  await t.rejects(cluster.apply('db', { ...DB, update: { maxSurge: 1 } }), {
    message: /to volume db/,
  });

  await cluster.deploy('db', DB);
  await t.rejects(cluster.scale('db', 2), { code: 'serviceConflict' });
  await t.rejects(cluster.apply('other', DB), { code: 'volumeConflict' });

  await submit(cluster, 'reader', { name: 'db', readOnly: true });
  await submit(cluster, 'writer', { name: 'db' });
  await submit(cluster, 'shared1', { name: 'db', shared: true });
  await submit(cluster, 'shared2', { name: 'db', shared: true });

  const writers = () => placesOf(cluster, 'writer', 'shared1', 'shared2');
  t.strictSame(await placesOf(cluster, 'reader'), ['w1']);
  t.strictSame(await writers(), [null, null, null]);
  t.match(await adviceFor(cluster, 'writer'), /^A service writes to volume db, and keeps it/);

  await cluster.scale('db', 0);
  t.strictSame(await writers(), ['w1', null, null]);

  await cluster.succeed('writer');
  t.strictSame(await writers(), [undefined, 'w1', 'w1']);
});

t.test('volumes are created where their writers fit, and beside their other volumes', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  // A worker has ten slots, so two such services need two nodes.
  const large = (name: string) => ({
    command: ['x'],
    resources: { slots: 6 },
    volumes: [{ name }],
  });

  await cluster.call('createVolume', { ...named('old'), body: { nodeId: 'w2' } });
  await cluster.call('apply', { body: { services: { a: large('a'), b: large('b') } } });
  t.strictSame(
    [nodesOf(await cluster.settle('a')), nodesOf(await cluster.settle('b'))],
    [['w1'], ['w2']],
  );

  const read = (name: string) => ({ name, readOnly: true });
  await submit(cluster, 'dump', read('b'), { name: 'dumps' });
  await submit(cluster, 'apart', read('a'), read('b'));
  await submit(cluster, 'typo', read('c'));

  t.strictSame(await placesOf(cluster, 'dump', 'apart', 'typo'), ['w2', null, null]);
  t.match(await adviceFor(cluster, 'apart'), /volume a is on node w1, and volume b on node w2/);
  t.match(await adviceFor(cluster, 'typo'), /there is no volume c, and only a writer creates one/);
});

t.test('a drain names the instances with a volume, and leaves them', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const before = await cluster.deploy('db', {
    replicas: 2,
    volumes: [{ name: 'db', shared: true }],
  });
  t.strictSame(nodesOf(before), ['w1', 'w1']);

  const node = await cluster.call('drainNode', named('w1'));
  await cluster.elapse(10_000);
  t.strictSame(idsOf(await cluster.get('db')), idsOf(before));

  const source = {
    nodes: { get: (id: string) => cluster.call('getNode', named(id)) },
    async *listTasks(query: object) {
      yield* (await cluster.call('listTasks', { query })).tasks;
    },
  };
  await t.rejects(waitUntilDrained(source, systemClock, await source.nodes.get(node.id), {}), {
    code: 'drainIncomplete',
    message: /service db cannot move, because its data \(volume db\) is on this node/,
  });
});

t.test('a volume moves to its copy, once nothing runs on it', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  await cluster.deploy('db', DB);
  const move = () => cluster.call('moveVolume', { ...named('db'), body: { nodeId: 'w2' } });
  await t.rejects(move(), { message: /w2 has no copy/ });

  cluster.disks.set('w2', cluster.disks.get('w1') ?? []);
  await cluster.join('w2', 'b');
  cluster.kill('w1');
  await cluster.elapse(10_000);
  await t.rejects(move(), { message: /still runs on it/ });

  await cluster.scale('db', 0);
  await cluster.elapse(1000);
  await move();
  await cluster.join('w1', 'a');
  await cluster.scale('db', 1);
  t.strictSame(nodesOf(await cluster.settle('db')), ['w2']);

  await cluster.call('removeService', named('db'));
  await cluster.elapse(1000);
  const remove = () => cluster.call('deleteVolume', named('db'));
  await t.rejects(remove(), { message: /node w1 has a copy/ }, 'it would be found again');

  cluster.disks.set('w1', []);
  await cluster.join('w1', 'a');
  await remove();
  t.strictSame(await listVolumes(cluster), []);
});

t.test('a service says that it waits for a task with its volume', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await submit(cluster, 'import', { name: 'db' });
  t.strictSame(await placesOf(cluster, 'import'), ['w1']);

  await cluster.apply('db', DB);
  t.match(
    await waitForBlockedReason(cluster),
    /volume db has another writer\. Wait until that ends, or cancel it/,
  );
});

t.test('a volume outlives its users, and is deleted even if its node is away', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', DB);
  const task = {
    run: { type: 'handler', name: 'work' },
    volumes: [{ name: 'db', readOnly: true }],
  };
  await cluster.call('upsertSchedule', { body: { id: 'backup', every: '1h', task } });
  await cluster.call('triggerSchedule', { ...named('backup'), body: { runId: 'a' } });
  t.strictSame(await placesOf(cluster, 'backup:manual-a'), ['w1']);

  const remove = () => cluster.call('deleteVolume', named('db'));
  await t.rejects(remove(), { message: /schedule backup, service db/ });

  await cluster.call('removeService', named('db'));
  await cluster.call('removeSchedule', named('backup'));
  await cluster.elapse(1000);
  await t.rejects(remove(), { message: /remove the unfinished tasks of queue work$/ });
  await cluster.succeed('backup:manual-a');

  const [old] = cluster.disks.get('w1') ?? [];
  cluster.kill('w1');
  await cluster.call('removeNode', named('w1'));
  await remove();
  await cluster.join('w1', 'a');
  t.strictSame(await listVolumes(cluster), [], 'it is not found again');

  // A new service gets a new volume, and the old volume is gone from the disk.
  await cluster.deploy('db', DB);
  t.strictSame(
    cluster.disks.get('w1')?.map(({ id }) => id === old?.id),
    [false],
  );
});

t.test('a team has only the volumes whose names its token covers', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', DB);
  const team = callerOf('execute', ['shop-*']);
  const denied = { code: 'permissionDenied', message: /volume db/ };
  const task = { queue: 'shop-a', run: { type: 'exec', argv: ['x'] }, ...DB };

  await t.rejects(cluster.apply('shop-db', DB, team), denied);
  await t.rejects(cluster.call('submitTask', { body: task }, team), denied);
  await t.rejects(
    cluster.call('upsertSchedule', { body: { id: 's', every: '1h', task } }, team),
    denied,
  );

  const workflow = { id: 'w', tasks: [{ id: 'a', ...task }] };
  await t.rejects(cluster.call('submitWorkflow', { body: workflow }, team), denied);
  await cluster.call('submitWorkflow', { body: workflow });
  await t.rejects(cluster.call('cancelTask', { ...named('w'), body: {} }, team), denied);

  const onW1 = { ...named('db'), body: { nodeId: 'w1' } };
  await t.rejects(cluster.call('createVolume', onW1, team), denied);
  for (const route of ['getVolume', 'moveVolume', 'deleteVolume'] as const)
    await t.rejects(cluster.call(route, onW1, team) as Promise<unknown>, {
      code: 'volumeNotFound',
    });

  await cluster.apply('shop-db', { volumes: [{ name: 'shop-db' }] }, team);
  await cluster.settle('shop-db');
  const { volumes } = await cluster.call('listVolumes', {}, team);
  t.strictSame(
    volumes.map(({ name }) => name),
    ['shop-db'],
  );
});

t.test('a team neither rolls back to a foreign volume, nor learns who uses its own', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const team = callerOf('execute', ['shop-*']);
  await cluster.deploy('shop-a', DB);
  await cluster.deploy('shop-a', {});
  await t.rejects(cluster.rollback('shop-a', {}, team), {
    code: 'permissionDenied',
    message: /volume db/,
  });

  const volumes = [{ name: 'shop-db' }];
  await cluster.deploy('hidden', { volumes });
  const run = { type: 'handler', name: 'hidden' };
  const task = { run, volumes: [{ name: 'shop-db', readOnly: true }] };
  await cluster.call('upsertSchedule', { body: { id: 'hidden', every: '1h', task } });

  const { usedBy } = await cluster.call('getVolume', named('shop-db'), team);
  t.strictSame(usedBy, ['the work of another team']);
  await t.rejects(cluster.call('deleteVolume', named('shop-db'), team), {
    message: /first remove the work of another team$/,
  });

  cluster.disks.set('w3', [{ name: 'shop-db', id: 'copy' }]);
  await cluster.join('w3', 'c');
  await t.rejects(
    cluster.call('moveVolume', { ...named('shop-db'), body: { nodeId: 'w3' } }, team),
    {
      message: /: the work of another team still runs on it/,
    },
  );
});

t.test('a cluster takes the volumes of its origin and unmarked ones, and no others', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  // The cluster has been restored twice. Its origin is the first cluster of that chain.
  for (const restoredFrom of ['first', 'second'])
    await cluster.sim.wait(
      cluster.sim.leader.replica.propose([{ type: 'beginTimeline', restoredFrom }], 1),
    );

  const volumes = [
    { name: 'db', id: '1', cluster: 'other' },
    { name: 'marked', id: '2', cluster: 'first' },
    { name: 'plain', id: '3' },
  ];
  await cluster.joinWith('w1', { volumes });
  t.strictSame(await listVolumes(cluster), ['marked w1 ready', 'plain w1 ready']);

  await cluster.call('updateSettings', { body: { autoCreateVolumes: true } });
  await cluster.apply('db', DB);
  t.match(await waitForBlockedReason(cluster), /volume db on node w1 belongs to another cluster/);
});

t.test('new work cannot write to the mount of a service, and stored work stays', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const mountAt = (source: string, more = {}) => ({
    image: 'db',
    mounts: [{ source, target: '/data', ...more }],
  });
  const toTask = (source: string, more = {}) => ({
    run: { type: 'container', ...mountAt(source, more) },
  });
  const [db, task] = [mountAt('/srv/db'), toTask('/srv/db')];
  const apply = (body: object) => cluster.call('apply', { body, query: { source: '/a.yaml' } });
  const schedule = (id: string, more: object) =>
    cluster.call('upsertSchedule', { body: { id, every: '1h', ...more } });
  const refusal = { code: 'volumeConflict', message: /writes to \/srv\/db too/ };
  const file = { services: { db }, schedules: { old: { every: '1h', task } } };

  await t.rejects(apply(file), refusal);

  await cluster.deploy('db', db);
  for (const source of ['/srv', '/srv/db/', '/srv/db/wal'])
    await t.rejects(cluster.call('submitTask', { body: toTask(source) }), refusal);
  const workflow = { tasks: [{ id: 'a', ...task }] };
  await t.rejects(cluster.call('submitWorkflow', { body: workflow }), refusal);
  for (const more of [{ task }, { workflow }, { task: { ...task, array: { from: 1, to: 2 } } }])
    await t.rejects(schedule('new', more), refusal);

  // Another directory, a reader and a shared mount are accepted.
  for (const body of [
    toTask('/srv/db2'),
    toTask('/srv', { readOnly: true }),
    toTask('/srv', { shared: true }),
  ])
    await cluster.call('submitTask', { body });
  // So is the task of a team that may not see the service.
  await cluster.call(
    'submitTask',
    { body: { ...task, queue: 'own' } },
    callerOf('execute', ['own']),
  );

  // Store conflicting schedules while the service has no replica. They must keep working.
  await cluster.scale('db', 0);
  await apply({ schedules: file.schedules });
  await schedule('flow', { workflow });
  await cluster.scale('db', 1);
  await apply(file);
  await schedule('flow', { workflow, every: '2h' });
  await cluster.call('triggerSchedule', { params: { id: 'old' }, body: {} });
  await t.rejects(cluster.apply('second', db), refusal);
});
