import * as fc from 'fast-check';
import { compactJson, readFieldText } from '../../../../src/model/util/json-text.ts';
import t from '../../../support/exact-tap.ts';

t.test('a field keeps its keys and numbers, and its strings get one spelling', async (t) => {
  const line = String.raw`{"value":1, "a":{"value":2}, "\u0076alue" : {"42": 1.0, "7": "s\u00e9\/ }\\"} ,"b":3}`;
  t.equal(compactJson(readFieldText(line, 'value') ?? ''), String.raw`{"42":1.0,"7":"sé/ }\\"}`);
  t.equal(readFieldText(line, 'missing'), undefined);
});

t.test('any field is found between any other fields', async (t) => {
  const json = fc.jsonValue();
  await fc.assert(
    fc.property(json, json, json, fc.nat(2), (before, value, after, indent) => {
      const text = readFieldText(JSON.stringify({ before, value, after }, null, indent), 'value');
      return compactJson(text ?? '') === JSON.stringify(value);
    }),
    { seed: 1, numRuns: 300 },
  );
  t.pass();
});
