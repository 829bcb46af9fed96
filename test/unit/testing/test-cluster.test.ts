/** The test cluster of `quorate-cluster/testing`: its virtual clock, and the faults that it can inject. */
import { readFile } from 'node:fs/promises';
import { type Handlers, QuorateError, WaitTimeoutError } from '../../../src/index.ts';
import { createTestCluster, type TestCluster } from '../../../src/testing/index.ts';
import { VirtualClock } from '../../../src/testing/virtual-clock.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { sdkContract } from '../../support/sdk/contract.ts';

const START = Date.parse('2030-01-01T00:00:00Z');
const DAY_MS = 86_400_000;

async function start(t: Test, handlers: Handlers, handlerWait = '1m'): Promise<TestCluster> {
  const cluster = await createTestCluster({ handlers, now: START, handlerWait });
  t.teardown(() => cluster.close());
  return cluster;
}

t.test('the contract of the SDK holds on a test cluster', async (t) => {
  const cluster = await start(t, {}, '5ms');
  await sdkContract(t, {
    createClient: (options) => cluster.createClient(options),
    startWorker: (options) => cluster.startWorker(options),
    wait: async (promise) => (await Promise.all([promise, cluster.advance('10s')]))[0],
  });
});

t.test(
  'advance runs delays, backoffs and schedules at their times, and waits for real I/O',
  async (t) => {
    const minutes: Record<string, number[]> = { delayed: [], failing: [], cron: [] };
    const cluster: TestCluster = await start(t, {
      async note(kind: string) {
        await readFile(import.meta.filename);
        minutes[kind]?.push((cluster.now() - START) / 60_000);
        if (kind === 'failing') throw new Error('again');
      },
    });

    const { client } = cluster;
    await client.submit('note', 'delayed', { id: 'late', delay: '1d' });
    await client.submit('note', 'failing', { maxAttempts: 4, backoff: { delay: '1m' } });
    await client.schedules.upsert('s', {
      cron: '30 2,14 * * *',
      timeZone: 'Europe/Berlin',
      task: { name: 'note', input: 'cron' },
    });

    await cluster.advance(DAY_MS - 1);
    // The backoff doubles from one minute. 02:30 and 14:30 in Berlin are 01:30 and 13:30 UTC.
    t.same(minutes, { delayed: [], failing: [0, 1, 3, 7], cron: [90, 810] });

    await cluster.advance(1);
    t.match(await client.getTask('late'), { state: 'succeeded', finishedAt: START + DAY_MS });

    await cluster.advance('8d');
    await t.rejects(client.getTask('late'), { code: 'taskNotFound' }, 'retention works, too');
  },
);

t.test("a task with BullMQ's jobId is told our name", async (t) => {
  const { client } = await start(t, {});
  await t.rejects(client.submit('echo', 1, { jobId: 'a' } as never), /jobId: .*did you mean id/);
});

t.test('the waitTimeout of run ends the wait, and the task continues', async (t) => {
  const cluster = await start(t, { echo: (input) => input });
  const { client } = cluster;
  const outcomes = Promise.all([
    client.run('echo', 1, { id: 'late', delay: '2h', waitTimeout: '1h' }).catch((error) => error),
    client.run('echo', 2, { delay: '2h', waitTimeout: '3h' }),
  ]);

  await cluster.advance('4h');
  const [error, value] = await outcomes;
  t.ok(error instanceof WaitTimeoutError && error instanceof QuorateError);
  t.match(error, { code: 'waitTimeout', taskId: 'late', task: { state: 'pending' } });
  t.equal(value, 2);
  t.match(await client.getTask('late'), { state: 'succeeded' });

  await t.rejects(
    client.run('echo', 3, { id: 'never', waitTimeout: 'soon' }),
    /waitTimeout: expected/,
  );
  await t.rejects(client.getTask('never'), { code: 'taskNotFound' });
});

t.test('the waitTimeout of run does not begin again when the task is replaced', async (t) => {
  const cluster = await start(t, { echo: (input) => input });
  const options = { delay: '50m', unique: { key: 'k', onConflict: 'coalesce' } } as const;
  const outcome = cluster.client
    .run('echo', 1, { ...options, waitTimeout: '1h' })
    .catch((error) => error);

  await cluster.advance('40m');
  await cluster.client.submit('echo', 2, { ...options, id: 'newer' });
  await cluster.advance('2h');
  t.match(await outcome, { code: 'waitTimeout', taskId: 'newer' });
});

