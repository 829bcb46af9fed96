/** What it means for other tasks that a handler has begun its steps (docs/guides/steps.md). */

import { type HandlerContext, type Handlers, NonRetryableError } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';

/** The time at which the virtual clock starts. */
const START = 2e12;

type Run = (input: never, context: HandlerContext) => unknown;

/** A cluster without workers. `startWorker` adds one with the given and the common handlers. */
async function start(t: Test, { slots = 8 } = {}) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const effects: string[] = [];

  /** Returns a step's body that adds `text` to `effects`. */
  const note = (text: string) => (): null => {
    effects.push(text);
    return null;
  };

  /** `top` has the child `middle`, which has the child `stubborn`. */
  const common: Record<string, Run> = {
    note: (text: string) => note(text)(),
    busy: () => cluster.sleep('1s'),
    /** It takes 20 s, even if it is asked to stop. */
    async stubborn() {
      await cluster.sleep('20s');
      effects.push('descendant stopped');
    },
    middle: (_, { runChildren }) => runChildren('c', [{ name: 'stubborn', stopTimeout: '1m' }]),
    top: (_, { runChildren }) => runChildren('c', [{ name: 'middle' }]),
  };

  const startWorker = (handlers: Record<string, Run> = {}) =>
    cluster.startWorker({ handlers: { ...common, ...handlers } as Handlers, capacity: { slots } });

  /** Lets time pass, and returns the state of the task. */
  const stateAfter = async (id: string, after = '1s'): Promise<string> => {
    await cluster.advance(after);
    return (await client.getTask(id)).state;
  };
  return { cluster, client, effects, note, startWorker, stateAfter };
}

t.test('coalesce does not replace a task between two of its steps', async (t) => {
  const { cluster, client, effects, note, startWorker, stateAfter } = await start(t);
  await startWorker({
    async transfer(name: string, { step, attempt }) {
      await step('debit', note(`debit ${name}`));
      if (attempt === 1) throw new Error('outside the steps');
      await step('credit', note(`credit ${name}`));
    },
  });

  const unique = { key: 'k', onConflict: 'coalesce' } as const;
  for (const id of ['a', 'b', 'c']) {
    await client.submit('transfer', id, { id, unique, backoff: { delay: '1m' } });
    await cluster.advance('1s');
  }

  t.equal(await stateAfter('b', '5m'), 'cancelled');
  t.same(effects, ['debit a', 'credit a', 'debit c', 'credit c']);
});

t.test('an element keeps its place of maxParallel while it waits', async (t) => {
  const { client, effects, note, startWorker, stateAfter } = await start(t);
  await startWorker({
    async patch(_, { step, sleep, arrayIndex }) {
      await step('down', note(`down ${arrayIndex}`));
      await sleep('boot', '1m');
      await step('up', note(`up ${arrayIndex}`));
    },
  });

  await client.submit('patch', null, { id: 'hosts', array: { from: 1, to: 3, maxParallel: 1 } });
  t.equal(await stateAfter('hosts', '4m'), 'succeeded');
  t.same(effects, ['down 1', 'up 1', 'down 2', 'up 2', 'down 3', 'up 3']);
});

t.test('the retry of a workflow waits for a sleeping rollback', async (t) => {
  const { cluster, client, effects, note, startWorker, stateAfter } = await start(t);
  await startWorker({
    deploy() {
      effects.push('deploy');
      if (effects.length === 1) throw new NonRetryableError('broken');
    },
    async rollback(_, { step, sleep }) {
      await step('drain', note('drain'));
      await sleep('settle', '10m');
      await step('restore', note('restore'));
    },
  });

  const task = (name: string) => ({ id: name, run: { type: 'handler', name } }) as const;
  await client.workflows.submit({
    id: 'w',
    tasks: [task('deploy'), { ...task('rollback'), dependsOn: [{ id: 'deploy', on: 'failed' }] }],
  });
  await cluster.advance('1m');

  await client.retry('w');
  t.equal(await stateAfter('w', '20m'), 'succeeded');
  t.same(effects, ['deploy', 'drain', 'restore', 'deploy']);
});

t.test('what follows a cancelled task waits for its last descendant', async (t) => {
  for (const force of [false, true]) {
    const { cluster, client, effects, startWorker, stateAfter } = await start(t);
    await startWorker();
    await client.queues.update('q', { ordered: true });
    const group = { queue: 'q', group: 'g' };
    await client.submit('top', null, { id: 'top', ...group });
    await client.submit('note', 'next', group);
    await client.submit('note', 'next', { dependsOn: [{ id: 'top', on: 'always' }] });
    await cluster.advance('1s');

    await client.cancel('top', { force, reason: 'not needed' });
    t.equal(await stateAfter('top'), force ? 'cancelled' : 'pending');
    t.equal((await client.queues.get('stubborn')).counts.running, force ? 0 : 1);

    t.equal(await stateAfter('top', '1m'), 'cancelled');
    t.match((await client.getTask('top')).result, { error: containing('not needed') });
    const stopped = 'descendant stopped';
    t.same(effects, force ? ['next', 'next', stopped] : [stopped, 'next', 'next']);
  }
});

