/**
 * Host names across nodes, references such as `${services.db.sql}` that follow a service when it
 * moves, and update groups. A "user" is a service with such a reference. The image `slow` never
 * becomes healthy, and the image `crash` exits at once.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `open` starts
 * a worker in each given zone, and a worker's address is its name. `settle` waits until a service
 * is ready.
 */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

type Services = Record<string, ServiceDefinition>;

const DB = { ports: [{ name: 'sql', static: 5432 }] };
const USER = { env: { DB: '${services.db.sql}' } };

const onNode = (id: string): ServiceDefinition => ({
  constraints: [{ label: 'node.id', operator: 'in', values: [id] }],
});

function apply(cluster: ServiceCluster, given: Services, name = 'shop') {
  const common = { image: 'serve', update: { minHealthyTime: 1000, progressDeadline: 5000 } };
  const services = Object.entries(given).map(([id, definition]) => [
    id,
    { ...common, ...definition },
  ]);
  return cluster.call('apply', { body: { name, services: Object.fromEntries(services) } });
}

async function deploy(cluster: ServiceCluster, services: Services): Promise<void> {
  await apply(cluster, services);
  for (const id of Object.keys(services)) await cluster.settle(`shop.${id}`);
}

/** The values that the running instances of a service have been given for their references. */
const referencesOf = (cluster: ServiceCluster, id: string): string[] =>
  cluster
    .listAssignments()
    .filter(({ instance }) => instance?.service === id)
    .flatMap(({ config }) => Object.values(config?.references ?? {}));

/**
 * Lets time pass, and returns the services that were being replaced, in order. Services that were
 * being replaced at the same moment form one entry, such as `a,b`.
 */
async function listChanging(
  cluster: ServiceCluster,
  names: string[],
  ms: number,
): Promise<string[]> {
  const seen = new Set<string>();
  for (const end = cluster.nowMs + ms; cluster.nowMs < end; await cluster.elapse(100)) {
    const changing: string[] = [];
    for (const name of names) {
      const { instances, counts } = await cluster.get(`shop.${name}`);
      if (instances.length !== 1 || counts.available !== 1) changing.push(name);
    }
    if (changing.length > 0) seen.add(changing.join());
  }

  return [...seen];
}

t.test('a host name is known before its service starts, and follows the service', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b', 'c']);
  const others = {
    many: { replicas: 2, ports: [{ name: 'http', static: 8080 }] },
    dynamic: { ports: ['http'] },
    late: { image: 'slow', ...onNode('w1') },
  };

  await apply(cluster, { db: { ...DB, ...onNode('w2'), dependsOn: ['late'] }, ...others });
  await apply(cluster, { web: onNode('w1') }, 'blog');
  await cluster.elapse(2000);

  // `cluster.hosts` has the names that each worker was sent. Only db gets a name, because it has
  // one replica and a static port. On the node `aliasNodeId`, the engine resolves the name by
  // itself.
  const dbEntry = (host: string, aliasNodeId: string | null) => [{ name: 'db', host, aliasNodeId }];
  t.same((await cluster.get('shop.db')).instances, []);
  t.same(cluster.hosts.get('w1'), { shop: dbEntry('w2', 'w2'), blog: [] });

  await deploy(cluster, { db: { ...DB, ...onNode('w3'), network: 'host' } });
  t.same(cluster.hosts.get('w1')?.['shop'], dbEntry('w3', null));

  cluster.hosts.clear();
  await cluster.elapse(1000);
  t.equal(cluster.hosts.size, 0, 'names that have not changed are not sent again');

  await cluster.join('w1', 'a');
  await cluster.call('removeService', { params: { id: 'shop.db' } });
  await cluster.elapse(2000);
  t.same(cluster.hosts.get('w1'), { shop: [], blog: [] });
});

t.test('a reference gives host and port, and waits only for placement', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const command = ['${services.db.sql}', '${services.db.sql.host}', '${services.db.sql.port}'];

  await apply(cluster, { api: { command }, db: { ...DB, ...onNode('w2'), image: 'slow' } });
  await cluster.elapse(1000);
  t.match(await cluster.get('shop.api'), {
    instances: [],
    blocked: /shop.db, which has no address yet/,
  });

  await cluster.join('w2', 'b', 10, { address: 'fd00::2' });
  await cluster.settle('shop.api');
  t.same(referencesOf(cluster, 'shop.api'), ['[fd00::2]:5432', 'fd00::2', '5432']);

  for (const db of [{ ...DB, replicas: 2 }, { ...DB, mode: 'global' as const }, { ports: ['sql'] }])
    await t.rejects(apply(cluster, { api: USER, db }), {
      message: /needs one replica and a static port/,
    });
});

