/** Handlers with steps, beside limiters, HTTP clients and services that fail or hang. */
import pLimit from 'p-limit';
import { range, type Scenario } from './scenario.ts';

const hang = (signal: AbortSignal): Promise<never> =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));

export const scenarios: Scenario[] = [
  ...Object.entries({ '1s': 3, '1m': 62, '2m': 121 }).map(
    ([delay, longestSeconds]): Scenario => ({
      name: `steps of 20 tasks share a limiter, and two get a 429 for ${delay}`,
      max: { longestSeconds },
      ...(delay === '1m' && {
        worse: { before: { longestSeconds: 61 }, why: 'a backoff of a minute keeps its limiter' },
      }),
      async run({ sdk, cluster, client, effect, startWorkers }) {
        const limit = pLimit(2);
        let requests = 0;
        const handlers = sdk.defineHandlers({
          sync: (id: number, { step }) =>
            limit(() =>
              step('call', async () => {
                await cluster.sleep(100);
                if (++requests <= 2) throw new sdk.RetryAfterError('429', delay);
                effect(`sync ${id}`);
              }),
            ),
        });

        await startWorkers(1, { handlers });
        await Promise.all(range(20).map((id) => client.submit('sync', id)));
        await cluster.advance('5m');
      },
    }),
  ),
  {
    name: 'steps of 50 tasks meet an outage of two seconds, beside 50 mails of a second',
    max: { longestSeconds: 8 },
    worse: {
      before: { longestSeconds: 5 },
      why: 'steps that retry in place keep their slots',
    },
    async run({ sdk, cluster, client, startWorkers }) {
      const endsAt = cluster.now() + 2000;
      const handlers = sdk.defineHandlers({
        sync: (_: number, { step }) =>
          step('call', () => cluster.now() >= endsAt || Promise.reject(new Error('503'))),
        mail: () => cluster.sleep('1s'),
      });

      await startWorkers(1, { handlers });
      for (const name of ['sync', 'mail'])
        await Promise.all(range(50).map((id) => client.submit(name, id, { id: `${name}-${id}` })));
      await cluster.advance('1m');
    },
  },
  {
    name: 'steps inside a catch that alerts, through a short backoff, a sleep and a long backoff',
    max: { longestSeconds: 183, falseAlerts: 1 },
    worse: {
      before: { falseAlerts: 0 },
      why: 'the long backoff throws a SuspendedError, which releases locks',
    },
    async run({ sdk, client, startWorkers, finish }) {
      let falseAlerts = 0;
      const handlers = sdk.defineHandlers({
        async order(_: null, { step, sleep }) {
          const call = (delay: string) =>
            step(
              delay,
              ({ attempt }) => attempt > 1 || Promise.reject(new sdk.RetryAfterError('429', delay)),
            );
          try {
            await call('1s');
            await sleep('pause', '1m');
            await call('1m');
            await call('61s');
          } catch (error) {
            falseAlerts++;
            throw error;
          }
        },
      });

      await startWorkers(1, { handlers });
      await client.submit('order', null);
      await finish('5m');
      return { falseAlerts };
    },
  },
  {
    name: 'steps bill twelve periods, and the bank hangs in every third',
    max: { longestSeconds: 7500 },
    worse: { before: { longestSeconds: 4983 }, why: 'the task no longer fails in period 9' },
    async run({ sdk, client, effect, effects, startWorkers, finish }) {
      const hangs = new Set([2, 5, 8, 11]);
      const handlers = sdk.defineHandlers({
        async bill(_: null, { step, sleep }) {
          for (const period of range(12)) {
            await step(`charge ${period}`, ({ signal }) =>
              hangs.delete(period) ? hang(signal) : effect(`charge ${period}`),
            );
            await sleep(`wait ${period}`, '10m');
          }
        },
      });

      await startWorkers(1, { handlers });
      await client.submit('bill', null, { timeout: '1m' });
      await finish('130m');
      return { unbilled: 12 - effects.length };
    },
  },
  {
    name: 'steps return a Response that nothing reads, and the results of allSettled',
    max: {},
    async run({ sdk, cluster, client, startWorkers }) {
      const handlers = sdk.defineHandlers({
        notify: (_: null, { step }) => step('post', () => new Response('sent')),
        fanOut: (_: null, { step }) =>
          step('all', () => Promise.allSettled([Promise.reject(new Error('503'))])),
      });

      await startWorkers(1, { handlers });
      for (const name of Object.keys(handlers)) await client.submit(name, null);
      await cluster.advance('1m');
    },
  },
];
