/** Streams that continue from a checkpoint (docs/guides/streams.md#in-a-loop). */
import type {
  CheckpointOptions,
  Handler,
  HandlerContext,
  StepContext,
} from '../../../../src/index.ts';
import { RULES } from '../../../../src/model/versions.ts';
import t from '../../../support/exact-tap.ts';
import { start } from '../../../support/sdk/step-cluster.ts';
import { take } from '../../../support/sdk/stream-events.ts';
import { TaskDriver } from '../../../support/worker/kept-runs.ts';

type Emitter = Pick<StepContext, 'emit' | 'attempt' | 'signal'>;
type Loop = (context: HandlerContext, emitter: Emitter) => Promise<void>;

/** Emits four pages. The first try fails in the middle of the third page. */
const createLoop =
  (options?: CheckpointOptions): Loop =>
  async ({ getCheckpoint, setCheckpoint }, { emit, attempt }) => {
    for (let page = getCheckpoint<number>('page') ?? 0; page < 4; page++) {
      emit(page);
      if (attempt === 1 && page === 2) throw new Error('cut off');
      await setCheckpoint('page', page + 1, options);
    }
  };

const PLACES: Record<string, (loop: Loop) => Handler> = {
  '(handler)': (loop) => (_, context) => loop(context, context),
  book: (loop) => (_, context) => context.step('book', (emitter) => loop(context, emitter)),
};

for (const [step, place] of Object.entries(PLACES)) {
  const pages = (...numbers: number[]) => numbers.map((page) => `${step}: ${page}`);

  t.test(`${step}: a retry withdraws only the chunks after the checkpoint`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(place(createLoop({ keepChunks: true })));
    const reader = client.stream('main');
    t.same(await take(reader, 3), pages(0, 1, 2));

    await outcomeAfter('1m');

    const whole = [...pages(0, 1, 2, 3), 'end succeeded'];
    t.same(await take(reader), [`reset ${step}`, ...whole]);
    t.same(await take(client.stream('main')), whole, 'a late reader');
  });

  t.test(`${step}: with false, a retry withdraws all chunks`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(place(createLoop({ keepChunks: false })));
    await outcomeAfter('1m');

    t.same(await take(client.stream('main')), [...pages(2, 3), 'end succeeded']);
  });

  t.test(`${step}: a missing option fails the task, and the repair loses no page`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    let loop = createLoop();
    await submit(place((...values) => loop(...values)));
    t.equal(await outcomeAfter('1m'), 'invalidStep');
    t.match((await client.getTask('main')).result?.error, /checkpoint 'page'.*keepChunks: true/);

    loop = createLoop({ keepChunks: true });
    await client.retry('main');
    await outcomeAfter('1m');
    t.same(await take(client.stream('main')), [...pages(0, 1, 2, 3), 'end succeeded']);
  });

  t.test(`${step}: catching that error moves no checkpoint`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(
      place(async ({ setCheckpoint }, { emit }) => {
        for (const page of [0, 1, 2]) {
          try {
            emit(page);
          } catch {}
          await setCheckpoint('page', page + 1).catch(() => {});
        }
      }),
    );

    t.equal(await outcomeAfter('1m'), 'invalidStep');
    const values = (await client.listCheckpoints('main')).filter(({ kind }) => kind === 'value');
    t.match(values, [{ value: 1 }]);
  });
}

t.test('the missing option undoes nothing, and stores no half of a step', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, setCheckpoint }) => {
    await step('charge', effect('charge'), { undo: effect('refund') });
    await step('book', async ({ emit }) => {
      emit(0);
      await setCheckpoint('page', 1);
      await (async () => emit(1))().catch(() => {});
    });
  });

  t.equal(await outcomeAfter('1m'), 'invalidStep');
  t.same([log, (await client.getTask('main')).undo], [['charge'], 'outstanding']);
  const steps = (await client.listCheckpoints('main')).filter(({ kind }) => kind === 'step');
  t.same(
    steps.map(({ name }) => name),
    ['charge'],
  );
});

