/** Follows docs/operations/upgrade.md on a cluster under load: up, back, up again, and finish. */
import { join } from 'node:path';
import { getNewestVersion, VERSIONS } from '../../src/model/versions.js';
import { temporary, waitFor } from '../e2e/cluster.js';
import { NO_TRAEFIK, startTraefik } from '../e2e/traefik.js';
import { rerunInOwnNetwork } from '../engine/network-node.js';
import t, { type Test } from '../exact-tap.js';
import { PrivateEngine } from '../support/private-engine.js';
import { describeApplication } from './application.js';
import { type Deployment, MANAGERS, startDeployment } from './deployment.js';
import { checkFeatures, prepareFeatures, type Stage } from './features.js';
import { type Release, readReleaseNumber } from './machine.js';
import { repeat, Workload } from './workload.js';

t.setTimeout(0);

async function get(url: string): Promise<string> {
  const response = await fetch(url, { signal: AbortSignal.timeout(30_000) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${url} responds with ${response.status}: ${text}`);
  return text;
}

async function verify(t: Test, { run }: Deployment, stage: string): Promise<void> {
  const { outcome } = JSON.parse(await run('m1', 'verify', '--json'));
  t.equal(outcome, 'consistent', `at ${process.uptime().toFixed()} s the managers agree: ${stage}`);
}

async function changeManagers(t: Test, deployment: Deployment, release: Release): Promise<void> {
  const { cluster, run, restartManager } = deployment;
  const leader = await cluster.leader();
  for (const id of [...MANAGERS.filter((id) => id !== leader), leader]) {
    await run(`m${id}`, 'managers', 'ok-to-stop', `m${id}`, '--wait', '5m');
    await (await restartManager(id, release)).ready;
    const { version } = await cluster.client.cluster.getAt(cluster.addressOf(id));
    t.equal(version, readReleaseNumber(release));
    await verify(t, deployment, `m${id} is ${release}`);
  }
}

async function changeWorkers(t: Test, deployment: Deployment, work: Workload, release: Release) {
  const { nodes, restartWorker } = deployment;
  const listContainers = () => nodes.map(({ engine }) => engine.docker('ps', '-q'));
  const containers = listContainers();
  for (const node of nodes) {
    await work.ledger.allowInterruptions(new RegExp(node.name), () => restartWorker(node, release));
    await verify(t, deployment, `${node.name} is ${release}`);
  }
  t.same(listContainers(), containers, 'the containers keep running');
}

async function finish(t: Test, deployment: Deployment): Promise<void> {
  const { cluster, clients, run, restartManager } = deployment;
  const client = clients.new;
  const { number } = (await client.cluster.get()).clusterVersion;
  if (number === getNewestVersion(VERSIONS)) return t.comment('the cluster version stays');

  const useVersion2 = () => client.submit('echo', null, { preemptible: true });
  const useVersion3 = () => client.secrets.set('shop', { API_KEY: 'new in version 3' });
  if (number < 3) await t.rejects(useVersion3(), { code: 'upgradeUnfinished' });
  const before = await client.cluster.getSettings();
  if (number === 1) await t.rejects(useVersion2(), { code: 'upgradeUnfinished' });
  t.match(await run('m1', 'status'), /^upgrade .* can come back until /m);
  await run('m1', 'upgrade', 'finish');
  t.match(await client.cluster.get(), { clusterVersion: { number: getNewestVersion(VERSIONS) } });
  await useVersion2();
  await useVersion3();
  const { stateBytes } = await client.cluster.getSettings();
  if (number === 1)
    t.ok(
      stateBytes < before.stateBytes * 0.75,
      `the inputs of the backlog leave the state: from ${before.stateBytes} to ${stateBytes} bytes`,
    );
  await verify(t, deployment, 'the upgrade is finished');

  const leader = await cluster.leader();
  const refused = await restartManager(leader, 'old');
  t.match(await cluster.stopsItself(refused), { code: 78 }, 'the old release cannot come back');
  t.match(refused.lastLines(), /Start Quorate \S+ or a newer release/);
  await (await restartManager(leader, 'new')).ready;
}

async function checkUpgrade(t: Test): Promise<void> {
  const deployment = await startDeployment(t);
  const { folder, cluster, clients, nodes, run, apply } = deployment;
  let webVersion = 1;
  await apply(describeApplication(webVersion));
  const proxyFolder = temporary(t);
  await run('m1', 'prometheus', proxyFolder);
  const url = await startTraefik(t, cluster, proxyFolder);
  const untilServed = (path: string) => waitFor(path, () => get(url + path).catch(() => null));
  await untilServed('/site');
  let visits = Number(await untilServed('/web'));

  const work = new Workload(folder, clients.old);
  const loads = {
    'rounds of submits': repeat(t, 500, () => work.addLoad()),
    'requests to programs': repeat(t, 50, () => get(`${url}/site`)),
    'requests to containers': repeat(t, 50, () => get(`${url}/web`).then(() => visits++)),
  };
  const isFrom060 = readReleaseNumber('old') === '0.6.0';
  const check = async (stage: Stage): Promise<void> => {
    if (isFrom060) await checkFeatures(t, deployment, work, stage);
  };
  if (isFrom060) await prepareFeatures(deployment);
  await work.enterStage(t, 'old');
  await verify(t, deployment, 'before the upgrade');
  await run('m1', 'backup', join(folder, 'before-upgrade.backup'));

  for (const release of ['new', 'old', 'new'] as const) {
    const previous = release === 'new' ? 'old' : 'new';
    for (const { name } of nodes) await work.startEndless(previous, name);
    await changeManagers(t, deployment, release);
    await check({ managers: release, worker: previous, isFinished: false });
    await changeWorkers(t, deployment, work, release);
    work.client = clients[release];
    if (release === 'old')
      t.match(await work.client.cluster.get(), { clusterVersion: { next: null } });
    await Promise.all([work.enterStage(t, release), apply(describeApplication(++webVersion))]);
    await check({ managers: release, worker: release, isFinished: false });
    await verify(t, deployment, `all is ${release}, and the application was updated`);
  }
  await finish(t, deployment);
  // Old clients and workers must also work with the new cluster version.
  work.client = clients.old;
  await work.enterStage(t, 'new');
  const useOldWorker = async (): Promise<void> => {
    for (const release of ['old', 'new'] as const) {
      await changeWorkers(t, { ...deployment, nodes: nodes.slice(0, 1) }, work, release);
      await check({ managers: 'new', worker: release, isFinished: true });
    }
  };
  await Promise.all([work.outlastQuota(), useOldWorker()]);

  for (const [name, stop] of Object.entries(loads)) {
    const { count, errors } = await stop();
    t.same(errors.slice(0, 10), [], `${errors.length} of ${count} ${name} have failed`);
  }
  for (const [name, version] of Object.entries({ site: 1, db: 1, web: webVersion }))
    t.match(await clients.new.services.get(`shop.${name}`), { version, failureCount: 0 });
  await run('m1', 'services', 'restart', 'shop.db');
  await clients.new.services.waitFor('shop.db');
  t.equal(
    Number(await untilServed('/web')),
    visits + 1,
    'a new database has the address and the data',
  );
  await work.drainAndJudge(t);
  // The records that only the new cluster version has must also survive a restart.
  await changeManagers(t, deployment, 'new');
  await verify(t, deployment, 'every task has ended');
  cluster.assertNobodyDied();
}

const skip = PrivateEngine.missing() ?? NO_TRAEFIK;
if (skip || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('a cluster is upgraded without a stop', { skip, timeout: 0 }, checkUpgrade);
