/** Values of Temporal as options, on a test cluster. */
import { Temporal as Polyfill } from 'temporal-polyfill';
import { copyRequest } from '../../../src/client/copy-request.ts';
import {
  batched,
  type HandlerContext,
  type Handlers,
  PostponeError,
  QuorateClient,
  type TasksRejectedError,
} from '../../../src/index.ts';
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';

const NOW = Temporal.ZonedDateTime.from('2030-03-30T12:00[Europe/Berlin]');
const HOUR_MS = 3_600_000;
const duration = (text: string): Temporal.Duration => Temporal.Duration.from(text);
const hasMonths = (option: string) => ({
  code: 'invalidRequest',
  message: new RegExp(`${option}: P1[MY] has months or years, whose length varies. Give days`),
});

async function start(t: Test, handlers: Handlers = {}): Promise<TestCluster> {
  const cluster = await createTestCluster({ handlers, now: NOW, handlerWait: duration('PT1M') });
  t.teardown(() => cluster.close());
  return cluster;
}

t.test('each unit counts, a day has 24 hours, and a fraction is rounded up', async (t) => {
  const texts = ['P1W1D', 'PT1H1M1.001S', 'PT0.000000001S', 'PT0.0015S', 'PT0S', '-PT1S'];
  t.same(copyRequest(texts.map(duration)), ['8d', '3661001ms', '1ms', '2ms', '0', -1000]);
});

t.test("the caller's request stays as it is", async (t) => {
  const request = { labels: { a: 'b' }, backoff: { delay: duration('PT1S') } };

  t.same(copyRequest(request), { labels: { a: 'b' }, backoff: { delay: '1s' } });
  t.ok(request.backoff.delay instanceof Temporal.Duration);
});

t.test('a circular request is still refused as invalid', async (t) => {
  const { client } = await start(t);
  const labels: Record<string, never> = {};
  Object.assign(labels, { self: labels });
  await t.rejects(client.submit('job', null, { labels }), { message: /circular/ });
});

t.test('the options of a task, also when they are changed or used as filters', async (t) => {
  const cluster = await start(t);
  const { client } = cluster;
  const runAt = NOW.add({ days: 1 });
  const { id } = await client.submit('job', null, {
    runAt,
    deadline: runAt.add({ hours: 1 }).toInstant(),
    timeout: duration('PT90S'),
    backoff: { delay: duration('PT2S') },
  });

  // The clocks of Berlin go forward in this night.
  t.match(await client.getTask(id, { wait: duration('PT0S') }), {
    runAt: cluster.now() + 23 * HOUR_MS,
    deadline: cluster.now() + 24 * HOUR_MS,
    timeout: 90_000,
    backoff: { delay: 2000 },
  });
  const updated = await client.updateTask(id, { runAt: NOW.add({ hours: 1 }) });
  t.equal(updated.runAt, cluster.now() + HOUR_MS);

  await client.cancel(id);
  const countSince = async (since: Temporal.ZonedDateTime): Promise<number> =>
    (await client.listTasks({ state: 'cancelled', since })).length;
  t.same([await countSince(NOW.subtract({ hours: 1 })), await countSince(runAt)], [1, 0]);

  await cluster.advance(duration('PT1M'));
  t.match(await client.purgeTasks(duration('PT1H')), { purged: 0 });
  t.match(await client.purgeTasks(duration('PT1S')), { purged: 1 });
});

t.test('the options of queues, schedules and workflows', async (t) => {
  const { client } = await start(t);
  const task = { name: 'job', timeout: duration('PT1H') };

  // A queue may have the name of a field.
  await client.apply({ queues: { input: { rateLimit: { max: 1, per: duration('PT1H') } } } });
  t.match(await client.queues.get('input'), { settings: { rateLimit: { per: HOUR_MS } } });

  const hourly = await client.schedules.upsert('hourly', { every: duration('PT1H'), task });
  t.match(hourly, { every: HOUR_MS, task: { timeout: HOUR_MS } });
  const once = await client.schedules.upsert('once', { at: NOW.add({ hours: 1 }), task });
  t.match(once, { at: NOW.epochMilliseconds + HOUR_MS });

  await client.workflows.submit({ id: 'flow', tasks: [{ id: 'a', ...task }] });
  t.match(await client.getTask('flow:a'), { timeout: HOUR_MS });
});

t.test('workflows are listed by any kind of time', async (t) => {
  const { client } = await start(t);
  await client.workflows.submit({ id: 'flow', tasks: [{ id: 'a', name: 'job' }] });
  await client.cancel('flow');

  const before = NOW.subtract({ hours: 1 });
  for (const time of [before, before.toInstant(), new Date(before.epochMilliseconds)]) {
    t.equal((await client.workflows.list({ since: time })).length, 1);
    t.equal((await client.workflows.list({ until: time })).length, 0);
  }
});

