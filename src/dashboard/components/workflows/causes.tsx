import type { WorkflowView } from '../../../protocol/schemas/workflows.ts';
import { NO_POLLING, useQuery } from '../../hooks.ts';
import { linkTo } from '../../router.ts';
import { count } from '../../text.ts';
import { ErrorView } from '../error-view.tsx';
import { Explained } from '../explanation.tsx';
import { memberName } from './stages.ts';

const POLL_MS = 3000;

interface Props {
  readonly workflow: WorkflowView;
}

const MemberLink = ({ workflow, id }: Props & { readonly id: string }) => (
  <a href={linkTo(['tasks', id])}>{memberName(workflow, id)}</a>
);

interface CauseProps extends Props {
  readonly id: string;
  /** How many tasks have failed by themselves. */
  readonly failed: number;
}

/** Shows the task that has caused, or will cause, the workflow to fail, with that task's error. */
export function Cause({ workflow, id, failed }: CauseProps) {
  const { response: task, error } = useQuery('getTask', { params: { id }, query: {} }, NO_POLLING);
  const isLoading = task === null && error === null;
  // A task that was retried after the graph was computed is no longer the cause.
  const wasRetried = task !== null && task.state !== 'failed' && task.state !== 'cancelled';
  if (isLoading || wasRetried) return null;

  // If the task cannot be read, use what the workflow knows about it.
  const hasFailed = task === null ? workflow.state !== 'cancelled' : task.state === 'failed';
  const lastAttempt = task?.attempts.at(-1);
  const text = task?.result?.error ?? lastAttempt?.reason ?? workflow.error;

  return (
    <section class={`callout ${hasFailed ? 'bad' : ''}`} aria-label="Cause">
      <h2>
        <MemberLink workflow={workflow} id={id} /> {hasFailed ? 'failed' : 'was cancelled'}{' '}
        {task?.nodeId != null && <small>on {task.nodeId}</small>}
      </h2>
      {hasFailed && failed > 1 && (
        <p>
          <b>{count(failed)} tasks have failed in all.</b> Their errors may differ from this one.
        </p>
      )}
      {text && <ErrorView error={text} errors={task?.result?.errors ?? lastAttempt?.errors} />}
      {error !== null && <p class="quiet">Its details are not available: {error.message}</p>}
    </section>
  );
}

/** Shows the task that an unfinished workflow is waiting for, and why that task has not ended. */
export function Holdup({ workflow }: Props) {
  const { response } = useQuery('explainTask', { params: { id: workflow.id } }, POLL_MS);
  if (response?.state !== 'pending') return null;
  // `waitsFor` is a chain in which each task waits for the next, so the last task is the cause.
  const id = response.waitsFor?.at(-1);
  return (
    <section class="callout" aria-label="What it waits for">
      <h2>
        Waiting{' '}
        {id !== undefined && (
          <>
            for <MemberLink workflow={workflow} id={id} />
          </>
        )}
      </h2>
      {/* A second request for that task could find that the task has succeeded meanwhile. */}
      <Explained {...response} />
    </section>
  );
}
