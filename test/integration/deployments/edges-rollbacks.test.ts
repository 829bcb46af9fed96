/**
 * The rare cases of the rules 24 to 31, and of the history, of src/model/deployment.ts.
 * unit/cluster/commands/deployments/rules.test.ts has the main case of each row.
 */

import { listRollbackTargets } from '../../../src/model/deployment.ts';
import { scheduleId } from '../../../src/model/ids.ts';
import {
  allAt,
  DATA,
  MIGRATES,
  PRUNE,
  release,
  runs,
  SHOP,
  scheduled,
} from '../../support/deployments/shop.ts';
import { database, file, StateShop } from '../../support/deployments/state-shop.ts';
import t from '../../support/exact-tap.ts';
import { callerOf } from '../../support/services/service-cluster.ts';

const secrets = ['KEY'];
const HOUR = 3_600_000;

t.test('24: what was pruned returns, and what was added goes after the success', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.deploy(
    { services: { mail: runs('v2') }, schedules: { digest: scheduled('v2') } },
    PRUNE,
  );
  await shop.beginRollback();
  shop.settle();
  t.same(shop.running(), { web: 'v1', worker: 'v1', mail: 'v2', digest: 'v2' });

  shop.untilState('succeeded');
  t.same(shop.running(), allAt('v1'));
  t.ok(Number(shop.schedule().dueAt) > shop.nowMs);
});

t.test('24: --to takes several deployments back at once', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'), release('v3'), release('v4'));
  await t.rejects(shop.beginRollback({ to: 4 }), { message: /choose one of 1, 2, 3$/ });
  await shop.rollBack({ to: 2 });
  t.same(shop.running(), allAt('v2'));
  t.same(listRollbackTargets(shop.history), [1]);

  await shop.deploy(release('v6'));
  t.match(
    await shop.beginRollback({ to: 5 }),
    { rollbackTo: 2 },
    'a rollback stands for its target',
  );
});

t.test('24: a service that was created again does not confuse its version numbers', async (t) => {
  const shop = await StateShop.open(release('v1', { mail: runs('v1') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.deploy(release('v1', { mail: runs('v3') }));
  await shop.rollBack({ to: 1 });
  t.equal(shop.running()['mail'], 'v1');
});

t.test('24: a repeated request, or a second person, does not go back further', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'), release('v3'));
  const latest = shop.latest.revision;
  await shop.beginRollback({ requestId: 'r' });
  t.match(await shop.beginRollback(), { number: 4 });
  t.match(await shop.beginRollback({ to: 2 }), { number: 4 });

  shop.untilState('succeeded');
  t.match(await shop.beginRollback({ requestId: 'r' }), { number: 4 });
  shop.accept({ type: 'rollbackApplication', application: 'shop', to: 2, latest, requestId: 'r' });
  t.equal(shop.latest.number, 4);
});

t.test('24: a rollback to another target supersedes the rollback in progress', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'), release('v3'));
  await shop.beginRollback();
  await shop.rollBack({ to: 1 });
  t.same(shop.running(), allAt('v1'));
});

t.test('24: a rollback or a step that was planned for another state is refused', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'));
  const application = 'shop';
  const latest = shop.latest.revision;
  const rollback = {
    type: 'rollbackApplication',
    application,
    to: 1,
    latest,
    requestId: 'r',
  } as const;
  for (const change of [{ latest: shop.state.revision }, { to: 2 }, { application: 'blog' }])
    t.equal(shop.propose({ ...rollback, ...change }).code, 'deploymentConflict');

  await shop.begin(release('slow'));
  shop.accept({ type: 'removeService', id: 'shop.web' });
  const step = {
    type: 'advanceDeployment',
    application,
    number: 3,
    step: 'fail',
    dueTimes: [],
  } as const;
  for (const change of [{ number: 2 }, { step: 'complete' as const }, { application: 'blog' }])
    t.equal(shop.propose({ ...step, ...change }).code, 'stale');
  t.equal(shop.propose(step).code, 'ok');
});

t.test('25: an old pause returns only with a pruned schedule', async (t) => {
  const shop = await StateShop.open({
    schedules: { report: scheduled('v1'), digest: scheduled('v1') },
  });
  for (const id of ['shop.report', 'shop.digest'].map(scheduleId))
    shop.accept({ type: 'pauseSchedule', id });
  await shop.deploy({ schedules: { report: scheduled('v2') } }, PRUNE);
  shop.accept({ type: 'resumeSchedule', id: scheduleId('shop.report') });

  await shop.rollBack();
  t.same([shop.schedule('report').paused, shop.schedule('digest').paused], [false, true]);
});