const HARMLESS: Record<string, Handler> = {
  'before all chunks': (_, { emit, setCheckpoint }) => setCheckpoint('a', 1).then(() => emit(1)),
  'after all chunks': (_, { emit, setCheckpoint }) => {
    emit(1);
    return setCheckpoint('a', 1);
  },
  'right after one that keeps the chunks': async (_, { emit, setCheckpoint }) => {
    emit(1);
    await Promise.all([setCheckpoint('a', 1, { keepChunks: true }), setCheckpoint('b', 1)]);
    emit(2);
  },
  'in a parallel step': async (_, { step, setCheckpoint }) => {
    const saved = step('save', () => Promise.resolve().then(() => setCheckpoint('a', 1)));
    await step('speak', async ({ emit }) => {
      emit(1);
      await saved;
      emit(2);
    });
  },
};
for (const [place, main] of Object.entries(HARMLESS))
  t.test(`a checkpoint ${place} needs no option`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(main);
    await outcomeAfter('1m');
    t.equal((await client.getTask('main')).state, 'succeeded');
  });

t.test('a retry that has nothing to withdraw does not disturb readers', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit(async (_, { emit, attempt, setCheckpoint }) => {
    emit(attempt);
    // The value never changes, so only the chunks make this write necessary.
    await setCheckpoint('hasBegun', true, { keepChunks: true });
    if (attempt < 3) throw new Error('cut off');
  });
  const reader = client.stream('main');
  await take(reader, 1);
  await outcomeAfter('1m');

  t.same(await take(reader), ['(handler): 2', '(handler): 3', 'end succeeded']);
});

t.test('a fresh retry drops the kept chunks together with the checkpoint', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  const loop = createLoop({ keepChunks: true });
  await submit((_, context) => loop(context, context), { maxAttempts: 1 });
  await outcomeAfter('1m');

  await client.retry('main', { fresh: true });
  await outcomeAfter('1m');
  t.same(await take(client.stream('main')), [
    ...[0, 1, 2].map((page) => `(handler): ${page}`),
    'end failed',
  ]);
});

t.test('a wrong option fails the task', async (t) => {
  for (const options of [{ keepChunk: true }, { keepChunks: 'false' }]) {
    const { submit, outcomeAfter } = await start(t);
    await submit((_, { setCheckpoint }) => setCheckpoint('a', 1, options as never));
    t.equal(await outcomeAfter('1m'), 'invalidStep');
  }
});

/** Each first try throws right after a checkpoint that lacks `keepChunks`. */
const cutOff = async ({ setCheckpoint }: HandlerContext, { attempt }: Emitter) => {
  await setCheckpoint('done', true);
  if (attempt === 1) throw new Error('cut off');
};

