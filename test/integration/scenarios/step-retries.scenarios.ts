/** What a `catch` sees while its step is retried, and who waits for the slot that the step keeps. */
import pLimit from 'p-limit';
import { type Application, range, type Scenario } from './scenario.ts';

const WHY = 'a step keeps its slot for a minute of backoffs, so that no catch sees a suspension';

/** Orders whose `catch` marks them as failed. Returns how many it has marked in ten minutes. */
async function placeOrders(
  { sdk, client, startWorkers, finish }: Application,
  count: number,
  charge: (id: number, attempt: number) => unknown,
  options: (id: number) => object = () => ({}),
): Promise<number> {
  let marked = 0;
  const handlers = sdk.defineHandlers({
    async order(id: number, { step }) {
      try {
        await step('charge', ({ attempt }) => charge(id, attempt));
      } catch (error) {
        marked++;
        throw error;
      }
    },
  });

  await startWorkers(1, { handlers });
  await Promise.all(
    range(count).map((id) => client.submit('order', id, { id: `order-${id}`, ...options(id) })),
  );
  await finish('10m');
  return marked;
}

const unavailable = (): Promise<never> => Promise.reject(new Error('503'));

/** 200 tasks call a service that is down. Then comes a healthy task for their queue, and one for another. */
const meetOutage =
  ({ maxAttempts = 3, retryAfter = '', concurrency = 0, hasGroups = false }) =>
  async ({ sdk, cluster, client, startWorkers, finish }: Application) => {
    const call = () =>
      retryAfter ? Promise.reject(new sdk.RetryAfterError('429', retryAfter)) : unavailable();
    const waits: Record<string, number> = {};
    const record = (figure: string, submittedAt: number): void => {
      waits[figure] = Math.ceil((cluster.now() - submittedAt) / 1000);
    };
    const handlers = sdk.defineHandlers({
      // The outage ends when both healthy tasks have run, so that the scenario stays short.
      sync: async (isDown: boolean, { step, submittedAt }) =>
        isDown
          ? step('call', () => Object.keys(waits).length === 2 || call()).catch(() => {})
          : record('sameQueueSeconds', submittedAt),
      mail: (_: null, { submittedAt }) => record('otherQueueSeconds', submittedAt),
    });

    if (concurrency > 0)
      await client.queues.update(
        'sync',
        hasGroups ? { perGroup: { concurrency } } : { concurrency },
      );
    await startWorkers(1, { handlers });
    const options = { maxAttempts, ...(hasGroups && { group: 'down' }) };
    await Promise.all(
      range(200).map((n) => client.submit('sync', true, { id: `sync-${n}`, ...options })),
    );
    await cluster.advance(100);

    await client.submit('sync', false);
    await client.submit('mail', null);
    await finish('30m');
    return waits;
  };

