/**
 * The rare cases of the rules 9 to 15 of src/model/deployment.ts.
 * unit/cluster/commands/deployments/rules.test.ts has the main case of each row.
 */

import {
  allAt,
  MIGRATES,
  PRUNE,
  release,
  runs,
  scheduled,
  UPDATE,
} from '../../support/deployments/shop.ts';
import {
  countsCrash,
  countsCrashNow,
  openWithBrokenMail,
  PORT,
  WITH_KEY,
} from '../../support/deployments/situations.ts';
import { database, file, StateShop } from '../../support/deployments/state-shop.ts';
import t from '../../support/exact-tap.ts';

t.test('9: a service of which only the settings have changed keeps its instances', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const ids = shop.instanceIds('worker');
  await shop.begin(release('v1', { web: runs('slow'), worker: runs('v1', { spreadBy: 'zone' }) }));
  shop.crashWeb();
  t.same(shop.instanceIds('worker'), ids);
  t.match(shop.service('shop.worker'), { spreadBy: null, rollout: { state: 'complete' } });
});

t.test('9: a new route is taken back', async (t) => {
  const routed = (host: string) => runs('v1', { ports: ['http'], route: { host } });
  const shop = await StateShop.open(file({ web: runs('v1'), api: routed('a.example') }));
  await shop.begin(file({ web: runs('slow'), api: routed('b.example') }));
  shop.crashWeb();
  t.equal(shop.service('shop.api').version, 1);
});

t.test('9: a service returns to the target of a rollback that was under way', async (t) => {
  const shop = await StateShop.open(release('v0'), release('v1'));
  shop.accept({ type: 'rollbackService', id: 'shop.worker', version: 1, requestId: 'r' });
  await shop.begin(release('v2', { web: runs('slow') }));
  shop.crashWeb();
  t.same(shop.running(), { ...allAt('v1'), worker: 'v0' });
});

t.test('9: a version that has served is a target, even if its rollout is unfinished', async (t) => {
  const shop = await StateShop.open();
  shop.recordsDeployments = false;
  shop.holdsStarts = true;
  await shop.begin(file({ web: runs('v1'), mail: runs('v1', { replicas: 2 }) }));
  for (const id of ['shop.web', 'shop.mail']) shop.setHealth('v1@n1:starting', 'healthy', id);
  shop.run(1);
  shop.recordsDeployments = true;

  shop.holdsStarts = false;
  await shop.begin(file({ web: runs('slow'), mail: runs('v2') }));
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', mail: 'v1 v1' });
});

t.test('9: old code that still waits at its gate is not taken for the old version', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v2', { web: runs('slow') }));
  await shop.begin(release('v1', { web: runs('v3', MIGRATES) }));
  shop.reportExit(`${shop.findMigration('web')}`, 1);
  shop.advanceDeployments();
  shop.untilState('failed');
  t.same(shop.running(), allAt('v1'));
});

t.test('9: a late crash is excused while one replica of the database is replaced', async (t) => {
  const shop = new StateShop(20, 1);
  const db = (image: string) => ({ ...database(image), replicas: 2 });
  const onFirst = { constraints: [{ label: 'host', operator: 'in' as const, values: ['n1'] }] };
  await shop.deploy(file({ db: db('v1'), worker: runs('v1', onFirst) }));
  await shop.begin(file({ db: db('slow'), worker: runs('v2', onFirst) }));
  t.equal(countsCrashNow(shop), false);
});

t.test('9: the deployment names the earliest failure', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('slow'));
  for (const name of ['worker', 'web']) {
    shop.nowMs += 1;
    shop.reportExit(shop.find('v2@n1:starting', `shop.${name}`).instance.id, 1);
  }
  shop.settle();
  t.equal(shop.latest.failure?.serviceId, 'shop.worker');
});

t.test('9: a failed migration names the services that have waited for it', async (t) => {
  const migrating = await StateShop.open(release('v1'));
  await migrating.begin(release('v2', { web: runs('v2', MIGRATES) }));
  migrating.endMigration('web', 1);
  migrating.untilState('failed');
  t.same(migrating.latest.failure?.waitingIds, ['shop.worker']);
  t.same(migrating.running(), allAt('v1'));

  const shop = await StateShop.open(release('v1'));
  await shop.fail(release('crash'));
  t.equal(shop.latest.failure?.waitingIds, undefined);
});

