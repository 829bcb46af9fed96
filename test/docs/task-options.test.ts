/** Each option is described once, in src/model/options. The pages and the SDK must agree with it. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { documentRow, type Row } from '../../src/model/options/option.ts';
import { DEFAULTABLE_ROWS } from '../../src/model/options/queue.ts';
import { REQUEST_ROWS } from '../../src/model/options/task.ts';
import t from '../support/exact-tap.ts';
import { packageRoot } from '../support/package-root.ts';
import { checkFile, formatTable } from './generated.ts';

/** Matches the lines of the table that follows the page's marker. */
const GENERATED = /(?<=<!-- Generated from the rows .*-->\n)(?:\|.*\n)*/;

/** The table's cell for an option. A `Row` is the definition of one option. */
function describe({ description, defaultText, see, fields = {} }: Row): string {
  const parts = Object.entries(fields).map(
    ([name, field]) => `<br>\`${name}\`: ${documentRow({ ...field, hint: '' })}`,
  );
  const notes = [
    description,
    defaultText && `Default: ${defaultText}`,
    see && `[More](../guides/${see})`,
  ];
  return notes.filter(Boolean).join('. ') + parts.join('');
}

t.test('the table of options in docs/reference/task-options.md follows their rows', async (t) => {
  const table = formatTable(
    ['option', 'default', ''],
    Object.entries(REQUEST_ROWS).map(([name, row]) => [
      `\`${name}\``,
      `\`${JSON.stringify(row.default)}\``,
      describe(row),
    ]),
  );

  const page = readFileSync(join(packageRoot(), 'docs/reference/task-options.md'), 'utf8');
  t.match(page, GENERATED);
  checkFile(
    t,
    'docs/reference/task-options.md',
    page.replace(GENERATED, () => `${table}\n`),
  );
});

t.test('docs/guides/queues.md lists the options for which a queue can have defaults', async (t) => {
  const list = /(?<=A queue can have defaults for )[^.]*/;
  const names = Object.keys(DEFAULTABLE_ROWS).map((name) => `\`${name}\``);
  const page = readFileSync(join(packageRoot(), 'docs/guides/queues.md'), 'utf8');

  t.match(page, list);
  checkFile(
    t,
    'docs/guides/queues.md',
    page.replace(list, `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`),
  );
});
