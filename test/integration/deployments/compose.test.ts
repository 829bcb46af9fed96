/**
 * What an application that comes from Compose needs of the leader.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until a service is ready.
 */

import { didYouMean } from '../../../src/protocol/did-you-mean.ts';
import t from '../../support/exact-tap.ts';
import {
  callerOf,
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const db = { image: 'db', update: { minHealthyTime: 100 } };
const web = { ...db, image: 'web', dependsOn: ['db'] };
const sql = { name: 'sql', static: 5432 };
const byName = { env: { DATABASE_URL: 'postgres://db:5432/shop' } };
const DENIED = { code: 'permissionDenied' };

/**
 * Starts a worker in each zone. `apply` applies the application shop, with further top-level
 * `fields`, and returns the changes.
 */
async function open(zones = ['a', 'b'], slots = 10) {
  const cluster = await ServiceCluster.open(zones, slots);
  const apply = async (services: object, { fields = {}, query = {}, context = {} } = {}) =>
    (await cluster.call('apply', { body: { name: 'shop', services, ...fields }, query }, context))
      .changes;
  return { cluster, apply };
}

/** Two replicas of web depend on db, in a cluster of two nodes. */
interface PlacementCase {
  readonly dbFields?: object;
  readonly webFields?: object;
  /** How many nodes the replicas should use. */
  readonly nodeCount: number;
  /** Whether web should warn that a replica cannot reach db. */
  readonly warns?: boolean;
}

const PLACEMENTS: Record<string, PlacementCase> = {
  'stay with a private dependency': { nodeCount: 1 },
  'stay with a dependency that has a loopback port': {
    dbFields: { ports: [{ ...sql, bind: 'loopback' }] },
    nodeCount: 1,
  },
  'spread if the dependency has a static port': { dbFields: { ports: [sql] }, nodeCount: 2 },
  'spread if the dependency is behind a proxy': { dbFields: { ports: ['http'] }, nodeCount: 2 },
  'stay if they use the name of a dependency with a dynamic port': {
    dbFields: { ports: ['http'] },
    webFields: byName,
    nodeCount: 1,
  },
  'stay if they use the containerPort of the dependency': {
    dbFields: { ports: [{ ...sql, static: 15432, containerPort: 5432 }] },
    webFields: byName,
    nodeCount: 1,
  },
  'spread if they use the static port of the dependency': {
    dbFields: { ports: [sql] },
    webFields: byName,
    nodeCount: 2,
  },
  'spread if the dependency is on every node': { dbFields: { mode: 'global' }, nodeCount: 2 },
  'spread if they are not in the network of the dependency': {
    webFields: { network: 'host' },
    nodeCount: 2,
  },
  'follow spreadBy, and warn': { webFields: { spreadBy: 'zone' }, nodeCount: 2, warns: true },
  'leave a full node, and warn': {
    webFields: { resources: { slots: 5 } },
    nodeCount: 2,
    warns: true,
  },
};

for (const [name, { dbFields, webFields, nodeCount, warns }] of Object.entries(PLACEMENTS))
  t.test(`replicas ${name}`, async (t) => {
    const { cluster, apply } = await open();
    await apply({ web: { ...web, ...webFields, replicas: 2 }, db: { ...db, ...dbFields } });

    const view = await cluster.settle('shop.web');
    t.equal(new Set(nodesOf(view)).size, nodeCount);
    const warning = { code: 'dependencyElsewhere', text: /reach shop.db.*singleNode/ };
    t.match(view.warnings ?? [], warns ? [warning] : []);
  });

t.test(
  'a dependency moves nothing that runs, and attracts replicas after a crash too',
  async (t) => {
    const { cluster, apply } = await open();
    await apply({ db, web: { ...web, dependsOn: [], replicas: 2 } });
    const ids = idsOf(await cluster.settle('shop.web'));

    await apply({ db, web });
    // A `set` message gives a worker all of its assignments.
    const sent = cluster.workers.get('w1')?.reader.lines.findLast((each) => each.type === 'set');
    t.match(JSON.stringify(sent), /"dependsOn":\["shop.db"\]/, 'the worker learns of it');
    await cluster.elapse(3000);
    t.same(idsOf(await cluster.settle('shop.web')), ids);

    await cluster.scale('shop.web', 1);
    const settled = await cluster.settle('shop.web');
    await cluster.crash(firstIdOf(settled));
    await cluster.scale('shop.web', 2);
    const [home] = nodesOf(await cluster.get('shop.db'));
    t.same(nodesOf(await cluster.settle('shop.web')), [home, home]);
  },
);

t.test('an instance that waits for its dependents is not stuck', async (t) => {
  const { cluster, apply } = await open(['a']);
  await apply({ db: { ...db, stopTimeout: '1s' }, web: { ...web, stopTimeout: '4s' } });
  await cluster.settle('shop.web');

  // Neither instance ends when it is stopped. db must get web's stop timeout on top of its own.
  cluster.holdsStops = true;
  await apply({}, { query: { prune: 'true' } });
  const countStuck = () =>
    [...cluster.state.tasks.values()].filter(({ status }) => status.stuckAt).length;
  await cluster.elapse(8000);
  t.equal(countStuck(), 0);

  await cluster.elapse(4000);
  t.equal(countStuck(), 2);
});

t.test('after an outage, a removed dependency stays as long as its dependent', async (t) => {
  const { cluster, apply } = await open(['a']);
  await apply({ db, web: { ...web, ports: ['http'] } });
  await cluster.settle('shop.web');

  await cluster.restartManager({ downMs: 10_000 });
  await cluster.join('w1', 'a');

  await apply({}, { query: { prune: 'true' } });
  // No listed instance is stopped in the first 30 s after an outage.
  await cluster.elapse(29_000);
  t.equal(cluster.state.services.instances.size, 2);

  await cluster.elapse(3000);
  t.equal(cluster.state.services.instances.size, 0);
});

t.test('bind reaches the worker, and apply names the ports that are public', async (t) => {
  const { cluster, apply } = await open(['a']);
  const file = { db: { ...db, ports: [{ ...sql, bind: 'advertised' }, 'http'] } };

  await apply(file);
  t.same((await cluster.settle('shop.db')).definition.ports, file.db.ports);
  t.match(
    [...(cluster.workers.get('w1')?.attempts.values() ?? [])],
    [
      {
        instance: {
          ports: [{ name: 'http' }],
          allPorts: [{ bind: 'advertised' }, { name: 'http' }],
        },
      },
    ],
  );

  await cluster.joinWith('w1', { bindAddress: '0.0.0.0' });
  await cluster.joinWith('w2', { bindAddress: null });
  const [change] = await apply(file);
  t.equal(change?.warnings, undefined);
  t.match(change?.notes, [{ code: 'portPublic', text: /^port http .* of node w1:/ }]);
});

t.test('nothing leads other nodes to a loopback port', async (t) => {
  const { cluster, apply } = await open(['a']);
  const ports = [{ ...sql, bind: 'loopback' }];

  await t.rejects(apply({ db: { command: ['serve'], ports } }), /chooses itself/);
  await t.rejects(apply({ db: { ...db, ports, route: { host: 'a.example' } } }), /proxies use/);

  await apply({ db: { ...db, ports } });
  await t.rejects(apply({ web: { ...web, env: { A: '${services.db.sql}' } } }), /only on loopback/);
  t.match((await cluster.settle('shop.db')).instances, [{ loopbackPorts: ['sql'] }]);
  t.same(await cluster.call('listServiceTargets'), []);
  t.same(cluster.hosts.get('w1'), { shop: [] });
});

t.test('apply says that it has not checked a tag', async (t) => {
  const { apply } = await open(['a']);
  const always = { ...db, pull: 'always' };
  const file = { always, db, pinned: { ...always, image: `db@sha256:${'a'.repeat(64)}` } };
  const listNotes = async () => (await apply(file)).flatMap(({ notes }) => notes ?? []);

  // The first apply creates the services. Only the second, which changes nothing, has the note.
  t.same(await listNotes(), []);
  t.match(await listNotes(), [
    { code: 'tagNotChecked', text: /services restart shop.always pulls/ },
  ]);
});

t.test('the advice for a moved tag includes the migration', async (t) => {
  const { apply } = await open(['a']);
  const file = { web: { ...db, pull: 'always', beforeRollout: { command: ['migrate'] } } };
  await apply(file);
  t.match(await apply(file), [{ notes: [{ text: /services restart shop.web --migrate pulls/ }] }]);
});

t.test('apply also says that it has not checked an image that a node has built', async (t) => {
  const { cluster, apply } = await open(['a']);
  cluster.digest = `local:sha256:${'a'.repeat(64)}`;
  await apply({ db });
  await cluster.settle('shop.db');
  t.match(await apply({ db }), [{ notes: [{ code: 'tagNotChecked', text: /a new tag/ }] }]);
});

t.test('a blocked deploy names a node that its constraints allow', async (t) => {
  const { cluster, apply } = await open(['b']);
  await cluster.joinWith('w0', { secrets: ['A', 'B'] });
  const constraints = [{ label: 'zone', operator: 'in', values: ['b'] }];
  const file = { db: { ...db, constraints, secrets: ['A', 'B'] } };
  const reason = /on w1, its worker has no secret A/;

  t.match(await apply(file, { query: { dryRun: true } }), [{ fit: { detail: reason } }]);
  await apply(file);
  t.match(await cluster.get('shop.db'), { blocked: reason });

  cluster.kill('w1');
  await cluster.elapse(10_000);
  t.match(await cluster.get('shop.db'), { blocked: /on w1, the node is lost/ });
});

t.test('a limited token creates only service ids that it covers', async (t) => {
  const { cluster, apply } = await open(['a']);
  const team = callerOf('execute', ['k-*']);
  await t.rejects(cluster.apply('db', { queue: 'k-1' }, team), { ...DENIED, message: /the id db/ });
  t.match(await apply({ db }, { fields: { name: 'k-shop' }, context: team }), [
    { id: 'k-shop.db' },
  ]);

  await cluster.apply('db', { queue: 'k-1' });
  t.match(await cluster.apply('db', { replicas: 2 }, team), { changes: [{ action: 'update' }] });
});

t.test('the role submit changes schedules, but neither singleNode nor owners', async (t) => {
  const { cluster, apply } = await open(['a']);
  await apply({ db }, { fields: { singleNode: true } });
  await cluster.deploy('other', { volumes: [{ name: 'data' }] });

  const applySchedule = (more: object, volumes: object[] = [], query = {}) => {
    const task = { run: { type: 'handler', name: 'work' }, volumes };
    const fields = { schedules: { job: { every: '1h', task } }, ...more };
    return apply({}, { fields, query, context: callerOf('submit') });
  };

  await t.rejects(applySchedule({}), {
    ...DENIED,
    message: /singleNode.*turning it off needs execute/,
  });
  t.match((await applySchedule({ singleNode: true }))[0], { id: 'shop.job', action: 'create' });

  const adopt = { adopt: 'true' };
  await t.rejects(applySchedule({ name: 'blog' }, [{ name: 'data', readOnly: true }], adopt), {
    ...DENIED,
    message: /adopting volume data/,
  });
  t.match(await applySchedule({ name: 'blog' }, [{ name: 'new' }], adopt), [
    { id: 'blog.job' },
    { id: 'blog.new' },
  ]);
});

t.test('the field environment of Compose gets the suggestion env', async (t) => {
  t.equal(didYouMean('environment', ['entrypoint', 'env']), '; did you mean env?');
});
