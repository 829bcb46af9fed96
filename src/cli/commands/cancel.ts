import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { shell } from '../../model/text/shell.ts';
import { must } from '../../model/util/invariant.ts';
import { MAX_BULK_IDS } from '../../protocol/routes/tasks.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { colorizeState, printResult } from '../../terminal/output.ts';
import { tryRead } from '../lib/command.ts';
import { forEachIdInBatches, type Outcomes } from '../lib/tasks/batches.ts';
import { createBulkCommand, type SelectionFlags } from '../lib/tasks/selection.ts';

const CONCURRENT_CANCELS = 64;

interface Flags extends SelectionFlags {
  readonly reason?: string;
  readonly force?: boolean;
}

export const command = (): Command =>
  createBulkCommand<Flags>({
    name: 'cancel',
    description:
      'Name the tasks, or select them with the flags. A waiting task is cancelled at once. A running task is stopped by its worker, which sends SIGTERM, and then SIGKILL after the stop timeout. A task whose steps have an undo ends when it has been undone. If such a task has ended without beginning its undoing, naming it here undoes it.',
    states: ['pending', 'assigned', 'running'],
    done: 'cancelled',
    example: '--state pending --handler resize',
    actOnAll: (client, filter, flags, onProgress) =>
      client.cancelTasks(filter, { ...toOptions(flags), onProgress }),
    actOnIds: cancelTogether,
    act: cancelOne,
    line: formatOutcome,
  })
    .option('--reason <text>', 'the reason, which is stored with the task')
    .option(
      '--force',
      "release the task's slots, unique key and limits at once, even if its code is still running. An exclusive task still waits until its lease ends. No step is undone. For a workflow, the cleanup tasks are cancelled too",
    );

const toOptions = ({ reason = '', force = false }: Flags) => ({ reason, force });

const cancelOne = (client: Client, taskId: string, flags: Flags): Promise<TaskView> =>
  client.cancel(taskId, toOptions(flags));

/**
 * If the named tasks were cancelled one by one, each cancel could free a slot and start the next
 * task. So they are first cancelled in batches, from the end of the list. The outcome of each cancel
 * is fetched afterwards. A single task that is left over needs no batch.
 */
async function cancelTogether(client: Client, taskIds: string[], flags: Flags): Promise<void> {
  const remaining = [...taskIds];
  while (remaining.length > 1) {
    const batch = remaining.splice(-MAX_BULK_IDS);
    await client.cancelTasks({ ids: batch }, toOptions(flags));
  }

  const cancelBatch = async (batch: string[]): Promise<Outcomes<TaskView>> => {
    const finish = taskIds.length === 1 ? cancelOne : confirmOrCancel;
    const requests = batch.map((taskId) => finish(client, taskId, flags));
    await Promise.allSettled(requests);
    return (_, index) => must(requests[index], 'each id has a request');
  };
  await forEachIdInBatches(taskIds, CONCURRENT_CANCELS, cancelBatch, (task) =>
    printResult(flags, task, formatOutcome),
  );
}

/**
 * PERF: the snapshots of many tasks share a request. Any task that is not plainly cancelled gets its
 * own cancel, which reports an error, or begins an undoing that is outstanding. But the batch may
 * have just cancelled a task whose child has shipped, and a second cancel would refund that order.
 */
async function confirmOrCancel(client: Client, taskId: string, flags: Flags): Promise<TaskView> {
  const task = await tryRead(client.getSnapshot(taskId));
  const isDone = task?.state === 'cancelled' && task.undo !== 'outstanding';
  const isStopping = task?.finishedAt === null && task.cancelRequested && !flags.force;
  if (task && (isDone || isStopping || task.undoHeldBy !== undefined)) return task;
  return cancelOne(client, taskId, flags);
}

function formatOutcome(task: TaskView): string {
  const line = `${task.id}  ${colorizeState(task.state)}`;
  if (task.undoHeldBy !== undefined)
    return `${line} (not undone, because of ${task.undoHeldBy}. To undo it all the same: ${shell`quorate cancel ${task.id}`})`;
  return task.finishedAt === null ? `${line} (${explainDelay(task)})` : line;
}

/** Says why a cancelled task has not finished yet. */
function explainDelay(task: TaskView): string {
  if (task.revocation) return 'until its lease has run out';
  if (task.undo === 'running') return 'until it has been undone';
  if (task.kind === 'workflow') return 'its tasks are being stopped';
  if (task.nodeId === null) return 'until its handler and its children have ended';
  return 'its worker is stopping it';
}
