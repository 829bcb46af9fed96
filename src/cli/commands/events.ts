import type { Command } from 'commander';
import type { EventType } from '../../model/event-types.js';
import type { EventView } from '../../protocol/events.js';
import { clusterNowMs } from '../lib/date.js';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.js';
import { colorizeState, print, printJson, formatTime } from '../lib/output.js';
import { parseDurationFlag, parseId } from '../lib/parse.js';
import { sanitize } from '../lib/text.js';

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
    'Show the events of the last minutes, or with -f new ones as they happen.',
  )
    .option('-f, --follow', 'continue until Ctrl-C, also after a failover')
    .option('--since <duration>', `how far back to begin (default: ${SINCE}; with -f: now)`)
    .option('--after <cursor>', 'begin after the event with this cursor, which --json shows')
    .option(
      '--type <types>',
      'only events of these types, separated by commas: task, node, task.succeeded, node.lost, ...',
    )
    .option('--task <id>', 'only events of this task')
    .option('--node <id>', 'only events of this node and its tasks')
    .option('--handler <name>', 'only tasks of this handler')
    .option('--queue <name>', 'only this queue, with its tasks and schedules')
    .action(async (flags: Flags) => {
      const follow = flags.follow === true;
      const since = flags.since ?? (follow || flags.after !== undefined ? undefined : SINCE);
      await withClient(flags, async (client) => {
        const events = client.events({
          follow,
          ...(since === undefined
            ? {}
            : {
                since: Math.max(
                  0,
                  Math.round(clusterNowMs() - parseDurationFlag(since, '--since')),
                ),
              }),
          ...(flags.after === undefined ? {} : { after: flags.after }),
          ...(flags.type === undefined
            ? {}
            : { types: flags.type.split(',').map((type) => type.trim() as EventType) }),
          ...(flags.task === undefined ? {} : { task: parseId(flags.task, '--task') }),
          ...(flags.node === undefined ? {} : { node: parseId(flags.node, '--node') }),
          ...(flags.handler === undefined ? {} : { handler: flags.handler }),
          ...(flags.queue === undefined ? {} : { queue: flags.queue }),
        });
        for await (const event of events) {
          if (flags.json === true) printJson(event);
          else print(formatEvent(event));
        }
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
  reason,
}: EventView): string {
  const change =
    before === after
      ? sanitize(action)
      : `${before === null ? '' : `${colorizeState(before)} -> `}${after === null ? 'removed' : colorizeState(after)}`;
  const where = node === null ? '' : ` on ${node}`;
  return `${formatTime(at)}  ${sanitize(`${kind} ${id}`)}  ${change}${reason === undefined ? '' : `: ${reason}`}${where}${actor === null ? '' : `  by ${sanitize(actor)}`}`;
}
