import { useState } from 'preact/hooks';
import { ABORTED_STEPS_FLAG, type AbortedStepsChoice } from '../../../model/steps/history.ts';
import { hasFailedUndo } from '../../../model/steps/undo.ts';
import { pluralize } from '../../../model/text/counts.ts';
import type { TaskRejection, TaskView } from '../../../protocol/schemas/tasks.ts';
import { ActionButton, ConfirmButton } from '../../components/action-button.tsx';
import { RollbackChoice } from '../../components/workflows/rollback-choice.tsx';
import { useAction, useQuery } from '../../hooks.ts';
import type { Caller } from '../../rights.ts';
import { write } from '../../write.ts';
import { CANCEL, cancelTask, describeDenial, RETRY, RUN_NOW, runNow } from './actions.ts';
import { Rejections } from './bulk-dialog.tsx';
import { SubmitButton } from './submit-dialog.tsx';

const POLL_MS = 10_000;

interface RetryChoices {
  readonly abortedSteps?: AbortedStepsChoice;
  readonly afterRollback?: true;
}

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

  /** A retry can be refused twice, so the first choice is sent again with the second. */
  const [choices, setChoices] = useState<RetryChoices>({});

  const retry = async (choice?: RetryChoices): Promise<void> => {
    const query = choice === undefined ? {} : { ...choices, ...choice };
    setChoices(query);
    const response = await write('retryTask', { params: { id }, query });
    setDependents(response.dependents?.length ?? 0);
  };
  const retryDependents = async (): Promise<void> => {
    const response = await write('retryTask', { params: { id }, query: { dependents: 'retry' } });
    setDependents(0);
    setRejected(response.rejectedDependents ?? []);
  };

  const mayRun = useWorkflowAllowsRun(task);
  const isStuck = task.finishedAt === null && task.stuckAt > 0;
  // The manager has refused a retry, because the user must say what happens to aborted steps.
  const needsChoice = act.error?.message.includes(ABORTED_STEPS_FLAG) === true;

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
      <RollbackChoice
        error={act.error}
        retry={() => act.run(() => retry({ afterRollback: true }))}
      />
      {needsChoice && (
        <p class="task-notice">
          <ActionButton act={() => act.run(() => retry({ abortedSteps: 'repeat' }))}>
            Repeat aborted steps
          </ActionButton>{' '}
          <ActionButton act={() => act.run(() => retry({ abortedSteps: 'keep' }))}>
            Keep their values
          </ActionButton>
        </p>
      )}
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
