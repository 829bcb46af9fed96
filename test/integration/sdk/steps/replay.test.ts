/**
 * What a handler sees of its steps: retries, errors, checkpoints, its input, deploys and cancels.
 *
 * A "run" is one call of the handler, and a "try" is one call of the body of a step.
 * `submit(handler)` starts a worker and submits the task `main`, and `deploy(handler)` only starts
 * a worker. `outcomeAfter(time)` advances the virtual clock, and returns the task's value (null if
 * it returned nothing), or else its error code or its state. `effect(name)` is a step's body that
 * adds `name` to `log`.
 */

import { once } from 'node:events';
import { ProxyTracerProvider, trace } from '@opentelemetry/api';
import { z } from 'zod';
import {
  type Handler,
  NonRetryableError,
  PostponeError,
  RetryAfterError,
  StoppedError,
  withMiddleware,
} from '../../../../src/index.ts';
import { traceAttempts } from '../../../../src/opentelemetry/index.ts';
import t from '../../../support/exact-tap.ts';
import { ONCE, raise, START, start } from '../../../support/sdk/step-cluster.ts';

t.test('a step has its own count and backoff, which its errors can override', async (t) => {
  const { cluster, client, log, submit, outcomeAfter } = await start(t);
  const errors = [
    new Error('a'),
    new PostponeError('5m'),
    new Error('b'),
    new RetryAfterError('c', '9m'),
  ];
  const policy = { maxAttempts: 4, backoff: { delay: '1m' } };
  await submit((_, { step }) =>
    step(
      'call',
      ({ attempt }) => {
        log.push([attempt, Math.round((cluster.now() - START) / 60_000)]);
        throw errors.shift() ?? Object.assign(new Error('d'), { code: 'last' });
      },
      policy,
    ),
  );

  t.equal(await outcomeAfter('30s'), 'running', 'a backoff of a minute keeps its slot');
  t.equal(await outcomeAfter('1m'), 'pending', 'a longer wait holds no slot');
  t.equal(await outcomeAfter('1h'), 'last');
  // Each pair is the number of a try and its minute. A postponement does not use up a try.
  t.same(log.join(' '), '1,0 2,1 2,6 3,8 4,17');
  t.match(await client.getTask('main'), { attempt: 1 });

  await client.retry('main');
  await outcomeAfter('1s');
  t.same(log.length, 6, 'a retry reopens the step');
  // The tries are counted from 1 again.
  t.match(String(log[5]), /^1,/);
});

t.test('a traced step keeps its options', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  const { main } = withMiddleware(traceAttempts()).defineHandlers({
    main: (_: unknown, { step }) => step('once', () => Promise.reject(log.push('try')), ONCE),
  });

  await submit(main);
  t.equal(await outcomeAfter('1m'), 'failed');
  t.same(log, ['try']);
});

t.test('traced steps and children keep their undo, which gets a span', async (t) => {
  const spans: string[] = [];
  const tracer = new ProxyTracerProvider().getTracer('quorate');
  const startActiveSpan = (name: string, ...values: unknown[]) =>
    spans.push(name) && Reflect.apply(tracer.startActiveSpan, tracer, [name, ...values]);
  trace.setGlobalTracerProvider({ getTracer: () => ({ startActiveSpan }) as never });
  t.teardown(() => trace.disable());

  const { log, submit, outcomeAfter } = await start(t);
  const { main } = withMiddleware(traceAttempts()).defineHandlers({
    async main(_: unknown, { step, runChildren }) {
      await runChildren('parts', [{ name: 'echo', input: 1 }], {
        undo: ([child]) => log.push(child?.value),
      });
      await step('once', raise('down'), { ...ONCE, undo: (value) => log.push(value) });
    },
  });

  await submit(main);
  t.equal(await outcomeAfter('1m'), 'failed');
  t.same(log, [undefined, 1]);
  t.same(spans.slice(-2), ['undo once', 'undo parts']);
});

t.test('a step that has lost a race is still retried, but nothing follows it', async (t) => {
  const { log, effect, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) =>
    Promise.race([
      step('flaky', ({ attempt }) => (attempt < 3 ? raise('down')() : log.push('flaky'))).then(() =>
        step('next', effect('next')),
      ),
      step('quick', () => 'quick'),
    ]),
  );

  t.equal(await outcomeAfter('1m'), 'quick');
  t.same(log, ['flaky']);
});

