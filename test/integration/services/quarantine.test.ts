/**
 * When a worker crashes twice, its jobs are quarantined: they run one at a time, to find the job
 * that causes the crash. In these tests every node also has a service, which must not suffer.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `join(node, zone, slots)` registers a
 * worker, or registers it again.
 */

import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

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

/** The worker w1 loses its attempts, and registers as a new process. */
async function crashWorker(cluster: ServiceCluster, { incarnation = 2 } = {}): Promise<void> {
  cluster.workers.get('w1')?.attempts.clear();
  await cluster.joinWith('w1', { incarnation: `w1.${incarnation}` });
  await cluster.elapse(500);
}

t.test('after one crash, the jobs run side by side', async (t) => {
  const cluster = await open(['a']);
  await crashWorker(cluster);
  t.equal(listJobs(cluster, 'w1').length, 2);
});

t.test('the view of a node says that a quarantine keeps its slots idle', async (t) => {
  const cluster = await open(['a']);
  const getQuarantine = async (id: string) =>
    (await cluster.call('getNode', { params: { id } })).quarantine;

  await crashWorker(cluster);
  t.equal(await getQuarantine('w1'), undefined);

  await crashWorker(cluster, { incarnation: 3 });
  await cluster.settle('s', 5000);
  const { quarantinedUntil } = await cluster.call('getTask', { params: { id: 'job-0' } });
  t.same(await getQuarantine('w1'), {
    taskId: 'job-0',
    running: true,
    until: quarantinedUntil,
    // Of ten slots, the replica and the quarantined job use one each.
    idleSlots: 8,
  });

  // While its queue is paused, the second quarantined job keeps no slots idle.
  await cluster.call('pause', { body: { queue: 'work' } });
  await cluster.succeed('job-0');
  await cluster.call('submitTask', { body: { id: 'job-other', run: RUN, queue: 'other' } });
  await cluster.elapse(200);
  t.equal(await getQuarantine('w1'), undefined);

  // Now job-1 waits until job-other has left the node.
  await cluster.call('resume', { body: { queue: 'work' } });
  await cluster.elapse(200);
  t.match(await getQuarantine('w1'), { taskId: 'job-1', running: false });
});

t.test('after two crashes, the jobs run one at a time, and delay no replica', async (t) => {
  for (const zones of [['a'], ['a', 'b']]) {
    const cluster = await open(zones);
    const [first, second] = listJobs(cluster, 'w1') as [string, string];
    for (const id of listJobs(cluster, 'w2')) await cluster.succeed(id);

    // w2 has no free slot during the first crash, which would otherwise move a job there.
    if (zones.length > 1) await cluster.join('w2', 'b', 1);
    await crashWorker(cluster);
    if (zones.length > 1) await cluster.join('w2', 'b');
    await crashWorker(cluster, { incarnation: 3 });
    t.same(
      [listJobs(cluster, 'w1'), listJobs(cluster, 'w2')],
      [[first], []],
      'the other replica is spared',
    );

    await cluster.settle('s', 5000);
    // A new service starts despite the quarantine.
    await cluster.apply('new', { ...SERVICE, mode: 'global' });
    await cluster.settle('new', 5000);

    // A later job does not overtake the second quarantined job on w1.
    await cluster.call('submitTask', { body: { id: 'job-later', run: RUN } });
    await cluster.succeed(first);
    await cluster.elapse(200);
    t.same(listJobs(cluster, 'w1'), [second]);

    await cluster.succeed(second);
    await cluster.elapse(200);
    t.same([...listJobs(cluster, 'w1'), ...listJobs(cluster, 'w2')], ['job-later']);
  }
});