t.test('a task that ends before its children keeps its key and its result', async (t) => {
  const value = 'x'.repeat(100_000);
  for (const force of [false, true]) {
    const { client, startWorker, stateAfter } = await start(t);
    await startWorker({
      async race(_, { runChildren, sleep }) {
        await Promise.race([runChildren('c', [{ name: 'middle' }]), sleep('limit', '2s')]);
        return value;
      },
    });

    const unique = { key: 'k', onConflict: 'reject' } as const;
    await client.submit('race', null, { id: 'race', unique, deadline: START + 4000 });
    // The handler returns after 2 s, but its stubborn grandchild runs for 20 s.
    t.equal(await stateAfter('race', '5s'), 'pending');
    t.match(await client.explain('race'), { summary: containing('finish as succeeded') });
    await t.rejects(client.submit('race', null, { unique }), { code: 'uniqueConflict' });
    await t.rejects(client.retry('race'), { code: 'taskNotFinished' });

    await client.cancel('race', { force });
    t.equal(await stateAfter('race'), force ? 'succeeded' : 'pending');
    t.equal(await stateAfter('race', '1m'), 'succeeded');
    t.match(await client.getTask('race'), { nodeId: 'worker-1', result: { value } });
  }
});

t.test('a task that misses its deadline fails when its descendants have stopped', async (t) => {
  const { client, startWorker, stateAfter } = await start(t);
  await startWorker();

  await client.submit('top', null, { id: 'top', deadline: START + 5000 });
  t.equal(await stateAfter('top', '10s'), 'pending');
  t.equal(await stateAfter('top', '15s'), 'failed');
});

t.test('begun work and its children go before the backlog', async (t) => {
  for (const options of [{ queue: 'q' }, { queue: 'q', group: 'g' }]) {
    const { client, startWorker, stateAfter } = await start(t, { slots: 1 });
    await client.submit('order', null, { id: 'order', ...options });
    await Promise.all(Array.from({ length: 60 }, () => client.submit('busy', null, options)));

    await startWorker({
      async order(_, { sleep, runChildren }) {
        for (const name of ['a', 'b', 'c']) await sleep(name, '1500ms');
        await runChildren('d', [{ name: 'busy', ...options }]);
      },
    });

    // The backlog alone would take 60 s.
    t.equal(await stateAfter('order', '12s'), 'succeeded');
  }
});

t.test('pollers do not starve what they wait for', async (t) => {
  for (const [pollers, group] of [[1], [3, 'g'], [36]] as const) {
    const { cluster, client, effects, startWorker } = await start(t, { slots: 1 });
    const options = { queue: 'q', ...(group && { group }) };
    await client.queues.update('q', { concurrency: 1 });
    for (let count = 0; count < pollers; count++) await client.submit('poll', null, options);
    // Tasks of other queues put a distance between the pollers and the awaited task.
    await client.submit('nobody', null, { array: { from: 1, to: 100 } });
    await client.submit('note', 'done', { ...options, delay: '1500ms' });

    await startWorker({
      async poll(_, { step, sleep }) {
        await sleep('start', '1s');
        const check = () => cluster.sleep('1s').then(() => effects.length > 0);
        for (let turn = 0; !(await step(`check ${turn}`, check)); turn++)
          await sleep(`s${turn}`, 1);
      },
    });

    await cluster.advance(`${pollers * 4}s`);
    t.same(effects, ['done'], `${pollers} pollers`);
  }
});

t.test('children inherit the priority, unless they have their own', async (t) => {
  const { cluster, client, startWorker } = await start(t);
  await startWorker({
    urgent: (_, { runChildren }) =>
      runChildren('c', [{ name: 'nobody' }, { name: 'nobody', priority: 0 }]),
  });

  await client.submit('urgent', null, { priority: 7 });
  await cluster.advance('1s');
  const tasks = await client.listTasks({ queue: 'nobody' });
  t.same(tasks.map(({ priority }) => priority).sort(), [0, 7]);
});

