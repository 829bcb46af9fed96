/** Container code that needs no engine. test/e2e/containers/containers.test.ts covers the rest. */

import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { inspect } from 'node:util';
import type { ContainerRun } from '../../../../../src/model/task.ts';
import { validateImageName } from '../../../../../src/protocol/image-name.ts';
import { type Logger, silentLogger } from '../../../../../src/shared/logger.ts';
import { InstanceHint } from '../../../../../src/worker/executors/docker/adoption-marker.ts';
import { DockerClient } from '../../../../../src/worker/executors/docker/client.ts';
import {
  findDockerSocket,
  parseDockerHost,
} from '../../../../../src/worker/executors/docker/docker-config.ts';
import { ContainerExecutor } from '../../../../../src/worker/executors/docker/executor.ts';
import { findDigest } from '../../../../../src/worker/executors/docker/images/image.ts';
import { findRegistryLogin } from '../../../../../src/worker/executors/docker/images/registry-login.ts';
import { readFrames } from '../../../../../src/worker/executors/docker/logs/frames.ts';
import { ContainerOutput } from '../../../../../src/worker/executors/docker/logs/output.ts';
import {
  ALLOW_ALL,
  applyPolicy,
  type ContainerPolicy,
} from '../../../../../src/worker/executors/docker/policy.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';
import t from '../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.test('image names are parsed as registries expect', async (t) => {
  const digest = `sha256:${'ab'.repeat(32)}`;
  for (const name of [
    'alpine',
    'alpine:3.20',
    'library/alpine',
    'localhost:5000/a/b-c__d.e:T_1',
    'ghcr.io/team/group/app',
    `app@${digest}`,
    `ghcr.io/a/b:1@${digest}`,
    '[::1]:5000/x',
    'Registry.Example/x',
  ])
    t.equal(validateImageName(name), null, name);

  for (const [name, reason] of [
    ['Alpine', /lowercase/],
    ['https://ghcr.io/a', /leave out https:\/\//],
    ['a b', /expected one like/],
    ['a:', /tag/],
    ['a:b:c', /tag/],
    ['a@sha256:12', /digest/],
    ['-a', /expected one like/],
    ['a//b', /expected one like/],
    ['a/', /expected one like/],
    ['x'.repeat(256), /expected one like/],
    [`${'a-'.repeat(250)}!`, /expected one like/],
  ] as const)
    t.match(validateImageName(name), reason, name);
});

t.test('frames are decoded with any chunking, and a broken stream is noticed', async (t) => {
  const decode = async (text: string, size = 100): Promise<string[]> => {
    const chunks = text.match(new RegExp(`.{1,${size}}`, 'gs')) ?? [];
    const frames: string[] = [];
    const source = Readable.from(chunks.map((chunk) => Buffer.from(chunk)));
    for await (const { stream, bytes } of readFrames(source)) frames.push(`${stream}:${bytes}`);
    return frames;
  };

  // A frame has a header of eight bytes: the stream, three zeros, and the length.
  const text = '\x01\0\0\0\0\0\0\x04one\n\x02\0\0\0\0\0\0\x03two';
  for (const size of [1, 3, 8, 100])
    t.same(await decode(text, size), ['stdout:one\n', 'stderr:two']);
  await t.rejects(decode(text.slice(0, -1)), /broke off/);
  await t.rejects(decode('this is no log at all'), /unknown format/);
});

