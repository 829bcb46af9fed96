/** Old code never returns to data that newer code has opened. shop.ts explains the helpers. */

import { allAt, DATA, keptOf, PRUNE, release, runs, Shop } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';

const withDatabase = (name: string, program: string) =>
  release(program, { [name]: runs(program, DATA) });

t.test('26: a database that was updated and then removed by hand does not return', async (t) => {
  const shop = await Shop.open(withDatabase('db', 'v1'), withDatabase('db', 'v2'));
  await shop.cluster.call('removeService', { params: { id: 'shop.db' } });
  await shop.until('succeeded');

  await shop.rollback();
  t.same(keptOf(await shop.until('succeeded')), { 'shop.db': 'singleWriter' });
  t.same(shop.running(), allAt('v1'));
});

t.test('26: a second rollback does not bring back the old name of a database', async (t) => {
  const shop = await Shop.open(withDatabase('db', 'v1'), withDatabase('db', 'v2'));
  await shop.deploy(withDatabase('pg', 'v3'), PRUNE);

  for (const program of ['v2', 'v1']) {
    await shop.rollback();
    await shop.until('succeeded');
    t.same(shop.running(), { ...allAt(program), pg: 'v3' });
  }
});

t.test('26: a database does not return after its successor was pruned too', async (t) => {
  const shop = await Shop.open(withDatabase('db', 'v1'));
  await shop.deploy(withDatabase('pg', 'v2'), PRUNE);
  await shop.deploy(release('v3'), PRUNE);

  await shop.rollback({ to: 1 });
  await shop.until('succeeded');
  t.same(shop.running(), allAt('v1'));
});

t.test('26: a pruned database leaves its data to the writer of a failed deployment', async (t) => {
  const shop = await Shop.open(withDatabase('db', 'v1'));
  await shop.deploy(release('v2'), PRUNE);
  const worker = runs('crash', { dependsOn: ['pg'] });
  await shop.apply(release('v3', { pg: runs('v3', DATA), worker }));
  await shop.until('failed');

  await shop.rollback({ to: 1 });
  t.same(keptOf(await shop.until('succeeded')), { 'shop.db': 'dataTakenOver' });
  t.same(shop.running(), { ...allAt('v1'), pg: 'v3' });
});

t.test('14: a file whose single writer crashes fails again, but a fix passes it', async (t) => {
  const shop = await Shop.open(withDatabase('db', 'v1'));
  const db = runs('crash', DATA);

  for (const number of [2, 3, 4]) {
    await shop.apply(release('v2', { db }));
    t.match(await shop.until('failed'), { number, failure: { serviceId: 'shop.db' } });
    t.same(shop.running(), allAt('v1'));
  }

  await shop.deploy(release('v3', { db }));
  t.same(shop.running(), allAt('v3'));
});

t.test('14: a second try does not give the new schedule to a crashing single writer', async (t) => {
  const file = (program: string) => ({
    ...release(program),
    services: { web: runs(program, DATA) },
  });
  const shop = await Shop.open(file('v1'));

  for (const number of [2, 3]) {
    await shop.apply(file('crash'));
    t.match(await shop.until('failed'), { number });
    t.same(shop.running(), { report: 'v1' });
  }
});
