/**
 * The rare cases of the rules 1 to 8 of src/model/deployment.ts.
 * unit/cluster/commands/deployments/rules.test.ts has the main case of each row.
 */

import { deploymentController } from '../../../src/manager/leadership/controllers/deployments.ts';
import { getVersion } from '../../../src/model/service.ts';
import { must } from '../../../src/model/util/invariant.ts';
import {
  allAt,
  MIGRATES,
  PRUNE,
  release,
  runs,
  scheduled,
  UPDATE,
} from '../../support/deployments/shop.ts';
import { EXCLUSIVE, NO_SURGE, PORT } from '../../support/deployments/situations.ts';
import { database, file, StateShop } from '../../support/deployments/state-shop.ts';
import t from '../../support/exact-tap.ts';

const handled = (name: string) => ({
  every: '1h',
  task: { run: { type: 'handler' as const, name } },
});

t.test('1: the wait for a migration counts towards no deadline', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v2', { web: runs('v2', MIGRATES) }));
  shop.elapse(10 * UPDATE.progressDeadline);
  shop.endMigration('web');
  shop.untilState('succeeded');
  t.same(shop.running(), allAt('v2'));
});

t.test('1: without a migration, a new version has no gate', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.store(release('v2'));
  t.equal(getVersion(shop.service('shop.web')).hold, undefined);
});

t.test('2: a service that is scaled to 0 stops during the migration', async (t) => {
  const scaledDown = release('v2', {
    web: runs('v2', MIGRATES),
    worker: runs('v2', { replicas: 0 }),
  });
  const shop = await StateShop.open(release('v1'));
  await shop.begin(scaledDown);
  t.same(shop.running(), { web: 'v1', worker: '', report: 'v1' });
});

t.test('2: in a first deployment, no service waits for the migration of another', async (t) => {
  const shop = await StateShop.open();
  const api = runs('v1', { dependsOn: ['db'] });
  await shop.begin(file({ db: runs('v1'), api, web: runs('v1', MIGRATES) }));
  t.same(shop.running(), { db: 'v1', api: 'v1', web: '' });
});

t.test('2: a deployment waits for the migration of a service without replicas', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v1', { tool: runs('v2', { ...MIGRATES, replicas: 0 }) }));
  t.equal(shop.latest.state, 'progressing');
  shop.endMigration('tool');
  t.equal(shop.latest.state, 'succeeded');
});

t.test('2: a deployment waits until a service that is scaled to 0 has stopped', async (t) => {
  const db = runs('v1', { replicas: 0 });
  const shop = await StateShop.open(file({ db, web: runs('v1') }));
  shop.holdsStops = true;
  await shop.begin(file({ db, web: runs('v2', { replicas: 0, dependsOn: ['db'] }) }));
  t.equal(shop.latest.state, 'progressing');
  shop.releaseStops();
  t.equal(shop.latest.state, 'succeeded');
});

t.test('2: a service is needed if its update frees room or data for a migration', async (t) => {
  const small = new StateShop(3);
  await small.deploy(file({ cache: runs('v1', { resources: { slots: 2 } }), mail: runs('v1') }));
  const cache = runs('v2', NO_SURGE);
  await small.begin(file({ cache, mail: runs('v2'), web: runs('v2', MIGRATES) }));
  t.same(small.running(), { cache: 'v2', mail: 'v1', web: '' });

  const shop = await StateShop.open(file({ old: database('v1'), mail: runs('v1') }));
  await shop.begin(
    file({ old: runs('v2'), mail: runs('v2'), db: { ...database('v2'), ...MIGRATES } }),
  );
  t.same(shop.running(), { old: 'v2', mail: 'v1', db: '' });
});

t.test('3: a schedule whose handler changes is held back', async (t) => {
  const withHandler = (program: string, name: string) => ({
    services: { web: runs(program) },
    schedules: {
      report: handled(name),
      digest: { ...handled('digest'), every: `${program.length}h` },
    },
  });
  const shop = await StateShop.open(withHandler('v1', 'report'));
  await shop.begin(withHandler('slow', 'sendReport'));
  t.equal(shop.schedule().isPruned, true);
  t.notOk(shop.schedule('digest').isPruned, 'this schedule keeps its handler');

  shop.crashWeb();
  t.equal(shop.schedule().isPruned, false);
});

