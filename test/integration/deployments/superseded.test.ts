/** `services rollback` after a fix has superseded a version that had served on one instance. */

import { runs, Shop, UPDATE } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';

const file = (program: string, fields = {}) => ({
  services: {
    worker: runs(program, { replicas: 3, update: { ...UPDATE, minHealthyTime: 2000 }, ...fields }),
  },
});

/** Applies the program `broken`, and waits until its first instance has served. */
async function serveBroken(shop: Shop, fields = {}): Promise<void> {
  await shop.apply(file('broken', fields));
  const hasServed = (): boolean => {
    const service = shop.cluster.state.services.byId.get('shop.worker');
    return service?.servedVersions.includes(service.version) === true;
  };
  await shop.cluster.until('shop.worker', hasServed);
}

const rollBack = async ({ cluster }: Shop) => (await cluster.rollback('shop.worker')).version;

t.test('a rollback during the fix goes to the stable version', async (t) => {
  const shop = await Shop.open(file('v1'));
  await serveBroken(shop);
  await shop.apply(file('fix'));

  t.equal(await rollBack(shop), 1);
  await t.resolves(shop.untilRunning('worker', 'v1 v1 v1'));
});

t.test('a rollback after the fix skips the superseded version too', async (t) => {
  const shop = await Shop.open(file('v0'), file('v1'));
  await serveBroken(shop);
  await shop.deploy(file('fix'));

  t.equal(await rollBack(shop), 2);
  t.equal(await rollBack(shop), 1, 'a second rollback goes further back');
  t.match(await shop.cluster.rollback('shop.worker', { version: 3 }), { version: 3 });
});

t.test('a superseded version that may have changed its data is not skipped', async (t) => {
  const mounts = [{ source: '/data', target: '/data' }];
  const writer = (image: string) => ({ image, command: undefined, mounts });
  const shop = await Shop.open();
  for (const id of ['w2', 'w3']) await shop.cluster.join(id, 'a');
  await shop.deploy(file('v1', writer('etcd:1')));
  await serveBroken(shop, writer('etcd:2'));
  await shop.apply(file('fix', writer('etcd:3')));

  t.equal(await rollBack(shop), 2);
});
