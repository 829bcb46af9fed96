import { useState } from 'preact/hooks';
import { RUN_ID_LENGTH } from '../../../model/schedule.ts';
import type { ApiError } from '../../api.ts';
import { ActionButton } from '../../components/action-button.tsx';
import { ErrorMessage } from '../../components/common.tsx';
import { useAction } from '../../hooks.ts';
import { linkTo } from '../../router.ts';
import { createRequestId, write } from '../../write.ts';
import type { Props } from './facts.tsx';

const createRunId = (): string => createRequestId(RUN_ID_LENGTH);

export function ScheduleActions({ schedule, done }: Props & { readonly done: () => void }) {
  const { id, paused, next } = schedule;
  const [startedId, setStartedId] = useState<string | null>(null);
  // After an unknown outcome, the next click sends the same id, and so cannot start a second run.
  const [runId, setRunId] = useState(createRunId);
  const { error, run } = useAction(done);
  if (!schedule.canChange) return null;

  const params = { id };
  const act = (work: () => Promise<unknown>) => () => {
    setStartedId(null);
    run(work);
  };
  const runNow = async () => {
    const started = await write('triggerSchedule', { params, body: { runId } }).catch(
      (error: ApiError) => {
        // The run of an earlier try has ended without success, so its id cannot be used again.
        if (error.code === 'taskFinished') setRunId(createRunId());
        throw error;
      },
    );
    setStartedId(started.id);
    setRunId(createRunId());
  };
  const toggle = paused ? 'Resume' : 'Pause';

  return (
    <div class="schedule-actions">
      <ActionButton aria-label={`Run now: ${id}`} act={act(runNow)}>
        Run now
      </ActionButton>
      {(paused || next.length > 0) && (
        <ActionButton
          aria-label={`${toggle}: ${id}`}
          act={act(() => write(paused ? 'resumeSchedule' : 'pauseSchedule', { params }))}
        >
          {toggle}
        </ActionButton>
      )}
      <p role="status">
        {startedId !== null && <a href={linkTo(['tasks', startedId])}>Show the new run</a>}
      </p>
      <ErrorMessage error={error} />
    </div>
  );
}
