/** Which services wait for a migration, and that no wait keeps a good file from being deployed. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { MIGRATES, PRUNE, runs, Shop, UPDATE } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';

const container = (image: string, fields: ServiceDefinition = {}): ServiceDefinition => ({
  image,
  update: UPDATE,
  ...fields,
});
const listensOn = (name: string, port: number) => ({ ports: [{ name, static: port }] });
const HTTP = { ports: [{ name: 'http', containerPort: 3000 }] };
const STOPS_FIRST = { update: { ...UPDATE, maxSurge: 0 } };

type Services = Record<string, ServiceDefinition>;

/** Applies a file whose `web` migrates, and returns the services that start in the meantime. */
async function listEarlyStarters(
  before: Services,
  after: Services,
  env: Record<string, string> = {},
): Promise<string[]> {
  const shop = await Shop.open({ services: { web: container('shop/web:1.4'), ...before } });
  const old = shop.running();

  await shop.apply({
    services: { web: container('shop/web:1.5', { ...MIGRATES, env }), ...after },
  });
  await shop.untilMigrating('web');
  await shop.cluster.elapse(3000);
  return Object.entries(shop.running()).flatMap(([name, now]) => (now === old[name] ? [] : name));
}

for (const [name, added] of Object.entries({
  "the migration's image and a port": container('shop/web:1.5', HTTP),
  'its own image of the same release': container('mailer:1.5'),
  'its own image and another tag': container('shop/mailer:8f3a'),
  'its own image and a route': container('front:7', { ...HTTP, route: { host: 'shop.example' } }),
  'a dynamic port': runs('v2', { ports: [{ name: 'http' }] }),
  'a static port for metrics': runs('v2', listensOn('metrics', 9100)),
}))
  t.test(`1: a new service with ${name} waits for the migration`, async (t) => {
    t.same(await listEarlyStarters({}, { added }), []);
  });

t.test('1: a new proxy in front of the web server lets nothing else start early', async (t) => {
  const proxy = container('nginx:1.27', { dependsOn: ['web', 'api'] });
  t.same(await listEarlyStarters({ api: runs('v1') }, { api: runs('v2'), proxy }), []);
});

t.test(
  '2: a server waits too, unless the file says that the migration needs the server',
  async (t) => {
    const env = { CACHE: 'redis://cache/0' };
    const file = (image: string) => ({ cache: container(image) });

    t.same(await listEarlyStarters({}, file('redis:7'), env), []);
    t.same(await listEarlyStarters(file('redis:7'), file('redis:8'), env), []);
  },
);

t.test('7: a renamed program without a surge gets a port that it has not declared', async (t) => {
  const shop = await Shop.open({ services: { old: runs('v1', STOPS_FIRST) } });
  await shop.apply({ services: { renamed: runs('slow', STOPS_FIRST) } }, PRUNE);
  await shop.cluster.elapse(2000);
  t.same(shop.running(), { renamed: 'slow' });

  await shop.cluster.crashInstanceOf('shop.renamed');
  await shop.until('failed');
  t.same(shop.running(), { old: 'v1' });
});
