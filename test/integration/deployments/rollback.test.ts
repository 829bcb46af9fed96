/** The rollback of an application, and its history. shop.ts explains the helpers. */

import { toWallTime } from '../../../src/model/dates.ts';
import { getVersion } from '../../../src/model/service.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { Manifest } from '../../../src/protocol/schemas/services.ts';
import {
  allAt,
  DATA,
  keptOf,
  MIGRATES,
  PRUNE,
  release,
  runs,
  SHOP,
  Shop,
  scheduled,
} from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { callerOf } from '../../support/services/service-cluster.ts';

const WEB = { params: { id: 'shop.web' } };
const REPORT = { params: { id: 'shop.report' } };

t.test('24: each rollback goes back one deployment, without a migration', async (t) => {
  const shop = await Shop.open();
  for (const program of ['v1', 'v2', 'v3']) {
    await shop.apply(release(program, { web: runs(program, MIGRATES) }));
    await shop.cluster.succeed(await shop.untilMigrating('web'));
    await shop.until('succeeded');
  }

  t.match(await shop.rollback({ requestId: 'a' }), { number: 4, rollbackTo: 2 });
  t.match(await shop.rollback(), { number: 4 }, 'a second person joins the rollback');
  await shop.until('succeeded');
  t.match(await shop.rollback({ requestId: 'a' }), { number: 4 }, 'a repeat changes nothing');
  t.same(shop.running(), allAt('v2'));

  await shop.rollback();
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v1'));
  await t.rejects(shop.rollback(), { code: 'deploymentConflict', message: /no earlier/ });
});

t.test('24: what was pruned returns, and what was added goes, also after a restart', async (t) => {
  const run = { type: 'handler' as const, name: 'work', input: 'x'.repeat(20_000) };
  const shop = await Shop.open({
    ...release('v1'),
    schedules: { report: { cron: '0 3 * * *', task: { run } } },
  });
  await shop.cluster.call('pauseSchedule', REPORT);
  const { task, dueAt } = shop.report;
  await shop.deploy(
    { services: { web: runs('v2'), mailer: runs('v2') }, schedules: { extra: scheduled('v2') } },
    PRUNE,
  );
  await shop.cluster.restartManager();
  await shop.cluster.join('w1', 'a');

  await shop.rollback();
  await shop.until('succeeded');
  t.same(shop.running(), { ...allAt('v1'), report: 'work' });
  t.match(shop.report, { paused: true, dueAt, task: { input: task.input } });
});

t.test('25, 26: secrets, scaling, pauses and the database stay', async (t) => {
  const secrets = ['KEY'];
  const shop = await Shop.open();
  for (const program of ['v1', 'v2']) {
    await shop.setSecret(`key of ${program}`);
    const services = {
      web: runs(program, { replicas: 2 }),
      worker: runs(program, { secrets }),
      db: runs(program, DATA),
    };
    await shop.deploy({ secrets, ...release(program, services) });
  }
  await shop.cluster.scale('shop.web', 1);
  await shop.cluster.call('pauseSchedule', REPORT);

  await shop.rollback();
  t.same(keptOf(await shop.until('succeeded')), { 'shop.db': 'singleWriter' });
  t.same(shop.running(), { ...allAt('v1'), db: 'v2' });
  t.same([shop.secretsOf('worker'), shop.report.paused], [['key of v2'], true]);
});

t.test('26: a database that was updated and then pruned returns with its newer code', async (t) => {
  const shop = await Shop.open(
    ...['v1', 'v2'].map((program) => release(program, { db: runs(program, DATA) })),
  );
  await shop.deploy(release('v3'), PRUNE);

  await shop.rollback({ to: 1 });
  await shop.until('succeeded');
  t.same(shop.running(), { ...allAt('v1'), db: 'v2' });
});

t.test('27: a rollback does not wait for a migration that hangs', async (t) => {
  const shop = await Shop.open(release('v1'), release('v2'));
  const instances = shop.instanceIds();
  await shop.apply(release('v3', { web: runs('v3', MIGRATES), mailer: runs('v3') }));
  const migration = await shop.untilMigrating('web');

  t.match(await shop.rollback(), { rollbackTo: 2 });
  await shop.until('succeeded');
  await shop.cluster.succeed(migration);
  await shop.cluster.elapse(1000);
  t.same([shop.running(), shop.instanceIds()], [allAt('v2'), instances]);
});

