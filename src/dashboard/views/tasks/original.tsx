import { pluralize } from '../../../model/text/counts.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { ApiError } from '../../api.ts';
import { useQuery } from '../../hooks.ts';
import { acceptRejectedRepeat, write } from '../../write.ts';
import { RETRY } from './actions.ts';
import { runOf } from './facts.ts';

const POLL_MS = 10_000;

/** A delete would hide that a refund is owed, or leave a workflow or parent without its member. */
const mayBeReplaced = ({ state, undo, workflowId }: TaskView): boolean =>
  (state === 'failed' || state === 'cancelled') && undo !== 'outstanding' && !workflowId;

/** Says what "Edit and run again" would do twice, and offers to delete a task that has failed. */
export function OriginalNotice({
  task,
  deletes,
  onChange,
}: {
  readonly task: TaskView;
  readonly deletes: boolean;
  readonly onChange: (deletes: boolean) => void;
}) {
  const repeatsSteps = runOf(task).type === 'handler' && task.undo !== 'done';
  const input = { params: { id: task.id }, query: { limit: 1 } };
  const { response } = useQuery('listCheckpoints', repeatsSteps ? input : null, POLL_MS);
  const steps = response?.steps ?? 0;

  return (
    <>
      {steps > 0 && (
        <p role="note" class="task-notice">
          This task has finished {pluralize(steps, 'step')}. The new task starts from the beginning,
          so effects such as a payment will happen again.
          {RETRY.appliesTo(task) &&
            task.undo !== 'outstanding' &&
            ' Retry continues after the finished steps instead.'}
        </p>
      )}
      {mayBeReplaced(task) && (
        <p>
          <label class="tick">
            <input type="checkbox" checked={deletes} onChange={() => onChange(!deletes)} /> Delete
            the original, so that a later retry does not run it too
          </label>
        </p>
      )}
    </>
  );
}

/** Called once the copy is stored. A submit of the same form finds that copy, and tries this again. */
export async function deleteOriginal({ id }: TaskView): Promise<void> {
  await write('deleteTask', { params: { id } })
    .catch(acceptRejectedRepeat('taskNotFound'))
    .catch(({ code, message }: ApiError) => {
      if (code === 'taskNotFound') return;
      const text = `The new task was submitted, but the original was not deleted: ${message}`;
      throw new ApiError('originalRemains', text);
    });
}
