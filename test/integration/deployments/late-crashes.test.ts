/** The web server has completed its rollout, and crashes while the deployment is still going on. */

import type { Manifest } from '../../../src/protocol/schemas/services.ts';
import {
  allAt,
  DATA,
  keptOf,
  release,
  runs,
  Shop,
  UPDATE,
} from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { firstIdOf } from '../../support/services/service-cluster.ts';

/** The worker's rollout takes a minute. */
const slowly = (program: string, services: Manifest['services'] = {}) =>
  release(program, {
    worker: runs(program, { update: { ...UPDATE, minHealthyTime: 60_000 } }),
    ...services,
  });

/** Crashes an instance once its rollout is complete, and returns the deployment's state. */
async function crash(shop: Shop, name = 'web') {
  await shop.cluster.settle(`shop.${name}`);
  await shop.cluster.crashInstanceOf(`shop.${name}`);
  return getState(shop);
}

async function getState(shop: Shop) {
  await shop.cluster.elapse(300);
  const [latest] = await shop.history();
  return latest?.failure ? 'failed' : latest?.state;
}

t.test('9: the crashes count towards maxFailures, and everything goes back', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(slowly('v2', { web: runs('v2', { update: { ...UPDATE, maxFailures: 1 } }) }));
  t.equal(await crash(shop), 'progressing');
  t.equal(await crash(shop), 'failed');

  t.match((await shop.until('failed')).failure, { serviceId: 'shop.web', version: 2 });
  t.same(shop.running(), allAt('v1'));
  t.match(await shop.cluster.get('shop.web'), { version: 1, rollout: { state: 'rolledBack' } });
  await t.resolves(shop.deploy(release('v2')), 'the file can be applied again');
});

t.test('9: an unhealthy instance counts, although its replacement serves already', async (t) => {
  // The leader's controllers must come to the same result, whichever of them acts first.
  for (const delayMs of [0, 50, 100, 150]) {
    const shop = await Shop.open(release('v1'));
    const { cluster } = shop;
    await shop.apply(slowly('v2'));
    const webId = firstIdOf(await cluster.settle('shop.web'));

    cluster.holdsStops = true;
    await cluster.setHealth(webId, 'unhealthy');
    await cluster.elapse(1000 + delayMs);
    cluster.holdsStops = false;
    await cluster.elapse(100);
    t.equal(await getState(shop), 'failed');
  }
});

t.test('9, 17: the crashes still count in a deployment that has taken over', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(slowly('v2'));
  await shop.cluster.settle('shop.web');
  await shop.apply(slowly('v3', { web: runs('v2') }));
  t.equal(await crash(shop), 'failed');
});

t.test('9, 10: a database that crashes fails the deployment, but stays', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  await shop.apply(slowly('v2', { db: runs('v2', DATA) }));
  await shop.cluster.elapse(2000);
  await crash(shop, 'db');

  t.same(keptOf(await shop.until('failed')), { 'shop.db': 'singleWriter' });
  await shop.cluster.settle('shop.db');
  t.same(shop.running(), { ...allAt('v1'), db: 'v2' });
});

t.test('9: a new value of a secret is a change that can be at fault', async (t) => {
  const shop = await Shop.open();
  const web = runs('v1', { secrets: ['KEY'] });
  await shop.setSecret('old');
  await shop.deploy({ secrets: ['KEY'], ...release('v1', { web }) });
  await shop.setSecret('new');
  await shop.apply({ secrets: ['KEY'], ...slowly('v2', { web }) });
  t.equal(await crash(shop), 'failed');
});

for (const [name, web] of Object.entries({
  unchanged: runs('v1'),
  'only scaled': runs('v1', { replicas: 2 }),
}))
  t.test(`14: the crash of a service that is ${name} does not count`, async (t) => {
    const shop = await Shop.open(release('v1'));
    await shop.apply(slowly('v2', { web }));
    t.equal(await crash(shop), 'progressing');
    t.match(await shop.cluster.get('shop.web'), { rollout: { state: 'complete' } });
  });

t.test('9: no crash counts in a first deployment, a rollback, or after the end', async (t) => {
  const shop = await Shop.open();
  await shop.apply(slowly('v1'));
  t.equal(await crash(shop), 'progressing');
  await shop.cluster.elapse(60_000);

  await shop.deploy(release('v2'));
  t.equal(await crash(shop), 'succeeded');
  t.match(await shop.cluster.get('shop.web'), { rollout: { state: 'complete' } });

  await shop.rollback();
  t.equal(await crash(shop), 'progressing');
});

t.test('9: no crash counts while the database is being replaced', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  const { cluster } = shop;
  await shop.apply(slowly('v2', { db: runs('slow', DATA) }));
  t.equal(await crash(shop), 'progressing');

  // This instance becomes unhealthy without the database, but ends only after the database is back.
  const webId = firstIdOf(await cluster.settle('shop.web'));
  cluster.holdsStops = true;
  await cluster.setHealth(webId, 'unhealthy');
  await cluster.elapse(1000);
  await cluster.setHealth(firstIdOf(await cluster.get('shop.db')), 'healthy');
  await cluster.settle('shop.db');
  cluster.holdsStops = false;
  await cluster.until(
    'shop.web',
    ({ failures }) => failures.some((each) => each.instanceId === webId),
    90_000,
  );
  t.equal(await getState(shop), 'progressing');

  t.equal(await crash(shop), 'failed', 'crashes count again');
});

t.test('9: no crash counts while a database that the file has not changed is down', async (t) => {
  const db = runs('v1', DATA);
  const shop = await Shop.open(release('v1', { db }));
  const { cluster } = shop;
  await shop.apply(slowly('v2', { db }));
  await cluster.settle('shop.web');

  await cluster.crashInstanceOf('shop.db');
  t.equal(await crash(shop), 'progressing');

  await cluster.settle('shop.db');
  t.equal(await crash(shop), 'failed', 'crashes count again');
});

t.test('9: a database that is scaled to 0 excuses no crash', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  await shop.apply(slowly('v2', { db: runs('v1', { ...DATA, replicas: 0 }) }));
  t.equal(await crash(shop), 'failed');
});

t.test('9: a new database that has yet to be started excuses no crash', async (t) => {
  const shop = await Shop.open(release('v1'));
  await shop.apply(slowly('v2', { db: runs('v1', { ...DATA, dependsOn: ['worker'] }) }));
  t.equal(await crash(shop), 'failed');
});

t.test('9: a crash counts while the database has yet to be stopped', async (t) => {
  const shop = await Shop.open(release('v1', { db: runs('v1', DATA) }));
  await shop.apply(slowly('v2', { db: runs('v2', { ...DATA, dependsOn: ['worker'] }) }));
  t.equal(await crash(shop), 'failed');
});
