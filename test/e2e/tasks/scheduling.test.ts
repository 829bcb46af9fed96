/**
 * Scheduling at a real manager. A node is reserved for a large urgent task, so that small tasks
 * cannot starve it. Tasks that fit nowhere are parked, so that they do not hold up other tasks.
 */

import { Worker } from '../../../src/worker/index.ts';
import { cli, environmentFor, TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

t.test('a large urgent task starts next, beside a parked backlog', { timeout: 0 }, async (t) => {
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: [] });
  const managers = [...local.addresses];
  const started: string[] = [];
  /** For each `hold` task that has started, the function that lets it finish. */
  const gates = new Map<string, (value: null) => void>();
  const worker = new Worker({
    nodeId: 'n',
    managers,
    capacity: { cpuMillis: 0, memoryMiB: 8000, slots: 4 },
    devices: { gpu: [`test-${process.pid}`] },
    dataDir: null,
    token: environmentFor(managers)['QUORATE_TOKEN'] as string,
    handlers: {
      hold: (_, { taskId }) => new Promise((resolve) => gates.set(taskId, resolve)),
      note: async (_, { taskId }) => started.push(taskId),
    },
  });

  const task = (name: string, id: string) => ({ id, run: { type: 'handler', name } as const });
  const finish = async (id: string): Promise<void> => {
    await waitFor(`${id} to run`, () => gates.has(id));
    gates.get(id)?.(null);
    await client.waitFor(id);
  };

  await worker.start();
  try {
    await client.submitMany([...'abcd'].map((id) => task('hold', id)));
    await waitFor('all slots to be busy', () => gates.size === 4);
    await client.submit({ ...task('note', 'large'), priority: 1000, resources: { slots: 4 } });
    await client.submitMany(
      Array.from({ length: 160 }, (_, i) => ({ ...task('note', `s${i}`), priority: -1000 })),
    );

    // Three slots become free, but they are kept for the large task.
    for (const id of 'abc') await finish(id);
    t.match(await client.getTask('s0'), { state: 'pending', pendingReason: 'capacity' });
    const { stdout } = await cli(t, ['explain', 'large'], { managers });
    t.match(stdout, /pending \(capacity\).*number 1 .*160 more pending.*n is reserved for it/s);
    t.notMatch(stdout, containing('--priority'));

    await finish('d');
    await waitFor('all tasks to start', () => started.length === 161);
    t.equal(started[0], 'large');

    // These tasks wait for one GPU, with more different requests than the scheduler reads in a
    // pass.
    await client.submitMany(
      Array.from({ length: 2500 }, (_, i) => ({
        ...task('hold', `gpu${i}`),
        devices: { gpu: 1 },
        resources: { memoryMiB: 2500 - i },
      })),
    );
    await client.submit(task('note', 'mail'));
    t.match(await client.waitFor('mail'), { state: 'succeeded', pendingReason: null });

    await finish('gpu0');
    await waitFor('the oldest parked task to start', () => gates.has('gpu1'));
    // gpu2 to gpu8 wait ahead of gpu9. Six tasks of its queue have started: a to d, gpu0 and gpu1.
    t.match(await client.explain('gpu9'), { position: 8, recentWaits: { count: 6 } });
  } finally {
    await client.cluster.pause();
    for (const open of gates.values()) open(null);
    await worker.close();
  }
});
