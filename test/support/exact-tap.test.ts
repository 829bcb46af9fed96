/** The assertions of exact-tap.ts fail where tap's own would pass. */
import t, { Test } from './exact-tap.ts';
import { containing, findMismatches } from './pattern.ts';

/** Runs the assertion in a test of its own, whose result does not count. */
async function passes(assertion: (t: Test) => unknown): Promise<boolean> {
  const scratch: Test = new Test({});
  scratch.resume();
  await assertion(scratch);
  return scratch.passing();
}

const MATCHING: readonly [value: unknown, pattern: unknown][] = [
  [
    { id: 't1', faults: [], unlisted: 1 },
    { id: 't1', faults: [] },
  ],
  [[{ id: 1, unlisted: 1 }], [{ id: 1 }]],
  [{ labels: {} }, { labels: {}, absent: undefined }],
  ['a (b) c', containing('(b)')],
  [
    ['t12', 1, 'x', new TypeError('x')],
    [/^t1/, Number, String, TypeError],
  ],
  [new Error('broken'), { name: 'Error', message: 'broken' }],
  [new Error('broken'), new Error('broken')],
  [new Set([1]), new Set([1])],
];

const DIFFERING: readonly [value: unknown, pattern: unknown][] = [
  [{ faults: ['a lost write'] }, { faults: [] }],
  [[1, 2], [1]],
  [{ id: 't12' }, { id: 't1' }],
  [{ labels: { zone: 'a' } }, { labels: {} }],
  [{ count: '1' }, { count: 1 }],
  [{ text: '' }, { text: false }],
  [{ id: 1 }, { error: null }],
  [{ error: null }, { error: undefined }],
  [{ text: undefined }, { text: /def/ }],
  ['abc', containing('a.c')],
  [Number.NaN, Number],
  [new Error('x'), TypeError],
  [new Error('broken again'), new Error('broken')],
  [new Set([1, 2]), new Set([1])],
  [new Map([[1, 1]]), new Map()],
  [Buffer.from('ab'), Buffer.from('a')],
];

t.test('t.match compares the listed keys exactly', async (t) => {
  for (const [at, [value, pattern]] of MATCHING.entries())
    t.equal(await passes((t) => t.match(value, pattern)), true, `MATCHING[${at}]`);
  for (const [at, [value, pattern]] of DIFFERING.entries())
    t.equal(await passes((t) => t.match(value, pattern)), false, `DIFFERING[${at}]`);
});

t.test('t.throws and t.rejects compare in the same way', async (t) => {
  const fail = (): never => {
    throw Object.assign(new Error('no'), { code: 'notFound' });
  };

  for (const [code, expected] of [
    ['notFound', true],
    ['not', false],
  ] as const) {
    t.equal(await passes((t) => t.throws(fail, { code })), expected);
    t.equal(await passes((t) => t.rejects(async () => fail(), { code })), expected);
  }
});

t.test('t.same converts no types', async (t) => {
  t.equal(await passes((t) => t.same([1], [1])), true);
  t.equal(await passes((t) => t.same(['1'], [1])), false);
  t.equal(await passes((t) => t.same([undefined], [null])), false);
});

t.test('t.notMatch does not pass on a missing value', async (t) => {
  t.equal(await passes((t) => t.notMatch('a token', /secret/)), true);
  t.equal(await passes((t) => t.notMatch('a secret', /secret/)), false);
  await t.rejects(
    passes((t) => t.notMatch(undefined, /secret/)),
    TypeError,
  );
});

t.test('a long array that lacks an element is reported by its first difference', async (t) => {
  const tasks = Array.from({ length: 200 }, (_, id) => ({ id }));
  t.same(findMismatches({ tasks: tasks.filter(({ id }) => id !== 150) }, { tasks }), [
    'value.tasks has 199 elements, not 200',
    'value.tasks[150].id is 151, not 150',
  ]);
});