t.test('on a loopback address, a container gets the host name, and a program the IP', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.joinWith('w1', { address: '127.0.0.1' });
  const ports = [{ name: 'sql', static: 15_432, containerPort: 5432 }];

  await apply(cluster, { api: USER, db: { ports, image: 'slow' } });
  await cluster.deploy('program', { env: { DB: '${services.shop.db.sql}' } });

  t.same(referencesOf(cluster, 'shop.api'), ['db:5432']);
  t.same(referencesOf(cluster, 'program'), ['127.0.0.1:15432']);
});

t.test('after a move, users are replaced one service at a time, without a migration', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b', 'c']);
  await apply(cluster, {
    db: { ...DB, ...onNode('w2') },
    a: { ...USER, dependsOn: ['c'] },
    b: { ...USER, beforeRollout: { command: ['migrate'] } },
    c: { ...USER, volumes: [{ name: 'data', target: '/data' }] },
    port: { env: { PORT: '${services.db.sql.port}' } },
  });

  const listMigrations = () =>
    cluster.listAssignments().filter(({ taskId }) => /before/.test(taskId));
  await cluster.until('shop.b', () => listMigrations().length > 0);
  await cluster.succeed(listMigrations()[0]?.taskId as string);

  const names = ['a', 'b', 'c', 'port'];
  for (const name of names) await cluster.settle(`shop.${name}`);

  await apply(cluster, { db: { ...DB, ...onNode('w3') } });
  // `a` waits for its dependency `c`. `port` uses only the port, which has not changed.
  t.same(await listChanging(cluster, names, 9000), ['b', 'c', 'a']);
  for (const id of ['shop.a', 'shop.b', 'shop.c']) {
    t.same(referencesOf(cluster, id), ['w3:5432']);
    t.match(await cluster.get(id), { version: 1, state: 'ready' });
  }
  t.same(listMigrations(), []);
});

t.test('a user that does not recover delays the others only until its deadline', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b', 'c']);
  await deploy(cluster, {
    db: { ...DB, ...onNode('w2') },
    a: {
      ...USER,
      ...onNode('w1'),
      update: { maxSurge: 1, minHealthyTime: 1000, progressDeadline: 5000 },
    },
    b: { ...USER, ...onNode('w2') },
  });

  // Every new instance on w1 exits at once, so `a` cannot be replaced.
  cluster.brokenNodeId = 'w1';
  await deploy(cluster, { db: { ...DB, ...onNode('w3') } });
  t.same(referencesOf(cluster, 'shop.b'), ['w2:5432']);

  await cluster.elapse(7000);
  t.same(referencesOf(cluster, 'shop.b'), ['w3:5432']);
  t.same(referencesOf(cluster, 'shop.a'), ['w2:5432'], 'the old instance still runs');
});

t.test('users follow the loss of a node, also global and held ones, but not a crash', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await deploy(cluster, { db: DB });
  await cluster.join('w2', 'b');
  const held = { ...USER, ...onNode('w2') };
  await deploy(cluster, { held, each: { ...held, mode: 'global' } });
  // This migration never ends, so the new version of the service stays held.
  await apply(cluster, { held: { ...held, beforeRollout: { command: ['migrate'] } } });

  await cluster.crashInstanceOf('shop.db');
  t.same(await listChanging(cluster, ['held', 'each'], 3000), []);

  cluster.kill('w1');
  await cluster.elapse(15_000);
  for (const id of ['shop.held', 'shop.each']) t.same(referencesOf(cluster, id), ['w2:5432']);
});

const MEMBERS = ['a', 'b', 'c'];

/** Three services of one update group, each of which refers to all three. */
const members = (changed: ServiceDefinition = {}): Services => {
  const command = MEMBERS.map((name) => `\${services.${name}.sql.host}`);
  const common = { ...DB, command, updateGroup: 'members', ...changed };
  return Object.fromEntries(
    MEMBERS.map((name) => [name, { ...common, volumes: [{ name, target: '/data' }] }]),
  );
};

