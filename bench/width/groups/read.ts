/** Lists, searches, single tasks and events. */
import assert from 'node:assert/strict';
import { must } from '../../../src/model/util/invariant.ts';
import type { Queue } from '../bull.ts';
import type { Group } from '../group.ts';
import {
  asProgram,
  countLines,
  inParallel,
  type Measure,
  type Order,
  repeat,
  times,
  withPrepared,
  type Yardstick,
  yardstick,
} from '../rows.ts';
import type { Site } from '../site.ts';

const FOLLOWERS = 20;

const PRINT_JOBS = `
for (const state of ['completed', 'failed'])
  for (let from = 0, jobs; (jobs = await queue.getJobs([state], from, from + 999)).length; from += 1000)
    print(jobs);`;

const PRINT_FAILURES = `
const jobs = await queue.getJobs(['failed']);
const groups = Map.groupBy(jobs, (job) => job.failedReason.replace(/\\d+/g, ''));
print(Array.from(groups, ([reason, { length }]) => ({ reason, length })));`;

const printEvents = (count: number): string => `
const redis = new Redis(connection);
for (let read = 0, from = '-'; read < ${count}; read += 1000) {
  const page = await redis.xrange('bull:work:events', from, '+', 'COUNT', Math.min(1000, ${count}));
  print(page);
  from = '(' + page.at(-1)[0];
}
redis.disconnect();`;

async function work(input: Order): Promise<{ sent: string }> {
  if (input.order % 10 === 7) throw new Error(`order ${input.order} has no address`);
  return { sent: input.to };
}

async function readJobs(queue: Queue, ...states: string[]): Promise<void> {
  for (const state of states) {
    let from = 0;
    while ((await queue.getJobs([state], from, from + 999)).length > 0) from += 1000;
  }
}

async function readPages(site: Site): Promise<void> {
  let cursor: string | null = '';
  while (cursor !== null) {
    const after: string = cursor === '' ? '' : `&cursor=${encodeURIComponent(cursor)}`;
    ({ cursor } = JSON.parse(await site.http(`/v1/tasks?queue=work&limit=1000${after}`)));
  }
}

async function readEvents(site: Site, count: number): Promise<void> {
  let read = 0;
  for await (const _ of site.client.events({ since: 1 })) if (++read === count) break;
}

/** All readers follow the events while tasks are submitted. */
async function followEvents(site: Site): Promise<void> {
  const [since, lastId] = [Date.now(), site.newName('last')];
  const follow = async (): Promise<void> => {
    for await (const { id } of site.client.events({ since })) if (id === lastId) break;
  };
  const submit = async (): Promise<void> => {
    await inParallel(10, 1, () => site.fill('followed', 50));
    await site.client.submit('followed', null, { id: lastId });
  };
  await Promise.all([...times(FOLLOWERS, follow), submit()]);
}

