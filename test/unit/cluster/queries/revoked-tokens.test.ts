/**
 * What `revokeToken` lists. The token `thief` deploys the application `shop`
 * (support/deployments/shop.ts).
 */
import type { Manifest } from '../../../../src/protocol/schemas/services.ts';
import { DATA, release, runs, SHOP, Shop, scheduled } from '../../../support/deployments/shop.ts';
import t from '../../../support/exact-tap.ts';
import { createToken, type Holder, program, revoke } from '../../../support/manager/two-teams.ts';

async function open(...files: Manifest[]) {
  const shop = await Shop.open(...files);
  const { cluster } = shop;
  const thief = await createToken(cluster, 'thief', 'execute');
  return {
    shop,
    cluster,
    thief,
    applyAs: (holder: Holder, file: Manifest) =>
      cluster.call('apply', { body: { name: 'shop', ...file } }, holder),
    /** Revokes the token, or asks for its list again. */
    async list(): Promise<string[] | undefined> {
      const { leftovers } = await revoke(cluster, thief);
      return leftovers?.map(({ kind, id, runs }) => `${kind} ${id}: ${runs}`);
    },
  };
}

t.test('services, schedules and unfinished tasks are listed until they are gone', async (t) => {
  const { shop, cluster, thief, applyAs, list } = await open({ services: { db: runs('v1') } });
  await applyAs(thief, { services: { web: runs('bad') }, schedules: { report: scheduled('bad') } });
  await shop.until('succeeded');
  const later = { run: program('bad'), delay: '1d' };
  await cluster.call('submitTask', { body: { id: 'later', ...later } }, thief);
  const tasks = [{ id: 'a', ...later }];
  await cluster.call('submitWorkflow', { body: { id: 'flow', tasks } }, thief);
  await cluster.call('submitTask', { body: { id: 'honest', ...later } });

  t.same(await list(), [
    'schedule shop.report: now',
    'service shop.web: now',
    'task flow: now',
    'task later: now',
  ]);

  for (const id of ['later', 'flow'])
    await cluster.call('cancelTask', { params: { id }, body: {} });
  await shop.deploy(release('good'));
  t.same(await list(), ['schedule shop.report: afterRollback', 'service shop.web: afterRollback']);
  t.same((await revoke(cluster, thief)).schedules, []);
});

t.test('a token that has left nothing is not found a second time', async (t) => {
  const { list } = await open(release('v1'));
  t.same(await list(), []);
  await t.rejects(list(), { code: 'tokenNotFound' });
});

t.test('the schedules of a deployment in progress are listed', async (t) => {
  const { cluster, thief, applyAs, list } = await open(release('v1'));
  const services = { ...release('v1').services, web: runs('slow') };
  await applyAs(thief, { services, schedules: { added: scheduled('bad') } });

  t.same((await revoke(cluster, thief)).schedules, ['shop.added']);
  t.same(await list(), ['schedule shop.added: withDeployment', 'service shop.web: now']);
});

t.test('a version is listed as running until its replacement has succeeded', async (t) => {
  const { shop, thief, applyAs, list } = await open();
  await applyAs(thief, { services: { web: runs('bad') } });
  await shop.until('succeeded');
  await shop.apply({ services: { web: runs('slow') } });
  t.same(await list(), ['service shop.web: now']);
});

t.test('a rollback that may resume is listed, with what it would bring back', async (t) => {
  const { shop, cluster, thief, applyAs, list } = await open();
  await applyAs(thief, release('bad'));
  await shop.until('succeeded');
  await shop.deploy(release('good'));

  cluster.isDependencyDown = true;
  await cluster.call('rollbackApplication', { ...SHOP, body: {} }, thief);
  t.ok((await list())?.includes('rollback shop: now'));

  await shop.apply(release('fix'));
  t.same(
    (await list())?.filter((line) => !line.startsWith('service')),
    ['rollback shop: withDeployment', 'schedule shop.report: withDeployment'],
  );

  cluster.isDependencyDown = false;
  await shop.until('succeeded');
  t.same(
    (await list())?.filter((line) => !line.endsWith('afterRollback')),
    [],
  );
});

t.test('the commands of a backup are listed until somebody replaces them', async (t) => {
  const toFile = (dump: string, every = '1h'): Manifest => ({
    services: { db: runs('v1', DATA) },
    volumes: { data: { backup: { dump: [dump], restore: ['load'], every } } },
  });

  const { shop, thief, applyAs, list } = await open(toFile('dump'));
  await applyAs(thief, toFile('bad'));
  await shop.apply(toFile('bad', '2h'));
  t.same(await list(), ['backupCommands shop.data: now']);

  await shop.apply(toFile('dump'));
  await t.rejects(list(), { code: 'tokenNotFound' });
});

t.test('the list of tasks is bounded', async (t) => {
  const { cluster, thief } = await open();
  const body = Array.from({ length: 501 }, () => ({ run: program('bad'), delay: '1d' }));
  for (let count = 0; count < 2; count++) await cluster.call('submitTasks', { body }, thief);

  const { leftovers, unlistedTasks } = await revoke(cluster, thief);
  t.same([leftovers?.length, unlistedTasks], [1000, 2]);
});
