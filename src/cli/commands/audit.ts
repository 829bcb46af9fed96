import { type Command, Option } from 'commander';
import type { EventAction } from '../../model/event-types.js';
import type { AuditEvent } from '../../protocol/event-schemas.js';
import { dateMs } from '../lib/date.js';
import { type ClusterFlags, clusterVerb, withClient } from '../lib/command.js';
import { note, paintState, print, printJson, time } from '../lib/output.js';
import { durationMs, id, integer } from '../lib/parse.js';
import { type Column, table } from '../lib/table.js';
import { plain } from '../lib/text.js';

interface Flags extends ClusterFlags {
  readonly since?: string;
  readonly who?: string;
  readonly task?: string;
  readonly node?: string;
  readonly action?: EventAction;
  readonly all?: boolean;
  readonly limit: string;
}

export const command = (): Command =>
  clusterVerb(
    'audit',
    'Show who did what, newest first. Without a filter: everything that people did, except submits.',
  )
    .option('--since <duration>', 'only the last hours or days: 2h, 7d')
    .option(
      '--who <name>',
      'only changes by this caller: the name of a token, "worker NODE", anybody, or - for the managers themselves',
    )
    .option('--task <id>', 'only changes of this task')
    .option('--node <id>', 'only changes of this node and its tasks')
    .option(
      '--action <verb>',
      'only changes of this kind: submit, cancel, assign, report, setDraining, removeNode, putToken, ...',
    )
    .option('--all', 'all changes, also those by workers and managers')
    .addOption(new Option('--limit <n>', 'the maximum number of lines; 0 for all').default('50'))
    .action(async (flags: Flags) => {
      const most = integer(flags.limit, '--limit', 0, 1_000_000_000);
      const filter = {
        ...(flags.who === undefined ? {} : { actor: flags.who }),
        ...(flags.action === undefined ? {} : { action: flags.action }),
        ...(flags.task === undefined ? {} : { task: id(flags.task, '--task') }),
        ...(flags.node === undefined ? {} : { node: id(flags.node, '--node') }),
      };
      const people = flags.all !== true && Object.keys(filter).length === 0;
      const since =
        flags.since === undefined
          ? {}
          : { since: Math.max(0, Math.round(dateMs() - durationMs(flags.since, '--since'))) };
      await withClient(flags, async (client) => {
        const found: AuditEvent[] = [];
        let shown = 0;
        let more = false;
        const limit = most === 0 ? 1000 : Math.min(most + 1, 1000);
        for await (const change of client.changes({
          ...filter,
          ...since,
          ...(people ? { of: 'people' } : {}),
          limit,
        })) {
          if (most !== 0 && shown === most) {
            more = true;
            break;
          }
          shown += 1;
          if (flags.json === true) printJson(change);
          else found.push(change);
        }
        if (flags.json === true) return;
        if (found.length === 0)
          note(
            people
              ? 'people did nothing but submit tasks; --all shows all changes'
              : 'no such changes',
          );
        else print(changeTable(found));
        if (more) note(`the newest ${most}; --limit 0 for all`);
      });
    });

const COLUMNS: readonly Column[] = [
  { title: 'TIME' },
  { title: 'WHO' },
  { title: 'DID' },
  { title: 'TO' },
  { title: 'NODE' },
  { title: 'BEFORE' },
  { title: 'AFTER' },
];

const changeTable = (changes: readonly AuditEvent[]): string =>
  table(
    COLUMNS,
    changes.map(({ at, actor, action, kind, id: about, node, before, after }) => [
      time(at),
      plain(actor ?? '-'),
      plain(action),
      plain(`${kind} ${about}`.trim()),
      node ?? '-',
      before === null ? '-' : paintState(before),
      after === null ? '-' : paintState(after),
    ]),
  );
