import { type Command, Option } from 'commander';
import type { EventAction } from '../../model/event-types.js';
import type { AuditEvent } from '../../protocol/schemas/events.js';
import { clusterNowMs } from '../lib/date.js';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.js';
import { printStderr, colorizeState, print, printJson, formatTime } from '../lib/output.js';
import { parseDurationFlag, parseId, parseInteger } from '../lib/parse.js';
import { type Column, formatTable } from '../lib/table.js';
import { sanitize } from '../lib/text.js';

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
    'Show who did what, newest first. Without a filter: everything that users did, except submits.',
  )
    .option('--since <duration>', 'only the last hours or days: 2h, 7d')
    .option(
      '--actor <name>',
      'only changes by this caller: the name of a token, "worker NODE", anybody, or - for the managers themselves',
    )
    .option('--task <id>', 'only changes of this task')
    .option('--node <id>', 'only changes of this node and its tasks')
    .option(
      '--action <action>',
      'only changes of this kind: submit, cancel, assign, report, setDraining, removeNode, putToken, ...',
    )
    .option('--all', 'all changes, also those by workers and managers')
    .addOption(new Option('--limit <n>', 'the maximum number of lines; 0 for all').default('50'))
    .action(async (flags: Flags) => {
      const max = parseInteger(flags.limit, '--limit', 0, 1_000_000_000);
      const filter = {
        ...(flags.actor === undefined ? {} : { actor: flags.actor }),
        ...(flags.action === undefined ? {} : { action: flags.action }),
        ...(flags.task === undefined ? {} : { task: parseId(flags.task, '--task') }),
        ...(flags.node === undefined ? {} : { node: parseId(flags.node, '--node') }),
      };
      const users = flags.all !== true && Object.keys(filter).length === 0;
      const since =
        flags.since === undefined
          ? {}
          : {
              since: Math.max(
                0,
                Math.round(clusterNowMs() - parseDurationFlag(flags.since, '--since')),
              ),
            };
      await withClient(flags, async (client) => {
        const found: AuditEvent[] = [];
        let shown = 0;
        let more = false;
        const limit = max === 0 ? 1000 : Math.min(max + 1, 1000);
        for await (const event of client.audit({
          ...filter,
          ...since,
          ...(users ? { of: 'users' } : {}),
          limit,
        })) {
          if (max !== 0 && shown === max) {
            more = true;
            break;
          }
          shown += 1;
          if (flags.json === true) printJson(event);
          else found.push(event);
        }
        if (flags.json === true) return;
        if (found.length === 0)
          printStderr(
            users
              ? 'users did nothing but submit tasks; --all shows all changes'
              : 'no such changes',
          );
        else print(formatAuditTable(found));
        if (more) printStderr(`the newest ${max}; --limit 0 for all`);
      });
    });

const COLUMNS: readonly Column[] = [
  { title: 'TIME' },
  { title: 'ACTOR' },
  { title: 'ACTION' },
  { title: 'TARGET' },
  { title: 'NODE' },
  { title: 'BEFORE' },
  { title: 'AFTER' },
];

const formatAuditTable = (events: readonly AuditEvent[]): string =>
  formatTable(
    COLUMNS,
    events.map(({ at, actor, action, kind, id, node, before, after }) => [
      formatTime(at),
      sanitize(actor ?? '-'),
      sanitize(action),
      sanitize(`${kind} ${id}`.trim()),
      node ?? '-',
      before === null ? '-' : colorizeState(before),
      after === null ? '-' : colorizeState(after),
    ]),
  );
