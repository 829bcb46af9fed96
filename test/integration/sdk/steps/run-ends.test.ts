/**
 * What the end of a run does to its steps: backoffs, locks around them, timeouts and cancels.
 *
 * A "run" is one call of the handler, and a "try" is one call of the body of a step.
 * `submit(handler)` starts a worker and submits the task `main`, and `deploy(handler)` only starts
 * a worker. `outcomeAfter(time)` advances the virtual clock, and returns the task's value (null if
 * it returned nothing), or else its error code or its state. `effect(name)` is a step's body that
 * adds `name` to `log`.
 */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { Mutex } from 'async-mutex';
import pLimit, { type LimitFunction } from 'p-limit';
import { type Handler, PostponeError, SuspendedError } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { hang, ONCE, raise, START, start } from '../../../support/sdk/step-cluster.ts';
import { slow } from '../../../support/slow.ts';

const fail = raise(new Error('down'));
const LONG_BACKOFF = { backoff: { delay: '1h' } };

t.test(
  'backoffs can take all slots, and a shutdown during a backoff costs no attempt',
  async (t) => {
    const { cluster, client, deploy } = await start(t);
    const main: Handler = (_, { step }) =>
      step('call', ({ attempt }) => attempt > 1 || fail(), {
        maxAttempts: 2,
        backoff: { delay: '9s' },
      });

    const worker = await deploy(main);
    const tasks = await Promise.all(
      Array.from({ length: 12 }, () => client.submit('main', 0, ONCE)),
    );
    await cluster.advance('1s');
    // The worker has ten slots.
    t.equal(worker.stats.running, 10);

    await worker.close({ timeout: 0 });
    await deploy(main);
    await cluster.advance('1m');
    for (const { id } of tasks) t.match(await client.getTask(id), { state: 'succeeded' });
  },
);

/** How a run ends while its first step holds a limiter, for which a second step waits. */
interface RunEnd {
  /** The body of the first step. By default, it hangs until it is aborted. */
  readonly body?: () => unknown;
  /** Whether the handler returns without waiting for the later steps. */
  readonly returnsEarly?: boolean;
  readonly options?: object;
  readonly interrupt?: (setup: Awaited<ReturnType<typeof start>>) => unknown;
  /** Whether the steps never settle, instead of rejecting with a SuspendedError. */
  readonly keepsLimiter?: boolean;
}

const RUN_ENDS: Record<string, RunEnd> = {
  backoff: { body: fail },
  postponed: { body: raise(new PostponeError('1h')) },
  invalid: { body: () => [].values() },
  returned: { body: () => 1, returnsEarly: true },
  timeout: { options: { timeout: '5s' } },
  loss: { interrupt: ({ cluster }) => cluster.loseWorker() },
  force: { interrupt: ({ client }) => client.cancel('main', { force: true }) },
  drain: { interrupt: ({ client }) => client.nodes.drain('worker-1', { deadline: '1s' }) },
  shutdown: {
    interrupt: ({ cluster }) => cluster.workers[0]?.close({ timeout: 0 }),
    keepsLimiter: true,
  },
};

for (const [title, end] of Object.entries(RUN_ENDS))
  t.test(
    `open and later steps release their limiter, except in a shutdown: ${title}`,
    async (t) => {
      const setup = await start(t, { handlerWait: 0 });
      const { client, log, effect, submit, outcomeAfter } = setup;
      const limit = pLimit(1);

      await submit(async (_, { step, setCheckpoint }) => {
        // The pause prevents a second run.
        await client.queues.pause('main');
        const first = limit(() =>
          step('first', end.body ?? (({ signal }) => hang(signal)), LONG_BACKOFF),
        );
        const later = limit(() => step('second', () => 1).then(() => step('third', effect('ran'))))
          .catch(() => limit(() => setCheckpoint('late', 1)))
          .catch((error) => log.push(error instanceof SuspendedError));
        await (end.returnsEarly ? first : Promise.allSettled([first, later]));
      }, end.options);
      await outcomeAfter('1s');

      await end.interrupt?.(setup);
      await outcomeAfter('20s');

      t.same([limit.activeCount, log], end.keepsLimiter ? [1, []] : [0, [true]]);
      t.notOk((await client.listCheckpoints('main')).some(({ name }) => name === 'late'));
    },
  );

