/** docs/cli.md documents the whole command line, and nothing that does not exist. */
import { readFileSync } from 'node:fs';
import { isAbsolute, join } from 'node:path';
import type { Command, Option } from 'commander';
import t from 'tap';
import { CLI_CODES, EXIT } from '../../../src/cli/lib/exit.js';
import { formatCount } from '../../../src/cli/lib/output.js';
import { parseDurationFlag } from '../../../src/cli/lib/parse.js';
import { taskId } from '../../../src/model/ids.js';
import { specFromRequest } from '../../../src/cluster/commands/spec.js';
import { TASK_OPTIONS } from '../../../src/model/model.js';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../../../src/manager/shared/config.js';
import { ERROR_STATUS, type ErrorCode } from '../../../src/protocol/errors.js';
import { TaskRequestSchema } from '../../../src/protocol/schemas.js';
import { packageRoot } from '../../package-root.js';

const text = readFileSync(join(packageRoot(), 'docs/cli.md'), 'utf8');
const VERBS = [
  'dev',
  'manager',
  'worker',
  'config',
  'submit',
  'run',
  'tasks',
  'cancel',
  'retry',
  'forget',
  'pause',
  'resume',
  'schedules',
  'nodes',
  'login',
  'backup',
  'restore',
  'tokens',
  'prometheus',
  'authority',
  'status',
  'dashboard',
  'top',
  'events',
  'audit',
  'explain',
];
/** Verbs whose module path differs from their name. */
const ROOMS: Record<string, string> = {
  dev: 'local/dev',
  tokens: 'access/tokens',
  authority: 'access/authority',
  login: 'access/login',
  config: 'config/check',
  tasks: 'tasks/list',
  cancel: 'tasks/cancel',
  retry: 'tasks/retry',
  forget: 'tasks/forget',
  pause: 'tasks/pause',
  resume: 'tasks/resume',
  explain: 'tasks/explain',
  backup: 'backup/backup',
  schedules: 'tasks/schedules',
  restore: 'backup/restore',
  dashboard: 'watch/dashboard',
  top: 'watch/top',
  events: 'record/events',
  audit: 'record/audit',
};
const SERVING = ['dev', 'manager', 'worker', 'config'];

