/** The help and the docs agree with the code. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseDurationFlag } from '../../../src/cli/lib/flags/parse.ts';
import { specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { taskId } from '../../../src/model/ids.ts';
import { TaskRequestSchema } from '../../../src/protocol/schemas/task-requests.ts';
import { EXIT } from '../../../src/terminal/exit.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const text = readFileSync(join(packageRoot(), 'docs/reference/cli.md'), 'utf8');

/** The text from a heading up to the next one. */
function section(heading: string): string {
  const start = text.indexOf(`\n${heading}\n`);
  if (start < 0) throw new Error(`docs/reference/cli.md has no heading "${heading}"`);
  return text.slice(start + 1).split(/\n##/)[0] as string;
}

const rowsOf = (markdown: string): string[] =>
  markdown.split('\n').filter((line) => line.startsWith('| `'));
const cellsOf = (row: string): string[] => row.split(/(?<!\\)\|/);

t.test('the defaults that a manager applies are given in --help', async (t) => {
  const { command } = await import('../../../src/cli/commands/submit.ts');
  const spec = specFromRequest({ run: { type: 'exec', argv: ['true'] } }, taskId('x'));
  const values = {
    '--priority': spec.options.priority,
    '--max-attempts': spec.options.maxAttempts,
    '--backoff': spec.options.backoff.delay,
    '--max-backoff': spec.options.backoff.maxDelay,
    '--backoff-jitter': spec.options.backoff.jitter,
    '--run-at': spec.own.runAt,
    '--delay': spec.own.delay,
    '--start-deadline': spec.own.startDeadline,
    '--deadline': spec.own.deadline,
    '--timeout': spec.options.timeout,
    '--stop-timeout': spec.options.stopTimeout,
  };

  for (const [flag, value] of Object.entries(values)) {
    const help = command().options.find(({ long }) => long === flag)?.description ?? '';
    const shown = /\(default: (\w+)/.exec(help)?.[1] ?? 'nothing';
    const shownValue = /^\d+$/.test(shown) ? Number(shown) : parseDurationFlag(shown, flag);
    t.equal(shownValue, value, flag);
  }
});

t.test('docs/reference/cli.md lists every exit code', async (t) => {
  const exits = section('## Exit codes');
  for (const [name, code] of Object.entries(EXIT))
    t.match(exits, new RegExp(`\\b${code}\\b`), name);
});

t.test('docs/reference/task-options.md has every field of a task, and no other', async (t) => {
  const page = readFileSync(join(packageRoot(), 'docs/reference/task-options.md'), 'utf8');
  const allFields = page.split('\n## All fields\n')[1] as string;
  const rows = rowsOf(allFields).map((row) => cellsOf(row).map((cell) => cell.trim()));

  t.same(
    rows.map(([, name]) => name?.replaceAll('`', '')).sort(),
    Object.keys(TaskRequestSchema.properties).sort(),
  );
});
