/**
 * Backlogs of quick tasks, for which workers prefetch. No handler can block the event loop in virtual
 * time, so ../../e2e/tasks/prefetch.test.ts plays that case with real processes.
 */
import { type Application, range, type Scenario } from './scenario.ts';

const ONE_SLOT = { capacity: { slots: 1 } };

async function getSeconds({ client, cluster }: Application, id: string): Promise<number> {
  const { submittedAt, finishedAt } = await client.getTask(id);
  return Math.ceil(((finishedAt ?? cluster.now()) - submittedAt) / 1000);
}

/** The mail server hangs for a minute on mail 50. Returns the longest time of the other mails. */
async function sendMails(app: Application) {
  const { cluster, client, effect } = app;
  const tasks = await Promise.all(range(200).map((n) => client.submit('mail', n)));
  const ids = tasks.map(({ id }) => id);

  const mail = async (n: unknown) => {
    effect(`mail ${n}`);
    await cluster.sleep(n === 50 ? '1m' : 2);
  };

  await app.startWorkers(2, { ...ONE_SLOT, handlers: { mail } });
  await app.finish('2m');

  const others = await Promise.all(ids.toSpliced(50, 1).map((id) => getSeconds(app, id)));
  return { othersSeconds: Math.max(...others) };
}

type TaskOptions = { priority?: number; queue?: string; group?: string };

const LINKS = range(20);
const HAS_OWN_LOAD = 'it measures milliseconds beside a backlog of its own';
const WITHOUT_LOADS = { oneSlot: HAS_OWN_LOAD, backlog: HAS_OWN_LOAD, rateLimit: HAS_OWN_LOAD };

const awaitRuns = (options: TaskOptions) => async (app: Application) => {
  for (const _ of LINKS) await app.client.run('link', null, options);
};

const submitChain =
  (options: TaskOptions, delay = 0) =>
  async (app: Application) => {
    const flow = app.client.workflow('chain');
    let last = flow.add('link', null, { ...options, delay });
    for (const _ of LINKS.slice(1))
      last = flow.add('link', null, { ...options, dependsOn: [last] });
    await flow.submit();
  };

/** Returns how long a chain of 20 tasks of 3 ms takes on the only slot, beside a backlog of mails. */
async function timeChain(
  app: Application,
  start: (app: Application) => Promise<void>,
  isFirst = false,
) {
  const { cluster, client } = app;
  const startedAt: number[] = [];
  const handlers = {
    mail: () => cluster.sleep(3),
    async link() {
      startedAt.push(cluster.now());
      await cluster.sleep(3);
    },
  };

  if (isFirst) await start(app);
  await Promise.all(range(400).map((n) => client.submit('mail', n)));
  await app.startWorkers(1, { ...ONE_SLOT, handlers });
  if (!isFirst) await cluster.advance(30);

  const submittedAt = cluster.now();
  const chain = isFirst ? null : start(app);
  await app.finish('5s');
  await chain;
  return { chainMs: (startedAt.at(-1) as number) + 3 - submittedAt };
}

/** Each bound is twice the time without prefetching, plus 100 ms. */
const CHAINS: [
  name: string,
  start: (app: Application) => Promise<void>,
  maxMs: number,
  isFirst?: true,
][] = [
  ['a workflow of 20 urgent tasks in a row', submitChain({ priority: 10 }), 220],
  ['a workflow of 20 tasks in a row in another queue', submitChain({}), 340],
  [
    'an older workflow of 20 tasks in a row in the same queue',
    submitChain({ queue: 'mail' }, 30),
    280,
    true,
  ],
  ['a caller who awaits 20 urgent tasks', awaitRuns({ priority: 10 }), 340],
  ['a caller who awaits 20 tasks in another queue', awaitRuns({}), 340],
  ['a caller who awaits 20 tasks in another group', awaitRuns({ queue: 'mail', group: 'g' }), 340],
];

