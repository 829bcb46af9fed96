/**
 * What the leader does with the measurements of nodes, and with their questions about images.
 *
 * A ServiceCluster is a real manager with fake workers (w1, w2, ...) in virtual time.
 */
import t from '../../support/exact-tap.ts';
import { nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const usageWithFreeMiB = (freeMiB: number) => ({
  cpuMillis: 500,
  totalCpuMillis: 2000,
  memoryMiB: 300,
  totalMemoryMiB: 1000,
  disks: { volumes: { freeMiB, totalMiB: 1000 } },
});

/** A worker reports its free disk space, and asks which of `images` are still needed. */
const reportUsage = (cluster: ServiceCluster, id: string, freeMiB: number, images: string[] = []) =>
  cluster.call('reportNode', {
    params: { id },
    body: {
      session: cluster.workers.get(id)?.session,
      items: [],
      usage: usageWithFreeMiB(freeMiB),
      images,
    },
  });

const listAlerts = async (cluster: ServiceCluster): Promise<string[]> => {
  await cluster.elapse(2000);
  return (await cluster.call('getOverview')).alerts.map(
    ({ code, subject }) => `${code} ${subject}`,
  );
};

t.test('usage is shown without a write, until its node is lost', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const getUsage = async () => (await cluster.call('getNode', { params: { id: 'w1' } })).usage;
  await cluster.elapse(500);
  const { revision } = cluster.state;

  await cluster.joinWith('w1', {
    usage: usageWithFreeMiB(1),
    session: cluster.workers.get('w1')?.session,
  });
  t.same(await getUsage(), usageWithFreeMiB(1));

  await reportUsage(cluster, 'w1', 2);
  t.same([await getUsage(), cluster.state.revision], [usageWithFreeMiB(2), revision]);

  cluster.kill('w1');
  await cluster.elapse(20_000);
  t.equal(await getUsage(), undefined);
});

t.test('a nearly full disk gets a new volume only as the last resort', async (t) => {
  const cluster = await ServiceCluster.open(['a', 'b']);
  const place = async (name: string) =>
    nodesOf(await cluster.deploy(name, { volumes: [{ name }] }));

  await reportUsage(cluster, 'w1', 10);
  await reportUsage(cluster, 'w2', 500);
  t.same([await place('a'), await place('b'), await listAlerts(cluster)], [['w2'], ['w2'], []]);

  // Now both disks are nearly full, and w2 has more left. w1 has no volume, and so no alert.
  await reportUsage(cluster, 'w2', 50);
  t.same([await place('c'), await listAlerts(cluster)], [['w2'], ['nodeDiskLow w2']]);
});

t.test('an image is needed by kept versions, unfinished tasks and schedules', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  cluster.digest = `sha256:${'a'.repeat(64)}`;
  for (const image of ['web:1', 'web:2']) await cluster.deploy('web', { image });
  const task = (image: string) => ({ run: { type: 'container', image } });
  await cluster.call('submitTask', { body: { id: 'later', ...task('job'), delay: '1h' } });
  const array = { ...task(`tool:\${TAG}`), array: { matrix: { TAG: ['7'] } } };
  await cluster.call('upsertSchedule', { body: { id: 's', every: '1h', task: array } });

  const needed = [
    'web:1',
    'web:2',
    `web@${cluster.digest}`,
    'docker.io/library/job:latest',
    'tool:7',
  ];
  const others = ['web:0', `web@sha256:${'b'.repeat(64)}`, 'job:1', 'tools:7'];
  t.same((await reportUsage(cluster, 'w1', 500, [...needed, ...others])).unneededImages, others);

  await cluster.call('cancelTask', { params: { id: 'later' }, body: {} });
  t.same((await reportUsage(cluster, 'w1', 500, ['job'])).unneededImages, ['job']);
});

t.test(
  'only the current version and the next rollback keep their images on a full disk',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('web', { image: 'web:0', pull: 'never' });
    for (const tag of [1, 2, 3, 4, 5]) await cluster.deploy('web', { image: `web:${tag}` });
    const run = { type: 'container', image: 'web:2' };
    await cluster.call('submitTask', { body: { id: 'later', run, delay: '1h' } });

    // `olderImages` may go when the disk is short of space. web:5 is current, web:4 is the target
    // of a rollback, a task needs web:2, and web:0 could not be pulled again.
    const images = ['other', 'web:5', 'web:4', 'web:3', 'web:2', 'web:1', 'web:0'];
    t.match(await reportUsage(cluster, 'w1', 500, images), {
      unneededImages: ['other'],
      olderImages: ['web:1', 'web:3'],
    });

    await cluster.call('rollbackService', { params: { id: 'web' }, body: {} });
    await cluster.settle('web');
    t.same((await reportUsage(cluster, 'w1', 500, images)).olderImages, ['web:1', 'web:5']);
  },
);

t.test('an uneven spread raises an alert, which scaling up and down ends', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('web', { replicas: 3, spreadBy: 'zone' });
  await cluster.deploy('plain', { replicas: 3 });
  t.same(await listAlerts(cluster), []);

  await cluster.join('w2', 'b');
  t.same(await listAlerts(cluster), ['spreadUneven web']);

  for (const replicas of [6, 3]) {
    await cluster.scale('web', replicas);
    await cluster.settle('web');
  }
  t.same(await listAlerts(cluster), []);
});
