/** Values that JSON.stringify would garble are converted or refused, in handlers and in steps. */
import type { HandlerContext } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

async function start<Value>(t: Test, body: () => Value) {
  const cluster = await createTestCluster({
    handlers: {
      plain: body,
      withStep: (_: null, { step }: HandlerContext) => step('work', body),
    },
  });
  t.teardown(() => cluster.close());
  return cluster.client;
}

const ITERATORS: Record<string, () => unknown> = {
  async *'an asynchronous generator'() {
    yield 1;
  },
  *'a generator'() {
    yield 1;
  },
  'a compiled generator': () => ({ next() {}, [Symbol.asyncIterator]() {} }),
  'an iterator in a field': () => ({ ids: new Set([1]).values() }),
};

for (const [title, body] of Object.entries(ITERATORS))
  t.test(`${title} is refused, with advice`, async (t) => {
    const client = await start(t, body);
    const message = /is a generator or an iterator.*call emit/;
    await t.rejects(client.run('plain', undefined), { code: 'invalidValue', message });
    await t.rejects(client.run('withStep', null), { code: 'invalidStep', message });
  });

t.test('typed arrays become arrays of numbers', async (t) => {
  const cases = [
    [Float32Array.of(0.5), [0.5]],
    [{ rows: [Int16Array.of(-1), Uint8Array.of(7)] }, { rows: [[-1], [7]] }],
    [{ empty: new Float64Array() }, { empty: [] }],
    [{ toJSON: () => ({ vector: Float32Array.of(1) }) }, { vector: [1] }],
    [BigInt64Array.of(2n ** 60n + 1n), [2n ** 60n + 1n]],
    [
      { 0: 0.5, next: 'page' },
      { 0: 0.5, next: 'page' },
    ],
  ];
  let current: unknown;
  const client = await start(t, () => current);

  for (const [value, expected] of cases) {
    current = value;
    t.same(await client.run('plain', undefined), expected);
    t.same(await client.run('withStep', null), expected);
  }

  current = { view: new DataView(new ArrayBuffer(1)) };
  await t.rejects(client.run('plain', undefined), { message: /view is an instance of DataView/ });
});

t.test("the result's type says that a typed array has become an array", async (t) => {
  const client = await start(t, () => Float32Array.of(0.5));
  const vector: number[] = await client.run('plain', undefined);
  t.same(vector, [0.5]);
});

t.test('a page of results is stored, although it can also fetch the next page', async (t) => {
  class Page {
    readonly items = [1, 2];
    next() {}
    [Symbol.asyncIterator]() {}
  }
  const client = await start(t, (): unknown => new Page());
  t.same(await client.run('plain', undefined), { items: [1, 2] });
  t.same(await client.run('withStep', null), { items: [1, 2] });
});
