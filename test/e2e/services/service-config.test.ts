/**
 * Static ports, references, secrets and files, with real programs and containers.
 *
 * A reference, such as `${ports.http}`, is replaced by its value, and a doubled `$` escapes it.
 */
import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { chmodSync, copyFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { type Child, freePort } from '../../../src/cli/lib/processes/children.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const WAIT = { timeout: '2m' };

const takenPorts = new Set<number>();

/** A static port is free between two instances, so it lies below those that other tests pick. */
const findStaticPort = (min = 2000, max = 5000): Promise<number> =>
  waitFor(`a free port from ${min} to ${max}`, async () => {
    const port = randomInt(min, max);
    if ((await freePort(takenPorts, port)) !== port) return false;
    // fetch refuses the ports of some other protocols, such as 993.
    const cause = await get(port).catch((error: Error) => error.cause);
    return (cause as Error | undefined)?.message !== 'bad port' && port;
  });

const get = (port: number): Promise<Response> =>
  fetch(`http://127.0.0.1:${port}/`, {
    headers: { connection: 'close' },
    signal: AbortSignal.timeout(60_000),
  });

/** Responds over TCP and UDP with what it was given. Its argument is the path of a file. */
const SERVER = `
const { readFileSync } = require('node:fs');
const { PORT, PASSWORD, DB, KEY, KEPT, QUORATE_FILES_DIR } = process.env;
const [conf, key] = [process.argv[1], QUORATE_FILES_DIR + '/key'].map((path) => readFileSync(path, 'utf8'));
const text = JSON.stringify({ PASSWORD, DB, KEY, KEPT, conf, key });
const udp = require('node:dgram').createSocket('udp4');
udp.on('message', (_, from) => udp.send(text, from.port, from.address));
udp.bind(PORT, () => require('node:http').createServer((_, response) => response.end(text)).listen(PORT));
`;

function writeSecrets(folder: string): string {
  const directory = join(folder, 'secrets');
  mkdirSync(directory);
  writeFileSync(join(directory, 'DB'), 'db-password\n', { mode: 0o600 });
  writeFileSync(join(directory, 'KEY'), 'private-key\n', { mode: 0o600 });
  return directory;
}

t.test('programs', { timeout: 0 }, async (t) => {
  const folder = temporary(t);
  const volumes = temporary(t);
  chmodSync(volumes, 0o755);

  const isRoot = process.getuid?.() === 0;
  let node = process.execPath;
  // Node.js may be installed in root's home, which the programs cannot enter.
  if (isRoot && spawnSync(node, ['-v'], { uid: 65534, gid: 65534 }).status !== 0) {
    const directory = temporary(t);
    chmodSync(directory, 0o755);
    node = join(directory, 'node');
    copyFileSync(process.execPath, node);
  }

  const lowPort = isRoot ? await findStaticPort(512, 1024) : 512;
  const cluster = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: [
      ...['--secrets', writeSecrets(folder), '--allow-port', String(lowPort)],
      ...['--volumes', volumes],
      ...(isRoot ? ['--exec-user', '65534'] : []),
    ],
  });

  const port = await findStaticPort();
  /** Applies the service `a`, with `conf` as the text of its file a.conf. */
  const apply = (conf: string) => {
    writeFileSync(join(folder, 'a.conf'), conf);
    writeFileSync(
      join(folder, 'f.yaml'),
      `services:
  a:
    run: [${node}, -e, ${JSON.stringify(SERVER)}, '\${files.dir}/etc/a.conf']
    ports: [{ name: dns, static: ${port}, protocol: udp }, { name: http, static: '\${UNSET:-${port}}' }]
    env: { PORT: '\${ports.http}', PASSWORD: { secret: DB }, KEPT: '$\${ports.http} $\${A} $B' }
    files: [{ target: /etc/a.conf, source: ./a.conf }, { target: key, secret: KEY }]
    constraints: [{ label: node.id, operator: in, values: [w1] }]
    shutdownDelay: 0s
    update: { minHealthyTime: 0s, maxFailures: 0 }
`,
    );
    return cluster.cli('apply', join(folder, 'f.yaml'), '--timeout', WAIT.timeout);
  };
  // DB and KEY are absent, because a secret does not also appear under its own name.
  const expected = { PASSWORD: 'db-password', KEPT: '${ports.http} ${A} $B', key: 'private-key\n' };
  const ask = async () => (await get(port)).json();

  await t.test('a program gets its ports, secrets and files, also after an update', async (t) => {
    t.match(await apply('port ${ports.http}'), { code: 0, stdout: /^ {4}run: \[/m });
    t.same(await ask(), { ...expected, conf: `port ${port}` });

    t.match(await apply('two'), { code: 0, stdout: /replaces its instances/ });
    t.same(await ask(), { ...expected, conf: 'two' });

    const socket = createSocket('udp4');
    t.teardown(() => void socket.close());
    socket.send('?', port, '127.0.0.1');
    const [message] = await once(socket, 'message', { signal: AbortSignal.timeout(30_000) });
    t.same(JSON.parse(String(message)), { ...expected, conf: 'two' });

    t.match(await apply('${ports.sql}'), { code: 2, stderr: /f\.yaml:6: .*no \$\{ports\.sql\}/ });
  });

  await t.test('a program and its beforeRollout get the address of another', async (t) => {
    const sql = await findStaticPort();
    const common = { shutdownDelay: 0, update: { minHealthyTime: 0 } };
    const connect = `const [host, port] = process.argv[1].split(':');
      require('node:net').connect(port, host, function () { this.end(); })`;
    const command = [node, '-e', connect, '${services.db.sql}'];
    const listen = `require('node:net').createServer((socket) => socket.on('error', () => {}).resume())
      .listen(process.argv[1])`;
    const db = {
      ...common,
      command: [node, '-e', listen, '${ports.sql}'],
      ports: [{ name: 'sql', static: sql }],
      volumes: [{ name: 'db' }],
    };
    const api = {
      ...common,
      command: ['sleep', '600'],
      env: { DB: '${services.db.sql}' },
      healthCheck: { command: ['sh', '-c', `[ $DB = 127.0.0.1:${sql} ]`], timeout: '30s' },
      dependsOn: ['db'],
      beforeRollout: { command },
    };

    await cluster.client.apply({ services: { api, db } });
    t.match(await cluster.client.services.waitFor('api', WAIT), { counts: { healthy: 1 } });
  });

  await t.test('another process on the port does not pass for the instance', async (t) => {
    const server = createServer((socket) => socket.destroy()).listen(0);
    t.teardown(() => void server.close());
    await once(server, 'listening');
    const ports = [{ name: 'http', static: (server.address() as { port: number }).port }];

    await cluster.client.services.upsert('b', {
      command: ['sleep', '600'],
      ports,
      update: { maxFailures: 0 },
    });
    await t.rejects(cluster.client.services.waitFor('b', WAIT), {
      message: /another process has the port/,
    });
    await cluster.client.services.delete('b');
  });

  await t.test('a low port brings one capability', { skip: !isRoot && 'needs root' }, async (t) => {
    const script = `require('node:http').createServer((_, response) =>
      response.end(require('node:fs').readFileSync('/proc/self/status'))).listen(process.argv[1])`;
    const command = [node, '-e', script, '${ports.http}'];
    const low = (port: number) => ({
      command,
      ports: [{ name: 'http', static: port }],
      shutdownDelay: 0,
      update: { minHealthyTime: 0 },
    });

    await cluster.client.services.upsert('low', low(lowPort));
    await cluster.client.services.waitFor('low', WAIT);
    const status = await (await get(lowPort)).text();

    // 0x400 is CAP_NET_BIND_SERVICE.
    t.match(status, /^Uid:(\t65534){4}$.*^CapPrm:\t0+400$.*^CapAmb:\t0+400$/ms);

    t.match(await cluster.client.apply({ services: { c: low(80) } }, { dryRun: true }), {
      changes: [{ fit: { fits: false, detail: /--allow-port 80$/ } }],
    });
  });
});

