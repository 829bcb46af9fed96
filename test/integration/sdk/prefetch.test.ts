/**
 * A worker with quick tasks prefetches: it holds further tasks that wait for its slots. These tests
 * have a real leader and real workers, in virtual time.
 */
import { PostponeError } from '../../../src/index.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';

/** The most tasks that a worker with one slot prefetches. */
const MAX_PREFETCHED = 16;

/**
 * Starts a worker with one slot. Each task sleeps for `ms`. With `hold`, its first attempt then
 * postpones its whole queue for a minute.
 */
async function open(t: Test, options: { prefetch?: boolean } = { prefetch: true }) {
  const cluster = await createTestCluster({ handlerWait: 0 });
  t.teardown(() => cluster.close());
  const { client } = cluster;

  const started: string[] = [];
  const work = async (input: unknown, { taskId }: { taskId: string }) => {
    const { ms, hold } = input as { ms: number; hold?: true };
    const isFirst = !started.includes(taskId);
    started.push(taskId);
    await cluster.sleep(ms);
    if (hold && isFirst) throw new PostponeError(60_000, { queue: true });
  };
  const startWorker = () =>
    cluster.startWorker({ handlers: { work }, capacity: { slots: 1 }, ...options });
  const worker = await startWorker();

  /**
   * Submits t0 to t39, which take 2 ms unless `inputs` says otherwise. It returns 7 ms later, when
   * four tasks have started: t0 to t2 have finished, and t3 is running.
   */
  const submitBacklog = async (inputs: Record<number, object> = {}, taskOptions: object = {}) => {
    await client.queues.pause('work');
    for (let n = 0; n < 40; n++)
      await client.submit('work', inputs[n] ?? { ms: 2 }, { id: `t${n}`, ...taskOptions });
    await client.queues.resume('work');
    await cluster.advance(7);
  };

  const countPrefetched = async () => (await client.nodes.get(worker.nodeId)).prefetched ?? 0;
  return { cluster, client, worker, started, startWorker, submitBacklog, countPrefetched };
}

const IDS = Array.from({ length: 40 }, (_, n) => `t${n}`);

t.test(
  'a worker with a quick handler holds 16 tasks, and runs them one by one in order',
  async (t) => {
    const { cluster, worker, started, submitBacklog, countPrefetched } = await open(t);
    await submitBacklog();
    t.same([await countPrefetched(), worker.stats.running, started.length], [MAX_PREFETCHED, 1, 4]);

    await cluster.advance('1s');
    t.same(started, IDS);
  },
);

t.test('a test cluster prefetches only on request', async (t) => {
  const { submitBacklog, countPrefetched } = await open(t, {});
  await submitBacklog();
  t.equal(await countPrefetched(), 0);
});

t.test('a slower handler gets fewer tasks, and a slow one gets none', async (t) => {
  // A worker gets as many tasks as it is expected to start within 50 ms.
  for (const [ms, expected] of [
    [10, 5],
    [50, 1],
    [51, 0],
  ] as const) {
    const { cluster, submitBacklog, countPrefetched } = await open(t);
    await submitBacklog(Object.fromEntries(IDS.map((_, n) => [n, { ms }])));
    await cluster.advance(3 * ms);
    t.equal(await countPrefetched(), expected, `${ms} ms`);
  }
});

t.test(
  'tasks behind a slow one return after 100 ms, and their timeouts have not begun',
  async (t) => {
    const { cluster, client, startWorker, submitBacklog, countPrefetched } = await open(t);
    await submitBacklog({ 3: { ms: 60_000 } }, { timeout: '2m' });
    await cluster.advance(100);
    t.equal(await countPrefetched(), 0);

    await startWorker();
    await cluster.advance('1s');
    t.match(await client.getTask('t4'), {
      state: 'succeeded',
      attempt: 1,
      attempts: [
        { outcome: 'released', startedAt: null, reason: /handed it back/ },
        { outcome: 'succeeded' },
      ],
    });
  },
);

t.test('the wait for a slot does not count towards a timeout', async (t) => {
  const { cluster, client, submitBacklog } = await open(t);
  await submitBacklog({}, { timeout: 10 });
  await cluster.advance('1s');
  t.match(await client.getTask('t30'), { attempts: [{ outcome: 'succeeded' }] });
});

t.test('no task is prefetched past one that is more urgent and needs a free slot', async (t) => {
  const { cluster, client, started, submitBacklog } = await open(t);
  await submitBacklog();

  await client.submit(
    'work',
    { ms: 2 },
    { id: 'urgent', queue: 'other', priority: 1, maxAttempts: 1 },
  );
  await cluster.advance('1s');

  // Only the four started tasks, and those that were already prefetched, go first.
  t.equal(started.indexOf('urgent'), 4 + MAX_PREFETCHED);
});

