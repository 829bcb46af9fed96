/** Submits, in bulk and one at a time. */
import assert from 'node:assert/strict';
import type { Queue } from '../bull.ts';
import type { Group } from '../group.ts';
import {
  asProgram,
  bullmq,
  inAsync,
  inParallel,
  type Measure,
  order,
  orderLines,
  times,
  type Yardstick,
} from '../rows.ts';
import { Site } from '../site.ts';

const addFile = (path: string): string => `
const lines = readFileSync(${JSON.stringify(path)}, 'utf8').trimEnd().split('\\n');
for (let from = 0; from < lines.length; from += 1000) {
  const tasks = lines.slice(from, from + 1000).map((line) => JSON.parse(line));
  const jobs = await queue.addBulk(tasks.map(({ name, input }) => ({ name, data: input })));
  print(jobs.map(({ id }) => id));
}`;

const toRequest = (name: string, at: number): object => ({
  run: { type: 'handler', name, input: order(at) },
});

/** Times only the second call, whose ids are all known. */
const again =
  (submit: () => Promise<unknown>): Measure =>
  async (time) => {
    await submit();
    await time(submit);
  };

export const submit: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const [many, known, some, few] = [scaled(100_000), scaled(20_000), scaled(5000), scaled(500)];
  site.writeFile('tasks.ndjson', orderLines('big', many));

  // Each round has a new cluster, because a cluster with a larger backlog would be slower.
  const inNewCluster =
    (submitAll: (fresh: Site) => Promise<unknown>): Measure =>
    async (time) => {
      const fresh = await Site.start(site.root, site.addresses.length);
      await fresh.fill('warm', 10_000);
      await time(() => submitAll(fresh));
      assert.equal((await fresh.client.queues.get('big')).counts.pending, many);
      await fresh.close();
    };
  const postBatches = (fresh: Site): Promise<void> =>
    inParallel(many / 1000, 1, (page) =>
      fresh.http(
        '/v1/tasks/batch',
        times(1000, (at) => toRequest('big', page * 1000 + at)),
      ),
    );
  const inPython = `client.submit_many({"name": "big", "input": order(at)} for at in range(${many}))`;

  const inNewQueue = (addAll: (queue: Queue) => Promise<unknown>): Yardstick =>
    bullmq(async (time) => {
      const queue = bull.queue();
      await time(() => addAll(queue));
      await queue.obliterate({ count: 10_000 });
    });
  const addBulk = inNewQueue((queue) => bull.fill(queue, many));
  const addFromFile = asProgram(
    inNewQueue(({ name }) => runBullProgram(name, addFile(site.path('tasks.ndjson')))),
  );
  const add = (count: number, callers: number): Yardstick =>
    bullmq(() => {
      const queue = bull.queue();
      return inParallel(count, callers, (at) => queue.add('x', order(at)));
    });
  const [addAlone, addTogether] = [add(few, 1), add(some, some)];
  const submitOne = 'client.submit("x", order(at))';

  return [
    [`${many} tasks, submitMany`, inNewCluster((fresh) => fresh.fill('big', many)), addBulk],
    [
      `${many} tasks, quorate submit --file`,
      inNewCluster((fresh) => fresh.cli(['submit', '--file', site.path('tasks.ndjson')])),
      addFromFile,
    ],
    [`${many} tasks, Python submit_many`, inNewCluster((fresh) => fresh.python(inPython)), addBulk],
    [`${many} tasks, HTTP batches`, inNewCluster(postBatches), addBulk],
    [
      `${known} known ids again, submitMany`,
      again(() => site.fill('known', known, (at) => ({ id: `order-${at}` }))),
      bullmq(
        again(() => bull.fill(bull.queue('known'), known, (at) => ({ jobId: `order-${at}` }))),
      ),
    ],
    [
      `${few} in turn, SDK`,
      () => inParallel(few, 1, (at) => site.client.submit('x', order(at))),
      addAlone,
    ],
    [
      `${few} in turn, HTTP`,
      () => inParallel(few, 1, (at) => site.http('/v1/tasks', toRequest('x', at))),
      addAlone,
    ],
    [
      `${few} in turn, Python`,
      () => site.python(`for at in range(${few}): ${submitOne}`),
      addAlone,
    ],
    [
      `${few} in turn, async Python`,
      () => site.python(inAsync(`for at in range(${few}): await ${submitOne}`)),
      addAlone,
    ],
    [
      `${some} at once, SDK`,
      () => Promise.all(times(some, (at) => site.client.submit('x', order(at)))),
      addTogether,
    ],
    [
      `${some} at once, async Python`,
      () => site.python(inAsync(`await asyncio.gather(*(${submitOne} for at in range(${some})))`)),
      addTogether,
    ],
    [
      `${some} from 16 threads, Python`,
      () =>
        site.python(`list(ThreadPoolExecutor(16).map(lambda at: ${submitOne}, range(${some})))`),
      add(some, 16),
    ],
  ];
};