export const read: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const { client } = site;
  const [total, pending, single] = [scaled(30_000), scaled(10_000), scaled(2000)];

  const ids = await site.fill('work', total, (at) => ({
    maxAttempts: 1,
    labels: { order: `${at}` },
  }));
  await site.drain('work', work);
  const lastPending = must((await site.fill('nobody', pending)).at(-1), 'a task is pending');
  site.writeFile('ids', ids.slice(0, single).join('\n'));

  const inBull = withPrepared(async () => {
    const done = bull.queue('work', { streams: { events: { maxLen: total * 10 } } });
    await bull.fill(done, total);
    await bull.drain(done, ({ data }) => work(data));
    const waiting = bull.queue();
    await bull.fill(waiting, pending);
    return { done, waiting };
  });
  const getJobs = inBull(({ done }) => readJobs(done, 'completed', 'failed'));
  const counts = inBull(({ done }) => done.getJobCounts(), 50);
  const getJob = (callers: number): Yardstick =>
    inBull(({ done }) => inParallel(single, callers, (at) => done.getJob(`${at + 1}`)));
  const getJobAlone = getJob(1);
  const readStream = inBull(() =>
    bull.withRedis(async (redis) => {
      let from = '-';
      for (let count = 0; count < total; count += 1000) {
        const page = await redis.xrange('bull:work:events', from, '+', 'COUNT', 1000);
        from = `(${page.at(-1)?.[0]}`;
      }
    }),
  );
  const inProgram = (code: string): Yardstick =>
    asProgram(inBull(({ done }) => runBullProgram(done.name, code)));
  const [printJobs, printSomeEvents] = [inProgram(PRINT_JOBS), inProgram(printEvents(50))];

  const list =
    (filter: object, count: number): Measure =>
    async () =>
      assert.equal((await client.listTasks(filter)).length, count);
  const printAll =
    (line: string): Measure =>
    async () =>
      assert.ok(countLines(await site.cli(line.split(' '))) >= total);
  const getTask =
    (callers: number): Measure =>
    () =>
      inParallel(single, callers, (at) => client.getTask(must(ids[at], 'each order has an id')));

  return [
    [`list ${total} tasks, SDK`, list({ queue: 'work' }, total), getJobs],
    [`list ${total} tasks, HTTP`, () => readPages(site), getJobs],
    [
      `list ${total} tasks, Python`,
      () => site.python(`assert len(client.list_tasks(queue="work")) == ${total}`),
      getJobs,
    ],
    [
      `list ${total} tasks, quorate tasks --json`,
      printAll('tasks --queue work --limit 0 --json'),
      printJobs,
    ],
    [`list ${total} tasks, quorate tasks`, printAll('tasks --queue work --limit 0'), printJobs],
    [
      `list ${pending} pending tasks, SDK`,
      list({ queue: 'nobody' }, pending),
      inBull(({ waiting }) => readJobs(waiting, 'waiting')),
    ],
    [
      'a page of 50 tasks, HTTP',
      repeat(20, () => site.http('/v1/tasks?queue=work&limit=50')),
      inBull(({ done }) => done.getJobs(['completed'], 0, 49), 20),
    ],
    ["a queue's counts, SDK", repeat(50, () => client.queues.get('work')), counts],
    ["the dashboard's overview", repeat(50, () => site.http('/v1/overview')), counts],
    ["the dashboard's chart", repeat(50, () => site.http('/v1/throughput')), counts],
    ['explain the last pending task, SDK', repeat(20, () => client.explain(lastPending)), counts],
    [`${single} getTask in turn, SDK`, getTask(1), getJobAlone],
    [`${single} getTask from 64 callers, SDK`, getTask(64), getJob(64)],
    [
      `${single} get_task in turn, Python`,
      () => site.python('for id in ids: client.get_task(id)', 'ids = open("ids").read().split()'),
      getJobAlone,
    ],
    ['search a text, SDK', list({ queue: 'work', text: 'user900@' }, 1), getJobs],
    [
      'search a text in any case, SDK',
      list({ queue: 'work', text: 'USER900@', ignoreCase: true }, 1),
      getJobs,
    ],
    [
      'group the failures, SDK',
      async () => assert.equal((await client.getErrorGroups()).groups.length, 1),
      inBull(({ done }) => readJobs(done, 'failed')),
    ],
    ['quorate failures', () => site.cli(['failures']), inProgram(PRINT_FAILURES)],
    [`read ${total} events, SDK`, () => readEvents(site, total), readStream],
    [
      `${FOLLOWERS} readers follow the events of 500 submits, SDK`,
      () => followEvents(site),
      yardstick('500 submits', () => inParallel(10, 1, () => site.fill('followed', 50))),
    ],
    [
      `quorate audit, ${total} lines`,
      printAll(`audit --all --limit ${total}`),
      inProgram(printEvents(total)),
    ],
    ['quorate audit', () => site.cli(['audit']), printSomeEvents],
    ['quorate events', () => site.cli(['events', '--type', 'task.failed']), printSomeEvents],
  ];
};
