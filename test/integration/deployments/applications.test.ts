/**
 * An application is a file with a name. It owns its services, schedules and volumes, whose ids
 * begin with that name. These tests cover ownership, adoption and pruning.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until a service is ready. The second argument of `apply` holds the flags of `quorate
 * apply`, and `source` is the file's path.
 */
import { stateBytes } from '../../../src/cluster/state/usage.ts';
import type { ApplyResult } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { callerOf, idsOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const base = { command: ['serve'], update: { minHealthyTime: 100 } };
const db = { ...base, volumes: [{ name: 'data' }], ports: [{ name: 'sql', static: 5432 }] };
const web = { ...base, dependsOn: ['db'], env: { DB: '${services.db.sql}' } };
const task = { run: { type: 'exec', argv: ['dump'] }, volumes: [{ name: 'data', readOnly: true }] };
const FILE = { services: { db, web }, schedules: { dump: { every: '1h', task } } };
const SHOP = { name: 'shop', ...FILE };
const CONFLICT = { code: 'ownerConflict' };

const summarize = ({ changes }: ApplyResult) =>
  changes.map(({ action, kind, id }) => `${action} ${kind} ${id}`);

/** Two workers. `apply` returns one line for each change, such as `create service shop.db`. */
async function open() {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const apply = async (body: object, query = {}, context = {}) =>
    summarize(await cluster.call('apply', { body, query }, context));
  const volumes = async () =>
    (await cluster.call('listVolumes')).volumes.map(
      (volume) => `${volume.name} of ${volume.application}`,
    );
  const attempts = () => cluster.listAssignments();
  return { cluster, apply, volumes, attempts };
}

t.test('two applications can use the same names, and share nothing', async (t) => {
  const { cluster, apply, volumes, attempts } = await open();
  const addresses = new Set<unknown>();
  for (const name of ['shop', 'blog']) {
    t.same(await apply({ ...FILE, name }), [
      `create service ${name}.db`,
      `create service ${name}.web`,
      `create schedule ${name}.dump`,
      `create volume ${name}.data`,
    ]);

    const view = await cluster.settle(`${name}.web`);
    t.same([view.application, view.definition.dependsOn], [name, [`${name}.db`]]);
    const assignment = attempts().find(({ taskId }) => taskId === idsOf(view)[0]);
    t.equal(assignment?.application, name);
    addresses.add(assignment?.config?.references?.['services.db.sql']);
  }

  t.equal(addresses.size, 2);
  t.same(await volumes(), ['blog.data of blog', 'shop.data of shop']);

  t.same(await apply(SHOP), [
    'none service shop.db',
    'none service shop.web',
    'none schedule shop.dump',
  ]);
  t.same(Object.keys((await cluster.call('getTraefikConfig')).http?.services ?? {}), [
    'blog.db',
    'shop.db',
  ]);
});

t.test('a short name stays within its application, and a full name can form a cycle', async (t) => {
  const { cluster, apply } = await open();
  await apply(SHOP);
  await cluster.settle('shop.web');

  await cluster.apply('db', {});
  await t.rejects(apply({ name: 'wiki', services: { web: { ...base, dependsOn: ['db'] } } }), {
    message: /there is no service db in application wiki/,
  });

  await apply({ name: 'wiki', services: { web: { ...base, dependsOn: ['shop.web'] } } });
  await t.rejects(apply({ name: 'shop', services: { db: { ...db, dependsOn: ['wiki.web'] } } }), {
    message: /shop.db -> wiki.web -> shop.web -> shop.db is a cycle/,
  });
});

t.test(
  'migrations and scheduled runs belong to the application, submitted tasks do not',
  async (t) => {
    const { cluster, apply, attempts } = await open();
    const { run } = task;
    const workflow = { tasks: [{ id: 'a', run, array: { from: 0, to: 0 } }] };
    await apply({
      name: 'shop',
      schedules: { one: { every: '1h', task: { run } }, many: { every: '1h', workflow } },
    });
    await apply({
      name: 'shop',
      services: { api: { ...base, beforeRollout: { command: ['migrate'] } } },
    });

    for (const id of ['shop.one', 'shop.many'])
      await cluster.call('triggerSchedule', { params: { id }, body: {} });
    await cluster.call('submitTask', { body: { id: 'shop.x', queue: 'shop.api', run } });
    await cluster.until('shop.api', () => attempts().length === 4);

    t.same(
      attempts()
        .map(({ taskId, application }) => `${taskId.split(':')[0]} ${application}`)
        .sort(),
      ['shop.api shop', 'shop.many shop', 'shop.one shop', 'shop.x undefined'],
    );
  },
);

t.test('a file without a name cannot touch what an application owns', async (t) => {
  const { cluster, apply } = await open();
  await apply(SHOP);

  const reader = { ...base, volumes: [{ name: 'shop.data', readOnly: true }] };
  await t.rejects(apply({ services: { reader } }), CONFLICT, 'before the volume exists');
  await cluster.settle('shop.db');
  await t.rejects(apply({ services: { reader } }, { replace: 'true' }), CONFLICT);

  const dump = { every: '2h', task: { run: task.run } };
  await t.rejects(apply({ schedules: { 'shop.dump': dump } }), CONFLICT);
  await t.rejects(cluster.call('upsertSchedule', { body: { id: 'shop.dump', ...dump } }), CONFLICT);

  await t.rejects(apply(FILE, { prune: 'true' }), { message: /only an application can prune/ });
});

t.test('an application adopts only when asked, and then nothing moves', async (t) => {
  const { cluster, apply, volumes } = await open();
  await apply(FILE, { source: '/shop.yaml' });
  await cluster.settle('web');
  const getInstancesAndDisks = async () => [idsOf(await cluster.settle('db')), [...cluster.disks]];
  const before = await getInstancesAndDisks();

  await t.rejects(apply(SHOP), { ...CONFLICT, message: /--adopt, or create shop.db beside it/ });
  await t.rejects(apply(SHOP, { adopt: 'true', source: '/blog.yaml' }), { message: /--replace/ });

  t.same(await apply(SHOP, { adopt: 'true', source: '/shop.yaml' }), [
    'update service db',
    'update service web',
    'update schedule dump',
    'update volume data',
  ]);
  t.same(await apply(SHOP), ['none service db', 'none service web', 'none schedule dump']);
  t.same(await getInstancesAndDisks(), before);
  t.same(await volumes(), ['data of shop']);

  // Neither the old file nor another application can take the adopted services back.
  await t.rejects(apply(FILE, { source: '/shop.yaml' }), CONFLICT);
  t.equal((await apply({ ...FILE, name: 'blog' }, { adopt: 'true' }))[0], 'create service blog.db');

  // Remove all services, and create them again.
  await apply({ name: 'shop' }, { prune: 'true' });
  await cluster.until('blog.db', () => !cluster.state.services.byId.has('db'));
  await apply(SHOP);
  t.match(
    (await cluster.get('shop.db')).definition.volumes,
    [{ name: 'data' }],
    'it finds its data again',
  );
});

t.test('a rollback keeps the owner', async (t) => {
  const { cluster, apply } = await open();
  await cluster.deploy('api', {});

  await apply(
    { name: 'shop', services: { api: { ...base, command: ['crash'] } } },
    { adopt: 'true' },
  );
  const view = await cluster.until('api', ({ rollout }) => rollout.state === 'rolledBack');
  t.match(view, { application: 'shop', version: 1 });
});

t.test('an application takes over only the existing volume that has its prefix', async (t) => {
  const { cluster, apply } = await open();
  for (const id of ['data', 'shop.data'])
    await cluster.call('createVolume', { params: { id }, body: { nodeId: 'w2' } });

  await t.rejects(apply(SHOP), { ...CONFLICT, message: /volume data: it exists outside/ });
  t.equal((await apply(SHOP, { adopt: 'false' })).at(-1), 'update volume shop.data');
});

t.test('another file needs a flag to change a service with a volume', async (t) => {
  const { apply } = await open();
  const other = { ...db, command: ['other'] };
  await apply(FILE);

  await t.rejects(apply({ services: { db: other, blog: base } }), CONFLICT);
  await t.rejects(apply({ services: { db: { ...db, volumes: [{ name: 'blog' }] } } }), CONFLICT);
  await t.rejects(apply({ services: { db: other, web } }), CONFLICT, 'even with the same names');

  // Scaling needs no flag. After a `replace`, the service belongs to that source.
  await apply({ services: { db: { ...db, replicas: 0 }, web: base } });
  await apply({ services: { db: other, web } }, { source: '/a.yaml', replace: 'true' });
  for (const query of [{}, { source: '/b.yaml' }, { source: '/b.yaml', dryRun: 'true' }])
    await t.rejects(apply(FILE, query), {
      ...CONFLICT,
      message: /and \/a.yaml has applied it/,
    });

  await apply(FILE, { source: '/b.yaml', replace: 'true' });
  t.same(await apply({ services: { db: other } }, { source: '/b.yaml' }), [
    'update service db',
    'create volume data',
  ]);
});

t.test('what has left the file is listed, and pruned except for volumes', async (t) => {
  const { cluster, apply, volumes } = await open();
  await apply(SHOP);
  await cluster.settle('shop.web');

  const prune = { prune: 'true' };
  await t.rejects(apply({ name: 'shop', services: { web } }, prune), {
    message: /no (other )?service db/,
  });

  const withoutDb = { name: 'shop', services: { web: base } };
  const expectedChanges = (verb: string) => [
    `${verb} service shop.db`,
    `${verb} schedule shop.dump`,
    'keep volume shop.data',
  ];
  // The first change is that of web. Without a real, permitted prune, db stays.
  t.same((await apply(withoutDb)).slice(1), expectedChanges('keep'));
  t.same(
    (await apply(withoutDb, { ...prune, dryRun: 'true' })).slice(1),
    expectedChanges('remove'),
  );
  await t.rejects(apply({ name: 'shop' }, prune, callerOf('submit')), { code: 'permissionDenied' });
  t.equal((await cluster.get('shop.db')).state, 'ready');

  // A renamed service gets the volume only if the old service is pruned.
  const renamed = { name: 'shop', services: { web: base, postgres: db } };
  await t.rejects(apply(renamed), { code: 'volumeConflict' });
  const { changes } = await cluster.call('apply', { body: renamed, query: prune });
  t.equal(changes[1]?.fit?.fits, true);
  await cluster.settle('shop.postgres');
  t.same([...cluster.state.services.byId.keys()].sort(), ['shop.postgres', 'shop.web']);
  t.same([[...cluster.state.schedules.values()], await volumes()], [[], ['shop.data of shop']]);
});

t.test('a team cannot adopt or change what belongs to another team', async (t) => {
  const { apply } = await open();
  const [shop, blog] = [callerOf('execute', ['shop.*']), callerOf('execute', ['blog.*'])];
  const denied = { code: 'permissionDenied', message: /application shop/ };
  await apply(FILE);
  const own = { name: 'shop', services: { db } };

  t.same(await apply(own, { adopt: 'true' }, shop), [
    'create service shop.db',
    'create volume shop.data',
  ]);

  const guest = { name: 'shop', services: { guest: { ...base, queue: 'blog.guest' } } };
  await t.rejects(apply(guest, {}, blog), denied);
  await t.rejects(apply({ name: 'shop' }, { dryRun: 'true' }, blog), denied);

  await apply(guest);
  await t.rejects(apply(own, {}, shop), denied, 'it could reach the service of another team');
});

/** Sends an application with the services s0, s1, ... No time passes, so calls can overlap. */
function sendFile({ sim }: ServiceCluster, name: string, ...commands: string[]) {
  const services = commands.map((command, index) => [
    `s${index}`,
    { command: [command], replicas: 0 },
  ]);
  return sim.call(sim.leader, 'apply', { body: { name, services: Object.fromEntries(services) } });
}

t.test('of two versions of a file at once, the later one is stored whole', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.sim.wait(sendFile(cluster, 'mixed', 'a', 'a'));

  await cluster.sim.wait(
    Promise.all([sendFile(cluster, 'mixed', 'b', 'a'), sendFile(cluster, 'mixed', 'a', 'b')]),
  );
  const stored = [await cluster.get('mixed.s0'), await cluster.get('mixed.s1')].map(
    (view) => view.definition.command,
  );
  t.same(stored, [['a'], ['b']]);
});

