import { getCondition } from '../../model/tasks/condition.ts';
import { summarizeError } from '../../model/tasks/error-text.ts';
import { pluralize } from '../../model/text/counts.ts';
import { formatRun } from '../../protocol/text/run.ts';
import { Ago, ErrorMessage, Section, State, TaskLink } from '../components/common.tsx';
import { ErrorView } from '../components/error-view.tsx';
import { TaskExplanation } from '../components/explanation.tsx';
import { FactList } from '../components/fact-list.tsx';
import { type Column, Table } from '../components/table.tsx';
import { TaskName } from '../components/task-name.tsx';
import { useQuery } from '../hooks.ts';
import { linkTo } from '../router.ts';
import { count, formatDateTime, formatDayTime, LOCAL_ZONE } from '../text.ts';
import type { DetailProps } from '../view-props.ts';
import { ScheduleActions } from './schedules/actions.tsx';
import { formatTrigger, Outcomes, type Props, ScheduleState } from './schedules/facts.tsx';
import {
  labelOf,
  MAX_RUNS,
  MAX_UNFINISHED_RUNS,
  type Run,
  runsWorkflows,
  useRuns,
} from './schedules/runs.ts';

const POLL_MS = 2000;
const OVERLAPS = {
  allow: 'Runs may overlap',
  skip: 'A run is skipped if the previous run has not finished',
  replace: 'A new run replaces a run that has not finished',
};

export function Schedule(props: DetailProps) {
  const { id, scope } = props;
  const { response, error, refresh } = useQuery('getSchedule', { params: { id } }, POLL_MS);
  const isGone = error?.code === 'scheduleNotFound';
  const schedule = isGone ? null : response;

  return (
    <>
      <div class="title">
        <h1>{id}</h1>
        {schedule !== null && (
          <>
            <ScheduleState schedule={schedule} />
            <ScheduleActions schedule={schedule} done={refresh} />
          </>
        )}
      </div>
      {isGone ? (
        <p>
          There is no such schedule{scope !== undefined && ' in the queues of your token'}.{' '}
          <a href={linkTo(['schedules'])}>Show all schedules</a>
        </p>
      ) : (
        <ErrorMessage error={error} />
      )}
      {schedule !== null && <Details schedule={schedule} />}
    </>
  );
}

const RUN_COLUMNS: Column<Run>[] = [
  { title: 'Run', cell: (run) => <TaskName task={run} /> },
  { title: 'State', cell: (run) => <State of={getCondition(run)} /> },
  { title: 'Submitted', cell: ({ submittedAt }) => <Ago at={submittedAt} /> },
  { title: 'Error', cell: ({ error }) => summarizeError(error ?? '') },
];

function Details({ schedule }: Props) {
  const { runs: all, error } = useRuns(schedule, 'all');
  const runs = all.filter(({ finishedAt }, index) => finishedAt === null || index < MAX_RUNS);
  // A failing schedule shows its last error even if that run is too old for the table.
  const failed = (schedule.failing ? all : runs).find(({ state }) => state === 'failed');
  const allRuns = { label: labelOf(schedule), kind: runsWorkflows(schedule) ? 'workflow' : '' };

  return (
    <>
      {failed !== undefined && (
        <Section title="Last error" aside={<Ago at={failed.finishedAt ?? 0} />}>
          <ErrorView error={failed.error ?? 'The run failed.'} errors={failed.errors} />
        </Section>
      )}
      <WaitingRuns runs={all} />
      <Section title="Recent runs">
        <p>
          <Outcomes schedule={schedule} />
        </p>
        <ErrorMessage error={error} />
        <Table class="schedule-runs" columns={RUN_COLUMNS} rows={runs} keyOf={({ id }) => id} />
        {schedule.submitted > 0 && (
          <p>
            <a href={linkTo(['tasks'], allRuns)}>All runs that are still kept</a>
          </p>
        )}
      </Section>
      <Definition schedule={schedule} />
    </>
  );
}

/** How many runs wait, and why the oldest of them waits. `runs` has the newest run first. */
function WaitingRuns({ runs }: { readonly runs: readonly Run[] }) {
  const waiting = runs.filter(({ state }) => state === 'pending');
  const oldest = waiting.at(-1);
  if (oldest === undefined) return null;

  const unfinished = runs.filter(({ finishedAt }) => finishedAt === null);
  return (
    <Section title="Waiting runs">
      <p>
        <b>
          {unfinished.length >= MAX_UNFINISHED_RUNS && 'At least '}
          {pluralize(waiting.length, 'run is', 'runs are')} waiting.
        </b>{' '}
        This is why <TaskLink id={oldest.id} /> waits:
      </p>
      <TaskExplanation id={oldest.id} />
    </Section>
  );
}

function Definition({ schedule }: Props) {
  const { task, workflow, next, timeZone, lastSucceededAt, submitted, skipped, missedRuns } =
    schedule;
  const facts = {
    Application: schedule.application,
    When: formatTrigger(schedule),
    Runs:
      workflow === undefined ? (
        <code>{formatRun(task.run)}</code>
      ) : (
        `a workflow of ${pluralize(workflow.tasks.length, 'task')}`
      ),
    Queue: task.queue && <a href={linkTo(['queues', task.queue])}>{task.queue}</a>,
    Overlap: OVERLAPS[schedule.overlap],
    'Last success': lastSucceededAt === null ? 'never' : <Ago at={lastSucceededAt} />,
    'In all': `${count(submitted)} submitted, ${count(skipped)} skipped, ${count(missedRuns)} missed`,
    Next:
      next.length > 0 &&
      next.map((at) => (
        <p key={at}>
          {formatDateTime(at, timeZone)}{' '}
          {timeZone !== null && timeZone !== LOCAL_ZONE && (
            <small>{formatDayTime(at, LOCAL_ZONE)} here</small>
          )}
        </p>
      )),
  };

  return (
    <Section title="Details">
      <FactList facts={facts} />
    </Section>
  );
}
