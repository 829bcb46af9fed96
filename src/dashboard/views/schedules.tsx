import type { ScheduleView } from '../../protocol/schedule-schemas.js';
import type { ViewProps } from '../view-props.js';
import { callApi } from '../api.js';
import { useAction, useQuery } from '../hooks.js';
import { Week } from '../components/week.js';
import { Ago, ErrorMessage, State, TaskLink } from '../components/common.js';
import { count, clusterNow, duration, formatDateTime, hasRole, formatRun } from '../text.js';

const LIMIT = 500;

export function Schedules({ role }: ViewProps) {
  const { response, error, refresh } = useQuery('listSchedules', { query: { limit: LIMIT } }, 5000);
  const act = useAction(refresh);
  const schedules = [...(response?.schedules ?? [])].sort(
    (a, b) => (a.next[0] ?? Number.POSITIVE_INFINITY) - (b.next[0] ?? Number.POSITIVE_INFINITY),
  );
  return (
    <>
      <h1>Schedules</h1>
      <ErrorMessage error={error ?? act.error} />
      {response !== null && schedules.length === 0 && (
        <p class="quiet">
          None yet. Create one with <code>quorate schedules add</code>.
        </p>
      )}
      {schedules.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Schedule</th>
              <th>Next</th>
              <th class="wide">When</th>
              <th class="wide">Runs</th>
              <th class="wide">Last task</th>
              <th class="number wide">Tasks</th>
              <th>
                <span class="hidden">Change</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {schedules.map((schedule) => {
              const { id, next, paused, task, lastTaskId, lastDueAt, submitted } = schedule;
              const params = { id };
              return (
                <tr key={id}>
                  <th scope="row">{id}</th>
                  <td>
                    {paused ? (
                      <State of="paused" />
                    ) : next[0] === undefined ? (
                      'over'
                    ) : (
                      <time title={formatDateTime(next[0])}>
                        in {duration(next[0] - clusterNow())}
                      </time>
                    )}
                  </td>
                  <td class="wide">{formatTrigger(schedule)}</td>
                  <td class="wide run">
                    <code>{formatRun(task.run)}</code>
                  </td>
                  <td class="wide">
                    {lastTaskId === null ? '–' : <TaskLink id={lastTaskId} />}{' '}
                    {lastDueAt !== null && <Ago at={lastDueAt} />}
                  </td>
                  <td class="number wide">{count(submitted)}</td>
                  <td class="number">
                    {hasRole(role, 'submit') && (
                      <button
                        type="button"
                        disabled={act.busy}
                        onClick={() =>
                          act.run(() =>
                            callApi(paused ? 'resumeSchedule' : 'pauseSchedule', { params }),
                          )
                        }
                      >
                        {paused ? 'Resume' : 'Pause'}
                      </button>
                    )}
                  </td>
                </tr>
              );
            })}
          </tbody>
        </table>
      )}
      {schedules.length > 0 && <Week />}
      {response?.cursor != null && (
        <p class="quiet">
          Only the first {schedules.length} are shown: quorate schedules lists all.
        </p>
      )}
    </>
  );
}

function formatTrigger({ cron, timeZone, every, at }: ScheduleView): string {
  if (cron !== null) return `${cron}${timeZone === 'UTC' ? ' UTC' : ` ${timeZone}`}`;
  return every === null ? `once, ${formatDateTime(at ?? 0)}` : `every ${duration(every)}`;
}
