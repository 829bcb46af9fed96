/**
 * Before a rollout stops an instance, a preflight checks on the node that the new version can
 * start. So a broken version stops nothing. These tests use a real worker, engine and registry.
 */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const skip =
  PrivateEngine.missing() ??
  (spawnSync('docker-registry', ['--version']).error !== undefined &&
    'docker-registry is not installed');
const update = { minHealthyTime: 0, maxFailures: 0 };

/** Programs that exist, but of which only `good` can start. */
function writePrograms(folder: string): void {
  const native = readFileSync('/bin/true');
  const foreign = Buffer.from(native);
  const RISC_V = 243;

  // Byte 18 of an ELF header names the architecture.
  foreign.writeUInt16LE(RISC_V, 18);

  // `windows` has a carriage return in its first line, `dynamic` names a missing loader, and the
  // interpreter of `script` is a link to the program for another processor.
  const programs = {
    good: '#!/bin/sh -e\necho $RELEASE; exec sleep 3600\n',
    windows: '#!/bin/sh\r\n',
    script: '#!/programs/link\n',
    dynamic: Buffer.from(native.toString('latin1').replace('/ld-', '/no-'), 'latin1'),
    foreign,
  };
  for (const [name, content] of Object.entries(programs))
    writeFileSync(join(folder, name), content, { mode: 0o755 });
  symlinkSync('foreign', join(folder, 'link'));
}

