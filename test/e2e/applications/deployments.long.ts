/**
 * Follows docs/guides/deploying.md with releases of examples/shop (shop-releases.ts), a real
 * PostgreSQL and Traefik. Customers place orders all the time, and no order may fail. The verdicts
 * come from what the programs have done, and the output of the commands must agree with that.
 */

import { chmodSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { type CliResult, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import {
  CANNOT_RUN_PROGRAMS,
  install,
  queryDatabase,
  ROOT,
  SHOP_PATH,
  startCustomers,
  writeSecrets,
} from './shop.ts';
import {
  CRASH_TRIGGER,
  createJournal,
  JOB_END,
  readJournal,
  readRecipe,
  toSickFile,
  writeRelease,
} from './shop-releases.ts';

t.setTimeout(0);

const HOST = '127.0.0.1';
const PAGE_LOADS = 30;

const query = (sql: string): string[] => queryDatabase(HOST, sql);
const listMigrations = (): number[] =>
  query('select release from migrations order by id').map(Number);
const listStartsOf = (release: number): string[] =>
  [...new Set(readJournal().filter((line) => line.endsWith(` ${release}`)))].sort();

type Shop = Awaited<ReturnType<typeof startCluster>>;

async function startCluster(t: Test) {
  const cluster = await TestCluster.start(t, { workers: [] });
  const { client, local } = cluster;
  const volumes = temporary(t);
  chmodSync(volumes, 0o755);
  const workerArgs = [
    ...['worker', '--node', 'w1', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
    ...['--allow', 'exec', '--exec-user', 'nobody', '--allow-port', '80', '--slots', '20'],
    ...['--secrets', await writeSecrets(t, cluster), '--volumes', volumes],
  ];
  const worker = startCli(t, workerArgs, { env: { PATH: SHOP_PATH } });
  await waitFor('the worker', () => worker.stdout().includes('is registered'), worker.stderr);

  /** The variables of the file. A test may change them. */
  const env: Record<string, string> = { WEB_NODE: 'w1', SHOP_PATH };
  const start = (...args: string[]) => startCli(t, args, { managers: local.addresses, env });
  const run = (...args: string[]): Promise<CliResult> => start(...args).done;
  const succeed = async (...args: string[]): Promise<CliResult> => {
    const result = await run(...args);
    if (result.code !== 0) throw new Error(`quorate ${args.join(' ')}: ${result.stderr}`);
    return result;
  };
  return { cluster, client, env, start, run, succeed };
}

/** Loads the page as a new visitor, and then its script. */
async function loadPage({ keepsCookies = true } = {}) {
  const page = await fetch(`http://${HOST}/orders/index.html`);
  const release = Number(await page.text());
  const cookie = page.headers
    .getSetCookie()
    .map((line) => line.split(';')[0])
    .join('; ');

  const headers = keepsCookies ? { cookie } : {};
  const script = await fetch(`http://${HOST}/orders/app.${release}.js`, { headers });
  await script.text();
  return { release, hasScript: script.ok };
}

async function loadPages(options = {}) {
  const pages = [];
  while (pages.length < PAGE_LOADS) pages.push(await loadPage(options));
  return {
    releases: [...new Set(pages.map(({ release }) => release))].sort(),
    withoutScript: pages.filter(({ hasScript }) => !hasScript).length,
  };
}

/** Checks that the API, the worker and the schedule all run this release. */
async function checkRelease(t: Test, { client }: Shop, release: number): Promise<void> {
  t.same((await loadPages()).releases, [release], `the API serves release ${release}`);

  const { instances, versions } = await client.services.get('shop.receipts');
  const commands = instances
    .filter(({ draining }) => !draining)
    .map(({ version }) => versions.find(({ number }) => number === version)?.runs);
  t.match(commands, [new RegExp(`releases/${release}/handlers`)], 'and so does the worker');

  // The next run may have been submitted before the deployment ended, so look at the run after it.
  const listRuns = () => readJournal().filter((line) => line.startsWith('schedule'));
  const position = listRuns().length + 1;
  t.equal(await waitFor('the schedule', () => listRuns()[position]), `schedule ${release}`);
}

async function failMigration(t: Test, shop: Shop): Promise<void> {
  const result = await shop.run('apply', writeRelease(2, { fault: 'migration' }));
  t.comment(result.stderr);

  t.match(result, { code: 1, stderr: /relation "missing" does not exist.*rolloutFailed/s });
  t.match(result.stderr, /schedule shop\.report \(not updated\): .*schedule 1/);
  await checkRelease(t, shop, 1);
  t.same(listStartsOf(2), [], 'no new code has run');
}

async function crashWorker(t: Test, shop: Shop): Promise<void> {
  const file = writeRelease(3, { fault: 'crash' });
  const first = shop.start('apply', file);
  await waitFor('the new API', () => readJournal().includes('api 3'), first.stderr);
  await shop.client.services.waitFor('shop.api');
  t.same((await loadPages()).releases, [3], 'the API is updated');

  // The job in CI is killed and runs again, and the leader changes.
  first.process.kill('SIGKILL');
  const second = shop.start('apply', file);
  await waitFor('the second apply', () => second.stderr().includes('deployment 3'), second.stderr);
  await shop.cluster.killLeader();
  writeFileSync(CRASH_TRIGGER, '');

  const result = await second.done;
  t.comment(result.stderr);
  t.match(result, { code: 1, stderr: /MAIL_URL is not set.*shop now runs:/s });
  t.match(result.stderr, /service shop\.api \(rolled back\): .*2 of 2 healthy: .*releases\/1\//);
  await checkRelease(t, shop, 1);
  t.same(listStartsOf(3), ['api 3', 'worker 3'], 'the new schedule has never run');
}

async function rollBackBesideLongJob(t: Test, shop: Shop): Promise<void> {
  const { client } = shop;
  await client.submit('longJob', {}, { id: 'long' });
  await waitFor('the job', async () => (await client.getTask('long')).state === 'running');

  const { stderr } = await shop.succeed('apply', writeRelease(4));
  t.comment(stderr);
  t.match(stderr, /instance shop\.receipts:\S+ of version 1 is still draining on node w1/);
  await checkRelease(t, shop, 4);

  const oldFile = `${ROOT}/releases/1/shop.yaml`;
  t.match(await shop.run('apply', oldFile), { code: 1, stderr: /the schema is newer/ });
  t.comment((await shop.succeed('applications', 'rollback', 'shop', '--to', '1')).stderr);
  await checkRelease(t, shop, 1);
  t.same(listMigrations(), [1, 3, 4], 'the rollback has run no migration');

  writeFileSync(JOB_END, '');
  await client.waitFor('long');
  t.match(await client.getTask('long'), { state: 'succeeded', attempt: 1 }, 'the job ran once');
}

async function tryCanary(t: Test, shop: Shop): Promise<void> {
  const { update } = parse(readRecipe('Try a release on one instance')).services.web;
  const file = writeRelease(5, { update });
  const holdCanary = async (): Promise<void> => {
    shop.env['HOLD'] = '1h';
    await shop.succeed('apply', file, '--detach');
    delete shop.env['HOLD'];
    await waitFor('the canary', async () => (await loadPage()).release === 5);
    // The guide warns that a service without the long time is updated completely.
    await shop.client.services.waitFor('shop.receipts');
    t.match(await shop.client.services.get('shop.api'), { counts: { healthy: 3, updated: 1 } });
  };

  await holdCanary();
  t.same(await loadPages(), { releases: [1, 5], withoutScript: 0 }, 'route.sticky keeps scripts');
  const { withoutScript } = await loadPages({ keepsCookies: false });
  t.ok(
    withoutScript > 0,
    `without the cookie, ${withoutScript} of ${PAGE_LOADS} pages lack theirs`,
  );

  await shop.succeed('applications', 'rollback', 'shop');
  await checkRelease(t, shop, 1);
  t.same(listStartsOf(5), ['api 5', 'worker 5'], 'the schedule has waited');

  await holdCanary();
  const migrations = listMigrations();
  const canary = (await shop.client.services.get('shop.api')).instances.at(-1);
  await shop.succeed('apply', file);
  await checkRelease(t, shop, 5);
  t.same(listMigrations(), migrations, 'the promotion runs no migration');
  t.equal((await shop.client.services.get('shop.api')).instances[0]?.id, canary?.id);
}

/** Without its deadline, this rollback would outlast the command's timeout. */
async function failRollback(t: Test, shop: Shop): Promise<void> {
  writeFileSync(toSickFile(1), '');
  const result = await shop.run('applications', 'rollback', 'shop', '--timeout', '3m');
  t.comment(result.stderr);
  rmSync(toSickFile(1));

  t.match(result, { code: 1, stderr: /rolloutFailed.*unhealthy.*api \(not rolled back\)/s });
  await checkRelease(t, shop, 5);
}

async function rollBackBesideDatabase(t: Test, shop: Shop): Promise<void> {
  shop.env['MAX_CONNECTIONS'] = '50';
  await shop.succeed('apply', writeRelease(6));

  const { stderr } = await shop.succeed('applications', 'rollback', 'shop');
  t.comment(stderr);
  t.match(stderr, /service shop\.db \(NOT taken back\).*\n.*only writer/);
  t.same(query('show max_connections'), ['50']);
  await checkRelease(t, shop, 5);
}

async function runHelper(t: Test, { client, succeed }: Shop): Promise<void> {
  const file = join(temporary(t), 'site.yaml');
  writeFileSync(file, readRecipe('Run a helper beside a service'));
  const visit = async (path: string): Promise<void> => {
    const [endpoint] = await client.services.listEndpoints('site.web');
    await (await fetch(`http://${endpoint?.host}:${endpoint?.ports['http']}${path}`)).text();
    await waitFor(`the helper to ship ${path}`, async () =>
      (await succeed('services', 'logs', 'site.shipper')).stdout.includes(path),
    );
  };

  await succeed('apply', file);
  await visit('/before');
  const { instances } = await client.services.get('site.shipper');

  await succeed('services', 'restart', 'site.web');
  await visit('/after');
  t.same((await client.services.get('site.shipper')).instances, instances, 'the helper stays');
}

/** Each situation begins with what the previous situation has left. */
const WITHOUT_FAILED_ORDERS = {
  'a failed migration': failMigration,
  'a crash of the worker after the update of the API': crashWorker,
  'a rollback beside a long job': rollBackBesideLongJob,
  'a canary': tryCanary,
  'a rollback that never gets healthy': failRollback,
};

async function checkDeployments(t: Test): Promise<void> {
  install();
  createJournal();
  const shop = await startCluster(t);
  const update = { minHealthyTime: '1s', healthyDeadline: '20s', maxFailures: 0 };
  await shop.succeed('apply', writeRelease(1, { update }));
  const { acknowledged, stop, untilServed, requireNoFailure } = startCustomers(t, HOST);
  await untilServed('after the first deployment');

  for (const [name, play] of Object.entries(WITHOUT_FAILED_ORDERS))
    await requireNoFailure(name, () => play(t, shop));
  // Orders fail while the database restarts. The helper has an application of its own.
  await Promise.all([rollBackBesideDatabase(t, shop), runHelper(t, shop)]);
  await untilServed('after an update of the database');

  await stop();
  for (const id of acknowledged) await shop.client.waitFor(`receipt-${id}`, { timeout: '3m' });
  const stored = new Set(query('select id from orders where receipt_sent_at is not null'));
  t.same(
    acknowledged.filter((id) => !stored.has(id)),
    [],
    'every order has its receipt',
  );

  const { stdout } = await shop.succeed('applications', 'shop');
  t.comment(stdout);
  // The token that `quorate init` creates is named `first`.
  t.match(stdout, /^ +2 .* first +failed +change api/m);
  t.match(stdout, /^ +6 .* first +succeeded +back to deployment 1/m);
}

// The file runs itself again in a private network, and only that second run has the test.
if (CANNOT_RUN_PROGRAMS || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test(
    'the deployments of the shop',
    { skip: CANNOT_RUN_PROGRAMS, timeout: 0 },
    checkDeployments,
  );
