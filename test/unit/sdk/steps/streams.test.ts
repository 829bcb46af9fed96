/**
 * The rules of docs/guides/streams.md, through the SDK, a real worker and a real manager.
 *
 * `take(reader, count)` reads that many events, or all that remain, as texts: `STEP: CHUNK`, `reset
 * STEP` (discard that step's chunks) and `end STATE`.
 *
 * `submit(handler)` starts a worker and submits the task `main`, and `deploy(handler)` only starts
 * a worker. `outcomeAfter(time)` advances the virtual clock, and returns the task's value (null if
 * it returned nothing), or else its error code or its state.
 */
import {
  type Handler,
  NonRetryableError,
  type StepContext,
  type StreamEvent,
} from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { createGate } from '../../../support/sdk/contract.ts';
import { hang, ONCE, start } from '../../../support/sdk/step-cluster.ts';
import { take } from '../../../support/sdk/stream-events.ts';
import { slow } from '../../../support/slow.ts';

const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index);

t.test('the chunks of parallel steps arrive once and in order, over several pages', async (t) => {
  const { client, cluster, submit } = await start(t);
  const texts = numbers(400).map((index) => String(index).padEnd(500, '.'));
  const body = async ({ emit }: StepContext) => {
    for (const [index, text] of texts.entries()) {
      emit(text);
      if (index < 20) await cluster.sleep(1);
    }
  };
  await submit((_, { step }) => Promise.all([step('a', body), step('b', body)]));

  const reading = take(client.stream('main'));
  await cluster.advance(100);

  for (const events of [await reading, await take(client.stream('main'))]) {
    for (const step of ['a', 'b'])
      t.same(
        events.filter((event) => event.startsWith(step)),
        texts.map((text) => `${step}: ${text}`),
      );
    t.same(events.slice(2 * texts.length), ['end succeeded']);
  }
});

t.test('a retry resets its step, and the failed try cannot emit any more', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  let emitInFirstTry: StepContext['emit'];
  await submit(async (_, { step }) => {
    await step('title', ({ emit }) => emit('kept'));
    await step('answer', ({ emit, attempt }) => {
      emitInFirstTry ??= emit;
      emitInFirstTry('old');
      emit(attempt);
      if (attempt === 1) throw new Error('cut off');
      emit('new');
    });
  });
  const reader = client.stream('main');
  t.same(await take(reader, 3), ['title: kept', 'answer: old', 'answer: 1']);

  await outcomeAfter('5s');

  const newTry = ['answer: 2', 'answer: new', 'end succeeded'];
  t.same(await take(reader), ['reset answer', ...newTry]);
  t.same(await take(client.stream('main')), ['title: kept', ...newTry], 'a late reader');
});

t.test('a retry that emits nothing still resets, in the same run or a later run', async (t) => {
  for (const delay of ['1s', '2m']) {
    const { client, submit, outcomeAfter } = await start(t);
    const body = ({ emit, attempt }: StepContext): void => {
      if (attempt > 1) return;
      emit('old');
      throw new Error('cut off');
    };
    await submit((_, { step }) => step('a', body, { backoff: { delay, maxDelay: delay } }));
    const reader = client.stream('main');
    await take(reader, 1);

    await outcomeAfter('3m');

    t.same(await take(reader), ['reset a', 'end succeeded'], delay);
  }
});

t.test('a lost worker causes a reset, and adds nothing when it wakes up', async (t) => {
  const { client, cluster, deploy, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  const [firstTry, secondTry] = [createGate(), createGate()];
  let tries = 0;
  const main: Handler = (_, { step }) =>
    step('a', async ({ emit }) => {
      const tryNumber = ++tries;
      emit(`begin ${tryNumber}`);
      await (tryNumber === 1 ? firstTry : secondTry).opened;
      emit(`finish ${tryNumber}`);
    });
  await submit(main);
  const reader = client.stream('main');
  t.same(await take(reader, 1), ['a: begin 1']);

  await deploy(main);
  await cluster.loseWorker();
  await outcomeAfter('30s');
  t.same(await take(reader, 2), ['reset a', 'a: begin 2']);

  firstTry.open();
  await outcomeAfter('1s');
  secondTry.open();
  t.same(await take(reader), ['a: finish 2', 'end succeeded']);
});

t.test('a replay emits nothing again, and a late reader needs no worker', async (t) => {
  const { client, cluster, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    await step('a', ({ emit }) => emit(1));
    await sleep('pause', '1s');
    await step('b', ({ emit }) => emit(2));
  });
  const reading = take(client.stream('main'));
  await outcomeAfter('0s');
  t.same(await take(client.stream('main', { follow: false })), ['a: 1']);

  await outcomeAfter('2s');
  await cluster.workers[0]?.close();

  const events = ['a: 1', 'b: 2', 'end succeeded'];
  t.same([await reading, await take(client.stream('main'))], [events, events]);
  await client.deleteTask('main');
  await t.rejects(take(client.stream('main')), { code: 'taskNotFound' });
});