t.test('a loop that catches the suspension neither spins nor resumes its task', async (t) => {
  const { cluster, submit, outcomeAfter } = await start(t);
  let runs = 0;
  let rounds = 0;
  await submit(async (_, { step }) => {
    runs++;
    while (true)
      await step(`try ${rounds++}`, fail, LONG_BACKOFF).catch(() =>
        rounds === 1 ? cluster.sleep('2s') : undefined,
      );
  });

  // A run that has ended rejects 10,000 further steps. After that, a step never settles.
  t.same([await outcomeAfter('1m'), runs, rounds], ['pending', 1, 10_002]);
});

slow.test(
  'an unhandled suspension reaches no listener of the process, but other errors do',
  async (t) => {
    const program = `
    import { createTestCluster } from '${new URL('../../../../src/testing/index.ts', import.meta.url)}';
    process.on('unhandledRejection', (error) => console.log(error.message));
    const main = async (_, { step }) => {
      const call = async (name) => step(name, ({ attempt }) => attempt > 1 || Promise.reject(1));
      const [a, b] = [call('a'), call('b')];
      const c = call('c').catch(() => Promise.reject(new Error('without a cause')));
      return [await a, await b, await c];
    };
    const cluster = await createTestCluster({ handlers: { main } });
    const { id } = await cluster.client.submit('main', null, { backoff: { delay: '3m' } });
    await cluster.advance('5m');
    console.log((await cluster.client.getTask(id)).state);
    await cluster.close();
    Promise.reject(new Error('other'));`;

    const args = ['--input-type=module', '-e', program];
    t.match(await promisify(execFile)(process.execPath, args), { stdout: 'succeeded\nother\n' });
  },
);

for (const trouble of ['none', 'loss', 'shutdown', 'ignored signal'])
  t.test(
    `timeouts use the tries of their step, which the handler can catch: ${trouble}`,
    async (t) => {
      const { cluster, client, log, effect, deploy, submit, outcomeAfter } = await start(t, {
        handlerWait: 0,
      });
      const main: Handler = async (_, { step }) => {
        await step('charge', effect('charge'));
        try {
          await step('ship', ({ attempt, signal }) => {
            log.push(attempt);
            return trouble === 'ignored signal' ? cluster.sleep('3m').then(fail) : hang(signal);
          });
        } catch (error) {
          await step('refund', effect('refund'));
          throw error;
        }
      };

      await submit(main, { timeout: '1m' });
      await outcomeAfter('150s');

      if (trouble === 'loss') await cluster.loseWorker();
      if (trouble === 'shutdown')
        await cluster.workers[0]?.close({ timeout: 0 }).then(() => deploy(main));

      t.equal(await outcomeAfter('20m'), 'timedOut');
      // The first timeout uses no try, because `charge` has finished in that run. A loss or a
      // shutdown interrupts try 2, which is then repeated.
      const repeat = trouble === 'loss' || trouble === 'shutdown' ? [2] : [];
      t.same(log, ['charge', 1, 1, 2, ...repeat, 3, 'refund']);
      const { attempts } = await client.getTask('main');
      t.match(attempts.at(-2), { outcome: 'suspended', reason: 'timed out after 60000 ms' });
    },
  );

t.test(
  'a timeout keeps a late value, repeats no single try, and is an attempt outside steps',
  async (t) => {
    const { cluster, client, log, deploy } = await start(t, { handlerWait: 0 });
    await deploy(async (id, { step, signal }) => {
      await step('first', () => 1);
      if (id === 'outside') {
        log.push(id);
        await hang(signal);
      }
      await step('slow', () => {
        log.push(id);
        return id === 'late' ? cluster.sleep('2m') : hang(signal);
      });
    });

    // The maxAttempts of each task. The step of `late` returns after the timeout, the step of
    // `once` hangs, and `outside` hangs between its steps.
    const attempts = { late: 1, once: 1, outside: 2 };
    for (const [id, maxAttempts] of Object.entries(attempts))
      await client.submit('main', id, { id, maxAttempts, timeout: '1m' });
    await cluster.advance('10m');

    t.same(log.sort(), ['late', 'once', 'outside', 'outside']);
    t.match(await Promise.all(Object.keys(attempts).map((id) => client.getTask(id))), [
      { state: 'succeeded' },
      { state: 'failed', result: { error: /step 'slow' timed out/ } },
      { state: 'failed', attempt: 2 },
    ]);
  },
);

