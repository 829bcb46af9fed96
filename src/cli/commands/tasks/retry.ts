import type { Command } from 'commander';
import { colorizeState, printStderr } from '../../lib/output.js';
import {
  createBulkCommand,
  type SelectionFlags,
  type TaskAction,
} from '../../lib/task-selection.js';

const MAX_SHOWN = 10;

export const RETRY: TaskAction<SelectionFlags & { dependents?: boolean }> = {
  name: 'retry',
  description:
    'Run failed or cancelled tasks again, with all their attempts: the given ones, or all that match the flags. Of a workflow or array, only what did not succeed runs again.',
  states: ['failed', 'cancelled'],
  done: 'tried again',
  example: '--state failed --handler resize --since 2h',
  keepsOrder: true,
  act: async (client, taskId, { dependents = false }) => {
    const task = await client.retry(taskId, { dependents });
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
  createBulkCommand(RETRY).option(
    '--dependents',
    'also run the tasks again that ended because of it',
  );
