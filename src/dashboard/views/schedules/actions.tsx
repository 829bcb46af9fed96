import { useState } from 'preact/hooks';
import { callApi } from '../../api.js';
import { ErrorMessage } from '../../components/common.js';
import { useAction } from '../../hooks.js';
import { linkTo } from '../../router.js';
import type { Props } from './facts.js';

export function ScheduleActions({ schedule, done }: Props & { readonly done: () => void }) {
  const { id, paused, next } = schedule;
  const [startedId, setStartedId] = useState<string | null>(null);
  const { busy, error, run } = useAction(done);
  if (!schedule.canChange) return null;

  const params = { id };
  // Ignore clicks while busy. Setting `disabled` instead would take the focus from the button.
  const act = (work: () => Promise<unknown>) => () => {
    if (busy) return;
    setStartedId(null);
    run(work);
  };
  const runNow = async () =>
    setStartedId((await callApi('triggerSchedule', { params, body: {} })).id);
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
