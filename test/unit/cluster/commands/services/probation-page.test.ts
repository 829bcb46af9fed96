/**
 * docs/reference/probation-rules.md stays short, and each of its rules has a test in
 * probation.test.ts.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../../../support/exact-tap.js';

const MAX_WORDS = 850;

const read = (path: string): string =>
  readFileSync(join(import.meta.dirname, '../../../../../..', path), 'utf8');
const page = read('docs/reference/probation-rules.md');

t.test('the rules fit on a short page', async (t) => {
  const words = page.split(/\s+/).filter((word) => /\w/.test(word));
  t.ok(words.length <= MAX_WORDS, `the page has ${words.length} words`);
});

t.test('each rule has a test', async (t) => {
  const listNumbers = (text: string, pattern: RegExp) =>
    new Set([...text.matchAll(pattern)].map(([, number]) => number));
  const rules = listNumbers(page, /^(\d+)\. /gm);

  t.equal(rules.size, 8);
  t.same(
    listNumbers(read('test/unit/cluster/commands/services/probation.test.ts'), /['"]rule (\d+): /g),
    rules,
  );
});
