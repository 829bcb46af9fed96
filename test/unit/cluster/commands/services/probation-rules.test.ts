/**
 * The rules at the top of src/model/services/probation.ts stay short, and each has a test in
 * probation.test.ts.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../../../support/exact-tap.ts';

const MAX_WORDS = 850;

const read = (path: string): string =>
  readFileSync(join(import.meta.dirname, '../../../../..', path), 'utf8');
const [header = ''] = read('src/model/services/probation.ts').split('*/');

t.test('the rules fit on a short page', async (t) => {
  const words = header.split(/\s+/).filter((word) => /\w/.test(word));
  t.ok(words.length <= MAX_WORDS, `the comment has ${words.length} words`);
});

t.test('each rule has a test', async (t) => {
  const listNumbers = (text: string, pattern: RegExp) =>
    new Set([...text.matchAll(pattern)].map(([, number]) => number));
  const rules = listNumbers(header, /^ \* \[(\d+)\] /gm);

  t.equal(rules.size, 8);
  t.same(
    listNumbers(read('test/unit/cluster/commands/services/probation.test.ts'), /['"]rule (\d+): /g),
    rules,
  );
});