export const scenarios: Scenario[] = [
  ...CHAINS.map(
    ([name, start, chainMs, isFirst]): Scenario => ({
      name: `${name} meets a backlog of quick mails`,
      max: { chainMs, longestSeconds: 2 },
      under: WITHOUT_LOADS,
      run: (app) => timeChain(app, start, isFirst),
    }),
  ),
  {
    name: 'a pipeline with each of its six stages on another node meets a backlog of quick mails',
    max: { chainMs: 260, longestSeconds: 2 },
    under: WITHOUT_LOADS,
    async run(app) {
      const { cluster, client } = app;
      await Promise.all(range(900).map((n) => client.submit('mail', n)));
      const work = () => cluster.sleep(3);

      for (const n of range(6)) {
        await app.startWorkers(1, { ...ONE_SLOT, handlers: { mail: work, [`stage${n}`]: work } });
        await cluster.advance(1);
      }
      await cluster.advance(30);

      const startedAt = cluster.now();
      const pipeline = (async () => {
        for (const n of LINKS) await client.run(`stage${n % 6}`, null);
        return cluster.now();
      })();
      await app.finish('5s');
      return { chainMs: (await pipeline) - startedAt };
    },
  },
  {
    name: 'payments with one attempt run between quick mails that could crash the worker',
    // A crash loses the payment's result only if a mail starts before that result is stored.
    max: { longestSeconds: 1 },
    async run(app) {
      const { cluster, client } = app;
      for (const n of range(60))
        await client.submit('work', n, { id: `t${n}`, ...(n % 20 === 10 && { maxAttempts: 1 }) });

      let exposedPayments = 0;
      const handlers = {
        async work(n: unknown) {
          await cluster.sleep(2);
          if ((n as number) % 20 !== 10) return;
          // Whatever waits on the node now will start as soon as this handler returns.
          const { nodeId } = await client.getTask(`t${n}`);
          if (((await client.nodes.get(nodeId as string)).prefetched ?? 0) > 0) exposedPayments++;
        },
      };

      await app.startWorkers(1, { ...ONE_SLOT, handlers });
      await app.finish('1m');
      return { exposedPayments };
    },
  },
  {
    name: 'a queue is emptied without a pause while its quick mails are prefetched',
    max: { longestSeconds: 1 },
    under: WITHOUT_LOADS,
    async run(app) {
      const { cluster, client, effect, effects } = app;
      await Promise.all(range(100).map((n) => client.submit('mail', n)));
      const mail = async (n: unknown) => {
        effect(`mail ${n}`);
        await cluster.sleep(2);
      };

      await app.startWorkers(1, { ...ONE_SLOT, handlers: { mail } });
      await cluster.advance(7);

      await client.cancelTasks({ queue: 'mail', state: 'pending' });
      const before = effects.length;
      await app.finish('1m');
      return { startedAfterCancel: effects.length - before };
    },
  },
  {
    name: 'one of 200 quick mails waits for a minute, on two workers with one slot',
    max: { othersSeconds: 1, longestSeconds: 61 },
    run: sendMails,
  },
  {
    name: 'an urgent payment with one attempt arrives behind 1,000 quick mails',
    max: { urgentSeconds: 1, longestSeconds: 3 },
    // EXCUSE(unfinished-mails)
    // On the only slot, each mail takes turns with a task of the backlog, and those tasks grow to an
    // hour. So three days are not enough for the mails.
    under: { backlog: { max: { urgentSeconds: 1, unfinished: 865, longestSeconds: 262_203 } } },
    async run(app) {
      const { cluster, client } = app;
      await Promise.all(range(1000).map((n) => client.submit('mail', n)));
      const handlers = { mail: () => cluster.sleep(2), pay() {} };
      await app.startWorkers(1, { ...ONE_SLOT, handlers });
      await cluster.advance(100);

      const { id } = await client.submit('pay', null, { priority: 10, maxAttempts: 1 });
      await app.finish('1m');
      return { urgentSeconds: await getSeconds(app, id) };
    },
  },
  {
    name: 'a worker crashes during quick mails, of which half have only one attempt',
    // The mail that was running is lost, and fails or runs again.
    max: { failed: 1, repeated: 1, longestSeconds: 1 },
    async run(app) {
      const { cluster, client, effect } = app;
      for (const n of range(100))
        await client.submit('mail', n, n % 20 < 10 ? {} : { maxAttempts: 1 });

      const handlers = {
        async mail(n: unknown) {
          effect(`mail ${n}`);
          await cluster.sleep(2);
        },
      };

      await app.startWorkers(1, { ...ONE_SLOT, handlers });
      await cluster.advance(9);

      await app.crash({ ...ONE_SLOT, handlers });
      await app.finish('1m');
    },
  },
];