t.test('a backlog under a concurrency limit is as fast as without prefetching', async (t) => {
  const pending: number[] = [];
  for (const prefetch of [false, true]) {
    const cluster = await createTestCluster({ handlerWait: 0 });
    t.teardown(() => cluster.close());
    const { client } = cluster;
    await client.queues.upsert('limited', { concurrency: 1 });
    for (let n = 0; n < 60; n++) await client.submit(n < 20 ? 'limited' : 'quick', null);

    const handlers = { limited: () => cluster.sleep(5), quick: () => cluster.sleep(2) };
    await cluster.startWorker({ handlers, capacity: { slots: 2 }, prefetch });
    await cluster.advance(52);
    pending.push((await client.queues.get('limited')).counts.pending);
  }

  // In 52 ms, 11 of the 20 limited tasks start, one every 5 ms.
  t.same(pending, [9, 9], 'the tasks that are still pending');
});

t.test('tasks that wait on one node do not cost their queue its share of another', async (t) => {
  const { cluster, client, submitBacklog } = await open(t);
  let running = 0;
  const handlers = {
    work: () => cluster.sleep(2),
    async report() {
      running++;
      await cluster.sleep('1m');
    },
  };

  await submitBacklog();
  for (let n = 0; n < 10; n++) await client.submit('report', null);
  await cluster.startWorker({ handlers, capacity: { slots: 5 }, prefetch: true });
  await cluster.advance(1);

  t.equal(running, 3, 'each queue has three of the six slots');
});

t.test('no prefetched task starts after a pause, a drain or a close', async (t) => {
  type Opened = Awaited<ReturnType<typeof open>>;
  const reasons: Record<string, (opened: Opened) => Promise<unknown>> = {
    'a pause of the queue': ({ client }) => client.queues.pause('work'),
    'a drain': ({ client, worker }) => client.nodes.drain(worker.nodeId),
    'a pause of the worker': ({ worker }) => worker.pause(),
    'a close': async ({ worker }) => void worker.close({ timeout: '1s' }),
  };

  for (const [name, cause] of Object.entries(reasons)) {
    const opened = await open(t);
    await opened.submitBacklog();
    await cause(opened);
    await opened.cluster.advance('1s');

    t.same(opened.started, IDS.slice(0, 4), name);
    t.match(await opened.client.getTask('t3'), { attempts: [{ outcome: 'succeeded' }] });
    t.match(await opened.client.getTask('t4'), { state: 'pending', attempt: 0 });
  }
});

t.test('no prefetched task starts after a pause of its group', async (t) => {
  const { cluster, client, started, submitBacklog, countPrefetched } = await open(t);
  await submitBacklog({}, { group: 'acme' });
  t.equal(await countPrefetched(), MAX_PREFETCHED);

  await client.queues.pauseGroup('work', 'acme');
  await cluster.advance('1s');
  t.same(started, IDS.slice(0, 4));
  t.match(await client.getTask('t4'), { state: 'pending', attempt: 0 });
});

t.test('a cancelled task does not start, and nothing starts after a hold', async (t) => {
  const { cluster, client, started, submitBacklog } = await open(t);
  await submitBacklog({ 6: { ms: 2, hold: true } });

  await client.cancel('t5');
  await cluster.advance('1s');
  t.same(started, ['t0', 't1', 't2', 't3', 't4', 't6']);
  t.match(await client.getTask('t5'), { state: 'cancelled' });
});

interface VideoScenario {
  /** The options of the waiting video. */
  readonly video?: object;
  /** The handlers of the node `other`, whose only slot is busy. */
  readonly otherHandlers?: string[];
  /** Whether the video's queue is paused. */
  readonly isPaused?: boolean;
}

/** Returns how many urgent mails the node `mailer` has prefetched, beside one waiting video. */
async function prefetchBesideVideo(t: Test, scenario: VideoScenario) {
  const { video = {}, otherHandlers = ['video', 'mail'], isPaused = false } = scenario;
  const cluster = await createTestCluster({ handlerWait: 0 });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const capacity = { slots: 1, memoryMiB: 1000 };
  const slow = Object.fromEntries(otherHandlers.map((name) => [name, () => cluster.sleep('1h')]));
  await cluster.startWorker({ nodeId: 'other', handlers: slow, capacity });
  await client.submit(otherHandlers[0] as string, null);
  await cluster.advance(1);

  if (isPaused) await client.queues.pause('video');
  await client.submit('video', null, video);
  for (let n = 0; n < 40; n++) await client.submit('mail', null, { priority: 10 });

  const handlers = { mail: () => cluster.sleep(2) };
  await cluster.startWorker({ nodeId: 'mailer', handlers, capacity, prefetch: true });
  await cluster.advance(7);
  return (await client.nodes.get('mailer')).prefetched ?? 0;
}

