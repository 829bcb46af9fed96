import type { Command } from 'commander';
import { colorizeState } from '../../lib/output.js';
import { createBulkCommand } from '../../lib/task-selection.js';

export const command = (): Command =>
  createBulkCommand({
    name: 'retry',
    description:
      'Run failed or cancelled tasks again, with all their attempts: the given ones, or all that match the flags.',
    states: ['failed', 'cancelled'],
    done: 'tried again',
    example: '--state failed --handler resize --since 2h',
    keepsOrder: true,
    act: (client, taskId) => client.retry(taskId),
    line: (task) => `${task.id}  ${colorizeState(task.state)}`,
  });
