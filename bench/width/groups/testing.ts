/** The test cluster, in which users test their handlers. */
import assert from 'node:assert/strict';
import type { QuorateClient } from '../../../src/index.ts';
import type * as Testing from '../../../src/testing/index.ts';
import { importPackage } from '../../support/package.ts';
import type { Group } from '../group.ts';
import {
  bullmq,
  echo,
  inParallel,
  type Measure,
  repeat,
  type Yardstick,
  yardstick,
} from '../rows.ts';

const ONE_TEST = `
import { createTestCluster } from 'LIB/testing.js';
const cluster = await createTestCluster({ handlers: { x: () => 1 } });
await cluster.client.run('x');
await cluster.close();`;

const handlers = { work: echo };

const runMany = (client: QuorateClient, count: number): Promise<void> =>
  inParallel(count, 1, (at) => client.run('work', at));

async function advanceYear(cluster: Testing.TestCluster): Promise<void> {
  const { id } = await cluster.client.submit('work', 1, { delay: '364d' });
  await cluster.advance('365d');
  assert.equal((await cluster.client.getTask(id)).state, 'succeeded');
}

export const testing: Group = async ({ site, bull, scaled }) => {
  const library = await importPackage(site.root, 'testing');
  const [calls, minutes] = [scaled(500), scaled(720)];
  await site.startWorker(handlers);

  const inTestCluster =
    (use: (cluster: Testing.TestCluster) => Promise<void>): Measure =>
    async (time) => {
      const cluster = await library.createTestCluster({ handlers, now: '2027-01-01T00:00:30Z' });
      await time(() => use(cluster));
      await cluster.close();
    };
  const scheduled = (when: object, duration: string): Measure =>
    inTestCluster(async (cluster) => {
      await cluster.client.schedules.upsert('s', { ...when, task: { name: 'work' } });
      await cluster.advance(duration);
      assert.equal((await cluster.client.listTasks({ limit: 1 })).length, 1);
    });
  const real = (count: number): Yardstick =>
    yardstick('as many real calls', () => runMany(site.client, count));

  const oneTest = async (): Promise<void> => {
    const cluster = await library.createTestCluster({ handlers });
    await runMany(cluster.client, 1);
    await cluster.close();
  };
  const oneTestOfBull = async (): Promise<void> => {
    const queue = bull.queue();
    const worker = bull.worker(queue, async () => 1);
    const events = await bull.events(queue);
    await (await queue.add('x', 1)).waitUntilFinished(events);
    await Promise.all([worker.close(), events.close(), queue.close()]);
  };

  return [
    ['a new process with one test', repeat(3, () => site.node(ONE_TEST)), site.bareNode],
    ['each further test', repeat(20, oneTest), bullmq(repeat(20, oneTestOfBull))],
    [`${calls} calls`, inTestCluster(({ client }) => runMany(client, calls)), real(calls)],
    ['advance a year for one delayed task', inTestCluster(advanceYear), real(1)],
    [
      'advance a week of an hourly schedule',
      scheduled({ cron: '0 * * * *', timeZone: 'Europe/Berlin' }, '7d'),
      real(168),
    ],
    [
      `advance ${minutes} minutes of a schedule`,
      scheduled({ every: '1m' }, `${minutes}m`),
      real(minutes),
    ],
  ];
};
