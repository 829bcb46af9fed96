/**
 * When an attempt continues the run that the previous attempt has suspended, and when it replays the
 * handler instead. test/simulation/steps/kept-runs.test.ts has the stories with a whole cluster.
 */
import { once } from 'node:events';
import { addAbortSignal, PassThrough } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { withMiddleware } from '../../../../../src/index.ts';
import type { Handler, HandlerContext, StepContext } from '../../../../../src/protocol/handlers.ts';
import {
  type CodeOwner,
  getCurrentOwner,
} from '../../../../../src/worker/executors/handler/current-attempt.ts';
import { KeptRuns } from '../../../../../src/worker/executors/handler/kept-runs.ts';
import { toEntry } from '../../../../../src/worker/steps/calls.ts';
import t from '../../../../support/exact-tap.ts';
import { waitFor } from '../../../../support/wait.ts';
import { fill, TaskDriver } from '../../../../support/worker/kept-runs.ts';

type Part = (context: HandlerContext) => unknown;

/** Runs a handler with a long history up to its sleep. `calls` counts the calls of the handler. */
async function suspend({
  before = (() => {}) as Part,
  after = (() => 'done') as Part,
  wrap = (handler: Handler) => handler,
  keptRuns = undefined as KeptRuns | undefined,
} = {}) {
  const counts = { calls: 0 };
  const handler: Handler = async (_, context) => {
    counts.calls++;
    await fill(context);
    await before(context);
    await context.sleep('nap', 1000);
    return after(context);
  };

  const task = new TaskDriver(wrap(handler), keptRuns);
  const first = task.start();
  if ((await first.done).suspend === undefined) throw new Error('the task was not suspended');
  await nextTurn();
  return { task, counts, first };
}

t.test('a continued run writes, logs and reports through its new attempt', async (t) => {
  const { task, counts } = await suspend({
    before: ({ log }) => log('before'),
    async after({ log, progress, step }) {
      log('after');
      progress(0.5);
      await step('last', () => 1);
    },
  });
  task.requests.length = 0;

  t.match(await task.wake(), { state: 'succeeded', result: { output: /^after\n$/ } });
  t.same(task.requests, ['2 progress 0.5', '2 write 1', '2 write 2']);
  t.equal(counts.calls, 1);
});

t.test('each attempt gives its steps its own epoch, and a stored signal stays live', async (t) => {
  const seen: { signal: AbortSignal; epoch: number; wasAborted: boolean }[] = [];
  const look = (name: string) => (context: HandlerContext) =>
    context.step(name, ({ signal }) => {
      // An HTTP client that was created with the first signal uses that signal for each request.
      seen[0]?.signal.throwIfAborted();
      seen.push({ signal, epoch: context.epoch, wasAborted: context.signal.aborted });
    });
  const { task, counts } = await suspend({ before: look('a'), after: look('b') });

  t.match(await task.wake(), { state: 'succeeded' });
  t.match(seen, [
    { epoch: 1, wasAborted: false },
    { epoch: 2, wasAborted: false },
  ]);
  t.equal(counts.calls, 1);
});

t.test('a wait closes what listens to a signal, and a replay opens it again', async (t) => {
  const listeners: Record<string, (signal: AbortSignal) => { readonly aborted: boolean }> = {
    'a stream'(signal) {
      const stream = addAbortSignal(signal, new PassThrough()).on('error', () => {});
      return {
        get aborted() {
          return stream.destroyed;
        },
      };
    },
    'a derived signal': (signal) => AbortSignal.any([signal]),
  };

  for (const [name, connect] of Object.entries(listeners))
    for (const irreversible of [false, true]) {
      const opened: { readonly aborted: boolean }[] = [];
      const task = new TaskDriver(async (_, context) => {
        let connection: (typeof opened)[number] | undefined;
        const use = ({ signal }: StepContext) => {
          connection ??= connect(signal);
          opened.push(connection);
          return connection.aborted;
        };
        await fill(context);
        await context.step('first', use, { irreversible });
        await context.sleep('nap', 1000);
        return context.step('second', use);
      });

      await task.start({ allowsIrreversible: true }).done;
      t.equal(opened[0]?.aborted, true, name);
      const outcome = await task.wake({ allowsIrreversible: true });
      t.match([outcome, new Set(opened).size], [{ result: { payload: 'false' } }, 2], name);
    }
});

t.test('code that uses a signal during the wait finds it aborted', async (t) => {
  const signals: AbortSignal[] = [];
  const { task, counts } = await suspend({
    before: ({ step }) => step('poll', ({ signal }) => void signals.push(signal)),
  });

  t.equal(signals[0]?.aborted, true);
  t.match([await task.wake(), counts], [{ state: 'succeeded' }, { calls: 2 }]);
});

