import type { Command } from 'commander';
import { checkDeleteByFilter } from '../../protocol/owed-undos.ts';
import { createBulkCommand } from '../lib/tasks/selection.ts';

export const command = (): Command =>
  createBulkCommand({
    name: 'delete',
    description:
      'The inputs and results of the tasks are deleted too, and so are their members, children and further descendants. A task whose undoing is outstanding stays, unless you name that task or give --undo outstanding.',
    states: ['succeeded', 'failed', 'cancelled'],
    done: 'deleted',
    example: '--state failed --label customer=42',
    actOnAll: (client, filter, _flags, onProgress) => client.deleteTasks(filter, { onProgress }),
    findRefusal: ({ id, undo }, filter) => checkDeleteByFilter(id, undo, filter),
    act: async (client, taskId) => {
      const task = await client.getTask(taskId);
      await client.deleteTask(taskId);
      return task;
    },
    line: (task) => `${task.id}  deleted`,
  });
