import type { Command } from 'commander';
import { createBulkCommand } from '../lib/tasks/selection.js';

export const command = (): Command =>
  createBulkCommand({
    name: 'delete',
    description:
      'The inputs and results of the tasks are deleted too, and so are their members, children and further descendants. A child whose undoing is outstanding stays.',
    states: ['succeeded', 'failed', 'cancelled'],
    done: 'deleted',
    example: '--state failed --label customer=42',
    act: async (client, taskId) => {
      const task = await client.getTask(taskId);
      await client.deleteTask(taskId);
      return task;
    },
    line: (task) => `${task.id}  deleted`,
  });