t.test('a cancel aborts a signal that a step has stored before the wait', async (t) => {
  const started = Promise.withResolvers<void>();
  const signals: AbortSignal[] = [];
  const { task, counts } = await suspend({
    before: ({ step }) => step('open', ({ signal }) => void signals.push(signal)),
    after: ({ step }) =>
      step('read', () => {
        started.resolve();
        return once(signals[0] as AbortSignal, 'abort').then(() => 'half');
      }),
  });

  task.endWait();
  const attempt = task.start();
  await started.promise;
  task.append({ kind: 'cancel', name: '' });

  t.match([await attempt.done, counts], [{ state: 'cancelled' }, { calls: 1 }]);
  t.match(
    task.entries.find(({ name, kind }) => name === 'read' && kind === 'step'),
    { wasAborted: true },
  );
});

t.test('a handler that may hold something of its attempt is replayed', async (t) => {
  const parts: Record<string, Part> = {
    signal: ({ signal }) => signal,
    epoch: ({ epoch }) => epoch,
    'a copy of the context': (context) => ({ ...context }),
    'signal inside nonCancellable': (context) => context.nonCancellable(() => context.signal),
  };
  for (const [name, before] of Object.entries(parts)) {
    const { task, counts } = await suspend({ before });
    t.match([await task.wake(), counts], [{ state: 'succeeded' }, { calls: 2 }], name);
  }
});

t.test('middleware sees every attempt, so its handler is replayed', async (t) => {
  const ends: string[] = [];
  const chain = withMiddleware((_input, _context, next) =>
    next().catch(({ name }) => void ends.push(name)),
  );
  const { task, counts } = await suspend({ wrap: (main) => chain.defineHandlers({ main }).main });

  await task.wake();
  t.same([ends, counts.calls], [['SuspendedError'], 2]);
});

t.test('a handler with a short history is replayed', async (t) => {
  let calls = 0;
  const task = new TaskDriver((_, { sleep }) => sleep('nap', ++calls));
  await task.start().done;
  await task.wake();
  t.equal(calls, 2);
});

t.test('a run is replayed if the assignment does not simply follow it', async (t) => {
  const wakes: Record<string, (task: TaskDriver) => Promise<unknown>> = {
    'no word of the previous attempt': (task) => task.wake({ continues: undefined as never }),
    'another attempt in between': (task) => {
      task.endWait();
      return task.start({ continues: { epoch: 7, ends: task.entries.slice(-1) } }).done;
    },
    'an entry that is not an end': (task) => {
      task.entries.push({ ...toEntry({ type: 'logged' }), name: 'logged' });
      return task.wake();
    },
    'a history that has become shorter': (task) => {
      task.entries.pop();
      return task.start().done;
    },
    attempt: (task) => task.wake({ attempt: 2 }),
    priority: (task) => task.wake({ priority: 5 }),
    probation: (task) => task.wake({ onProbation: true }),
    secrets: (task) => task.wake({}, { devices: {}, secrets: { KEY: 'a rotated key' } }),
    devices: (task) => task.wake({}, { devices: { gpu: ['1'] }, secrets: {} }),
    'secrets of the service': (task) =>
      task.wake({}, { devices: {}, secrets: {}, serviceMask: { maskedTexts: ['a new key'] } }),
  };
  for (const [name, wake] of Object.entries(wakes)) {
    const { task, counts } = await suspend();
    await wake(task);
    t.equal(counts.calls, 2, name);
  }
});

t.test('a run is replayed if anything has happened to it since its suspension', async (t) => {
  const events: Record<string, (context: HandlerContext, owner: CodeOwner) => unknown> = {
    'a wait': ({ sleep }) => void sleep('late', 1),
    'a read of a checkpoint': ({ getCheckpoint }) => getCheckpoint('page'),
    'a line of the log': ({ log }) => log('late'),
    progress: ({ progress }) => progress(1),
    'an uncaught error': (_, owner) => owner.onUncaughtError(new Error('late')),
  };
  for (const [name, happen] of Object.entries(events)) {
    const later = Promise.withResolvers<void>();
    const before: Part = (context) =>
      void later.promise.then(() => happen(context, getCurrentOwner() as CodeOwner));
    const { task, counts } = await suspend({ before });

    later.resolve();
    await nextTurn();
    await task.wake();
    t.equal(counts.calls, 2, name);
  }

  const { task, counts, first } = await suspend();
  first.stop('superseded', 1000);
  t.match([await task.wake(), counts], [{ state: 'succeeded' }, { calls: 2 }], 'a stop');
});

t.test('a run whose step has thrown a SuspendedError is replayed', async (t) => {
  const book: Part = ({ step }) =>
    step('book', ({ attempt }) => attempt > 1 || Promise.reject(new Error('503')), {
      maxAttempts: 2,
      backoff: { delay: '1h', maxDelay: '1h' },
    });
  const { task, counts } = await suspend({ before: book });
  await task.wake();
  t.equal(counts.calls, 2);
});

