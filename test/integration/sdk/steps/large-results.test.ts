/** The limit on the results that one run collects (docs/guides/steps.md#large-results). */
import { type HandlerContext, NonRetryableError } from '../../../../src/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { refuse, startSaga } from './saga-cluster.ts';

const MEGABYTE = 1_000_000;

const pages = (count: number, name = 'page') =>
  Array.from({ length: count }, () => ({ name, input: MEGABYTE }));

async function startWithPages(t: Test) {
  const story = await startSaga(t);
  const runs = { count: 0 };
  await story.cluster.startWorker({
    handlers: {
      page(length: number) {
        runs.count++;
        if (length < 0) throw new NonRetryableError('no such page');
        return 'x'.repeat(length);
      },
      chatty: (_, { log }) => log('x'.repeat(60_000)),
    },
  });
  return { ...story, runs };
}

async function sumLengths(results: AsyncIterable<{ value: string }>): Promise<number> {
  let sum = 0;
  for await (const { value } of results) sum += value.length;
  return sum;
}

t.test('too many results fail the task, and a deploy and a retry continue it', async (t) => {
  const { client, log, runs, submit, work, stateAfter, outcomeAfter, getError } =
    await startWithPages(t);
  let isRepaired = false;
  await submit(async (_, context) => {
    const { step, runChildren, streamResults } = context;
    await work(context, 'charge');
    if (!isRepaired) return runChildren('pages', pages(34)).catch(refuse);

    log.push(await runChildren('pages', pages(34), { results: false }));
    return step('sum', () => sumLengths(streamResults('pages')));
  });

  t.equal(await outcomeAfter('1m'), 'resultsTooLarge');
  t.same(await stateAfter('1m'), ['failed', 'outstanding']);
  t.match(await getError(), containing('{ results: false } to runChildren, and read them with'));

  isRepaired = true;
  await client.retry('main');
  t.equal(await outcomeAfter('1m'), 34 * MEGABYTE);
  t.same([log, runs.count], [['charge', undefined], 34]);
});

t.test('the calls of one run share the limit, and a cancel still undoes the task', async (t) => {
  const { client, log, submit, work, stateAfter, getError } = await startWithPages(t);
  await submit(async (_, context) => {
    const undo = (started: readonly { value: unknown }[]) =>
      log.push(started.filter(({ value }) => typeof value === 'string').length);
    await work(context, 'charge');
    await context.runChildren('first', pages(33), { undo });
    await context.runChildren('second', pages(1));
  });

  t.same(await stateAfter('1m'), ['failed', 'outstanding']);
  t.match(await getError(), containing("the results of children 'second'"));

  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.same(log, ['charge', 33, '-charge']);
});

t.test('the undo of children has the same limit, and the same remedy', async (t) => {
  const { client, log, submit, stateAfter, getError } = await startWithPages(t);
  let options = {};
  await submit((_, { runChildren, streamResults }) =>
    runChildren('pages', [...pages(34), { name: 'page', input: -1 }], {
      ...options,
      async undo(started) {
        log.push(started.length, started[0]?.value);
        for await (const { state } of streamResults('pages'))
          if (state === 'failed') log.push(state);
      },
    }),
  );

  t.same(await stateAfter('1m'), ['failed', 'outstanding']);
  t.match(await getError(), containing('{ results: false }'));
  t.same(log, []);

  options = { results: false };
  await client.retry('main');
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, [35, undefined, 'failed']);
});

t.test('the results of dependencies count once, however often they are read', async (t) => {
  const { client, submit, outcomeAfter } = await startWithPages(t);
  await client.submit('page', MEGABYTE, { id: 'pages', array: { from: 1, to: 20 } });
  await submit(async (_, { results }) => (await results()).length + (await results()).length, {
    dependsOn: ['pages'],
  });

  t.equal(await outcomeAfter('1m'), 40);
});

t.test('results() fails the task even if it is caught, and starts no undoing', async (t) => {
  const { client, log, submit, work, stateAfter, outcomeAfter } = await startWithPages(t);
  let read = ({ results }: HandlerContext): Promise<unknown> => results().catch(refuse);
  await client.submit('page', MEGABYTE, { id: 'pages', array: { from: 1, to: 34 } });
  await submit(
    async (_, context) => {
      await work(context, 'charge');
      return context.step('read', () => read(context));
    },
    { dependsOn: ['pages'] },
  );

  t.equal(await outcomeAfter('1m'), 'resultsTooLarge');
  t.same([await stateAfter('1m'), log], [['failed', 'outstanding'], ['charge']]);

  read = ({ streamResults }) => sumLengths(streamResults());
  await client.retry('main');
  t.equal(await outcomeAfter('1m'), 34 * MEGABYTE);
});

t.test('the logs of dependencies count, but not those of children', async (t) => {
  const { client, submit, outcomeAfter, getError } = await startWithPages(t);
  await submit(async (input, { results, runChildren }) =>
    input === null ? (await runChildren('all', pages(600, 'chatty'))).length : results(),
  );
  await client.submit('chatty', null, { id: 'logs', array: { from: 1, to: 600 } });
  await client.submit('main', 'reads', { id: 'reader', dependsOn: ['logs'] });

  t.equal(await outcomeAfter('1m'), 600);
  t.match(await getError('reader'), containing('streamResults()'));
});

t.test('a handler can stream outside its steps, also after a suspension', async (t) => {
  const { submit, outcomeAfter } = await startWithPages(t);
  await submit(async (_, { runChildren, streamResults, sleep }) => {
    const children = [2, -1].map((input) => ({ name: 'page', input, allowFailure: true }));
    await runChildren('some', children, { results: false });
    await runChildren('none', [], { results: false });

    const seen = [];
    for (const name of ['some', 'none']) {
      for await (const { id, state, value } of streamResults(name)) {
        await sleep(id, '1s');
        seen.push([state, value]);
      }
    }
    return seen;
  });

  t.same(await outcomeAfter('1m'), [
    ['succeeded', 'xx'],
    ['failed', null],
  ]);
});

const MISTAKES: Record<string, (context: HandlerContext) => unknown> = {
  'streaming unknown children': ({ streamResults }) => streamResults('typo'),
  'streaming children that have not returned': ({ runChildren, streamResults }) => [
    runChildren('pages', pages(1)),
    streamResults('pages'),
  ],
  'streaming children whose call has thrown': ({ runChildren, streamResults }) =>
    runChildren('pages', [{ name: 'page', input: -1 }]).catch(() => streamResults('pages')),
  'a text as the option results': ({ runChildren }) =>
    runChildren('pages', [], { results: 'false' as never }),
};
for (const [mistake, main] of Object.entries(MISTAKES))
  t.test(`${mistake} fails the task`, async (t) => {
    const { submit, outcomeAfter } = await startWithPages(t);
    await submit((_, context) => main(context));
    t.equal(await outcomeAfter('1m'), 'invalidStep');
  });
