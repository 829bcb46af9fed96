import { AFTER_ROLLBACK_FLAG, OVERRIDE_ADVICE } from '../../../model/workflow.ts';
import { ConfirmButton } from '../action-button.tsx';
import { ErrorMessage } from '../common.tsx';

/** The manager's reason for a refusal, without the command that would override the refusal. */
export function withoutOverride(message: string): string {
  const start = message.lastIndexOf(OVERRIDE_ADVICE);
  return start < 0 ? message : message.slice(0, start).trimEnd();
}

/** Shows an error. If a retry was refused because of a rollback, this offers to retry all the same. */
export function RollbackChoice({
  error,
  retry,
}: {
  readonly error: { readonly message: string } | null;
  readonly retry: () => void;
}) {
  if (error === null) return null;
  return (
    <>
      <ErrorMessage error={withoutOverride(error.message)} />
      {error.message.includes(AFTER_ROLLBACK_FLAG) && (
        <p class="task-notice">
          <ConfirmButton text="Retry despite the rollback" act={retry} />
        </p>
      )}
    </>
  );
}
