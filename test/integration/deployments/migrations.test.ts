/** A migration that needs a waiting service, or needs the old workers to be gone. */

import { must } from '../../../src/model/util/invariant.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import {
  allAt,
  DATA,
  MIGRATES,
  release,
  runs,
  SHOP,
  Shop,
} from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { callerOf } from '../../support/services/service-cluster.ts';

const file = (worker: ServiceDefinition, web: ServiceDefinition = MIGRATES) =>
  release('v2', { web: runs('v2', web), worker: runs('v2', worker) });

const WITHOUT_WORKERS = { web: 'v1', report: 'v1' };

for (const [name, worker, web, migrating] of [
  ['the migration of another service', {}, MIGRATES, 'web'],
  ['its dependsOn', { dependsOn: ['web'] }, MIGRATES, 'web'],
  ['its own migration', MIGRATES, {}, 'worker'],
] satisfies [string, ServiceDefinition, ServiceDefinition, string][]) {
  const scaledToZero = file({ ...worker, replicas: 0 }, web);

  t.test(`2: scaling to 0 does not wait for ${name}`, async (t) => {
    const shop = await Shop.open(release('v1'));
    await shop.apply(scaledToZero);
    await shop.cluster.elapse(2000);
    t.same(shop.running(), WITHOUT_WORKERS);

    await shop.cluster.succeed(await shop.untilMigrating(migrating));
    await shop.until('succeeded');
    t.same(shop.running(), { web: 'v2', report: 'v2' });

    await shop.deploy(file({ ...worker, replicas: 1 }, web));
    await shop.untilRunning('worker', 'v2');
  });

  t.test(`2, 9: the instances that did not wait for ${name} return after a failure`, async (t) => {
    const shop = await Shop.open(release('v1'));
    await shop.apply(scaledToZero);
    await shop.cluster.elapse(2000);
    await shop.cluster.crash(await shop.untilMigrating(migrating));
    await shop.until('failed');
    t.same(shop.running(), allAt('v1'));
  });
}

t.test('2: a service whose own migration is slow to begin stays scaled to 0', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(file({ ...MIGRATES, replicas: 0 }, {}));
  await shop.untilMigrating('worker');
  await shop.cluster.elapse(3000);
  t.same(shop.running(), WITHOUT_WORKERS);
});

t.test('1, 20: scaling up again during the migration starts the old code', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(file({ replicas: 0 }));
  await shop.cluster.elapse(2000);
  await shop.cluster.scale('shop.worker', 1);
  await shop.cluster.elapse(2000);
  t.same(shop.running(), allAt('v1'));
});

/** Only `worker` and `db` wait for the migration without the file having asked for that. */
const OTHERS = {
  db: runs('db', { ...DATA, queue: 'data' }),
  proxy: runs('v2', { dependsOn: ['web'] }),
  edge: runs('v2', { dependsOn: ['proxy'] }),
  idle: runs('v2', { replicas: 0 }),
  cache: runs('v2'),
};
const withOthers = (dependsOn: string[] = []) =>
  release('v2', {
    ...OTHERS,
    web: runs('v2', { ...MIGRATES, dependsOn: ['cache', ...dependsOn] }),
  });
const ADVICE = /of services shop\.db, shop\.worker waiting\. .* in the dependsOn of shop\.web /;

t.test('2: a slow migration names the waiting services, and dependsOn ends the wait', async (t) => {
  const shop = await Shop.open(release('v1'));
  const { cluster } = shop;
  await shop.apply(withOthers());
  const migration = await shop.untilMigrating('web');
  await cluster.elapse(55_000);
  t.notMatch((await cluster.get('shop.web')).blocked, /dependsOn/);

  await cluster.elapse(6000);
  const { blocked, queue } = await cluster.get('shop.web');
  t.match(blocked, ADVICE);
  const params = { id: 'shop.web' };
  const limited = await cluster.call('getService', { params }, callerOf('read', [queue]));
  t.notMatch(limited.blocked, /shop\.db/);

  await shop.apply(withOthers(['worker', 'db']));
  await shop.untilRunning('worker', 'v2');
  t.notMatch((await cluster.get('shop.web')).blocked, /dependsOn/);
  await cluster.succeed(migration);
  await shop.until('succeeded');
});

t.test('2: the error of a failed migration names the services that were waiting', async (t) => {
  const shop = await Shop.open(release('v1'));
  const { cluster } = shop;
  await shop.apply(withOthers());
  await cluster.crash(await shop.untilMigrating('web'));

  const failure = must((await shop.until('failed')).failure, 'the migration has failed');
  t.match(failure.reason, ADVICE);
  t.notOk('waitingIds' in failure);

  const { deployments } = await cluster.call('listDeployments', SHOP, callerOf('read', ['shop.*']));
  t.match(deployments[0]?.failure?.reason, /of service shop\.worker waiting/);
});

t.test('2: other failures do not suggest dependsOn', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(release('v2', { web: runs('v2', { ...MIGRATES, resources: { slots: 99 } }) }));
  t.notMatch((await shop.until('failed')).failure?.reason, /dependsOn/, 'no node has room');

  await shop.apply(release('v1', { web: runs('v2', MIGRATES) }));
  await shop.cluster.crash(await shop.untilMigrating('web'));
  t.notMatch((await shop.until('failed')).failure?.reason, /dependsOn/, 'nothing was waiting');
});
