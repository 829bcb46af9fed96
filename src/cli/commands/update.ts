import { type Command, Option } from 'commander';
import type { TaskUpdate } from '../../protocol/schemas/task-changes.ts';
import { UsageError } from '../../terminal/exit.ts';
import { omitUndefined, parseInteger, parseOptional } from '../lib/flags/parse.ts';
import { createBulkCommand, type SelectionFlags } from '../lib/tasks/selection.ts';

interface Flags extends SelectionFlags {
  readonly priority?: string;
  readonly runAt?: string;
  readonly now?: boolean;
}

export const command = (): Command =>
  createBulkCommand<Flags>({
    name: 'update',
    description: 'Name the tasks, or select them with the flags.',
    states: ['pending'],
    done: 'updated',
    example: '--state pending --handler resize --priority 10',
    actOnAll: (client, filter, flags, onProgress) =>
      client.updateTasks(filter, parseUpdate(flags), { onProgress }),
    act: (client, taskId, flags) => client.updateTask(taskId, parseUpdate(flags)),
    line: (task) => `${task.id}  updated`,
  })
    .option('--priority <n>', 'the new priority: -1000 to 1000')
    .option('--run-at <time>', 'the new earliest start: 2026-12-24T18:00:00+01:00')
    .addOption(
      new Option('--now', 'end any delay or backoff, so that the tasks are due now').conflicts(
        'runAt',
      ),
    )
    // An invalid flag is reported once, before any task is selected.
    .hook('preAction', (self) => void parseUpdate(self.opts()));

function parseUpdate(flags: Flags): TaskUpdate {
  const { priority } = flags;
  const runAt = flags.runAt ?? (flags.now ? 'now' : undefined);
  if (priority === undefined && runAt === undefined)
    throw new UsageError('nothing to change: give --now, --run-at or --priority');
  return omitUndefined({
    priority: parseOptional(parseInteger, priority, '--priority', -1000, 1000),
    runAt,
  });
}