t.test('3: a schedule that ran a program is not held back for its new handler', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin({ ...release('slow'), schedules: { report: handled('report') } });
  t.notOk(shop.schedule().isPruned);
});

t.test('3: a new schedule has missed no run of the time of its deployment', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1') }));
  const schedules = { report: scheduled('v2', { every: '10s' }) };
  await shop.begin({ services: { web: runs('v2', MIGRATES) }, schedules });
  shop.elapse(60_000);
  shop.endMigration('web');
  shop.untilState('succeeded');
  t.ok(Number(shop.schedule().dueAt) > shop.nowMs);
});

t.test('3: a trigger that the leader cannot evaluate does not stop the deployment', async (t) => {
  const shop = await StateShop.open();
  const { schedule } = await shop.parseSchedule({ id: 'shop.report', ...scheduled('v1') });
  const trigger = { type: 'cron', pattern: '0 0 * * *', timeZone: 'Mars/Olympus' } as const;
  await shop.begin(file({ web: runs('slow') }));
  const plan = must(shop.history.plan, 'the deployment is in progress');
  const pending = { schedule: { ...schedule, trigger }, dueAt: 7, adopts: false, isPaused: false };
  shop.state.deployments.put({ ...shop.history, plan: { ...plan, schedules: [pending] } });

  shop.finishWeb();
  t.equal(shop.schedule().dueAt, 7);
});

t.test('3: a single run whose time has passed during the deployment is made up', async (t) => {
  const shop = await StateShop.open();
  const at = shop.nowMs + 1000;
  await shop.begin({
    ...file({ web: runs('slow') }),
    schedules: { report: scheduled('v1', { at }) },
  });
  shop.finishWeb();
  t.equal(shop.schedule().dueAt, at);
});

t.test('3: the last rollout stores the schedules, unless one needs a new due time', async (t) => {
  const hasEndedWithRollout = async (report: ReturnType<typeof scheduled>, leftMs: number) => {
    const shop = await StateShop.open(release('v1'));
    await shop.store({ services: { web: runs('v2', MIGRATES) }, schedules: { report } });
    const dueAt = shop.history.plan?.schedules[0]?.dueAt ?? shop.nowMs + 7_200_000;
    shop.elapse(dueAt - shop.nowMs - UPDATE.minHealthyTime - leftMs);
    shop.holdsStops = true;
    shop.endMigration('web');
    shop.elapse(UPDATE.minHealthyTime);

    shop.holdsStops = false;
    shop.runWorkers();
    shop.reconcileServices();
    return shop.latest.state === 'succeeded';
  };
  t.equal(await hasEndedWithRollout(scheduled('v2'), 0), true, 'the same trigger');
  t.equal(await hasEndedWithRollout(scheduled('v2', { every: '10s' }), 1), true);
  t.equal(await hasEndedWithRollout(scheduled('v2', { every: '10s' }), 0), false);
});

t.test('4: singleNode stays set after a failure', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.fail({ ...release('crash'), singleNode: true });
  t.equal(shop.service('shop.web').applicationNodeId, 'n1');
});

t.test('7: nothing starts before a pruned exclusive service has ended', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), old: runs('v1', EXCLUSIVE) }));
  shop.holdsStops = true;
  await shop.begin(file({ web: runs('v2') }), PRUNE);
  t.same(shop.running(), { web: 'v1', old: 'v1' });
  t.equal(shop.instances('shop.old'), 'v1@n1:stopping');

  shop.releaseStops();
  t.same(shop.running(), { web: 'v1 v2' });
});

