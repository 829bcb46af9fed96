/** Releases of a service on a real engine whose disk holds only four or five of their images. */
import { execSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ENGINE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const WAIT = { timeout: WAIT_MS };
const DISK_MIB = 105;
const DATA_MIB = 15;

t.test('a full disk', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  process.env['DOCKER_CONFIG'] = join(temporary(t), 'docker');
  const engine = await PrivateEngine.start({ diskMiB: DISK_MIB });
  t.teardown(() => engine.close());
  const registry = await engine.startRegistry({ a: 'secret' });
  engine.docker('login', '-u', 'a', '-p', 'secret', registry);

  const toImage = (tag: string | number): string => `${registry}/app:${tag}`;
  /** Leaves an image with that much random data in the registry, but not in the engine. */
  const publish = (tag: string | number, dataMiB: number): void => {
    writeFileSync(join(engine.folder, 'image/data'), randomBytes(dataMiB << 20));
    const build = `docker import -c 'ENV PATH=/bin' - ${toImage(tag)}`;
    execSync(`tar -C ${engine.folder}/image -c . | ${build}`, { env: engine.env });
    engine.docker('push', toImage(tag));
    engine.docker('rmi', toImage(tag));
  };

  for (const tag of [1, 2, 3, 4, 5, 6]) publish(tag, DATA_MIB);
  // Docker needs twice the size of an image, because it keeps the download on the same disk.
  publish('huge', ENGINE === 'docker' ? 35 : 70);
  const listTags = (): string[] =>
    engine.docker('images', '--format', '{{.Tag}}', `${registry}/app`).split('\n').sort();

  const { client } = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--docker-host', engine.socket],
  });
  const deploy = (tag: string | number) =>
    client.services.upsert('app', {
      image: toImage(tag),
      network: 'none',
      command: ['sleep', '999'],
      shutdownDelay: 0,
      update: { minHealthyTime: 0 },
    });
  const findAlert = async () =>
    (await client.cluster.getAlerts()).find(({ code }) => code === 'nodeDiskLow');

  await t.test('each release succeeds, and the oldest images go', { timeout: 0 }, async (t) => {
    for (const tag of [1, 2, 3, 4, 5, 6]) {
      await deploy(tag);
      const deployed = await client.services.waitFor('app', WAIT);
      t.match(deployed, { version: tag, failureCount: 0 }, `images: ${listTags()}`);
    }
    // The newest three must stay. Whether 2 and 3 also fit may vary.
    t.match(listTags().join(), /^((2,)?3,)?4,5,6$/);
    t.ok(engine.docker('images', '-q', 'tiny'), 'an image that the worker did not pull stays');
  });

  await t.test('a deeper rollback pulls its image again', { timeout: 0 }, async (t) => {
    await client.services.rollback('app', { to: 1 });
    t.match(await client.services.waitFor('app', WAIT), { failureCount: 0 });
  });

  await t.test('an image that cannot fit names the disk', { timeout: 0 }, async (t) => {
    await deploy(5);
    await client.services.waitFor('app', WAIT);
    await deploy(6);
    await client.services.waitFor('app', WAIT);

    const run = { type: 'container', image: toImage('huge'), network: 'none' } as const;
    const { id } = await client.submit({ run, maxAttempts: 1 });
    t.match((await client.waitFor(id, WAIT)).result, {
      error: /^imagePullFailed: .*no space left.*No further old image/s,
    });
    t.same(listTags(), ['5', '6'], 'the current version and the next rollback stay');
    t.match(await waitFor('the alert', findAlert), { subject: 'w1', text: /app:huge in \S+data/ });

    await deploy(4);
    await waitFor('the end of the alert', async () => (await findAlert()) === undefined);
  });
});