t.test('a wait that has lost a race does not suspend middleware that is finishing', async (t) => {
  const { cluster, submit, outcomeAfter } = await start(t);
  const { main } = withMiddleware((_input, _context, next) =>
    next().finally(() => cluster.sleep('1s')),
  ).defineHandlers({
    main: (_: unknown, { step, waitForSignal }) =>
      Promise.race([waitForSignal('stop'), step('work', () => 'done')]),
  });

  await submit(main);
  t.equal(await outcomeAfter('1m'), 'done');
});

t.test('every run gets the same copy of an error, without credentials', async (t) => {
  class PaymentError extends NonRetryableError {
    readonly #reason = 'funds';
    get reason(): string {
      return this.#reason;
    }
  }
  class CardError extends PaymentError {}

  const response = { status: 402, headers: { 'set-cookie': 'a', age: '1' }, self: {} };
  response.self = response;
  const thrown = [
    Object.assign(new CardError('no', { cause: new TypeError('why') }), {
      body: 'x'.repeat(100_000),
      response,
      config: { data: 'card number' },
      socket: new Map(),
    }),
    new AggregateError([new RangeError('one'), 2]),
    new DOMException('late', 'TimeoutError'),
    { status: 404 },
    undefined,
  ];

  const { log, submit, outcomeAfter } = await start(t);
  await submit({
    errors: [PaymentError, CardError],
    async run(_, { step, sleep }) {
      const [card, many, late, ...rest] = await Promise.all(
        thrown.map((error, index) => step(`s${index}`, raise(error), ONCE).catch((copy) => copy)),
      );
      log.push([
        { isPaymentError: card instanceof PaymentError, isCardError: card instanceof CardError },
        { isCauseTypeError: card.cause instanceof TypeError },
        { ...card },
        { isFirstRangeError: many.errors[0] instanceof RangeError, second: many.errors[1] },
        { name: late.name, code: late.code },
        rest,
      ]);
      await sleep('nap', '1s');
    },
  });

  t.equal(await outcomeAfter('1m'), null);
  const expected = [
    { isPaymentError: true, isCardError: true },
    { isCauseTypeError: true },
    { nonRetryable: true, reason: 'funds', response: { status: 402, headers: { age: '1' } } },
    { isFirstRangeError: true, second: 2 },
    // 23 is DOMException.TIMEOUT_ERR.
    { name: 'TimeoutError', code: 23 },
    [{ status: 404 }, undefined],
  ];
  // One entry is from the first run, and one from the replay after the sleep.
  t.same(log, [expected, expected]);
});

t.test('a handler cannot catch a call that is not valid', async (t) => {
  const calls: Record<string, Handler> = {
    iterator: (_, { step }) => step('a', () => ({ ids: [new Set().values()] })),
    nan: (_, { setCheckpoint }) => setCheckpoint('a', Number.NaN),
    duration: (_, { sleep }) => sleep('a', 'soon'),
    policy: (_, { step }) => step('a', () => 1, { maxAttempts: 0 }),
    input: (_, { runChildren }) => runChildren('a', [{ name: 'echo', input: new Date() }]),
    inBody: (_, { step, setCheckpoint }) => step('a', () => setCheckpoint('', 1).catch(() => 1)),
  };

  const { cluster, client, log, deploy } = await start(t);
  await deploy((name, context) =>
    Promise.resolve(calls[name]?.(null, context)).then(
      () => log.push(name),
      (error) => log.push(`${name} ${error.name}`),
    ),
  );

  for (const name of Object.keys(calls))
    await t.rejects(client.run('main', name), { code: 'invalidStep' }, name);
  await cluster.advance(0);
  // No handler sees the real error. A `step` rejects only because its run has ended, and the other
  // calls never settle.
  t.same(log, ['iterator SuspendedError', 'policy SuspendedError', 'inBody SuspendedError']);
});

t.test('checkpoints replay between steps, and are a cursor inside one', async (t) => {
  const { cluster, log, submit, outcomeAfter } = await start(t);
  cluster.loseWorkerAtEachStep('main');
  await submit(async (_, { step, sleep, getCheckpoint, setCheckpoint }) => {
    const read = (name: string) => getCheckpoint<number>(name) ?? 0;
    for (const round of [1, 2]) {
      await setCheckpoint('total', read('total') + 10);
      await setCheckpoint('row', 0);
      await step(`import ${round}`, async ({ attempt }) => {
        for (let row = read('row'); row < 3; row++) {
          if (row === attempt) throw new Error('down');
          log.push(`${round}.${row}`);
          await setCheckpoint('row', row + 1);
        }
      });
      await setCheckpoint('total', read('total') + read('row'));
      await sleep(`nap ${round}`, '1s');
    }
    return read('total');
  });

  // Each of the two rounds adds 10, and then its 3 rows.
  t.equal(await outcomeAfter('1m'), 26);
  t.same(log.join(' '), '1.0 1.1 1.2 2.0 2.1 2.2');
});

