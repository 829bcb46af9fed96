/** Background jobs of a web application, with default options wherever a user would keep them. */
import { Mutex } from 'async-mutex';
import { z } from 'zod';
import { range, type Scenario } from './scenario.ts';

export const scenarios: Scenario[] = [
  {
    name: '200 mails of 50 ms, through a deploy',
    max: { longestSeconds: 2 },
    async run({ cluster, client, effect, effects, startWorkers, deploy, finish }) {
      const handlers = {
        async mail(to: number) {
          effect(`mail ${to}`);
          await cluster.sleep(50);
        },
      };

      await startWorkers(2, { handlers });
      await Promise.all(range(200).map((to) => client.submit('mail', to)));
      await cluster.advance(120);

      await deploy({ handlers });
      await finish('1m');
      return { unsent: 200 - new Set(effects).size };
    },
  },
  {
    name: 'exports of half an hour with a checkpoint, through four deploys',
    max: { longestSeconds: 2100 },
    async run({ sdk, cluster, client, effect, effects, startWorkers, deploy, finish }) {
      const handlers = sdk.defineHandlers({
        async exportShop(shop: number, { getCheckpoint, setCheckpoint, signal }) {
          for (let page = (await getCheckpoint<number>('page')) ?? 0; page < 30; page++) {
            await cluster.sleep('1m');
            signal.throwIfAborted();
            effect(`shop ${shop}, page ${page}`);
            await setCheckpoint('page', page + 1);
          }
        },
      });

      await startWorkers(1, { handlers });
      await Promise.all(range(3).map((shop) => client.submit('exportShop', shop)));

      for (const _ of range(4)) {
        await cluster.advance('320s');
        await deploy({ handlers });
      }
      await finish('30m');
      return { missingPages: 90 - new Set(effects).size };
    },
  },
  {
    name: 'videos of half an hour, and one of two workers is cut off',
    max: { repeated: 3, longestSeconds: 2410 },
    async run({ cluster, client, effect, startWorkers }) {
      const encode = async (video: number) => {
        effect(`encode ${video}`);
        await cluster.sleep('30m');
      };

      await startWorkers(2, { handlers: { encode } });
      await Promise.all(range(6).map((video) => client.submit('encode', video)));
      await cluster.advance('10m');

      await cluster.loseWorker();
      await cluster.advance('1h');
    },
  },
  {
    name: 'webhooks, whose receiver answers 429 with Retry-After for 20 s',
    max: { longestSeconds: 35 },
    async run({ sdk, cluster, client, effect, startWorkers }) {
      const recoversAt = cluster.now() + 20_000;
      const deliver = async (event: number) => {
        await cluster.sleep(20);
        if (cluster.now() < recoversAt) throw new sdk.RetryAfterError('429', '30s');
        effect(`event ${event}`);
      };

      await startWorkers(2, { handlers: { deliver } });
      await Promise.all(range(60).map((event) => client.submit('deliver', event)));
      await cluster.advance('10m');
    },
  },
  {
    name: 'a sync postpones its queue at each 429 of an API that allows 25 calls a minute',
    max: { refusedCalls: 20, longestSeconds: 185 },
    async run({ sdk, cluster, client, effect, startWorkers, finish }) {
      const calls: number[] = [];
      let refusedCalls = 0;
      const sync = async (contact: number) => {
        await cluster.sleep(100);
        if (calls.filter((at) => at > cluster.now() - 60_000).length >= 25) {
          refusedCalls++;
          throw new sdk.PostponeError('1m', { queue: true });
        }
        calls.push(cluster.now());
        effect(`contact ${contact}`);
      };

      await startWorkers(1, { handlers: { sync } });
      await Promise.all(range(100).map((contact) => client.submit('sync', contact)));
      await finish('10m');
      return { refusedCalls };
    },
  },
  {
    name: 'an import of 100 rows, of which zod refuses every tenth',
    max: { failed: 10, longestSeconds: 10 },
    async run({ cluster, client, effect, effects, startWorkers, finish }) {
      const Row = z.object({ email: z.email() });
      const importRow = async (row: unknown) => {
        effect(Row.parse(row).email);
        await cluster.sleep(20);
      };

      await startWorkers(3, { handlers: { importRow } });
      const rows = range(100).map((n) => ({ email: n % 10 === 0 ? 'n/a' : `${n}@example.com` }));
      await Promise.all(rows.map((row) => client.submit('importRow', row)));
      await finish('2h');
      return { missingRows: 90 - new Set(effects).size };
    },
  },
  {
    name: 'the database is away for two seconds, under ten jobs a second',
    max: { longestSeconds: 10 },
    async run({ cluster, client, effect, startWorkers }) {
      const downAt = cluster.now() + 2000;
      const save = (row: number) => {
        if (cluster.now() >= downAt && cluster.now() < downAt + 2000)
          throw new Error('ECONNREFUSED');
        effect(`row ${row}`);
      };

      await startWorkers(2, { handlers: { save } });
      for (const row of range(60)) {
        await client.submit('save', row);
        await cluster.advance(100);
      }
      await cluster.advance('2h');
    },
  },
  {
    name: 'a password reset behind a backlog of reports',
    max: { resetSeconds: 60, longestSeconds: 600 },
    async run({ cluster, client, startWorkers, finish }) {
      const startedAt = cluster.now();
      let resetSeconds = Number.POSITIVE_INFINITY;
      const handlers = {
        report: () => cluster.sleep('1m'),
        reset() {
          resetSeconds = (cluster.now() - startedAt) / 1000;
        },
      };

      await startWorkers(1, { handlers });
      await Promise.all(range(100).map((n) => client.submit('report', n)));
      await cluster.advance('1s');

      await client.submit('reset', 'ann');
      await finish('1h');
      return { resetSeconds };
    },
  },
  {
    name: 'an hourly schedule that each deploy declares again',
    max: { longestSeconds: 5 },
    async run({ cluster, client, effect, effects, startWorkers, deploy }) {
      const digest = async () => {
        effect(`hour ${new Date(cluster.now()).getUTCHours()}`);
        await cluster.sleep('5s');
      };

      await startWorkers(1, { handlers: { digest } });
      for (const _ of range(4)) {
        await client.schedules.upsert('digest', {
          cron: '30 * * * *',
          task: { name: 'digest', input: {} },
        });
        await cluster.advance('90m');
        await deploy({ handlers: { digest } });
      }
      return { missedRuns: 6 - new Set(effects).size };
    },
  },
  {
    name: 'twenty edits are debounced into one reindex, through a deploy',
    max: { longestSeconds: 5 },
    under: { backlog: 'the deploy would pause the edits for longer than their delay' },
    async run({ cluster, client, effect, effects, startWorkers, deploy, finish }) {
      const handlers = { reindex: (edit: number) => effect(`edit ${edit}`) };

      await startWorkers(1, { handlers });
      for (const edit of range(20)) {
        const unique = { key: 'shop-7', onConflict: 'coalesce' } as const;
        await client.submit('reindex', edit, { unique, delay: '5s' });
        await cluster.advance('1s');
        if (edit === 10) await deploy({ handlers });
      }
      await finish('1m');
      return { wrongRuns: Number(effects.join() !== 'edit 19') };
    },
  },
  {
    name: 'orders wait a day for a signal, through a 429 and a deploy',
    max: { longestSeconds: 86_405 },
    async run({ sdk, cluster, client, effect, effects, startWorkers, deploy, finish }) {
      const refused = new Set<number>();
      const handlers = sdk.defineHandlers({
        async fulfil(order: number, { step, waitForSignal }) {
          await step('charge', () => effect(`charge ${order}`));
          await waitForSignal('packed');
          await step('ship', () => {
            if (refused.has(order)) return effect(`ship ${order}`);
            refused.add(order);
            throw new Error('429');
          });
        },
      });

      await startWorkers(2, { handlers });
      const tasks = await Promise.all(range(20).map((order) => client.submit('fulfil', order)));
      await cluster.advance('1d');

      await deploy({ handlers });
      for (const { id } of tasks) await client.signal(id, 'packed');
      await finish('10m');
      return { missingEffects: 40 - new Set(effects).size };
    },
  },
  {
    name: 'an album waits for 30 thumbnails, which share a mutex and sometimes fail',
    max: { longestSeconds: 10 },
    async run({ sdk, cluster, client, effect, startWorkers, finish }) {
      const mutex = new Mutex();
      let missingFiles = 30;
      const handlers = sdk.defineHandlers({
        thumbnail: (photo: number, { attempt }) =>
          mutex.runExclusive(async () => {
            await cluster.sleep(200);
            if (photo % 7 === 0 && attempt === 1) throw new Error('ECONNRESET');
            effect(`photo ${photo}`);
            return photo;
          }),
        async zip(_: null, { results }) {
          missingFiles -= (await results()).length;
        },
      });

      await startWorkers(1, { handlers });
      const flow = client.workflow('album');
      flow.add('zip', null, { dependsOn: range(30).map((n) => flow.add('thumbnail', n)) });
      await flow.submit();
      await finish('10m');
      return { missingFiles };
    },
  },
];
