/** Loads the recent runs of a schedule. */
import { useCallback, useState } from 'preact/hooks';
import type { FinishedState, SerializedError } from '../../../model/task.ts';
import type { ScheduleView } from '../../../protocol/schemas/schedules.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { callApi, collect, uniqueById } from '../../api.ts';
import type { NamedTask } from '../../components/task-name.tsx';
import { usePolling } from '../../hooks.ts';
import { errorOf } from '../tasks/facts.ts';

export const MAX_RUNS = 10;
export const MAX_UNFINISHED_RUNS = 50;
const POLL_MS = 10_000;

/** A task or a workflow that a schedule has submitted. */
export interface Run extends NamedTask, Pick<TaskView, 'state' | 'finishedAt'> {
  readonly pendingReason?: TaskView['pendingReason'];
  readonly error: string | null;
  readonly errors?: readonly SerializedError[];
}

export const labelOf = ({ id }: ScheduleView): string => `schedule=${id}`;

/**
 * Runs are found by their label, but any caller can put that label on other tasks. This keeps only
 * the tasks that the schedule has really submitted.
 */
const keepRuns = <View extends Pick<TaskView, 'scheduleId'>>(
  { id }: ScheduleView,
  found: readonly View[],
): View[] => found.filter(({ scheduleId }) => scheduleId === id);

const toRun = (task: TaskView): Run => ({
  ...task,
  error: errorOf(task),
  errors: task.result?.errors ?? [],
});

/** Asks for one state at a time, so that a backlog cannot keep the search from finished runs. */
const listTasks = (
  schedule: ScheduleView,
  state: FinishedState | 'unfinished',
  limit: number,
): Promise<Run[]> =>
  collect(limit, async (page) => {
    const query = { ...page, label: labelOf(schedule), state };
    const { tasks, cursor } = await callApi('listTasks', { query });
    return [keepRuns(schedule, tasks).map(toRun), cursor];
  }).then(([runs]) => runs);

const listWorkflows = (schedule: ScheduleView): Promise<Run[]> =>
  collect(MAX_UNFINISHED_RUNS, async (page) => {
    const query = { ...page, label: labelOf(schedule) };
    const { workflows, cursor } = await callApi('listWorkflows', { query });
    const runs = keepRuns(schedule, workflows);
    return [runs.map((workflow) => ({ ...workflow, run: { type: 'workflow' } })), cursor];
  }).then(([runs]) => runs);

/** Whether each run is a workflow or an array, and not a job. */
export const runsWorkflows = ({ workflow, task }: ScheduleView): boolean =>
  workflow !== undefined || task.array !== undefined;

/**
 * Lists runs, newest first. With `failed`, only the last failed run is needed, but the result may
 * contain other runs too.
 */
async function listRuns(schedule: ScheduleView, which: 'all' | 'failed'): Promise<Run[]> {
  const { lastTaskId: id } = schedule;
  if (runsWorkflows(schedule)) return listWorkflows(schedule);
  if (which === 'failed') return listTasks(schedule, 'failed', 1);

  // The last run is fetched by id, because the search may end before it. It may have been deleted.
  const lastRun =
    id === null
      ? []
      : callApi('getTask', { params: { id } }).then(
          (task) => [toRun(task)],
          () => [],
        );
  const states = ['succeeded', 'failed', 'cancelled'] as const;
  const unfinishedRuns = listTasks(schedule, 'unfinished', MAX_UNFINISHED_RUNS);
  const finishedRuns = states.map((state) => listTasks(schedule, state, MAX_RUNS));

  const lists = await Promise.all([lastRun, unfinishedRuns, ...finishedRuns]);
  return uniqueById(lists.flat()).sort((a, b) => b.submittedAt - a.submittedAt);
}

/** Polls the schedule's runs, and also reloads them whenever a run begins or ends. */
export function useRuns(schedule: ScheduleView, which: 'all' | 'failed') {
  const [state, setState] = useState({ runs: [] as Run[], error: null as Error | null });
  const { id, lastTaskId, recentOutcomes, lastSucceededAt } = schedule;
  const refresh = useCallback(
    () =>
      listRuns(schedule, which).then(
        (runs) => setState({ runs, error: null }),
        (error: Error) => setState(({ runs }) => ({ runs, error })),
      ),
    [id, which, lastTaskId, recentOutcomes.join(), lastSucceededAt],
  );
  usePolling(refresh, POLL_MS);
  return state;
}
