/** Services keep their images while tags move. `TEST_ENGINE=containerd` is the harder case. */
import { execSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createExecutor } from '../../support/containers/executor.ts';
import {
  ENGINE,
  HAS_CONTAINERD_STORE,
  PrivateEngine,
} from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const LIMIT = { timeout: WAIT_MS };
const OTHER_ENGINE = 'it runs with the other TEST_ENGINE';
const ON_CONTAINERD = { skip: !HAS_CONTAINERD_STORE && OTHER_ENGINE };
const IDLE = { network: 'none', command: ['sleep', '1000'], update: { minHealthyTime: 0 } };
const skip = PrivateEngine.missing() ?? (ENGINE !== 'docker' && OTHER_ENGINE);

t.test('pinned images', { skip, timeout: 0 }, async (t) => {
  const folder = temporary(t);
  process.env['DOCKER_CONFIG'] = join(folder, 'docker');
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const registry = await engine.startRegistry({ a: 'secret' });
  const logIn = (address: string) => engine.docker('login', '-u', 'a', '-p', 'secret', address);

  const { client } = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--docker-host', `unix://${engine.socket}`],
  });

  const context = join(engine.folder, 'image');
  let builds = 0;
  /** Builds a new image with BuildKit, which treats the old image of a tag unlike `docker import`. */
  const build = (name: string): string => {
    writeFileSync(join(context, 'Dockerfile'), 'FROM scratch\nCOPY . /\nENV PATH=/bin\n');
    writeFileSync(join(context, 'build'), String(++builds));
    execSync(
      `tar -C ${context} -c . | curl -sSf --unix-socket ${engine.socket} -H 'content-type: application/x-tar' --data-binary @- 'http://localhost/build?version=2&t=${name}'`,
    );
    return engine.docker('inspect', '-f', '{{.Id}}', name);
  };

  /** Leaves a new image only in the registry. BuildKit would keep its layer in a cache. */
  const publish = (name: string): string => {
    writeFileSync(join(context, 'build'), String(++builds));
    execSync(`tar -C ${context} -c . | docker import -c 'ENV PATH=/bin' - ${name}`, {
      env: engine.env,
    });
    const id = engine.docker('inspect', '-f', '{{.Id}}', name);
    engine.docker('push', name);
    engine.docker('rmi', name);
    return id;
  };

  const waitForOnly = (what: string, id: string) =>
    waitFor(what, () => {
      const [container, ...others] = engine.docker('ps', '-q').split('\n');
      if (!container || others.length > 0) return false;
      try {
        return engine.docker('inspect', '-f', '{{.Image}}', container) === id;
      } catch {
        return false;
      }
    });
  const getDigest = async (id: string) =>
    (await client.services.get(id)).versions.at(-1)?.imageDigest;
  const remove = async (id: string) => {
    await client.services.delete(id);
    await waitFor('the containers to go', () => engine.docker('ps', '-aq') === '');
  };

  await t.test('a local build survives the next build of its tag', async (t) => {
    const first = build('app:1');
    await client.services.upsert('local', { ...IDLE, image: 'app:1' });
    await client.services.waitFor('local', LIMIT);
    t.equal(await getDigest('local'), null, 'other nodes may have builds of their own');

    const second = build('app:1');
    engine.docker('rm', '--force', engine.docker('ps', '-q'));
    await waitForOnly('the old image after a crash', first);

    await client.services.upsert('local', { ...IDLE, image: 'app:1', env: { RELEASE: '2' } });
    await client.services.restart('local');
    await waitForOnly('the new build', second);
    build('app:1');
    t.equal(engine.docker('inspect', '-f', '{{.Id}}', first), first, 'a rollback has its image');
    t.equal(engine.docker('inspect', '-f', '{{.Id}}', second), second);
    await remove('local');
  });

  await t.test(
    'the second name goes when the user has removed the first',
    ON_CONTAINERD,
    async (t) => {
      engine.docker('rmi', 'app:1');
      build('app:2');
      await client.services.upsert('next', { ...IDLE, image: 'app:2' });
      await client.services.waitFor('next', LIMIT);

      t.equal(engine.docker('images', '--format', '{{.Tag}}', 'app-quorate-kept'), '2');
      await remove('next');
    },
  );

  await t.test('a rollback needs no registry after a pull has moved the tag', async (t) => {
    logIn(registry);
    const image = `${registry}/shop:latest`;
    const first = publish(image);
    await client.services.upsert('pulled', { ...IDLE, image });
    await client.services.waitFor('pulled', LIMIT);
    t.match(await getDigest('pulled'), /^sha256:/);

    const second = publish(`${registry}/shop:next`);
    engine.docker('pull', `${registry}/shop:next`);
    engine.docker('tag', `${registry}/shop:next`, image);
    await client.services.upsert('pulled', { ...IDLE, image: `${registry}/shop:next` });
    await waitForOnly('the second image', second);

    engine.docker('logout', registry);
    await client.services.rollback('pulled');
    await waitForOnly('the first image', first);
    await remove('pulled');
  });

  await t.test('an image that was pulled by hand is pinned for all nodes', async (t) => {
    logIn(registry);
    const image = `${registry}/manual:1`;
    publish(image);
    engine.docker('pull', image);
    const deploy = async (id: string, more: object = {}) => {
      await client.services.upsert(id, { ...IDLE, image, ...more });
      await client.services.waitFor(id, LIMIT);
      const digest = await getDigest(id);
      await remove(id);
      return digest;
    };

    const [reference] = JSON.parse(engine.docker('inspect', '-f', '{{json .RepoDigests}}', image));
    t.equal(`${registry}/manual@${await deploy('manual')}`, reference);
    t.equal(engine.docker('images', '-q', `${registry}/manual-quorate-kept`), '');
    if (HAS_CONTAINERD_STORE)
      t.equal(await deploy('offline', { pull: 'never' }), null, 'no registry is asked');

    build(image);
    t.equal(await deploy('rebuilt'), null, 'the registry has the tag, but not this build');
  });

  // The classic store repeats the download of a layer by itself, for about a minute.
  await t.test('a job outlasts a registry that fails for a while', ON_CONTAINERD, async (t) => {
    logIn(registry);
    const flag = join(folder, 'is-failing');
    for (const status of [429, 500, 503]) {
      const proxy = await engine.startFailingRegistry(status, flag);
      logIn(proxy);
      publish(`${registry}/job:${status}`);

      writeFileSync(flag, '');
      const image = `${proxy}/job:${status}`;
      const run = { type: 'container' as const, image, network: 'none', command: ['id'] };
      const { id } = await client.submit({ run, maxAttempts: 20 });
      await waitFor('a failed attempt', async () => {
        const { state, attempts } = await client.getTask(id);
        return state === 'failed' || state === 'succeeded' || attempts.length > 1;
      });
      rmSync(flag);
      const { state, attempts } = await client.waitFor(id, LIMIT);
      t.equal(state, 'succeeded');
      t.match(JSON.stringify(attempts[0]), new RegExp(`could not be pulled.* ${status} `));
    }

    const run = { type: 'container' as const, image: `${registry}/job:none`, network: 'none' };
    const { id } = await client.submit({ run });
    const { attempts, result } = await client.waitFor(id, LIMIT);
    t.match([attempts.length, result?.error], [1, /does not exist/]);
  });

  await t.test('the disk that is measured is the one with the images', async (t) => {
    const executor = createExecutor(engine.socket, { key: 'k', start: 'a1' });
    t.teardown(() => executor.close(/* isDetached */ () => false));
    await executor.open();
    const below = HAS_CONTAINERD_STORE ? 'images/io.containerd.snapshotter.v1.overlayfs' : '';
    t.equal(
      await waitFor('the directory', () => executor.dataDir),
      join(engine.folder, 'data', below),
    );
  });
});
