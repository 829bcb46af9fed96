/**
 * Mounts and VOLUMEs behind a symbolic link of the image. Docker 28.5.2, which the tests use with
 * `TEST_ENGINE=containerd`, refuses to copy files to or from such a container.
 *
 * If a worker is killed while it creates such a container, an unnamed image of a few KiB can stay
 * behind, and keep the original image's layers until `docker image prune`. We accept that.
 */
import { execSync } from 'node:child_process';
import { mkdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import { ORIGINAL_IMAGE_LABEL } from '../../../src/worker/executors/docker/engine/containers.ts';
import { PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const LIMIT = { timeout: WAIT_MS };

t.test('links of an image', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const docker = new DockerClient(engine.socket);
  t.teardown(() => docker.close());
  const { client } = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--docker-host', engine.socket, '--volumes', join(folder, 'volumes')],
  });

  // /var/run is linked as in Debian. /state leads to /srv/state through three links, of which the
  // first is relative.
  execSync(
    `mkdir -p var run/db srv/state; echo seed > run/db/rows; chown -R 1000:1000 run/db
    ln -s /run var/run; ln -s var/state state; ln -s /opt/state var/state; ln -s /srv opt
    ln -s /loop loop`,
    { cwd: join(engine.folder, 'image') },
  );
  const build = (name: string, change: string): string => {
    const changes = `-c 'ENV PATH=/bin' -c 'CMD ["cat","/var/run/db/rows"]' -c '${change}'`;
    execSync(`tar -C ${engine.folder}/image -c . | docker import ${changes} - ${name}`, {
      env: engine.env,
    });
    return engine.docker('inspect', '-f', '{{.Id}}', name);
  };
  const plainId = build('plain', `LABEL ${ORIGINAL_IMAGE_LABEL}=other`);
  const databaseId = build('database', 'VOLUME /var/run/db');
  const listImages = (): string[] =>
    [...new Set(engine.docker('images', '-aq').split('\n'))].sort();
  const imagesBefore = listImages();

  const site = join(folder, 'site');
  mkdirSync(site);
  writeFileSync(join(site, 'index'), 'page\n');
  const mountSite = (target: string) => ({ source: site, target, readOnly: true });
  const mountIndex = (target: string) => ({ ...mountSite(target), source: join(site, 'index') });
  const sh = (script: string): string[] => ['sh', '-ec', script];

  /** Returns a job's result. `more` is for its container, and `options` for its task. */
  const runJob = async (image: string, more: object, options: object = {}) => {
    const run = { type: 'container', image, network: 'none', ...more } as const;
    const { id } = await client.submit({ run, maxAttempts: 1, ...options });
    return (await client.waitFor(id, LIMIT)).result;
  };

  const deploy = async (id: string, definition: ServiceDefinition) => {
    await client.services.upsert(id, {
      network: 'none',
      command: ['sleep', '1000'],
      update: { minHealthyTime: 0, maxFailures: 0 },
      ...definition,
    });
    const { instances } = await client.services.waitFor(id, LIMIT);
    return engine.docker('ps', '-q', '-f', `label=quorate.task=${instances.at(-1)?.id}`);
  };

  await t.test('a job has its mounts, and returns a value', async (t) => {
    const result = await runJob('plain', {
      command: sh('cat /run/site/index /run/index /srv/state/index; echo 7 > $QUORATE_VALUE_FILE'),
      mounts: [mountSite('/var/run/site'), mountIndex('/var/run/index'), mountSite('/state')],
    });
    t.match(result, { error: null, output: 'page\npage\npage\n', value: 7 });
  });

  await t.test('a file can be mounted inside a read-only mount', async (t) => {
    writeFileSync(join(site, 'other'), '');
    const mounts = [mountSite('/var/run/site'), mountIndex('/var/run/site/other')];
    const result = await runJob('plain', { command: ['cat', '/run/site/other'], mounts });
    t.match(result, { error: null, output: 'page\n' });
  });

  await t.test("a VOLUME has the image's files, and the image's command runs", async (t) => {
    t.match(await runJob('database', {}), { error: null, output: 'seed\n' });
  });

  await t.test('a volume at that VOLUME is filled, and keeps its data', async (t) => {
    const append = { command: sh('echo row >> /run/db/rows; cat /run/db/rows'), user: '1000' };
    const volumes = [{ name: 'rows', target: '/var/run/db' }];
    t.match(await runJob('database', append, { volumes }), { error: null, output: 'seed\nrow\n' });
    t.equal(readFileSync(join(folder, 'volumes/rows/data/rows'), 'utf8'), 'seed\nrow\n');
  });

  await t.test('a service gets its files, and is pinned to the image that it names', async (t) => {
    const files = [{ target: '/var/run/db.ini', content: 'ini' }];
    const id = await deploy('db', { image: 'database', disposable: ['/var/run/db'], files });

    t.equal(engine.docker('exec', id, 'cat', '/run/db.ini'), 'ini');
    t.equal((await docker.containers.inspect(id)).Image, databaseId);
    t.same(await docker.images.listUsed({ all: false }), [databaseId]);
    await client.services.delete('db');
  });

  await t.test('an image cannot claim to be a copy of another image', async (t) => {
    const id = await deploy('web', { image: 'plain' });
    t.equal((await docker.containers.inspect(id)).Image, plainId);
    await client.services.delete('web');
  });

  await t.test('an update passes its preflight', async (t) => {
    const volumes = [{ name: 'proxy', target: '/data' }];
    const proxy = { image: 'plain', volumes, mounts: [mountSite('/var/run/site')] };
    await deploy('proxy', proxy);
    const id = await deploy('proxy', { ...proxy, env: { RELEASE: '2' } });
    t.equal(engine.docker('exec', id, 'sh', '-c', 'echo $RELEASE'), '2');
    await client.services.delete('proxy');
  });

  await t.test("a file in a volume gets a directory of the container's user", async (t) => {
    const app = {
      image: 'plain',
      user: '1000',
      volumes: [{ name: 'app', target: '/app' }],
      // This target is deeper than the file's, so Docker creates `conf` before it refuses the copy.
      mounts: [mountSite('/var/run/sites/main')],
      files: [{ target: '/app/conf/app.ini', content: 'ini' }],
    };
    await deploy('app', app);
    t.equal(statSync(join(folder, 'volumes/app/data/conf')).uid, 1000);

    // Nothing is copied into this instance, but a worker that adopts it must read its file.
    const id = await deploy('app', { ...app, env: { RELEASE: '2' } });
    t.equal(await docker.archives.read(id, '/app/conf/app.ini', async () => 'read'), 'read');
    await client.services.delete('app');
  });

  await t.test('a link inside a mount may fail a job, but does not make it hang', async (t) => {
    symlinkSync('/tmp', join(site, 'link'));
    const mounts = [mountSite('/site'), mountSite('/site/link/inner')];
    const result = await runJob('plain', { command: ['cat', '/tmp/inner/index'], mounts });
    t.match(`${result?.output}${result?.error}`, /^page\n|path escapes from parent/);
  });

  await t.test('a link that leads to itself fails the job', async (t) => {
    const mounts = [mountSite('/var/run/site'), mountSite('/loop/a/b/c')];
    t.match(await runJob('plain', { mounts }), { error: /too many (levels of symbolic )?links/i });
  });

  await t.test('no container or image is left', async (t) => {
    await waitFor('all containers are removed', () => engine.docker('ps', '-aq') === '');
    t.same(listImages(), imagesBefore);
  });
});
