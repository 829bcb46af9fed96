/** `quorate failures` groups tasks by their errors. A fingerprint identifies each group. */
import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.ts';
import type { ErrorGroupList, FailureFilter } from '../../client/task-calls.ts';
import type { ErrorGroup, FailureCount } from '../../model/tasks/error-groups.ts';
import { formatFirst, pluralize } from '../../model/text/counts.ts';
import { EXIT, ExitError, UsageError } from '../../terminal/exit.ts';
import {
  formatCount,
  formatDuration,
  formatTime,
  print,
  printJson,
  printStderr,
} from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.ts';
import { parseLimit } from '../lib/flags/parse.ts';
import { refuseFlags, refuseRepeats } from '../lib/flags/unused-flags.ts';
import {
  checkFilter,
  createKindOption,
  type FilterFlags,
  resolveFilter,
} from '../lib/tasks/filter.ts';
import { applyToMatches } from '../lib/tasks/selection.ts';
import { column, formatFields, formatItems, numberColumn } from '../lib/text/table.ts';
import { RETRY } from './retry.ts';

interface Flags
  extends ClusterFlags,
    Pick<FilterFlags, 'kind' | 'queue' | 'node' | 'handler' | 'since' | 'until'> {
  state?: State;
  limit: string;
  scan: string;
  retry?: boolean;
  dryRun?: boolean;
}

type GivenFlags = Omit<Flags, 'state'> & { state?: State | 'unfinished' };

export function command(): Command {
  const failures = createListCommand(
    'failures',
    'The groups of failed tasks come first, followed by those of tasks that wait for a retry, each with the largest group first. When you show a single group, you also see its stack trace.',
  )
    .argument('[id]', 'show the group with this fingerprint')
    .addOption(
      new Option('--state <state>', 'only tasks in this state. unfinished means retrying').choices([
        ...STATES,
        'unfinished',
      ]),
    )
    .addOption(createKindOption())
    .option('--queue <name>', 'only tasks of this queue')
    .option('--node <id>', 'only tasks whose last attempt was on this node')
    .option('--handler <name>', 'only tasks of this handler')
    .option(
      '--since <time>',
      'only tasks that failed since this time, such as 2h (ago), 14:05 (local time) or 2026-12-24T18:00:00Z',
    )
    .option('--until <time>', 'like --since, but only tasks before this time')
    .option('--limit <n>', 'the maximum number of groups; 0 for all', '50')
    .option('--scan <n>', 'stop searching after about this many failed tasks; 0 for all', '20000')
    .option(
      '--retry',
      'retry the matching tasks of the group, and also the tasks that ended because those failed',
    )
    .option('--dry-run', 'with --retry: only list the tasks')
    .addHelpText(
      'after',
      '\nExamples:\n  quorate failures --queue mail --since 2h\n  quorate failures 3f9c2a71b0de\n  quorate failures 3f9c2a71b0de --retry',
    );

  return refuseRepeats(failures).action(
    async (fingerprint: string | undefined, given: GivenFlags, self: Command) => {
      const flags = {
        ...given,
        ...(given.state === 'unfinished' && { state: 'retrying' }),
      } as Flags;
      if (flags.retry === true && fingerprint === undefined)
        throw new UsageError('--retry needs the fingerprint of a group: see quorate failures');
      if (flags.dryRun === true && flags.retry !== true)
        throw new UsageError('--dry-run needs --retry');
      if (flags.retry === true && flags.state === 'retrying')
        throw new UsageError(
          '--retry is for failed tasks: retrying tasks will run again by themselves',
        );
      if (flags.retry === true)
        refuseFlags(
          self,
          ['--limit', '--scan'],
          'does not limit --retry, which retries all matching tasks: select fewer with --since or --queue',
        );

      const filterFlags = { ...flags, ...(fingerprint !== undefined && { fingerprint }) };
      checkFilter(filterFlags);

      await withClient(flags, async (client) => {
        // Here --state may be `retrying`, which is no state of a task, so each request sets its
        // own state.
        const { state: _, ...filter } = await resolveFilter(client, filterFlags);
        if (flags.retry !== true) return list(client, filter, flags);

        const failed = { ...filter, state: 'failed' } as const;
        const [group] = (await client.getErrorGroups(failed)).groups;
        if (group !== undefined) for (const text of formatSamples(group)) printStderr(text);

        const count = await applyToMatches(client, failed, RETRY, { ...flags, dependents: true });
        if (count === 0) throw noSuchGroup(fingerprint as string);
      });
    },
  );
}

function noSuchGroup(fingerprint: string): ExitError {
  printStderr(`no failed task matches the fingerprint ${fingerprint}: see quorate failures`);
  return new ExitError(EXIT.notFound);
}

