/**
 * A step's value is stored as JSON, which loses getters, methods and cycles. These tests check what
 * a handler then sees of such values, of errors and of failed children.
 *
 * `submit(handler)` starts a worker and submits the task `main`, and `deploy(handler)` only starts
 * a worker. `outcomeAfter(time)` advances the virtual clock, and returns the task's value (null if
 * it returned nothing), or else its error code or its state. `effect(name)` is a step's body that
 * adds `name` to `log`.
 */
import { PassThrough } from 'node:stream';
import { APICallError, generateText } from 'ai';
import { MockLanguageModelV3 } from 'ai/test';
import { type Handler, NonRetryableError, toTaskId } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { ONCE, raise, start } from '../../../support/sdk/step-cluster.ts';

class Row {
  id = 7;
  get label(): string {
    return `row ${this.id}`;
  }
}

t.test('reading a getter fails the task, and a retry runs only its step again', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  const model = new MockLanguageModelV3({
    doGenerate: {
      content: [{ type: 'text', text: 'Hello' }],
      finishReason: { unified: 'stop', raw: 'stop' },
      usage: { inputTokens: {}, outputTokens: {} } as never,
      warnings: [],
    },
  });

  let isRepaired = false;
  await submit(async (_, { step, sleep }) => {
    const answer = await step('ask', async (): Promise<{ text: string }> => {
      const result = await generateText({ model, prompt: 'Hi' });
      return isRepaired ? { text: result.text } : result;
    });
    await step('bill', effect('bill'));
    await sleep('nap', '1s');
    try {
      return answer.text;
    } catch {
      return step('fallback', effect('fallback'));
    }
  });

  t.equal(await outcomeAfter('1m'), 'invalidStep');
  t.match((await client.getTask('main')).result, {
    error: /value\.text of step 'ask'.*inside the step/,
  });

  isRepaired = true;
  await client.retry('main');
  t.same([await outcomeAfter('1m'), log, model.doGenerateCalls.length], ['Hello', ['bill'], 2]);
});

t.test('a lost part is harmless until it is read, also through another step', async (t) => {
  const cycle = { child: { parent: {} } };
  cycle.child.parent = cycle;

  // For the path of each part that is lost: a value, and a function that reads that part.
  const cases: Record<string, [unknown, Handler]> = {
    status: [new Response('sent'), (value) => value.status],
    json: [new Response('sent'), (value) => value.json()],
    'rows.1.label': [{ rows: [new Row(), new Row()] }, (value) => value.rows[1].label],
    'child.parent': [cycle, (value) => value.child.parent],
    'query.Symbol(Symbol.iterator)': [
      { query: new URLSearchParams('a=1') },
      (value) => [...value.query],
    ],
    'late.then': [{ late: Promise.resolve(1) }, (value) => value.late],
    groups: [/(?<a>.)/.exec('a'), (value) => value.groups],
    config: [{ request: new PassThrough(), config: { key: 'k' } }, (value) => value.config],
  };

  const { client, deploy } = await start(t);
  await deploy(async ([path, isRead], context) => {
    const [original, read] = cases[path] as [unknown, Handler];
    const first = await context.step('first', () => original);
    const second = await context.step('second', () => first);
    if (isRead) return context.step('third', () => read(second, context));
    // A result refuses a promise, and an object of which nothing was stored.
    return /^(late|query)\./.test(path) ? null : second;
  });

  for (const path of Object.keys(cases)) {
    await client.run('main', [path, false]);
    const message = containing(`value.${path} of step 'first'`);
    await t.rejects(client.run('main', [path, true]), { code: 'invalidStep', message }, path);
  }
});

t.test(
  'rows can be spread, cloned, changed and returned, and are stored as plain JSON',
  async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(async (_, { step }) => {
      const rows = await step('rows', () => [new Row(), new Row()]);
      const odd = await step('odd', () => ({
        list: [Number.NaN, -1 / 0, 5n],
        file: Buffer.from('a'),
      }));
      t.same([odd.list, String(Buffer.from(odd.file as never))], [[Number.NaN, -1 / 0, 5n], 'a']);
      Object.assign(rows[1] as Row, { label: 'own' });
      return [{ ...rows[0] }, structuredClone(rows[0]), ...rows];
    });

    t.same(await outcomeAfter('1s'), [{ id: 7 }, { id: 7 }, { id: 7 }, { id: 7, label: 'own' }]);
    t.same((await client.listCheckpoints('main'))[0]?.value, [{ id: 7 }, { id: 7 }]);
  },
);

t.test('a field of a model that has no value is undefined, and a hidden one fails', async (t) => {
  class Model {
    toJSON = () => ({ name: 'Ada' });
  }
  // Getters as an ORM defines them, none of which is in the JSON. The first three hold no data, so
  // nothing is lost. The others hold data, or cannot be read.
  const getters = {
    deletedAt: () => undefined,
    address: () => ({ toJSON: () => ({ geo: {} }) }),
    office: () => ({ toJSON() {} }),
    secret: () => ({ toJSON: () => ({ keys: [] }) }),
    id: () => 'without an _id',
    hidden: () => 1,
    broken: raise(new Error('not loaded')),
    lazy: () => Promise.reject(new Error('no connection')),
  };
  for (const [name, get] of Object.entries(getters))
    Object.defineProperty(Model.prototype, name, { get, set() {} });

  const { client, deploy } = await start(t);
  await deploy(
    async (name, { step }) => typeof Reflect.get(await step('row', () => new Model()), name),
  );

  for (const name of ['deletedAt', 'address', 'office'])
    t.equal(await client.run('main', name), 'undefined');
  for (const name of ['secret', 'id', 'hidden', 'broken', 'lazy'])
    await t.rejects(client.run('main', name), { code: 'invalidStep' }, name);
});

