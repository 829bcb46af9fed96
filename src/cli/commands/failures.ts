import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import type { ErrorGroup, FailureCount } from '../../model/error-groups.js';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.js';
import { clusterNowMs } from '../lib/date.js';
import { EXIT, ExitError, UsageError } from '../lib/exit.js';
import {
  formatCount,
  formatDuration,
  formatTime,
  pluralize,
  print,
  printJson,
  printStderr,
} from '../lib/output.js';
import { parseLimit } from '../lib/parse.js';
import { formatFields, column, formatItems, numberColumn } from '../lib/table.js';
import { type FilterFlags, parseFilter, createKindOption } from '../lib/task-filter.js';
import { applyToMatches } from '../lib/task-selection.js';
import { sanitize } from '../lib/text.js';
import { RETRY } from './retry.js';

interface Flags
  extends ClusterFlags,
    Pick<FilterFlags, 'kind' | 'queue' | 'node' | 'handler' | 'since' | 'until'> {
  limit: string;
  scan: string;
  retry?: boolean;
  dryRun?: boolean;
}

export const command = (): Command =>
  createListCommand(
    'failures',
    'List failed tasks grouped by their error, the largest group first. Or show one group with its stack, or retry it.',
  )
    .argument('[id]', 'show the group with this fingerprint')
    .addOption(createKindOption())
    .option('--queue <name>', 'only tasks of this queue')
    .option('--node <id>', 'only tasks whose last attempt was on this node')
    .option('--handler <name>', 'only tasks of this handler')
    .option('--since <time>', 'only tasks that failed since then: 2h, or 2026-12-24T18:00:00Z')
    .option('--until <time>', 'the same, until then')
    .option('--limit <n>', 'the maximum number of groups; 0 for all', '50')
    .option('--scan <n>', 'stop after about this many failed tasks; 0 for all', '20000')
    .option(
      '--retry',
      'run the matching tasks of the group again, and those that ended because of them',
    )
    .option('--dry-run', 'with --retry: only list the tasks')
    .addHelpText(
      'after',
      '\nExamples:\n  quorate failures --queue mail --since 2h\n  quorate failures 3f9c2a71b0de\n  quorate failures 3f9c2a71b0de --retry',
    )
    .action(async (fingerprint: string | undefined, flags: Flags) => {
      if (flags.retry === true && fingerprint === undefined)
        throw new UsageError('--retry needs the fingerprint of a group: see quorate failures');
      if (flags.dryRun === true && flags.retry !== true)
        throw new UsageError('--dry-run needs --retry');
      const filter = parseFilter(
        { ...flags, ...(fingerprint !== undefined && { fingerprint }) },
        clusterNowMs(),
      );
      await withClient(flags, async (client) => {
        if (flags.retry !== true) return list(client, filter, flags);
        if (
          (await applyToMatches(client, { ...filter, state: 'failed' }, RETRY, {
            ...flags,
            dependents: true,
          })) === 0
        )
          throw noSuchGroup(fingerprint as string);
      });
    });

function noSuchGroup(fingerprint: string): ExitError {
  printStderr(`no failed task matches the fingerprint ${fingerprint}: see quorate failures`);
  return new ExitError(EXIT.notFound);
}

async function list(
  client: Client,
  filter: ReturnType<typeof parseFilter>,
  flags: Flags,
): Promise<void> {
  const max = parseLimit(flags.limit);
  const maxTasks = parseLimit(flags.scan, '--scan');
  const { groups, count, isComplete } = await client.getErrorGroups(filter, { maxTasks });
  const { fingerprint } = filter;
  if (fingerprint !== undefined && count === 0) throw noSuchGroup(fingerprint);
  const shown = groups.slice(0, max);
  if (flags.json === true) for (const group of shown) printJson(group);
  else if (count === 0) printStderr('no failed tasks');
  else print(fingerprint === undefined ? formatGroups(shown) : shown.map(formatGroup).join('\n'));
  if (groups.length > max)
    printStderr(`the largest ${max} of ${pluralize(groups.length, 'group')}; --limit 0 for all`);
  if (!isComplete)
    printStderr(`of the newest ${pluralize(count, 'failed task')}; --scan 0 for all`);
}

const formatPlace = (counts: readonly FailureCount[], noun: string): string =>
  counts.length > 1 ? pluralize(counts.length, noun) : (counts[0]?.name ?? '-');

const formatGroups = (groups: readonly ErrorGroup[]): string =>
  formatItems(groups, [
    column('FINGERPRINT', (group) => group.fingerprint || '-'),
    numberColumn('TASKS', (group) => formatCount(group.count)),
    numberColumn('LAST', (group) => formatDuration(clusterNowMs() - group.lastSeenAt)),
    column('RUNS', (group) => sanitize(group.what), { maxWidth: 24 }),
    column('QUEUE', (group) => formatPlace(group.queues, 'queue'), { maxWidth: 24 }),
    column('NODE', (group) => formatPlace(group.nodes, 'node')),
    column('ERROR', (group) => sanitize(group.sample), { shrinks: true, maxWidth: 200 }),
  ]);

const MAX_NAMED = 10;

function formatCounts(counts: readonly FailureCount[]): string {
  const named = counts
    .slice(0, MAX_NAMED)
    .map(({ name, count }) => `${name} (${formatCount(count)})`);
  const more = counts.length - named.length;
  return named.join(', ') + (more > 0 ? ` and ${formatCount(more)} more` : '');
}

function formatGroup(group: ErrorGroup): string {
  const lines = (text: string): string => text.split(/\r?\n/).map(sanitize).join('\n');
  const rows: [string, string | number | null][] = [
    ['fingerprint', group.fingerprint],
    ['runs', group.what],
    ['tasks', formatCount(group.count)],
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
  return [formatFields(fields), lines(group.stack), ...output].join('\n\n');
}
