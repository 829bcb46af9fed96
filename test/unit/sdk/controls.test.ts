/** What an application controls at run time: its worker, delays, groups, debounces and cancels. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Handlers, PostponeError, RetryAfterError } from '../../../src/index.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const START = Date.parse('2030-01-01T00:00:00Z');

/**
 * Starts a worker with `handlers` and the handler `note`, which logs its input and the second of
 * its start, such as `a@30`, and then runs for `taskDuration`.
 */
async function start(t: Test, handlers: Handlers = {}, { slots = 10, taskDuration = '0' } = {}) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());

  const log: string[] = [];
  const note = (name: string): number => log.push(`${name}@${(cluster.now() - START) / 1000}`);
  const worker = await cluster.startWorker({
    capacity: { slots },
    handlers: {
      ...handlers,
      async note(name: string) {
        note(name);
        if (taskDuration !== '0') await cluster.sleep(taskDuration);
      },
    },
  });
  return { cluster, client: cluster.client, worker, log, note };
}

t.test(
  'a pause and a change of slots stop no task, and survive the loss of the node',
  async (t) => {
    const { cluster, client, worker, log } = await start(t, {}, { slots: 1, taskDuration: '10s' });
    for (const name of 'abcdefg') await client.submit('note', name);
    await cluster.advance('1s');

    await worker.pause();
    await cluster.advance('19s');
    t.match(await client.queues.get('note'), { counts: { succeeded: 1, pending: 6 } });

    await cluster.loseWorker();
    await cluster.advance('10s');
    t.match(await client.nodes.get(worker.nodeId), { state: 'ready', paused: true });

    await Promise.all([worker.setSlots(3), worker.resume()]);
    await cluster.advance('1s');
    await worker.setSlots(1);
    await cluster.advance('1m');

    // Three tasks start with the resume at 30 s. The rest share the one slot that remains.
    t.same(log, ['a@0', 'b@30', 'c@30', 'd@30', 'e@40', 'f@50', 'g@60']);
    t.same([worker.slots, worker.isPaused], [1, false]);
  },
);

t.test('a worker refuses an invalid number of slots', async (t) => {
  const { worker } = await start(t);
  for (const slots of [0, 1.5, 1e6, '2'])
    await t.rejects(worker.setSlots(slots as number), { code: 'invalidRequest' });
});

t.test('pausing a closed worker does not throw', async (t) => {
  const { cluster, worker } = await start(t);
  await cluster.close();
  await t.resolves(worker.pause());
});

t.test(
  'a failure that names its delay uses an attempt, and a fraction is rounded up',
  async (t) => {
    const delays = ['1m', 0.4, '1h'];
    const { cluster, client, log, note } = await start(t, {
      busy(_, { attempt }) {
        note(String(attempt));
        throw new RetryAfterError('too many requests', delays[attempt - 1] as string);
      },
    });

    const { id } = await client.submit('busy', null, { backoff: { delay: '1s' } });
    await cluster.advance('2h');

    t.same(log, ['1@0', '2@60', '3@60.001']);
    t.match(await client.getTask(id), { state: 'failed', result: { error: /too many requests/ } });
  },
);

t.test('a backoff with fractions still starts attempts at whole milliseconds', async (t) => {
  const { cluster, client } = await start(t, {
    fails() {
      throw new Error('again');
    },
  });
  const backoff = { delay: 1000 / 3, jitter: 1 / 3 };
  const { id } = await client.submit('fails', null, { maxAttempts: 4, backoff });
  await cluster.advance('2h');

  const { attempts } = await client.getTask(id);
  t.same(
    attempts.map(({ assignedAt }) => Number.isInteger(assignedAt)),
    [true, true, true, true],
  );
});

