/**
 * A day of good and bad deploys of examples/shop (day-releases.ts), on three managers with TLS and
 * three nodes, while customers place orders. PostgreSQL and the callers give the verdict: every order
 * is accepted and gets one receipt, no job fails, and every exit code tells which release now runs.
 *
 * TESTED_BUILD can name the folder of another build, which then runs the cluster, the commands and
 * the shop. A failed check does not end the day, so such a run shows all faults of that build.
 */

import { chmodSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { type CliCall, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';
import { type Change, NOTES, SLOW_ORDER, writeRelease } from './day-releases.ts';
import {
  CANNOT_RUN_PROGRAMS,
  install,
  queryDatabase,
  SHOP_PATH,
  startCustomers,
  writeSecrets,
} from './shop.ts';
import { createJournal, readJournal } from './shop-releases.ts';

t.setTimeout(0);

const BUILD = resolve(process.env['TESTED_BUILD'] ?? packageRoot());
const HOST = '127.0.0.1';
const NODES = ['w1', 'w2', 'w3'];
/** After each command, this many orders show which release runs. They reach both replicas. */
const SAMPLE_SIZE = 8;

const query = (sql: string): string[] => queryDatabase(HOST, sql);

type Shop = Awaited<ReturnType<typeof openShop>>;

/** Starts the cluster, deploys release 1, and lets the customers in. */
async function openShop(t: Test) {
  const main = join(BUILD, 'dist/bin/quorate.js');
  const cluster = await TestCluster.start(t, { workers: [], mainOf: () => main });
  const { client, local } = cluster;
  const secrets = await writeSecrets(t, cluster);

  const startNode = async (node: string): Promise<void> => {
    const volumes = temporary(t);
    chmodSync(volumes, 0o755);
    const args = [
      ...[
        'worker',
        '--node',
        node,
        '--managers',
        local.addresses.join(),
        ...local.tlsArgs('worker'),
      ],
      ...['--allow', 'exec', '--exec-user', 'nobody', '--allow-port', '80', '--slots', '10'],
      ...['--secrets', secrets, '--volumes', volumes],
    ];
    const worker = startCli(t, args, { main, env: { PATH: SHOP_PATH } });
    await waitFor(node, () => worker.stdout().includes('is registered'), worker.stderr);
  };
  await Promise.all(NODES.map(startNode));

  const env = { WEB_NODE: 'w1', SHOP_PATH };
  const start = (...args: string[]) => startCli(t, args, { main, managers: local.addresses, env });
  const deploy = (release: number, change: Change) =>
    start('apply', writeRelease(release, change), '--timeout', '5m');

  const { code, stderr } = await deploy(1, 'harmless').done;
  if (code !== 0) throw new Error(`the first deployment has failed: ${stderr}`);
  const customers = startCustomers(t, HOST, { timeoutMs: WAIT_MS });
  await customers.untilServed('after the first deployment');
  return { cluster, client, customers, start, deploy };
}

/** Kills the leader at the moment of a deploy that the note marks, and brings that manager back. */
async function killLeaderAt(t: Test, { cluster }: Shop, note: string, command: CliCall) {
  await waitFor(`the note "${note}"`, () => readJournal().includes(note), command.stderr);
  const { serverId } = await cluster.killLeader();
  t.equal(command.process.exitCode, null, 'the leader has died during the deploy');

  await cluster.local.leader();
  await cluster.restart(serverId);
}

/** Waits for the jobs of these orders, and counts the jobs that have not succeeded by their error. */
async function countFailedJobs({ client }: Shop, orders: readonly string[]) {
  const counts: Record<string, number> = {};
  for (const order of orders) {
    const { state, result } = await client.waitFor(`receipt-${order}`, { timeout: '3m' });
    const error = result?.error?.split('\n')[0] ?? state;
    if (state !== 'succeeded') counts[error] = (counts[error] ?? 0) + 1;
  }
  return counts;
}

/** Asks PostgreSQL which releases store the next orders, and which releases send their receipts. */
async function observeReleases(shop: Shop) {
  // A command does not wait for draining instances, and Traefik needs a moment to forget them.
  await waitFor('the draining instances to end', async () => {
    const { instances } = await shop.client.services.get('shop.api');
    return instances.every(({ draining }) => !draining);
  });

  const { acknowledged } = shop.customers;
  const from = acknowledged.length;
  await waitFor('more orders', () => acknowledged.length >= from + SAMPLE_SIZE);
  const sample = acknowledged.slice(from);
  await countFailedJobs(shop, sample);

  const listReleases = (table: string): number[] =>
    query(`select distinct release from ${table} where id = any('{${sample}}')`).map(Number);
  return { api: listReleases('orders'), worker: listReleases('receipts') };
}

interface Deploy {
  readonly name: string;
  readonly start: (shop: Shop) => CliCall;
  /** The leader is killed when this note appears in the journal. */
  readonly killsLeaderAt?: string;
  /** For a bad release, the command must exit with 1 and print this cause. */
  readonly cause?: RegExp;
  readonly releaseAfterwards: number;
}

const DEPLOYS: readonly Deploy[] = [
  {
    name: 'a good release',
    start: ({ deploy }) => deploy(2, 'harmless'),
    releaseAfterwards: 2,
  },
  {
    name: 'a failing migration',
    start: ({ deploy }) => deploy(3, 'failingMigration'),
    cause: /relation "missing" does not exist/,
    releaseAfterwards: 2,
  },
  {
    name: 'a worker that throws',
    start: ({ deploy }) => deploy(4, 'throwingWorker'),
    killsLeaderAt: NOTES.brokenHandler,
    cause: /Cannot read properties of undefined \(reading 'email'\)/,
    releaseAfterwards: 2,
  },
  {
    name: 'a web server that crashes',
    start: ({ deploy }) => deploy(5, 'crashingServer'),
    cause: /no COOKIE_KEY/,
    releaseAfterwards: 2,
  },
  {
    name: 'a good release with a new kind of input',
    start: ({ deploy }) => deploy(6, 'newInput'),
    killsLeaderAt: NOTES.rejectedInput,
    releaseAfterwards: 6,
  },
  {
    name: 'a rollback by hand',
    start: ({ start }) => start('applications', 'rollback', 'shop'),
    releaseAfterwards: 2,
  },
];

async function checkDeploy(t: Test, shop: Shop, deploy: Deploy): Promise<void> {
  const { name, killsLeaderAt, cause, releaseAfterwards: release } = deploy;
  const { acknowledged } = shop.customers;
  const from = acknowledged.length;

  const command = deploy.start(shop);
  if (killsLeaderAt !== undefined) await killLeaderAt(t, shop, killsLeaderAt, command);
  const { code, stderr } = await command.done;
  t.comment(stderr);
  t.equal(code, cause === undefined ? 0 : 1, `${name}: the command exits with ${code}`);
  if (cause !== undefined) t.ok(cause.test(stderr), `${name}: the command prints the cause`);

  const expected = { api: [release], worker: [release] };
  t.same(await observeReleases(shop), expected, `${name}: release ${release} does all the work`);
  const orders = acknowledged.slice(from);
  t.same(await countFailedJobs(shop, orders), {}, `${name}: none of ${orders.length} jobs fails`);
}

async function checkBooks(t: Test, shop: Shop, orders: readonly string[]): Promise<void> {
  t.same(await countFailedJobs(shop, orders), {}, 'no job has failed all day');

  const complete = new Set(
    query('select id from orders join receipts using (id) group by id having count(*) = 1'),
  );
  const wrong = orders.filter((id) => !complete.has(id));
  t.same(
    wrong.slice(0, 5),
    [],
    `${wrong.length} of ${orders.length} orders lack their one receipt`,
  );
  t.same(query("select distinct release from receipts where channel = 'sms'"), ['6']);
}

async function checkDay(t: Test): Promise<void> {
  install(BUILD);
  createJournal();
  const shop = await openShop(t);
  const { acknowledged, requireNoFailure, stop } = shop.customers;

  const slowAnswer = fetch(`http://${HOST}/orders/${SLOW_ORDER}`, { method: 'PUT' }).then(
    ({ status }) => status,
    String,
  );
  await waitFor('the slow order', () => readJournal().includes(NOTES.slowOrder));

  for (const deploy of DEPLOYS)
    await requireNoFailure(deploy.name, () => checkDeploy(t, shop, deploy));
  await stop();

  if (t.equal(await slowAnswer, 201, 'an order outlasts the stop signal of its API'))
    acknowledged.push(SLOW_ORDER);
  await checkBooks(t, shop, acknowledged);
  t.match(await shop.client.cluster.verify(), { outcome: 'consistent' });
  shop.cluster.local.assertNobodyDied();
}

// The file runs itself again in a private network, and only that second run has the test.
if (CANNOT_RUN_PROGRAMS || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('a day of deploys', { skip: CANNOT_RUN_PROGRAMS, timeout: 0 }, checkDay);