const onNode = (id: string) => ({
  constraints: [{ label: 'node.id', operator: 'in', values: [id] }],
});

t.test('no task is prefetched while a less urgent one could take one of its nodes', async (t) => {
  const videos = [{}, { queue: 'mail' }, { queue: 'mail', group: 'g' }, onNode('other')];
  for (const video of videos)
    t.equal(await prefetchBesideVideo(t, { video }), 0, JSON.stringify(video));
});

t.test('less urgent work that cannot take such a node leaves prefetching on', async (t) => {
  const cases: Record<string, VideoScenario> = {
    'a paused queue': { isPaused: true },
    'no worker has the handler': { video: { queue: 'mail' }, otherHandlers: ['mail'] },
    'no node is large enough': { video: { resources: { memoryMiB: 2000 } } },
    'its node cannot run mails': { otherHandlers: ['video'] },
    'it is pinned to such a node': { video: onNode('other'), otherHandlers: ['video'] },
  };

  for (const [name, scenario] of Object.entries(cases))
    t.equal(await prefetchBesideVideo(t, scenario), MAX_PREFETCHED, name);
});

t.test('prefetching pauses for 100 ms after a task has overtaken the backlog', async (t) => {
  const { cluster, client, started, countPrefetched } = await open(t);
  await Promise.all(Array.from({ length: 200 }, () => client.submit('work', { ms: 2 })));
  await cluster.advance(7);

  await client.submit('work', { ms: 2 }, { id: 'overtaker', queue: 'other' });
  while (!started.includes('overtaker')) await cluster.advance(1);
  await cluster.advance(50);
  t.equal(await countPrefetched(), 0);

  await cluster.advance(55);
  t.equal(await countPrefetched(), MAX_PREFETCHED);
});

t.test('backlogs in several queues or groups do not pause their own prefetching', async (t) => {
  for (const field of ['queue', 'group']) {
    const { cluster, client, countPrefetched } = await open(t);
    for (const name of ['a', 'b', 'c']) {
      await Promise.all(
        Array.from({ length: 60 }, () => client.submit('work', { ms: 2 }, { [field]: name })),
      );
      await cluster.advance(1);
    }

    for (let n = 0; n < 5; n++) {
      await cluster.advance(40);
      t.equal(await countPrefetched(), MAX_PREFETCHED, field);
    }
  }
});

t.test('a cancel of pending tasks includes the prefetched ones that match', async (t) => {
  // Each filter comes with the number of tasks that will have started in the end.
  const filters = [
    [{ state: 'pending' }, 4],
    [{ state: 'backlog' }, 4],
    [{ state: 'delayed' }, 40],
    [{ state: 'pending', queue: 'other' }, 40],
  ] as const;

  for (const [filter, expected] of filters) {
    const { cluster, client, started, submitBacklog } = await open(t);
    await submitBacklog();
    const { changed } = await client.cancelTasks(filter);
    await cluster.advance('1s');

    t.same([started.length, changed], [expected, 40 - expected], JSON.stringify(filter));
    t.match(await client.getTask('t3'), { state: 'succeeded' });
    t.match(await client.getTask('t4'), { state: expected === 4 ? 'cancelled' : 'succeeded' });
  }
});

t.test('a task that arrived later does not overtake those that are handed back', async (t) => {
  // Task t3 ends around the 100 ms after which the worker hands back its prefetched tasks.
  for (let ms = 90; ms <= 102; ms += 3) {
    const { cluster, started, submitBacklog } = await open(t);
    await submitBacklog({ 3: { ms } });
    await cluster.advance('1s');
    t.same(started, IDS, `behind a task of ${ms} ms`);
  }
});

t.test('a node gets nothing while a task waits for what a running task holds there', async (t) => {
  const cluster = await createTestCluster({ handlerWait: 0 });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const resources = { memoryMiB: 100 };
  for (let n = 0; n < 3; n++) await client.submit('large', null, { resources });
  for (let n = 0; n < 40; n++) await client.submit('quick', null);

  const { nodeId } = await cluster.startWorker({
    handlers: { large: () => cluster.sleep(50), quick: () => cluster.sleep(2) },
    capacity: { slots: 2, ...resources },
    prefetch: true,
  });
  await cluster.advance(7);

  const node = await client.nodes.get(nodeId);
  t.same([node.used.slots, node.prefetched ?? 0], [2, 0]);
});
