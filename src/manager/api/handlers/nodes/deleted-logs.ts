/** Tells a worker which of its stored logs belong to tasks that a user has deleted. */

import { findTask } from '../../../../cluster/queries/views.ts';
import { hashString } from '../../../../cluster/state/util/id-hash.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import { taskId } from '../../../../model/ids.ts';
import { MAX_DELETED_LOGS } from '../../../../model/tasks/removals.ts';
import type { StoredLogRef } from '../../../../protocol/schemas/logs.ts';
import { requireOwnNode } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { getStoredLogs } from '../tasks/log-chunks.ts';

export function deletedLogHandlers(options: HandlersOptions) {
  const { replica } = options;

  return implement({
    findDeletedLogs: async ({ params, body }, { caller = null }) => {
      requireOwnNode(caller, params.id);
      await replica.read();
      const { deletedRevision, logs: listed } = replica.state.removals;

      const isDeleted = ({ taskId: id, epoch, isRetained }: StoredLogRef): boolean => {
        const hash = hashString(id);
        if (listed.some(([other, lastEpoch]) => other === hash && epoch <= lastEpoch)) return true;

        // A task that is gone may only have expired. That is no reason to delete a log that the task
        // has asked to keep, unless the list may have lost the task.
        if (isRetained && listed.length < MAX_DELETED_LOGS) return false;
        const task = findTask(replica.state, taskId(id), replica.finished);
        if (task === null || !canSee(scopeOf(caller), task)) return true;

        // A new task may have taken the id. No reader can reach a log before a task's first epoch.
        const [firstAttempt] = task.status.attempts;
        const [firstLog] = getStoredLogs(options, task);
        return [firstAttempt, firstLog].every(
          (first) => first === undefined || epoch < first.epoch,
        );
      };
      return { deletedRevision, epochs: body.logs.filter(isDeleted).map(({ epoch }) => epoch) };
    },
  });
}