t.test('of two files at once, each is stored whole or not at all', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);

  // As the size limit grows, there is room for no file, one file or both, of three services each.
  const createdCounts = new Set<number>();
  for (let roomBytes = 5000; roomBytes <= 45_000; roomBytes += 5000) {
    const count = cluster.state.services.byId.size;
    const limit = stateBytes(cluster.state) + roomBytes;
    cluster.state.settings = { ...cluster.state.settings, maxStateBytes: limit };
    await cluster.sim.wait(
      Promise.allSettled(
        ['x', 'y'].map((name) => sendFile(cluster, name + roomBytes, 'a', 'b', 'c')),
      ),
    );
    createdCounts.add(cluster.state.services.byId.size - count);
    t.ok(stateBytes(cluster.state) <= limit);
  }
  t.same([...createdCounts], [0, 3, 6]);
});

t.test('updates cannot grow the state without bounds', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const limit = 1 << 20;
  cluster.state.settings = { ...cluster.state.settings, maxStateBytes: limit };
  const update = async () => {
    for (const letter of 'abcdefgh')
      await cluster.apply('a', {
        replicas: 0,
        files: [{ target: 'f', content: letter.repeat(100_000) }],
      });
  };

  await t.rejects(update(), { code: 'stateFull' });
  // An update may exceed the limit by a small reserve.
  t.ok(stateBytes(cluster.state) <= 1.05 * limit);
});

t.test('on one node, two writers of a mount must share it', async (t) => {
  const { apply } = await open();
  const file = (shared: boolean) => {
    const service = { image: 'a', mounts: [{ source: '/srv/media', target: '/media', shared }] };
    return { name: 'shop', singleNode: true, services: { web: service, jobs: service } };
  };

  await t.rejects(apply(file(false)), { message: /jobs.mounts: service shop.web writes to/ });
  await apply(file(true));
});

t.test('on one node, a container without ports stops before its replacement starts', async (t) => {
  const { cluster, apply } = await open();
  const image = 'a';
  const services = {
    private: { image },
    listed: { image, ports: ['http'] },
    surging: { image, update: { maxSurge: 1 } },
    available: { image, update: { maxUnavailable: 0 } },
    program: base,
  };

  await apply({ name: 'shop', singleNode: true, services });
  const stopping = [...cluster.state.services.byId.values()].filter(
    ({ update }) => !update.maxSurge,
  );
  t.same(
    stopping.map(({ id }) => id),
    ['shop.private'],
  );
});