t.test('log and progress continue through waits, nodes and a retry', async (t) => {
  const { cluster, client, startWorker, stateAfter } = await start(t);
  let isBroken = true;
  const handlers: Record<string, Run> = {
    async count(_, { step, sleep, log, progress }) {
      for (let turn = 1; turn <= 15; turn++) {
        await step(`step ${turn}`, () => {
          if (turn === 14 && isBroken) throw new NonRetryableError('broken');
          log(`in ${turn}`);
        });
        log(`after ${turn}`);
        progress(turn / 20);
        await sleep(`sleep ${turn}`, '1m');
      }
    },
  };

  const expectedLog = (turns: number): string =>
    Array.from({ length: turns }, (_, index) => `in ${index + 1}\nafter ${index + 1}\n`).join('');
  const readLog = async (options = {}): Promise<string> => {
    let text = '';
    for await (const { bytes, missing } of client.logs('count', options)) text += missing ?? bytes;
    return text;
  };

  const first = await startWorker(handlers);
  await client.submit('count', null, { id: 'count' });
  const followed = readLog({ follow: true });
  await cluster.advance('270s');
  // After four and a half minutes, the task sleeps in turn 5, and has reported 5 / 20.
  t.match((await client.getTask('count')).progress, { fraction: 0.25 });

  await first.close();
  t.equal(await readLog(), expectedLog(5));

  await startWorker(handlers);
  // A second worker continues, until turn 14 fails.
  t.equal(await stateAfter('count', '10m'), 'failed');
  t.equal(await followed, expectedLog(13));

  isBroken = false;
  await client.retry('count');
  t.equal(await stateAfter('count', '3m'), 'succeeded');
  t.equal(await readLog(), expectedLog(15));
  t.equal(await readLog({ last: 40 }), expectedLog(15).slice(-40));
});

const REPLACE = { key: 'k', onConflict: 'replace' } as const;

/**
 * Starts the workflow `w`, in which `cleanup` follows `book`. When this returns, `book` has charged
 * and waits for its descendants. After a cancel, they need 19 s to stop. Then `book` sleeps for
 * 60 s, runs a step for 30 s, and refunds. So it is running that step 100 s after the cancel.
 */
async function startBooking(t: Test) {
  const setup = await start(t);
  const { cluster, client, note, startWorker } = setup;
  await startWorker({
    async book(isReplacement: boolean, { step, sleep, runChildren, nonCancellable }) {
      if (isReplacement) return;
      await step('charge', note('charge'));
      try {
        await runChildren('c', [{ name: 'middle' }]);
      } finally {
        await nonCancellable(async () => {
          await sleep('settle', '1m');
          await step('think', () => cluster.sleep('30s'));
          await runChildren('undo', [{ name: 'note', input: 'refund' }]);
        });
      }
    },
  });

  const cleanup = { type: 'handler', name: 'note', input: 'cleanup' } as const;
  await client.workflows.submit({
    id: 'w',
    tasks: [
      { id: 'book', run: { type: 'handler', name: 'book' }, unique: REPLACE },
      { id: 'cleanup', run: cleanup, dependsOn: [{ id: 'book', on: 'always' }] },
    ],
  });
  await cluster.advance('1s');
  return setup;
}

const UNDONE_BOOKING = ['charge', 'descendant stopped', 'refund', 'cleanup'];

t.test('a cancelled task undoes its work before what follows it', async (t) => {
  const { cluster, client, effects, stateAfter } = await startBooking(t);
  await client.cancel('w:book', { force: false });
  t.equal(await stateAfter('w:book', '100s'), 'running');
  t.match(await client.explain('w:book'), { facts: [containing('undo'), /charge/] });

  await cluster.loseWorker();
  t.equal(await stateAfter('w:book', '2m'), 'cancelled');
  t.same(effects, UNDONE_BOOKING);
});

t.test('a task undoes its work when its workflow is cancelled', async (t) => {
  const { cluster, client, effects, stateAfter } = await startBooking(t);
  await client.cancel('w', { force: false });
  t.equal(await stateAfter('w:book', '100s'), 'running');

  await cluster.loseWorker();
  t.equal(await stateAfter('w:book', '2m'), 'cancelled');
  t.same(effects, UNDONE_BOOKING);
});

t.test('a task undoes its work when a task with the same key replaces it', async (t) => {
  const { cluster, client, effects, stateAfter } = await startBooking(t);
  await client.submit('book', true, { unique: REPLACE });
  t.equal(await stateAfter('w:book', '100s'), 'running');

  await cluster.loseWorker();
  t.equal(await stateAfter('w:book', '2m'), 'cancelled');
  t.same(effects, UNDONE_BOOKING);
});