t.test('25: a pruned service returns with the current values of its secrets', async (t) => {
  const shop = await StateShop.open();
  shop.setSecret('revoked');
  await shop.deploy({ ...file({ web: runs('v1'), mail: runs('v1', { secrets }) }), secrets });
  await shop.deploy(file({ web: runs('v1') }), PRUNE);
  shop.setSecret('current');
  await shop.rollBack();
  t.same(shop.secrets('mail'), ['current']);
});

t.test('26: a database that was added stays', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v1', { db: database('v2') }));
  await shop.rollBack();
  t.same([shop.changes, shop.kept], [['remove service db'], { db: 'singleWriter' }]);
  t.equal(shop.running()['db'], 'v2');
});

t.test('26: a database that a user is removing is not said to stay', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v1', { db: database('v2') }));
  shop.holdsStops = true;
  shop.remove('db');
  await shop.rollBack();
  t.same(shop.kept, {});
});

t.test('26: a service that a user has removed returns, unless it is a database', async (t) => {
  const at = (program: string) => release(program, { db: database(program) });
  const shop = await StateShop.open(at('v1'), at('v2'));
  shop.remove('db');
  shop.remove('web');
  await shop.rollBack();
  t.same(shop.running(), allAt('v1'));
  t.same(shop.kept, { db: 'singleWriter' });
});

