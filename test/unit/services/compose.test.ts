/** What an application that comes from Compose needs of the leader. */

import { didYouMean } from '../../../src/protocol/nearest.js';
import t from '../../exact-tap.js';
import { callerOf, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const db = { image: 'db', update: { minHealthyTime: 100 } };
const web = { ...db, image: 'web', dependsOn: ['db'] };
const sql = { name: 'sql', static: 5432 };
const byName = { env: { DATABASE_URL: 'postgres://db:5432/shop' } };
const DENIED = { code: 'permissionDenied' };

async function open(zones = ['a', 'b'], slots = 10) {
  const cluster = await ServiceCluster.open(zones, slots);
  const apply = async (services: object, more = {}, query = {}, context = {}) =>
    (await cluster.call('apply', { body: { name: 'shop', services, ...more }, query }, context))
      .changes;
  return { cluster, apply };
}

for (const [name, dbMore, webMore, nodes, warns] of [
  ['stay with a private dependency', {}, {}, 1, false],
  [
    'stay with one that has a loopback port',
    { ports: [{ ...sql, bind: 'loopback' }] },
    {},
    1,
    false,
  ],
  ['spread if it has a static port', { ports: [sql] }, {}, 2, false],
  ['spread if it is behind a proxy', { ports: ['http'] }, {}, 2, false],
  ['stay if they use its name, and its port is dynamic', { ports: ['http'] }, byName, 1, false],
  [
    'stay if they use its containerPort',
    { ports: [{ ...sql, static: 15432, containerPort: 5432 }] },
    byName,
    1,
    false,
  ],
  ['spread if they use its static port', { ports: [sql] }, byName, 2, false],
  ['spread if it is on every node', { mode: 'global' }, {}, 2, false],
  ['spread if they are not in its network', {}, { network: 'host' }, 2, false],
  ['follow spreadBy, and warn', {}, { spreadBy: 'zone' }, 2, true],
  ['leave a full node, and warn', {}, { resources: { slots: 5 } }, 2, true],
] as const)
  t.test(`replicas ${name}`, async (t) => {
    const { cluster, apply } = await open();
    await apply({ web: { ...web, ...webMore, replicas: 2 }, db: { ...db, ...dbMore } });
    const view = await cluster.settle('shop.web');
    t.equal(new Set(nodesOf(view)).size, nodes);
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
    const sent = cluster.workers.get('w1')?.reader.lines.findLast((each) => each.type === 'set');
    t.match(JSON.stringify(sent), /"dependsOn":\["shop.db"\]/, 'the worker learns of it');
    await cluster.elapse(3000);
    t.same(idsOf(await cluster.settle('shop.web')), ids);
    await cluster.scale('shop.web', 1);
    await cluster.crash(idsOf(await cluster.settle('shop.web'))[0] as string);
    await cluster.scale('shop.web', 2);
    const [home] = nodesOf(await cluster.get('shop.db'));
    t.same(nodesOf(await cluster.settle('shop.web')), [home, home]);
  },
);

t.test('an instance that waits for its dependents is not stuck', async (t) => {
  const { cluster, apply } = await open(['a']);
  await apply({ db: { ...db, stopTimeout: '1s' }, web: { ...web, stopTimeout: '4s' } });
  await cluster.settle('shop.web');
  cluster.holdsStops = true;
  await apply({}, {}, { prune: 'true' });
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
  const { leader } = cluster.sim;
  cluster.sim.crash(leader);
  await cluster.sim.elapse(10_000);
  await cluster.sim.wait(cluster.sim.boot(leader));
  await cluster.sim.until(() => cluster.sim.leading !== null, 'there is a leader');
  await cluster.join('w1', 'a');
  await apply({}, {}, { prune: 'true' });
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
  await cluster.join('w1', 'a', 10, { bindAddress: '0.0.0.0' });
  await cluster.join('w2', 'a', 10, { bindAddress: null });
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
  t.same(await listNotes(), []);
  t.match(await listNotes(), [{ code: 'tagNotChecked', text: /services restart shop.always/ }]);
});

t.test('it says so too for an image that a node has built', async (t) => {
  const { cluster, apply } = await open(['a']);
  cluster.digest = `local:sha256:${'a'.repeat(64)}`;
  await apply({ db });
  await cluster.settle('shop.db');
  t.match(await apply({ db }), [{ notes: [{ code: 'tagNotChecked', text: /a new tag/ }] }]);
});

t.test('a blocked deploy names a node that its constraints allow', async (t) => {
  const { cluster, apply } = await open(['b']);
  await cluster.join('w0', 'a', 10, { secrets: ['A', 'B'] });
  const constraints = [{ label: 'zone', operator: 'in', values: ['b'] }];
  const file = { db: { ...db, constraints, secrets: ['A', 'B'] } };
  const reason = /on w1, its worker has no secret A/;
  t.match(await apply(file, {}, { dryRun: true }), [{ fit: { detail: reason } }]);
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
  t.match(await apply({ db }, { name: 'k-shop' }, {}, team), [{ id: 'k-shop.db' }]);
  await cluster.apply('db', { queue: 'k-1' });
  t.match(await cluster.apply('db', { replicas: 2 }, team), { changes: [{ action: 'update' }] });
});

t.test('the role submit changes schedules, but neither singleNode nor owners', async (t) => {
  const { cluster, apply } = await open(['a']);
  await apply({ db }, { singleNode: true });
  await cluster.deploy('other', { volumes: [{ name: 'data' }] });
  const submit = (more: object, volumes: object[] = [], query = {}) => {
    const task = { run: { type: 'handler', name: 'work' }, volumes };
    return apply(
      {},
      { schedules: { job: { every: '1h', task } }, ...more },
      query,
      callerOf('submit'),
    );
  };
  await t.rejects(submit({}), { ...DENIED, message: /singleNode.*turning it off needs execute/ });
  t.match((await submit({ singleNode: true }))[0], { id: 'shop.job', action: 'create' });
  const adopt = { adopt: 'true' };
  await t.rejects(submit({ name: 'blog' }, [{ name: 'data', readOnly: true }], adopt), {
    ...DENIED,
    message: /adopting volume data/,
  });
  t.match(await submit({ name: 'blog' }, [{ name: 'new' }], adopt), [
    { id: 'blog.job' },
    { id: 'blog.new' },
  ]);
});

t.test('environment suggests env', async (t) => {
  t.equal(didYouMean('environment', ['entrypoint', 'env']), '; did you mean env?');
});
