/** Which versions a worker must check for a VOLUME whose data would be lost, and against which paths. */

import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { VERSION_10 } from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { VirtualCluster } from '../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

const listChecks = (cluster: ServiceCluster, version: number) =>
  cluster
    .listAssignments()
    .filter(({ instance }) => instance?.version === version)
    .map(({ instance }) => instance?.coveredPaths ?? null);

/** Deploys a version whose workers start it in any case, as those of an earlier release do. */
async function deploy(
  cluster: ServiceCluster,
  definition: ServiceDefinition,
  imageVolumes = ['/data'],
) {
  const { version } = await cluster.deploy('db', definition);
  const [check] = listChecks(cluster, version);

  const status = {
    health: 'healthy',
    message: null,
    host: 'h',
    ports: {},
    imageVolumes,
  };
  for (const worker of cluster.workers.values())
    for (const { taskId, epoch } of worker.attempts.values())
      await cluster.report(worker, [{ taskId, epoch, state: 'running', instance: status }]);
  await cluster.elapse(1000);
  return check;
}

t.test('volumes, mounts, tmpfs and disposable cover a path', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const check = await deploy(cluster, {
    image: 'db:1',
    volumes: [{ name: 'v', target: '/volume' }],
    mounts: [{ source: '/srv', target: '/mount', readOnly: true }],
    tmpfs: ['/run:size=1m'],
    disposable: ['/cache'],
  });
  t.same(check, ['/volume', '/mount', '/run', '/cache']);
  await t.rejects(cluster.apply('program', { disposable: ['/cache'] }), /for containers/);
});

t.test('a service that already leaves a path uncovered keeps working', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  t.same(await deploy(cluster, { image: 'db:1' }), []);
  t.match((await cluster.call('getAlerts', {})).alerts, [{ code: 'imageVolumeNotKept' }]);

  await cluster.scale('db', 2);
  await cluster.settle('db');
  t.equal(listChecks(cluster, 1).at(-1), null, 'a further replica');
  t.same(await deploy(cluster, { image: 'db:2' }), ['/data'], 'an update');

  await deploy(cluster, { image: 'db:2', disposable: ['/data'] });
  t.same((await cluster.call('getAlerts', {})).alerts, []);
  t.same(await deploy(cluster, { image: 'db:3' }), [], 'the exemption ends once it was covered');
});

t.test('an update is not checked if the report of the running version may be cut', async (t) => {
  const paths = Array.from({ length: 8 }, (_, index) => `/${index}`);
  for (const [reported, expected] of [
    [paths, null],
    [['/'.padEnd(128, 'a')], null],
    [paths.slice(1), paths.slice(1)],
  ]) {
    const cluster = await ServiceCluster.withWorkers(1);
    await deploy(cluster, { image: 'db:1' }, reported as string[]);
    t.same(await deploy(cluster, { image: 'db:2' }), expected);
  }
});

t.test('a rollback is not checked, even to a version that has reported nothing', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', { image: 'db:1' });
  await cluster.deploy('db', { image: 'db:2' });
  await cluster.rollback('db');
  await cluster.settle('db');
  t.same(listChecks(cluster, 1), [null]);
});

t.test('during an upgrade, nothing is refused, and disposable must wait', async (t) => {
  const cluster = new ServiceCluster(await VirtualCluster.open({ version: VERSION_10 }));
  await cluster.join('w1', 'a');
  t.equal(await deploy(cluster, { image: 'db:1' }), null);
  await t.rejects(cluster.apply('db', { image: 'db:1', disposable: ['/data'] }), {
    code: 'upgradeUnfinished',
  });
});
