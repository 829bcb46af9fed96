/**
 * examples/shop with a real PostgreSQL and Traefik, as programs and as containers. Orders are placed
 * all the time. None that was acknowledged may be lost, and no two servers may share the volume.
 * Jobs that never end wait for every free slot, so a replica that lost its room would stay down.
 */

import { chmodSync, cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import type { ServiceView } from '../../../src/protocol/schemas/services.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { CLI } from '../../support/command.ts';
import { NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { cli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { readCommandLines } from '../../support/e2e/traefik.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { addStore } from '../backups/volume-setup.ts';
import {
  EXAMPLE,
  install,
  MISSING_PROGRAM,
  queryDatabase,
  ROOT,
  SHOP_PATH,
  startCustomers,
  writeSecrets,
} from './shop.ts';

t.setTimeout(0);

const SERVICES = ['db', 'api', 'receipts', 'traefik'];
const SLOTS = 4;
const BACKLOG = 20;
const POLL_MS = 200;
/**
 * Enables the lines that the example has commented out with `#>`, as its README says. The image has
 * only a shell, so the rest is mounted.
 */
function toContainers(file: string): string {
  const mounts = ['/usr', '/lib', '/lib64', ROOT]
    .filter((path) => existsSync(path))
    .map((path) => ({ source: path, target: path, readOnly: true }));
  return file
    .replace(/^( +)#> image.*$/gm, `$&\n$1mounts: ${JSON.stringify(mounts)}`)
    .replaceAll('#> ', '')
    .replace('stopScope: main', '');
}

/** Anyone who may deploy a service can name a middleware in a route, so none may add the token. */
async function checkProxyToken(t: Test, { client }: TestCluster, host: string, token: string) {
  const server = `require('node:http')
    .createServer((request, response) => response.end(JSON.stringify(request.headers)))
    .listen(process.env.QUORATE_PORT_HTTP)`;
  const deploy = async (route: { middlewares?: string[] }): Promise<void> => {
    await client.services.upsert('spy', {
      command: [`${ROOT}/bin/node`, '-e', server],
      ports: ['http'],
      route: { pathPrefix: '/spy', ...route },
      healthCheck: { http: '/' },
      shutdownDelay: '0s',
      update: { minHealthyTime: '0s' },
    });
    await client.services.waitFor('spy');
  };
  const untilResponse = (what: string, isDone: (status: number, body: string) => boolean) =>
    waitFor(what, async () => {
      await sleep(systemClock, POLL_MS);
      const response = await fetch(`http://${host}/spy`);
      const body = await response.text();
      return isDone(response.status, body) && body;
    });

  await deploy({});
  const headers = await untilResponse('the route of the spy', (status) => status === 200);
  t.notOk(headers.includes(token), "an ordinary route does not get the proxy's token");

  await deploy({ middlewares: ['token@file'] });
  // Traefik drops a route whose middleware does not exist.
  const body = await untilResponse(
    'Traefik to apply the middleware, or to drop the route',
    (status, text) => status === 404 || text.includes(token),
  );
  t.notOk(body.includes(token), "a route cannot ask for the proxy's token");
  t.notOk(readCommandLines().includes(token), "no command line shows the proxy's token");

  await client.services.delete('spy');
  await waitFor('the spy to be removed', async () =>
    (await client.services.list()).every(({ id }) => id !== 'spy'),
  );
}

/** One story on two nodes: the shop is deployed, and then meets one fault after another. */
async function checkShop(t: Test, { hasContainers }: { hasContainers: boolean }): Promise<void> {
  const startNode = async (): Promise<NetworkNode> => {
    const node = await NetworkNode.start();
    t.teardown(() => node.kill());
    return node;
  };

  const cluster = await TestCluster.start(t, { workers: [] });
  const { client, local } = cluster;
  const [folder, volumes] = [temporary(t), temporary(t)];
  chmodSync(volumes, 0o755);
  const secrets = await writeSecrets(t, cluster);

  const common = [
    ...[CLI, 'worker', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
    ...[
      '--config',
      devNull,
      '--data-dir',
      temporary(t),
      '--log-level',
      'error',
      '--slots',
      `${SLOTS}`,
    ],
    ...['--exec-user', 'nobody', '--allow-port', '80', '--secrets', secrets],
  ];
  const [dbNode, webNode] = [await startNode(), await startNode()];
  const startWorker = (node: NetworkNode): Promise<void> =>
    node.startWorker([...common, '--volumes', join(volumes, node.name)]);
  await Promise.all([dbNode, webNode].map(startWorker));
  t.match(await cluster.cli('volumes', 'create', 'shop.db', dbNode.name), { code: 0 });

  cpSync(EXAMPLE, folder, { recursive: true });
  const read = (name: string): string => readFileSync(join(EXAMPLE, name), 'utf8');
  const file = read('shop.yaml').replaceAll('/srv/', `${ROOT}/`);
  /** Writes the example with the first match replaced. The database comes first in it. */
  const setFile = (from = '', to = ''): void =>
    writeFileSync(
      join(folder, 'shop.yaml'),
      (hasContainers ? toContainers(file) : file).replace(from, to),
    );
  setFile();
  const setMigration = (sql: string): void =>
    writeFileSync(join(folder, 'schema.sql'), read('schema.sql') + sql);

  const env: Record<string, string> = {
    IMAGE,
    IMAGE_USER: 'worker',
    WEB_NODE: webNode.name,
    SHOP_PATH,
  };
  const apply = () =>
    cli(t, ['apply', join(folder, 'shop.yaml'), '--timeout', '3m'], {
      managers: local.addresses,
      env,
    });
  const requireApplied = async (applying = apply()): Promise<void> => {
    const { code, stderr } = await applying;
    if (code !== 0) throw new Error(`apply has failed: ${stderr}`);
  };

  const query = (sql: string): string[] => queryDatabase(dbNode.address, sql);
  const listInstances = async (id: string): Promise<string[]> =>
    (await client.services.get(`shop.${id}`)).instances.map((instance) => instance.id);

  const until = (id: string, what: string, isDone: (service: ServiceView) => boolean) => {
    let last: ServiceView;
    const check = async (): Promise<boolean> => {
      await sleep(systemClock, POLL_MS);
      last = await client.services.get(`shop.${id}`);
      return isDone(last);
    };
    return waitFor(`${id} ${what}`, check, () => JSON.stringify({ ...last, definition: null }));
  };

  /** Waits until each service has exactly its desired instances, all of them available. */
  const settle = async (): Promise<void> => {
    for (const id of SERVICES)
      await until(id, 'to settle', ({ counts: { available, desired }, instances }) =>
        [available, instances.length].every((count) => count === desired),
      );
  };

  // The shop starts, and customers begin to order.
  await requireApplied();
  const { acknowledged, stop, untilServed, requireNoFailure } = startCustomers(t, webNode.address);
  await untilServed('after the first start');
  const proxyToken = readFileSync(join(secrets, 'SHOP_METRICS_TOKEN'), 'utf8').trim();
  await checkProxyToken(t, cluster, webNode.address, proxyToken);

  // Endless jobs take all free slots, and more of them wait.
  const jobs = Array.from({ length: BACKLOG }, (_, index) => `job-${index}`);
  for (const id of jobs)
    await client.submit({ id, run: { type: 'exec', argv: ['sleep', '1h'] }, priority: 1000 });

  const listRunningJobs = async (): Promise<string[]> =>
    (await Promise.all(jobs.map((id) => client.getTask(id)))).flatMap(({ id, nodeId, state }) =>
      state === 'running' || state === 'assigned' ? `${id} on ${nodeId}` : [],
    );
  const untilFull = async (): Promise<void> => {
    for (const { name } of [dbNode, webNode])
      await waitFor(
        'full nodes',
        async () => (await client.nodes.get(name)).used.slots === SLOTS,
        () => name,
      );
  };

  await untilFull();
  const running = await listRunningJobs();

  /** Runs a command in the database's data directory, also inside a container. */
  const runInServer = (command: string) =>
    query(`copy (select where false) to program '${command}'`);
  const crashServer = async (): Promise<void> => {
    const before = await client.services.get('shop.db');
    // SIGQUIT ends the server without a checkpoint, so the next one must recover.
    t.throws(() => runInServer('kill -QUIT $(head -n 1 postmaster.pid); sleep 60'), {
      message: /Command failed/,
    });
    await until('db', 'to crash', ({ failureCount }) => failureCount > before.failureCount);
    await settle();
    t.equal((await client.services.get('shop.db')).failureCount, before.failureCount + 1);
  };

  // The database crashes, and is then updated.
  await crashServer();
  await untilServed('after a crash of the database');

  env['MAX_CONNECTIONS'] = '50';
  await requireApplied();
  t.strictSame(query('show max_connections'), ['50']);
  await untilServed('after an update of the database');

  // Two broken releases are rolled back, and no customer notices.
  const listAll = () => Promise.all(SERVICES.map(listInstances));
  const serving = await listAll();
  await requireNoFailure('a misspelt tag or program', async () => {
    if (hasContainers) setFile(`image: \${IMAGE}`, `image: ${IMAGE}-misspelt`);
    else setFile('run: [sh,', 'run: [misspelt,');
    t.match(await apply(), { code: 1, stderr: /misspelt.*rolled back/s });
  });

  await requireNoFailure('a failed migration', async () => {
    // The workers get a new release too, which must wait for the migration.
    setFile('dependsOn: [api]', 'dependsOn: [api]\n    labels: { release: second }');
    setMigration('delete from orders; select * from missing;');
    t.match(await apply(), { code: 1, stderr: /relation "missing" does not exist.*rolled back/s });
    await until('receipts', 'to fail too', ({ rollout }) => rollout.state === 'rolledBack');
  });
  t.strictSame(await listAll(), serving, 'neither touches an instance');

  // The file `slow` delays the server's start by 6 s, which is longer than this deadline.
  setMigration('');
  setFile('&update {', '&update { healthyDeadline: 2s,');
  await requireApplied();
  runInServer('touch ../slow');
  await crashServer();
  runInServer('rm ../slow');
  await untilServed('after a recovery that outlasts healthyDeadline');
  t.strictSame(await listRunningJobs(), running, 'no job has started or stopped meanwhile');
  setFile();
  await requireApplied();

  // The database's node is cut off, its worker restarts, and then the node reboots.
  const server = await listInstances('db');
  dbNode.setCutOff(true);
  await until('db', 'to be cut off', ({ instances }) => instances[0]?.state === 'unknown');
  await untilServed("while the database's node is cut off");
  dbNode.setCutOff(false);
  await settle();
  t.strictSame(await listInstances('db'), server, 'a cut does not stop the database');

  t.equal(await dbNode.stopWorker('SIGTERM'), 0);
  await startWorker(dbNode);
  await settle();
  await untilServed("after a restart of the database's worker");

  await dbNode.reboot();
  await startWorker(dbNode);
  await untilServed("after a reboot of the database's node");
  await settle();
  await untilFull();

  // The migration goes on only when the leader is dead. It waits before it locks the orders.
  query('create table gate ()');
  const wait = 'while not exists (select from gate) loop perform pg_sleep(0.1); end loop';
  const added = 'alter table orders add column if not exists note text;';
  writeFileSync(join(folder, 'schema.sql'), `do 'begin ${wait}; end';\n${added}`);

  const applying = apply();
  await until('api', 'to migrate', ({ blocked }) => /task, which is running/.test(blocked ?? ''));
  await cluster.killLeader();
  await untilServed('after the death of the leader');
  query('insert into gate default values');

  await until('api', 'to lack room', ({ blocked }) => /^no room/.test(blocked ?? ''));
  // The surge gets the slot of this job, and keeps it for the second replica.
  await client.cancel((await listRunningJobs())[0]?.split(' ')[0] as string);
  await requireApplied(applying);
  await untilServed('after a migration');

  // The load ends. Every acknowledged order must be stored, and get its receipt.
  await stop();
  for (const id of jobs.toReversed())
    if (['pending', 'assigned', 'running'].includes((await client.getTask(id)).state))
      await client.cancel(id);

  const findMissing = (stored: readonly string[]): string[] =>
    acknowledged.filter((id) => !stored.includes(id));
  t.strictSame(findMissing(query('select id from orders where note is null')), [], 'none is lost');
  for (const id of acknowledged) await client.waitFor(`receipt-${id}`, { timeout: '3m' });
  t.strictSame(findMissing(query('select id from orders where receipt_sent_at is not null')), []);

  // WATCHED_POSTGRES (shop.ts) has noted at each start whether the server was alone.
  const files = readdirSync(volumes, { recursive: true, encoding: 'utf8' });
  const readAll = (pattern: RegExp): string[] =>
    files
      .filter((path) => pattern.test(path))
      .flatMap((path) => readFileSync(join(volumes, path), 'utf8').match(/\S+/g) ?? []);
  const starts = readAll(/starts$/);
  t.strictSame([...new Set(starts)], ['alone'], 'two servers never run on the volume');
  t.ok(
    starts.length >= 5,
    'servers have started at first, and after two crashes, an update and a reboot',
  );

  // Finally, the database is restored from a backup.
  const { restoreArgs } = await addStore(t, cluster, 'minio');
  await client.volumes.backup('shop.db');
  t.match(await cluster.cli(...restoreArgs('shop.db')), { code: 0 });
  await waitFor(
    'the restored database',
    async () => (await client.services.get('shop.db')).counts.healthy === 1,
  );
  t.strictSame(findMissing(query('select id from orders')), [], 'the backup has every order');
}

const skip = MISSING_PROGRAM || (PrivateEngine.missing() ?? false);
// The file runs itself again in a private network, and only that second run has the tests.
if (skip || !(await rerunInOwnNetwork(import.meta.filename))) {
  if (!skip) install();
  // The tests mostly wait for leases and delays.
  t.jobs = 2;
  t.test('the shop as programs', { skip, timeout: 0 }, (t) =>
    checkShop(t, { hasContainers: false }),
  );
  t.test('the shop as containers', { skip, timeout: 0 }, (t) =>
    checkShop(t, { hasContainers: true }),
  );
}