t.test('callers that wait do not make advance stop at each of their polls', async (t) => {
  const cluster = await start(t, { echo: (input) => input });
  const { client } = cluster;
  const clockMoves = t.capture(VirtualClock.prototype, 'move', VirtualClock.prototype.move);
  const { id } = await client.submit('echo', 1, { delay: '3h' });
  const outcomes = Promise.all([
    client.run('echo', 2, { delay: '2h' }),
    client.waitFor(id, { timeout: '179m' }).catch(({ code }) => code),
    client.waitFor(id, { timeout: '181m' }),
    client.events({ since: 0, types: ['task.succeeded'] }).next(),
  ]);

  await cluster.advance('4h');
  t.match(await outcomes, [
    2,
    'waitTimeout',
    { finishedAt: START + 3 * 3_600_000 },
    { value: { at: START + 2 * 3_600_000 } },
  ]);
  // Stopping at each poll would take 540 moves in three hours.
  t.ok(clockMoves.calls.length < 200, `${clockMoves.calls.length} steps; a poll takes 20 s`);
});

t.test('handlers can take virtual time, under the limits of their queue', async (t) => {
  const cluster: TestCluster = await start(t, { work: () => cluster.sleep('1h') });
  await cluster.client.queues.upsert('work', { concurrency: 2 });
  for (let count = 0; count < 5; count++) await cluster.client.submit('work', null);

  await cluster.advance('90m');
  t.match((await cluster.client.cluster.get()).tasks, { succeeded: 2, running: 2, pending: 1 });
});

t.test("the cluster reports its manager's clock", async (t) => {
  const cluster = await start(t, {});
  const before = await cluster.client.cluster.get();

  await cluster.advance('1m');

  const after = await cluster.client.cluster.get();
  t.equal(Math.round((Number(after.serverTime) - Number(before.serverTime)) / 1000), 60);
});

t.test('a worker that is lost after the side effect makes the handler run again', async (t) => {
  const epochs: number[] = [];
  const cluster = await start(t, { charge: (_, { epoch }) => epochs.push(epoch) });
  const values: unknown[] = [];
  cluster.workers[0]?.on('succeeded', ({ value }) => values.push(value));

  cluster.loseWorkerAfter('charge');
  // The handler returns how often it has run.
  t.equal(await cluster.client.run('charge', null, { id: 'a' }), 2);
  await cluster.advance(0);
  t.match((await cluster.client.getTask('a')).attempts, [
    { outcome: 'lost' },
    { outcome: 'succeeded' },
  ]);
  t.same(values, [2], 'the lost attempt has no event');

  for (let count = 0; count < 3; count++) cluster.loseWorkerAfter('charge');
  await cluster.client.submit('charge', null, { id: 'b' });
  await cluster.advance('1h');
  t.match(await cluster.client.getTask('b'), { state: 'succeeded', attempt: 4 });
});

t.test('a worker can be lost in the middle of a handler', async (t) => {
  const aborted: boolean[] = [];
  const cluster: TestCluster = await start(t, {
    async work(_, { attempt, signal }) {
      if (attempt === 1) await cluster.loseWorker();
      aborted.push(signal.aborted);
    },
  });

  await cluster.client.run('work', null);
  t.same(aborted, [true, false]);
});

t.test('close reports a fault that never happened', async (t) => {
  const cluster = await createTestCluster();
  cluster.loseWorkerAfter('typo');
  await t.rejects(cluster.close(), /'typo'.*no effect/);
});

t.test('a run resolves beside one that waits for the clock', async (t) => {
  const cluster = await start(t, { double: (n: number) => 2 * n });
  const late = cluster.client.run('double', 4, { delay: '5s' });
  t.equal(await cluster.client.run('double', 1), 2);

  await cluster.advance('6s');
  t.equal(await late, 8);
});

t.test('await using closes a client, a worker and a cluster', async (t) => {
  const cluster = await start(t, {});
  const client = cluster.createClient();
  {
    await using _client = client;
    await using _worker = await cluster.startWorker({ handlers: { job: () => 1 } });
    t.equal(await client.run('job'), 1);
  }
  await t.rejects(client.submit('job'), { code: 'shuttingDown' });
  const { id } = await cluster.client.submit('job');
  await cluster.advance('1s');
  t.equal((await cluster.client.getTask(id)).state, 'pending');

  {
    await using _cluster = cluster;
  }
  await t.rejects(cluster.advance(0), { code: 'shuttingDown' });
});
