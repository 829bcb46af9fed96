/** Tells a worker which of its stored logs belong to tasks that a user has deleted. */

import { findTask } from '../../../../cluster/queries/views.js';
import { hashString } from '../../../../cluster/state/util/id-hash.js';
import { canSee, scopeOf } from '../../../../model/access/scope.js';
import { taskId } from '../../../../model/ids.js';
import { MAX_DELETED_LOGS } from '../../../../model/tasks/removals.js';
import type { StoredLogRef } from '../../../../protocol/schemas/logs.js';
import { requireOwnNode } from '../../../shared/roles.js';
import { implement } from '../../api.js';
import type { HandlersOptions } from '../options.js';

export const deletedLogHandlers = ({ replica }: HandlersOptions) =>
  implement({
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
        return task === null || !canSee(scopeOf(caller), task);
      };
      return { deletedRevision, epochs: body.logs.filter(isDeleted).map(({ epoch }) => epoch) };
    },
  });
