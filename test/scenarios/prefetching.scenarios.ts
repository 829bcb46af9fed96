/**
 * Backlogs of quick tasks, for which workers prefetch. No handler can block the event loop in virtual
 * time, so ../e2e/tasks/prefetch.test.ts plays that case with real processes.
 */
import { type Application, range, type Scenario } from './scenario.js';

const ONE_SLOT = { capacity: { slots: 1 } };

async function getSeconds({ client, cluster }: Application, id: string): Promise<number> {
  const { submittedAt, finishedAt } = await client.getTask(id);
  return Math.ceil(((finishedAt ?? cluster.now()) - submittedAt) / 1000);
}

/** The mail server hangs for a minute on mail 50. Returns the longest time of the other mails. */
async function sendMails(app: Application) {
  const { cluster, client, effect } = app;
  const ids = (await Promise.all(range(200).map((n) => client.submit('mail', n)))).map(
    ({ id }) => id,
  );
  const mail = async (n: unknown) => {
    effect(`mail ${n}`);
    await cluster.sleep(n === 50 ? '1m' : 2);
  };
  await app.startWorkers(2, { ...ONE_SLOT, handlers: { mail } });
  await app.finish('2m');
  const others = await Promise.all(ids.toSpliced(50, 1).map((id) => getSeconds(app, id)));
  return { othersSeconds: Math.max(...others) };
}

export const scenarios: Scenario[] = [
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
    // hour. So three days are not enough for the mails. 0.6.0 has the same figures.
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