t.test('a forced cancel undoes nothing, and waits for no descendant', async (t) => {
  const { cluster, client, effects, stateAfter } = await startBooking(t);
  await client.cancel('w:book', { force: true });
  t.equal(await stateAfter('w:book', '100s'), 'cancelled');

  await cluster.loseWorker();
  t.equal(await stateAfter('w:book', '2m'), 'cancelled');
  t.same(effects, ['charge', 'cleanup', 'descendant stopped']);
});

t.test('a forced cancel ends an undoing that has begun', async (t) => {
  const { client, effects, stateAfter } = await startBooking(t);
  await client.cancel('w:book', { force: false });
  t.equal(await stateAfter('w:book', '100s'), 'running');

  await client.cancel('w:book', { force: true });
  t.equal(await stateAfter('w:book', '2m'), 'cancelled');
  t.same(effects, ['charge', 'descendant stopped', 'cleanup']);
});

t.test('a cancel ends a backoff, and a failed undo fails the task until a retry', async (t) => {
  const { client, effects, note, startWorker, stateAfter } = await start(t);
  let runs = 0;
  await startWorker({
    async book(_, { step, sleep, nonCancellable }) {
      await step('charge', note('charge'));
      if (runs++ === 0) throw new Error('outside the steps');
      await sleep('s', '1d').finally(() =>
        nonCancellable(() =>
          step('refund', () => {
            effects.push('refund');
            const isFirstRefund = effects.length === 2;
            if (isFirstRefund) throw new NonRetryableError('the bank is closed');
          }),
        ),
      );
    },
  });

  await client.submit('book', null, { id: 'book', backoff: { delay: '1h' } });
  t.equal(await stateAfter('book'), 'pending');

  await client.cancel('book');
  t.equal(await stateAfter('book'), 'failed');

  await client.retry('book');
  t.equal(await stateAfter('book'), 'cancelled');
  t.same(effects, ['charge', 'refund', 'refund']);
});

t.test('a fresh start shows neither the results nor the log of the run before', async (t) => {
  const { client, startWorker, stateAfter } = await start(t);
  let count = 0;
  await startWorker({
    next: () => ++count,
    async parent(_, { runChildren, sleep, log }) {
      const [value] = await runChildren('c', [{ name: 'next' }]);
      log(`got ${value}`);
      await sleep('s', 1);
      if (value === 1) throw new NonRetryableError('too early');
    },
  });

  await client.submit('parent', null, { id: 'parent' });
  t.equal(await stateAfter('parent'), 'failed');

  await client.retry('parent', { fresh: true });
  t.equal(await stateAfter('parent'), 'succeeded');

  let text = '';
  for await (const { bytes } of client.logs('parent')) text += bytes;
  t.equal(text, 'got 2\n');
});

t.test('a task that misses its deadline undoes its work, and then fails', async (t) => {
  // The deadline passes during a sleep, a step, a protected pair of calls, or the undoing.
  for (const during of ['wait', 'step', 'pair', 'undo']) {
    const { cluster, client, effects, note, startWorker, stateAfter } = await start(t);
    await startWorker({
      async transfer(_, { step, sleep, nonCancellable }) {
        const credit = async () => {
          await (during === 'step' ? step('s', () => cluster.sleep('20s')) : sleep('s', '20s'));
          await step('credit', note('credit'));
        };
        await step('debit', note('debit'));
        await (during === 'pair' ? nonCancellable(credit) : credit()).catch(() =>
          nonCancellable(() => sleep('settle', '20s').then(() => step('refund', note('refund')))),
        );
      },
    });

    await client.submit('transfer', null, { id: 'a', deadline: START + 5000, maxAttempts: 1 });
    await cluster.advance('1s');
    if (during === 'undo') await client.cancel('a');

    t.equal(await stateAfter('a', '1m'), during === 'undo' ? 'cancelled' : 'failed', during);
    t.same(effects, ['debit', during === 'pair' ? 'credit' : 'refund'], during);
    if (during !== 'undo') t.match((await client.getTask('a')).result, { error: /^deadline: / });
  }
});

t.test(
  "a retry is refused after a compensation, however the step's error is wrapped",
  async (t) => {
    const { client, note, startWorker, stateAfter } = await start(t);
    await startWorker({
      order: (_, { step }) =>
        Promise.any([
          step('ship', () => Promise.reject(new Error('down')), { maxAttempts: 1 }),
        ]).catch(async (cause) => {
          await step('refund', note('refund'));
          throw new Error('not shipped', { cause });
        }),
    });

    await client.submit('order', null, { id: 'a' });
    t.equal(await stateAfter('a', '1m'), 'failed');
    await t.rejects(client.retry('a'), { code: 'retryRejected' });
  },
);
