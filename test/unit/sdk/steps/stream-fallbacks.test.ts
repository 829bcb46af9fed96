/** What happens to the chunks of a step that has failed for good. streams.test.ts explains the helpers. */
import { type Handler, NonRetryableError, type StepContext } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { createGate } from '../../../support/sdk/contract.ts';
import { hang, ONCE, start } from '../../../support/sdk/step-cluster.ts';
import { take } from '../../../support/sdk/stream-events.ts';

function breakOff({ emit }: StepContext): never {
  emit('half');
  throw new NonRetryableError('cut off');
}
const answer = ({ emit }: StepContext): void => emit('whole');
const ignore = (): void => {};

const REPLACED = ['reset main', 'spare: whole', 'end succeeded'];

t.test('a fallback withdraws the failed step with its first chunk, and no sooner', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  const firstWord = createGate();
  await submit(async (_, { step }) => {
    await step('title', answer);
    await step('main', breakOff).catch(() =>
      step('spare', (context) => firstWord.opened.then(() => answer(context))),
    );
  });
  await outcomeAfter('1s');
  const reader = client.stream('main');
  t.same(await take(reader, 2), ['title: whole', 'main: half']);

  firstWord.open();

  t.same(await take(reader), REPLACED);
  t.same(await take(client.stream('main')), ['title: whole', 'spare: whole', 'end succeeded']);
});

t.test('a fallback withdraws the failed step after a sleep, on another worker', async (t) => {
  const { client, cluster, deploy, submit, outcomeAfter } = await start(t);
  const main: Handler = (_, { step, sleep }) =>
    step('main', breakOff).catch(async () => {
      await step('silent', ignore);
      await sleep('pause', '1m');
      await step('spare', answer);
    });
  await submit(main);
  await outcomeAfter('1s');
  const reader = client.stream('main');
  t.same(await take(reader, 1), ['main: half']);

  await cluster.workers[0]?.close();
  await deploy(main);
  await outcomeAfter('2m');

  t.same(await take(reader), REPLACED);
});

t.test('a fallback withdraws a step whose only try was lost with its worker', async (t) => {
  const { client, cluster, deploy, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  const stall = ({ emit, signal }: StepContext) => {
    emit('half');
    return hang(signal);
  };
  const main: Handler = (_, { step }) =>
    step('main', stall, ONCE).catch(() => step('spare', answer));
  await submit(main);
  const reader = client.stream('main');
  await take(reader, 1);

  await deploy(main);
  await cluster.loseWorker();
  await outcomeAfter('30s');

  t.same(await take(reader), REPLACED);
});

t.test('a task whose fallbacks all fail keeps the last text', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) =>
    step('main', breakOff)
      .catch(() => step('spare', breakOff))
      .catch(() => step('invalid', ({ emit }) => emit(1n))),
  );
  await outcomeAfter('1s');

  t.same(await take(client.stream('main')), ['spare: half', 'end failed']);
});

t.test('a step that runs in parallel does not replace the failed step', async (t) => {
  const { client, cluster, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) =>
    Promise.all([
      step('main', breakOff),
      step('title', (context) => cluster.sleep(100).then(() => answer(context))),
    ]),
  );
  await outcomeAfter('1s');

  t.same(await take(client.stream('main')), ['main: half', 'title: whole', 'end failed']);
});

t.test('a cancelled step keeps its text, although the steps that clean up emit', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, { handlerWait: 0 });
  await submit((_, { step, nonCancellable }) =>
    step('main', async ({ emit, signal }) => {
      emit('half');
      await hang(signal).catch(ignore);
      // Only such an error is stored as a failure. Any other error would begin a backoff.
      throw new NonRetryableError('aborted');
    }).catch(() => nonCancellable(() => step('undo', breakOff).catch(() => step('bye', answer)))),
  );
  await take(client.stream('main'), 1);

  await client.cancel('main');
  await outcomeAfter('1s');

  t.same(await take(client.stream('main')), ['main: half', 'bye: whole', 'end cancelled']);
});

t.test('a failed step that succeeds after a retry of its task keeps its new text', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  let body: (context: StepContext) => void = breakOff;
  await submit(async (_, { step }) => {
    await step('main', body);
    await step('next', answer);
  });
  await outcomeAfter('1s');

  body = answer;
  await client.retry('main');
  await outcomeAfter('1s');

  t.same(await take(client.stream('main')), ['main: whole', 'next: whole', 'end succeeded']);
});

t.test('later runs do not reset a failed step again', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    await step('main', breakOff).catch(() => step('spare', answer));
    await sleep('pause', '1s');
    await step('next', answer);
  });
  await outcomeAfter('2s');

  // `client.stream` would hide a needless reset, so read the page itself.
  const { items } = await client['caller'].request('getStream', {
    params: { id: 'main' },
    query: {},
  });
  t.same(
    items.map(({ type, step }) => `${type} ${step}`),
    ['reset main', 'chunks spare', 'chunks next'],
  );
});
