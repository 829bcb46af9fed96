import { useState } from 'preact/hooks';
import { hasFailedUndo } from '../../../model/steps/undo.ts';
import { pluralize } from '../../../model/text/counts.ts';
import type { TaskRejection } from '../../../protocol/schemas/task-changes.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { ActionButton, ConfirmButton } from '../../components/action-button.tsx';
import { type RetryChoice, RetryChoices, useRetry } from '../../components/retry-choices.tsx';
import { useAction, useQuery } from '../../hooks.ts';
import type { Caller } from '../../rights.ts';
import { write } from '../../write.ts';
import { CANCEL, cancelTask, describeDenial, RETRY, RUN_NOW, runNow } from './actions.ts';
import { Rejections } from './bulk-dialog.tsx';
import { SubmitButton } from './submit-dialog.tsx';

const POLL_MS = 10_000;

/** The manager refuses to retry the cancelled or skipped tasks of a workflow that has succeeded. */
function useWorkflowAllowsRun(task: TaskView): boolean {
  const id = task.state === 'cancelled' ? task.workflowId : undefined;
  const input = id === undefined ? null : { params: { id } };
  const { response: workflow } = useQuery('getWorkflow', input, POLL_MS);
  return id === undefined || (workflow !== null && workflow.state !== 'succeeded');
}

/** The buttons on a task's page, or the reason why the token may not change the task. */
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
  const [rejected, setRejected] = useState<TaskRejection[]>([]);

  const sendRetry = useRetry(id);
  const retry = async (choice?: RetryChoice): Promise<void> => {
    const response = await sendRetry(choice);
    setDependents(response.dependents?.length ?? 0);
  };
  const retryDependents = async (): Promise<void> => {
    const response = await write('retryTask', { params: { id }, query: { dependents: 'retry' } });
    setDependents(0);
    setRejected(response.rejectedDependents ?? []);
  };

  const mayRun = useWorkflowAllowsRun(task);
  const isStuck = task.finishedAt === null && task.stuckAt > 0;

  const denial = describeDenial(caller, task);
  if (denial !== null)
    return task.state === 'succeeded' ? null : <small class="buttons">{denial}</small>;

  const renderMainButton = (text: string, work: () => Promise<unknown>) => (
    <ActionButton class="first" disabled={act.busy} act={() => act.run(work)}>
      {text}
    </ActionButton>
  );

  return (
    <>
      <div class="buttons">
        {mayRun && RUN_NOW.appliesTo(task) && renderMainButton(RUN_NOW.name, () => runNow(id))}
        {mayRun && RETRY.appliesTo(task) && renderMainButton(RETRY.name, retry)}
        {task.kind === 'job' && task.serviceId === undefined && (
          <SubmitButton caller={caller} task={task} />
        )}
        {task.undo === 'outstanding' && !hasFailedUndo(task) && (
          <ConfirmButton
            text="Cancel and undo"
            disabled={act.busy}
            act={() => act.run(() => cancelTask(id, { force: false }))}
          />
        )}
        {(isStuck || CANCEL.appliesTo(task)) && (
          <ConfirmButton
            text={isStuck ? 'Cancel by force' : 'Cancel'}
            disabled={act.busy}
            act={() => act.run(() => cancelTask(id, { force: isStuck }))}
          />
        )}
      </div>
      <RetryChoices id={id} error={act.error} retry={(choice) => act.run(() => retry(choice))} />
      {rejected.length > 0 && (
        <Rejections label="Not retried" rejected={rejected} rejectedCount={rejected.length} />
      )}
      {dependents > 0 && (
        <p role="status" class="task-notice">
          {pluralize(dependents, 'other task')} had ended because of this one.{' '}
          <ActionButton disabled={act.busy} act={() => act.run(retryDependents)}>
            Retry dependents too
          </ActionButton>
        </p>
      )}
    </>
  );
}