t.test("a container's access to the host is checked against the worker's rules", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-rules-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const data = join(folder, 'data');
  mkdirSync(join(data, 'in'), { recursive: true });
  mkdirSync(join(folder, 'data-of-others'));
  writeFileSync(join(folder, 'secret'), '');
  symlinkSync(join(folder, 'secret'), join(data, 'way-out'));
  symlinkSync(join(data, 'in'), join(data, 'way-in'));
  symlinkSync('..', join(data, 'up'));
  symlinkSync('loop', join(data, 'loop'));
  symlinkSync(data, join(folder, 'alias'));

  const run = (more: Partial<ContainerRun>): ContainerRun => ({
    type: 'container',
    image: 'a',
    ...more,
  });
  const strict: ContainerPolicy = {
    mounts: [data],
    users: ['1000:1000', '1001'],
    networks: ['jobs'],
  };
  const allowNothing: ContainerPolicy = { mounts: [], users: [], networks: [] };
  const mount = (source: string) => run({ mounts: [{ source, target: '/x', readOnly: false }] });
  /**
   * Returns `allowed` or the error's code. With `hasFiles`, the worker copies files into the
   * container.
   */
  const verdictOf = (
    container: ContainerRun,
    rules: ContainerPolicy,
    { hasFiles = false } = {},
  ): Promise<string> =>
    applyPolicy(container, rules, hasFiles).then(
      () => 'allowed',
      (error: { readonly code: string }) => error.code,
    );

  t.equal(
    (await applyPolicy(run({}), strict)).user,
    '1000:1000',
    'a task without a user gets the first allowed one',
  );
  t.equal((await applyPolicy(run({}), allowNothing)).user, null);

  // The entry `image` allows the image's own user, which a run expresses as null.
  const withImage = { ...strict, users: ['1001', 'image'] };
  const hasFiles = true;
  t.equal((await applyPolicy(mount(data), withImage, hasFiles)).user, null);
  t.equal((await applyPolicy(run({ user: '1001' }), withImage)).user, '1001');
  t.equal(await verdictOf(run({ user: '0' }), withImage), 'userNotAllowed');

  t.same(
    await Promise.all([
      verdictOf(mount(data), strict, { hasFiles: true }),
      verdictOf(mount(data), { ...strict, users: [] }, { hasFiles: true }),
      verdictOf(run({ mounts: [{ source: data, target: '/x', readOnly: true }] }), strict, {
        hasFiles: true,
      }),
    ]),
    ['mountNotAllowed', 'allowed', 'allowed'],
    'files do not let a task write to a mount as root',
  );

  t.equal(
    (await applyPolicy(mount(join(data, 'way-in')), strict)).mounts?.[0]?.source,
    join(data, 'in'),
    'the engine gets the resolved path',
  );

  for (const [container, rules, expected] of [
    [run({ user: '1001' }), strict, 'allowed'],
    [run({ user: '1001:0' }), strict, 'userNotAllowed'],
    [run({ user: 'root' }), allowNothing, 'userNotAllowed'],
    [run({ user: 'root', network: 'host' }), ALLOW_ALL, 'allowed'],
    [run({ network: 'none' }), allowNothing, 'allowed'],
    [run({ network: 'jobs' }), strict, 'allowed'],
    [run({ network: 'host' }), strict, 'networkNotAllowed'],
    [run({ privileged: true }), { mounts: null, users: null, networks: null }, 'grantMissing'],
    [run({ ulimits: { core: { soft: 0, hard: 0 } } }), allowNothing, 'allowed'],
    [run({ ulimits: { core: { soft: 0, hard: 1 } } }), allowNothing, 'ulimitNotAllowed'],
    [
      run({ ulimits: { core: { soft: 0, hard: -1 } } }),
      { ...allowNothing, ulimits: { core: 9 } },
      'ulimitNotAllowed',
    ],
    [
      run({ ulimits: { core: { soft: 0, hard: -1 } } }),
      { ...allowNothing, ulimits: { core: -1 } },
      'allowed',
    ],
    [mount(data), strict, 'allowed'],
    [mount(join(data, 'in')), strict, 'allowed'],
    [mount(`${data}/../secret`), strict, 'mountNotAllowed'],
    [mount(`${data}-of-others`), strict, 'mountNotAllowed'],
    [mount(join(data, 'way-out')), strict, 'mountNotAllowed'],
    [mount(join(data, 'absent')), strict, 'mountMissing'],
    // The answer does not tell whether a file outside exists.
    [mount(join(data, 'up/secret')), strict, 'mountNotAllowed'],
    [mount(join(data, 'up/absent')), strict, 'mountNotAllowed'],
    [mount(join(data, 'up/data/in')), strict, 'allowed'],
    [mount(join(data, 'loop')), strict, 'mountMissing'],
    [
      mount(join(folder, 'alias/way-in')),
      { ...strict, mounts: [join(folder, 'alias')] },
      'allowed',
    ],
    [mount('/absent'), strict, 'mountNotAllowed'],
    [mount('/etc'), allowNothing, 'mountNotAllowed'],
    [mount('/etc'), ALLOW_ALL, 'allowed'],
    [mount(join(data, 'absent')), ALLOW_ALL, 'mountMissing'],
  ] as const)
    t.equal(await verdictOf(container, rules), expected, JSON.stringify([container, rules]));
});

