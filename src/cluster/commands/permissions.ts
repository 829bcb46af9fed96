import type { ApplyContext } from '../state/state.js';
import type { Command, Outcome } from '../../model/command.js';
import type { TaskSpec } from '../../model/model.js';
import { findTask } from '../queries/views.js';

/**
 * Rejects a command that would change a program, a container, or a schedule of one. Returns null
 * for any other command. The API cannot decide this, because an earlier command in the log may
 * still create or replace the target.
 */
export function rejectUnlessHandler(
  { state, lookup }: ApplyContext,
  command: Command,
): Outcome | null {
  switch (command.type) {
    case 'cancel':
    case 'retry':
    case 'deleteTask':
    case 'updateTask':
      return check('task', command.taskId, findTask(state, command.taskId, lookup)?.spec);
    case 'upsertSchedule':
      return check('schedule', command.schedule.id, state.schedules.get(command.schedule.id)?.task);
    case 'removeSchedule':
    case 'pauseSchedule':
    case 'resumeSchedule':
    case 'triggerSchedule':
      return check('schedule', command.id, state.schedules.get(command.id)?.task);
    default:
      return null;
  }
}

const check = (
  kind: 'task' | 'schedule',
  id: string,
  spec: TaskSpec | undefined,
): Outcome | null =>
  spec === undefined || spec.run.type === 'handler' ? null : { code: 'permissionDenied', kind, id };