t.test('a deadline ends a task whose timeouts cost no attempts', async (t) => {
  const { cluster, submit, outcomeAfter } = await start(t);
  const main: Handler = async (_, { step }) => {
    for (let n = 0; ; n++) await step(`part ${n}`, () => cluster.sleep('25s'));
  };

  await submit(main, { timeout: '1m', deadline: new Date(START + 600_000) });
  t.equal(await outcomeAfter('9m'), 'running');
  t.match(await outcomeAfter('3m'), /failed|deadline/);
});

// While the task waits for its signal, a deploy adds two steps, removes a step, or removes the
// wait. Each case lists all step bodies that run. The added `audit` fails once, and so runs twice.
for (const [change, expected] of Object.entries({
  added: 'check hold audit audit log release',
  removed: 'check hold release',
  'removed wait': 'check hold release',
}))
  t.test(`a cancel undoes the stored steps after a deploy: ${change}`, async (t) => {
    const { client, log, effect, submit, outcomeAfter } = await start(t);
    let deployed = '';
    await submit(async (_, { step, sleep, waitForSignal, nonCancellable }) => {
      if (deployed !== 'removed') await step('check', effect('check'));
      if (deployed === 'added') {
        await step(
          'audit',
          ({ attempt, signal }) => {
            log.push('audit');
            const shouldFail = attempt === 1 || signal.aborted;
            return shouldFail && fail();
          },
          { ...LONG_BACKOFF, added: true },
        );
        await step('log', effect('log'), { added: true });
      }
      await step('hold', effect('hold'));
      await sleep('settle', '1s');
      try {
        if (deployed !== 'removed wait') await waitForSignal('paid');
        await step('ship', effect('ship'));
      } finally {
        await nonCancellable(() =>
          sleep('grace', '1m').then(() => step('release', effect('release'))),
        );
      }
    });
    await outcomeAfter('1m');

    deployed = change;
    await client.cancel('main');
    t.same([await outcomeAfter('2h'), log.join(' ')], ['cancelled', expected]);
  });

t.test('a cancel still stops a loop whose steps were replaced', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  let prefix = 'mail';
  await submit(async (_, { step, sleep }) => {
    for (let n = 0; n < 30; n++) await step(`${prefix} ${n}`, effect(prefix), { added: true });
    await sleep('rest', '1d');
  });
  await outcomeAfter('1m');

  prefix = 'send';
  await client.cancel('main');
  // The cancel lets only a few added steps run (see cancel-after-deploy.ts).
  t.same([await outcomeAfter('1m'), log.length], ['cancelled', 30 + 11]);
});

t.test('a step that got the cancel behind a lock does not run in a replay', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  const mutex = new Mutex();
  const release = await mutex.acquire();
  await submit(async (_, { step, sleep, nonCancellable }) => {
    await step('charge', effect('charge'));
    await mutex
      .runExclusive(() => step('ship', effect('ship')))
      .catch(() =>
        nonCancellable(() => step('refund', effect('refund')).then(() => sleep('rest', '1m'))),
      );
  });
  await outcomeAfter('1s');

  await client.cancel('main');
  await outcomeAfter('1s');
  release();

  t.same([await outcomeAfter('5m'), log], ['cancelled', ['charge', 'refund']]);
});

