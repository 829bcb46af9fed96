import type { ApplyContext } from '../state/state.js';
import type { Outcome } from '../../model/command.js';
import { unreachable } from '../../model/invariant.js';
import type { TaskSpec } from '../../model/model.js';
import { cancel } from './tasks.js';

/** The outcome of a unique key conflict, or null if the task may take or await the key. */
export function uniqueConflict(
  context: ApplyContext,
  { id, unique, run }: TaskSpec,
): Outcome | null {
  const { state } = context;
  const holder = unique === null ? null : state.uniqueKeys.getHolder(unique.key, state.nowMs);
  if (unique === null || holder === null) return null;
  const { key, onConflict } = unique;
  const taskId = state.uniqueKeys.getWaiter(key) ?? holder.taskId;
  switch (onConflict) {
    case 'reject':
      return { code: 'uniqueConflict', taskId: id, key, holder: taskId };
    case 'ignore': {
      const existing = holder.retained ?? state.tasks.get(taskId);
      return existing === undefined
        ? null
        : { code: 'existing', taskId, state: existing.state, revision: existing.submittedRevision };
    }
    case 'replace':
      // Otherwise a caller that may submit only handler tasks could cancel programs.
      if (
        holder.retained === null &&
        run.type === 'handler' &&
        state.tasks.get(taskId)?.spec.run.type !== 'handler'
      )
        return { code: 'uniqueConflict', taskId: id, key, holder: taskId };
      if (holder.retained === null)
        cancel(context, taskId, `replaced by task ${id}, which has the same unique key`);
      return null;
    default:
      return unreachable(onConflict);
  }
}
