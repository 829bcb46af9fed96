/**
 * Each row of docs/reference/probation-rules.md has a test in which that row alone decides. The
 * title of that test begins with "If" and the first words of the row.
 */

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../../exact-tap.js';

const ROOT = join(import.meta.dirname, '../../../..');
const QUOTED_CHARS = 30;

function listConditions(): string[] {
  const page = readFileSync(join(ROOT, 'docs/reference/probation-rules.md'), 'utf8');
  const cells = [...page.matchAll(/^\| (.+?) \|/gm)].map(([, cell = '']) => cell);
  return cells.filter((cell) => cell !== 'If').map((cell) => cell.replaceAll('`', ''));
}

function listTitles(folder: string): string[] {
  const files = readdirSync(join(ROOT, folder));
  const code = files.map((file) => readFileSync(join(ROOT, folder, file), 'utf8')).join('\n');
  return [...code.matchAll(/\.test\(\s*['"]If (.+)/g)].map(([, title = '']) => title);
}

t.test('each row of the rules has a test', async (t) => {
  const titles = ['test/unit/probation', 'test/integration/probation'].flatMap(listTitles);
  const conditions = listConditions();
  t.ok(conditions.length > 0);

  const isTested = (condition: string): boolean =>
    titles.some((title) => title.startsWith(condition.slice(0, QUOTED_CHARS)));
  t.same(
    conditions.filter((condition) => !isTested(condition)),
    [],
  );
});
