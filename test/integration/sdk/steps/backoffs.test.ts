/**
 * During a short backoff, a step waits for its next try in its slot. After a minute of backoffs,
 * its task is suspended instead. These tests combine that with timeouts, limits, holds and stops.
 *
 * A "run" is one call of the handler, and a "try" is one call of the body of a step. A "hold" keeps
 * a whole queue or group from starting anything for a time.
 *
 * `submit(handler)` starts a worker and submits the task `main`, and `deploy(handler)` only starts
 * a worker. `outcomeAfter(time)` advances the virtual clock, and returns the task's value (null if
 * it returned nothing), or else its error code or its state.
 */
import { Mutex } from 'async-mutex';
import { type Handler, PostponeError, RetryAfterError } from '../../../../src/index.ts';
import { getCurrentOwner } from '../../../../src/worker/executors/handler/current-attempt.ts';
import type { Test } from '../../../support/exact-tap.ts';
import t from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { hang, raise, START, start } from '../../../support/sdk/step-cluster.ts';

const fail = raise(new Error('down'));
const fixedBackoff = (delay: string) => ({ backoff: { delay, maxDelay: delay, jitter: 0 } });

async function setUp(t: Test) {
  const setup = await start(t, { handlerWait: 0 });
  const nowSeconds = () => Math.round((setup.cluster.now() - START) / 1000);

  /**
   * Makes a handler whose parallel steps each succeed on try number `tries`. It logs the second of
   * each try, and the name of any error that it catches. If the task has an input, the handler
   * instead puts a hold on its queue or group.
   */
  const flaky =
    (tries: number, names = ['call']): Handler =>
    (hold, { step }) => {
      if (hold) throw new RetryAfterError('429', hold.delay, { [hold.scope]: true });
      const call = (name: string) =>
        step(name, ({ attempt }) => {
          setup.log.push(nowSeconds());
          return attempt >= tries || fail();
        });
      return Promise.all(names.map(call)).then(
        () => 'done',
        (error) => {
          setup.log.push(error.name);
          return Promise.reject(error);
        },
      );
    };

  return { ...setup, nowSeconds, flaky };
}

t.test('a task is suspended once its backoffs exceed a minute, also across a deploy', async (t) => {
  for (const trouble of ['none', 'deploy']) {
    const { cluster, log, flaky, deploy, submit, outcomeAfter } = await setUp(t);
    await submit(flaky(5), { ...fixedBackoff('30s'), maxAttempts: 5 });
    await outcomeAfter('10s');

    if (trouble === 'deploy')
      await cluster.workers[0]?.close({ timeout: 0 }).then(() => deploy(flaky(5)));

    t.equal(await outcomeAfter('5m'), 'done');
    t.same(log, [0, 30, 60, 'SuspendedError', 90, 'SuspendedError', 120], trouble);
  }
});

t.test(
  'the timeout is paused during a backoff, and each retry gets the whole timeout',
  async (t) => {
    const { cluster, client, log, submit, outcomeAfter } = await setUp(t);
    const main: Handler = (_, { step }) =>
      step('call', async ({ attempt }) => {
        log.push(getCurrentOwner()?.remainingBlockMs(0));
        await cluster.sleep('9s');
        return attempt === 3 || fail();
      });

    await submit(main, { ...fixedBackoff('30s'), timeout: '10s', stopTimeout: '1s' });
    // Each try may block for the whole timeout plus the stop timeout.
    t.same([await outcomeAfter('2m'), log], [true, [11_000, 11_000, 11_000]]);
    t.match(await client.getTask('main'), { attempts: [{ outcome: 'succeeded' }] });
  },
);

t.test('the watchdog limits code that blocks while the timeout is paused', async (t) => {
  const { cluster, log, submit, outcomeAfter } = await setUp(t);
  const main: Handler = (_, { step }) => {
    void cluster.sleep('20s').then(() => log.push(getCurrentOwner()?.remainingBlockMs(4000)));
    return step('call', fail);
  };

  await submit(main, { ...fixedBackoff('30s'), timeout: '10s', stopTimeout: '1s' });
  // Code that has blocked for 4 s has 7 s left of the timeout plus the stop timeout.
  t.same([await outcomeAfter('25s'), log], ['running', [7000]]);
});

t.test('a retry that hangs uses a try, also after a finished step', async (t) => {
  const { log, nowSeconds, submit, outcomeAfter } = await setUp(t);
  const main: Handler = async (_, { step }) => {
    await step('first', () => 1);
    await step('call', ({ attempt, signal }) => {
      log.push(nowSeconds());
      return attempt > 1 ? hang(signal) : fail();
    });
  };

  await submit(main, { ...fixedBackoff('20s'), timeout: '5s' });
  // The second try hangs for the timeout of 5 s, and another backoff of 20 s follows.
  t.same([await outcomeAfter('2m'), log], ['timedOut', [0, 20, 45]]);
});

