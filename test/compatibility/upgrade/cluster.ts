/**
 * Follows docs/operations/upgrade.md on a cluster under load: up, back and up again.
 *
 * It needs root, Docker, Traefik, BusyBox, Pebble and MinIO. With a built clone of the previous
 * release, run it as:
 *
 *   BASE_BUILD=../previous node test/compatibility/upgrade/cluster.ts
 *
 * This file and its neighbours, which run.sh starts, pass if:
 *
 * - Every acknowledged task succeeds with its own value, and no attempt fails or is lost. Only
 *   sagas fail, on purpose.
 * - Each step of a failed saga is undone once, in reverse order. Nothing is undone in a saga that
 *   succeeds, or up to an irreversible step.
 * - A task gets the dates and bytes of its steps in the same form from its beginning to its end.
 * - Large inputs and results arrive unchanged.
 * - A sweep brings back its files in every mix of releases.
 * - An effect repeats only after an attempt that the restart of its worker has interrupted.
 * - No period has more starts than its rate limit allows.
 * - No submit and no request to the application fails. Traefik does not retry.
 * - No step replaces or restarts a container, including the Traefik that the previous release has
 *   deployed from its `deploy/traefik/traefik.yaml`. Applying an unchanged file does not either.
 * - No restart of a worker or an agent counts as a crash.
 * - No line of a container's log is lost or repeated.
 * - The backup from before the upgrade can be restored, and has all tasks.
 * - `quorate verify` finds the managers consistent after each restart.
 */
import { join } from 'node:path';
import { skipWithout } from '../../support/backups/stores.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { NO_HTTPS } from '../../support/e2e/https.ts';
import { startTraefik } from '../../support/e2e/traefik.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { describeApplication } from './application.ts';
import { ContainerWatch } from './containers.ts';
import { type Deployment, MANAGERS, startDeployment } from './deployment.ts';
import { LastingFeatures } from './lasting-features.ts';
import { type Release, readReleaseNumber } from './machine.ts';
import { checkTasks, startCopy } from './restored-copy.ts';
import type { Stage } from './stage.ts';
import { Submitter } from './submitter.ts';
import { readValueFile, ValueWorkload } from './value-workload.ts';
import { repeat, Workload } from './workload.ts';

t.setTimeout(0);