t.test('containers', { skip: PrivateEngine.missing() ?? false, timeout: 0 }, async (t) => {
  const secrets = writeSecrets(temporary(t));
  const volumes = temporary(t);
  const engine = await PrivateEngine.start({ hasBridge: true });
  t.teardown(() => engine.close());
  const cluster = await TestCluster.start(t, {
    managers: 1,
    managerArgs: ['--lease', '2m'],
    workers: ['w1'],
    workerArgs: [
      '--docker-host',
      engine.socket,
      '--secrets',
      secrets,
      '--volumes',
      volumes,
      '--drain-timeout',
      '0s',
      '--allow-ulimit',
      'cpu=900',
    ],
  });
  const { client, local } = cluster;
  const port = await findStaticPort();

  // A limit above what the worker allows fits nowhere.
  const greedy = await client.apply(
    { services: { b: { image: IMAGE, ulimits: { cpu: 901 } } } },
    { dryRun: true },
  );
  t.match(greedy.changes[0]?.fit, { fits: false, detail: /--allow-ulimit cpu=901/ });

  await client.services.upsert('a', {
    image: IMAGE,
    ulimits: { cpu: { soft: 800, hard: 900 } },
    volumes: [{ name: 'v', target: '/data' }],
    user: '1000',
    command: ['sh', '-c', 'while :; do sleep 0.1; done', '${ports.http}'],
    ports: [
      { name: 'http', static: port },
      { name: 'dns', static: port, containerPort: 53, protocol: 'udp' },
      { name: 'any', containerPort: 81 },
    ],
    env: { PASSWORD: { secret: 'DB' }, KEPT: '$${ports.http}' },
    files: [
      { target: '/etc/new/a.conf', content: 'listen ${ports.http}' },
      { target: '/run/secrets/key', secret: 'KEY' },
      { target: '/data/app/conf/key', secret: 'KEY' },
    ],
    healthCheck: { command: ['sh', '-c', `[ \${ports.http} = ${port} ]`], timeout: '30s' },
    shutdownDelay: 0,
    stopTimeout: 0,
    update: { minHealthyTime: 0 },
  });
  await client.services.waitFor('a', WAIT);

  const findContainer = (): string => engine.docker('ps', '-q');
  /**
   * Prints the container's soft and hard CPU limit, its three files and four variables. The `touch`
   * shows that its user can write to the directories that were created for a file.
   */
  const readConfig = (): string =>
    engine.docker(
      'exec',
      findContainer(),
      'sh',
      '-c',
      'ulimit -St; ulimit -Ht; touch /data/app/a /data/app/conf/a && cat /data/app/conf/key /run/secrets/key /etc/new/a.conf; echo ,$PASSWORD,$DB,$KEY,$KEPT',
    );
  const expected = `800\n900\nprivate-key\nprivate-key\nlisten ${port},db-password,,,\${ports.http}`;
  t.equal(readConfig(), expected);

  // All ports are published, and the labels reveal neither files nor secrets.
  const first = findContainer();
  const listed = (await client.services.get('a')).instances[0]?.ports['any'];
  const published = [
    `53/udp -> 127.0.0.1:${port}`,
    `81/tcp -> 127.0.0.1:${listed}`,
    `${port}/tcp -> 127.0.0.1:${port}`,
  ].sort();
  const listPorts = (): string[] => engine.docker('port', findContainer()).split('\n').sort();
  t.same(listPorts(), published);
  t.notMatch(engine.docker('inspect', '-f', '{{.Config.Labels}}', first), /listen|-key|db-pass/);

  // SIGTERM leaves the container running, and the next worker adopts it. That worker must then
  // restart the container, although both the secret's file and the manager are gone.
  rmSync(join(secrets, 'KEY'));
  await local.stopOne(local.workers.get('w1') as Child, 120_000, 'SIGTERM');
  await local.startWorker('w1').ready;
  await cluster.killLeader();
  engine.docker('kill', first);
  await waitFor(
    'a restart in place',
    () => !['', first].includes(findContainer()),
    () => engine.docker('ps', '-a'),
  );
  t.same(listPorts(), published, 'the listed ports are still the current ones');
  t.equal(readConfig(), expected, 'an adopted container is restarted with its files');
  await cluster.restart(1);

  // `v/data` is the volume's content. The worker keeps the secret file beside it, in `v`.
  const hasKey = (path: string): boolean =>
    spawnSync('grep', ['-rq', 'private-key', join(volumes, path)]).status === 0;
  t.same(['v', 'v/data'].map(hasKey), [true, false], 'a file stays out of its volume');
  await local.stopOne(local.workers.get('w1') as Child, 120_000, 'SIGINT');
  t.notOk(hasKey('v'), 'and is removed with its container');
});