t.test('members that refer to each other start together, and are updated in turn', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b', 'c']);
  // No instance becomes healthy, and yet each gets the addresses of all three.
  cluster.isDependencyDown = true;
  await apply(cluster, members());
  await cluster.elapse(3000);
  for (const name of MEMBERS)
    t.same(referencesOf(cluster, `shop.${name}`).sort(), ['w1', 'w2', 'w3']);

  cluster.isDependencyDown = false;
  for (const { taskId } of cluster.listAssignments()) await cluster.setHealth(taskId, 'healthy');
  await cluster.elapse(3500);

  // The last member waits for longer than its own deadline.
  await apply(
    cluster,
    members({ image: 'next', update: { minHealthyTime: 3000, progressDeadline: 2000 } }),
  );
  t.same((await listChanging(cluster, MEMBERS, 12_000)).sort(), MEMBERS);
  for (const name of MEMBERS)
    t.match(await cluster.get(`shop.${name}`), { version: 2, state: 'ready' });

  for (const name of MEMBERS)
    await cluster.call('restartService', { params: { id: `shop.${name}` }, body: {} });
  t.same((await listChanging(cluster, MEMBERS, 12_000)).sort(), MEMBERS);
});

t.test('a version that breaks one member reaches no other, and can be repaired', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b', 'c']);
  await deploy(cluster, members());

  await apply(cluster, members({ image: 'crash' }));
  const [broken, ...rest] = await listChanging(cluster, MEMBERS, 15_000);
  t.same(rest, []);
  const reason = new RegExp(`no successful rollout of shop.${broken}, so all of deployment 2`);
  for (const name of MEMBERS.filter((each) => each !== broken))
    t.match(await cluster.get(`shop.${name}`), {
      rollout: { state: 'rolledBack', failure: { reason } },
    });

  await apply(cluster, members({ image: 'fixed' }));
  t.same((await listChanging(cluster, MEMBERS, 8000)).sort(), MEMBERS);
});

t.test('an update group is limited to its application, and a service can leave it', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const group = { updateGroup: 'members' };
  await t.rejects(cluster.apply('a', group), {
    code: 'invalidRequest',
    path: ['services', 'a', 'updateGroup'],
  });

  // Neither unhealthy service may block `a`: one is in another application, and one leaves the
  // group.
  await apply(cluster, { down: { ...group, image: 'slow' } }, 'blog');
  await apply(cluster, { down: { ...group, image: 'slow' } });
  await apply(cluster, { down: { image: 'slow' } });

  for (const image of ['one', 'two']) await deploy(cluster, { a: { ...group, image } });
  t.match(await cluster.get('shop.a'), { version: 2, definition: group });
});

t.test('a service that moves refers to itself on its new node', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await deploy(cluster, { db: { ...DB, ...USER } });

  await cluster.join('w2', 'b');
  await cluster.call('drainNode', { params: { id: 'w1' }, body: {} });
  await cluster.until('shop.db', (view) => nodesOf(view).join() === 'w2');
  await cluster.settle('shop.db');

  t.same(referencesOf(cluster, 'shop.db'), ['w2:5432']);
  t.same(await listChanging(cluster, ['db'], 2000), []);
});

t.test('only a container with its own network has private ports to check', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const healthCheck = { tcp: true, port: 5432 } as const;
  for (const definition of [{}, { image: 'x', network: 'host' }, { image: 'x', network: 'none' }])
    await t.rejects(cluster.apply('a', { ...definition, healthCheck }), {
      message: /has private ports/,
    });

  await cluster.apply('a', { image: 'x', healthCheck });
  t.match((await cluster.get('a')).definition, { healthCheck });
});

t.test('apply warns of a name and port that would work only on some nodes', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  /** Whether a dry run warns about an api that reaches this db by `url`. */
  const warns = async (db: ServiceDefinition, { file = {}, url = 'pg://me@db:5432/shop' } = {}) => {
    const services = { api: { image: 'x', env: { DB_HOST: url } }, db: { image: 'x', ...db } };
    const body = { name: 'shop', services, ...file };
    const { changes } = await cluster.call('apply', { body, query: { dryRun: true } });
    return changes.some(({ warnings }) => warnings?.[0]?.code === 'hostNameLocal');
  };

  t.equal(await warns({}), false, 'there is only one node');

  await cluster.join('w2', 'b');
  const ports = [{ name: 'sql', static: 15_432, containerPort: 5432 }];
  for (const db of [{}, { ports }, { ...DB, replicas: 2 }]) t.equal(await warns(db), true);
  t.equal(await warns(DB), false);

  for (const text of ['db', 'pg://me@db/shop', 'redis://db'])
    t.same([await warns({}, { url: text }), await warns(DB, { url: text })], [true, false], text);

  t.equal(await warns({}, { file: { singleNode: true } }), false);
  t.equal(await warns({}, { url: 'pg://other.db:5432' }), false);
});