t.test('28: after a failed apply, a rollback needs a target', async (t) => {
  const shop = await Shop.open(release('v1'), release('v2'));
  await shop.apply(release('crash'));
  await shop.until('failed');

  await t.rejects(shop.rollback(), { code: 'deploymentConflict', message: /rollback shop --to 1/ });
  await t.rejects(shop.rollback({ to: 3 }), { code: 'deploymentConflict', message: /one of 1$/ });
  await shop.rollback({ to: 1 });
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v1'));
});

/** Deployment 3 is bad, and has added a service. Deployment 4 has just begun to take it back. */
async function beginRollback(): Promise<Shop> {
  const bad = release('bad', { mailer: runs('bad') });
  const shop = await Shop.open(release('v1'), release('v2'), bad);
  await shop.rollback();
  return shop;
}

t.test('17: if the fixes that interrupt a rollback fail, the rollback is finished', async (t) => {
  const shop = await beginRollback();
  await shop.apply(release('v3'));
  await shop.apply(release('crash'));
  await shop.until('rollingBack');
  const web = must(shop.cluster.state.services.byId.get('shop.web'), 'web exists');
  t.match(getVersion(web).template.task.run, { argv: ['v2'] }, 'the bad release does not return');

  await shop.cluster.restartManager();
  await shop.cluster.join('w1', 'a');
  t.match(await shop.until('succeeded'), { number: 7, rollbackTo: 2 });
  t.same(shop.running(), allAt('v2'));
  await t.rejects(shop.rollback(), { message: /deployment 6 has failed.*--to 1/ }, 'rule 28');

  await shop.apply(release('crash'));
  t.match(await shop.until('failed'), { number: 8 }, 'the rollback is finished only once');
});

t.test(
  '17: a fix that comes while the first fix goes back keeps the rollback in mind',
  async (t) => {
    const shop = await beginRollback();
    await shop.apply(release('crash'));
    await shop.until('rollingBack');
    await shop.apply(release('crash'));
    await shop.until('succeeded');
    t.same(shop.running(), allAt('v2'));
  },
);

t.test('17, 21: a rollback is not resumed after a user has removed a service', async (t) => {
  const shop = await beginRollback();
  await shop.apply(release('slow'));
  await shop.cluster.call('removeService', WEB);
  t.match(await shop.until('failed'), { number: 5 });
  t.equal(shop.running()['web'], undefined);

  await shop.apply(release('crash'));
  t.match(await shop.until('failed'), { number: 6 }, 'a later failure does not resume it either');
});

t.test('14, 17: a fix whose database crashes fails again after the rollback', async (t) => {
  const db = runs('v1', DATA);
  const shop = await Shop.open(release('v1', { db }), release('bad', { db }));
  const fix = release('v3', { db: runs('crash', DATA) });
  await shop.rollback();
  await shop.apply(fix);
  t.match(await shop.until('succeeded'), { rollbackTo: 1 });

  await shop.apply(fix);
  t.match(await shop.until('failed'), { failure: { serviceId: 'shop.db' } });
});

for (const fixState of ['progressing', 'succeeded'] as const)
  t.test(`17, 24: the rollback of a fix skips the bad release (${fixState})`, async (t) => {
    const shop = await beginRollback();
    await shop.apply(release('v3'));
    await shop.until(fixState);

    t.match(await shop.rollback(), { rollbackTo: 2 });
    await shop.until('succeeded');
    t.same(shop.running(), allAt('v2'));
  });

t.test('17, 24: a release to which a user has returned is no longer skipped', async (t) => {
  const shop = await beginRollback();
  await shop.deploy(release('v3'));
  await shop.rollback({ to: 3 });
  await shop.until('succeeded');

  await shop.deploy(release('v4'));
  t.match(await shop.rollback(), { rollbackTo: 3 });
});

t.test('17: an interrupted rollback is forgotten once a fix has succeeded', async (t) => {
  const shop = await Shop.open(release('v1'), release('v2'));
  await shop.rollback();
  await shop.deploy(release('v3'));
  await shop.apply(release('crash'));
  await shop.until('failed');
  t.same(shop.running(), allAt('v3'));
});

t.test('30: a failed rollback is taken back, and can be tried again', async (t) => {
  const shop = await Shop.open(release('v1'), release('v2'));
  shop.cluster.brokenNodeId = 'w1';
  await shop.rollback();
  await shop.until('failed');
  t.same(shop.running(), allAt('v2'));

  shop.cluster.brokenNodeId = '';
  await shop.rollback();
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v1'));
});

