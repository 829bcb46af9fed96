/** Changes of many tasks at once. */
import assert from 'node:assert/strict';
import type { Job, Queue } from '../bull.ts';
import { bullmq, type Group, type Measure, type Yardstick } from '../rows.ts';

type State = 'pending' | 'delayed' | 'failed';

const DAY_MS = 86_400_000;

async function fail(): Promise<never> {
  throw new Error('no address');
}

export const bulk: Group = async ({ site, bull, scaled }) => {
  const { client } = site;
  const [total, some] = [scaled(5000), scaled(300)];

  async function fill(queue: string, state: State, count: number): Promise<string[]> {
    const options = { maxAttempts: 1, ...(state === 'delayed' && { delay: DAY_MS }) };
    const ids = await site.fill(queue, count, () => options);
    if (state === 'failed') await site.drain(queue, fail);
    return ids;
  }

  async function purge(queue: string): Promise<void> {
    let more = true;
    while (more) ({ more } = await client.purgeTasks(0, { queue }));
  }

  /** Times a call that must leave no task in `state`. */
  const change =
    (
      state: State,
      count: number,
      call: (queue: string, ids: string[]) => Promise<unknown>,
    ): Measure =>
    async (time) => {
      const queue = site.newName();
      const ids = await fill(queue, state, count);
      await time(() => call(queue, ids));
      assert.deepEqual(await client.listTasks({ queue, state, limit: 1 }), []);
    };
  const byFilter = (command: string, state: State, ...flags: string[]): Measure =>
    change(state, total, (queue) =>
      site.cli([command, '--queue', queue, '--state', state, ...flags]),
    );
  const byIds = (command: string, state: State): Measure =>
    change(state, some, (_, ids) => site.cli([command, ...ids]));

  const inBull = (
    state: State,
    count: number,
    call: (queue: Queue, jobs: Job[]) => Promise<unknown>,
  ): Yardstick =>
    bullmq(async (time) => {
      const queue = bull.queue();
      const jobs = await bull.fill(queue, count, () =>
        state === 'delayed' ? { delay: DAY_MS } : {},
      );
      if (state === 'failed') await bull.drain(queue, fail);
      await time(() => call(queue, jobs));
    });
  const drain = inBull('pending', total, (queue) => queue.drain());
  const retry = inBull('failed', total, (queue) => queue.retryJobs({ count: 1000 }));
  const clean = inBull('failed', total, (queue) => queue.clean(0, 0, 'failed'));
  const promote = inBull('delayed', total, (queue) => queue.promoteJobs({ count: 1000 }));
  const removeEach = inBull('pending', some, (_, jobs) =>
    Promise.all(jobs.map((job) => job.remove())),
  );
  const retryEach = inBull('failed', some, (_, jobs) =>
    Promise.all(jobs.map((job) => job.retry())),
  );

  return [
    [
      `cancel ${total}, SDK`,
      change('pending', total, (queue) => client.cancelTasks({ queue, state: 'pending' })),
      drain,
    ],
    [`cancel ${total}, command`, byFilter('cancel', 'pending'), drain],
    [`cancel ${some} by id, command`, byIds('cancel', 'pending'), removeEach],
    [
      `retry ${total}, SDK`,
      change('failed', total, (queue) => client.retryTasks({ queue, state: 'failed' })),
      retry,
    ],
    [`retry ${total}, command`, byFilter('retry', 'failed'), retry],
    [`retry ${some} by id, command`, byIds('retry', 'failed'), retryEach],
    [`purge ${total}, SDK`, change('failed', total, purge), clean],
    [
      `delete ${total}, SDK`,
      change('failed', total, (queue) => client.deleteTasks({ queue })),
      clean,
    ],
    [
      `delete ${total}, Python`,
      change('failed', total, (queue) => site.python(`client.delete_tasks(queue="${queue}")`)),
      clean,
    ],
    [
      `update ${total} to run now, SDK`,
      change('delayed', total, (queue) =>
        client.updateTasks({ queue, state: 'delayed' }, { runAt: 'now' }),
      ),
      promote,
    ],
    [`delete ${total}, command`, byFilter('delete', 'failed'), clean],
    [`update ${total} to run now, command`, byFilter('update', 'delayed', '--now'), promote],
  ];
};
