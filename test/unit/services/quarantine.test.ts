/** The jobs of a crashed worker, in a cluster where every node has a service. */

import t from '../../exact-tap.js';
import { ServiceCluster } from './helpers.js';

const SERVICE = { update: { minHealthyTime: 0 } };
const RUN = { type: 'handler', name: 'work' };

const listJobs = (c: ServiceCluster, nodeId: string): string[] =>
  [...(c.workers.get(nodeId)?.attempts.values() ?? [])]
    .map(({ taskId }) => taskId)
    .filter((id) => id.startsWith('job-'));

/** Each node has a replica and two jobs. */
async function open(zones: string[]): Promise<ServiceCluster> {
  const c = await ServiceCluster.open(zones);
  await c.deploy('s', { ...SERVICE, replicas: zones.length });
  for (let index = 0; index < 2 * zones.length; index++)
    await c.call('submitTask', { body: { id: `job-${index}`, run: RUN } });
  await c.elapse(200);
  return c;
}

/** The same worker starts again. */
async function crashWorker(c: ServiceCluster, start = 2): Promise<void> {
  c.workers.get('w1')?.attempts.clear();
  await c.join('w1', 'a', 10, { incarnation: `w1.${start}` });
  await c.elapse(500);
}

t.test('after one crash they run side by side', async (t) => {
  const c = await open(['a']);
  await crashWorker(c);
  t.equal(listJobs(c, 'w1').length, 2);
});

t.test('the view of a node says that a quarantine keeps its slots idle', async (t) => {
  const c = await open(['a']);
  const read = async (id: string) => (await c.call('getNode', { params: { id } })).quarantine;
  await crashWorker(c);
  t.equal(await read('w1'), undefined);
  await crashWorker(c, 3);
  await c.settle('s', 5000);
  const { quarantinedUntil } = await c.call('getTask', { params: { id: 'job-0' } });
  t.same(await read('w1'), {
    taskId: 'job-0',
    running: true,
    until: quarantinedUntil,
    idleSlots: 8,
  });

  await c.call('pause', { body: { queue: 'work' } });
  await c.crash('job-0', 0);
  await c.call('submitTask', { body: { id: 'job-other', run: RUN, queue: 'other' } });
  await c.elapse(200);
  t.equal(await read('w1'), undefined);
  await c.call('resume', { body: { queue: 'work' } });
  await c.elapse(200);
  t.match(await read('w1'), { taskId: 'job-1', running: false });
});

t.test(
  'after two crashes they run again at once, one at a time, and delay no replica',
  async (t) => {
    for (const zones of [['a'], ['a', 'b']]) {
      const c = await open(zones);
      const [first, second] = listJobs(c, 'w1') as [string, string];
      for (const id of listJobs(c, 'w2')) await c.crash(id, 0);
      // Otherwise the first crash would move a job to the other node.
      if (zones.length > 1) await c.join('w2', 'b', 1);
      await crashWorker(c);
      if (zones.length > 1) await c.join('w2', 'b');
      await crashWorker(c, 3);
      t.same([listJobs(c, 'w1'), listJobs(c, 'w2')], [[first], []], 'the other replica is spared');
      await c.settle('s', 5000);
      await c.apply('new', { ...SERVICE, mode: 'global' });
      await c.settle('new', 5000);
      await c.call('submitTask', { body: { id: 'job-later', run: RUN } });
      await c.crash(first, 0);
      await c.elapse(200);
      t.same(listJobs(c, 'w1'), [second]);
      await c.crash(second, 0);
      await c.elapse(200);
      t.same([...listJobs(c, 'w1'), ...listJobs(c, 'w2')], ['job-later']);
    }
  },
);
