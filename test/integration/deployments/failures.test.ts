/** What runs after a deployment has failed, or was disturbed. shop.ts explains the helpers. */

import { reconcile } from '../../../src/cluster/salvage/reconcile.ts';
import { Records } from '../../../src/cluster/salvage/records.ts';
import type { Schedule } from '../../../src/model/schedule.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import {
  allAt,
  DATA,
  keptOf,
  MIGRATES,
  PRUNE,
  release,
  runs,
  Shop,
  scheduled,
  UPDATE,
} from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';

const USES_KEY = { secrets: ['KEY'] };
const crashesAfter = (name: string): ServiceDefinition => runs('crash', { dependsOn: [name] });
const STUCK = release('v2', { worker: runs('slow') });

/** Returns a shop in which `web` has been updated to v2, while the new `worker` is still starting. */
async function openStuck(): Promise<Shop> {
  const shop = await Shop.open(release('v1'));
  await shop.apply(STUCK);
  await shop.cluster.settle('shop.web');
  return shop;
}

async function crashSlowWorker({ cluster }: Shop): Promise<void> {
  const { instances } = await cluster.get('shop.worker');
  for (const { id, state } of instances) if (state === 'starting') await cluster.crash(id);
}

t.test('9: a service whose rollout was complete goes back, with its settings', async (t) => {
  const shop = await Shop.open(release('v1', { cache: runs('v1') }));
  const [web, cache] = [runs('v2', { replicas: 2 }), runs('v1', { replicas: 2 })];

  for (const version of [2, 3]) {
    await shop.apply(release('v2', { web, cache, worker: crashesAfter('web') }));
    t.match(await shop.until('failed'), { failure: { serviceId: 'shop.worker', output: 'boom' } });
    t.same(shop.running(), { ...allAt('v1'), cache: 'v1' });
    // A client that follows only the service recognizes a failure by its version.
    t.match(await shop.cluster.get('shop.web'), {
      rollout: { state: 'rolledBack', failure: { version, reason: /rollout of shop.worker/ } },
    });
  }
});

t.test('9: a restarted manager takes the deployment back', async (t) => {
  const shop = await openStuck();
  await shop.cluster.restartManager();
  await shop.cluster.join('w1', 'a');
  await shop.cluster.elapse(500);

  await crashSlowWorker(shop);
  await shop.until('failed');
  t.same(shop.running(), allAt('v1'));
});

t.test('10: a database goes back only if its new code has not run', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  const db = runs('v2', DATA);

  await shop.apply(release('v2', { db, web: runs('v2', MIGRATES) }));
  await shop.cluster.crash(await shop.untilMigrating('web'));
  t.same(keptOf(await shop.until('failed')), {});
  t.same(shop.running(), { ...allAt('v1'), db: 'v1' });

  await shop.apply(release('v2', { db, worker: crashesAfter('db') }));
  t.same(keptOf(await shop.until('failed')), { 'shop.db': 'singleWriter' });
  t.same(shop.running(), { ...allAt('v1'), db: 'v2' });
});

t.test('10: old code does not return to data that a renamed database has opened', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  await shop.apply(release('v2', { pg: runs('v2', DATA), worker: crashesAfter('pg') }), PRUNE);

  t.same(keptOf(await shop.until('failed')), {
    'shop.pg': 'singleWriter',
    'shop.db': 'dataTakenOver',
  });
  t.same(shop.running(), { ...allAt('v1'), pg: 'v2' });
});

t.test('10, 17: a database stays at the version of a superseded deployment', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  await shop.apply(release('v2', { db: runs('v2', DATA), worker: runs('slow') }));
  await shop.cluster.settle('shop.db');

  await shop.apply(
    release('crash', { db: runs('v3', { ...DATA, ...MIGRATES, dependsOn: ['web'] }) }),
  );
  await shop.until('failed');
  await shop.cluster.elapse(2000);
  t.same(shop.running(), { ...allAt('v1'), db: 'v2' });
});

t.test('11: only the service that has failed returns to the old value of a secret', async (t) => {
  const shop = await Shop.open();
  const v1 = runs('v1', USES_KEY);
  await shop.setSecret('old');
  await shop.deploy({ ...USES_KEY, services: { web: v1, api: v1, worker: v1 } });

  await shop.setSecret('new');
  const worker = runs('crash', { ...USES_KEY, dependsOn: ['web', 'api'] });
  await shop.apply({ ...USES_KEY, services: { web: runs('v2', USES_KEY), api: v1, worker } });
  t.match(await shop.until('failed'), { failure: { reason: /secrets revert shop KEY/ } });

  t.same(shop.running(), { web: 'v1', api: 'v1', worker: 'v1' });
  t.same(
    ['web', 'api', 'worker'].flatMap((name) => shop.secretsOf(name)),
    ['new', 'new', 'old'],
  );
});

