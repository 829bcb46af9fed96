/**
 * Handlers that wait for one signal again and again. No signal that was accepted may vanish.
 *
 * `continueAsNew(input)` restarts a handler with an empty history. Most handlers here use that
 * input to count their rounds.
 */
import { type HandlerContext, type Handlers, withMiddleware } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

type Run = (input: number, context: HandlerContext) => unknown;

/** Submits one task of the handler `main`, with the input 0. `send` sends it the signal `item`. */
async function start(t: Test, main: Run, wrap = (run: Run): Handlers => ({ main: run })) {
  const nap: Run = (_, { sleep }) => sleep('nap', '9d');
  const handlers: Handlers = { ...wrap(main), nap };
  const cluster = await createTestCluster({ handlers, handlerWait: '20s' });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  await client.submit('main', 0, { id: 'task', delay: '1s' });

  return {
    cluster,
    client,
    send: (value: string) => client.signal('task', 'item', value, { requestId: value }),
    /** The task's value, the code of its error, or its state, after this much time. */
    async outcomeAfter(duration: string): Promise<unknown> {
      await cluster.advance(duration);
      const { state, result } = await client.getTask('task');
      if (state === 'succeeded') return result?.value;
      return state === 'failed' ? result?.errors[0]?.code : state;
    },
  };
}

type Story = Awaited<ReturnType<typeof start>>;

t.test(
  'a second wait for a signal is refused while the first is open, until a deploy',
  async (t) => {
    let isRepaired = false;
    const story = await start(t, async (_, { sleep, waitForSignal }) => {
      let item = waitForSignal('item');
      for (let round = 0; ; round++) {
        const value = await Promise.race([item, sleep(`round ${round}`, '1m')]);
        if (value !== undefined) return value;
        if (!isRepaired) item = waitForSignal('item');
      }
    });

    t.equal(await story.outcomeAfter('90s'), 'duplicateWait');

    isRepaired = true;
    await story.client.retry('task');
    await story.outcomeAfter('2m');
    await story.send('a');
    t.equal(await story.outcomeAfter('1s'), 'a');
  },
);

t.test('waits that begin together, or are concurrent, each take a signal', async (t) => {
  const story = await start(t, (_, { sleep, waitForSignal }) =>
    Promise.all([
      waitForSignal('item'),
      waitForSignal('item'),
      sleep('first', '1s').then(() => waitForSignal('item', { concurrent: true })),
    ]),
  );

  await story.outcomeAfter('1m');
  for (const value of 'abc') await story.send(value);
  t.same(await story.outcomeAfter('1s'), ['a', 'b', 'c']);
});

t.test('a wait that a cancel ends is not in the way of the undoing', async (t) => {
  const story = await start(t, (_, { sleep, waitForSignal, nonCancellable }) =>
    Promise.race([sleep('limit', '1d'), waitForSignal('item')]).finally(() =>
      nonCancellable(() => waitForSignal('item')),
    ),
  );

  await story.outcomeAfter('1m');
  await story.client.cancel('task');
  // The second wait is open, and has not failed with `duplicateWait`.
  t.equal(await story.outcomeAfter('1m'), 'pending');
});

/** The smallest validator that a Standard Schema (`~standard`) needs. */
const validate = (value: unknown) => ({ value: Number(value) });
const wrappers = {
  plain: undefined,
  'with a schema and middleware': (run: Run): Handlers =>
    withMiddleware((_input, _context, next) => next()).defineHandlers({
      main: { input: { '~standard': { version: 1, vendor: 'test', validate } }, run: run as never },
    }),
};

for (const [name, wrap] of Object.entries(wrappers))
  t.test(`continueAsNew keeps signals and their ids, through lost workers: ${name}`, async (t) => {
    const effects = new Map<string, string>();
    const main: Run = async (round, { step, waitForSignal, continueAsNew }) => {
      const item = await waitForSignal('item');
      await step(
        'use',
        ({ idempotencyKey }) => void effects.set(idempotencyKey, `${round}${item}`),
      );
      return round === 3 ? 'done' : continueAsNew(round + 1);
    };

    const story = await start(t, main, wrap);
    story.cluster.loseWorkerAtEachStep('main');
    for (const value of 'abc') await story.send(value);
    await story.outcomeAfter('5m');
    t.match(await story.client.listCheckpoints('task'), [{ kind: 'wait' }]);

    // The repeated signal `a` must be ignored, although its round is over.
    for (const value of 'ad') await story.send(value);
    t.equal(await story.outcomeAfter('5m'), 'done');
    t.same([...effects.values()], ['0a', '1b', '2c', '3d']);
  });

t.test('continueAsNew completes steps, cancels children, and keeps unused signals', async (t) => {
  const story: Story = await start(
    t,
    (round, { step, waitForSignal, runChildren, continueAsNew }) => {
      if (round === 1) return Promise.all([waitForSignal('item'), waitForSignal('item')]);
      void waitForSignal('item');
      void runChildren('children', [{ name: 'nap' }]);
      void step('late', async ({ attempt }) => {
        if (attempt === 1) throw new Error('once');
        for (const value of 'ab') await story.send(value);
      });
      return continueAsNew(1);
    },
  );

  t.same(await story.outcomeAfter('5m'), ['a', 'b']);
  t.match(await story.client.listTasks({ queue: 'nap' }), [{ state: 'cancelled' }]);
});

for (const isCancelAwaited of [true, false])
  t.test(
    `a cancel ${isCancelAwaited ? 'before' : 'during'} continueAsNew is undone once`,
    async (t) => {
      const undone: number[] = [];
      const story: Story = await start(
        t,
        async (round, { step, continueAsNew, nonCancellable }) => {
          try {
            const cancelled = step('cancel', async () => void (await story.client.cancel('task')));
            if (isCancelAwaited || round > 0) await cancelled;
            await continueAsNew(round + 1);
          } finally {
            await nonCancellable(() => step('undo', () => undone.push(round)));
          }
        },
      );

      t.equal(await story.outcomeAfter('1m'), 'cancelled');
      // A cancel that round 0 has not waited for reaches round 1 instead.
      t.same(undone, [isCancelAwaited ? 0 : 1]);
    },
  );

t.test('a cancel ends a handler that only calls continueAsNew', async (t) => {
  const story: Story = await start(t, (round, { continueAsNew }) => {
    if (round === 2) void story.client.cancel('task');
    return round === 200 ? 'unnoticed' : continueAsNew(round + 1);
  });
  t.equal(await story.outcomeAfter('1m'), 'cancelled');
});

t.test('a retry gets the latest input, and a fresh retry the first input', async (t) => {
  const inputs: unknown[] = [];
  const large = 'x'.repeat(5000);
  const story = await start(t, (input, { continueAsNew }) => {
    inputs.push(input);
    if (input === 0) return continueAsNew(large);
    throw Object.assign(new Error('broken'), { nonRetryable: true });
  });

  for (const fresh of [false, true]) {
    await story.outcomeAfter('1m');
    await story.client.retry('task', { fresh });
  }
  await story.outcomeAfter('1m');

  // The first run sees two inputs, the plain retry one, and the fresh retry both again.
  t.same(inputs, [0, large, large, 0, large]);
});

t.test('continueAsNew is refused inside a step', async (t) => {
  const story = await start(t, (_, { step, continueAsNew }) =>
    step('outer', () => continueAsNew(1)),
  );
  t.equal(await story.outcomeAfter('1m'), 'nestedStep');
});
