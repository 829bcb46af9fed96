/** The order in which the parts of a file take effect. shop.ts explains the helpers. */

import {
  allAt,
  DATA,
  MIGRATES,
  PRUNE,
  release,
  runs,
  Shop,
  scheduled,
  UPDATE,
} from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

const PORT = { ports: [{ name: 'main', static: 8000 }] };

t.test('1, 3, 4: after a failed migration, only the queue has changed', async (t) => {
  const shop = await Shop.open(release('v1'));
  const instances = shop.instanceIds();
  const file = release('v2', { web: runs('v2', MIGRATES), mailer: runs('v2') });

  t.match(await shop.apply({ ...file, queues: { mail: { concurrency: 3 } } }), { deployment: 2 });
  const migration = await shop.untilMigrating('web');
  await shop.cluster.elapse(2000);
  t.same(shop.running(), allAt('v1'));
  t.match(await shop.cluster.get('shop.worker'), { blocked: /the migration of service shop.web/ });

  await shop.cluster.crash(migration);
  t.match(await shop.until('failed'), {
    failure: { cause: 'rolloutFailed', serviceId: 'shop.web', instanceId: migration },
    changes: [
      { id: 'shop.web', version: 2, now: { version: 1, runs: 'v1' } },
      { id: 'shop.worker', fields: [/^command/], now: { version: 1, runs: 'v1' } },
      { id: 'shop.mailer', action: 'create', now: null },
      { id: 'shop.report', now: { runs: 'v1' } },
    ],
  });
  t.same(shop.instanceIds(), instances);
  t.equal(shop.cluster.state.queues.byName.get('mail')?.settings.concurrency, 3);
});

t.test('1: a service waits for all migrations, however long they take', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { web: runs('v2', MIGRATES), api: runs('v2', MIGRATES) }));

  await shop.cluster.succeed(await shop.untilMigrating('web'));
  await shop.cluster.elapse(UPDATE.progressDeadline + 2000);
  t.same(shop.running(), allAt('v1'));

  await shop.cluster.succeed(await shop.untilMigrating('api'));
  await shop.until('succeeded');
  t.same(shop.running(), { ...allAt('v2'), api: 'v2' });
});

t.test('1: after a long migration, a service has its whole deadline for other waits', async (t) => {
  const shop = await Shop.open(release('v1', { cache: runs('v1', { replicas: 0 }) }));
  const services = { web: runs('v2', MIGRATES), worker: runs('v2', { dependsOn: ['cache'] }) };
  await shop.apply(release('v2', services));
  await shop.cluster.elapse(UPDATE.progressDeadline + 2000);
  await shop.cluster.succeed(await shop.untilMigrating('web'));

  await shop.cluster.elapse(UPDATE.progressDeadline / 2);
  await shop.cluster.scale('shop.cache', 1);
  t.match(await shop.until('succeeded'), { number: 2 });
});

t.test('2: two migrations each get their own database, also through a proxy', async (t) => {
  const file = (program: string, migrates = {}) =>
    release(program, {
      a: runs(program),
      b: runs(program),
      proxy: runs('v1', { dependsOn: ['b'] }),
      web: runs(program, { ...migrates, dependsOn: ['a'] }),
      worker: runs(program, { ...migrates, dependsOn: ['proxy'] }),
    });
  const shop = await Shop.open(file('v1'));

  await shop.apply(file('v2', MIGRATES));
  const migrations = [await shop.untilMigrating('web'), await shop.untilMigrating('worker')];
  t.same(shop.running(), { ...allAt('v1'), a: 'v2', b: 'v2', proxy: 'v1' });
  for (const migration of migrations) await shop.cluster.succeed(migration);
  await shop.until('succeeded');
});

for (const [name, earlier, db] of [
  ['in a first deployment', [], runs('db')],
  ['that is new and has a volume', [release('v1')], runs('db', DATA)],
  ['that is new and has a port', [release('v1')], runs('db', PORT)],
  [
    'that was off',
    [release('v1', { db: runs('old', { ...DATA, replicas: 0 }) })],
    runs('db', { ...DATA, replicas: 1 }),
  ],
  [
    'that gets a port',
    [release('v1', { db: runs('old', DATA) })],
    runs('db', { ...DATA, ...PORT }),
  ],
] as const)
  t.test(`2: with dependsOn, a migration reaches a database ${name}`, async (t) => {
    const shop = await Shop.open(...earlier);
    await shop.apply(release('v2', { db, web: runs('v2', { ...MIGRATES, dependsOn: ['db'] }) }));

    await shop.untilRunning('db', 'db');
    await shop.cluster.succeed(await shop.untilMigrating('web'));
    await shop.until('succeeded');
    t.same(shop.running(), { ...allAt('v2'), db: 'db' });
  });

t.test('2: in a first deployment, a migration reaches a database without dependsOn', async (t) => {
  const shop = await Shop.open();
  await shop.apply(release('v1', { db: runs('db'), web: runs('v1', MIGRATES) }));
  await t.resolves(shop.untilRunning('db', 'db'));
});

t.test('2: a port can move to a service that has a migration', async (t) => {
  const shop = await Shop.open(release('v1', { worker: runs('v1', PORT) }));
  await shop.apply(release('v2', { web: runs('v2', { ...MIGRATES, ...PORT }) }));

  await shop.cluster.succeed(await shop.untilMigrating('web'));
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v2'));
});

