/** Changes of many tasks at once. */
import assert from 'node:assert/strict';
import type { Queue } from '../bull.ts';
import type { Group } from '../group.ts';
import { asProgram, bullmq, echo, type Measure, repeat, type Yardstick } from '../rows.ts';

type State = 'pending' | 'delayed' | 'failed';

const DAY_MS = 86_400_000;
const PAGE = 50;
/** A single list is too short for the kernel's count of CPU time, which has steps of 10 ms. */
const LISTS = 20;

async function fail(): Promise<never> {
  throw new Error('no address');
}

/** The stack of this error has none of the frames that have called the handler. */
async function failAfterAwait(): Promise<never> {
  await null;
  throw new Error('no address');
}

export const bulk: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const { client } = site;
  const [total, some] = [scaled(5000), scaled(300)];

  async function fill(
    queue: string,
    state: State,
    count: number,
    handler = fail,
  ): Promise<string[]> {
    const options = { maxAttempts: 1, ...(state === 'delayed' && { delay: DAY_MS }) };
    const ids = await site.fill(queue, count, () => options);
    if (state === 'failed') await site.drain(queue, handler);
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
      handler = fail,
    ): Measure =>
    async (time) => {
      const queue = site.newName();
      const ids = await fill(queue, state, count, handler);
      await time(() => call(queue, ids));
      assert.deepEqual(await client.listTasks({ queue, state, limit: 1 }), []);
    };
  const retryAll = (queue: string) => client.retryTasks({ queue, state: 'failed' });
  const deleteAll = (queue: string) => client.deleteTasks({ queue });
  const byFilter = (command: string, state: State, ...flags: string[]): Measure =>
    change(state, total, (queue) =>
      site.cli([command, '--queue', queue, '--state', state, ...flags]),
    );
  const byIds = (command: string, state: State): Measure =>
    change(state, some, (_, ids) => site.cli([command, ...ids]));

  const inBull = (
    state: State,
    count: number,
    call: (queue: Queue) => Promise<unknown>,
  ): Yardstick =>
    bullmq(async (time) => {
      const queue = bull.queue();
      await bull.fill(queue, count, () => (state === 'delayed' ? { delay: DAY_MS } : {}));
      if (state === 'failed') await bull.drain(queue, fail);
      await time(() => call(queue));
    });
  const drain = inBull('pending', total, (queue) => queue.drain());
  const retry = inBull('failed', total, (queue) => queue.retryJobs({ count: 1000 }));
  const clean = inBull('failed', total, (queue) => queue.clean(0, 0, 'failed'));
  const promote = inBull('delayed', total, (queue) => queue.promoteJobs({ count: 1000 }));

  const inProgram = (state: State, count: number, code: string): Yardstick =>
    asProgram(inBull(state, count, ({ name }) => runBullProgram(name, code)));
  const eachInProgram = (state: State, method: 'remove' | 'retry'): Yardstick =>
    inProgram(
      state,
      some,
      `await Promise.all(Array.from({ length: ${some} }, async (_, at) => (await queue.getJob(String(at + 1))).${method}()));`,
    );

  /**
   * Each retried task leaves a marker. These tasks succeed in their retry, so the list has to pass
   * all their markers before it finds the older failures.
   */
  const listAfterRetry =
    (list: () => Promise<void>): Measure =>
    async (time) => {
      const queue = site.newName();
      await fill(site.newName(), 'failed', PAGE);
      await fill(queue, 'failed', total);
      await client.retryTasks({ queue, state: 'failed' });
      await site.drain(queue, echo);

      await repeat(LISTS, list)(time);
    };
  async function listFailed(): Promise<void> {
    const tasks = await client.listTasks({ state: 'failed', order: 'newest', limit: PAGE });
    assert.equal(tasks.length, PAGE);
  }
  async function listBesideSubmit(): Promise<void> {
    await Promise.all([client.submit('other', 1), listFailed()]);
  }
  const listInBull = bullmq(async (time) => {
    const queue = bull.queue();
    await bull.fill(queue, total);
    await bull.drain(queue, fail);
    await queue.retryJobs({ count: 1000 });
    await bull.drain(queue, async ({ data }) => data);
    await bull.fill(queue, PAGE);
    await bull.drain(queue, fail);

    await repeat(LISTS, () => queue.getJobs(['failed'], 0, PAGE - 1))(time);
  });

  return [
    [
      `cancel ${total}, SDK`,
      change('pending', total, (queue) => client.cancelTasks({ queue, state: 'pending' })),
      drain,
    ],
    [
      `cancel ${total}, command`,
      byFilter('cancel', 'pending'),
      inProgram('pending', total, 'await queue.drain();'),
    ],
    [
      `cancel ${some} by id, command`,
      byIds('cancel', 'pending'),
      eachInProgram('pending', 'remove'),
    ],
    [`retry ${total}, SDK`, change('failed', total, retryAll), retry],
    [
      `retry ${total} that threw after an await, SDK`,
      change('failed', total, retryAll, failAfterAwait),
      retry,
    ],
    [
      `retry ${total}, command`,
      byFilter('retry', 'failed'),
      inProgram('failed', total, 'await queue.retryJobs({ count: 1000 });'),
    ],
    [`retry ${some} by id, command`, byIds('retry', 'failed'), eachInProgram('failed', 'retry')],
    [
      `list the newest ${PAGE} failed tasks after a retry of ${total}, SDK`,
      listAfterRetry(listFailed),
      listInBull,
    ],
    ['the same list while tasks are submitted, SDK', listAfterRetry(listBesideSubmit), listInBull],
    [`purge ${total}, SDK`, change('failed', total, purge), clean],
    [`delete ${total}, SDK`, change('failed', total, deleteAll), clean],
    [
      `delete ${total} that threw after an await, SDK`,
      change('failed', total, deleteAll, failAfterAwait),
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
    [
      `delete ${total}, command`,
      byFilter('delete', 'failed'),
      inProgram('failed', total, "await queue.clean(0, 0, 'failed');"),
    ],
    [
      `update ${total} to run now, command`,
      byFilter('update', 'delayed', '--now'),
      inProgram('delayed', total, 'await queue.promoteJobs({ count: 1000 });'),
    ],
  ];
};