t.test('26: a pruned database returns with the code that has last written its data', async (t) => {
  const shop = await StateShop.open(release('v1', { db: database('v1') }));
  await shop.deploy(release('v1', { db: database('v2') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.rollBack({ to: 1 });
  t.equal(shop.running()['db'], 'v2');
});

t.test('26: a database that was added and pruned since the target does not return', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v1', { db: database('v2') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.rollBack({ to: 1 });
  t.same(shop.running(), allAt('v1'));
});

t.test('26: any other service that was updated and pruned returns as it was', async (t) => {
  const shop = await StateShop.open(release('v1', { mail: runs('v1') }));
  await shop.deploy(release('v1', { mail: runs('v2') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.rollBack({ to: 1 });
  t.equal(shop.running()['mail'], 'v1');
});

t.test('26: the settings of a database go back over several deployments', async (t) => {
  const spreadBy = (label: string) => file({ db: { ...database('v1'), spreadBy: label } });
  const shop = await StateShop.open(spreadBy('a'), spreadBy('b'), spreadBy('c'));
  await shop.rollBack({ to: 1 });
  t.equal(shop.service('shop.db').spreadBy, 'a');
});

const on = (host: string) => ({
  constraints: [{ label: 'host', operator: 'in' as const, values: [host] }],
});
for (const [name, next, returns] of [
  ['the same data', { ...database('v2'), ...on('n1') }, false],
  ['another directory', { ...database('v2', '/srv/other'), ...on('n1') }, true],
  ['the same path on another node', { ...database('v2'), ...on('n2') }, true],
] as const) {
  for (const isPruned of [false, true]) {
    const successor = isPruned ? 'a pruned successor' : 'its successor';
    const verb = returns ? 'returns' : 'does not return';
    t.test(`26: a database ${verb} if ${successor} has written to ${name}`, async (t) => {
      const shop = new StateShop(10, 10);
      await shop.deploy(release('v1', { old: { ...database('v1'), ...on('n1') } }));
      await shop.deploy(release('v1', { next }), PRUNE);
      if (isPruned) await shop.deploy(release('v1'), PRUNE);
      await shop.rollBack({ to: 1 });
      t.equal('old' in shop.running(), returns);
    });
  }
}

t.test('26: a pruned database leaves its data to the writer of a failed deployment', async (t) => {
  const shop = await StateShop.open(release('v1', { old: database('v1') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.fail(release('v1', { next: database('crash') }));
  await shop.rollBack({ to: 1 });
  t.same(shop.kept, { old: 'dataTakenOver' });
});

for (const [name, next, returns] of [
  ['has written to its data', database('v2'), false],
  ['had the same code', database('v1'), true],
  ['had other data', database('v2', '/srv/other'), true],
  ['has never run', { ...database('v2'), replicas: 0 }, true],
] as const) {
  const verb = returns ? 'returns' : 'does not return';
  t.test(`26: a database ${verb} if a removed service ${name}`, async (t) => {
    const shop = await StateShop.open(release('v1', { old: database('v1') }));
    await shop.deploy(release('v1', { next }), PRUNE);
    shop.remove('next');
    await shop.rollBack();
    t.equal('old' in shop.running(), returns);
  });
}

t.test('26: a service that is being removed does not keep a database from its data', async (t) => {
  const shop = await StateShop.open(release('v1', { old: database('v1') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.begin(release('v1', { web: runs('slow'), next: database('v1') }));
  shop.crashWeb();
  shop.holdsStops = true;
  shop.remove('next');

  await shop.beginRollback({ to: 1 });
  shop.releaseStops();
  t.same(shop.running(), { ...allAt('v1'), old: 'v1' });
});

t.test('26: a database returns if its successor has never run', async (t) => {
  const shop = await StateShop.open(release('v1', { old: database('v1') }));
  await shop.deploy(release('v1'), PRUNE);
  await shop.deploy(release('v1', { idle: { ...database('v2'), replicas: 0 } }));
  await shop.rollBack({ to: 1 });
  t.equal(shop.running()['old'], 'v1');
});

t.test('26: a database stays off data that it has handed to another service', async (t) => {
  const shop = await StateShop.open(file({ old: database('v1'), next: runs('v1') }));
  await shop.deploy(
    file({ old: { ...database('v1', '/srv/other'), replicas: 0 }, next: database('v2') }),
  );
  await shop.rollBack();
  t.same(shop.kept, { old: 'dataTakenOver', next: 'singleWriter' });
});

t.test(
  '27: what a successful deployment has added stays until the rollback succeeds',
  async (t) => {
    const shop = await StateShop.open(release('v1'), release('v2', { mail: runs('v2') }));
    await shop.begin(release('v3', { mail: runs('v3'), cache: runs('slow') }));
    await shop.beginRollback({ to: 1 });
    shop.settle();
    t.same(Object.keys(shop.running()), ['web', 'worker', 'mail', 'report']);
  },
);

t.test('27: a rollback does not wait for a migration that hangs', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v2', { web: runs('v2', MIGRATES) }));
  await shop.rollBack();
  t.ok(shop.findMigration('web'));
  shop.endMigration('web');
  shop.run(2);
  t.same(shop.running(), allAt('v1'));
});

t.test('27: a first deployment has no success to return to', async (t) => {
  const shop = await StateShop.open();
  await shop.fail(release('crash'));
  t.same(listRollbackTargets(shop.history), []);
  await t.rejects(shop.beginRollback(), { message: /no earlier successful deployment/ });
});

t.test('28: after a rollback with a target, the next rollback needs none', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'), release('v3'));
  await shop.fail(release('crash'));
  await shop.rollBack({ to: 2 });
  await shop.rollBack();
  t.same(shop.running(), allAt('v1'));
});

t.test('30: the cluster does not repeat a failed rollback after a later failure', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'));
  shop.brokenNodeId = 'n1';
  await shop.beginRollback();
  shop.untilState('failed');
  await shop.fail(release('v3'));
  t.same(shop.states, ['succeeded', 'succeeded', 'failed', 'failed']);
});

t.test('31: a single run that has stayed the same gets its old task back', async (t) => {
  const shop = await StateShop.open();
  const once = { at: shop.nowMs + HOUR };
  await shop.deploy({ schedules: { report: scheduled('v1', once) } });
  await shop.deploy({ schedules: { report: scheduled('v2', once) } });
  shop.elapse(2 * HOUR);
  await shop.rollBack();
  t.same(shop.running(), { report: 'v1' });
});

const idle = (program: string, fields: object = {}) => runs(program, { replicas: 0, ...fields });
const range = (first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, index) => first + index);

t.test('the history has 20 deployments, and 10 targets for a rollback', async (t) => {
  const shop = await StateShop.open(...range(1, 22).map((n) => file({ web: idle(`v${n}`) })));
  t.same(
    shop.history.deployments.map(({ number }) => number),
    range(3, 22),
  );
  t.same(listRollbackTargets(shop.history), range(12, 21));
});

t.test('a rollback tells apart versions that were created at the same time', async (t) => {
  const shop = await StateShop.open(...['v1', 'v2', 'v3'].map((name) => file({ web: idle(name) })));
  await shop.rollBack();
  t.equal(shop.service('shop.web').version, 2);
});

t.test('a large history drops its oldest entries, but one rollback stays possible', async (t) => {
  const large = (program: string) => idle(program, { env: { TEXT: 'x'.repeat(60_000) } });
  const shop = await StateShop.open();
  for (const program of ['v1', 'v2', 'v3'])
    await shop.deploy(file(Object.fromEntries(range(1, 18).map((n) => [`s${n}`, large(program)]))));
  t.same(listRollbackTargets(shop.history), [2]);
  t.equal(shop.history.deployments.length, 2);

  await shop.deploy({ schedules: { report: scheduled('v4') } });
  t.same(listRollbackTargets(shop.history), [3], 'the newest step is never merged');
});

for (const [name, second] of Object.entries({
  'another version': { web: idle('v2'), mail: idle('v1') },
  'a new service': { web: idle('v1'), mail: idle('v1'), cache: idle('v1') },
  'a pruned service': { web: idle('v1') },
})) {
  t.test(`small changes keep the release before ${name} reachable`, async (t) => {
    const first = {
      services: { web: idle('v1'), mail: idle('v1') },
      schedules: { report: scheduled('v1') },
    };
    const shop = await StateShop.open(first);
    await shop.deploy({ services: second, schedules: { report: scheduled('v2') } }, PRUNE);
    for (const n of range(3, 13)) {
      const web = { ...second.web, spreadBy: `label${n}` };
      await shop.deploy({ services: { web }, schedules: { report: scheduled(`v${n}`) } });
    }
    t.same(listRollbackTargets(shop.history), [1, ...range(4, 12)]);

    await shop.rollBack({ to: 1 });
    t.same(shop.running(), { web: '', mail: '', report: 'v1' });
    t.equal(shop.service('shop.web').spreadBy, null);
  });
}

t.test('a new application drops only the histories of applications without parts', async (t) => {
  const shop = await StateShop.open();
  await shop.apply({ name: 'serving', services: { web: idle('v1') } });
  await shop.apply({ name: 'scheduled', schedules: { report: scheduled('v1') } });
  await shop.apply({ name: 'empty', schedules: { report: scheduled('v1') } });
  shop.accept({ type: 'removeSchedule', id: scheduleId('empty.report') });
  await shop.apply({ name: 'waiting', services: { web: runs('crash') } });
  shop.settle();
  shop.accept({ type: 'removeService', id: 'waiting.web' });
  shop.settle();

  await shop.deploy(release('v1'));
  t.same([...shop.state.deployments.byApplication.keys()].sort(), [
    'scheduled',
    'serving',
    'shop',
    'waiting',
  ]);
});

t.test('a team neither sees nor restores what is outside its scope', async (t) => {
  const team = callerOf('execute', ['shop.*']);
  const inQueue = (queue: string) => ({
    report: { every: '1h', task: { ...scheduled('v1').task, queue } },
  });
  const shop = await StateShop.open(
    { schedules: inQueue('billing') },
    { schedules: inQueue('shop.jobs') },
  );
  await t.rejects(shop.call('rollbackApplication', SHOP, team), { code: 'permissionDenied' });
  await t.rejects(shop.call('listDeployments', SHOP, callerOf('execute', ['blog.*'])), {
    code: 'applicationNotFound',
  });
  t.match(await shop.call('listDeployments', SHOP, team), {
    deployments: [{ changes: [{ id: 'shop.report' }] }, { changes: [] }],
    rollbackTargets: [1],
  });

  await shop.deploy({ schedules: inQueue('billing') });
  await t.rejects(shop.call('rollbackApplication', SHOP, team), { code: 'scheduleNotFound' });
});

t.test('an application is known if it has a history or any part', async (t) => {
  const shop = await StateShop.open();
  const list = (id: string) => shop.call('listDeployments', { params: { id } });
  shop.recordsDeployments = false;
  await shop.apply({ name: 'a', services: { web: idle('v1') } });
  await shop.apply({ name: 'b', schedules: { report: scheduled('v1') } });
  shop.recordsDeployments = true;
  shop.createVolume('c.data');
  await shop.apply({ name: 'c', services: { web: idle('v1', DATA) } }, { adopt: 'true' });
  await shop.apply({ name: 'c' }, PRUNE);
  shop.state.deployments.byApplication.delete('c');
  await shop.apply({ name: 'd', schedules: { report: scheduled('v1') } });
  shop.accept({ type: 'removeSchedule', id: scheduleId('d.report') });
  shop.settle();

  for (const id of ['a', 'b', 'c', 'd']) t.match(await list(id), { rollbackTargets: [] });
  await t.rejects(list('e'), { code: 'applicationNotFound' });
});

t.test('a team cannot restore a schedule whose containers have labels', async (t) => {
  const run = { type: 'container' as const, image: 'job', containerLabels: { a: 'b' } };
  const queue = 'shop.jobs';
  const plain = { ...scheduled('v2').task, queue };
  for (const definition of [
    { task: { run, queue } },
    { task: { run, queue, array: { from: 1, to: 2 } } },
    { workflow: { queue, tasks: [{ id: 'a', run, queue }] } },
  ]) {
    const shop = await StateShop.open(
      { schedules: { report: { every: '1h', ...definition } } },
      { schedules: { report: { every: '1h', task: plain } } },
    );
    await t.rejects(shop.call('rollbackApplication', SHOP, callerOf('execute', ['shop.*'])), {
      message: /cannot have containerLabels/,
    });
  }
});