t.test("registry credentials and the engine's socket are found", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-login-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const environment = { DOCKER_CONFIG: folder, PATH: folder };
  const findLogin = (image: string, config: object | string, more = {}) => {
    writeFileSync(
      join(folder, 'config.json'),
      typeof config === 'string' ? config : JSON.stringify(config),
    );
    return findRegistryLogin(image, new AbortController().signal, { ...environment, ...more });
  };

  const auth = btoa('ann:a:b');
  const login = { username: 'ann', password: 'a:b' };
  for (const key of ['https://index.docker.io/v1/', 'docker.io', 'registry-1.docker.io'])
    for (const host of ['', 'docker.io/', 'index.docker.io/', 'registry-1.docker.io/'])
      t.match(
        await findLogin(`${host}team/app`, { auths: { [key]: { auth } } }),
        login,
        `${key} ${host}`,
      );

  const auths = { 'https://ghcr.io': { auth: btoa('old:x') }, 'ghcr.io': { auth } };
  t.match(await findLogin('ghcr.io/a', { auths }), login, 'the exact key comes first');
  for (const image of ['ghcr.io:444/a', 'ghcr.io.example/a', 'team/ghcr.io', 'ghcr.io'])
    t.equal(await findLogin(image, { auths }), null, `${image} gets no other registry's login`);

  t.match(
    await findLogin('ghcr.io/a', '', { DOCKER_AUTH_CONFIG: JSON.stringify({ auths }) }),
    login,
  );
  t.match(await findLogin('ghcr.io/a', `\ufeff${JSON.stringify({ auths })}`), login);
  const token = { identitytoken: 'a.io' };
  t.match(await findLogin('a.io/a', { auths: { 'a.io': token } }), token);

  /** Looks up a login through a credential helper that consists of this shell script. */
  const withHelper = (script: string) => {
    writeFileSync(join(folder, 'docker-credential-secretservice'), `#!/bin/sh\n${script}`, {
      mode: 0o755,
    });
    return findLogin('a.io/a', { credsStore: 'secretservice' });
  };
  // The helper returns the host that it was asked for as the token.
  t.match(await withHelper(`read h; printf '{"Username":"<token>","Secret":"%s"}' $h`), token);
  if (process.platform === 'linux')
    t.match(await findLogin('a.io/a', {}), token, 'the default helper');
  t.equal(await withHelper('echo credentials not found in native keychain; exit 1'), null);
  // No error may quote the output or the file, which could contain a password.
  await t.rejects(withHelper('echo private; exit 3'), /get' failed \(3\)$/);
  await t.rejects(withHelper('echo private'), /secretservice is not valid JSON$/);
  await t.rejects(findLogin('a', '{"auths": private'), /config.json is not valid JSON$/);

  t.equal(findDockerSocket({ DOCKER_HOST: 'unix:///x/y' }), '/x/y');
  t.equal(findDockerSocket({ DOCKER_HOST: 'tcp://elsewhere:2375' }), null);

  mkdirSync(join(folder, 'podman'));
  writeFileSync(join(folder, 'podman', 'podman.sock'), '');
  t.ok(
    [join(folder, 'podman', 'podman.sock'), '/var/run/docker.sock'].includes(
      findDockerSocket({ XDG_RUNTIME_DIR: folder }) as string,
    ),
  );
});