t.test('a reader that leaves cancels nothing, and a cancel keeps the chunks', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  await submit((_, { step }) =>
    step('a', ({ emit, signal }) => {
      emit('first');
      return hang(signal).finally(() => emit('last'));
    }),
  );

  for await (const _ of client.stream('main')) break;
  const leaving = new AbortController();
  const reading = take(client.stream('main', { signal: leaving.signal }));
  await outcomeAfter('0s');
  leaving.abort(new Error('the page was closed'));
  await t.rejects(reading, { message: 'the page was closed' });
  t.equal(await outcomeAfter('1s'), 'running');

  await client.cancel('main');
  t.same(await take(client.stream('main')), ['a: first', 'a: last', 'end cancelled']);
});

for (const [fresh, expected] of [
  [false, ['reset b', 'b: 2']],
  [true, ['reset a', 'reset b', 'a: 2', 'b: 2']],
] as const)
  t.test(`a failure keeps the chunks, and a retry with fresh: ${fresh} resets`, async (t) => {
    const { client, submit } = await start(t);
    const failure = createGate();
    let runs = 0;
    await submit((_, { step }) => {
      runs++;
      return Promise.all([
        step('a', ({ emit }) => emit(runs)),
        step('b', async ({ emit }) => {
          emit(runs);
          await failure.opened;
          if (runs === 1) throw new NonRetryableError('refused');
        }),
      ]);
    });
    const slowReader = client.stream('main');
    await take(slowReader, 2);

    failure.open();
    t.same(await take(client.stream('main')), ['a: 1', 'b: 1', 'end failed']);

    await client.retry('main', { fresh });
    t.same(await take(slowReader), [...expected, 'end succeeded']);
  });

t.test('continueAsNew resets every step, before the next round emits', async (t) => {
  const { client, cluster, submit } = await start(t);
  await submit(async (round, { step, waitForSignal, continueAsNew }) => {
    if (round !== null) await waitForSignal('go');
    for (const name of ['a', 'b']) await step(name, ({ emit }) => emit(round ?? 1));
    if (round === null) await continueAsNew(await waitForSignal('next'));
  });
  const reader = client.stream('main');
  t.same(await take(reader, 2), ['a: 1', 'b: 1']);

  const resets = take(reader, 2);
  await cluster.advance(0);
  await client.signal('main', 'next', 2);
  t.same(await resets, ['reset a', 'reset b']);

  await client.signal('main', 'go');
  t.same(await take(reader), ['a: 2', 'b: 2', 'end succeeded']);
});

t.test('a chunk is copied, and a bad chunk throws an error that says why', async (t) => {
  const { client, submit } = await start(t);
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const badChunks = [
    [undefined, /chunk is undefined/],
    [{ at: new Date() }, /chunk\.at is an instance of Date/],
    [Uint8Array.of(1), /Uint8Array/],
    [1n, /bigint/],
    [cycle, /circular/],
    ['x'.repeat(1 << 20), /has 1048578 bytes/],
  ] as const;
  await submit((_, { step }) =>
    step('a', ({ emit }) => {
      for (const [chunk, message] of badChunks)
        t.throws(() => emit(chunk), { code: 'invalidChunk', message });

      const list = [1];
      emit(list);
      list.push(2);
      // Nothing catches this error, so it fails the task.
      emit(Number.NaN);
    }),
  );

  t.same(await take(client.stream('main')), ['a: 1', 'end failed']);
  t.match((await client.getTask('main')).result, { errors: [{ code: 'invalidChunk' }] });
});

/** A task stores at most 16 MiB, so 16 of these chunks fit. */
const MEGABYTE = 'x'.repeat(1_000_000);

/** The number of chunks of each step. */
async function countChunks(events: AsyncIterable<StreamEvent>) {
  const counts: Record<string, number> = {};
  for await (const event of events)
    if (event.type === 'chunk') counts[event.step] = (counts[event.step] ?? 0) + 1;
  return counts;
}

slow.test('a producer that never pauses is stopped at the limit', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) =>
    step('a', ({ emit }) => {
      for (;;) emit(MEGABYTE);
    }),
  );

  t.equal(await outcomeAfter('10s'), 'checkpointsTooLarge');
  t.same(await countChunks(client.stream('main')), { a: 16 });
});

slow.test('a step whose chunks are refused leaves no gap, and does not finish', async (t) => {
  const { client, submit, outcomeAfter, log, effect } = await start(t);
  let megabytes = 9;
  const body = ({ emit }: StepContext): void => {
    for (const _ of numbers(megabytes)) emit(MEGABYTE);
    emit('this chunk would still fit');
  };
  await submit(async (_, { step }) => {
    await step('a', body);
    await Promise.all([step('b', body), step('pay', effect('paid'), ONCE)]);
  });

  t.equal(await outcomeAfter('10s'), 'checkpointsTooLarge');
  t.match((await client.getTask('main')).result?.error, /chunks of step 'b' were not stored/);
  // Step a stores its nine large chunks and its small one, which leaves room for seven large
  // chunks.
  t.same(await countChunks(client.stream('main')), { a: 10, b: 7 });

  // The new try fits only because it replaces the old try.
  megabytes = 5;
  await client.retry('main');
  await outcomeAfter('10s');
  t.same([await countChunks(client.stream('main')), log], [{ a: 10, b: 6 }, ['paid']]);
});
