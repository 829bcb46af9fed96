import { useRef } from 'preact/hooks';
import { ABORTED_STEPS_FLAG, type AbortedStepsChoice } from '../../model/steps/history.ts';
import { mentions } from '../../model/tasks/error-text.ts';
import { AFTER_ROLLBACK_FLAG } from '../../model/workflow.ts';
import { write } from '../write.ts';
import { ActionButton, ConfirmButton } from './action-button.tsx';
import { ErrorMessage, TaskLink } from './common.tsx';

export interface RetryChoice {
  readonly abortedSteps?: AbortedStepsChoice;
  readonly afterRollback?: true;
  readonly checkpoints?: 'drop';
}

/** A retry can be refused twice, so the first choice is sent again with the second. */
export function useRetry(id: string) {
  const choices = useRef<RetryChoice>({});
  return (choice?: RetryChoice) => {
    choices.current = choice === undefined ? {} : { ...choices.current, ...choice };
    return write('retryTask', { params: { id }, query: choices.current });
  };
}

/** The task in this advice may be a child or member of the task that the user has retried. */
const FRESH_ADVICE = /quorate retry --fresh '?([^\s']+)'?$/;

/** Shows an error. If it is the refusal of a retry, each flag that it suggests becomes a button. */
export function RetryChoices({
  id,
  error,
  retry,
}: {
  readonly id: string;
  readonly error: { readonly message: string } | null;
  readonly retry: (choice: RetryChoice) => void;
}) {
  if (error === null) return null;

  const { message } = error;
  const freshId = FRESH_ADVICE.exec(message)?.[1];
  return (
    <>
      <ErrorMessage error={error} />
      {mentions(message, AFTER_ROLLBACK_FLAG) && (
        <p class="task-notice">
          <ConfirmButton
            text="Retry despite the rollback"
            act={() => retry({ afterRollback: true })}
          />
        </p>
      )}
      {mentions(message, ABORTED_STEPS_FLAG) && (
        <p class="task-notice">
          <ActionButton act={() => retry({ abortedSteps: 'repeat' })}>
            Repeat aborted steps
          </ActionButton>{' '}
          <ActionButton act={() => retry({ abortedSteps: 'keep' })}>Keep their values</ActionButton>
        </p>
      )}
      {freshId === id && (
        <p class="task-notice">
          A retry from the start runs all steps again, so effects such as a payment will happen
          again.{' '}
          <ConfirmButton text="Retry from the start" act={() => retry({ checkpoints: 'drop' })} />
        </p>
      )}
      {freshId !== undefined && freshId !== id && (
        <p class="task-notice">
          To run all its steps again, retry <TaskLink id={freshId} /> on its own page.
        </p>
      )}
    </>
  );
}
