/** The faults that real Raft systems had, by number (docs/raft-traps.md): none of them may be forgotten. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { testTitles } from './mutants/check.js';
import { packageRoot } from './package-root.js';

const NUMBERS = Array.from({ length: 60 }, (_, at) => `A${at}`);
const numbersIn = (text: string): string[] => text.match(/\bA\d+\b/g) ?? [];

t.test('each trap, A0 to A59, is a row of docs/raft-traps.md that names a file with its test, or says why it cannot occur', async (t) => {
  const titles = testTitles();
  const rows = [...readFileSync(join(packageRoot(), 'docs/raft-traps.md'), 'utf8').matchAll(/^\| (A\d+) \|.*\| ([^|]+) \|$/gm)];
  t.same(
    rows.map(([, number]) => number),
    NUMBERS,
  );
  for (const [, number, last] of rows as unknown as [string, string, string][]) {
    const file = /\]\(\.\.\/(.+)\)$/.exec(last)?.[1];
    const tested = titles.filter(({ name }) => numbersIn(name).includes(number)).map((title) => title.file);
    if (file !== undefined) t.ok(tested.includes(file), `${file} has a test with ${number} in its name`);
    else {
      t.match(last, /^cannot occur: /, number);
      t.same(tested, [], `${number}: a trap that has a test can occur, so its row must name the test`);
    }
  }
  t.same(
    titles.flatMap(({ name }) => numbersIn(name)).filter((number) => !NUMBERS.includes(number)),
    [],
    'no such trap',
  );
});
