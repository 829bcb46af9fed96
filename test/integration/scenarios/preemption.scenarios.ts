/** Long batch jobs and an urgent task on the same worker. */
import { type Application, range, type Scenario } from './scenario.ts';

async function runBatch({ sdk, cluster, client, effect, startWorkers, finish }: Application) {
  const handlers = sdk.defineHandlers({
    async reindex(shop: number, { getCheckpoint, setCheckpoint, signal }) {
      for (let page = (await getCheckpoint<number>('page')) ?? 0; page < 20; page++) {
        for (const _ of range(10)) if (!signal.aborted) await cluster.sleep('3s');
        signal.throwIfAborted();
        effect(`shop ${shop}, page ${page}`);
        await setCheckpoint('page', page + 1);
      }
    },
    resetPassword: () => effect('mail'),
  });

  await startWorkers(1, { handlers, capacity: { slots: 2 } });
  for (const shop of range(2)) await client.submit('reindex', shop, { priority: -10 });
  await cluster.advance('100s');

  const { id } = await client.submit('resetPassword');
  await finish('10m');

  const { submittedAt, finishedAt } = await client.getTask(id);
  return { urgentSeconds: Math.ceil(((finishedAt ?? cluster.now()) - submittedAt) / 1000) };
}

const LOW_PRIORITY = { backlog: 'jobs of a low priority never start beside an endless backlog' };

export const scenarios: Scenario[] = [
  {
    name: 'an urgent task does not disturb batch jobs of ten minutes',
    max: { longestSeconds: 602, urgentSeconds: 502 },
    under: LOW_PRIORITY,
    run: runBatch,
  },
  {
    name: 'an urgent task behind preemptible batch jobs of ten minutes',
    max: { longestSeconds: 615, urgentSeconds: 4 },
    under: LOW_PRIORITY,
    worse: {
      before: { longestSeconds: 600 },
      why: 'the victim repeats the work since its checkpoint',
    },
    async run(app) {
      // A release without the option refuses it.
      await app.client.queues
        .upsert('reindex', { defaults: { preemptible: true } })
        .catch(() => {});
      return runBatch(app);
    },
  },
  {
    name: '100 preemptible jobs of a minute ignore their signal, and urgent tasks keep coming',
    max: { longestSeconds: 610 },
    under: LOW_PRIORITY,
    async run({ cluster, client, effect, startWorkers }) {
      const convert = async (file: number) => {
        await cluster.sleep('1m');
        effect(`file ${file}`);
      };

      await startWorkers(1, { handlers: { convert, resetPassword() {} } });
      const options = { priority: -10, preemptible: true };
      await Promise.all(range(100).map((file) => client.submit('convert', file, options)));

      for (const _ of range(40)) {
        await cluster.advance('14s');
        await client.submit('resetPassword');
      }
      await cluster.advance('20m');
    },
  },
];