t.test('a worker logs once that the container engine does not respond', async (t) => {
  const lines: string[] = [];
  const logger: Logger = {
    log: (level, message) => void lines.push(`${level} ${message}`),
    child: () => logger,
  };
  const clock = new ManualClock();
  const sweepScheduled = () => waitUntil('the next sweep is scheduled', () => clock.pending > 0);
  const socket = join(t.testdir(), 'none.sock');
  const executor = new ContainerExecutor({
    socket,
    policy: ALLOW_ALL,
    limits: { maxMemoryMiB: 1024, maxProcesses: 100 },
    imageRetentionMs: 0,
    hasGpus: () => false,
    worker: { key: 'k', isStored: true, hostsDir: null, start: '1', nodeId: 'n', cluster: null },
    isNeeded: () => false,
    onAdopted: () => t.fail('there is no container'),
    onChange: () => t.fail('the engine never answered, so nothing may change'),
    clock,
    logger,
  });

  await executor.open();
  t.equal(executor.available, false);
  t.same(lines, [
    `info the container engine at ${socket} does not respond: no containers are started here until it does`,
  ]);

  await sweepScheduled();
  await clock.step();
  await sweepScheduled();
  t.equal(lines.length, 1);
});

t.test('a worker that has left instances waits a minute for its engine, once', async (t) => {
  // An earlier worker has noted that it left instances running during this boot of the machine.
  const folder = t.testdir({ 'has-instances': 'boot-1' });
  const clock = new ManualClock();
  /** Returns how long the start has taken. */
  const start = async (bootId?: string, isStopping?: () => boolean): Promise<number> => {
    const executor = new ContainerExecutor({
      socket: join(folder, 'none.sock'),
      policy: ALLOW_ALL,
      limits: { maxMemoryMiB: 1024, maxProcesses: 100 },
      imageRetentionMs: 0,
      hasGpus: () => false,
      worker: { key: 'k', isStored: true, hostsDir: null, start: '1', nodeId: 'n', cluster: null },
      isNeeded: () => false,
      onAdopted: () => t.fail('there is no container'),
      onChange: () => {},
      clock,
      logger: silentLogger,
    });

    const beganAt = clock.nowMs();
    let isOpen = false;
    void executor
      .open(new InstanceHint(join(folder, 'has-instances'), bootId), isStopping)
      .then(() => {
        isOpen = true;
      });
    while (!isOpen) {
      // One timer is that of the next periodic sweep, and the other is that of the wait.
      await waitUntil('the worker waits, or has started', () => isOpen || clock.pending > 1);
      if (!isOpen) await clock.step();
    }

    await executor.close(() => false);
    return clock.nowMs() - beganAt;
  };

  t.equal(await start('boot-2'), 0, 'no container has survived a reboot');
  t.equal(await start(), 0, 'a system without a boot id may have rebooted');
  t.equal(await start('boot-1', () => true), 0, 'a stop ends the wait');
  t.equal(await start('boot-1'), 60_000);
  t.equal(await start('boot-1'), 0, 'an engine that is gone for good delays only one start');
});

t.test(
  'requests go to the given socket despite DOCKER_HOST, keep secrets out of the URL, and time out',
  async (t) => {
    const folder = mkdtempSync(join(tmpdir(), 'quorate-socket-'));
    const server = createServer((request, response) => {
      if (request.method === 'POST') response.end(JSON.stringify({ Id: request.url }));
    }).listen(join(folder, 'socket'));
    await once(server, 'listening');
    t.teardown(() => {
      server.close();
      rmSync(folder, { recursive: true });
    });

    t.intercept(process, 'env', { value: { ...process.env, DOCKER_HOST: 'tcp://127.0.0.1:2376' } });
    const engine = new DockerClient(join(folder, 'socket'));
    t.equal(
      await engine.containers.create('a', { Env: ['TOKEN=secret'] }),
      '/containers/create?name=a',
    );
    await t.rejects(engine.containers.list('a=b', 10), /no response within 10 ms/);
  },
);