t.test('9: a late crash does not count if the release cannot be at fault', async (t) => {
  const open = () => StateShop.open(release('v1'));
  t.equal(await countsCrash(await open(), { worker: runs('v1') }), false, 'it is unchanged');
  t.equal(await countsCrash(await open(), { worker: runs('v1', { replicas: 2 }) }), false);

  const first = await StateShop.open();
  t.equal(await countsCrash(first, {}), false, 'in a first deployment');

  const unchanged = await open();
  await countsCrash(unchanged, { worker: runs('v1') });
  t.equal(unchanged.service('shop.worker').rollout.state, 'complete');
});

t.test('9: a late crash does not count if the old version kept crashing too', async (t) => {
  const countsAfter = async (oldCrashes: number, calmMs = 0) => {
    const shop = await StateShop.open(release('v1'));
    for (let count = 0; count < oldCrashes; count++) {
      shop.crash('v1@n1', 'shop.worker');
      shop.nowMs += 20_000;
      shop.run(2);
    }
    shop.nowMs += calmMs;
    return countsCrash(shop, {});
  };

  t.equal(await countsAfter(3), false);
  t.equal(await countsAfter(2), true, 'two crashes are no crash loop');
  t.equal(await countsAfter(3, 300_000), true, 'the crash loop was over');
});

t.test('9: a late crash does not count in a rollback', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'));
  shop.holdsStarts = true;
  await shop.beginRollback();
  shop.settle();
  shop.setHealth('v1@n1:starting', 'healthy', 'shop.worker');
  shop.run(2);
  t.equal(countsCrashNow(shop), false);
});

t.test('9: a late crash counts if only the value of a secret has changed', async (t) => {
  const worker = runs('v1', WITH_KEY);
  const shop = await StateShop.open();
  shop.setSecret('old');
  await shop.deploy({ ...release('v1', { worker }), ...WITH_KEY });
  shop.setSecret('new');
  await shop.begin({ ...release('v1', { web: runs('slow'), worker }), ...WITH_KEY });
  t.equal(countsCrashNow(shop), true);
});

t.test('9: only a database of the application that is away excuses a late crash', async (t) => {
  const open = () => StateShop.open(release('v1', { db: database('v1') }));
  t.equal(await countsCrash(await open(), {}), true, 'the database is serving');
  t.equal(await countsCrash(await open(), { db: database('v2') }), true, 'it has been replaced');
  t.equal(await countsCrash(await open(), { db: database('slow') }), false, 'it is being replaced');
  t.equal(await countsCrash(await open(), { db: { ...database('v1'), replicas: 0 } }), true);

  const waiting = { ...database('v2'), dependsOn: ['web'] };
  t.equal(await countsCrash(await open(), { db: waiting }), true, 'it has yet to be stopped');
  const withoutDatabase = await StateShop.open(release('v1'));
  t.equal(await countsCrash(withoutDatabase, { db: waiting }), true, 'it has yet to start');

  const down = await open();
  down.setHealth('v1@n1', 'unhealthy', 'shop.db');
  t.equal(await countsCrash(down, {}), false, 'it is unhealthy');

  const removed = await open();
  removed.holdsStops = true;
  removed.remove('db');
  await removed.begin(release('v2', { web: runs('slow') }));
  removed.run(3);
  t.equal(countsCrashNow(removed), true, 'it is being removed');

  const foreign = await StateShop.open(release('v1'));
  await foreign.define(database('slow'), 'db');
  t.equal(await countsCrash(foreign, {}), true, 'it belongs to no application');

  const itself = await StateShop.open(release('v1', { worker: database('v1') }));
  t.equal(await countsCrash(itself, { worker: database('v2') }), true, 'it has crashed itself');
});

t.test('9: an instance that turned unhealthy while the database was away is excused', async (t) => {
  const shop = await StateShop.open(release('v1', { db: database('v1') }));
  await shop.begin(release('v2', { web: runs('slow'), db: database('slow') }));
  shop.holdsStarts = true;
  shop.setHealth('v2@n1', 'unhealthy', 'shop.worker');
  shop.run(1);
  shop.setHealth('v2@n1:starting', 'healthy', 'shop.db');
  shop.run(2);
  shop.setHealth('v2@n1:starting', 'healthy', 'shop.worker');
  shop.run(1);
  t.equal(shop.service('shop.worker').failureCount, 1);
  t.equal(shop.latest.state, 'progressing');
});

t.test('10: a database whose new code is still starting does not go back', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), db: database('v1') }));
  await shop.begin(file({ web: runs('slow'), db: database('slow') }));
  shop.crash('v2@n1:starting', 'shop.web');
  t.equal(shop.latest.state, 'failed', 'and the deployment does not wait for it');
  t.same(shop.running(), { web: 'v1', db: 'slow' });
});

