/** The jobs of a crashed worker, in a cluster where every node has a service. */

import t from '../../exact-tap.js';
import { ServiceCluster } from './helpers.js';

const SERVICE = { update: { minHealthyTime: 0 } };
const RUN = { type: 'handler', name: 'work' };

const listJobs = (cluster: ServiceCluster, nodeId: string): string[] =>
  [...(cluster.workers.get(nodeId)?.attempts.values() ?? [])]
    .map(({ taskId }) => taskId)
    .filter((id) => id.startsWith('job-'));

/** Each node has a replica and two jobs. */
async function open(zones: string[]): Promise<ServiceCluster> {
  const cluster = await ServiceCluster.open(zones);
  await cluster.deploy('s', { ...SERVICE, replicas: zones.length });
  for (let index = 0; index < 2 * zones.length; index++)
    await cluster.call('submitTask', { body: { id: `job-${index}`, run: RUN } });
  await cluster.elapse(200);
  return cluster;
}

/** The same worker starts again. */
async function crashWorker(cluster: ServiceCluster, start = 2): Promise<void> {
  cluster.workers.get('w1')?.attempts.clear();
  await cluster.join('w1', 'a', 10, { incarnation: `w1.${start}` });
  await cluster.elapse(500);
}

t.test('after one crash they run side by side', async (t) => {
  const cluster = await open(['a']);
  await crashWorker(cluster);
  t.equal(listJobs(cluster, 'w1').length, 2);
});

t.test('the view of a node says that a quarantine keeps its slots idle', async (t) => {
  const cluster = await open(['a']);
  const read = async (id: string) => (await cluster.call('getNode', { params: { id } })).quarantine;
  await crashWorker(cluster);
  t.equal(await read('w1'), undefined);
  await crashWorker(cluster, 3);
  await cluster.settle('s', 5000);
  const { quarantinedUntil } = await cluster.call('getTask', { params: { id: 'job-0' } });
  t.same(await read('w1'), {
    taskId: 'job-0',
    running: true,
    until: quarantinedUntil,
    idleSlots: 8,
  });

  await cluster.call('pause', { body: { queue: 'work' } });
  await cluster.succeed('job-0');
  await cluster.call('submitTask', { body: { id: 'job-other', run: RUN, queue: 'other' } });
  await cluster.elapse(200);
  t.equal(await read('w1'), undefined);
  await cluster.call('resume', { body: { queue: 'work' } });
  await cluster.elapse(200);
  t.match(await read('w1'), { taskId: 'job-1', running: false });
});

t.test(
  'after two crashes they run again at once, one at a time, and delay no replica',
  async (t) => {
    for (const zones of [['a'], ['a', 'b']]) {
      const cluster = await open(zones);
      const [first, second] = listJobs(cluster, 'w1') as [string, string];
      for (const id of listJobs(cluster, 'w2')) await cluster.succeed(id);
      // Otherwise the first crash would move a job to the other node.
      if (zones.length > 1) await cluster.join('w2', 'b', 1);
      await crashWorker(cluster);
      if (zones.length > 1) await cluster.join('w2', 'b');
      await crashWorker(cluster, 3);
      t.same(
        [listJobs(cluster, 'w1'), listJobs(cluster, 'w2')],
        [[first], []],
        'the other replica is spared',
      );
      await cluster.settle('s', 5000);
      await cluster.apply('new', { ...SERVICE, mode: 'global' });
      await cluster.settle('new', 5000);
      await cluster.call('submitTask', { body: { id: 'job-later', run: RUN } });
      await cluster.succeed(first);
      await cluster.elapse(200);
      t.same(listJobs(cluster, 'w1'), [second]);
      await cluster.succeed(second);
      await cluster.elapse(200);
      t.same([...listJobs(cluster, 'w1'), ...listJobs(cluster, 'w2')], ['job-later']);
    }
  },
);
