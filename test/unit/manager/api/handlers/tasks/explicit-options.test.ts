/**
 * Tests tasks that give both `maxAttempts: 1` and `maxLostAttempts`, and what becomes of the unique
 * key of a deleted task.
 *
 * Alone, `maxAttempts: 1` means that a task never runs twice. With an explicit `maxLostAttempts`,
 * the task does run again if its worker is lost.
 */

import { defineHandlers } from '../../../../../../src/index.ts';
import { taskId } from '../../../../../../src/model/ids.ts';
import { createTestCluster } from '../../../../../../src/testing/index.ts';
import t from '../../../../../support/exact-tap.ts';
import { ServiceCluster } from '../../../../../support/services/service-cluster.ts';

const run = { type: 'handler', name: 'work' };
const BOTH = { maxAttempts: 1, maxLostAttempts: 3 };

t.test('only a task that gives both options runs again after a loss', async (t) => {
  const cluster = await ServiceCluster.open(['a']);
  const submit = (id: string, options: object) =>
    cluster.call('submitTask', { body: { id, run, ...options } });
  const schedule = (id: string) =>
    cluster.call('upsertSchedule', { body: { id, every: '1d', task: { run, ...BOTH } } });

  await schedule('schedule');
  await cluster.call('triggerSchedule', { params: { id: 'schedule' }, body: {} });

  await submit('once', { maxAttempts: 1 });
  await submit('both', BOTH);
  await submit('default', { ...BOTH, maxLostAttempts: 10 });
  await submit('none', { ...BOTH, maxLostAttempts: 0 });
  await submit('array', { ...BOTH, array: { inputs: [1] } });
  await cluster.elapse(200);
  // The only worker runs the five submitted tasks and the scheduled task.
  t.equal(cluster.workers.get('w1')?.attempts.size, 6);

  cluster.kill('w1');
  await cluster.elapse(15_000);
  const left = [...cluster.state.tasks.values()].filter(({ status }) => status.lostAttempts === 1);
  t.same(
    left.map(({ id, own, options }) => own.links?.parent ?? (options.scheduleId || id)).sort(),
    ['array', 'both', 'default', 'schedule'],
  );
  // These are `once` and `none`.
  t.equal(cluster.state.counts.failed, 2);
});

t.test(
  'after a loss, an error retries neither a task with both options nor its step',
  async (t) => {
    let tries = 0;
    const cluster = await createTestCluster();
    t.teardown(() => cluster.close());
    const handlers = defineHandlers({
      async pay(_: null, { step, attempt }) {
        if (attempt === 1) return cluster.sleep('10s');
        await step('charge', () => {
          throw new Error(`declined ${++tries}`);
        });
      },
    });
    await cluster.startWorker({ handlers });

    const { id } = await cluster.client.submit('pay', null, BOTH);
    await cluster.advance('1s');
    await cluster.loseWorker();
    await cluster.advance('1m');

    t.same([(await cluster.client.getTask(id)).state, tries], ['failed', 1]);
  },
);

t.test('deleting a cancelled task frees its unique key, and no key of another task', async (t) => {
  const cluster = await ServiceCluster.open([]);
  const submit = async (id: string, key: string, options = {}) => {
    const unique = { key, ttl: '10s', onConflict: 'reject' };
    return (await cluster.call('submitTask', { body: { id, run, unique, ...options } })).id;
  };
  const leaveCancelled = async (id: string, key: string, options = {}) => {
    await submit(id, key, options);
    await cluster.call('cancelTask', { params: { id }, body: {} });
    await cluster.sim.until(() => !cluster.state.tasks.has(taskId(id)), 'it has ended');
  };
  const remove = (id: string) => cluster.call('deleteTask', { params: { id } });

  // `holder` is the task that the second submit returns.
  for (const [key, options, holder] of [
    ['b', {}, 'b2'],
    ['c', { array: { inputs: [1] } }, 'c2'],
  ] as const) {
    await leaveCancelled(`${key}1`, key, options);
    await remove(`${key}1`);
    t.equal(await submit(`${key}2`, key, options), holder);
  }

  // The key of d1 expires and goes to d2, so deleting d1 must not free the key.
  await leaveCancelled('d1', 'd');
  await cluster.elapse(11_000);
  await leaveCancelled('d2', 'd');
  await remove('d1');
  await t.rejects(submit('d3', 'd'), { code: 'uniqueConflict', message: /d2/ });
});
