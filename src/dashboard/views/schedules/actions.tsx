import { useState } from 'preact/hooks';
import type { Role } from '../../../model/access.js';
import { inScope, type Scope } from '../../../model/scope.js';
import type { ScheduleView } from '../../../protocol/schemas/schedules.js';
import { callApi } from '../../api.js';
import { ErrorMessage } from '../../components/common.js';
import { useAction } from '../../hooks.js';
import { linkTo } from '../../router.js';
import { hasRole } from '../../text.js';
import type { ViewProps } from '../../view-props.js';

/** The view does not have the tasks of a workflow, so for those the manager may still refuse. */
function mayChange({ task, workflow }: ScheduleView, role: Role | null, scope: Scope): boolean {
  const { name } = task.run as { readonly name?: string };
  if (name === undefined) return hasRole(role, 'execute');
  return hasRole(role, 'submit') && (workflow !== undefined || inScope(scope, name));
}

export function ScheduleActions({
  schedule,
  caller: { role, scope },
  done,
}: {
  readonly schedule: ScheduleView;
  readonly caller: Pick<ViewProps, 'role' | 'scope'>;
  readonly done: () => void;
}) {
  const { id, paused, next } = schedule;
  const [startedId, setStartedId] = useState<string | null>(null);
  const { busy, error, run } = useAction(done);
  if (!mayChange(schedule, role, scope)) return null;
  const params = { id };
  // Not `disabled`, which would take the focus from the button.
  const act = (work: () => Promise<unknown>) => () => {
    if (busy) return;
    setStartedId(null);
    run(work);
  };
  const runNow = async () =>
    setStartedId((await callApi('triggerSchedule', { params, body: {} })).taskId);
  const toggle = paused ? 'Resume' : 'Pause';
  return (
    <div class="schedule-actions">
      <button type="button" aria-label={`Run now: ${id}`} onClick={act(runNow)}>
        Run now
      </button>
      {(paused || next.length > 0) && (
        <button
          type="button"
          aria-label={`${toggle}: ${id}`}
          onClick={act(() => callApi(paused ? 'resumeSchedule' : 'pauseSchedule', { params }))}
        >
          {toggle}
        </button>
      )}
      <p role="status">
        {startedId !== null && <a href={linkTo(['tasks', startedId])}>Show the new run</a>}
      </p>
      <ErrorMessage error={error} />
    </div>
  );
}