t.test('a task keeps what its schema first made of the input', async (t) => {
  const { cluster, submit, outcomeAfter } = await start(t);
  let serial = 0;
  const input = z.object({
    at: z.coerce.date().refine((at) => at.getTime() > cluster.now()),
    items: z.array(z.string()),
    serial: z.number().default(() => ++serial),
  });
  const serials = new Set();
  const run: Handler = async ({ at, items, serial }, { sleep }) => {
    serials.add(serial);
    const first = items.shift();
    await sleep('until', at.getTime() - cluster.now());
    return [first, serials.size];
  };

  await submit({ input, run }, {}, { at: START + 60_000, items: ['a', 'b'] });
  // The replay gets the unshifted list and the same serial, although the date is no longer in the
  // future.
  t.same(await outcomeAfter('2m'), ['a', 1]);
});

t.test('a deploy may add, remove and reorder steps, but not reuse a name', async (t) => {
  const { cluster, client, log, deploy } = await start(t);
  let isNew = false;
  await deploy(async (change, { step, sleep, runChildren }) => {
    const stepNames = isNew ? 'cda' : 'abc';
    for (const name of change === 'steps' ? stepNames : []) await step(name, () => log.push(name));
    if (change === 'kind') await (isNew ? sleep('a', 1) : step('a', () => 1));
    const child = { name: 'echo', input: isNew ? { a: 1, b: 2 } : { b: 2, a: 1 } };
    const hasNoChildren = isNew ? change === 'emptied' : change === 'filled';
    await runChildren('parts', hasNoChildren ? [] : [child]);
    await sleep('nap', '1m');
  });

  // Each task meets one change: other steps, a step that becomes a sleep, or a list of children
  // that becomes empty or stops being empty. The order of an input's keys does not matter.
  const ids = ['steps', 'kind', 'emptied', 'filled'];
  for (const id of ids) await client.submit('main', id, { id });
  await cluster.advance('1s');

  isNew = true;
  await cluster.advance('2m');

  const tasks = await Promise.all(ids.map((id) => client.getTask(id)));
  t.same(
    tasks.map(({ state, result }) => result?.errors[0]?.code ?? state),
    ['succeeded', 'stepMismatch', 'stepMismatch', 'stepMismatch'],
  );
  t.same(log.join(''), 'abcd');
});

t.test(
  'a cancel stops a loop that catches errors, and the undoing can wait and retry',
  async (t) => {
    const { cluster, client, log, effect, submit, outcomeAfter } = await start(t);
    await submit(async (_, { step, sleep, runChildren, waitForSignal, nonCancellable }) => {
      let stop: unknown;
      const keep = (error: unknown) => {
        stop = error;
      };
      for (const n of [1, 2, 3])
        await step(`mail ${n}`, () => cluster.sleep('1m').then(effect(n))).catch(keep);
      await waitForSignal('ok').catch(keep);
      await nonCancellable(async () => {
        await sleep('grace', '1h');
        const [value] = await runChildren('undo', [
          { name: 'echo', input: await waitForSignal('ok') },
        ]);
        await step('refund', ({ attempt, signal }) => {
          if (attempt === 1) throw new Error('down');
          log.push([value, signal.aborted, stop instanceof StoppedError && stop.reason]);
        });
      });
    });

    // The cancel comes during the second mail, which still finishes.
    await outcomeAfter('90s');
    await client.cancel('main');
    t.equal(await outcomeAfter('2h'), 'pending');

    await client.signal('main', 'ok', 'yes');
    t.equal(await outcomeAfter('1m'), 'cancelled');
    t.same(log, [1, 2, ['yes', false, 'cancelled']]);
  },
);

// The first run ends in a sleep or by a shutdown, both before `charge`, or by the loss of its
// worker inside `charge`. Only after the loss may the step have had an effect.
for (const [where, expected] of [
  ['sleep', ['undo']],
  ['shutdown', ['undo']],
  ['loss', ['charge', 'charge', 'undo']],
] as const)
  t.test(`a step runs after a cancel only if it may have begun: ${where}`, async (t) => {
    const { cluster, client, log, effect, deploy, submit, outcomeAfter } = await start(t);
    const main: Handler = async (_, { step, sleep, nonCancellable }) => {
      try {
        await (where === 'sleep' ? sleep('first', '2s') : step('first', () => cluster.sleep('2s')));
        await step('charge', async () => {
          log.push('charge');
          return log.length === 1 && cluster.loseWorker();
        });
        await step('ship', effect('ship'));
      } finally {
        await nonCancellable(() => step('undo', effect('undo')));
      }
    };

    await submit(main);
    await outcomeAfter('1s');

    // The pause holds back the next run until the cancel has arrived.
    await client.queues.pause('main');
    if (where === 'shutdown') void cluster.workers[0]?.close({ timeout: 0 });
    t.equal(await outcomeAfter('1m'), 'pending');

    await client.cancel('main');
    await client.queues.resume('main');
    await deploy(main);
    t.equal(await outcomeAfter('1m'), 'cancelled');
    t.same(log, expected);
  });

