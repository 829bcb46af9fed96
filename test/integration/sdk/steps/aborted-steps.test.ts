/**
 * A step is "aborted" if it noticed a cancel and then returned, so its value may be only half an
 * answer. A retry of its task is refused until the user chooses to repeat or to keep that step. A
 * step that did not notice the cancel, such as a payment, is always kept.
 *
 * `submit(handler)` starts a worker and submits the task `main`, and `deploy(handler)` only starts
 * a worker. `outcomeAfter(time)` advances the virtual clock, and returns the task's value (null if
 * it returned nothing), or else its error code or its state.
 */
import { EventEmitter } from 'node:events';
import type { Handler, HandlerContext } from '../../../../src/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { hang, ONCE, start } from '../../../support/sdk/step-cluster.ts';

const REFUSED = { code: 'retryRejected', message: /the step "answer" .*returned after the cancel/ };

async function open(t: Test) {
  const setup = await start(t, { handlerWait: 0 });
  const { cluster, client, log } = setup;

  /** Reads six tokens, one each second, and ends quietly when it is told to stop. */
  const read = async (shouldStop: () => boolean): Promise<number> => {
    let tokens = 0;
    for (; tokens < 6 && !shouldStop(); tokens++) await cluster.sleep('1s');
    return tokens;
  };

  const pay = async () => {
    await cluster.sleep('3s');
    log.push('paid');
  };
  const answer: Handler = (_, { step }) => step('answer', ({ signal }) => read(listenTo(signal)));

  /** Cancels during the second token, so an aborted `read` returns 2, and a whole one 6. */
  const cancelMidway = async (ids = ['main']) => {
    await cluster.advance('1500ms');
    for (const id of ids) await client.cancel(id);
    await cluster.advance('7s');
  };

  return { ...setup, read, pay, answer, cancelMidway };
}

type Setup = Awaited<ReturnType<typeof open>>;

/** Like many clients, this never removes its listener. */
function listenTo(signal: AbortSignal): () => boolean {
  const request = new AbortController();
  signal.addEventListener('abort', () => request.abort(signal.reason));
  return () => request.signal.aborted;
}

type Story = (context: HandlerContext, setup: Setup) => unknown;

const ABORTED: Record<string, Story> = {
  'listens to its signal': (context, { answer }) => answer(null, context),
  'polls its signal': ({ step }, { read }) =>
    step('answer', ({ signal }) => read(() => signal.aborted)),
  "polls the handler's signal": ({ step, signal }, { read }) =>
    step('answer', () => read(() => signal.aborted)),
  "derives a signal from the handler's": ({ step, signal }, { read }) =>
    step('answer', () => read(listenTo(AbortSignal.any([signal])))),
  'is stopped by a listener from before the steps': ({ step, signal }, { read }) => {
    const shouldStop = listenTo(signal);
    return step('answer', () => read(shouldStop));
  },
  'uses a signal that was derived between the steps': async ({ step, signal }, { read }) => {
    await step('first', () => {});
    const derived = AbortSignal.any([signal]);
    return step('answer', () => read(() => derived.aborted));
  },
  'looks at its signal in the callback of a shared emitter': ({ step }, { cluster }) => {
    const stream = new EventEmitter();
    void cluster.sleep('2s').then(() => stream.emit('data'));
    return step(
      'answer',
      ({ signal }) =>
        new Promise((resolve) => stream.on('data', () => resolve(signal.aborted ? 2 : 6))),
    );
  },
  'has only one try': ({ step }, { read }) =>
    step('answer', ({ signal }) => read(listenTo(signal)), ONCE),
};

for (const [name, story] of Object.entries(ABORTED))
  t.test(`a retry needs a choice for a step that ${name}`, async (t) => {
    const setup = await open(t);
    const { client, submit, outcomeAfter, cancelMidway } = setup;
    await submit((_, context) => story(context, setup));
    await cancelMidway();

    await t.rejects(client.retry('main'), REFUSED);
    await client.retry('main', { abortedSteps: 'repeat' });
    t.equal(await outcomeAfter('7s'), 6);
  });

const FINISHED: Record<string, Story> = {
  'never looks at its signal': ({ step }, { pay }) => step('pay', pay),
  'has checked its signal only before the cancel': ({ step }, { pay }) =>
    step('pay', ({ signal }) => (signal.aborted ? null : pay())),
  'follows a step that has left a listener behind': async ({ step, signal }, { pay }) => {
    await step('first', () => void listenTo(signal));
    signal.throwIfAborted();
    await step('pay', pay);
  },
  'is protected from the cancel': ({ step, nonCancellable }, { pay }) =>
    nonCancellable(() => step('pay', ({ signal }) => Promise.race([pay(), hang(signal)]))),
};

