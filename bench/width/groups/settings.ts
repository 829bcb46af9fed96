/** A cluster with many queues, schedules and nodes. */
import assert from 'node:assert/strict';
import type { Queue } from '../bull.ts';
import type { Group } from '../group.ts';
import {
  asProgram,
  bullmq,
  echo,
  inParallel,
  type Measure,
  repeat,
  times,
  withPrepared,
  type Yardstick,
  yardstick,
} from '../rows.ts';

/** The most queues, and the most schedules, that one manifest may have. */
const MAX_APPLIED = 1000;

const ZONES = ['Europe/Berlin', 'America/New_York', 'Asia/Tokyo', 'UTC'];

/** A daily time that does not come during the measurement. */
const dailyAt = (at: number): { cron: string; timeZone: string } => ({
  cron: `${at % 60} ${(new Date().getUTCHours() + 3) % 24} * * *`,
  timeZone: ZONES[at % ZONES.length] ?? 'UTC',
});

/** A file for `apply`, in which every entry depends on `round`. */
function writeApplication(count: number, round: number): string {
  const task = { name: 'report', input: round };
  return [
    'queues:',
    ...times(count, (at) => `  queue${at}: { concurrency: ${round} }`),
    'schedules:',
    ...times(count, (at) => `  s${at}: ${JSON.stringify({ ...dailyAt(at), task })}`),
  ].join('\n');
}

export const settings: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const { client } = site;
  const [count, nodes, tasks] = [scaled(500), scaled(100), scaled(2000)];
  const applied = Math.min(count, MAX_APPLIED);
  let round = 0;

  async function runTasks(queueAt: (at: number) => string): Promise<void> {
    const ids = await site.fill('echo', tasks, (at) => ({ queue: queueAt(at) }));
    await Promise.all(ids.map((id) => client.waitFor(id)));
  }
  function upsertSchedules(): Promise<void> {
    const task = { name: 'report', input: ++round };
    return inParallel(count, 16, (at) =>
      client.schedules.upsert(`s${at}`, { ...dailyAt(at), task }),
    );
  }
  const apply: Measure = async (time) => {
    site.writeFile('app.yaml', writeApplication(applied, ++round));
    await time(() => site.cli(['apply', 'app.yaml']));
  };
  const shareLimit: Measure = async (time) => {
    await client.queues.upsert('provider', { concurrency: 100 });
    await inParallel(10, 1, (at) => client.queues.upsert(`sharer${at}`, { limitedBy: 'provider' }));
    await time(() => runTasks((at) => `sharer${at % 10}`));
  };
  const ownLimit = yardstick('one limited queue', async (time) => {
    await client.queues.upsert('limited', { concurrency: 100 });
    await time(() => runTasks(() => 'limited'));
  });

  await inParallel(nodes, 10, () => site.startWorker({ echo }));
  await runTasks((at) => `queue${at % count}`);
  await upsertSchedules();

  const upsertInBull = (queue: Queue): Promise<void> =>
    inParallel(count, 16, (at) => {
      const { cron, timeZone } = dailyAt(at);
      return queue.upsertJobScheduler(`s${at}`, { pattern: cron, tz: timeZone });
    });
  const inBull = withPrepared(async () => {
    const [scheduled, queues] = [bull.queue(), times(count, () => bull.queue())];
    await upsertInBull(scheduled);
    await Promise.all(queues.map((queue) => bull.fill(queue, 4)));
    return { scheduled, queues };
  });
  const upsert = bullmq(() => upsertInBull(bull.queue()));
  const allCounts = inBull(({ queues }) =>
    Promise.all(queues.map((queue) => queue.getJobCounts())),
  );

  const inProgram = (code: string): Yardstick =>
    asProgram(inBull(({ scheduled }) => runBullProgram(scheduled.name, code)));
  const upsertInProgram = inProgram(`
    const repeats = ${JSON.stringify(times(applied, dailyAt))};
    await Promise.all(repeats.map(({ cron, timeZone }, at) =>
      queue.upsertJobScheduler('s' + at, { pattern: cron, tz: timeZone })));`);
  const printCounts = asProgram(
    inBull(({ scheduled, queues }) =>
      runBullProgram(
        scheduled.name,
        `const shared = { connection: new Redis(connection) };
         const names = ${JSON.stringify(queues.map(({ name }) => name))};
         print(await Promise.all(names.map((name) => new Queue(name, shared).getJobCounts())));
         shared.connection.disconnect();`,
      ),
    ),
  );

  return [
    [`upsert ${count} schedules, SDK`, upsertSchedules, upsert],
    [
      `list ${count} schedules, SDK`,
      async () => assert.equal((await client.schedules.list()).length, count),
      inBull(({ scheduled }) => scheduled.getJobSchedulers()),
    ],
    [
      `list ${count} schedules, command`,
      () => site.cli(['schedules']),
      inProgram('print(await queue.getJobSchedulers());'),
    ],
    [
      "the dashboard's page of schedules",
      () => site.http('/v1/schedules?limit=100'),
      inBull(({ scheduled }) => scheduled.getJobSchedulers(0, 99)),
    ],
    [`apply ${applied} queues and ${applied} schedules`, apply, upsertInProgram],
    [
      `list ${count} queues, SDK`,
      async () => assert.ok((await client.queues.list()).length >= count),
      allCounts,
    ],
    [
      `/metrics with ${count} queues and ${nodes} nodes`,
      repeat(3, () => site.http('/metrics')),
      inBull(
        ({ queues }) => Promise.all(queues.map((queue) => queue.exportPrometheusMetrics())),
        3,
      ),
    ],
    ["the dashboard's overview", repeat(3, () => site.http('/v1/overview')), allCounts],
    ['quorate status', () => site.cli(['status']), printCounts],
    [
      `quorate nodes, ${nodes}`,
      () => site.cli(['nodes']),
      inProgram('print(await queue.getWorkers());'),
    ],
    [`quorate queues, ${count}`, () => site.cli(['queues']), printCounts],
    [`${tasks} tasks in ten queues that share a limit`, shareLimit, ownLimit],
  ];
};