for (const group of ['', 'ann'])
  t.test(`postponed tasks go behind the one that they wait for (group '${group}')`, async (t) => {
    const { cluster, client, worker, log, note } = await start(
      t,
      {
        work(name: string) {
          note(name);
          // The bound makes a wrong order fail the test, and not hang it.
          if (name !== 'c' && !log.includes('c@0') && log.length < 9) throw new PostponeError(0);
        },
      },
      { slots: 1 },
    );

    await worker.pause();
    for (const name of 'abc') await client.submit('work', name, { group });
    await worker.resume();
    await cluster.advance(0);

    t.same(log, ['a@0', 'b@0', 'c@0', 'a@0', 'b@0']);
  });

t.test('a progress outside 0 to 1 is kept unchanged as data', async (t) => {
  const values = [0, 1, 50, -1, Number.NaN];
  const { cluster, client } = await start(t, {
    async count(index: number, { progress }) {
      progress(values[index] as number);
      await cluster.sleep('1m');
    },
  });

  for (const index of values.keys()) await client.submit('count', index);
  await cluster.advance('1s');

  const tasks = await client.listTasks({ state: 'running', order: 'oldest' });
  const none = { fraction: null, message: null };
  t.same(
    tasks.map(({ progress }) => progress),
    [
      { ...none, fraction: 0 },
      { ...none, fraction: 1 },
      { ...none, data: 50 },
      { ...none, data: -1 },
      none,
    ],
  );
});

