/**
 * pg-boss with group concurrency, from insert to stored completion. Driven over IPC by bench/queues.ts.
 * Tuned for throughput: a table of its own, bulk inserts, batches, burst mode, NOTIFY and the shortest polling interval.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { PgBoss } from 'pg-boss';
import { input, serve } from './remote.mjs';

let boss = null;

serve(async ({ port, tag, workers, slots, tasks, callers, batch, groups, groupConcurrency }) => {
  if (boss === null) {
    boss = new PgBoss({ host: '127.0.0.1', port, user: 'postgres', database: 'postgres', max: 20, useListenNotify: true });
    boss.on('error', (error) => console.error(error));
    await boss.start();
  }

  await boss.createQueue(tag, { partition: true, notify: true });
  const polling = { pollingIntervalSeconds: 0.5, notifyPollingIntervalSeconds: 0.5, burstWhenBatchFull: true };
  let handled = 0;
  await boss.work(tag, { ...polling, localConcurrency: workers, batchSize: slots, groupConcurrency }, async (jobs) => {
    handled += jobs.length;
  });

  const job = (n) => ({ data: input(`${tag}-${n}`), group: { id: `g${n % groups}` } });
  const started = performance.now();
  let next = 0;
  await Promise.all(
    Array.from({ length: callers }, async () => {
      while (next < tasks) await boss.insert(tag, Array.from({ length: Math.min(batch, tasks - next) }, () => job(next++)));
    }),
  );

  const countCompleted = async () =>
    (await boss.getDb().executeSql("SELECT count(*)::int AS n FROM pgboss.job WHERE name = $1 AND state = 'completed' AND group_id IS NOT NULL", [tag])).rows[0].n;
  while (handled < tasks || (await countCompleted()) < tasks) await sleep(10);
  const seconds = (performance.now() - started) / 1000;

  await boss.offWork(tag, { wait: true });
  await boss.deleteQueue(tag);
  return { tasks, seconds };
});