for (const [name, story] of Object.entries(FINISHED))
  t.test(`a plain retry keeps a step that ${name}`, async (t) => {
    const setup = await open(t);
    const { client, submit, outcomeAfter, cancelMidway, log } = setup;
    await submit((_, context) => story(context, setup));
    await cancelMidway();

    await client.retry('main');
    t.same([await outcomeAfter('7s'), log], [null, ['paid']]);
  });

t.test('only the aborted step is repeated, and each cancel needs its own choice', async (t) => {
  const { client, submit, outcomeAfter, cancelMidway, answer, pay, log } = await open(t);
  await submit((_, context) => Promise.all([answer(null, context), context.step('pay', pay)]));

  for (const abortedSteps of ['repeat', 'keep'] as const) {
    await cancelMidway();
    await t.rejects(client.retry('main'), REFUSED);
    await client.retry('main', { abortedSteps });
  }

  // The last choice has kept the half answer of two tokens, and the payment ran only once.
  t.same([await outcomeAfter('7s'), log], [[2, null], ['paid']]);

  const steps = (await client.listCheckpoints('main')).filter(({ kind }) => kind === 'step');
  t.same(
    steps.map(({ name, wasAborted }) => `${name} ${wasAborted}`),
    ['pay undefined', 'answer true'],
  );
});

t.test(
  'a saga gets the value of an aborted step, and is not continued after undoing',
  async (t) => {
    const { client, submit, cancelMidway, answer, effect, log } = await open(t);
    await submit(async (_, context) => {
      const tokens = await answer(null, context);
      await context.nonCancellable(() => context.step('undo', effect(tokens)));
    });
    await cancelMidway();

    t.same(log, [2]);
    await t.rejects(client.retry('main', { abortedSteps: 'repeat' }), {
      message: /acted on the cancel/,
    });
  },
);

t.test('a bulk retry names the task with an aborted step, and retries the others', async (t) => {
  const { client, submit, outcomeAfter, cancelMidway, answer } = await open(t);
  await submit(answer);
  await client.submit('echo', null, { id: 'other', delay: '1m' });
  await cancelMidway(['main', 'other']);

  const { changed, rejected } = await client.retryTasks({ state: 'cancelled' });
  t.match({ changed, rejected }, { changed: 1, rejected: [{ id: 'main', error: REFUSED }] });

  await client.retryTasks({ state: 'cancelled' }, { abortedSteps: 'repeat' });
  t.equal(await outcomeAfter('7s'), 6);
});

t.test('the choice reaches the members of a workflow', async (t) => {
  const { cluster, client, deploy, cancelMidway, answer } = await open(t);
  await deploy(answer);
  const run = { type: 'handler', name: 'main' } as const;
  await client.workflows.submit({ id: 'main', tasks: [{ id: 'ask', run }] });
  await cancelMidway();

  await client.retry('main');
  await cluster.advance('1s');
  t.match(await client.workflows.get('main'), { notRetried: 1, counts: { succeeded: 0 } });

  await client.retry('main', { abortedSteps: 'repeat' });
  await cluster.advance('7s');
  t.equal((await client.getTask('main:ask')).result?.value, 6);
});

t.test("a retry needs a choice for a grandchild's step, and passes the choice on", async (t) => {
  const { client, submit, outcomeAfter, cancelMidway, answer } = await open(t);
  const delegate: Handler = (depth, context) =>
    depth === 0
      ? answer(null, context)
      : context.runChildren('ask', [{ name: 'main', input: depth - 1 }]);
  // The input is the depth, so the grandchild runs the step.
  await submit(delegate, {}, 2);
  await cancelMidway();

  await t.rejects(client.retry('main'), { ...REFUSED, message: /"answer" of its child/ });
  await client.retry('main', { abortedSteps: 'repeat' });
  t.same(await outcomeAfter('8s'), [[6]]);
});

t.test("a repeated step resets its chunks for the readers of the task's stream", async (t) => {
  const { client, submit, outcomeAfter, cancelMidway, read } = await open(t);
  await submit((_, { step }) =>
    step('answer', async ({ signal, emit }) => emit(await read(listenTo(signal)))),
  );
  await cancelMidway();
  await client.retry('main', { abortedSteps: 'repeat' });
  await outcomeAfter('7s');

  let chunks: unknown[] = [];
  for await (const event of client.stream('main')) {
    if (event.type === 'reset') chunks = [];
    else if (event.type === 'chunk') chunks.push(event.value);
  }
  t.same(chunks, [6]);
});