export const scenarios: Scenario[] = [
  {
    name: 'step retries: 50 orders each get one 503, inside a catch',
    max: { longestSeconds: 5 },
    worse: { before: { longestSeconds: 1 }, why: WHY },
    run: async (app) => ({
      marked: await placeOrders(app, 50, (_, attempt) => attempt > 1 || unavailable()),
    }),
  },
  {
    name: 'step retries: 20 orders with a timeout of 5s need 4s for each of five tries',
    max: { longestSeconds: 70 },
    worse: { before: { longestSeconds: 44 }, why: WHY },
    async run(app) {
      const charge = (_: number, attempt: number) =>
        app.cluster.sleep('4s').then(() => attempt === 5 || unavailable());
      return {
        marked: await placeOrders(app, 20, charge, () => ({ timeout: '5s', maxAttempts: 5 })),
      };
    },
  },
  {
    name: 'step retries: 300 orders each get one 503 from an API that allows five calls a second',
    max: { longestSeconds: 120 },
    under: { rateLimit: 'it has its own' },
    async run(app) {
      await app.client.queues.update('order', { rateLimit: { max: 5, per: '1s' } });
      const calls: number[] = [];
      let refused = 0;

      const marked = await placeOrders(app, 300, (_, attempt) => {
        calls.push(app.cluster.now());
        const isRefused = app.cluster.now() - (calls.at(-6) ?? 0) < 1000;
        refused += Number(isRefused);
        return (attempt > 1 && !isRefused) || unavailable();
      });
      return { marked, refused };
    },
  },
  {
    name: 'step retries: one of two tenants gets a 429 that holds its group for 30s',
    max: { longestSeconds: 31 },
    async run(app) {
      let [heldAt, refused] = [0, 0];
      const charge = async (id: number, attempt: number) => {
        const heldMs = app.cluster.now() - heldAt;
        if (id % 2 === 0 && heldMs > 0 && heldMs < 30_000) refused++;
        if (attempt > 1) return;
        if (id !== 4) return unavailable();
        heldAt = app.cluster.now();
        throw new app.sdk.RetryAfterError('429', '30s', { group: true });
      };

      const marked = await placeOrders(app, 20, charge, (id) => ({ group: `tenant-${id % 2}` }));
      return { marked, refused };
    },
  },
  {
    name: 'step retries: an outage of 200 tasks',
    max: { longestSeconds: 60, sameQueueSeconds: 60, otherQueueSeconds: 3 },
    worse: { before: { longestSeconds: 1, sameQueueSeconds: 0, otherQueueSeconds: 0 }, why: WHY },
    run: meetOutage({}),
  },
  {
    name: 'step retries: an outage of 200 tasks with ten tries',
    max: { longestSeconds: 680, sameQueueSeconds: 620, otherQueueSeconds: 31 },
    worse: { before: { longestSeconds: 1, sameQueueSeconds: 0, otherQueueSeconds: 0 }, why: WHY },
    run: meetOutage({ maxAttempts: 10 }),
  },
  {
    name: 'step retries: an outage of 200 tasks with 429s of 30s',
    max: { longestSeconds: 1200, sameQueueSeconds: 1200, otherQueueSeconds: 60 },
    worse: { before: { longestSeconds: 30, sameQueueSeconds: 0, otherQueueSeconds: 0 }, why: WHY },
    run: meetOutage({ retryAfter: '30s' }),
  },
  {
    name: 'step retries: an outage of 200 tasks whose queue has a concurrency of 8',
    max: { longestSeconds: 75, sameQueueSeconds: 75 },
    worse: { before: { longestSeconds: 1, sameQueueSeconds: 0 }, why: WHY },
    run: meetOutage({ concurrency: 8 }),
  },
  {
    name: 'step retries: an outage of 200 tasks whose group has a concurrency of 2',
    max: { longestSeconds: 1 },
    run: meetOutage({ concurrency: 2, hasGroups: true }),
  },
  ...['around', 'inside'].map(
    (place): Scenario => ({
      name: `step retries: 20 tasks with a timeout of 10s get a 429 for 30s, with a limiter ${place} the step`,
      max: { longestSeconds: place === 'around' ? 300 : 60 },
      worse: { before: { longestSeconds: 30 }, why: WHY },
      async run({ sdk, client, startWorkers, finish }) {
        const limit = pLimit(2);
        const call = (attempt: number) =>
          attempt > 1 || Promise.reject(new sdk.RetryAfterError('429', '30s'));
        const handlers = sdk.defineHandlers({
          sync: (_: number, { step }) =>
            place === 'around'
              ? limit(() => step('call', ({ attempt }) => call(attempt)))
              : step('call', ({ attempt }) => limit(() => call(attempt))),
        });

        await startWorkers(1, { handlers });
        await Promise.all(range(20).map((id) => client.submit('sync', id, { timeout: '10s' })));
        await finish('30m');
      },
    }),
  ),
  ...[false, true].map(
    (hasGroups): Scenario => ({
      name: `step retries: a tenth of 500 webhooks are dead, with ten tries${hasGroups ? ' and a group for each receiver' : ''}`,
      max: hasGroups
        ? { failed: 50, longestSeconds: 990, healthySeconds: 12 }
        : { failed: 50, longestSeconds: 385, healthySeconds: 163 },
      worse: {
        before: hasGroups ? { longestSeconds: 412 } : { longestSeconds: 261, healthySeconds: 18 },
        why: WHY,
      },
      async run({ sdk, cluster, client, startWorkers, finish }) {
        const startedAt = cluster.now();
        let healthySeconds = 0;
        const handlers = sdk.defineHandlers({
          deliver: (receiver: number, { step }) =>
            step('post', async () => {
              if (receiver === 0) await unavailable();
              await cluster.sleep(200);
              healthySeconds = Math.ceil((cluster.now() - startedAt) / 1000);
            }),
        });

        if (hasGroups) await client.queues.update('deliver', { perGroup: { concurrency: 2 } });
        await startWorkers(1, { handlers });
        await Promise.all(
          range(500).map((n) =>
            client.submit('deliver', n % 10, {
              id: `hook-${n}`,
              maxAttempts: 10,
              ...(hasGroups && { group: `receiver-${n % 10}` }),
            }),
          ),
        );
        await finish('30m');
        return { healthySeconds };
      },
    }),
  ),
];
