import type { Command } from 'commander';
import type { EventAction } from '../../model/event-types.ts';
import type { AuditEvent } from '../../protocol/schemas/events.ts';
import { colorizeState, formatTime, printStderr } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { resolveSince } from '../lib/cluster-clock.ts';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.ts';
import { omitUndefined, parseId, parseLimit, parseOptional } from '../lib/flags/parse.ts';
import { printFirst, toListLimit } from '../lib/list-command.ts';
import { column, formatItems } from '../lib/text/table.ts';

interface Flags extends ClusterFlags {
  readonly since?: string;
  readonly actor?: string;
  readonly task?: string;
  readonly node?: string;
  readonly action?: EventAction;
  readonly all?: boolean;
  readonly limit: string;
}

export const command = (): Command =>
  createListCommand(
    'audit',
    'The newest action comes first. Without a filter, the list has everything that users did, except for submitting tasks.',
  )
    .option(
      '--since <time>',
      'only changes since this time, such as 2h (ago), 14:05 (local time) or 2026-12-24T18:00:00Z',
    )
    .option(
      '--actor <name>',
      'only changes by this caller: the name of a token, "worker NODE", anybody, or - for changes that the managers made themselves',
    )
    .option('--task <id>', 'only changes of this task')
    .option('--node <id>', 'only changes of this node and its tasks')
    .option(
      '--action <action>',
      'only changes of this kind: submit, cancel, assign, report, setDraining, removeNode, putToken, ...',
    )
    .option('--all', 'show all changes, including those made by workers and managers')
    .option('--limit <n>', 'the maximum number of lines; 0 for all', '50')
    .action(async (flags: Flags) => {
      const max = parseLimit(flags.limit);
      const filter = omitUndefined({
        actor: flags.actor,
        action: flags.action,
        task: parseOptional(parseId, flags.task, '--task'),
        node: parseOptional(parseId, flags.node, '--node'),
      });
      const showsOnlyUsers = flags.all !== true && Object.keys(filter).length === 0;
      const ifEmpty = showsOnlyUsers
        ? 'users did nothing but submit tasks; --all shows all changes'
        : 'no such changes';

      const hasMore = await withClient(flags, async (client) => {
        const query = omitUndefined({
          ...filter,
          since: await resolveSince(client, flags.since),
          of: showsOnlyUsers ? ('users' as const) : undefined,
          ...toListLimit(max),
        });
        return printFirst(flags, client.listAuditEvents(query), max, formatAuditTable, ifEmpty);
      });
      if (hasMore && flags.json !== true) printStderr(`the newest ${max}; --limit 0 for all`);
    });

const formatAuditTable = (events: readonly AuditEvent[]): string =>
  formatItems(events, [
    column('TIME', ({ at }) => formatTime(at)),
    column('ACTOR', ({ actor }) => sanitize(actor ?? '-')),
    column('ACTION', ({ action }) => sanitize(action)),
    column('TARGET', ({ kind, id, version }) =>
      sanitize(`${kind} ${id}${version ? `, version ${version}` : ''}`.trim()),
    ),
    column('NODE', ({ node }) => node ?? '-'),
    column('BEFORE', ({ before }) => colorizeState(before ?? '-')),
    column('AFTER', ({ after, command, reason }) =>
      command
        ? sanitize(command.join(' '))
        : colorizeState(after ?? '-') + (reason ? `: ${sanitize(reason)}` : ''),
    ),
  ]);