t.test('a step that hangs times out beside one that waits, is retried or polls', async (t) => {
  // `expected` is the second at which the timeout of 10 s ends. Each retry restarts it, so retries
  // at 4 s and 8 s move it to 18 s. A postponement does not restart it.
  for (const [error, expected] of [
    [new RetryAfterError('429', '30s'), 10],
    [new RetryAfterError('429', '4s'), 18],
    [new PostponeError('4s'), 10],
  ] as const) {
    const { log, nowSeconds, submit, outcomeAfter } = await setUp(t);
    const main: Handler = (_, { step }) =>
      Promise.allSettled([
        step('hangs', ({ signal }) => hang(signal).finally(() => log.push(nowSeconds()))),
        step('fails', raise(error)),
      ]);

    await submit(main, { timeout: '10s' });
    await outcomeAfter('19s');
    t.same(log, [expected]);
  }
});

t.test('a cancel or a deadline ends a backoff, and a wait for a limit', async (t) => {
  for (const delay of ['1s', '40s'])
    for (const end of ['cancelled', 'failed']) {
      const { client, log, flaky, submit, outcomeAfter } = await setUp(t);
      await client.queues.upsert('main', { rateLimit: { max: 1, per: '30s' } });
      await submit(flaky(2), { ...fixedBackoff(delay), deadline: new Date(START + 10_000) });
      t.equal(await outcomeAfter('9s'), 'running');

      if (end === 'cancelled') await client.cancel('main');
      t.same([await outcomeAfter('2s'), log], [end, [0, 'StoppedError']]);
    }
});

t.test('each retry of parallel steps counts once towards both rate limits', async (t) => {
  for (const [queue, group] of [
    ['20s', '7s'],
    ['7s', '20s'],
  ] as const) {
    const { client, log, flaky, submit, outcomeAfter } = await setUp(t);
    await client.queues.upsert('main', {
      rateLimit: { max: 1, per: queue },
      perGroup: { rateLimit: { max: 1, per: group } },
    });

    await submit(flaky(2, ['a', 'b', 'c', 'd']), { group: 'g', timeout: '2s' });
    await client.submit('main', null, { group: 'g' });
    await outcomeAfter('5s');

    // A retry by hand does not get past the limit.
    await client.retry('main');
    t.match((await client.explain('main')).facts.join(), containing('waits for a rate limit'));

    // The four first tries start with their task. The stricter limit then admits one retry every 20
    // s, and at 100 s the second task with its four first tries.
    t.same(
      [await outcomeAfter('100s'), log],
      ['done', [0, 0, 0, 0, 20, 40, 60, 80, 100, 100, 100, 100]],
    );
  }
});

t.test('a spent quota suspends the task at once, and its retry counts once', async (t) => {
  const { client, log, flaky, submit, outcomeAfter } = await setUp(t);
  await client.queues.upsert('main', { rateLimit: { max: 2, per: '1h' } });

  await submit(flaky(4), { ...fixedBackoff('10s'), maxAttempts: 4 });
  t.equal(await outcomeAfter('31s'), 'pending');
  t.same([await outcomeAfter('2h'), log], ['done', [0, 30, 'SuspendedError', 3600, 3630]]);
});

for (const scope of ['queue', 'group'])
  t.test(`a retry waits for another task's hold on its ${scope}`, async (t) => {
    // The hold begins at second 1 and lasts for `delay`, unless a resume ends it at second 21.
    for (const { delay, isResumed, expected } of [
      { delay: '40s', isResumed: false, expected: [0, 41] },
      { delay: '40s', isResumed: true, expected: [0, 21] },
      { delay: '1h', isResumed: false, expected: [0, 'SuspendedError', 3601] },
      { delay: '1h', isResumed: true, expected: [0, 'SuspendedError', 21] },
    ]) {
      const { client, log, flaky, submit, outcomeAfter } = await setUp(t);
      await submit(flaky(2), { ...fixedBackoff('5s'), group: 'g' });
      await outcomeAfter('1s');

      await client.submit('main', { delay, scope }, { group: 'g', maxAttempts: 1 });
      await outcomeAfter('19900ms');
      if (isResumed) await client.queues.resume('main');

      t.same([await outcomeAfter('61m'), log], ['done', expected]);
    }
  });