t.test('10: it is enough that one of the two versions is a single writer', async (t) => {
  for (const [before, after] of [
    [database('v1'), runs('v2')],
    [runs('v1'), database('v2')],
  ] as const) {
    const shop = await StateShop.open(file({ web: runs('v1'), db: before }));
    await shop.begin(file({ web: runs('slow'), db: after }));
    shop.crashWeb();
    t.same(shop.kept, { db: 'singleWriter' });
  }
});

t.test('10: a database goes back if its new code has not run', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), db: database('v1') }));
  await shop.begin(file({ web: runs('v2', MIGRATES), db: database('v2') }));
  shop.endMigration('web', 1);
  shop.untilState('failed');
  t.equal(shop.service('shop.db').version, 1);
  t.same(shop.kept, {});
});

t.test(
  '10: a database that stays does not start a version that is still at its gate',
  async (t) => {
    const shop = await StateShop.open(file({ web: runs('v1'), db: database('v1') }));
    await shop.begin(file({ web: runs('slow'), db: database('v2') }));
    shop.holdsPreflights = true;
    await shop.begin(file({ web: runs('slow'), db: database('v3') }));
    shop.crashWeb();

    shop.holdsPreflights = false;
    shop.run(3);
    t.same(shop.running(), { web: 'v1', db: 'v2' });
    t.equal(shop.service('shop.db').version, 2);

    await shop.deploy(file({ web: runs('v3'), db: database('v3') }));
    t.same(shop.running(), { web: 'v3', db: 'v3' }, 'the next file opens the gate');
  },
);

t.test('10: a database that was only renamed gets its old name and its node back', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), old: database('v1') }));
  await shop.begin(file({ web: runs('slow'), next: database('v1') }), PRUNE);
  shop.join('n2', { slots: 100 });
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', old: 'v1' });
  t.equal(shop.instances('shop.old'), 'v1@n1');
});

t.test(
  '10: a pruned database does not return after a user has removed its successor',
  async (t) => {
    const shop = await StateShop.open(file({ web: runs('v1'), old: database('v1') }));
    await shop.begin(file({ web: runs('slow'), next: database('v2') }), PRUNE);
    shop.remove('next');
    shop.untilState('failed');
    t.same(shop.running(), { web: 'v1' });
    t.same(shop.kept, { next: 'changedByUser', old: 'singleWriter' });
  },
);

t.test('10: a database that was updated and then pruned returns with its newer code', async (t) => {
  const withPort = (image: string) => ({ ...database(image), ...PORT });
  const shop = await StateShop.open(file({ web: runs('v1'), db: withPort('v1') }));
  await shop.begin(file({ web: runs('slow'), db: withPort('v2') }));
  await shop.begin(file({ web: runs('slow'), proxy: runs('v1', PORT) }), PRUNE);
  t.same(shop.running(), { web: 'slow v1', proxy: 'v1' });
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', db: 'v2' });
});

t.test('10: any other service that was updated and then pruned returns as it was', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), old: runs('v1', PORT) }));
  await shop.begin(file({ web: runs('slow'), old: runs('v2', PORT) }));
  await shop.begin(file({ web: runs('slow'), proxy: runs('v1', PORT) }), PRUNE);
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', old: 'v1' });
});

t.test('10: the members of a cluster may use the same path', async (t) => {
  const shop = await StateShop.open(
    file({ web: runs('v1'), a: database('v1'), b: database('v1') }),
  );
  await shop.begin(file({ web: runs('slow'), a: { ...database('v1'), spreadBy: 'zone' } }));
  shop.crashWeb();
  t.same(shop.kept, {});
  t.equal(shop.service('shop.a').spreadBy, null);
});

t.test('11: a database that has only got a wrong secret goes back', async (t) => {
  const withKey = {
    ...file({ web: runs('v1'), db: { ...database('v1'), ...WITH_KEY } }),
    ...WITH_KEY,
  };
  const shop = await StateShop.open();
  shop.setSecret('right');
  await shop.deploy(withKey);
  shop.setSecret('crash');
  await shop.fail(withKey);
  t.same([shop.kept, shop.secrets('db')], [{}, ['right']]);
});

t.test('11: a pruned service gets the current value if its own value is gone', async (t) => {
  const shop = await StateShop.open();
  shop.setSecret('old');
  await shop.deploy({ ...file({ old: runs('v1', { ...PORT, ...WITH_KEY }) }), ...WITH_KEY });
  await shop.begin(file({ web: runs('slow', PORT) }), PRUNE);
  for (const value of ['newer', 'newest']) shop.setSecret(value);
  shop.crashWeb();
  t.same(shop.secrets('old'), ['newest']);
});

