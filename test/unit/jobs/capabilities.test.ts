/** Every test that README.md cites for a capability exists, and the number of every promise appears in a test title. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { testTitles } from '../../mutants/check.js';
import { packageRoot } from '../../package-root.js';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');

t.test('each capability in README.md cites an existing test and page', async (t) => {
  const table = /\n## What it can do\n([\s\S]*?)\n## /.exec(read('README.md'))?.[1] ?? '';
  const rows = table.split('\n').filter((line) => /^\| [^|]+ \| \[/.test(line));
  t.ok(rows.length > 10, `${rows.length} rows`);
  for (const row of rows) {
    const [, page = '', title = '', file = ''] = /\]\(([^)]+)\) \| (.+): `(\S+)` \|$/.exec(row) ?? [];
    t.ok(read(file).includes(title), `${file} has a test "${title}"`);
    const [path = '', heading] = page.split('#');
    t.ok(path === '' || existsSync(join(packageRoot(), path)), `${page} exists`);
    if (heading === undefined) continue;
    const headings = [...read(path || 'README.md').matchAll(/^#+ (.+)$/gm)].map(([, text]) =>
      (text as string)
        .toLowerCase()
        .replace(/[^\w -]/g, '')
        .replaceAll(' ', '-'),
    );
    t.ok(headings.includes(heading), `${page} has that heading`);
  }
});

t.test('the promise numbers in README.md and in test titles are the same', async (t) => {
  const promises = [...read('README.md').matchAll(/^- \*\*(P\d+)\. /gm)].map(([, number]) => number as string);
  t.ok(promises.length > 4, `${promises.length} promises`);
  const tested = new Set(testTitles().flatMap(({ name }) => /\((P\d+(?:, P\d+)*)\)$/.exec(name)?.[1]?.split(', ') ?? []));
  t.same([...tested].sort(), promises);
});