t.test(
  'under a long limit, a step is still retried while another keeps the run going',
  async (t) => {
    const { client, nowSeconds, submit, outcomeAfter } = await setUp(t);
    await client.queues.upsert('main', { rateLimit: { max: 1, per: '2m' } });
    await submit((_, { step }) => {
      const call = step('call', ({ attempt }) => (attempt > 1 ? nowSeconds() : fail()));
      return step('watch', () => call);
    });

    t.equal(await outcomeAfter('3m'), 120);
  },
);

t.test('a close waits for a backoff until its timeout, and throws nothing', async (t) => {
  for (const [delay, state] of [
    [5, 'done'],
    [30, 'pending'],
  ] as const) {
    const { cluster, log, flaky, deploy, submit, outcomeAfter } = await setUp(t);
    await submit(flaky(2), fixedBackoff(`${delay}s`));
    await outcomeAfter('0s');

    await cluster.workers[0]?.close();
    t.equal(await outcomeAfter('0s'), state);

    await deploy(flaky(2));
    t.same([await outcomeAfter('1m'), log], ['done', [0, delay]]);
  }
});

t.test(
  'a closing worker leaves the last retry to another worker, and throws nothing',
  async (t) => {
    const { cluster, client, log, nowSeconds, flaky, deploy, submit, outcomeAfter } =
      await setUp(t);
    await submit(flaky(Number.POSITIVE_INFINITY), fixedBackoff('2s'));
    await outcomeAfter('0s');

    await deploy(flaky(1));
    await cluster.workers[0]?.close();

    t.equal(nowSeconds(), 4, 'the close does not wait for its timeout');
    t.same([await outcomeAfter('1s'), log], ['done', [0, 2, 4]]);
    t.match(await client.getTask('main'), {
      attempts: [{ outcome: 'suspended' }, { outcome: 'succeeded' }],
    });
  },
);

t.test('first tries still start on a closing worker, beside a retry that it leaves', async (t) => {
  const { cluster, log, deploy, submit, outcomeAfter } = await setUp(t);
  const handlerOf =
    (worker: string): Handler =>
    async (_, { step }) => {
      const run = (name: string) => void log.push(`${name} on ${worker}`);
      const call = step('call', () => (worker === 'old' ? fail() : run('call')), {
        maxAttempts: 2,
      });
      const others = step('slow', () => cluster.sleep('5s')).then(() =>
        step('once', () => run('once'), { maxAttempts: 1 }),
      );
      await Promise.all([call, others]).catch((error) => log.push(error.name));
      return 'done';
    };

  await submit(handlerOf('old'), { ...fixedBackoff('1s'), maxAttempts: 1 });
  await outcomeAfter('0s');

  await deploy(handlerOf('new'));
  await cluster.workers[0]?.close();
  t.same([await outcomeAfter('1s'), log], ['done', ['once on old', 'call on new']]);
});

t.test('a last retry is also left if its backoff has ended in an earlier run', async (t) => {
  const { cluster, log, deploy, submit, outcomeAfter } = await setUp(t);
  const handlerOf =
    (worker: string): Handler =>
    async (_, { step }) => {
      await cluster.sleep('1s');
      return step('call', () => {
        log.push(worker);
        return worker === 'new' || fail();
      });
    };

  await submit(handlerOf('old'), { ...fixedBackoff('2m'), maxAttempts: 2 });
  // The backoff ends at 121 s, so the second run is now in the sleep before its step.
  await outcomeAfter('121500ms');

  await cluster.workers[0]?.close();
  await deploy(handlerOf('new'));
  t.same([await outcomeAfter('1m'), log], [true, ['old', 'new']]);
});

t.test(
  'a timeout costs no attempt if the task waited for a lock held during a backoff',
  async (t) => {
    const { cluster, client, deploy } = await setUp(t);
    const mutex = new Mutex();
    await deploy(async (id, { step }) => {
      if (id === 'begun') await step('first', () => 1);
      if (id === 'slow') await cluster.sleep('31s');
      await mutex.runExclusive(() =>
        step('call', ({ attempt }) => id !== 'holder' || attempt > 1 || fail()),
      );
    });
    // The outcome of each task's first attempt. `holder` keeps the lock during its backoff, and
    // `next` and `begun` wait for it. `once` has only one attempt, and `slow` is late by its own
    // fault.
    const expected = {
      holder: 'succeeded',
      next: 'suspended',
      begun: 'suspended',
      once: 'timedOut',
      slow: 'timedOut',
    };

    for (const id of Object.keys(expected))
      await client.submit('main', id, {
        id,
        ...fixedBackoff('30s'),
        timeout: '10s',
        maxAttempts: id === 'once' ? 1 : 2,
      });
    await cluster.advance('40s');

    for (const [id, outcome] of Object.entries(expected))
      t.equal((await client.getTask(id)).attempts[0]?.outcome, outcome, id);
  },
);
