import type { Command } from 'commander';
import { colorizeState, printStderr } from '../lib/output.js';
import { createBulkCommand, type SelectionFlags, type TaskAction } from '../lib/task-selection.js';

const MAX_SHOWN = 10;

export const RETRY: TaskAction<SelectionFlags & { dependents?: boolean; fresh?: boolean }> = {
  name: 'retry',
  description:
    'Name the tasks, or select them with the flags. Each task gets all of its attempts back. In a workflow, the tasks that depend on a retried task will run again too.',
  states: ['failed', 'cancelled'],
  done: 'tried again',
  example: '--state failed --handler resize --since 2h',
  actOnAll: (client, filter, { dependents = false, fresh = false }, onProgress) =>
    client.retryTasks(filter, { dependents, fresh, onProgress }),
  act: async (client, taskId, { dependents = false, fresh = false }) => {
    const task = await client.retry(taskId, { dependents, fresh });
    const ids = task.dependents ?? [];
    if (ids.length > 0)
      printStderr(
        `${dependents ? 'also tried again' : 'ended because of it, and need a retry of their own or --dependents'}: ${ids.slice(0, MAX_SHOWN).join(', ')}${ids.length > MAX_SHOWN ? ', ...' : ''}`,
      );
    return task;
  },
  line: (task) => `${task.id}  ${colorizeState(task.state)}`,
};

export const command = (): Command =>
  createBulkCommand(RETRY)
    .option(
      '--dependents',
      'also run the tasks again that ended because of it outside its workflow, and those that succeeded behind its allowed failure',
    )
    .option(
      '--fresh',
      'forget the steps and signals of a handler, so that it starts from its beginning with new idempotency keys: its effects repeat',
    )
    .hook('preAction', (retry) => {
      if (retry.opts()['fresh'] === true)
        printStderr(
          'warning: with --fresh all steps run again with new idempotency keys, so their effects, such as payments, repeat',
        );
    });
