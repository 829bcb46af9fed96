import { useState } from 'preact/hooks';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { callApi } from '../../api.js';
import { ConfirmButton, ErrorMessage } from '../../components/common.js';
import { useAction } from '../../hooks.js';
import { pluralize } from '../../text.js';
import { CANCEL, cancelTask, RETRY, RUN_NOW, describeDenial } from './actions.js';
import type { Caller } from '../../rights.js';

/** The actions on the page of a task, or why the token has none. */
export function TaskButtons({
  task,
  caller,
  refresh,
}: {
  readonly task: TaskView;
  readonly caller: Caller;
  readonly refresh: () => void;
}) {
  const { id } = task;
  const act = useAction(refresh);
  /** How many tasks had ended because of this one, when it was retried. */
  const [dependents, setDependents] = useState(0);
  const force = task.finishedAt === null && task.stuckAt > 0;
  const retryDependents = async (): Promise<void> => {
    await callApi('retryTask', { params: { id }, query: { dependents: 'retry' } });
    setDependents(0);
  };
  const denial = describeDenial(caller, task);
  if (denial !== null)
    return task.state === 'succeeded' ? null : <small class="buttons">{denial}</small>;
  return (
    <>
      <div class="buttons">
        {[RUN_NOW, RETRY]
          .filter((action) => action.appliesTo(task))
          .map(({ name, call }) => (
            <button
              key={name}
              type="button"
              class="first"
              disabled={act.busy}
              onClick={() =>
                act.run(async () => setDependents((await call(id)).dependents?.length ?? 0))
              }
            >
              {name}
            </button>
          ))}
        {(force || CANCEL.appliesTo(task)) && (
          <ConfirmButton
            text={force ? 'Cancel by force' : 'Cancel'}
            disabled={act.busy}
            act={() => act.run(() => cancelTask(id, force))}
          />
        )}
      </div>
      <ErrorMessage error={act.error} />
      {dependents > 0 && (
        <p role="status" class="task-notice">
          {pluralize(dependents, 'other task')} had ended because of this one.{' '}
          <button type="button" disabled={act.busy} onClick={() => act.run(retryDependents)}>
            Retry dependents too
          </button>
        </p>
      )}
    </>
  );
}
