import type { Command } from 'commander';
import type { EventType } from '../../model/event-types.js';
import { formatPreemptor } from '../../model/preemption.js';
import type { EventView } from '../../protocol/events.js';
import { colorizeState, formatTime, printResult } from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.js';
import { parseSince } from '../lib/date.js';
import { omitUndefined, parseId, parseOptional } from '../lib/parse.js';

interface Flags extends ClusterFlags {
  readonly follow?: boolean;
  readonly since?: string;
  readonly after?: string;
  readonly type?: string;
  readonly task?: string;
  readonly node?: string;
  readonly handler?: string;
  readonly queue?: string;
}

const SINCE = '10m';

export const command = (): Command =>
  createListCommand(
    'events',
    'By default you see the events of the last few minutes. With -f, new events are printed as they happen.',
  )
    .option('-f, --follow', 'keep printing new events until Ctrl-C, even across a failover')
    .option('--since <duration>', `how far back to begin (default: ${SINCE}; with -f: now)`)
    .option(
      '--after <cursor>',
      'begin after the event that has this cursor. Use --json to see the cursors',
    )
    .option(
      '--type <types>',
      'only events of these types, separated by commas: task, node, task.succeeded, node.lost, ...',
    )
    .option('--task <id>', 'only events of this task')
    .option('--node <id>', 'only events of this node and its tasks')
    .option('--handler <name>', 'only tasks of this handler')
    .option('--queue <name>', 'only events of this queue, and of its tasks and schedules')
    .action(async (flags: Flags) => {
      const follow = flags.follow === true;
      const since = flags.since ?? (follow || flags.after !== undefined ? undefined : SINCE);
      await withClient(flags, async (client) => {
        const query = omitUndefined({
          follow,
          since: parseOptional(parseSince, since),
          after: flags.after,
          types: flags.type?.split(',').map((type) => type.trim() as EventType),
          task: parseOptional(parseId, flags.task, '--task'),
          node: parseOptional(parseId, flags.node, '--node'),
          handler: flags.handler,
          queue: flags.queue,
        });
        for await (const event of client.events(query)) printResult(flags, event, formatEvent);
      });
    });

function formatEvent({
  at,
  kind,
  id,
  before,
  after,
  action,
  actor,
  node,
  command,
  preemptedBy,
  reason = command && sanitize(command.join(' ')),
}: EventView): string {
  const change =
    before === after
      ? sanitize(action)
      : `${before === null ? '' : `${colorizeState(before)} -> `}${after === null ? 'removed' : colorizeState(after)}`;
  const purpose = preemptedBy === undefined ? '' : ` for ${formatPreemptor(preemptedBy)}`;
  const where = node === null ? '' : ` on ${node}`;
  return `${formatTime(at)}  ${sanitize(`${kind} ${id}`)}  ${change}${purpose}${reason === undefined ? '' : `: ${reason}`}${where}${actor === null ? '' : `  by ${sanitize(actor)}`}`;
}