t.test('a run that has got a cancel is replayed, so that its signal is aborted', async (t) => {
  const task = new TaskDriver(async (_, context) => {
    await fill(context);
    await context.nonCancellable(async () => {
      await context.sleep('first', 1000);
      await context.sleep('second', 1000);
    });
    isAborted = context.signal.aborted;
  });
  let isAborted = false;

  await task.start().done;
  task.entries.push({ kind: 'cancel', name: '' });
  await task.wake();
  t.match([await task.wake(), isAborted], [{ state: 'cancelled' }, true]);
});

t.test('a handler that is known to await something outside its steps is replayed', async (t) => {
  const { task, counts } = await suspend({ after: ({ sleep }) => sleep('second', 1000) });
  task.entries.push({ ...toEntry({ type: 'awaited', ms: 1 }), name: 'awaited' });

  // This attempt lingers for a second before it suspends the task.
  await task.wake();
  await task.wake();
  t.equal(counts.calls, 3);
});

t.test('the previous attempt and what its steps have left cannot end the new one', async (t) => {
  const oldOwners: (CodeOwner | null)[] = [];
  const { task, counts, first } = await suspend({
    before: ({ step }) => step('leaks', () => oldOwners.push(getCurrentOwner())),
    after: ({ step }) =>
      step('last', () => {
        oldOwners[0]?.onUncaughtError(new Error('from an old timer'));
        first.stop('superseded', 0);
      }),
  });
  t.match([await task.wake(), counts], [{ state: 'succeeded' }, { calls: 1 }]);
});

t.test('an uncaught error outside the steps fails the attempt that continues', async (t) => {
  const { task } = await suspend({
    after: () => getCurrentOwner()?.onUncaughtError(new Error('from a new timer')),
  });
  t.match(await task.wake(), { state: 'failed', result: { error: /from a new timer/ } });
});

t.test('a step that times out first in its attempt loses a try', async (t) => {
  const started = Promise.withResolvers<void>();
  const { task } = await suspend({
    after: ({ step }) =>
      step('hangs', ({ signal }) => {
        started.resolve();
        return new Promise((_, reject) => signal.addEventListener('abort', reject));
      }),
  });

  task.endWait();
  const attempt = task.start();
  await started.promise;
  attempt.stop('timeout', 60_000);

  t.match(await attempt.done, { state: 'timedOut' });
  t.match(task.entries.at(-1), toEntry({ type: 'timedOut', steps: ['hangs'] }));
  t.ok(task.requests.includes('2 suspendAfterStop'));
});

t.test('a continued run learns that its worker closes, and throws nothing then', async (t) => {
  const thrown: unknown[] = [];
  const { task } = await suspend({
    after: ({ step }) => step('next', () => 1).catch((error) => thrown.push(error)),
  });
  const { closeWorker: listenerOfFirst } = task;

  task.endWait();
  const attempt = task.start();
  t.not(task.closeWorker, listenerOfFirst);
  attempt.stop('shutdown', 60_000, true);

  t.match(await attempt.done, { state: 'released' });
  await nextTurn();
  t.same(thrown, []);
});

t.test('a refused step of a continued run rejects only when that run has ended', async (t) => {
  const events: string[] = [];
  const started = Promise.withResolvers<void>();
  const { task, counts } = await suspend({
    async after({ step }) {
      void step('slow', async () => {
        started.resolve();
        for (let turn = 0; turn < 10; turn++) await nextTurn();
        events.push('the slow step has ended');
      });
      await started.promise;
      await step('slow', () => {}).catch(({ name }) => events.push(name));
    },
  });

  t.match(await task.wake(), { state: 'failed', result: { error: /is used twice/ } });
  await nextTurn();
  await nextTurn();
  t.same([events, counts.calls], [['the slow step has ended', 'SuspendedError'], 1]);
});

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc');

t.test("a step's promise does not keep its attempt in memory", async (t) => {
  const promises: Promise<unknown>[] = [];
  const task = new TaskDriver(async (_, context) => {
    await fill(context);
    for (const round of [1, 2, 3]) {
      await context.step(`send ${round}`, () => promises.push(Promise.resolve()));
      await context.sleep(`nap ${round}`, 1000);
    }
  });

  await task.start().done;
  task.endWait();
  const second = new WeakRef(task.start());
  await second.deref()?.done;
  await task.wake();

  await waitFor('the second attempt is collected', () => {
    collect();
    return second.deref() === undefined;
  });
  t.match([await task.wake(), promises.length], [{ state: 'succeeded' }, 3]);
});

t.test('a kept run is garbage like any other, and is then replayed', async (t) => {
  const counts = { calls: 0 };
  let held = new WeakRef({});
  const task = new TaskDriver(async (_, context) => {
    const data = { calls: ++counts.calls };
    held = new WeakRef(data);
    await fill(context);
    await context.sleep('nap', 1000);
    return data;
  }, new KeptRuns());

  await task.start().done;
  // The driver holds listeners of the last attempt, which a worker would drop.
  task.dropListeners();
  // On a busy machine, the first collections can come too early.
  await waitFor('the run is collected', () => {
    collect();
    return held.deref() === undefined;
  });

  t.match([await task.wake(), counts], [{ state: 'succeeded' }, { calls: 2 }]);
});