t.test("a document's id is stored beside its _id, and plain objects do not change", async (t) => {
  class Document {
    toJSON = () => ({ _id: 'a1' });
    get id(): string {
      return 'a1';
    }
  }

  const { submit, outcomeAfter } = await start(t);
  const plain = { _id: 'b2', address: {} };
  await submit((_, { step }) => step('rows', () => [new Document(), plain]));
  t.same(await outcomeAfter('0s'), [{ _id: 'a1', id: 'a1' }, plain]);
});

t.test('a checkpoint refuses an error, which would come back as a plain object', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { setCheckpoint }) => setCheckpoint('last', { error: new TypeError('down') }));

  t.equal(await outcomeAfter('1m'), 'invalidStep');
  t.match((await client.getTask('main')).result?.error, /value\.error is an instance of TypeError/);
});

t.test('errors inside values are copied like thrown ones, with their marks', async (t) => {
  const { client, log, submit, outcomeAfter } = await start(t);
  const error = new APICallError({
    message: 'busy',
    url: 'https://llm.example',
    requestBodyValues: {},
    statusCode: 429,
    responseHeaders: { 'set-cookie': 'private' },
    cause: new TypeError('why'),
  });

  await submit(async (_, { step, sleep }) => {
    const [, settled] = await step('all', () => Promise.allSettled([1, Promise.reject(error)]));
    const thrown = await step('one', raise(error), ONCE).catch((copy) => copy);
    for (const copy of [(settled as PromiseRejectedResult).reason, thrown])
      log.push([
        // The library recognizes its errors by a mark, which is a property with a symbol as its
        // key.
        APICallError.isInstance(copy),
        copy.message,
        copy.statusCode,
        copy.cause instanceof TypeError,
      ]);
    await sleep('nap', '1s');
  });

  await outcomeAfter('1m');
  // Two copies, in each of the two runs.
  t.same(log, Array(4).fill([true, 'busy', 429, true]));
  t.notOk(JSON.stringify(await client.listCheckpoints('main')).includes('private'));
});

for (const allowFailure of [true, false])
  t.test(
    `a parent learns which children failed, and why: allowFailure ${allowFailure}`,
    async (t) => {
      class CardError extends NonRetryableError {
        reason = 'funds';
        password = 'private';
        body = 'x'.repeat(10_000);
      }

      const { client, log, submit, outcomeAfter } = await start(t);
      let failedId = '';
      await submit({
        errors: [CardError],
        async run(input, { step, runChildren, getFailedChildren, sleep }) {
          // The children run this handler too.
          if (input === 'bad' && failedId === '') return step('pay', raise(new CardError('no')));
          if (input !== null) return null;

          const children = ['good', 'bad'].map((input) => ({ name: 'main', input, allowFailure }));
          await runChildren('cards', children).catch(() => {});
          for (const { index, id, error } of await getFailedChildren('cards')) {
            failedId = id;
            log.push([index, error instanceof CardError, error.message, { ...error }]);
          }
          return sleep('nap', '1h');
        },
      });

      await outcomeAfter('1m');
      await client.retry(failedId, { afterRollback: !allowFailure });
      t.equal(await outcomeAfter('2h'), null);
      // The replay still sees the failure of child 1, although that child was retried meanwhile.
      t.same(log, Array(2).fill([1, true, 'no', { nonRetryable: true, reason: 'funds' }]));
    },
  );

t.test('getFailedChildren needs children that have ended', async (t) => {
  const { submit, outcomeAfter } = await start(t);
  await submit((_, { getFailedChildren }) => getFailedChildren('typo'));
  t.equal(await outcomeAfter('1s'), 'invalidStep');
});

t.test('explain names the signals that were never used', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { waitForSignal }) => waitForSignal('approved'), { delay: '1s' });
  for (const name of ['aproved', 'approved', 'aproved']) await client.signal('main', name);
  t.equal(await outcomeAfter('1m'), null);
  t.same((await client.explain('main')).facts, [
    'Signals that were sent but not used: "aproved" (2 times).',
  ]);
});

t.test('a step submits a task once by its idempotency key', async (t) => {
  const { cluster, client, log, submit, outcomeAfter } = await start(t);
  cluster.loseWorkerAtEachStep('main');
  await submit((_, { step }) =>
    step('hand over / ü', async ({ idempotencyKey }) => {
      log.push((await client.submit('echo', 1, { id: toTaskId(idempotencyKey) })).existing);
    }),
  );

  await outcomeAfter('1m');
  // The body runs twice, and its second submit finds the existing task.
  t.same(log, [false, true]);
});

t.test('toTaskId is a stable hash, and refuses an empty key', async (t) => {
  t.equal(toTaskId('abc'), 'ba7816bf8f01cfea414140de5dae2223', 'ids never change');
  t.throws(() => toTaskId(''), { code: 'invalidRequest' });
});
