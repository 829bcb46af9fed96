/**
 * Runs the coverage check of refusals on a small module, and closes the gaps step by step.
 *
 * A refusal is code that rejects a command, such as `return stale()`. A gap is a refusal, or an
 * operand of its condition, that no test has exercised. Line numbers refer to `SOURCE`.
 */
import t from '../../support/exact-tap.ts';
import { findRefusals, parseModule } from './find.ts';
import { instrument, listGaps } from './instrument.ts';
import * as probes from './probes.ts';

const SOURCE = `type Outcome = object;
const stale = () => ({ code: 'stale' });
const isSmall = (n: number): boolean => n > 0 && n < 9;
function check(
  n: number,
): SizeRefusal | null {
  return n === 5 ? 'five' : null;
}
function apply(n: number): Outcome {
  const isBad = n === 3 || !isSmall(n);
  if (isBad) return stale();
  const reason = check(n);
  return reason === null ? { code: 'ok', revision: 1 } : { code: 'stale', reason };
}
`;

t.test('each refusal and operand is named with its line until a test asserts it', async (t) => {
  const module = parseModule('a.ts', SOURCE);
  const refusals = findRefusals([module], [], new Set(['ok', 'stale']));
  // This is the `apply` of SOURCE, with probes that record which operands decided each call.
  const apply = new Function('probes', `${instrument(module, refusals)} return apply;`)(probes);
  const refuse = (n: number) => probes.recordRefusal(() => apply(n));

  // Calls outside of `recordRefusal` do not count as tests of a refusal.
  for (const n of [0, 3, 5]) apply(n);
  t.same(listGaps(refusals), [
    "a.ts:2: no test is refused here: { code: 'stale' }",
    "a.ts:7: no test is refused here: 'five'",
    'a.ts:11: no test is refused here: stale()',
    'a.ts:12: no test is refused here: check(n)',
    "a.ts:13: no test is refused here: { code: 'stale', reason }",
  ]);

  // 0 and 5 reach every refusal, but not through every operand.
  t.same([0, 5].map(refuse), [{ code: 'stale' }, { code: 'stale', reason: 'five' }]);
  t.same(listGaps(refusals), [
    'a.ts:7: no test makes this false: n === 5',
    'a.ts:10: no test is refused because this is true: n === 3',
    'a.ts:3: no test is refused because this is false: n < 9',
    'a.ts:13: no test makes this true: reason === null',
  ]);

  // 3 and 9 are refused by the remaining operands, and 1 is accepted.
  for (const n of [3, 9]) refuse(n);
  apply(1);
  t.same(listGaps(refusals), []);
});
