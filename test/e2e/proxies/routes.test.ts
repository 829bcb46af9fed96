/** A real Traefik decides between services that have the same host. */
import { get } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { NO_TRAEFIK, startTraefik } from '../../support/e2e/traefik.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const SERVER = join(import.meta.dirname, '../../support/e2e/instance-server.ts');

t.test('the live site keeps its host', { skip: NO_TRAEFIK, timeout: 0 }, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client } = cluster;
  const folder = temporary(t);
  // Traefik uses the credentials that this command writes into the folder.
  t.match(await cluster.cli('prometheus', folder), { code: 0 });
  const url = await startTraefik(t, cluster.local, folder);

  /** Requests a path through Traefik. Returns the body, or else the status or the error. */
  const ask = (host: string, path = '/'): Promise<string> =>
    new Promise((resolve) =>
      get(url + path, { headers: { host } }, (response) =>
        resolve(
          text(response).then((body) =>
            response.statusCode === 200 ? body : `${response.statusCode}`,
          ),
        ),
      ).on('error', ({ message }) => resolve(message)),
    );
  const waitForAnswer = (host: string, path: string, answer: string) =>
    waitFor(`${answer} from ${host}${path}`, async () => (await ask(host, path)) === answer);
  /** Deploys a service that responds with its own id. Without replicas, Traefik answers 503. */
  const deploy = (id: string, route: Required<ServiceDefinition>['route'], replicas: number) =>
    client.services.upsert(id, {
      command: [process.execPath, SERVER],
      env: { VERSION: id },
      ports: ['http'],
      healthCheck: { http: '/', timeout: '10s' },
      update: { minHealthyTime: 0 },
      shutdownDelay: 0,
      route,
      replicas,
    });

  await deploy('live', { hosts: ['shop.example', 'www.shop.example'] }, 1);
  await deploy('renamed', { host: 'shop.example' }, 1);
  // These would respond with 503 if they won.
  await deploy('a-copy', { host: 'www.shop.example', entryPoints: ['web'] }, 0);
  await deploy('z-copy', { host: 'www.shop.example', entryPoints: ['web', 'other'] }, 0);
  await deploy('rule', { rule: 'Host(`shop.example`) || Host(`blog.example`)' }, 0);
  await waitForAnswer('shop.example', '/', 'live');
  await waitForAnswer('blog.example', '/', '503');

  // Each new route makes Traefik reload its configuration, and the winner must stay the same.
  for (let round = 0; round < 4; round++) {
    await deploy('path', { host: 'shop.example', pathPrefix: `/${round}` }, 0);
    await waitForAnswer('shop.example', `/${round}`, '503');
    t.same([await ask('shop.example'), await ask('www.shop.example')], ['live', 'live']);
  }
  t.match(await cluster.cli('services', 'renamed'), { stdout: /because service live has had/ });

  // When the owner is deleted, its hosts pass to the other services that have asked for them.
  await client.services.waitFor('renamed', { timeout: WAIT_MS });
  await client.services.delete('live');
  await waitForAnswer('shop.example', '/', 'renamed');
  await waitForAnswer('www.shop.example', '/', '503');
});
