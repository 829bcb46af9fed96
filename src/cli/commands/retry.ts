import type { Command } from 'commander';
import { colorizeState, printStderr } from '../../terminal/output.js';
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
      "also rerun the tasks outside the task's workflow that ended because of it, and the tasks that succeeded after it because its failure was allowed",
    )
    .option(
      '--fresh',
      "discard the steps and signals of a handler, so that it starts from the beginning with new idempotency keys. The handler's side effects will happen again",
    )
    .hook('preAction', (retry) => {
      if (retry.opts()['fresh'] === true)
        printStderr(
          'warning: with --fresh all steps run again with new idempotency keys, so their effects, such as payments, repeat',
        );
    });