t.test('7: the update of a needed service does not stop an exclusive service', async (t) => {
  const first = { db: runs('v1'), web: runs('v1'), old: runs('v1', EXCLUSIVE) };
  const web = runs('v2', { ...MIGRATES, dependsOn: ['db'] });
  const shop = await StateShop.open(file(first));
  await shop.begin(file({ db: runs('v2'), web }), PRUNE);
  t.same(shop.running(), { db: 'v2', web: 'v1', old: 'v1' });

  // But such a service may take over the exclusive work, if it is new or is itself exclusive.
  const withNew = await StateShop.open(file({ web: first.web, old: first.old }));
  await withNew.begin(file({ db: runs('v2'), web }), PRUNE);
  t.same(withNew.running(), { db: 'v2', web: 'v1' });

  const withExclusive = await StateShop.open(file(first));
  await withExclusive.begin(file({ db: runs('v2', EXCLUSIVE), web }), PRUNE);
  t.same(withExclusive.running(), { db: 'v2', web: 'v1' });
});

t.test('7: a pruned exclusive service outlasts the migration of its successor', async (t) => {
  const shop = await StateShop.open(file({ old: runs('v1', EXCLUSIVE) }));
  await shop.begin(file({ next: runs('v2', MIGRATES) }), PRUNE);
  t.same(shop.running(), { old: 'v1', next: '' });
});

t.test('7: a pruned service stays while its successor waits for a dependency', async (t) => {
  const shop = await StateShop.open(file({ old: runs('v1', PORT) }));
  const next = runs('v2', { ...PORT, dependsOn: ['db'] });
  await shop.begin(file({ db: runs('slow'), next }), PRUNE);
  t.same(shop.running(), { old: 'v1', db: 'slow', next: '' });
});

t.test('7: a pruned service stays while services are paused', async (t) => {
  const shop = await StateShop.open(file({ old: runs('v1', PORT) }));
  shop.accept({ type: 'pause', queue: null, includesServices: true });
  await shop.begin(file({ next: runs('v2', PORT) }), PRUNE);
  t.same(shop.running(), { old: 'v1', next: '' });
});

const container = { image: 'v1', ...NO_SURGE };
const mounting = (source: string, flags: object) => ({
  image: 'v1',
  mounts: [{ source, target: '/data', ...flags }],
  update: UPDATE,
});
for (const [name, old, next, stays] of [
  ['only the old program has no surge', runs('v1', NO_SURGE), runs('v1'), true],
  ['only the new program has no surge', runs('v1'), runs('v1', NO_SURGE), true],
  ['it declares its port', runs('v1', PORT), runs('v1', NO_SURGE), true],
  ['the new program is exclusive', runs('v1', NO_SURGE), runs('v1', EXCLUSIVE), true],
  ['both are containers', container, container, true],
  ['it writes to another directory', database('v1'), database('v1', '/srv/other'), true],
  ['it only reads the directory', mounting('/srv/db', { readOnly: true }), database('v1'), true],
  ['it shares the directory', mounting('/srv/db', { shared: true }), database('v1'), true],
  ['it writes to a parent directory', database('v1', '/srv'), database('v1'), false],
  ['it writes to a subdirectory', database('v1'), database('v1', '/srv'), false],
] as const) {
  t.test(`7: a pruned service ${stays ? 'stays' : 'stops'} if ${name}`, async (t) => {
    const shop = await StateShop.open(file({ old }));
    shop.holdsStarts = true;
    await shop.begin(file({ next }), PRUNE);
    t.equal('old' in shop.running(), stays);
  });
}

t.test(
  '7: the update of a program without a surge does not need the port of another',
  async (t) => {
    const shop = await StateShop.open(
      file({ old: runs('v1', NO_SURGE), web: runs('v1', NO_SURGE) }),
    );
    await shop.begin(file({ web: runs('slow', NO_SURGE) }), PRUNE);
    t.same(shop.running(), { old: 'v1', web: 'slow' });
  },
);

t.test('7: after five seconds without room, pruned services stop one at a time', async (t) => {
  const shop = new StateShop(3);
  await shop.deploy(file({ web: runs('v1'), a: runs('v1'), b: runs('v1') }));
  shop.holdsStops = true;
  await shop.store(file({ web: runs('slow') }), PRUNE);
  shop.elapse(4999);
  t.equal(shop.instances('shop.a'), 'v1@n1');
  shop.elapse(1);
  t.equal(shop.instances('shop.a'), 'v1@n1:stopping');
  t.equal(shop.service('shop.web').rollout.progressAt, shop.nowMs, 'the deadline starts again');

  shop.run(6);
  shop.releaseStops();
  shop.run(6);
  t.same(shop.running(), { web: 'slow v1', b: 'v1' });
});