t.test("a value in the user's own text keeps its zone and its precision", async (t) => {
  const { client } = await start(t);
  const instant = NOW.toInstant().add({ nanoseconds: 5 });
  const headers = { at: NOW, exact: instant, period: duration('P1M') };
  const { id } = await client.submit('job', null, { headers, unique: { key: instant } } as object);

  t.match(await client.getTask(id), {
    headers: { at: NOW.toJSON(), exact: instant.toJSON(), period: 'P1M' },
    unique: { key: instant.toJSON() },
  });

  await client.apply({ queues: { labels: { rateLimit: { max: 1, per: duration('PT1H') } } } });
  t.match(await client.queues.get('labels'), { settings: { rateLimit: { per: HOUR_MS } } });
});

t.test('months and years are refused, and the other tasks of the batch are stored', async (t) => {
  const { client } = await start(t);
  const tasks = ['P1M', 'P1D'].map((text) => ({ name: 'job', delay: duration(text) }));
  const error: TasksRejectedError = await client.submitMany(tasks).then(t.fail as never, (e) => e);
  t.match(error.results, [{ error: { detail: hasMonths('delay').message } }, { error: null }]);

  await t.rejects(client.purgeTasks(duration('P1Y')), hasMonths('olderThan'));
  t.throws(
    () => new QuorateClient({ managers: 'localhost:1', requestTimeout: duration('P1M') }),
    hasMonths('requestTimeout'),
  );
  t.throws(() => new PostponeError(duration('P1M')), hasMonths('PostponeError'));
});

t.test('a duration is not taken for a time, or a time for a duration', async (t) => {
  const { client } = await start(t);
  const submit = (options: object) => client.submit('job', null, options);

  await t.rejects(submit({ runAt: duration('P15000D') }), { message: /not a valid time/ });
  await t.rejects(submit({ delay: NOW }), { message: /not a valid duration/ });
  await t.rejects(submit({ runAt: NOW.toPlainDateTime() }), { message: /with its offset/ });
  await t.rejects(submit({ timeout: duration('-PT1S') }), { message: /-1s is out of range/ });
});

t.test('the waits, retries and children of a handler', async (t) => {
  const hours: number[] = [];
  const note = (): void => void hours.push((cluster.now() - NOW.epochMilliseconds) / HOUR_MS);
  const hour = duration('PT1H');
  const cluster: TestCluster = await start(t, {
    child: note,
    async parent(_: null, { sleep, step, waitForSignal, runChildren }: HandlerContext) {
      await sleep('overdue', duration('-PT1H'));
      await sleep('nap', hour);
      await waitForSignal('never', { timeout: hour }).catch(() => {});
      const backoff = { delay: hour, jitter: 0 };
      await step(
        'third time lucky',
        ({ attempt }) => {
          note();
          if (attempt === 1) throw new Error('again');
          if (hours.length === 2) throw new PostponeError(hour);
        },
        { backoff },
      );
      await runChildren('children', [
        { name: 'child', delay: hour },
        { name: 'child', runAt: NOW.add({ hours: 6 }) },
      ]);
    },
  });

  const { id } = await cluster.client.submit('parent');
  await cluster.advance(duration('P1D'));
  t.same(hours.map(Math.round), [2, 3, 4, 5, 6]);
  t.match(await cluster.client.waitFor(id, { timeout: hour }), { state: 'succeeded' });
});

t.test('the options of a worker and of a batch', async (t) => {
  const cluster = await start(t);
  const handlers = { many: batched({ size: 1, wait: duration('PT1S'), run: () => ['done'] }) };
  const worker = await cluster.startWorker({ handlers });
  t.equal(await cluster.client.run('many', 1, { waitTimeout: duration('PT1M') }), 'done');

  const { message } = hasMonths('timeout');
  await t.rejects(worker.close({ timeout: duration('P1M') }), { message });
  await worker.close({ timeout: duration('PT1S') });
});

t.test("a polyfill's values work on a build of Node.js without Temporal", async (t) => {
  const { client } = await start(t);
  const options = {
    runAt: Polyfill.ZonedDateTime.from('2031-01-01T00:00[UTC]'),
    timeout: Polyfill.Duration.from({ hours: 1 }),
  };

  const native = Object.getOwnPropertyDescriptor(globalThis, 'Temporal') ?? {};
  Reflect.deleteProperty(globalThis, 'Temporal');
  t.teardown(() => void Object.defineProperty(globalThis, 'Temporal', native));

  const { id } = await client.submit('job', null, options);
  t.match(await client.getTask(id), { runAt: Date.UTC(2031, 0), timeout: HOUR_MS });
});