t.test(
  'a step that ran at the cancel runs again, although its lock is busy in the replay',
  async (t) => {
    const { client, log, effect, deploy, outcomeAfter } = await start(t, { handlerWait: 0 });
    const toHandler =
      (mutex: Mutex, body: () => unknown): Handler =>
      async (_, { step, nonCancellable }) => {
        const [charged] = await Promise.allSettled([
          mutex.runExclusive(() => step('charge', body)),
          step('reserve', body),
        ]);
        if (charged.status === 'fulfilled')
          await nonCancellable(() => step('refund', effect('refund')));
      };

    // The first worker is closed before it learns whether the card was charged.
    const worker = await deploy(toHandler(new Mutex(), () => new Promise(() => {})));
    await client.submit('main', null, { id: 'main' });
    await outcomeAfter('1s');
    await client.cancel('main');
    await outcomeAfter('1s');
    void worker.close({ timeout: 0, stopTimeout: 0 });
    await outcomeAfter('1s');

    const busy = new Mutex();
    const release = await busy.acquire();
    await deploy(toHandler(busy, () => 'done'));
    await outcomeAfter('5s');
    release();

    t.same([await outcomeAfter('1m'), log], ['cancelled', ['refund']]);
    t.equal((await client.getTask('main')).attempts.length, 2, 'no third run was needed');
  },
);

t.test('a step that the cancel has rejected stays rejected behind a busy lock', async (t) => {
  const { client, log, effect, deploy, outcomeAfter } = await start(t, { handlerWait: 0 });
  const mutex = new Mutex();
  const main: Handler = async (_, { step, sleep, nonCancellable }) => {
    await sleep('pause', '10s');
    await Promise.allSettled([
      mutex.runExclusive(() => step('ship', effect('ship'))),
      step('mail', effect('mail')),
    ]);
    await nonCancellable(() => step('refund', effect('refund')).then(() => sleep('rest', '1m')));
  };

  // No worker is there when the pause ends, so both steps are called, but cannot have begun.
  const worker = await deploy(main);
  await client.submit('main', null, { id: 'main' });
  await outcomeAfter('1s');
  await worker.close();
  await outcomeAfter('20s');
  await client.cancel('main');
  await deploy(main);
  await outcomeAfter('5s');

  const release = await mutex.acquire();
  await outcomeAfter('70s');
  release();

  t.same([await outcomeAfter('5m'), log], ['cancelled', ['refund']]);
});

t.test('a new wait gets the cancel, even if a running step has the same name', async (t) => {
  const { client, cluster, log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, waitForSignal }) => {
    await step('approval', () => cluster.sleep('5s'));
    await waitForSignal('approval').catch((error) => log.push(error.name));
  });
  await outcomeAfter('1s');
  await client.cancel('main');

  t.same([await outcomeAfter('1m'), log], ['cancelled', ['StoppedError']]);
  t.equal((await client.getTask('main')).attempts.length, 1);
});

// The first row is a fault that docs/known-issues.md describes, and the second row is its remedy.
for (const [place, effects] of [
  ['around', ['charge']],
  ['inside', ['charge', 'refund']],
] as const) {
  t.test(`a cancel follows the end of a worker, with a busy limiter ${place} a step`, async (t) => {
    const { client, cluster, log, effect, deploy, outcomeAfter } = await start(t, {
      handlerWait: 0,
    });
    const toHandler =
      (limit: LimitFunction, charge: () => unknown): Handler =>
      async (_, { step, sleep, nonCancellable }) => {
        const [charged] = await Promise.allSettled([
          place === 'around'
            ? limit(() => step('charge', charge))
            : step('charge', () => limit(charge)),
          sleep('pause', '1h'),
        ]);
        if (charged.status === 'fulfilled')
          await nonCancellable(() => step('refund', effect('refund')));
      };

    const worker = await deploy(toHandler(pLimit(1), () => new Promise(() => log.push('charge'))));
    await client.submit('main', null, { id: 'main' });
    await outcomeAfter('1s');
    void worker.close({ timeout: 0, stopTimeout: 0 });
    await outcomeAfter('1s');
    await client.cancel('main');

    const busy = pLimit(1);
    void busy(() => cluster.sleep('5s'));
    await deploy(toHandler(busy, () => 'charged before'));
    t.same([await outcomeAfter('1m'), log], ['cancelled', effects]);
  });
}
