import type { UndoState } from '../model/steps/undo.ts';
import { shell } from '../model/text/shell.ts';
import { QuorateError } from './errors.ts';

/**
 * A task whose undoing is outstanding is the only record that something is owed, such as a refund.
 * So a filter deletes the task only if it asks for such tasks. Returns why the task stays, or null.
 */
export function checkDeleteByFilter(
  id: string,
  undo: UndoState | null | undefined,
  filter: { readonly undo?: UndoState | null },
): QuorateError | null {
  if (undo !== 'outstanding' || filter.undo === 'outstanding') return null;
  return new QuorateError(
    'taskNotFinished',
    `task ${id} stays, because its undoing is outstanding. Undo the task first. If you have undone its work by hand, run ${shell`quorate delete ${id}`}`,
  );
}