t.test('a handler that reacts to the shutdown of its worker starts no children', async (t) => {
  const { cluster, client, deploy, submit, outcomeAfter } = await start(t);
  const main: Handler = async (_, { step, runChildren, signal }) => {
    await step('charge', () => cluster.sleep('2s'));
    if (signal.aborted) await runChildren('refund', [{ name: 'echo' }]);
  };

  await submit(main);
  await outcomeAfter('1s');

  void cluster.workers[0]?.close({ timeout: 0 });
  await deploy(main);

  t.equal(await outcomeAfter('1m'), null);
  t.match(await client.listCheckpoints('main'), [{ name: 'charge' }]);
});

t.test('a checkpoint between steps does not throw when its worker is lost', async (t) => {
  const { cluster, log, effect, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, setCheckpoint, attempt }) => {
    await step('first', () => 1);
    if (attempt === 1) await cluster.loseWorker();
    await setCheckpoint('a', 1).then(effect('stored'), effect('caught'));
  });

  t.equal(await outcomeAfter('1s'), null);
  t.same(log, ['stored']);
});

t.test('an endless loop hands over to one successor, also if its worker is lost', async (t) => {
  const { cluster, client, log, submit, outcomeAfter } = await start(t);
  cluster.loseWorkerAtEachStep('main');
  await submit(
    async (generation: number, { step, sleep }) => {
      await sleep('pause', '1h');
      await step('hand over', async () => {
        await client.submit('main', generation + 1, { id: `main-${generation + 1}` });
      });
      log.push(generation);
    },
    {},
    0,
  );

  await outcomeAfter('200m');
  t.same(log, [0, 1, 2]);
});

t.test('a step with one attempt is not repeated after a loss, until it is retried', async (t) => {
  const { cluster, client, log, effect, submit, outcomeAfter } = await start(t);
  cluster.loseWorkerAtEachStep('main');
  await submit(async (_, { step }) => {
    await step('repeatable', effect('repeatable'));
    await step('once', effect('once'), ONCE);
    return 'done';
  });

  t.equal(await outcomeAfter('10m'), 'stepInterrupted');
  t.same(log.splice(0), ['repeatable', 'repeatable', 'once']);

  await client.retry('main');
  t.equal(await outcomeAfter('10m'), 'done');
  t.same(log, ['once']);
});

t.test('a handler can catch the shutdown of a step with one attempt', async (t) => {
  const { client, log, deploy, outcomeAfter } = await start(t);
  let onBegun = (): void => {};
  const begun = new Promise<void>((resolve) => {
    onBegun = resolve;
  });
  const main: Handler = (_, { step }) =>
    step(
      'once',
      async ({ signal }) => {
        onBegun();
        log.push('once');
        if (log.length === 1) await once(signal, 'abort');
      },
      ONCE,
    ).catch(({ code }) => `caught ${code}`);

  const worker = await deploy(main);
  await client.submit('main', null, { id: 'main' });
  await begun;

  await worker.close({ timeout: 0 });
  await deploy(main);

  t.equal(await outcomeAfter('1m'), 'caught stepInterrupted');
  t.same(log, ['once']);
});

t.test('a step with one attempt continues after a postponement', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  const poll = () => {
    log.push('try');
    if (log.length < 3) throw new PostponeError('1m');
    return 'done';
  };
  await submit((_, { step }) => step('once', poll, ONCE));
  t.equal(await outcomeAfter('10m'), 'done');
});

t.test('a step with one attempt still runs if its attempt ends before its body', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  // An iterator cannot be stored, which ends the attempt while the start of the second step is written.
  const values = [[1, 2].values()];
  await submit(async (_, { step }) => {
    await Promise.all([step('first', () => values.pop()), step('once', effect('once'), ONCE)]);
    return 'done';
  });

  t.same([await outcomeAfter('1m'), log], ['invalidStep', []]);

  await client.retry('main');
  t.same([await outcomeAfter('1m'), log], ['done', ['once']]);
});
