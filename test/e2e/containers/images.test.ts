/** What a worker does with the images of a real engine. */
import { execSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const LIMIT = { timeout: WAIT_MS };

t.test('images', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const folder = temporary(t);
  process.env['DOCKER_CONFIG'] = join(folder, 'docker');
  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const registry = await engine.startRegistry({ a: 'secret' });
  engine.docker('login', '-u', 'a', '-p', 'secret', registry);

  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--docker-host', engine.socket, '--volumes', join(folder, 'volumes')],
  });
  const { client, local } = cluster;

  /** Builds the test image with one more Dockerfile instruction, and returns its id. */
  const build = (name: string, change: string): string => {
    execSync(
      `tar -C ${engine.folder}/image -c . | docker import -c 'ENV PATH=/bin' -c '${change}' - ${name}`,
      { env: engine.env },
    );
    return engine.docker('inspect', '-f', '{{.Id}}', name);
  };
  const idle = { network: 'none', command: ['sleep', '1000'], update: { minHealthyTime: 0 } };

  await t.test('data that would be lost is refused, and a migration cannot write', async (t) => {
    build('database', 'VOLUME /data/ /data/kept /lib/db');
    const apply = (more: object, ...flags: string[]) => {
      const db = {
        ...idle,
        image: 'database',
        disposable: ['/lib/db'],
        volumes: [
          { name: 'db', target: '/data' },
          { name: 'wal', target: '/data/wal' },
        ],
        ...more,
      };
      writeFileSync(join(folder, 'file.json'), JSON.stringify({ services: { db } }));
      return cluster.cli('apply', join(folder, 'file.json'), ...flags);
    };

    // Of the image's three VOLUMEs, only /lib/db is outside the service's volumes.
    t.match(await apply({ disposable: [] }), {
      code: 1,
      stderr: /VOLUME at \/lib\/db, .*disposable: \["\/lib\/db"\]/,
    });

    // The migration (`beforeRollout`) succeeds only if it can read db.ini.
    const target = '/data/conf/db.ini';
    const { code, stderr } = await apply({
      command: ['sh', '-c', 'echo rows > /data/file; sleep 1000'],
      files: [{ target, content: 'exit 0' }],
      beforeRollout: { command: ['sh', '-c', `. ${target}; exit 1`] },
    });
    t.equal(code, 0, stderr);
    t.same(await client.cluster.getAlerts(), []);

    // A dry run warns of the path for another tag, but not for another image.
    const dryRun = async (image: string) =>
      (await apply({ image, disposable: [] }, '--dry-run')).stdout;
    t.match(await dryRun('database:2'), /VOLUME at \/lib\/db/);
    t.notMatch(await dryRun(IMAGE), /VOLUME/);

    // The old instance would have to stop first, so the preflight must find the new VOLUME.
    build('moved', 'VOLUME /var/moved');
    const { instances } = await client.services.get('db');
    t.match(await apply({ image: 'moved' }), { code: 1, stderr: /VOLUME at \/var\/moved/ });
    t.match((await client.services.get('db')).instances, [
      { id: instances[0]?.id, state: 'healthy' },
    ]);

    // A migration can read the volume, but cannot write to it.
    const command = ['sh', '-c', 'cat /data/file >&2; echo more >> /data/file'];
    t.match(await apply({ beforeRollout: { command } }), {
      code: 1,
      stderr: /rows\n.*Read-only file system/,
    });
    await client.services.delete('db');
  });

  /**
   * Returns a script's output and error. `more` is for its container, and `options` for its task.
   */
  const runScript = async (image: string, script: string, more: object, options: object = {}) => {
    const command = ['sh', '-ec', script];
    const run = { type: 'container', image, network: 'none', command, ...more } as const;
    const { id } = await client.submit({ run, maxAttempts: 1, ...options });
    const { result } = await client.waitFor(id, LIMIT);
    return `${result?.output ?? ''}${result?.error ?? ''}`;
  };

  await t.test('a volume gets the files of the image, and keeps a VOLUME below it', async (t) => {
    const shell = (cwd: string, script: string) => `${execSync(script, { cwd })}`.trim();
    // The image's /site has what is hard to copy: links, a pipe, another owner and a setuid bit.
    shell(
      join(engine.folder, 'image'),
      `mkdir -p site/lib/db; ln -s site www; cd site; echo page > index; echo seed > lib/db/rows
      ln lib/db/rows ../rows; cp ../bin/sh lib/large
      ln index hard; ln -s index soft; mkfifo pipe; chown -R 70:71 .; chmod 4750 index`,
    );
    build('site', 'VOLUME /site/lib/db /site/new/logs');
    const append = 'cd /site; echo row >> lib/db/rows; echo > new/logs/a; cat soft lib/db/rows';
    const run = (name: string, script: string, use: object = {}) =>
      runScript('site', script, {}, { volumes: [{ name, target: '/site', ...use }] });

    // The first use fills the volume, and the second keeps its changes.
    t.equal(await run('site', `${append}; echo own > index`), 'page\nseed\nrow\n');
    t.equal(await run('site', append), 'own\nseed\nrow\nrow\n');
    const data = join(folder, 'volumes', 'site', 'data');
    // The copy has the owners and the hard link, but neither the pipe nor the setuid bit.
    t.equal(
      shell(data, 'echo * new/logs/* $(stat -c %u:%g . lib/db) $(stat -c %u,%a,%h hard)'),
      'hard index lib new soft new/logs/a 70:71 70:71 70,750,2',
    );

    t.equal(shell(data, `cmp lib/large ${engine.folder}/image/bin/sh`), '');

    // This is what a crash during the copy leaves.
    shell(data, 'rm -r ../owned lib soft; : > index; : > ../.quorate-filling-e3b0c442');
    t.equal(await run('site', append), 'page\nseed\nrow\n');

    shell(data, 'rm ../owned; echo mine > index');
    t.equal(await run('site', 'cat /site/index'), 'mine\n', 'files put there by hand stay');

    // A symbolic link may lie on the way to a VOLUME, or be the target itself.
    shell(data, 'rm -r lib; ln -s new lib');
    t.equal(await run('site', 'ls /site/lib/'), 'logs\n');
    t.equal(await run('linked', 'cat /www/index', { target: '/www' }), 'page\n');

    // A VOLUME below a mounted directory is filled and kept too.
    const mounts = [{ source: temporary(t), target: '/site' }] as const;
    shell(mounts[0].source, 'chmod 755 .');
    const script = 'echo row >> /site/lib/db/rows; echo > /site/new/logs/a';
    t.equal(await runScript('site', script, { mounts, user: '70' }), '');
    t.equal(readFileSync(join(mounts[0].source, 'lib/db/rows'), 'utf8'), 'seed\nrow\n');
  });

  await t.test('only a stored or shared task writes to the mount of a service', async (t) => {
    const mount = { source: temporary(t), target: '/data' };
    const command = ['touch', '/data/stored'];
    const run = {
      type: 'container' as const,
      image: IMAGE,
      network: 'none',
      command,
      mounts: [mount],
    };

    // This task is stored before the service takes the mount, so it may still run afterwards.
    await client.queues.pause('later');
    const { id } = await client.submit({ run, queue: 'later' });
    await client.services.upsert('owner', { ...idle, image: IMAGE, mounts: [mount] });
    await client.services.waitFor('owner', LIMIT);

    await t.rejects(client.submit({ run }), { code: 'volumeConflict' });
    await client.queues.resume('later');
    await client.waitFor(id, LIMIT);

    const flags = [
      '--image',
      IMAGE,
      '--network',
      'none',
      '--mount',
      `${mount.source}:/data:shared`,
    ];
    await cluster.cli('run', ...flags, '--', 'touch', '/data/shared');
    t.equal(
      await runScript(IMAGE, 'ls /data', { mounts: [{ ...mount, readOnly: true }] }),
      'shared\nstored\n',
    );
    await client.services.delete('owner');
  });

  await t.test('a worker removes only what it has pulled, and nobody needs', async (t) => {
    const ids = new Map<string, string>();
    /**
     * Pushes a new image. Only `foreign` stays in the engine, so the worker must pull the others.
     */
    const publish = (name: string, tag = name): string => {
      const image = `${registry}/app:${tag}`;
      ids.set(name, build(image, `ENV NAME=${name}`));
      engine.docker('push', image);
      if (name !== 'foreign') engine.docker('rmi', image);
      return image;
    };

    const toRun = (image: string) =>
      ({ type: 'container', image, network: 'none', command: ['id'], pull: 'always' }) as const;
    const run = async (image: string): Promise<void> => {
      const { id } = await client.submit({ run: toRun(image), maxAttempts: 1 });
      t.match(await client.waitFor(id, LIMIT), { result: { error: null } }, image);
    };

    // A service without replicas still needs its image, even after the tag has moved.
    await client.services.upsert('app', { ...idle, image: publish('pinned', 'latest') });
    await client.services.waitFor('app', LIMIT);
    await client.services.scale('app', 0);
    await waitFor('the containers to go', () => engine.docker('ps', '-aq') === '');

    // The worker has not pulled `foreign`, the user tags `tagged`, and a delayed task needs
    // `scheduled`. So only `old` and `replaced` may be removed.
    for (const name of ['foreign', 'tagged', 'old', 'replaced']) await run(publish(name));
    await run(publish('scheduled', 'replaced'));
    engine.docker('tag', `${registry}/app:tagged`, 'mine');
    engine.docker('tag', IMAGE, `${registry}/app:latest`);
    await client.submit({ run: toRun(`${registry}/app:replaced`), delay: '1h' });

    await local.stopOne(local.workers.get('w1') as Child);
    await local.startWorker('w1', ['--image-retention', '0s']).ready;
    const listLeft = (): string[] => {
      const listed = engine.docker('images', '--all', '--quiet', '--no-trunc');
      return [...ids].filter(([, id]) => listed.includes(id)).map(([name]) => name);
    };
    await waitFor(
      'the removal',
      () => !listLeft().includes('replaced'),
      () => listLeft().join(),
    );
    await waitFor(
      'its disk',
      async () => (await client.nodes.get('w1')).usage?.disks.images !== undefined,
    );

    engine.docker('logout', registry);
    await client.services.scale('app', 1);
    t.match(
      await client.services.waitFor('app', LIMIT),
      { failureCount: 0 },
      'without its registry',
    );
    t.equal(
      engine.docker('inspect', '-f', '{{.Image}}', engine.docker('ps', '-q')),
      ids.get('pinned'),
    );
    t.same(listLeft(), ['pinned', 'foreign', 'tagged', 'scheduled']);
  });
});