const RETRIES: Record<string, [Loop, unknown[] | 'invalidStep']> = {
  'emits nothing': [
    async (context, emitter) => {
      if (!context.getCheckpoint('done')) emitter.emit('text');
      await cutOff(context, emitter);
    },
    ['text'],
  ],
  'emits nothing, sets the checkpoint again, and fails too': [
    async (context, emitter) => {
      if (!context.getCheckpoint('done')) emitter.emit('text');
      await context.setCheckpoint('done', emitter.attempt);
      if (emitter.attempt < 3) throw new Error('cut off');
    },
    ['text'],
  ],
  'greets before it reads the checkpoint': [
    async (context, emitter) => {
      emitter.emit(`try ${emitter.attempt}`);
      if (!context.getCheckpoint('done')) await cutOff(context, emitter);
    },
    ['try 2'],
  ],
  'greets after it has read the checkpoint': [
    async (context, emitter) => {
      const isDone = context.getCheckpoint('done');
      emitter.emit('hello');
      if (!isDone) await cutOff(context, emitter);
    },
    ['hello'],
  ],
  'emits the saved text in one piece, and more': [
    async (context, emitter) => {
      for (const text of context.getCheckpoint('done') ? ['ab', 'c'] : ['a', 'b'])
        emitter.emit(text);
      await cutOff(context, emitter);
    },
    ['ab', 'c'],
  ],
  'never reads a checkpoint': [
    async (context, emitter) => {
      emitter.emit(emitter.attempt);
      await cutOff(context, emitter);
    },
    [2],
  ],
  'emits only the next page': [
    async (context, emitter) => {
      emitter.emit(context.getCheckpoint('done') ? 2 : 1);
      await cutOff(context, emitter);
    },
    'invalidStep',
  ],
  'alone reads the checkpoint, and emits the next page': [
    async (context, emitter) => {
      emitter.emit(emitter.attempt > 1 && context.getCheckpoint('done') ? 2 : 1);
      await cutOff(context, emitter);
    },
    'invalidStep',
  ],
  'greets, and skips the text': [
    async (context, emitter) => {
      emitter.emit('hello');
      if (context.getCheckpoint('done')) return;
      emitter.emit('text');
      await cutOff(context, emitter);
    },
    'invalidStep',
  ],
  'emits half of the next page and fails, before a try that emits nothing': [
    async (context, emitter) => {
      const isRetry = context.getCheckpoint('done');
      if (emitter.attempt < 3) emitter.emit(isRetry ? 'half' : 'text');
      if (emitter.attempt === 2) throw new Error('cut off');
      await cutOff(context, emitter);
    },
    'invalidStep',
  ],
  'greets and fails, before a try that emits nothing': [
    async (context, emitter) => {
      if (emitter.attempt < 3) emitter.emit(`try ${emitter.attempt}`);
      if (emitter.attempt === 2) throw new Error('cut off');
      await cutOff(context, emitter);
    },
    [],
  ],
  'emits half of the text and fails, before a try that sets a checkpoint and emits all': [
    async (context, emitter) => {
      context.getCheckpoint('done');
      await context.setCheckpoint('tries', emitter.attempt);
      emitter.emit('a');
      if (emitter.attempt === 2) throw new Error('cut off');
      emitter.emit('b');
      await cutOff(context, emitter);
    },
    ['a', 'b'],
  ],
  'repeats the text, sets one of two checkpoints and fails, before a try that emits nothing': [
    async (context, emitter) => {
      if (context.getCheckpoint('again')) return;
      emitter.emit('text');
      await context.setCheckpoint('again', emitter.attempt > 1);
      if (emitter.attempt === 1) await context.setCheckpoint('later', true);
      throw new Error('cut off');
    },
    ['text'],
  ],
  'says that it replaces the chunks': [
    async (context, emitter) => {
      const isRetry = context.getCheckpoint('done');
      emitter.emit(emitter.attempt);
      if (isRetry) await context.setCheckpoint('other', 1, { keepChunks: false });
      else await cutOff(context, emitter);
      if (emitter.attempt === 2) throw new Error('cut off');
    },
    [3],
  ],
  'says that it replaces the chunks, and returns': [
    async (context, emitter) => {
      const isRetry = context.getCheckpoint('done');
      emitter.emit(emitter.attempt);
      if (isRetry) await context.setCheckpoint('other', 1, { keepChunks: false });
      else await cutOff(context, emitter);
    },
    [2],
  ],
  'says that it replaces the chunks, and the next retry says nothing': [
    async (context, emitter) => {
      context.getCheckpoint('done');
      emitter.emit(emitter.attempt);
      if (emitter.attempt === 1) await cutOff(context, emitter);
      if (emitter.attempt === 3) return;
      await context.setCheckpoint('other', 1, { keepChunks: false });
      throw new Error('cut off');
    },
    [3],
  ],
  'reads the checkpoint before its chunks, instead of after them': [
    async (context, emitter) => {
      if (emitter.attempt > 1) context.getCheckpoint('done');
      emitter.emit(emitter.attempt);
      context.getCheckpoint('done');
      await cutOff(context, emitter);
    },
    [2],
  ],
  'alone reads the checkpoint, after its chunks': [
    async (context, emitter) => {
      emitter.emit(emitter.attempt);
      if (emitter.attempt > 1) context.getCheckpoint('done');
      await cutOff(context, emitter);
    },
    [2],
  ],
  'no longer reads the checkpoint after its chunks': [
    async (context, emitter) => {
      emitter.emit(emitter.attempt);
      if (emitter.attempt === 1) context.getCheckpoint('done');
      await cutOff(context, emitter);
    },
    [2],
  ],
  'repeats only the chunks that were not kept': [
    async (context, emitter) => {
      if (!context.getCheckpoint('kept')) {
        emitter.emit(1);
        await context.setCheckpoint('kept', true, { keepChunks: true });
      }
      emitter.emit(2);
      await cutOff(context, emitter);
    },
    [1, 2],
  ],
  'emits 12 instead of 1 and 2': [
    async (context, emitter) => {
      for (const number of context.getCheckpoint('done') ? [12] : [1, 2]) emitter.emit(number);
      await cutOff(context, emitter);
    },
    'invalidStep',
  ],
  'throws halfway through the chunks': [
    async (context, emitter) => {
      context.getCheckpoint('done');
      emitter.emit('a');
      if (emitter.attempt === 2) throw new Error('cut off');
      emitter.emit('b');
      await cutOff(context, emitter);
    },
    ['a', 'b'],
  ],
  'repeats only the chunks of the first of two earlier tries': [
    async ({ getCheckpoint, setCheckpoint }, { emit, attempt }) => {
      if (getCheckpoint('a') === undefined) await setCheckpoint('a', 0);
      emit(attempt === 2 ? 'one two' : 'one');
      if (attempt === 3) return;
      await setCheckpoint(attempt === 1 ? 'b' : 'a', attempt);
      throw new Error('cut off');
    },
    'invalidStep',
  ],
};
for (const [step, place] of Object.entries(PLACES))
  for (const [retry, [loop, expected]] of Object.entries(RETRIES))
    t.test(`${step}: after a checkpoint without the option, a retry ${retry}`, async (t) => {
      const { client, submit, outcomeAfter } = await start(t);
      await submit(place(loop));
      const outcome = await outcomeAfter('5m');

      if (expected === 'invalidStep') {
        t.equal(outcome, expected);
        t.match((await client.getTask('main')).result?.error, /not emitted those chunks again/);
      } else {
        const events = (await take(client.stream('main'))).filter((event) => !/^reset/.test(event));
        t.same(events, [...expected.map((chunk) => `${step}: ${chunk}`), 'end succeeded']);
      }
    });

