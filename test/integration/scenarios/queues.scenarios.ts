/** Rate limits, single attempts, the order of a group, and unique keys. */
import { type Application, range, type Scenario } from './scenario.ts';

/** Counts the sorted `times` that exceed a rate limit of `max` in any `perMs`. */
const countExcess = (times: number[], max: number, perMs: number): number =>
  times.slice(max).filter((at, index) => at - (times[index] as number) < perMs).length;

async function crawl({ cluster, client, startWorkers, finish }: Application, burst?: number) {
  const times: number[] = [];
  await client.queues.upsert('crawl', {
    rateLimit: { max: 12, per: '1h', ...(burst && { burst }) },
  });
  await startWorkers(1, { handlers: { crawl: () => void times.push(cluster.now()) } });
  await Promise.all(range(20).map((page) => client.submit('crawl', page)));
  await finish('100m');

  return {
    overQuota: countExcess(times, 12, 3_600_000),
    withinAMinute: countExcess(times, 1, 60_000),
  };
}

async function sendNewsletter(
  { cluster, client, startWorkers, finish }: Application,
  burst?: number,
) {
  await client.queues.upsert('mail', {
    rateLimit: { max: 300, per: '1h', ...(burst && { burst }) },
  });
  await startWorkers(1, { handlers: { mail() {} } });
  await Promise.all(range(300).map((to) => client.submit('mail', to)));
  await cluster.advance('2m');

  const { id } = await client.submit('mail', 'ann', { priority: 1000 });
  await finish('1h');

  const { submittedAt, finishedAt } = await client.getTask(id);
  return { urgentSeconds: Math.ceil(((finishedAt ?? cluster.now()) - submittedAt) / 1000) };
}

const HAS_LIMIT = { rateLimit: 'it has a rate limit of its own' };

/** One task throws. Another takes ten minutes, and meets a deploy and then the loss of its worker. */
async function interrupt(
  { cluster, client, effect, startWorkers, deploy }: Application,
  options: object,
) {
  const handlers = {
    async index(isBad: boolean) {
      effect(`index ${isBad}`);
      if (isBad) throw new Error('no such product');
      await cluster.sleep('10m');
    },
  };

  await startWorkers(1, { handlers });
  for (const isBad of [true, false]) await client.submit('index', isBad, options);
  await cluster.advance('1m');

  await deploy({ handlers });
  await cluster.advance('1m');

  await cluster.loseWorker(cluster.workers.at(-1));
  await cluster.advance('15m');
}

export const scenarios: Scenario[] = [
  {
    name: 'five login codes an hour for each user, who asks again after 30 s',
    max: { longestSeconds: 1 },
    async run({ cluster, client, effect, startWorkers }) {
      await client.queues.upsert('code', { perGroup: { rateLimit: { max: 5, per: '1h' } } });
      await startWorkers(1, { handlers: { code: (n: number) => effect(`code ${n}`) } });
      for (const n of range(2)) {
        await client.submit('code', n, { group: 'ann' });
        await cluster.advance('30s');
      }
      await cluster.advance('15m');
    },
  },
  {
    name: 'ten starts a day, and a report that needs three retries',
    max: { longestSeconds: 20 },
    under: HAS_LIMIT,
    async run({ cluster, client, startWorkers }) {
      let calls = 0;
      const report = async () => {
        await cluster.sleep('1s');
        if (++calls < 4) throw new Error('503');
      };

      await client.queues.upsert('report', { rateLimit: { max: 10, per: '1d' } });
      await startWorkers(1, { handlers: { report } });
      await client.submit('report', null, { maxAttempts: 5 });
      await cluster.advance('8h');
    },
  },
  {
    name: 'a crawler of twelve pages an hour',
    max: { withinAMinute: 18, longestSeconds: 3640 },
    worse: { before: { withinAMinute: 0 }, why: 'even pacing over an hour now needs burst: 1' },
    under: HAS_LIMIT,
    run: (app) => crawl(app),
  },
  {
    name: 'a crawler of twelve pages an hour, with burst: 1',
    max: { longestSeconds: 5705 },
    under: HAS_LIMIT,
    run: (app) => crawl(app, 1),
  },
  {
    name: 'an urgent mail behind a newsletter, with 300 mails an hour',
    max: { urgentSeconds: 3540, longestSeconds: 3540 },
    under: HAS_LIMIT,
    run: (app) => sendNewsletter(app),
  },
  {
    name: 'an urgent mail behind a newsletter, with 300 mails an hour and burst: 1',
    max: { urgentSeconds: 12, longestSeconds: 3605 },
    under: HAS_LIMIT,
    run: (app) => sendNewsletter(app, 1),
  },
  {
    name: 'one attempt and three lost ones, through an error, a deploy and a loss',
    max: { failed: 1, repeated: 2, longestSeconds: 750 },
    worse: {
      before: { repeated: 0, longestSeconds: 75 },
      why: 'the interrupted task runs again, as it asks, and used to fail',
    },
    run: (app) => interrupt(app, { maxAttempts: 1, maxLostAttempts: 3 }),
  },
  {
    name: 'one attempt alone, through an error, a deploy and a loss',
    max: { failed: 2, longestSeconds: 80 },
    run: (app) => interrupt(app, { maxAttempts: 1 }),
  },
  {
    name: 'one attempt from the queue, through an error, a deploy and a loss',
    max: { failed: 2, longestSeconds: 80 },
    async run(app) {
      await app.client.queues.upsert('index', { defaults: { maxAttempts: 1 } });
      await interrupt(app, { maxLostAttempts: 3 });
    },
  },
  {
    name: 'eight events of an account are not awaited, and pass a middleware with a lookup',
    max: { longestSeconds: 1 },
    async run({ cluster, effect, effects, startWorkers, finish }) {
      let lookups = 0;
      const client = cluster.createClient({
        middleware: [
          async (task, next) => {
            if (lookups++ % 3 === 0) await cluster.client.queues.get('book');
            return next(task);
          },
        ],
      });

      await client.queues.upsert('book', { ordered: true });
      await startWorkers(1, { handlers: { book: (n: number) => effect(String(n)) } });
      await Promise.all(range(8).map((n) => client.submit('book', n, { group: 'account' })));
      await finish('1s');
      return { outOfOrder: range(8).filter((n) => effects[n] !== String(n)).length };
    },
  },
  {
    name: 'daily invoices with unique keys are deleted and submitted again, and one had failed',
    max: { longestSeconds: 1 },
    async run({ client, effect, effects, startWorkers, finish }) {
      let hasAddress = false;
      const invoice = (to: string) => {
        if (to === 'bob' && !hasAddress) throw new Error('no address');
        effect(to);
      };
      const submit = (key: string) =>
        client.submit('invoice', key, { unique: { key, ttl: '1d', onConflict: 'ignore' } });

      await startWorkers(1, { handlers: { invoice } });
      const first = await Promise.all(['ann', 'bob'].map(submit));
      await finish('1m');

      for (const { id } of first) await client.deleteTask(id);
      hasAddress = true;
      await Promise.all(['ann', 'bob', 'eve'].map(submit));
      await finish('1m');
      return { unsent: 3 - new Set(effects).size };
    },
  },
];