t.test('3, 31: a single run is made up after its deployment, and is never repeated', async (t) => {
  const shop = await Shop.open();
  const { clockSegments, nowMs } = shop.cluster.state;
  const at = new Date(toWallTime(clockSegments, nowMs) + 2000).toISOString();
  await shop.apply({
    services: { web: runs('v1', MIGRATES) },
    schedules: { report: scheduled('v1', { at }) },
  });
  await shop.cluster.elapse(3000);
  await shop.cluster.succeed(await shop.untilMigrating('web'));
  await shop.until('succeeded');
  await shop.cluster.elapse(500);
  t.equal(shop.report.submitted, 1);

  await shop.deploy({ services: { web: runs('v2') } }, PRUNE);
  await shop.rollback();
  t.same(keptOf(await shop.until('succeeded')), { 'shop.report': 'timePassed' });
  t.same(shop.running(), { web: 'v1' });
});

t.test('the history is bounded by its length and by its size', async (t) => {
  const shop = await Shop.open();
  const applyMany = async (count: number, content: string) => {
    const files = [{ target: '/a', content }];
    for (let index = 0; index < count; index++)
      await shop.apply({ services: { web: runs(`v${index}`, { replicas: 0, files }) } });
    const { deployments, rollbackTargets } = await shop.cluster.call('listDeployments', SHOP);
    return [deployments.length, rollbackTargets.length];
  };

  t.same(await applyMany(25, 'small'), [20, 10]);
  t.same(await applyMany(6, 'x'.repeat(120_000)), [20, 4]);
});

/** Deploys v1 and v2, and then 24 files that keep the code of v2. */
async function openAfterSmallChanges(change: (index: number) => Manifest): Promise<Shop> {
  const shop = await Shop.open(release('v1'), release('v2'));
  for (let index = 0; index < 24; index++)
    await shop.deploy({ ...release('v2'), ...change(index) });
  return shop;
}

const listTargets = async (shop: Shop) =>
  (await shop.cluster.call('listDeployments', SHOP)).rollbackTargets;

t.test('files that change only schedules keep the previous release reachable', async (t) => {
  const shop = await openAfterSmallChanges((index) => ({
    schedules: { report: scheduled(`r${index}`), [`added${index}`]: scheduled('added') },
  }));
  t.same(await listTargets(shop), [25, 24, 23, 22, 21, 20, 19, 18, 17, 1]);

  await shop.cluster.restartManager();
  await shop.cluster.join('w1', 'a');
  await shop.rollback({ to: 1 });
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v1'), 'the schedules of the merged steps are gone too');
});

t.test('so do files that change only the settings of a service', async (t) => {
  const shop = await openAfterSmallChanges((index) =>
    release('v2', { web: runs('v2', { replicas: 2 - (index % 2) }) }),
  );
  t.equal((await listTargets(shop)).at(-1), 1);

  await shop.deploy(release('v3'));
  t.equal((await listTargets(shop)).at(-1), 17, 'v2 is the previous release now');
});

t.test('the history of an application without parts is dropped', async (t) => {
  const shop = await Shop.open({ schedules: { report: scheduled('v1') } });
  await shop.cluster.call('removeSchedule', REPORT);
  await shop.apply({ ...release('v1'), name: 'blog' });
  t.same([...shop.cluster.state.deployments.byApplication.keys()], ['blog']);
});

t.test('a team neither sees nor restores what is outside its scope', async (t) => {
  const shop = await Shop.open(release('v1'));
  const { cluster } = shop;
  await shop.deploy({ services: { web: runs('v2') } }, PRUNE);
  const rollBackAs = (...scope: string[]) =>
    cluster.call('rollbackApplication', { ...SHOP, body: {} }, callerOf('execute', scope));
  const listAs = (...scope: string[]) =>
    cluster.call('listDeployments', SHOP, callerOf('read', scope));

  await t.rejects(listAs('blog.*'), { code: 'applicationNotFound' });
  await t.rejects(rollBackAs('blog.*'), { code: 'applicationNotFound' });

  // The pruned schedule was in the queue `default`.
  const { deployments } = await listAs('shop.*');
  t.match(deployments[0], { changes: [{ id: 'shop.web' }, { id: 'shop.worker' }] });
  await t.rejects(rollBackAs('shop.*'), { code: 'permissionDenied' });
  t.match(await rollBackAs('shop.*', 'default'), { author: 'execute' });
});

t.test('each state of a deployment is an event', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('crash'));
  await shop.until('failed');

  const { events } = await shop.cluster.call('listAuditEvents', { query: { limit: 1000 } });
  t.same(
    events
      .filter(({ kind }) => kind === 'deployment')
      .map(({ id, type }) => `${id} ${type}`)
      .reverse(),
    [
      'shop:1 deployment.progressing',
      'shop:1 deployment.succeeded',
      'shop:2 deployment.progressing',
      'shop:2 deployment.rollingBack',
      'shop:2 deployment.failed',
    ],
  );
});