async function get(url: string): Promise<string> {
  const response = await fetch(url, { signal: AbortSignal.timeout(30_000) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${url} responds with ${response.status}: ${text}`);
  return text;
}

/** What the steps of the upgrade share. */
interface Upgrade {
  readonly deployment: Deployment;
  readonly work: Workload;
  readonly containers: ContainerWatch;
  readonly submitter: Submitter;
}

/** Runs after every step. */
async function verify(t: Test, upgrade: Upgrade, stage: string): Promise<void> {
  const { deployment, work, containers } = upgrade;
  const { outcome } = JSON.parse(await work.easeDuring(deployment.run('m1', 'verify', '--json')));
  t.equal(outcome, 'consistent', `at ${process.uptime().toFixed()} s the managers agree: ${stage}`);
  await containers.check(t, stage);
}

async function changeManagers(t: Test, upgrade: Upgrade, release: Release): Promise<void> {
  const { cluster, run, restartManager } = upgrade.deployment;
  const leader = await cluster.leader();
  for (const id of [...MANAGERS.filter((id) => id !== leader), leader]) {
    await run(`m${id}`, 'managers', 'ok-to-stop', `m${id}`, '--wait', '5m');
    await upgrade.submitter.submitDuring(async () => (await restartManager(id, release)).ready);
    const { version } = await cluster.client.cluster.getAt(cluster.addressOf(id));
    t.equal(version, readReleaseNumber(release));
    await upgrade.submitter.checkSocket();
    await verify(t, upgrade, `m${id} is ${release}`);
  }
}

async function changeWorker(t: Test, upgrade: Upgrade, node: NetworkNode, release: Release) {
  const { deployment, work } = upgrade;
  await work.ledger.allowInterruptions(new RegExp(node.name), () =>
    deployment.restartWorker(node, release),
  );
  await verify(t, upgrade, `${node.name} is ${release}`);
}

/** The guide begins an upgrade with this backup. */
async function checkBackup(t: Test, { folder, clients, run }: Deployment): Promise<void> {
  const file = join(folder, 'before-upgrade.backup');
  const before = await clients.old.listTasks();
  await run('m1', 'backup', file);
  await t.test('the new release restores the backup of the old release', async (t) => {
    await checkTasks(t, (await startCopy(t, file)).client, before);
  });
}

async function checkUpgrade(t: Test): Promise<void> {
  const deployment = await startDeployment(t);
  const { folder, cluster, clients, nodes, run, apply, applyTraefik } = deployment;

  let webVersion = 1;
  const { token } = await clients.old.tokens.create({ name: 'traefik', role: 'metrics' });
  await clients.old.secrets.set('traefik', { TOKEN: token, CA: await run('m1', 'ca', '--json') });
  await Promise.all([apply(describeApplication(webVersion)), applyTraefik('old')]);

  // The requests go through a second Traefik, which serves plain HTTP and does not retry.
  const proxyFolder = temporary(t);
  await run('m1', 'prometheus', proxyFolder);
  const url = await startTraefik(t, cluster, proxyFolder);
  const untilServed = (path: string) => waitFor(path, () => get(url + path).catch(() => null));
  await untilServed('/site');
  let visits = Number(await untilServed('/web'));

  const work = new Workload(folder, clients.old);
  const values = new ValueWorkload(clients.old, () => readValueFile(folder));
  const loads = {
    'rounds of submits': repeat(t, 500, () => work.addLoad()),
    'requests to programs': repeat(t, 50, () => get(`${url}/site`)),
    'requests to containers': repeat(t, 50, () => get(`${url}/web`).then(() => visits++)),
  };

  const containers = new ContainerWatch(t, deployment);
  const submitter = new Submitter(t, cluster, work.ledger);
  const upgrade: Upgrade = { deployment, work, containers, submitter };
  const applyFiles = () =>
    Promise.all([apply(describeApplication(webVersion)), applyTraefik('old')]);

  const lastingFeatures = new LastingFeatures(t, deployment);
  const checkFeatures = async (stage: Stage): Promise<void> => {
    t.comment(`the features with ${JSON.stringify(stage)}`);
    await lastingFeatures.check(stage);
  };

  await lastingFeatures.prepare();
  await work.enterStage(t, 'old');
  await verify(t, upgrade, 'before the upgrade');
  await checkBackup(t, deployment);

  for (const release of ['new', 'old', 'new'] as const) {
    const previous = release === 'new' ? 'old' : 'new';
    for (const { name } of nodes) await work.startEndless(previous, name);
    await values.begin(previous);
    await changeManagers(t, upgrade, release);
    await values.advance(t, previous);
    await checkFeatures({ managers: release, worker: previous });
    for (const node of nodes) await changeWorker(t, upgrade, node, release);
    await values.advance(t, release);

    work.client = clients[release];
    t.match(await work.client.cluster.get(), { clusterVersion: { number: 12, next: null } });

    webVersion += 1;
    await Promise.all([work.enterStage(t, release), applyFiles()]);
    await containers.noteUpdate();
    await checkFeatures({ managers: release, worker: release });
    await verify(t, upgrade, `all is ${release}, and the application was updated`);
  }

  // The old client must read at the end what the new client has written.
  values.client = clients.new;
  await values.begin('new');
  values.client = clients.old;
  await values.advance(t, 'new');
  await applyFiles();

  // Old clients and workers must also work with new managers.
  work.client = clients.old;
  await work.enterStage(t, 'new');
  await verify(t, upgrade, 'the files were applied once more');

  const useOldWorker = async (): Promise<void> => {
    for (const release of ['old', 'new'] as const) {
      await changeWorker(t, upgrade, nodes[0] as NetworkNode, release);
      await checkFeatures({ managers: 'new', worker: release });
    }
  };
  await Promise.all([work.outlastQuota(), useOldWorker()]);

  for (const [name, stop] of Object.entries(loads)) {
    const { count, errors } = await stop();
    t.same(errors.slice(0, 10), [], `${errors.length} of ${count} ${name} have failed`);
  }
  const versions = { 'shop.site': 1, 'shop.db': 1, 'shop.web': webVersion, 'traefik.proxy': 1 };
  for (const [id, version] of Object.entries(versions))
    t.match(await clients.new.services.get(id), { version, failureCount: 0 });

  for (const { name } of nodes)
    t.equal((await clients.new.nodes.get(name)).crashes, undefined, 'a restart is no crash');

  await values.advance(t, 'new');
  await values.finish(t);
  await lastingFeatures.cleanUp();
  await work.drainAndJudge(t);

  await changeManagers(t, upgrade, 'new');
  await verify(t, upgrade, 'every task has ended');

  await run('m1', 'services', 'restart', 'shop.db');
  await clients.new.services.waitFor('shop.db');
  t.equal(
    Number(await untilServed('/web')),
    visits + 1,
    'a new database has the address and the data',
  );
  cluster.assertNobodyDied();
}

const skip = NO_HTTPS || skipWithout('minio');
if (skip || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('a cluster is upgraded without a stop', { skip, timeout: 0 }, checkUpgrade);