/** The text from a heading up to the next one. */
function section(heading: string): string {
  const at = text.indexOf(`\n${heading}\n`);
  if (at < 0) throw new Error(`docs/cli.md has no heading "${heading}"`);
  return text.slice(at + 1).split(/\n##/)[0] as string;
}

/** The sections that document the flags of a verb. */
function placesOf(verb: string): string {
  const places = [section(`### ${verb}`)];
  if (verb === 'run' || verb === 'schedules') places.push(section('### submit'));
  if (!SERVING.includes(verb)) places.push(section('## Talking to a cluster'));
  return places.join('\n');
}

const rowsOf = (place: string): string[] =>
  place.split('\n').filter((line) => line.startsWith('| `'));
const flagsIn = (words: string): string[] => words.match(/--[a-z]+(?:-[a-z]+)*/g) ?? [];
const cellsOf = (row: string): string[] => row.split(/(?<!\\)\|/);
const optionsOf = (command: Command): Option[] =>
  [...command.options, ...command.commands.flatMap(optionsOf)].filter(({ hidden }) => !hidden);

for (const verb of VERBS)
  t.test(
    `${verb}: docs/cli.md lists every flag with its default, and no unknown flag`,
    async (t) => {
      const { command } = (await import(`../../../src/cli/lib/${ROOMS[verb] ?? verb}.js`)) as {
        command(): Command;
      };
      const options = optionsOf(command());
      const place = placesOf(verb);
      const said = flagsIn(place);
      for (const { long, short, defaultValue } of options) {
        t.ok(said.includes(long as string), `${long} is documented`);
        if (short != null) t.ok(place.includes(`\`${short}\``), `${short} is documented`);
        if (typeof defaultValue !== 'string' || isAbsolute(defaultValue)) continue;
        const line =
          rowsOf(place).find((row) =>
            flagsIn(cellsOf(row)[1] as string).includes(long as string),
          ) ?? place.split('\n').find((each) => flagsIn(each).includes(long as string));
        t.ok(line?.includes(defaultValue), `${long}: its default ${defaultValue} is documented`);
      }
      const known = options.map(({ long }) => long);
      for (const row of rowsOf(section(`### ${verb}`)))
        for (const flag of flagsIn(cellsOf(row)[1] as string))
          t.ok(known.includes(flag), `${flag} is a flag of ${verb}`);
    },
  );

t.test('the defaults that a manager applies are given in --help and in docs/cli.md', async (t) => {
  const { command } = await import('../../../src/cli/commands/tasks/submit.js');
  const spec = specFromRequest({ run: { type: 'exec', argv: ['true'] } }, taskId('x'));
  const values = {
    '--priority': spec.priority,
    '--max-attempts': spec.maxAttempts,
    '--backoff': spec.backoffMs,
    '--max-backoff': spec.backoffMaxMs,
    '--backoff-jitter': spec.backoffJitter,
    '--run-at': spec.runAt,
    '--delay': spec.delay,
    '--start-deadline': spec.startDeadline,
    '--deadline': spec.deadline,
    '--timeout': spec.timeout,
    '--stop-timeout': spec.stopTimeout,
  };
  for (const [flag, value] of Object.entries(values)) {
    const row = rowsOf(section('### submit')).find((each) => each.startsWith(`| \`${flag} `)) ?? '';
    const help = command().options.find(({ long }) => long === flag)?.description ?? '';
    for (const words of [row, help]) {
      const given = /\(default:? (\w+)/.exec(words)?.[1] ?? 'nothing';
      t.equal(
        /^\d+$/.test(given) ? Number(given) : parseDurationFlag(given, flag),
        value,
        `${flag}: ${words}`,
      );
    }
  }
  for (const [name, value] of Object.entries({ ...DEFAULT_TIMING, ...DEFAULT_LIMITS })) {
    const flag = `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
    const row =
      rowsOf(section('### manager')).find((each) => each.startsWith(`| \`${flag}\``)) ?? '';
    t.equal(/^[\d,]+/.exec((cellsOf(row)[3] ?? '').trim())?.[0], formatCount(value as number), flag);
  }
});

t.test('docs/cli.md lists every exit code', async (t) => {
  const exits = section('## Exit codes');
  for (const [name, code] of Object.entries(EXIT))
    t.match(exits, new RegExp(`\\b${code}\\b`), name);
});

t.test(
  'docs/errors.md has each code once, with its HTTP status, a cause and a cure, and no other code',
  async (t) => {
    const rows = rowsOf(readFileSync(join(packageRoot(), 'docs/errors.md'), 'utf8')).map((row) =>
      cellsOf(row)
        .slice(1, -1)
        .map((cell) => cell.trim()),
    );
    const codes = rows.map(([code]) => code?.replaceAll('`', '') as string);
    t.strictSame([...codes].sort(), [...CLI_CODES].sort());
    for (const [at, row] of rows.entries()) {
      const code = codes[at] as string;
      const status = Object.hasOwn(ERROR_STATUS, code)
        ? [String(ERROR_STATUS[code as ErrorCode])]
        : [];
      t.strictSame(row.slice(1, -2), status, `${code}: its HTTP status`);
      for (const text of row.slice(-2)) t.ok(text.length > 5, `${code}: a cause and a cure`);
    }
  },
);

t.test('docs/tasks.md has every field of a task with its default, and no other', async (t) => {
  const rows = rowsOf(readFileSync(join(packageRoot(), 'docs/tasks.md'), 'utf8')).map((row) =>
    cellsOf(row).map((cell) => cell.trim()),
  );
  t.same(
    rows.map(([, name]) => name?.replaceAll('`', '')).sort(),
    Object.keys(TaskRequestSchema.properties).sort(),
  );
  for (const [, name, usual] of rows) {
    const option = name?.replaceAll('`', '') as keyof typeof TASK_OPTIONS;
    if (Object.hasOwn(TASK_OPTIONS, option))
      t.equal(usual, `\`${JSON.stringify(TASK_OPTIONS[option])}\``, option);
  }
});
