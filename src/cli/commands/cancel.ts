import type { Command } from 'commander';
import { MAX_BULK_IDS } from '../../protocol/routes/tasks.js';
import { colorizeState } from '../../terminal/output.js';
import { createBulkCommand, type SelectionFlags } from '../lib/task-selection.js';

export const command = (): Command =>
  createBulkCommand<SelectionFlags & { reason?: string; force?: boolean }>({
    name: 'cancel',
    description:
      'Name the tasks, or select them with the flags. A waiting task is cancelled at once. A running task is stopped by its worker, which sends SIGTERM, and then SIGKILL after the stop timeout. A handler that has begun its steps keeps running until it has undone its work.',
    states: ['pending', 'assigned', 'running'],
    done: 'cancelled',
    example: '--state pending --handler resize',
    actOnAll: (client, filter, { reason = '', force = false }, onProgress) =>
      client.cancelTasks(filter, { reason, force, onProgress }),
    // If the tasks were cancelled one by one, each cancel could free a slot and start the next
    // task. So they are cancelled together first. `act` then repeats each cancel to report its
    // outcome.
    async prepare(client, taskIds, { reason = '', force = false }) {
      for (const rest = [...taskIds]; rest.length > 1; )
        await client.cancelTasks({ ids: rest.splice(-MAX_BULK_IDS) }, { reason, force });
    },
    act: (client, taskId, { reason = '', force = false }) =>
      client.cancel(taskId, { reason, force }),
    line: (task) =>
      `${task.id}  ${colorizeState(task.state)}${task.finishedAt !== null ? '' : task.revocation ? ' (until its lease has run out)' : task.kind === 'workflow' ? ' (its tasks are being stopped)' : task.nodeId === null ? ' (until its handler and its children have ended)' : ' (its worker is stopping it)'}`,
  })
    .option('--reason <text>', 'the reason, which is stored with the task')
    .option(
      '--force',
      "release the task's slots, unique key and limits at once, even if its code is still running. An exclusive task still waits until its lease ends. A handler will not undo its work. For a workflow, the cleanup tasks are cancelled too",
    );
