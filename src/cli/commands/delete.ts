import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import type { BulkFilter, BulkResult } from '../../client/tasks/bulk.ts';
import { pluralize } from '../../model/text/counts.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { checkDeleteByFilter } from '../../protocol/owed-undos.ts';
import { MAX_BULK_IDS } from '../../protocol/routes/tasks.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { printStderr } from '../../terminal/output.ts';
import { createBulkCommand } from '../lib/tasks/selection.ts';

type Deleted = TaskView & { readonly descendants?: number | null };

export const command = (): Command =>
  createBulkCommand({
    name: 'delete',
    description:
      'The inputs and results of the tasks are deleted too, and so are their members, children and further descendants. A task whose undoing is outstanding stays, unless you name that task or give --undo outstanding.',
    states: ['succeeded', 'failed', 'cancelled'],
    done: 'deleted',
    example: '--state failed --label customer=42',
    actOnAll: (client, filter, _flags, onProgress) => client.deleteTasks(filter, { onProgress }),
    preview,
    countDescendants,
    findRefusal: ({ id, undo }, filter) => checkDeleteByFilter(id, undo, filter),
    act: async (client, taskId): Promise<Deleted> => {
      const task = await client.getTask(taskId);
      return { ...task, ...(await client.deleteTask(taskId)) };
    },
    line: ({ id, descendants }: Deleted) =>
      descendants
        ? `${id}  deleted with ${pluralize(descendants, 'descendant')}`
        : `${id}  deleted`,
  });

/** A token with the role `read` may list the matching tasks, but may not ask for a prediction. */
async function preview(client: Client, filter: BulkFilter): Promise<BulkResult | null> {
  try {
    return await client.deleteTasks(filter, { dryRun: true });
  } catch (error) {
    if (!(error instanceof QuorateError) || error.code !== 'permissionDenied') throw error;
    printStderr('this token may not delete tasks, so their members and children are not counted');
    return null;
  }
}

async function countDescendants(client: Client, taskIds: string[]): Promise<number | null> {
  let count = 0;
  for (let from = 0; from < taskIds.length; from += MAX_BULK_IDS) {
    const result = await preview(client, { ids: taskIds.slice(from, from + MAX_BULK_IDS) });
    if (result === null) return null;
    count += result.descendants ?? 0;
  }
  return count;
}
