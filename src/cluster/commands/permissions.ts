import type { ApplyContext } from '../state/state.js';
import type { Command, Outcome } from '../../model/command.js';
import type { TaskSpec } from '../../model/model.js';
import { findTask } from '../queries/views.js';
import {
  canSee,
  findOutOfScope,
  inScope,
  runsOnlyHandlers,
  type Scope,
} from '../../model/scope.js';

/**
 * Rejects a command whose target is beyond its `scope` or `handlersOnly`, else returns null. The API
 * cannot decide this, because an earlier command in the log may still create or replace the target.
 */
export function checkPermission(
  { state, lookup }: Pick<ApplyContext, 'state' | 'lookup'>,
  command: Command,
): Outcome | null {
  const { scope, handlersOnly } = command;
  const check = (
    kind: 'task' | 'schedule',
    id: string,
    spec: TaskSpec | undefined,
    hidden: Outcome,
  ): Outcome | null => {
    if (spec === undefined) return null;
    if (!canSee(scope, spec)) return hidden;
    const subject = findOutOfScope(scope, spec);
    if (subject !== null) return outOfScope(subject);
    return handlersOnly && !runsOnlyHandlers(spec) ? { code: 'permissionDenied', kind, id } : null;
  };
  switch (command.type) {
    case 'cancel':
    case 'retry':
    case 'deleteTask':
    case 'updateTask': {
      const { taskId } = command;
      return check('task', taskId, findTask(state, taskId, lookup)?.spec, {
        code: 'taskNotFound',
        taskId,
      });
    }
    case 'upsertSchedule': {
      const { id } = command.schedule;
      return check(
        'schedule',
        id,
        state.schedules.get(id)?.task,
        outOfScope(`the existing schedule ${id}`),
      );
    }
    case 'removeSchedule':
    case 'pauseSchedule':
    case 'resumeSchedule':
    case 'triggerSchedule': {
      const { id } = command;
      return check('schedule', id, state.schedules.get(id)?.task, { code: 'scheduleNotFound', id });
    }
    case 'upsertService': {
      const { id, queue } = command.settings;
      const existing = state.services.byId.get(id);
      const isForeign = existing !== undefined && !inScope(scope, existing.queue);
      return isForeign ? outOfScope(`the existing service ${id}`) : checkQueue(scope, queue);
    }
    case 'scaleService':
    case 'restartService':
    case 'rollbackService':
    case 'removeService': {
      const { id } = command;
      const service = state.services.byId.get(id);
      return service && inScope(scope, service.queue) ? null : { code: 'serviceNotFound', id };
    }
    case 'pause':
    case 'resume':
      return checkQueue(scope, command.queue);
    case 'upsertQueue':
    case 'resetQueue':
      return checkQueue(scope, command.name);
    // The API has selected the slots, and a slot never passes to another task.
    case 'purge':
      return null;
    case 'issueCertificate':
      return command.worker === undefined ? checkQueue(scope, null) : null;
    default:
      return checkQueue(scope, null);
  }
}

/** null means the whole cluster. */
function checkQueue(scope: Scope, queue: string | null): Outcome | null {
  if (queue === null) return scope === undefined ? null : outOfScope('the whole cluster');
  return inScope(scope, queue) ? null : outOfScope(`queue ${queue}`);
}

const outOfScope = (subject: string): Outcome => ({ code: 'outOfScope', subject });
