import { contracts } from '../../../../src/protocol/http.ts';
import { describePattern } from '../../../../src/protocol/text/patterns.ts';
import t from '../../../support/exact-tap.ts';

function listPatterns(schema: unknown): string[] {
  if (typeof schema !== 'object' || schema === null) return [];

  const { pattern, patternProperties = {}, additionalProperties } = schema as Record<string, never>;
  return [
    ...(typeof pattern === 'string' ? [pattern] : []),
    ...(additionalProperties === false ? Object.keys(patternProperties) : []),
    ...Object.values(schema).flatMap(listPatterns),
  ];
}

const requests = Object.values(contracts).map((contract) => ({ ...contract, response: null }));
const patterns = [...new Set(listPatterns(requests))];

t.test('each pattern of a request is described in words', async (t) => {
  t.ok(patterns.length > 50);
  t.same(
    patterns.filter((pattern) => describePattern(pattern).includes(pattern)),
    [],
    'add these to src/protocol/text/patterns.ts',
  );
});

t.test('the length in the description of a name is the real limit', async (t) => {
  for (const pattern of patterns) {
    const limit = /name of up to (\d+)/.exec(describePattern(pattern))?.[1];
    if (limit === undefined) continue;

    const accepts = (length: number) => new RegExp(pattern).test('a'.repeat(length));
    t.same([accepts(Number(limit)), accepts(Number(limit) + 1)], [true, false], pattern);
  }
});