t.test('11: a pruned service returns with the values that it had', async (t) => {
  const shop = await StateShop.open();
  shop.setSecret('old');
  await shop.deploy({ ...file({ old: runs('v1', { ...PORT, ...WITH_KEY }) }), ...WITH_KEY });
  shop.setSecret('new');
  await shop.fail(file({ next: runs('crash', PORT) }), PRUNE);
  t.same(shop.secrets('old'), ['old']);
});

t.test('12: a new database gives way to a pruned service that returns', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), old: runs('v1', PORT) }));
  await shop.begin(file({ web: runs('slow'), db: { ...database('v1'), ...PORT } }), PRUNE);
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', old: 'v1' });
});

t.test('12: a pruned service returns only after a new exclusive service has ended', async (t) => {
  const shop = await StateShop.open(
    file({ web: runs('v1'), old: runs('v1', { exclusive: true }) }),
  );
  await shop.begin(file({ web: runs('slow'), next: runs('v2', { exclusive: true }) }), PRUNE);
  shop.holdsStops = true;
  shop.crash('v2@n1:starting', 'shop.web');
  shop.run(2);
  t.same(shop.running(), { web: 'v1', next: 'v2', old: '' });

  shop.releaseStops();
  t.same(shop.running(), { web: 'v1', old: 'v1' });
});

t.test('12: a pruned service returns even if its removal is still under way', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), old: runs('v1', PORT) }));
  shop.holdsStops = true;
  await shop.begin(file({ web: runs('slow'), next: runs('v2', PORT) }), PRUNE);
  shop.crash('v2@n1:starting', 'shop.web');
  t.equal(shop.latest.state, 'rollingBack');

  shop.releaseStops();
  shop.untilState('failed');
  t.same(shop.running(), { web: 'v1', old: 'v1' });
});

t.test('13: another try at a first deployment is a first deployment too', async (t) => {
  const shop = await StateShop.open();
  await shop.fail(file({ web: runs('crash') }));
  await shop.fail(file({ web: runs('crash'), mail: runs('crash') }));
  t.same(shop.running(), { web: '', mail: '' });
});

t.test('13: a file that supersedes a first deployment is a first deployment too', async (t) => {
  const shop = await StateShop.open();
  await shop.begin(file({ web: runs('v1'), mail: runs('slow') }));
  await shop.fail(file({ web: runs('v1'), mail: runs('crash') }));
  t.same(shop.running(), { web: 'v1', mail: '' });
});

t.test('13: a service that is being removed is nothing to go back to', async (t) => {
  const shop = await StateShop.open(file({ old: runs('v1') }));
  shop.holdsStops = true;
  shop.remove('old');
  await shop.fail(file({ web: runs('crash') }));
  t.same(shop.kept, { web: 'noEarlierVersion' });
});

t.test('13: a first deployment that a user has ended cannot succeed any more', async (t) => {
  const shop = await StateShop.open();
  await shop.begin(release('v1', { web: runs('slow') }));
  shop.remove('web');
  t.same(shop.kept, { web: 'changedByUser', worker: 'noEarlierVersion' });
  t.match(shop.history, { plan: null, deployments: [{ state: 'failed' }] });
});

t.test('13: a file that prunes something is no first deployment', async (t) => {
  const withSchedule = await StateShop.open({ schedules: { report: scheduled('v1') } });
  await withSchedule.fail(file({ web: runs('crash') }), PRUNE);
  t.same(withSchedule.running(), { report: 'v1' });

  const withService = await StateShop.open(file({ old: runs('v1', { replicas: 0 }) }));
  await withService.fail(file({ web: runs('crash') }), PRUNE);
  t.same(withService.running(), { old: '' });
});

t.test('13: a failed first deployment holds no schedule back', async (t) => {
  const handled = (name: string) => ({
    report: { every: '1h', task: { run: { type: 'handler' as const, name } } },
  });
  const shop = await StateShop.open({ schedules: handled('report') });
  await shop.fail({ ...file({ web: runs('crash') }), schedules: handled('sendReport') });
  t.equal(shop.schedule().isPruned, false);
});

t.test('14: a file without changes tries the failed rollout again', async (t) => {
  const shop = await openWithBrokenMail();
  await shop.fail(release('v1', { mail: runs('crash') }));
  t.same(shop.changes, ['update service mail']);
});

t.test('14: a file without changes does not adopt a rollout that is under way', async (t) => {
  const unchanged = await openWithBrokenMail(runs('slow'));
  const result = await unchanged.store({
    ...release('v1', { mail: runs('slow') }),
    queues: { mail: { concurrency: 1 } },
  });
  t.equal(result.deployment, undefined);
});

