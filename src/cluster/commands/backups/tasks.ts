import { queueOf } from '../../../model/queue.ts';
import type { Task } from '../../../model/task.ts';
import { listTaskRecords } from '../../queries/backups.ts';
import type { ApplyContext } from '../../state/state.ts';
import { updateNode } from '../nodes/changes.ts';

const MAX_REASON_CHARS = 512;

/**
 * Called when a task that backs up or restores volumes finishes. If a restore has not replaced its
 * volumes by now, they become ready again with their old data.
 */
export function onBackupTaskFinished(context: ApplyContext, task: Task): void {
  const { id, status } = task;
  const { volumes, nowMs } = context.state;
  // The task may have been the test of a restore. Its queue has the name of its volume.
  volumes.forgetTest(queueOf(task), id);

  const error = status.result?.error ?? status.attempts.at(-1)?.reason ?? `it was ${status.state}`;
  const failed = { taskId: id, reason: error.slice(0, MAX_REASON_CHARS), at: nowMs };
  const backupFailure = status.state === 'succeeded' ? null : failed;

  for (const record of listTaskRecords(context.state, id)) {
    const wasBackup = record.restore === null;
    const failure = wasBackup ? backupFailure : record.failure;
    volumes.putBackups({ ...record, taskId: null, restore: null, failure });
    const volume = volumes.byName.get(record.name);
    // Nothing could start on the volume while it was `loading`, so tell the scheduler and the
    // worker.
    if (volume !== undefined && record.restore?.phase === 'loading')
      updateNode(context, volume.nodeId);
  }
}