for (const [step, place] of Object.entries(PLACES))
  for (const cause of ['cancel', 'shutdown'])
    t.test(`${step}: a retry that a ${cause} cuts short need not repeat the chunks`, async (t) => {
      const { cluster, client, log, deploy, outcomeAfter } = await start(t);
      const main = place(async (context, emitter) => {
        const isRetry = context.getCheckpoint('done');
        emitter.emit('a');
        if (isRetry) {
          await cluster.sleep('2m');
          if (emitter.signal.aborted) return void log.push('cut short');
        }
        emitter.emit('b');
        await cutOff(context, emitter);
      });
      const worker = await deploy(main);
      await client.submit('main', null, { id: 'main', stopTimeout: '1h' });
      await cluster.advance('1m');

      if (cause === 'cancel') await client.cancel('main');
      else void worker.close({ timeout: 0, stopTimeout: '1h' });
      t.equal(await outcomeAfter('5m'), cause === 'cancel' ? 'cancelled' : 'pending');
      t.same(log, ['cut short']);
      t.notMatch(JSON.stringify(await client.getTask('main')), /not emitted/);
    });

t.test('a step that says what becomes of its chunks does not speak for another step', async (t) => {
  const { submit, outcomeAfter } = await start(t);
  await submit((_, { step, getCheckpoint, setCheckpoint }) => {
    const speak = (name: string, delay: string, ofRetry?: CheckpointOptions) =>
      step(
        name,
        async ({ emit, attempt }) => {
          emit(getCheckpoint(name) ?? 0);
          await setCheckpoint(name, attempt, attempt > 1 ? ofRetry : undefined);
          if (attempt === 1) throw new Error('cut off');
        },
        { backoff: { delay, maxDelay: delay } },
      );
    return Promise.all([speak('silent', '1h'), speak('declares', '1s', { keepChunks: false })]);
  });

  t.equal(await outcomeAfter('3h'), 'invalidStep');
});

t.test('chunks on which a retry may rely are stored no later than their checkpoint', async (t) => {
  for (const options of [{}, { keepChunks: true }]) {
    const task = new TaskDriver(async (_, { emit, setCheckpoint }) => {
      emit('page');
      await setCheckpoint('page', 1, options);
    });
    await task.start({ rulesVersion: RULES.chunkMarks, streamLength: 0 }).done;

    t.match(task.writes[0], { segments: [{ chunks: ['"page"'] }] }, JSON.stringify(options));
  }
});