t.test('12: a new service is removed, but a new database stays', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { db: runs('v2', DATA), mailer: crashesAfter('db') }));

  t.match(await shop.until('failed'), { failure: { serviceId: 'shop.mailer', output: 'boom' } });
  t.same(shop.running(), { ...allAt('v1'), db: 'v2' });
  await t.rejects(shop.cluster.get('shop.mailer'), { code: 'serviceNotFound' });
});

t.test('13: a failed first deployment succeeds when its services start after all', async (t) => {
  const shop = await Shop.open();
  shop.cluster.brokenNodeId = 'w1';
  for (const number of [1, 2]) {
    await shop.apply(release('v1'));
    t.match(await shop.until('failed'), { number });
    t.same(shop.running(), {});
  }

  shop.cluster.brokenNodeId = '';
  t.match(await shop.until('succeeded'), {
    number: 2,
    failure: null,
    changes: [{ kept: null }, { kept: null }, { kept: null }],
  });
  t.same(shop.running(), allAt('v1'));
});

t.test('13, 14: a service that was already broken does not hold up other changes', async (t) => {
  const shop = await Shop.open();
  const broken = { mailer: crashesAfter('web') };
  await shop.apply(release('v1', broken));
  await shop.until('failed');
  t.same(shop.running(), { web: 'v1', worker: 'v1' });

  await shop.deploy(release('v2', broken));
  t.same(shop.running(), allAt('v2'));
});

t.test('14: nor does a service that has never passed its gate', async (t) => {
  const shop = await Shop.open();
  const broken = { mailer: crashesAfter('web'), sender: runs('v1', { dependsOn: ['mailer'] }) };
  await shop.apply(release('v1', broken));
  await shop.cluster.until('shop.sender', ({ rollout }) => rollout.state === 'failed');

  await shop.deploy(release('v2', broken));
  t.same(shop.running(), allAt('v2'));
});

t.test('15: if the old version crashes, the deployment ends, and the new one serves', async (t) => {
  const shop = await openStuck();
  shop.cluster.brokenNodeId = 'w1';
  await crashSlowWorker(shop);
  await shop.until('failed');
  t.same(shop.running(), { ...allAt('v1'), web: 'v2' });

  shop.cluster.brokenNodeId = '';
  await shop.deploy(release('v3'));
  t.same(shop.running(), allAt('v3'));
});

t.test('16, 17: the same file joins a stuck deployment, and a fix supersedes it', async (t) => {
  const shop = await openStuck();
  t.equal((await shop.apply(STUCK)).deployment, 2);

  await shop.deploy(release('v2'));
  t.same(shop.running(), allAt('v2'));
  t.match(await shop.history(), [{ number: 3 }, { state: 'superseded' }, { state: 'succeeded' }]);
});

t.test('17: a failure returns to what ran before all superseded deployments', async (t) => {
  const shop = await openStuck();
  // That is more versions than a service keeps.
  for (let count = 3; count < 15; count++) {
    await shop.apply(release(`v${count}`, { worker: runs('slow') }));
    await shop.cluster.settle('shop.web');
  }

  await crashSlowWorker(shop);
  await shop.until('failed');
  t.same(shop.running(), allAt('v1'));
});

t.test('17, 18: the old file ends a deployment that hangs on a new service', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(
    { services: { mailer: runs('slow') }, schedules: { extra: scheduled('v2') } },
    PRUNE,
  );

  await shop.deploy(release('v1'));
  await shop.untilRunning('mailer', 'slow');
  t.same(shop.running(), { ...allAt('v1'), mailer: 'slow' });
  t.equal(shop.report.isPruned, false);
});

t.test('17: a fix that reverts a service does not wait for its hanging migration', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { web: runs('v2', MIGRATES) }));
  await shop.untilMigrating('web');

  await shop.deploy(release('v3', { web: runs('v1') }));
  t.same(shop.running(), { ...allAt('v3'), web: 'v1' });
});

t.test('17: a corrected migration runs once the hanging migration is cancelled', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { web: runs('v2', MIGRATES) }));
  const id = await shop.untilMigrating('web');
  t.match(await shop.cluster.call('getTask', { params: { id } }), { timeout: 3_600_000 });

  await shop.apply(release('v3', { web: runs('v3', MIGRATES) }));
  await shop.cluster.elapse(UPDATE.progressDeadline + 2000);
  t.match(await shop.cluster.get('shop.web'), { blocked: new RegExp(`quorate cancel ${id}$`) });
  await shop.cluster.call('cancelTask', { params: { id }, body: {} });
  await shop.cluster.elapse(500);
  await shop.cluster.succeed(await shop.untilMigrating('web'));
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v3'));
});

