import { AFTER_ROLLBACK_FLAG } from '../../../model/workflow.ts';
import { ConfirmButton } from '../action-button.tsx';

/** Offers to repeat a retry that the manager has refused because the workflow was rolled back. */
export function RollbackChoice({
  error,
  retry,
}: {
  readonly error: { readonly message: string } | null;
  readonly retry: () => void;
}) {
  if (!error?.message.includes(AFTER_ROLLBACK_FLAG)) return null;
  return (
    <p class="task-notice">
      <ConfirmButton text="Retry despite the rollback" act={retry} />
    </p>
  );
}