t.test('7: a pruned service makes room for a version that waits at its gate', async (t) => {
  const shop = new StateShop(2);
  await shop.deploy(file({ old: runs('v1', { resources: { slots: 2 } }) }));
  await shop.store(file({ next: runs('v2', MIGRATES) }), PRUNE);
  shop.run(6);
  t.same(shop.running(), { next: '' });
  t.ok(shop.findMigration('next'));
});

t.test('7: a pruned service stays if its room would not help', async (t) => {
  const shop = new StateShop(2, 1);
  const on = (host: string) => ({
    constraints: [{ label: 'host', operator: 'in' as const, values: [host] }],
  });
  await shop.deploy(file({ a: runs('v1', on('n2')), b: runs('v1', { replicas: 2, ...on('n1') }) }));
  await shop.store(file({ next: runs('v2', { resources: { slots: 3 } }) }), PRUNE);
  shop.run(6);
  t.same(shop.running(), { a: 'v1', b: 'v1 v1', next: '' });

  await shop.store(file({ next: runs('slow', { resources: { slots: 2 } }) }), PRUNE);
  shop.run(12);
  t.same(shop.running(), { a: 'v1', next: 'slow' }, 'only one node is large enough');
});

t.test('7: a pruned service keeps its room while the rollout is busy', async (t) => {
  const full = async (web: object) => {
    const shop = new StateShop(3);
    await shop.deploy(file({ web: runs('v1'), old: runs('v1') }));
    Object.assign(shop, { holdsPreflights: true });
    shop.occupy('n1', 1);
    await shop.store(file({ web: runs('v2', web) }), PRUNE);
    shop.run(6);
    return shop.running();
  };
  t.same(await full(MIGRATES), { web: 'v1', old: 'v1' }, 'its migration is running');
  t.same(await full(NO_SURGE), { web: 'v1', old: 'v1' }, 'its preflight is running');
});

t.test('8: a change of only a setting or a schedule is a deployment', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const result = await shop.store(release('v1', { web: runs('v1', { replicas: 2 }) }));
  t.match(result, {
    deployment: 2,
    changes: [{ version: 1 }, { version: 1 }, { kind: 'schedule' }],
  });
  t.match(shop.latest.changes, [{ id: 'shop.web', fields: ['replicas'] }]);

  await shop.store({ schedules: { report: scheduled('v2') } });
  t.same(shop.states, ['succeeded', 'succeeded', 'succeeded']);
  t.same(shop.changes, ['update schedule report']);
});

t.test('8: a service without replicas that stays at its gate is no change', async (t) => {
  const db = runs('v1', { replicas: 0 });
  const idle = file({ db, web: runs('v1', { replicas: 0, dependsOn: ['db'] }) });
  const shop = await StateShop.open(idle);
  t.ok(getVersion(shop.service('shop.web')).hold);
  await shop.store(idle);
  t.same(shop.states, ['succeeded']);
});

t.test('the leader sleeps unless a deployment is in progress', async (t) => {
  const shop = await StateShop.open();
  const idleMs = () =>
    deploymentController().idleMs?.(shop.state, { cluster: shop.nowMs, monotonic: 0 });
  await shop.store(release('crash'));
  t.equal(idleMs(), 100);
  shop.untilState('failed');
  t.equal(idleMs(), Number.POSITIVE_INFINITY);
});

t.test('one proposal advances at most eight deployments', async (t) => {
  const shop = await StateShop.open();
  for (const name of 'abcdefghi') {
    await shop.apply({ name, services: { web: runs('v1') } });
    shop.accept({ type: 'removeService', id: `${name}.web` });
  }
  shop.advanceDeployments();
  t.same([...shop.state.deployments.open.keys()], ['i']);
});
