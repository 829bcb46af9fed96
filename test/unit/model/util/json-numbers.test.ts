/** JSON numbers that a double cannot hold pass through parsing and printing unchanged. */

import * as fc from 'fast-check';
import {
  parseDocument,
  parsePayload,
  RawNumber,
  stringifyJson,
  toBigInt,
} from '../../../../src/model/util/json-numbers.ts';
import t from '../../../support/exact-tap.ts';

/** 2 ** 53 + 1, the first integer that a double cannot hold. */
const LARGE = '9007199254740993';

t.test('numbers in inputs and results keep their value', async (t) => {
  for (const number of [
    LARGE,
    `-${LARGE}`,
    '18446744073709551615',
    '1152921504606846976',
    `1${'0'.repeat(30)}`,
    '0.1234567890123456789',
    '1.00000000000000000001E+5',
    '1e-400',
  ])
    for (const text of [
      number,
      `[5e-324,${number},"5e-324"]`,
      // The digits also appear inside a key with escapes, and inside a string.
      `{"__proto__":${number},"\\":${number}\\\\":[",${number}",${number}]}`,
    ])
      t.equal(stringifyJson(parsePayload(text)), text);
});

t.test('only numbers that a double cannot hold get a special type', async (t) => {
  t.strictSame(
    parsePayload(
      `[ ${LARGE},\n1.50000000000000000, 0.10000000000000001, 9007199254740991]`,
      toBigInt,
    ),
    [BigInt(LARGE), 1.5, 0.1, 2 ** 53 - 1],
  );
  t.equal(stringifyJson({ id: BigInt(LARGE) }), `{"id":${LARGE}}`);

  t.strictSame(
    parseDocument(`{"call":"a","input":{"fraction":0.10000000000000001,"value":${LARGE}}}`),
    { call: 'a', input: { fraction: 0.1, value: new RawNumber(LARGE) } },
    'other fields remain doubles',
  );
});

t.test('any integer survives between any JSON values', async (t) => {
  await fc.assert(
    fc.property(fc.json(), fc.bigInt(), (json, integer) => {
      const text = `[${json},${integer},${json}]`;
      return [undefined, toBigInt].every(
        (parser) => stringifyJson(parsePayload(text, parser)) === text,
      );
    }),
    { seed: 1, numRuns: 300 },
  );
  t.pass();
});

t.test('digits in strings neither hide a large number nor become one', async (t) => {
  const text = fc.string({ unit: fc.constantFrom(...'"\\[]{},: e-.a', LARGE, 'e999') });
  const space = fc.string({ unit: fc.constantFrom(...' \n\r\t'), maxLength: 2 });
  const number = fc.constantFrom(LARGE, `-${LARGE}`, '0.1234567890123456789', '1e-999');

  await fc.assert(
    fc.property(text, space, number, (string, gap, digits) => {
      const [quoted, spaced] = [JSON.stringify(string), `${gap}${digits}${gap}`];
      const shapes = [
        (value: string) => value,
        (value: string) => `[${value},${quoted}]`,
        (value: string) => `[${quoted},${value}]`,
        (value: string) => `{${quoted}:${value}}`,
      ];
      return (
        parsePayload(quoted) === string &&
        shapes.every((shape) => stringifyJson(parsePayload(shape(spaced))) === shape(digits))
      );
    }),
    { seed: 1, numRuns: 500 },
  );
  t.pass();
});
