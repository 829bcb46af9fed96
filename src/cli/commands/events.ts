import type { Command } from 'commander';
import type { EventType } from '../../model/event-types.ts';
import { formatPreemptor } from '../../model/tasks/preemption.ts';
import type { EventView } from '../../protocol/events.ts';
import { colorizeState, formatTime, printResult } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { resolveSince } from '../lib/cluster-clock.ts';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.ts';
import { omitUndefined, parseId, parseOptional } from '../lib/flags/parse.ts';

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
    .option(
      '--since <time>',
      `when to begin, such as 2h (ago) or 14:05 (local time). Default: ${SINCE}, or now with -f`,
    )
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
      const hasOtherStart = follow || flags.after !== undefined;
      const since = flags.since ?? (hasOtherStart ? undefined : SINCE);
      await withClient(flags, async (client) => {
        const query = omitUndefined({
          follow,
          after: flags.after,
          types: flags.type?.split(',').map((type) => type.trim() as EventType),
          task: parseOptional(parseId, flags.task, '--task'),
          node: parseOptional(parseId, flags.node, '--node'),
          handler: flags.handler,
          queue: flags.queue,
          since: await resolveSince(client, since),
        });
        for await (const event of client.events(query)) printResult(flags, event, formatEvent);
      });
    });

function formatEvent(event: EventView): string {
  const { at, kind, id, actor, node, command, preemptedBy } = event;
  const subject = sanitize(`${kind} ${id}`);
  let line = `${formatTime(at)}  ${subject}  ${formatChange(event)}`;

  if (preemptedBy !== undefined) line += ` for ${formatPreemptor(preemptedBy)}`;
  if (event.reason !== undefined) line += `: ${event.reason}`;
  else if (command !== undefined) line += `: ${sanitize(command.join(' '))}`;
  if (node !== null) line += ` on ${node}`;
  if (actor !== null) line += `  by ${sanitize(actor)}`;
  return line;
}

/** `running -> failed`, or the name of the action if the state has not changed. */
function formatChange({ before, after, action }: EventView): string {
  if (before === after) return sanitize(action);
  const newState = after === null ? 'removed' : colorizeState(after);
  return before === null ? newState : `${colorizeState(before)} -> ${newState}`;
}
