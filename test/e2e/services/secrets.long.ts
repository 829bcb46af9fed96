/**
 * An application with a real PostgreSQL and a private registry, on nodes that have no secret or
 * login of their own. Its password is rotated, well and badly, and its cluster is restored. At the
 * end, no value may be in anything that a client, a log, a label or a backup has.
 */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: references of a service
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import type { LocalManager } from '../../../src/cli/lib/processes/children.ts';
import type { Route } from '../../../src/protocol/routes/route.ts';
import { routes } from '../../../src/protocol/routes.ts';
import type { ServiceView } from '../../../src/protocol/schemas/services.ts';
import { CLI } from '../../support/command.ts';
import { NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { IMAGE, PrivateEngine, REGISTRY } from '../../support/containers/private-engine.ts';
import { cli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const POSTGRES = '/usr/lib/postgresql/15/bin';
/** Part of every value, and the same in its encodings for URLs and JSON. */
const MARK = 'x7Qz';
const VALUES = {
  first: `first-${MARK}:p@ss/w#rd?%41 ü`,
  second: `second-${MARK}@\${files.dir}$&`,
  mistyped: `secnod-${MARK}`,
  key: `key-${MARK}-in-a-file`,
  login: `login-${MARK}`,
  revokedLogin: `revoked-${MARK}`,
};
const PRIVATE_IMAGE = `${REGISTRY}/shop/api:1`;

/** Creates the database with the password in /run/password, unless it exists, and serves it. */
const DATABASE = `[ -d /data/pg ] || initdb -N -A md5 -U shop --pwfile /run/password -D /data/pg
echo 'host all all all md5' > /data/pg/pg_hba.conf
exec postgres -D /data/pg -h '*' -k /data -F`;
const CONNECT = 'echo "url $URL"; psql "$URL" -qAtXc "select 1"';
/**
 * Connects once, and then idles. On SIGUSR1 it prints a line with its secrets twice: as it is, and
 * with the URL's percent escapes decoded by the Perl code in DECODE.
 */
const API = `${CONNECT} || exit 1; touch /tmp/ready
trap 'echo "says $URL $(cat /etc/api.conf)" | perl -pe "$DECODE"' USR1
while :; do sleep 1000 & wait; done`;

function createFile(): object {
  const container = {
    image: PRIVATE_IMAGE,
    mounts: ['/usr', '/lib', '/lib64']
      .filter((path) => existsSync(path))
      .map((path) => ({ source: path, target: path, readOnly: true })),
  };
  const service = { ...container, shutdownDelay: 0, update: { minHealthyTime: 0, maxFailures: 0 } };
  const PATH = `${POSTGRES}:/usr/bin:/bin`;
  const toUrl = (address: string) =>
    `postgres://shop:\${secrets.DB_PASSWORD.url}@${address}/postgres`;
  const check = (...command: string[]) => ({ command, interval: '1m', timeout: '1m' });
  // This is the address of w1, which runs the database.
  const env = { PATH, URL: toUrl('10.1.1.2') };
  return {
    name: 'shop',
    secrets: ['DB_PASSWORD', 'API_KEY', 'PULL_TOKEN'],
    registries: { [REGISTRY]: { username: 'deploy', password: { secret: 'PULL_TOKEN' } } },
    services: {
      db: {
        ...service,
        network: 'host',
        user: 'worker',
        command: ['sh', '-ec', DATABASE],
        env: { PATH },
        files: [{ target: '/run/password', secret: 'DB_PASSWORD' }],
        volumes: [{ name: 'db', target: '/data' }],
        ports: [{ name: 'sql', static: 5432 }],
        constraints: [{ label: 'node.id', operator: 'in', values: ['w1'] }],
        healthCheck: check('pg_isready', '-h', '/data'),
        stopSignal: 'SIGINT',
      },
      api: {
        ...service,
        network: 'host',
        mode: 'global',
        command: ['sh', '-c', API],
        dependsOn: ['db'],
        beforeRollout: { command: ['sh', '-c', CONNECT] },
        env: { PATH, URL: toUrl('${services.db.sql}'), DECODE: 'print; s/%(..)/chr hex $1/ge' },
        files: [{ target: '/etc/api.conf', content: 'key=${secrets.API_KEY};' }],
        healthCheck: check('ls', '/tmp/ready'),
      },
    },
    schedules: {
      report: {
        every: '1d',
        task: {
          run: {
            ...container,
            type: 'container',
            network: 'host',
            pull: 'always',
            command: ['sh', '-c', CONNECT],
            env,
          },
          constraints: [{ label: 'node.id', operator: 'in', values: ['w2'] }],
          maxAttempts: 1,
        },
      },
    },
  };
}

async function checkSecrets(t: Test): Promise<void> {
  const [folder, workerData, volumes] = [temporary(t), temporary(t), temporary(t)];
  const at = (name: string): string => join(folder, name);
  chmodSync(volumes, 0o755);
  process.env['DOCKER_CONFIG'] = at('logins');

  /** Every text that is searched for leaked values at the end. */
  const seen: [source: string, text: string][] = [];
  const onLog = (name: string, text: string) => void seen.push([`log of ${name}`, text]);
  const debug = ['--log-level', 'debug'];
  const managerArgs = [...debug, '--lease', '2m'];
  const cluster = await TestCluster.start(t, { managers: 1, workers: [], managerArgs, onLog });
  const { client, local } = cluster;

  const startWorker = (node: NetworkNode): Promise<void> =>
    node.startWorker(
      [
        ...[CLI, 'worker', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
        ...['--config', devNull, '--data-dir', workerData, '--slots', '10', ...debug],
        ...['--exec-user', 'nobody', '--volumes', join(volumes, node.name)],
      ],
      (line) => onLog(node.name, line),
    );
  const addNode = async (): Promise<NetworkNode> => {
    const node = await NetworkNode.start();
    t.teardown(() => node.kill());
    await startWorker(node);
    return node;
  };

  const quorate = async (args: string[], input = '') => {
    const result = await cli(t, args, { managers: local.addresses, input });
    seen.push([args.join(' '), result.stdout + result.stderr]);
    return result;
  };
  const succeed = async (...call: Parameters<typeof quorate>): Promise<string> => {
    const { code, stdout, stderr } = await quorate(...call);
    if (code !== 0) throw new Error(`${call[0].join(' ')}: ${stdout}${stderr}`);
    return stdout + stderr;
  };
  const set = (name: string, value: string) =>
    succeed(['secrets', 'set', 'shop', name], `${value}\n`);
  const apply = ['apply', at('shop.json'), '--timeout', '3m'];
  const getApi = () => client.services.get('shop.api');

  const until = async (what: string, isDone: (api: ServiceView) => boolean): Promise<void> => {
    let api: ServiceView;
    const look = async (): Promise<boolean> => {
      api = await getApi();
      return isDone(api);
    };
    await waitFor(what, look, () => JSON.stringify({ ...api, definition: null }));
    t.pass(`${what} (${process.uptime().toFixed()} s)`);
  };
  const serves =
    (count: number) =>
    ({ counts, instances }: ServiceView) =>
      counts.updated === count && instances.length === count;

  const readLog = async (id: string): Promise<string> => {
    let text = '';
    for await (const { bytes } of client.logs(id)) text += bytes;
    seen.push([`output of ${id}`, text]);
    return text;
  };
  /** Runs the schedule once. Its task pulls the image and connects to the database. */
  const report = async () => client.waitFor((await client.schedules.run('shop.report')).id);

  const [w1, w2] = [await addNode(), await addNode()];
  const findContainer = (): string => w2.engine.docker('ps', '-q', '-f', 'name=instance');
  /** Kills the API's container on w2, and waits until both instances serve again. */
  const crash = async (what: string): Promise<void> => {
    const { failureCount } = await getApi();
    w2.engine.docker('kill', findContainer());
    await until(what, (api) => api.failureCount === failureCount + 1 && serves(2)(api));
  };
  const query = (password: string, sql: string) =>
    execFileSync(`${POSTGRES}/psql`, [`postgres://shop@${w1.address}/postgres`, '-qAtXc', sql], {
      env: { PGPASSWORD: password },
      stdio: 'pipe',
    });

  // The registry has two accounts: `deploy` for the application, and `node` for a worker's own
  // login.
  const config = w1.engine.configureRegistry({ deploy: VALUES.login, node: 'its-own' });
  const registry = spawn('docker-registry', ['serve', config], { stdio: 'ignore' });
  t.teardown(() => void registry.kill('SIGKILL'));
  await waitFor('the registry', () => fetch(`http://${REGISTRY}`).catch(() => null));

  // Push the image, and leave neither the image nor a login on the node.
  const logIn = () => w1.engine.docker('login', '-u', 'node', '-p', 'its-own', REGISTRY);
  logIn();
  w1.engine.docker('tag', IMAGE, PRIVATE_IMAGE);
  w1.engine.docker('push', PRIVATE_IMAGE);
  w1.engine.docker('rmi', PRIVATE_IMAGE);
  w1.engine.docker('logout', REGISTRY);

  // The first deploy is refused until the secrets are set.
  writeFileSync(at('shop.json'), JSON.stringify(createFile()));
  t.match(await quorate(apply), { stderr: /secretUnset.*quorate secrets set shop DB_PASSWORD/ });
  await set('DB_PASSWORD', VALUES.first);
  await succeed(
    ['secrets', 'set', 'shop', '--from', '-'],
    `API_KEY=${VALUES.key}\nPULL_TOKEN=${VALUES.login}`,
  );
  await succeed(apply);
  await until('both nodes pull the image and connect', serves(2));

  // Rotate the password correctly: first in the database, and then in the secret.
  query(VALUES.first, `alter user shop password '${VALUES.second}'`);
  t.throws(() => query(VALUES.first, 'select 1'), { message: /authentication failed/ });
  t.match(await set('DB_PASSWORD', VALUES.second), /shop.api is behind.*shop.db is behind/s);
  t.match(await report(), { state: 'succeeded' }, 'a schedule has the new value at once');
  t.match(await succeed(apply), /secrets.DB_PASSWORD.version: 1 -> 2/);
  await crash('a crash after a good rotation is repaired');

  // A mistyped password fails its rollout, and the service keeps the previous value.
  await set('DB_PASSWORD', VALUES.mistyped);
  t.match(await quorate(['services', 'restart', 'shop.api']), {
    code: 1,
    stderr:
      /new value of secret DB_PASSWORD.*authentication failed.*rolled back.*services restart shop.api.*secrets revert shop DB_PASSWORD --to 2/s,
  });
  await until('the mistyped rotation is undone', serves(2));
  await crash('a crash after it is repaired');
  t.equal(
    await succeed(['secrets', 'revert', 'shop', 'DB_PASSWORD']),
    'DB_PASSWORD is back, at version 2\n',
  );

  const w3 = await addNode();
  await until('a new node needs no setup', serves(3));

  // The application gets a login that the registry refuses.
  t.notMatch(await set('PULL_TOKEN', VALUES.revokedLogin), /behind/);
  t.match(await report(), { state: 'failed', result: { error: /application's login as deploy/ } });
  logIn();
  t.match(await report(), { state: 'succeeded' }, 'after a refusal, a worker tries its own login');

  await succeed(['backup', at('backup')]);
  // A restarted worker adopts its running container, and can restart it without a manager.
  const instanceId = (await getApi()).instances.find(({ nodeId }) => nodeId === 'w2')?.id as string;
  const adopted = findContainer();
  await w2.stopWorker('SIGKILL');
  await startWorker(w2);
  t.equal(findContainer(), adopted);

  await cluster.killLeader();
  w2.engine.docker('kill', adopted);
  await waitFor('a restart without a manager', () => ![adopted, ''].includes(findContainer()));
  await cluster.restart(1);
  await until('an adopted container restarts in place', (api) =>
    api.instances.some(
      ({ id, state, restarts }) => id === instanceId && state === 'healthy' && restarts > 0,
    ),
  );

  // The worker restarts again, and adopts the restarted container. It must still mask the secrets.
  await w2.stopWorker('SIGKILL');
  await startWorker(w2);
  const output = await waitFor('its output', async () => {
    w2.engine.docker('kill', '-s', 'USR1', findContainer());
    return /^says.*\nsays.*\n/m.exec(await readLog(instanceId))?.[0];
  });
  t.equal(output, 'says postgres://shop:***@10.1.1.2:5432/postgres key=***;\n'.repeat(2));
  t.ok(w2.engine.docker('logs', findContainer()).includes(VALUES.second), 'only the worker masks');

  /** Keeps what an admin can read with any route, for every id that there is. */
  const readEverything = async (): Promise<void> => {
    const get = async (path: string): Promise<string> => {
      const text = await (await cluster.fetch(local.addressOf(1) + path)).text();
      seen.push([path, text]);
      return text;
    };

    const tasks: { id: string }[] = JSON.parse(await get('/v1/tasks?kind=all')).tasks;
    const ids = ['shop.api', 'shop.db', 'shop.report', 'w1', ...tasks.map(({ id }) => id)];
    for (const { method, path, stream } of Object.values<Route>(routes))
      if (method === 'GET' && !stream)
        for (const url of new Set(ids.map((id) => path.replace(':id', id)))) await get(url);
    for (const { id } of tasks) await readLog(id);
    t.match(await get('/metrics'), /quorate_/);
    t.match(await succeed(['audit', '--all', '--limit', '0', '--json']), /secret.reverted/);

    for (const { engine } of [w1, w2, w3]) {
      seen.push(['labels', engine.docker('ps', '-a', '--no-trunc', '--format', '{{.Labels}}')]);
      const running = engine.docker('ps', '-q').split('\n');
      t.notOk(
        engine.docker('inspect', ...running).includes(VALUES.login),
        'no container has the login',
      );
    }
  };
  await readEverything();

  const restore = async (...flags: string[]): Promise<string> => {
    await cluster.killLeader();
    const { directory } = local.places[0] as LocalManager;
    const output = await succeed([
      'restore',
      at('backup'),
      '--data-dir',
      directory,
      '--take-over',
      '--replace',
      '--yes',
      ...flags,
    ]);
    await cluster.restart(1);
    await succeed(['resume']);
    return output;
  };

  t.notMatch(await restore('--recovery-key-file', local.recoveryKeyFile), /has no value/);
  await until('with its key, a restored cluster serves', serves(3));

  t.match(await restore(), /API_KEY has no value.*DB_PASSWORD has no value.*PULL_TOKEN has no/s);
  await until('without it, the services wait', ({ blocked }) => /has no value/.test(blocked ?? ''));
  await client.secrets.set('shop', { DB_PASSWORD: VALUES.second, API_KEY: VALUES.key });
  await until('they start when the values are set', serves(3));
  await readEverything();

  // Add the backup and the workers' files, and search all texts for the values and their hashes.
  const backup = gunzipSync(readFileSync(at('backup'))).toString('latin1');
  t.ok(backup.includes('"id":"shop:DB_PASSWORD"'), 'the search can read the records of a backup');
  seen.push(['backup', backup]);
  for (const name of readdirSync(workerData, { recursive: true, encoding: 'utf8' }))
    if (statSync(join(workerData, name), { throwIfNoEntry: false })?.isFile())
      seen.push([name, readFileSync(join(workerData, name), 'latin1')]);
  const hashes = Object.values(VALUES).map((value) =>
    createHash('sha256').update(value).digest('hex'),
  );
  const leaks = seen.filter(([, text]) =>
    [`-${MARK}`, ...hashes].some((needle) => text.includes(needle)),
  );
  t.same(
    leaks.map(([source]) => source),
    [],
    `none of ${seen.length} texts has a value`,
  );
}

const skip =
  (!existsSync(POSTGRES) && "NOT CHECKED: Debian's package postgresql-15 is not installed") ||
  (spawnSync('docker-registry', ['--version']).error && 'docker-registry is not installed') ||
  (PrivateEngine.missing() ?? false);
// The file runs itself again in a network namespace, and only that second run has the tests.
if (skip || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('secrets through rotations, crashes and restores', { skip, timeout: 0 }, checkSecrets);
