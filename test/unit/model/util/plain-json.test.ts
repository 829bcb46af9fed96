/** A plain value takes a fast path, which must give exactly what the slow path gives. */

import { deepStrictEqual } from 'node:assert';
import * as fc from 'fast-check';
import { explainNonJson } from '../../../../src/client/tasks/check-input.ts';
import {
  type NumberParser,
  parsePayload,
  stringifyPayload,
  toBigInt,
  toPrintedNumber,
  toRawNumber,
} from '../../../../src/model/util/json-numbers.ts';
import { isPlainJson } from '../../../../src/model/util/plain-json.ts';
import { decodeValue, encodeValue, expand } from '../../../../src/shared/payload.ts';
import t from '../../../support/exact-tap.ts';

const RUNS = { numRuns: 500 };
/** This is valid, but not plain. So a list that ends with it takes the slow path as a whole. */
const LARGE = 2n ** 64n;

class Point {
  x = 1;
  get length(): number {
    return this.x;
  }
}

const hiddenToJson = <Value extends object>(value: Value): Value =>
  Object.defineProperty(value, 'toJSON', { value: () => 2 ** 60 });

const ODD_PARTS: unknown[] = [
  2 ** 53,
  -(2 ** 53),
  1e21,
  Number.NaN,
  Number.POSITIVE_INFINITY,
  1n,
  LARGE,
  Symbol('s'),
  () => 1,
  [undefined],
  new Array(1),
  new Date(0),
  new Map(),
  new Point(),
  new Float32Array([0.5]),
  Object(2 ** 60),
  Object.create({ inherited: 1 }),
  JSON.rawJSON('9007199254740993'),
  { [Symbol.toStringTag]: 'Tagged' },
  hiddenToJson({}),
  hiddenToJson([]),
];

const part = fc.oneof(
  { weight: 6, arbitrary: fc.double({ min: -(2 ** 53), max: 2 ** 53, noNaN: true }) },
  { weight: 3, arbitrary: fc.oneof(fc.maxSafeInteger(), fc.boolean(), fc.constant(null)) },
  { weight: 3, arbitrary: fc.string({ unit: 'binary' }) },
  { weight: 1, arbitrary: fc.constantFrom('[9007199254740993]', '{"0":', undefined, 5e-324) },
  { weight: 1, arbitrary: fc.constantFrom(...ODD_PARTS) },
);
const key = fc.oneof(fc.string(), fc.constantFrom('0', 'toJSON', '__proto__', 'constructor'));
const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    part,
    fc.array(tie('value'), { maxLength: 4 }),
    fc.dictionary(key, tie('value'), { maxKeys: 4 }),
  ),
}));

const numberText = fc.oneof(
  fc.double({ noNaN: true, noDefaultInfinity: true }).map(String),
  fc.bigInt({ min: -4n, max: 4n }).map((offset) => String(2n ** 53n + offset)),
  fc.stringMatching(/^-?(0|[1-9]\d{0,19})(\.\d{1,22})?([eE][+-]?\d{1,3})?$/),
);

t.test('a value is checked and written alike on both paths', async (t) => {
  let plainValues = 0;
  await fc.assert(
    fc.property(value, (given) => {
      const problem = explainNonJson('value', [given, LARGE]);
      if (explainNonJson('value', [given]) !== problem) return false;
      if (problem !== null) return true;

      if (isPlainJson(given)) plainValues++;
      return expand(encodeValue([given]) ?? '').toString() === stringifyPayload([given]);
    }),
    RUNS,
  );
  t.ok(plainValues > 100, `${plainValues} values have taken the fast path`);
});

t.test('a text is read alike on both paths', async (t) => {
  const parsers = fc.constantFrom<NumberParser>(toBigInt, toPrintedNumber, toRawNumber, String);
  await fc.assert(
    fc.property(fc.array(numberText, { maxLength: 3 }), parsers, (numbers, parser) => {
      const text = `{"a":[${numbers.join()}]}`;
      const [slow] = parsePayload(`[${text},${LARGE}]`, parser) as unknown[];
      deepStrictEqual(parsePayload(text, parser), slow);
    }),
    RUNS,
  );
  t.pass();
});

t.test('floats are plain, and arrive with every digit', async (t) => {
  const embedding = Array.from(
    { length: 1536 },
    (_, index) => Math.sin(index) / 10 ** (index % 30),
  );
  t.ok(isPlainJson({ embedding, model: 'small', note: undefined, usage: null }));
  t.same(decodeValue(encodeValue(embedding) ?? ''), embedding);
});

t.test('whatever JSON might change is not plain, wherever it stands', async (t) => {
  const cycle: unknown[] = [];
  cycle.push({ cycle });

  for (const [index, odd] of [...ODD_PARTS, cycle].entries())
    t.same([odd, [1, odd], { a: 1, odd }].map(isPlainJson), [false, false, false], `part ${index}`);
});