t.test('14: a service whose gate another service has closed counts as changed', async (t) => {
  const shop = await openWithBrokenMail();
  await shop.begin(release('v2', { web: runs('v2', MIGRATES), mail: runs('v2') }));
  shop.endMigration('web', 1);
  shop.run(2);
  t.same(shop.running(), { ...allAt('v1'), mail: '' });
  t.same(shop.kept, { mail: 'noEarlierVersion' });

  await shop.deploy(release('v1', { web: runs('v3'), mail: runs('v2') }));
  t.same(shop.changes, ['update service web', 'update service mail']);
});

t.test('14: a new setting of a database that has stayed is no repeat', async (t) => {
  const shop = await StateShop.open(file({ db: database('v1'), log: database('v1', '/srv/log') }));
  const log = database('v2', '/srv/log');
  await shop.begin(file({ db: database('slow'), log }));
  shop.crash('v2@n1:starting', 'shop.db');
  await shop.store(file({ db: database('slow'), log: { ...log, spreadBy: 'zone' } }));
  t.same(shop.changes, ['update service log']);
});

t.test('14: a migration that has yet to succeed holds the other services back', async (t) => {
  const mail = runs('v1', MIGRATES);
  const shop = await openWithBrokenMail(mail);
  shop.endMigration('mail', 1);
  await shop.begin(release('v2', { mail }));
  t.match(shop.running(), allAt('v1'));

  shop.endMigration('mail', 1);
  shop.untilState('failed');
  t.same(shop.kept, { mail: 'noEarlierVersion' });
});

t.test('14: a migration that is still running holds the other services back', async (t) => {
  const mail = runs('v1', MIGRATES);
  const shop = await openWithBrokenMail(mail);
  await shop.begin(release('v2', { mail }));
  t.match(shop.running(), allAt('v1'));
});

t.test(
  '14: after a failed first deployment, only a repair waits for the broken service',
  async (t) => {
    const repaired = await StateShop.open();
    await repaired.fail(release('v1', { web: runs('crash'), mail: runs('crash') }));
    await repaired.fail(release('v1', { mail: runs('crash') }));
    t.equal(repaired.latest.failure?.serviceId, 'shop.mail');

    const updated = await StateShop.open();
    await updated.fail(release('v1', { mail: runs('crash') }));
    updated.run(2);
    await updated.deploy(release('v2', { mail: runs('crash') }));
    t.match(updated.running(), allAt('v2'));
  },
);

t.test('14: if a failed file is repeated, the service at fault counts as changed', async (t) => {
  const db = database('crash');
  const failed = async () => {
    const shop = await StateShop.open(release('v1', { db: database('v1') }));
    await shop.fail(release('v2', { db, mail: runs('v2') }));
    return shop;
  };
  const outcomeOf = async (manifest: ReturnType<typeof release>) => {
    const shop = await failed();
    await shop.store(manifest);
    shop.until(() => shop.latest.finishedAt !== null);
    return shop.latest.state;
  };

  const repeated = release('v2', { db, mail: runs('v2') });
  t.equal(await outcomeOf(repeated), 'failed');
  t.equal(await outcomeOf(release('v3', { db })), 'succeeded', 'other code');
  t.equal(
    await outcomeOf(release('v2', { db, cache: runs('v2') })),
    'succeeded',
    'another service',
  );
  const schedules = { digest: scheduled('v2') };
  t.equal(await outcomeOf({ ...repeated, schedules }), 'succeeded', 'another schedule');
});

t.test('15: if the old version hangs, the deployment ends at its deadline', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v2', { web: runs('slow') }));
  shop.holdsStarts = true;
  shop.crash('v2@n1:starting', 'shop.web');
  shop.crash('v1@n1:starting', 'shop.worker');
  shop.elapse(UPDATE.progressDeadline - 1);
  t.equal(shop.latest.state, 'rollingBack');
  shop.elapse(1);
  t.equal(shop.latest.state, 'failed');
});

t.test('15: the end does not wait for a service that returns to no replicas', async (t) => {
  const shop = await StateShop.open(release('v1', { worker: runs('v1', { replicas: 0 }) }));
  await shop.begin(release('v2', { web: runs('slow'), worker: runs('v2', { replicas: 1 }) }));
  shop.crash('v2@n1:starting', 'shop.web');
  t.equal(shop.latest.state, 'failed');
  t.same(shop.running(), { ...allAt('v1'), worker: '' });
  t.equal(shop.service('shop.worker').rollout.failure, null);
});
