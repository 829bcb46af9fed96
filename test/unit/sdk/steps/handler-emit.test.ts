/** `context.emit` in handlers without steps. streams.test.ts explains the helpers. */
import { batched, type Handler, NonRetryableError } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { createGate } from '../../../support/sdk/contract.ts';
import { hang, start } from '../../../support/sdk/step-cluster.ts';
import { take } from '../../../support/sdk/stream-events.ts';
import { slow } from '../../../support/slow.ts';

t.test('all chunks are stored before the result, and later chunks are ignored', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  let emitLater: (chunk: unknown) => void;
  await submit((_, { emit }) => {
    emit('a');
    emit('b');
    emitLater = emit;
  });
  await outcomeAfter('1s');

  for (const chunk of ['too late', 1n]) t.doesNotThrow(() => emitLater(chunk));
  t.same(await take(client.stream('main')), ['(handler): a', '(handler): b', 'end succeeded']);
});

for (const hasCheckpoint of [false, true])
  for (const chunks of [[], ['new']])
    t.test(
      `a retry with ${chunks.length} chunks resets (checkpoint: ${hasCheckpoint})`,
      async (t) => {
        const { client, submit, outcomeAfter } = await start(t);
        await submit(async (_, { emit, attempt, setCheckpoint }) => {
          if (hasCheckpoint) await setCheckpoint('attempt', attempt);
          for (const chunk of attempt === 1 ? ['old'] : chunks) emit(chunk);
          if (attempt === 1) throw new Error('cut off');
        });
        const reader = client.stream('main');
        t.same(await take(reader, 1), ['(handler): old']);

        await outcomeAfter('1m');

        const newAttempt = [...chunks.map((chunk) => `(handler): ${chunk}`), 'end succeeded'];
        t.same(await take(reader), ['reset (handler)', ...newAttempt]);
        t.same(await take(client.stream('main')), newAttempt, 'a late reader');
      },
    );

t.test('a lost worker causes a reset, and adds nothing when it wakes up', async (t) => {
  const { client, cluster, deploy, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  const gate = createGate();
  let runs = 0;
  const main: Handler = async (_, { emit }) => {
    const run = ++runs;
    emit(`begin ${run}`);
    await gate.opened;
    emit(`finish ${run}`);
  };
  await submit(main);
  const reader = client.stream('main');
  await take(reader, 1);

  await deploy(main);
  await cluster.loseWorker();
  await outcomeAfter('30s');
  gate.open();

  t.same(await take(reader, 2), ['reset (handler)', '(handler): begin 2']);
  t.same(await take(reader), ['(handler): finish 2', 'end succeeded']);
});

t.test('a cancel keeps the chunks', async (t) => {
  const { client, submit } = await start(t, { handlerWait: 0 });
  await submit((_, { emit, signal }) => {
    emit('a');
    return hang(signal).finally(() => emit('b'));
  });
  await take(client.stream('main'), 1);

  await client.cancel('main');

  t.same(await take(client.stream('main')), ['(handler): a', '(handler): b', 'end cancelled']);
});

t.test('a failure keeps the chunks, until a release with steps retries the task', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  let main: Handler = (_, { emit }) => {
    emit('old');
    emit(new Date());
  };
  await submit((input, context) => main(input, context));
  t.equal(await outcomeAfter('1s'), 'invalidChunk');
  t.same(await take(client.stream('main')), ['(handler): old', 'end failed']);

  main = (_, { step }) => step('a', ({ emit }) => emit('new'));
  await client.retry('main');
  await outcomeAfter('1s');

  t.same(await take(client.stream('main')), ['a: new', 'end succeeded']);
});

const MIXED: Record<string, Handler> = {
  'before a wait': (_, { emit, sleep }) => {
    emit(1);
    return sleep('pause', '1s');
  },
  'after a step': (_, { emit, step }) => step('a', () => 1).then(emit),
  'in a step with a fallback': (_, { emit, step }) => step('a', () => emit(1)).catch(() => 2),
};
for (const [place, main] of Object.entries(MIXED))
  t.test(`context.emit ${place} fails the task with advice`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(main);

    t.equal(await outcomeAfter('1m'), 'invalidStep');
    t.match((await client.getTask('main')).result?.error, /Use the emit of a step instead/);
  });

t.test('an item of a batch that has failed has only the chunks of its last call', async (t) => {
  const { client, cluster } = await start(t);
  const main = batched({
    size: 2,
    wait: '1s',
    run(inputs: string[], { items }) {
      for (const { emit } of items) emit(inputs.join());
      if (inputs.includes('bad')) throw new NonRetryableError('refused');
    },
  });
  await cluster.startWorker({ handlers: { main } });
  for (const id of ['good', 'bad']) await client.submit('main', id, { id });
  await cluster.advance('1m');

  t.same(await take(client.stream('good')), ['(handler): good', 'end succeeded']);
  t.same(await take(client.stream('bad')), ['(handler): bad', 'end failed']);
});

slow.test('a handler whose last chunk is refused does not succeed', async (t) => {
  const { cluster, submit, outcomeAfter } = await start(t);
  await submit(async (_, { emit }) => {
    for (let megabytes = 0; megabytes < 17; megabytes++) {
      await cluster.sleep(1);
      emit('x'.repeat(1_000_000));
    }
  });

  t.equal(await outcomeAfter('10s'), 'checkpointsTooLarge');
});
