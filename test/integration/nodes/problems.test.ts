/** Problems that a worker declares when it registers, and the alerts and warnings that follow. */
import { toLeftoverName, type VolumeRef } from '../../../src/model/volume.ts';
import { limitsMemory } from '../../../src/worker/executors/docker/client.ts';
import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

const listAlerts = async (cluster: ServiceCluster) =>
  (await cluster.call('getAlerts')).alerts.map(({ code, subject }) => `${code} ${subject}`);

/** Deletes a volume. Its worker then registers with what `declare` returns, unless that is null. */
async function deleteVolume(declare: (path: string) => object | null) {
  const cluster = await ServiceCluster.withWorkers(1);
  const params = { id: 'db' };
  await cluster.call('createVolume', { params, body: { nodeId: 'w1' } });
  await cluster.elapse(500);

  const volume = cluster.disks.get('w1')?.[0] as VolumeRef;
  const declared = declare(`/volumes/${toLeftoverName(volume)}`);
  const deletion = cluster.sim.call(cluster.sim.leader, 'deleteVolume', { params });
  await cluster.sim.elapse(200);
  if (declared !== null) await cluster.joinWith('w1', { volumes: [], ...declared });

  const result = await cluster.sim.wait(deletion);
  return { ...result, alerts: await listAlerts(cluster) };
}

t.test('a deletion is a success only when the worker has removed the files', async (t) => {
  const withLeftover = (error: string | null) => (path: string) => ({
    volumeLeftovers: [{ path, error }],
  });

  // A leftover is a directory of a deleted volume that still exists. In turn, the worker declares
  // none, stays silent, omits the field, is still removing one, and has failed to remove one.
  t.match(await deleteVolume(() => ({ volumeLeftovers: [] })), { data: 'removed', alerts: [] });
  t.match(await deleteVolume(() => null), { data: 'pending', detail: /still on node w1/ });
  t.match(await deleteVolume(() => ({})), { data: 'pending', detail: /only the log/ });
  t.match(await deleteVolume(withLeftover(null)), {
    data: 'pending',
    detail: /still removing/,
    alerts: [],
  });
  t.match(await deleteVolume(withLeftover('EACCES')), {
    data: 'left',
    detail: /remain in \/volumes\/\.tmp-db-\S+ on node w1 \(EACCES\)/,
    alerts: ['volumeDataLeft w1'],
  });
});

t.test('an engine that ignores memory limits is named once a limit is asked for', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.joinWith('w1', {
    limitsContainerMemory: false,
    capacity: { cpuMillis: 0, memoryMiB: 1024, slots: 10 },
  });
  const resources = { memory: '64MiB' };

  for (const [id, definition] of Object.entries({
    program: { resources },
    free: { image: 'db' },
  })) {
    t.equal((await cluster.apply(id, definition)).changes[0]?.warnings, undefined);
    await cluster.settle(id);
  }
  t.same(await listAlerts(cluster), []);

  const { changes } = await cluster.apply('db', { image: 'db', resources });
  t.match(changes[0]?.warnings, [{ code: 'memoryLimitUnenforced', text: /node w1/ }]);
  await cluster.settle('db');
  t.same(await listAlerts(cluster), ['memoryLimitUnenforced w1']);
});

t.test('a silent engine and an image without space are alerts while they last', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const usage = { cpuMillis: 0, totalCpuMillis: 1, memoryMiB: 0, totalMemoryMiB: 1, disks: {} };
  const imageWithoutSpace = { image: 'web:5', directory: '/var/lib/docker' };

  await cluster.joinWith('w1', { usage, silentEngine: '/run/docker.sock', imageWithoutSpace });
  t.same(await listAlerts(cluster), ['engineSilent w1', 'nodeDiskLow w1']);

  await cluster.join('w1', 'a');
  t.same(await listAlerts(cluster), []);
});

t.test('a rootless engine has no memory limits on cgroups v1, whatever it claims', async (t) => {
  const info = { DockerRootDir: '/', MemoryLimit: true, CgroupVersion: '1' };
  const rootless = { ...info, SecurityOptions: ['name=seccomp,profile=default', 'name=rootless'] };

  t.equal(limitsMemory(info), true);
  t.equal(limitsMemory(rootless), false);
  t.equal(limitsMemory({ ...rootless, CgroupVersion: '2' }), true);
  t.equal(limitsMemory({ ...rootless, CgroupVersion: '2', CgroupDriver: 'none' }), false);
  t.equal(limitsMemory({ ...info, MemoryLimit: false }), false);
});
