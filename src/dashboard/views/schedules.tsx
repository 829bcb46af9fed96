import { summarizeError } from '../../model/error-text.js';
import type { ScheduleView } from '../../protocol/schemas/schedules.js';
import { ErrorMessage } from '../components/common.js';
import { Pager } from '../components/pager.js';
import { Week } from '../components/week.js';
import { useQuery } from '../hooks.js';
import { linkTo } from '../router.js';
import type { ViewProps } from '../view-props.js';
import { ScheduleActions } from './schedules/actions.js';
import { Due, formatTrigger, Outcomes, ScheduleState } from './schedules/facts.js';
import { runsWorkflows, useRuns } from './schedules/runs.js';

const PAGE_SIZE = 50;
/** Errors are shown for at most this many schedules, because each one needs a search. */
const MAX_ERRORS = 10;

export function Schedules(props: ViewProps) {
  const { query, scope } = props;
  const { cursor } = query;
  const onlyFailing = query['failing'] === 'true';
  const { response, error, refresh } = useQuery(
    'listSchedules',
    {
      query: {
        limit: PAGE_SIZE,
        ...(onlyFailing && { failing: 'true' }),
        ...(cursor !== undefined && { cursor }),
      },
    },
    2000,
  );
  const schedules = response?.schedules ?? [];
  const withError = schedules.filter(({ failing }) => failing).slice(0, MAX_ERRORS);
  return (
    <>
      <div class="title">
        <h1>Schedules</h1>
        <nav class="tabs" aria-label="Filter">
          <a href={linkTo(['schedules'])} aria-current={onlyFailing ? undefined : 'true'}>
            All
          </a>
          <a
            href={linkTo(['schedules'], { failing: 'true' })}
            aria-current={onlyFailing ? 'true' : undefined}
          >
            Failing
          </a>
        </nav>
      </div>
      <ErrorMessage error={error} />
      {response?.schedules.length === 0 && (
        <p class="quiet">
          {onlyFailing ? (
            'No schedule is failing.'
          ) : (
            <>
              {scope === undefined ? 'None yet.' : 'None in the queues of your token.'} Create one
              with <code>quorate schedules add</code>.
            </>
          )}
        </p>
      )}
      {schedules.length > 0 && (
        <table class="schedule-list">
          <thead>
            <tr>
              <th>Schedule</th>
              <th>State</th>
              <th>Recent runs</th>
              <th>Next</th>
              <td />
            </tr>
          </thead>
          <tbody>
            {schedules.map((schedule) => (
              <tr key={schedule.id}>
                <th scope="row">
                  <a href={linkTo(['schedules', schedule.id])}>{schedule.id}</a>
                  <small>{formatTrigger(schedule)}</small>
                </th>
                <td>
                  <ScheduleState schedule={schedule} />
                </td>
                <td class="runs">
                  <Outcomes schedule={schedule} />
                  {withError.includes(schedule) && <LastError schedule={schedule} />}
                </td>
                <td class="next">
                  {schedule.next[0] !== undefined && (
                    <Due at={schedule.next[0]} timeZone={schedule.timeZone} />
                  )}
                </td>
                <td>
                  <ScheduleActions schedule={schedule} done={refresh} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      <Pager page="schedules" query={query} next={response?.cursor ?? null} />
      {schedules.length > 0 && !onlyFailing && <Week />}
    </>
  );
}

function LastError({ schedule }: { readonly schedule: ScheduleView }) {
  const run = useRuns(schedule, 'failed').runs.find(({ state }) => state === 'failed');
  if (run === undefined) return null;
  return (
    <a class="last-error" href={linkTo([runsWorkflows(schedule) ? 'workflows' : 'tasks', run.id])}>
      {summarizeError(run.error ?? 'The last failed run')}
    </a>
  );
}