// The first three subtests run in order on the service `db`.
t.test('preflights', { skip, timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const at = (name: string): string => join(folder, name);
  for (const name of ['secrets', 'taken', 'programs']) mkdirSync(at(name));
  writePrograms(at('programs'));
  writeFileSync(at('secrets/BINARY'), '\0', { mode: 0o600 });
  process.env['DOCKER_CONFIG'] = at('docker');

  const engine = await PrivateEngine.start();
  t.teardown(() => engine.close());
  const registry = await engine.startRegistry({ a: 'secret' });
  engine.docker('login', '-u', 'a', '-p', 'secret', registry);
  const { client } = await TestCluster.start(t, {
    managers: 1,
    managerArgs: ['--lease', '2m'],
    workers: ['w1'],
    workerArgs: ['--docker-host', engine.socket, '--secrets', at('secrets')],
  });
  const { services } = client;

  const deploy = async (id: string, definition: ServiceDefinition) => {
    const source = 'services.upsert';
    const { changes } = await client.apply({ services: { [id]: definition } }, { source });
    return services.waitFor(id, { version: changes[0]?.version });
  };

  /** Waits for a task's first output, which here is the name of its image's release. */
  const readLine = async (id = ''): Promise<string> => {
    for await (const { bytes } of client.logs(id, { follow: true })) return `${bytes}`.trim();
    return '';
  };

  const image = `${registry}/db:1`;
  /** Moves the tag in the registry to a new image, in which RELEASE is `name`. */
  const release = (name: string): void => {
    const base = engine.docker('create', IMAGE);
    engine.docker('cp', at('programs'), `${base}:/`);
    engine.docker('commit', '--change', `ENV RELEASE=${name}`, base, image);
    engine.docker('rm', base);
    engine.docker('push', image);
    engine.docker('rmi', image);
  };

  const container = {
    image,
    network: 'none',
    command: ['sh', '-c', 'echo $RELEASE; exec sleep 3600'],
    update,
  };
  const volumes = [{ name: 'db', target: '/data' }];
  const db: ServiceDefinition = {
    ...container,
    command: ['/programs/good'],
    pull: 'always',
    volumes,
  };

  await t.test('a container that cannot start', async (t) => {
    release('first');
    const mounts = [{ source: at('taken'), target: '/taken' }];
    const [{ instances }] = await Promise.all([
      deploy('db', db),
      deploy('other', { ...container, image: IMAGE, mounts }),
    ]);

    const cases: [ServiceDefinition, RegExp][] = [
      [{ image: `${registry}/db:l` }, /image(NotFound|PullFailed): image \S+db:l /],
      [{ command: ['postgress'] }, /has no executable postgress/],
      [{ healthCheck: { command: ['/bin'] } }, /has no executable \/bin$/],
      [{ command: ['/programs/windows'] }, /has no executable \/bin\/sh\\r \(needed by/],
      [{ command: ['/programs/dynamic'] }, /has no executable \S+\/no-/],
      [{ command: ['/programs/script'] }, /has \/programs\/link for riscv64, but this node/],
      [{ user: 'postgress' }, /user "?postgress/],
      [{ network: 'nowhere' }, /network.* nowhere/],
      [{ mounts: [{ source: at('absent'), target: '/a' }] }, /mountMissing/],
      [{ mounts, update: { ...update, healthyDeadline: 100 } }, /waits for other:\d+/],
      [{ secrets: ['BINARY'] }, /secretMissing/],
    ];
    for (const [change, message] of cases) {
      await t.rejects(deploy('db', { ...db, ...change }), { code: 'rolloutFailed', message });
      t.strictSame((await services.get('db')).instances, instances);
    }
    await services.delete('other');
  });

  await t.test('the migration and the instance run the image that was pulled first', async (t) => {
    release('second');
    await client.queues.pause('db');
    const beforeRollout = { command: ['sh', '-c', 'echo $RELEASE'] };

    // An earlier migration keeps the version waiting after its preflight, while the tag moves.
    await services.upsert('db', { ...db, beforeRollout: { command: ['sleep', '3600'] } });
    const get = () => services.get('db');
    await waitFor('a migration', async () =>
      /task, which is running/.test(`${(await get()).blocked}`),
    );
    const earlier = (await get()).beforeRolloutTaskId as string;

    await services.upsert('db', { ...db, beforeRollout });
    await waitFor('the digest', async () => Boolean((await get()).versions.at(-1)?.imageDigest));
    release('third');
    await client.cancel(earlier);

    const { beforeRolloutTaskId, instances } = await services.waitFor('db');
    t.equal(await readLine(beforeRolloutTaskId), 'second');
    t.equal(await readLine(instances[0]?.id), 'second');
  });

  await t.test('a replacement and a rollback need no registry', async (t) => {
    // A restart would pull the tag again, so its preflight fails without the registry.
    engine.docker('logout', registry);
    const { instances } = await services.get('db');
    await services.restart('db');
    await t.rejects(services.waitFor('db'), { message: /Its preflight on node w1: image/ });
    t.strictSame((await services.get('db')).instances, instances);

    // The replacement of an instance uses the image that the node already has.
    await client.cancel(instances[0]?.id as string);
    const { version } = await services.get('db');
    t.equal(await readLine((await services.waitFor('db', { version })).instances[0]?.id), 'second');

    await services.rollback('db', { to: 1 });
    t.equal(await readLine((await services.waitFor('db')).instances[0]?.id), 'first');
    await services.delete('db');
  });

  await t.test('a version keeps the image that was built on its node', async (t) => {
    const local = { ...container, image: 'localhost/built:1', stopTimeout: 0 };
    const base = engine.docker('create', IMAGE);
    const build = (name: string) =>
      engine.docker('commit', '--change', `ENV RELEASE=${name}`, base, local.image);
    const readRelease = async () => readLine((await services.waitFor('built')).instances[0]?.id);

    build('first');
    await deploy('built', local);
    build('second');
    engine.docker('rm', base);
    await services.restart('built');
    t.equal(await readRelease(), 'first');

    // Each new version takes the image that the tag names by then.
    await deploy('built', { ...local, env: { A: 'b' }, update: { ...update, maxSurge: 0 } });
    t.equal(await readRelease(), 'second');
    await deploy('built', local);
    t.equal(await readRelease(), 'second');

    await services.rollback('built', { to: 1 });
    t.equal(await readRelease(), 'first', 'although both versions have one definition');
    await services.delete('built');
  });

  await t.test('a program that cannot start', async (t) => {
    const server = createServer().listen(0, '127.0.0.1');
    t.teardown(() => server.close());
    await once(server, 'listening');

    const script = (name: string, interpreter: string, mode = 0o755): ServiceDefinition => {
      writeFileSync(at(name), `#!${interpreter}\nexec sleep 3600\n`, { mode });
      return { command: [at(name)] };
    };
    const program: ServiceDefinition = {
      command: ['sleep', '3600'],
      ports: ['sql'],
      healthCheck: { disable: true },
      shutdownDelay: 0,
      update: { ...update, maxSurge: 0 },
    };

    const { instances } = await deploy('program', program);
    const { port } = server.address() as AddressInfo;

    const cases: [ServiceDefinition, RegExp][] = [
      [{ command: ['sleeep'] }, /cannot start sleeep: not found/],
      [script('plain', '/bin/sh', 0o644), /not executable/],
      [script('foreign', '/usr/bin/env pyton'), /its interpreter pyton is not found/],
      [{ cwd: at('absent') }, /cannot start sleep: the working directory/],
      [{ ports: [{ name: 'sql', static: port }] }, /another process has the port/],
    ];
    for (const [change, message] of cases) {
      await t.rejects(deploy('program', { ...program, ...change }), { message });
      t.strictSame((await services.get('program')).instances, instances);
    }

    // The program may be missing at first, if the migration installs it.
    script('source', ' /usr/bin/env sh');
    const beforeRollout = { command: ['cp', 'source', 'installed'] };
    await deploy('program', { ...program, cwd: folder, command: ['./installed'], beforeRollout });
    await services.delete('program');
  });

  await waitFor('the containers to go', () => engine.docker('ps', '-aq') === '');
});