const STATES = ['failed', 'retrying'] as const;
type State = (typeof STATES)[number];

/** Fetches the groups of the state in --state, or else of both states. */
async function fetchGroups(client: Client, filter: FailureFilter, flags: Flags) {
  const maxTasks = parseLimit(flags.scan, '--scan');
  const fetchFailed = () => client.getErrorGroups(filter, { maxTasks });
  const fetchRetrying = () => client.getErrorGroups({ ...filter, state: 'retrying' }, { maxTasks });

  const found = new Map<State, ErrorGroupList>();
  if (flags.state !== 'retrying') found.set('failed', await fetchFailed());
  if (flags.state !== 'failed') found.set('retrying', await fetchRetrying());
  return found;
}

async function list(client: Client, filter: FailureFilter, flags: Flags): Promise<void> {
  const max = parseLimit(flags.limit);
  const found = await fetchGroups(client, filter, flags);

  const { fingerprint } = filter;
  const shown = [...found].flatMap(([state, { groups }]) =>
    groups.slice(0, max).map((group) => ({ ...group, state })),
  );
  if (fingerprint !== undefined && shown.length === 0) throw noSuchGroup(fingerprint);

  if (flags.json === true) for (const group of shown) printJson(group);
  else if (shown.length === 0) printStderr(`no ${flags.state ?? 'failed'} tasks`);
  else print(fingerprint === undefined ? formatGroups(shown) : shown.map(formatGroup).join('\n\n'));

  for (const [state, { groups, count, isComplete }] of found) {
    const noun = state === 'failed' ? 'group' : 'retrying group';
    if (groups.length > max)
      printStderr(`the largest ${max} of ${pluralize(groups.length, noun)}; --limit 0 for all`);
    if (!isComplete)
      printStderr(`of the newest ${pluralize(count, `${state} task`)}; --scan 0 for all`);
  }
}

type ShownGroup = ErrorGroup & { readonly state: State };

const formatNameOrCount = (counts: readonly FailureCount[], noun: string): string =>
  counts.length > 1 ? pluralize(counts.length, noun) : (counts[0]?.name ?? '-');

/** The state has no column, because scripts read the columns by their position. */
const formatError = ({ state, sample }: ShownGroup): string =>
  (state === 'retrying' ? '(retrying) ' : '') + sanitize(sample);

const formatGroups = (groups: readonly ShownGroup[]): string =>
  formatItems(groups, [
    column('FINGERPRINT', (group) => group.fingerprint || '-'),
    numberColumn('TASKS', (group) => formatCount(group.count)),
    numberColumn('LAST', (group) => formatDuration(clusterNowMs() - group.lastSeenAt)),
    column('RUNS', (group) => sanitize(group.what), { maxWidth: 24 }),
    column('QUEUE', (group) => formatNameOrCount(group.queues, 'queue'), { maxWidth: 24 }),
    column('NODE', (group) => formatNameOrCount(group.nodes, 'node')),
    column('ERROR', formatError, { shrinks: true, maxWidth: 200 }),
  ]);

const MAX_NAMED = 10;

const formatCounts = (counts: readonly FailureCount[]): string =>
  formatFirst(counts, MAX_NAMED, ({ name, count }) => `${name} (${formatCount(count)})`);

/** Empty if all errors of the group have the same message. */
function formatSamples({ samples }: ErrorGroup): string[] {
  if (samples.length < 2) return [];
  return [
    'the group has different messages, such as:',
    ...samples.map((text) => `  ${sanitize(text)}`),
  ];
}

function formatGroup(group: ShownGroup): string {
  const lines = (text: string): string => text.split(/\r?\n/).map(sanitize).join('\n');
  const rows: [string, string | number | null][] = [
    ['fingerprint', group.fingerprint],
    ['runs', group.what],
    ['tasks', formatCount(group.count)],
    ['state', group.state],
    ['first seen', formatTime(group.firstSeenAt)],
    ['last seen', formatTime(group.lastSeenAt)],
    ['queues', formatCounts(group.queues)],
    ['nodes', formatCounts(group.nodes)],
    ['code', group.code],
    ['status', group.status],
    ['frame', group.frame],
    ['newest task', group.ids[0] ?? null],
  ];

  const fields = rows.flatMap(([name, value]) =>
    value === null || value === '' ? [] : [[name, sanitize(String(value))] as const],
  );
  const output = group.output === '' ? [] : [`last output:\n${lines(group.output)}`];
  const parts = [formatFields(fields), formatSamples(group).join('\n'), lines(group.stack)];
  return [...parts.filter((part) => part !== ''), ...output].join('\n\n');
}
