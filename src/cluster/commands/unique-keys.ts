import type { Turn } from '../state/state.js';
import type { Outcome } from '../../model/command.js';
import { unreachable } from '../../model/invariant.js';
import type { TaskSpec } from '../../model/model.js';
import { cancel } from './tasks.js';

/**
 * The outcome of a submit whose unique key is taken, or null if the task may have the key, now or
 * after the task that has it.
 */
export function uniqueConflict(turn: Turn, { id, unique, run }: TaskSpec): Outcome | null {
  const { state } = turn;
  const holder = unique === null ? null : state.uniques.holderOf(unique.key, state.nowMs);
  if (unique === null || holder === null) return null;
  const { key, onConflict } = unique;
  const taskId = state.uniques.nextOf(key) ?? holder.taskId;
  switch (onConflict) {
    case 'reject':
      return { code: 'uniqueTaken', taskId: id, key, holder: taskId };
    case 'ignore': {
      const known = holder.kept ?? state.tasks.get(taskId);
      return known === undefined
        ? null
        : { code: 'existing', taskId, state: known.state, revision: known.submittedRevision };
    }
    case 'replace':
      // Otherwise a caller that may submit only handler tasks could cancel programs.
      if (
        holder.kept === null &&
        run.type === 'handler' &&
        state.tasks.get(taskId)?.spec.run.type !== 'handler'
      )
        return { code: 'uniqueTaken', taskId: id, key, holder: taskId };
      if (holder.kept === null)
        cancel(turn, taskId, `replaced by task ${id}, which has the same unique key`);
      return null;
    default:
      return unreachable(onConflict);
  }
}
