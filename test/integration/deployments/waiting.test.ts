/** Which services wait for a migration, and that no wait keeps a good file from being deployed. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t, { type Test } from '../../exact-tap.js';
import { DATA, MIGRATES, PRUNE, runs, Shop, UPDATE } from '../../unit/deployments/shop.js';

const container = (image: string, fields: ServiceDefinition = {}): ServiceDefinition => ({
  image,
  update: UPDATE,
  ...fields,
});
const listensOn = (name: string, port: number) => ({ ports: [{ name, static: port }] });
const HTTP = { ports: [{ name: 'http', containerPort: 3000 }] };
const STOPS_FIRST = { update: { ...UPDATE, maxSurge: 0 } };

/**
 * Returns the services that the guess of cluster version 7 lets start during a migration. Fails if
 * any service starts early at the newest cluster version, which makes no guess.
 */
async function listGuessed(t: Test, ...file: Change): Promise<string[]> {
  t.same(await listEarlyStarters(Shop.open, ...file), [], 'nothing is guessed any more');
  return listEarlyStarters(Shop.openAtVersion7, ...file);
}

type Services = Record<string, ServiceDefinition>;
type Change = [before: Services, after: Services, env?: Record<string, string>];

/** Applies a file whose `web` migrates, and returns the services that start in the meantime. */
async function listEarlyStarters(
  open: typeof Shop.open,
  ...[before, after, env = {}]: Change
): Promise<string[]> {
  const shop = await open({ services: { web: container('shop/web:1.4'), ...before } });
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
    t.same(await listGuessed(t, {}, { added }), []);
  });

t.test('1: a new proxy in front of the web server lets nothing else start early', async (t) => {
  const proxy = container('nginx:1.27', { dependsOn: ['web', 'api'] });
  t.same(await listGuessed(t, { api: runs('v1') }, { api: runs('v2'), proxy }), []);
});

t.test(
  '2, at version 7: a new server with a foreign image starts, although nothing names it',
  async (t) => {
    t.same(await listGuessed(t, {}, { cache: container('redis:7') }), ['cache']);
  },
);

t.test(
  '2, at version 7: a new service of the release starts if the migration has its address',
  async (t) => {
    const added = { auth: container('shop/auth:1.5'), mailer: container('shop/mailer:1.5') };
    const env = { AUTH: 'http://auth:3000', SENDER: 'mailer@shop.example' };
    t.same(await listGuessed(t, {}, added, env), ['auth']);
  },
);

for (const address of ['postgres://shop@db/shop', 'db', '10.0.0.1:5432'])
  t.test(
    `2, at version 7: a migration that connects to ${address} gets the updated database`,
    async (t) => {
      const file = (program: string) => ({
        db: runs(program, { ...DATA, ...listensOn('sql', 5432) }),
        api: runs(program, listensOn('http', 8000)),
      });
      const env = { DB_HOST: address, API: 'http://api:8000' };
      t.same(await listGuessed(t, file('v1'), file('v2'), env), ['db']);
    },
  );

t.test(
  '2, at version 7: a server without a volume is updated if the migration names it',
  async (t) => {
    const file = (image: string) => ({ cache: container(image) });
    const env = { CACHE: 'redis://cache/0' };
    t.same(await listGuessed(t, file('redis:7'), file('redis:8'), env), ['cache']);
  },
);

t.test(
  '2, at version 7: a new program starts if its command has a port that the migration names',
  async (t) => {
    const cache = runs('redis', { command: ['redis', '--port', '6380'] });
    t.same(await listGuessed(t, {}, { cache }, { CACHE: '127.0.0.1:6380' }), ['cache']);
  },
);

t.test(
  '2, at version 7: a database is updated for a migration whose address may be in a secret',
  async (t) => {
    const shop = await Shop.openAtVersion7();
    const secrets = ['KEY'];
    const file = (database: string, tag: string, migrates = {}) => ({
      secrets,
      services: {
        db: container(database, { volumes: [{ name: 'data', target: '/data' }] }),
        web: container(`shop/web:${tag}`, { secrets, ...migrates }),
        indexer: container(`shop/indexer:${tag}`, {
          volumes: [{ name: 'index', target: '/index' }],
        }),
      },
    });
    await shop.setSecret('postgres://db/shop');
    await shop.deploy(file('postgres:16', '1.4'));

    await shop.apply(file('pgvector/pgvector:pg16', '1.5', MIGRATES));
    await shop.cluster.elapse(3000);
    t.match(shop.running(), { db: /pgvector/, indexer: /1\.4/ });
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