t.test('a postponed group waits alone and in order, until its time or a resume', async (t) => {
  // Each of these tasks throws once. `x1` has no group, so it postpones only itself.
  const errors = new Map<string, Error>([
    ['a1', new PostponeError('1m', { group: true })],
    ['b1', new RetryAfterError('limited', '1h', { group: true })],
    ['x1', new PostponeError('5s', { group: true })],
  ]);
  const { cluster, client, log, note } = await start(
    t,
    {
      call(name: string) {
        note(name);
        const error = errors.get(name);
        if (errors.delete(name)) throw error;
      },
    },
    { slots: 1 },
  );

  const submit = (id: string, group: string, { maxAttempts = 3 } = {}) =>
    client.submit('call', id, { id, group, maxAttempts }).then(() => cluster.advance(0));

  await submit('a1', 'a');
  await submit('b1', 'b', { maxAttempts: 1 });
  await submit('x1', '');
  await cluster.advance('1s');
  for (const [id, group] of Object.entries({ a2: 'a', b2: 'b', c1: 'c', x2: '' }))
    await submit(id, group);

  t.match(await client.explain('b2'), { summary: /postponed its group b until 2030-01-01 01:00/ });
  t.match(await client.queues.get('call'), {
    // a1, a2 and b2 wait for their groups, and x1 for its own delay.
    pendingReasons: { limit: 3, backoff: 1 },
    bottleneck: {
      detail: /^group "a" is postponed by a handler for another 59 s \(one of several/,
    },
  });

  await cluster.advance('119s');
  await client.queues.resume('call');
  await cluster.advance(0);
  t.same(log, ['a1@0', 'b1@0', 'x1@0', 'c1@1', 'x2@1', 'x1@5', 'a1@60', 'a2@60', 'b2@120']);
  t.equal((await client.queues.get('call')).groups, 0);
});

t.test('a group can have limits of its own, which are changed one by one', async (t) => {
  const { cluster, client, log } = await start(t, {}, { taskDuration: '10s' });
  const rateLimit = { max: 1, per: '1h' };
  // Two groups are named after properties that every object inherits.
  await client.queues.upsert('note', {
    perGroup: { concurrency: 1 },
    groupLimits: { constructor: { concurrency: 3 }, slow: { rateLimit } },
  });

  const groups = ['constructor', 'slow', 'toString'];
  for (const group of [...groups, ...groups, ...groups])
    await client.submit('note', group[0], { group });
  await cluster.advance('30s');
  t.same(log.splice(0).sort(), ['c@0', 'c@0', 'c@0', 's@0', 't@0', 't@10', 't@20']);

  const [waiting] = await client.listTasks({ state: 'unfinished' });
  t.match(await client.explain(waiting?.id as string), { summary: /groupLimits of queue note/ });

  // Without limits of its own, the group `slow` falls back to `perGroup`.
  const { settings } = await client.queues.update('note', { groupLimits: { slow: null } });
  t.same(Object.entries(settings.groupLimits), [
    ['constructor', { concurrency: 3, rateLimit: null }],
  ]);
  await cluster.advance('30s');
  t.same(log, ['s@30', 's@40']);

  // The settings that were read can be written back unchanged.
  const repeated = await client.queues.upsert('note', settings);
  t.equal(JSON.stringify(repeated.settings), JSON.stringify(settings));

  // Together with `constructor`, these are one too many.
  const groupLimits = Object.fromEntries(
    Array.from({ length: 256 }, (_, n) => [`g${n}`, { concurrency: 1 }]),
  );
  await t.rejects(client.queues.update('note', { groupLimits }), {
    code: 'invalidRequest',
    message: /more than 256 entries/,
  });
});

for (const onConflict of ['coalesce', 'replace'] as const)
  t.test(`a debounce with ${onConflict} waits no longer than maxWait`, async (t) => {
    const { cluster, client, log } = await start(t);
    const options = { delay: '10s', unique: { key: 'k', onConflict, maxWait: '25s' } };
    const submit = (n: number) => client.submit('note', `${n}`, { id: `t${n}`, ...options });

    for (let n = 0; n < 9; n++) {
      await submit(n);
      await cluster.advance('7s');
    }
    await cluster.advance('1m');

    // Submits come every 7 s, so a delay of 10 s never runs out. maxWait ends the bursts that began
    // at 0 s and 28 s. The last submit, at 56 s, waits for its whole delay.
    t.same(log, ['3@25', '7@53', '8@66']);
    t.match(await submit(3), { existing: true }, 'a repeat matches, although its delay was cut');

    const task = { run: { type: 'handler', name: 'note' }, ...options } as const;
    const problem = { code: 'invalidRequest', message: /maxWait: only a single task/ };
    await t.rejects(client.submit({ ...task, id: 'a', array: { from: 0, to: 1 } }), problem);
    await t.rejects(client.workflows.submit({ id: 'w', tasks: [{ ...task, id: 'a' }] }), problem);
  });

t.test('a key finds its newest task, also after that has finished', async (t) => {
  const { cluster, client } = await start(t, {}, { taskDuration: '10s' });
  const find = async (queue = 'note') => (await client.getTaskByKey(queue, 'k'))?.id ?? null;

  const found = [await find()];
  for (const id of ['a', 'b', 'c']) {
    await client.submit('note', id, { id, unique: { key: 'k', onConflict: 'coalesce' } });
    await cluster.advance('1s');
    found.push(await find());
  }

  await cluster.advance('1m');
  t.same([...found, await find(), await find('other')], [null, 'a', 'b', 'c', 'c', null]);
  await t.rejects(client.getTaskByKey('note', undefined as never), { code: 'invalidRequest' });
});

t.test('a cancel by filter ends what matches, and lets no task of it start', async (t) => {
  const { cluster, client, log } = await start(t, {}, { taskDuration: '10s' });
  await client.queues.upsert('note', { ordered: true });
  for (let n = 0; n < 70; n++) await client.submit('note', `a${n}`, { group: 'a' });
  await client.submit('note', 'b', { group: 'b' });
  await cluster.advance('15s');

  // An empty filter, an undefined field and a limit are all refused.
  for (const filter of [
    {},
    { queue: 'note', group: undefined as never },
    { queue: 'note', limit: 1 },
  ])
    await t.rejects(client.cancelTasks(filter), { code: 'invalidRequest' });

  await client.submit('note', 'c', { group: 'c', delay: '1s' });
  const result = await client.cancelTasks({ queue: 'note', group: 'a' }, { reason: 'gone' });
  // Of the 70 tasks, only a0 has finished.
  t.same(result, { total: 69, changed: 69, rejectedCount: 0, rejected: [] });

  await cluster.advance('1m');
  t.same(log, ['a0@0', 'b@0', 'a1@10', 'c@16']);
  t.match(await client.queues.get('note'), { counts: { succeeded: 3, cancelled: 69 } });

  t.same(await client.cancelTasks({ state: 'succeeded' }), {
    total: 0,
    changed: 0,
    rejectedCount: 0,
    rejected: [],
  });
});

t.test('a postponed task that misses its deadline throws the code failed', async (t) => {
  const postpone = (): never => {
    throw new PostponeError('1h');
  };
  const { cluster, client } = await start(t, { postpone });

  const thrown = client.run('postpone', null, { deadline: START + 60_000 }).catch((error) => error);
  await cluster.advance('2m');
  t.match(await thrown, { name: 'TaskFailedError', code: 'failed', message: /^deadline: / });
});

t.test('the limiter of from-bullmq.md starts ten tasks in each minute', async (t) => {
  const page = readFileSync(join(packageRoot(), 'docs/guides/from-bullmq.md'), 'utf8');
  // Finds the `rateLimit` into which the guide's table translates BullMQ's `limiter`.
  const row = /^\| `limiter: \{ max: 10, duration: 60000 \}` \|.*?rateLimit: (\{.*?\})/m.exec(page);
  const { cluster, client, log } = await start(t);
  await client.queues.upsert('note', { rateLimit: new Function(`return ${row?.[1]}`)() });

  for (let n = 0; n < 30; n++) await client.submit('note', '');
  await cluster.advance(59_999);
  t.equal(log.length, 10);

  await cluster.advance(60_000);
  t.equal(log.length, 20);
});

t.test('a halted group shows its reason, and continues after a retry or a resume', async (t) => {
  const broken = new Set(['b', 'c']);
  const { cluster, client, log, note } = await start(t, {
    post(id: string) {
      note(id);
      if (broken.delete(id)) throw new Error('no');
    },
  });

  // Only an ordered queue can halt.
  await t.rejects(client.queues.upsert('post', { haltOnFailure: true }), {
    code: 'invalidRequest',
  });

  await client.queues.upsert('post', {
    ordered: true,
    haltOnFailure: true,
    retention: { failed: 0 },
  });
  for (const id of 'abcd') await client.submit('post', id, { id, group: 'g', maxAttempts: 1 });
  await cluster.advance('2m');
  await client.purgeTasks(0);

  t.match(await client.queues.get('post'), {
    halted: { groups: 1, listed: [{ group: 'g', taskId: 'b', failed: 1 }] },
    bottleneck: { code: 'halted' },
  });
  t.match(await client.explain('d'), { summary: /is halted, because task b has failed/ });
  t.ok((await client.cluster.getOverview()).alerts.some(({ code }) => code === 'groupHalted'));

  // The retry of b succeeds. Then c fails and halts the group again, until the resume skips it.
  await client.retryTasks({ state: 'failed' });
  await cluster.advance('1s');
  await client.queues.resume('post', { after: 'c' });
  await cluster.advance('1s');
  t.same(log, ['a@0', 'b@0', 'b@120', 'c@120', 'd@121']);
});

t.test('a shutdown fails a running task with one attempt, and releases others', async (t) => {
  const { cluster, client, worker } = await start(t, {
    hold: (_: unknown, { signal }): Promise<unknown> =>
      Promise.race([
        cluster.sleep('1h'),
        new Promise((_, reject) => signal.addEventListener('abort', reject)),
      ]),
  });

  for (const maxAttempts of [1, 2])
    await client.submit('hold', null, { id: `t${maxAttempts}`, maxAttempts });
  await cluster.advance('1s');

  await worker.close();
  t.match(await client.getTask('t1'), {
    state: 'failed',
    attempts: [{ outcome: 'lost' }],
    result: { error: 'worker shutting down' },
  });
  t.match(await client.getTask('t2'), { state: 'pending', attempt: 0 });
});