t.test('3: a new schedule has missed no run of the time before its deployment ended', async (t) => {
  const shop = await Shop.open();
  const report = scheduled('v1', { every: '2s', catchUp: 'all' });
  await shop.apply({ services: { web: runs('v1', MIGRATES) }, schedules: { report } });
  await shop.cluster.elapse(7000);
  await shop.cluster.succeed(await shop.untilMigrating('web'));

  await shop.until('succeeded');
  await shop.cluster.elapse(2500);
  t.match(shop.report, { submitted: 1, missedRuns: 0, waitingRuns: [] });
});

t.test('5, 6: pruned parts go only after a success, and the schedule is held back', async (t) => {
  const report = scheduled('v1', { every: '1s', overlap: 'allow' });
  const shop = await Shop.open({ ...release('v1'), schedules: { report } });
  const instances = shop.instanceIds();
  const file = { services: { web: runs('v2', MIGRATES) } };

  await shop.apply(file, PRUNE);
  const { submitted } = shop.report;
  await shop.cluster.elapse(3000);
  t.equal(shop.report.submitted, submitted);

  await shop.cluster.crash(await shop.untilMigrating('web'));
  await shop.until('failed');
  await shop.cluster.elapse(1000);
  t.ok(shop.report.submitted > submitted, 'the schedule runs again');
  t.same(shop.instanceIds(), instances);

  await shop.apply(file, PRUNE);
  await shop.cluster.succeed(await shop.untilMigrating('web'));
  await shop.until('succeeded');
  t.same(shop.running(), { web: 'v2' });
});

for (const [name, fields] of Object.entries({
  'is exclusive': { exclusive: true },
  'has the port': PORT,
  'is global and has the port': { ...PORT, mode: 'global' as const },
  'has the volume': DATA,
  'has the room': { resources: { slots: 6 } },
})) {
  t.test(`7: a pruned service that ${name} stops after the migration, and returns`, async (t) => {
    const shop = await Shop.open(release('v1', { old: runs('v1', fields) }));
    const renamed = runs('v1', { ...fields, dependsOn: ['web'] });
    const worker = runs('crash', { dependsOn: ['renamed'] });

    await shop.apply(release('v2', { web: runs('v2', MIGRATES), renamed, worker }), PRUNE);
    await shop.cluster.elapse(6000);
    t.same(shop.running(), { ...allAt('v1'), old: 'v1' });

    await shop.cluster.succeed(await shop.untilMigrating('web'));
    await shop.untilRunning('renamed', 'v1');
    t.equal(shop.running()['old'], undefined);

    t.match(await shop.until('failed'), { failure: { serviceId: 'shop.worker' } });
    t.same(shop.running(), { ...allAt('v1'), old: 'v1' });
  });

  t.test(`7, 24: a service with a migration that ${name} is renamed, and back`, async (t) => {
    const shop = await Shop.open();
    for (const id of ['old', 'renamed']) {
      await shop.apply({ services: { [id]: runs('v1', { ...fields, ...MIGRATES }) } }, PRUNE);
      await shop.cluster.succeed(await shop.untilMigrating(id));
      await shop.until('succeeded');
    }
    t.same(shop.running(), { renamed: 'v1' });

    await shop.rollback();
    await shop.until('succeeded');
    t.same(shop.running(), { old: 'v1' });
  });
}

t.test(
  '7: the replacement of an exclusive service waits until that service has ended',
  async (t) => {
    const shop = await Shop.open({ services: { old: runs('v1', { exclusive: true }) } });
    shop.cluster.holdsStops = true;
    await shop.apply({ services: { renamed: runs('v2', { exclusive: true }) } }, PRUNE);
    await shop.cluster.elapse(3000);
    t.same(shop.running(), { old: 'v1' });

    shop.cluster.holdsStops = false;
    await shop.until('succeeded');
    t.same(shop.running(), { renamed: 'v2' });
  },
);

t.test('7: a pruned service makes room for a surge, but not for a hopeless version', async (t) => {
  const shop = new Shop(await ServiceCluster.withWorkers(1, { slots: 2 }));
  await shop.deploy(release('v1'));
  const instances = shop.instanceIds();

  await shop.apply({ services: { web: runs('v2', { resources: { slots: 3 } }) } }, PRUNE);
  await shop.until('failed');
  t.same(shop.instanceIds(), instances);

  await shop.deploy({ services: { web: runs('v2') } }, PRUNE);
  t.same(shop.running(), { web: 'v2' });
});

t.test('8: an unchanged file is no deployment, and a schedule alone changes at once', async (t) => {
  const shop = await Shop.open(release('v1'));
  t.equal((await shop.apply(release('v1'))).deployment, undefined);
  t.equal((await shop.apply(release('v2'), { dryRun: 'true' })).deployment, undefined);

  await shop.apply({ ...release('v1'), schedules: { report: scheduled('v2') } });
  t.same(shop.running(), { ...allAt('v1'), report: 'v2' });
  t.match(await shop.history(), [{ number: 2, state: 'succeeded' }, { number: 1 }]);
});