// docker-modem 5.0.7 describes its agent to any depth for its debug log, even if that log is off.
t.test('a call to the engine does no work for the other open connections', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-engine-'));
  const server = createServer((request, response) => {
    if (request.url?.endsWith('/kill')) response.writeHead(204).end();
  }).listen(join(folder, 'socket'));
  await once(server, 'listening');
  const engine = new DockerClient(join(folder, 'socket'));
  let formatted = 0;
  Object.assign(Socket.prototype, { [inspect.custom]: () => `socket ${++formatted}` });
  t.teardown(() => {
    Reflect.deleteProperty(Socket.prototype, inspect.custom);
    engine.close();
    server.close();
    rmSync(folder, { recursive: true });
  });

  // The server never answers this call, so its connection stays open.
  engine.exits.wait('a').catch(() => {});
  await once(server, 'request');
  await engine.containers.kill('b');
  t.equal(formatted, 0);
});

t.test('long output that arrives late is marked, because Docker may drop its end', async (t) => {
  /** Whether output of this size gets a warning if it ends `lagMs` after the container's exit. */
  const isMarked = async (bytes: number, lagMs: number): Promise<boolean> => {
    const frame = Buffer.alloc(8 + bytes);
    frame.writeUInt32BE(bytes, 4);
    const docker = { containers: { attach: async () => Readable.from([frame]) } };
    const [output, clock] = [new AttemptOutput(), new ManualClock()];
    const copier = new ContainerOutput(docker as never, output, clock);

    await (await copier.attach('id')).copied;
    copier.checkEnd(clock.wallMs() - lagMs);
    return output.result().output.includes('[quorate: output may be missing');
  };

  t.same(
    [await isMarked(1e6, 2000), await isMarked(1e6, 0), await isMarked(9, 2000)],
    [true, false, false],
  );
});

t.test(
  "an image's digest is that of its own repository, however the engine writes it",
  async (t) => {
    const [own, other] = ['a', 'b'].map((digit) => `sha256:${digit.repeat(64)}`);
    for (const [name, pulled, expected] of [
      ['docker.io/library/alpine:3', `alpine@${own}`, own],
      ['alpine', `docker.io/library/alpine@${own}`, own],
      ['host:5000/app:1', `host:5000/app@${own}`, own],
      [`app:1@${own}`, `app@${other}`, own],
      ['built:1', `base@${own}`, null],
    ] as const)
      t.equal(findDigest(name, { RepoDigests: [`mirror/app@${other}`, pulled] }), expected, name);
  },
);

t.test('in the containerd store, only an image from a registry has a digest', async (t) => {
  const Id = `sha256:${'a'.repeat(64)}`;
  const image = { Id, RepoDigests: [`app@${Id}`] };
  const from = (Repository: string) => ({ ...image, Identity: { Pull: [{ Repository }] } });

  t.equal(findDigest('app:1', image), `local:${Id}`);
  t.equal(findDigest('app:1', image, true), Id);
  t.equal(findDigest('app:1', from('docker.io/library/app')), Id);
  t.equal(findDigest('app:1', from('docker.io/library/base')), `local:${Id}`);
});

t.test('the option dockerHost takes a path or a unix URL, and nothing else', async (t) => {
  t.equal(parseDockerHost('/run/engine.sock'), '/run/engine.sock');
  t.equal(parseDockerHost('unix:///run/engine.sock'), '/run/engine.sock');
  t.equal(parseDockerHost('./engine:1.sock'), './engine:1.sock');

  const mistyped = ['unix:/run/engine.sock', 'unix:engine.sock', '127.0.0.1:2375'];
  for (const host of ['tcp://127.0.0.1:2375', 'ssh://user@host', 'unix://', '', ...mistyped])
    t.throws(() => parseDockerHost(host), { code: 'invalidConfig' });
});