t.test('18: a fix of another service alone does not wait for a hanging migration', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { web: runs('v2', MIGRATES) }));
  await shop.untilMigrating('web');

  await shop.deploy({ services: { worker: runs('v3') } });
  t.same(shop.running(), { ...allAt('v1'), worker: 'v3' });
});

t.test(
  '17: a shorter minHealthyTime finishes the release without a second migration',
  async (t) => {
    const shop = await Shop.open(release('v1'));
    await shop.apply(
      release('v2', { web: runs('v2', { ...MIGRATES, update: { minHealthyTime: '1h' } }) }),
    );
    await shop.cluster.succeed(await shop.untilMigrating('web'));
    await shop.untilRunning('web', 'v1 v2');

    await shop.deploy(release('v2', { web: runs('v2', MIGRATES) }));
    t.same(shop.running(), allAt('v2'));
  },
);

t.test('19: a file with only a schedule wins, and leaves the deployment running', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { web: runs('v2', MIGRATES) }));
  t.equal((await shop.apply({ schedules: { report: scheduled('v3') } })).deployment, undefined);

  await shop.cluster.succeed(await shop.untilMigrating('web'));
  t.match(await shop.until('succeeded'), { number: 2 });
  t.same(shop.running(), { ...allAt('v2'), report: 'v3' });
});

t.test('20: a scale and a restart do not end the deployment, and the scale stays', async (t) => {
  const shop = await openStuck();
  await shop.cluster.scale('shop.web', 2);
  await shop.cluster.call('restartService', { params: { id: 'shop.web' }, body: {} });
  await shop.cluster.settle('shop.web');

  await crashSlowWorker(shop);
  t.match(await shop.until('failed'), { failure: { serviceId: 'shop.worker' } });
  t.same(shop.running(), { ...allAt('v1'), web: 'v1 v1' });
});

t.test('21: the rollback or the removal of one service takes the others back', async (t) => {
  const shop = await openStuck();
  await shop.cluster.rollback('shop.worker');
  t.match(await shop.until('failed'), { failure: { cause: 'serviceRolledBack' } });
  t.same(shop.running(), allAt('v1'));

  await shop.apply(STUCK);
  await shop.cluster.settle('shop.web');
  await shop.cluster.call('removeService', { params: { id: 'shop.worker' } });
  t.match(await shop.until('failed'), { failure: { cause: 'serviceRemoved' } });
  t.same(shop.running(), { web: 'v1', report: 'v1' });
});

t.test('22, 29: a secret and a volume of the old version', async (t) => {
  const shop = await Shop.open();
  const removeSecret = () => shop.cluster.call('removeSecret', { params: { id: 'shop:KEY' } });
  const deleteVolume = () => shop.cluster.call('deleteVolume', { params: { id: 'shop.data' } });
  const web = runs('v1', { ...USES_KEY, volumes: [{ name: 'data', shared: true }] });
  await shop.setSecret('old');
  await shop.deploy({ ...USES_KEY, ...release('v1', { web }) });

  await shop.apply(STUCK);
  await shop.cluster.settle('shop.web');
  await t.rejects(removeSecret(), { code: 'secretConflict' });
  await t.rejects(deleteVolume(), { code: 'volumeConflict' });

  await shop.deploy(release('v2'));
  await removeSecret();
  await t.rejects(shop.rollback(), { code: 'secretUnset' });
  await deleteVolume();
  await t.rejects(shop.rollback(), {
    code: 'deploymentConflict',
    message: /volumes create shop.data/,
  });
  t.same(shop.running(), allAt('v2'));
});

t.test('23: removing the application does not wait for its deployment', async (t) => {
  const shop = await openStuck();
  await shop.apply({}, PRUNE);
  await shop.cluster.elapse(2000);

  t.same(shop.running(), {});
  t.equal(shop.cluster.state.deployments.bytes, 0);
  await t.rejects(shop.history(), { code: 'applicationNotFound' });
});

t.test('a pruned schedule runs again if a salvage has lost its deployment', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply({ services: { web: runs('slow') } }, PRUNE);
  const { sim, state } = shop.cluster;
  await sim.wait(sim.leader.replica.flush());

  const records = new Records();
  const allKeys = { gte: '', lt: '~', limit: 1e9, reverse: false };
  for await (const [key, value] of sim.leader.replica.storagePort.scanState(allKeys))
    records.set(key, value);
  t.same(reconcile(records, state.revision).findings, []);

  records.set('vd/shop', null);
  t.match(reconcile(records, state.revision).findings, [
    /holds back schedule shop.report is missing/,
  ]);
  t.match(records.entities<Schedule>('s'), [['s/shop.report', { isPruned: false }]]);
});
