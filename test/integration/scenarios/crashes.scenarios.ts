/** A worker whose process dies of something other than its jobs, and is started again. */
import { type Application, range, type Scenario } from './scenario.ts';

async function crashDuringReports(
  { cluster, client, startWorkers, crash, finish }: Application,
  crashes: number,
) {
  const handlers = { report: () => cluster.sleep('20s'), mail() {} };
  await startWorkers(1, { handlers });
  await Promise.all(range(60).map((n) => client.submit('report', n)));

  for (const _ of range(crashes)) {
    await cluster.advance('10s');
    await crash({ handlers });
  }

  await cluster.advance('1s');
  const { id } = await client.submit('mail', null, { priority: 1000 });
  await finish('10m');

  const { submittedAt, finishedAt } = await client.getTask(id);
  return { urgentSeconds: Math.ceil(((finishedAt ?? cluster.now()) - submittedAt) / 1000) };
}

export const scenarios: Scenario[] = [
  {
    name: 'a handler with one attempt closes its own worker, to recycle it',
    max: { longestSeconds: 1 },
    async run(app) {
      const { cluster, client, effect } = app;
      const handlers = {
        async recycle() {
          effect('recycle');
          const [first] = cluster.workers;
          void first?.close({ timeout: '60s' });
          await cluster.sleep('1s');
        },
      };

      await client.submit('recycle', null, { maxAttempts: 1 });
      await app.startWorkers(2, { handlers });
      await app.finish('2m');
    },
  },
  {
    name: 'one crash during 60 reports of 20 s, and then an urgent mail',
    max: { urgentSeconds: 20, longestSeconds: 131 },
    under: {
      oneSlot: { max: { urgentSeconds: 20 } },
      backlog: { max: { urgentSeconds: 20 } },
      rateLimit: { max: { urgentSeconds: 20 } },
    },
    run: (app) => crashDuringReports(app, 1),
  },
  {
    name: 'two crashes in a row during those reports, and then an urgent mail',
    max: { urgentSeconds: 200, longestSeconds: 321 },
    worse: {
      before: { urgentSeconds: 179, longestSeconds: 300 },
      why: 'an innocent report that used to fail as poisonous now takes its turn',
    },
    run: (app) => crashDuringReports(app, 2),
  },
];
