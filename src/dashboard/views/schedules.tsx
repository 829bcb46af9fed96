import { summarizeError } from '../../model/tasks/error-text.ts';
import type { ScheduleView } from '../../protocol/schemas/schedules.ts';
import { ErrorMessage, PageLink, type Tab, Tabs } from '../components/common.tsx';
import { Pager } from '../components/pager.tsx';
import { byApplication, type Column, Table } from '../components/table.tsx';
import { useQuery } from '../hooks.ts';
import { linkTo } from '../router.ts';
import type { ViewProps } from '../view-props.ts';
import { ScheduleActions } from './schedules/actions.tsx';
import { Due, formatTrigger, Outcomes, ScheduleState } from './schedules/facts.tsx';
import { runsWorkflows, useRuns } from './schedules/runs.ts';

const POLL_MS = 2000;
const PAGE_SIZE = 50;
/** Errors are shown for at most this many schedules, because each one needs a search. */
const MAX_ERRORS = 10;

export function Schedules({ query, scope }: ViewProps) {
  const { cursor } = query;
  const onlyFailing = query['failing'] === 'true';
  const failing = onlyFailing ? 'true' : undefined;
  const input = { query: { failing, cursor, limit: PAGE_SIZE } } as const;
  const { response, error, refresh } = useQuery('listSchedules', input, POLL_MS);
  const schedules = response?.schedules ?? [];

  const tabs: Tab[] = [
    ['All', linkTo(['schedules']), !onlyFailing],
    ['Failing', linkTo(['schedules'], { failing: 'true' }), onlyFailing],
  ];

  return (
    <>
      <div class="title">
        <h1>Schedules</h1>
        <Tabs class="tabs" aria-label="Filter" tabs={tabs} />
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
      <Table
        class="schedule-list"
        columns={listColumns(schedules, refresh)}
        rows={schedules}
        groupOf={byApplication(schedules)}
        keyOf={({ id }) => id}
      />
      <Pager page="schedules" query={query} next={response?.cursor ?? null} />
    </>
  );
}

function listColumns(
  schedules: readonly ScheduleView[],
  refresh: () => void,
): Column<ScheduleView>[] {
  const withError = schedules.filter(({ failing }) => failing).slice(0, MAX_ERRORS);

  return [
    {
      title: 'Schedule',
      cell: (schedule) => (
        <>
          <PageLink page="schedules" id={schedule.id} />
          <small>{formatTrigger(schedule)}</small>
        </>
      ),
    },
    { title: 'State', cell: (schedule) => <ScheduleState schedule={schedule} /> },
    {
      title: 'Recent runs',
      cellClass: 'runs',
      cell: (schedule) => (
        <>
          <Outcomes schedule={schedule} />
          {withError.includes(schedule) && <LastError schedule={schedule} />}
        </>
      ),
    },
    {
      title: 'Next',
      cellClass: 'next',
      cell: ({ next: [at], timeZone }) => at !== undefined && <Due at={at} timeZone={timeZone} />,
    },
    { title: '', cell: (schedule) => <ScheduleActions schedule={schedule} done={refresh} /> },
  ];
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
