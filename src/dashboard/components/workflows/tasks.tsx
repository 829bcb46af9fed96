import { useEffect, useState } from 'preact/hooks';
import { getCondition } from '../../../model/tasks/condition.ts';
import type { MemberState } from '../../../model/workflow.ts';
import type { WorkflowTask } from '../../../protocol/schemas/workflows.ts';
import {
  formatEarlierRun,
  formatMemberInput,
  formatOwnError,
} from '../../../protocol/text/members.ts';
import { callApi, keepIfMore } from '../../api.ts';
import { linkTo, navigate, useLocation } from '../../router.ts';
import { clusterNow, duration } from '../../text.ts';
import { ErrorMessage, NodeLink, State, TaskLink } from '../common.tsx';
import { type Column, Table } from '../table.tsx';
import { type Counts, formatCounts, listCounts } from './stages.ts';

const PAGE_SIZE = 25;
/**
 * To find the tasks in one state, the manager may have to read all tasks of the workflow. So the
 * list of a larger workflow is not refreshed automatically.
 */
const MAX_LIVE_TASKS = 1000;

interface Props {
  /** A workflow or an array. */
  readonly id: string;
  /** Limits the list to a stage of the workflow. */
  readonly stage?: string;
  readonly counts: Counts;
  /** How many of the failed tasks have not run. */
  readonly notRun: number;
  /** The number of tasks of the whole workflow or array. */
  readonly size: number;
  readonly showsNodes: boolean;
}

/** The tasks of an array or a group, one state at a time. The failed ones are shown first. */
export function Members(props: Props) {
  const { path, query } = useLocation();
  const chosen = query['state'];
  const states = listCounts(props.counts);
  // The default is also shown when the last task has left the state that the user has chosen.
  const defaultEntry = states[0] ?? (['purged', 0] as const);
  const [state, total] = states.find(([name]) => name === chosen) ?? defaultEntry;
  // The address has the state and the page, so that Back returns to them.
  const cursor = state === chosen ? query['cursor'] : undefined;
  const show = (state: MemberState, cursor?: string) =>
    navigate(linkTo(path, { ...query, state, cursor }));

  return (
    <>
      <div class="flow-states">
        {states.map(([choice, tasks]) => (
          <button
            key={choice}
            type="button"
            aria-pressed={choice === state}
            onClick={() => show(choice)}
          >
            <State of={choice}>{formatCounts({ [choice]: tasks }, { notRun: props.notRun })}</State>
          </button>
        ))}
      </div>
      <MemberList key={state} {...props} {...{ state, total, cursor, show }} />
    </>
  );
}

interface ListProps extends Props {
  readonly state: MemberState;
  /** The number of tasks in that state. */
  readonly total: number;
  /** Undefined for the first page. */
  readonly cursor: string | undefined;
  readonly show: (state: MemberState, cursor?: string) => void;
}

/** Loads one page of the tasks in `state`. */
function useMemberPage({ id, stage, size, state, total, counts, cursor: start }: ListProps) {
  const [refreshes, setRefreshes] = useState(0);
  const [found, setFound] = useState<{ tasks: WorkflowTask[]; cursor: string | null } | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const isLive = size <= MAX_LIVE_TASKS;
  /** A live list is read again whenever the counts change. */
  const liveCounts = isLive && JSON.stringify(counts);

  useEffect(() => {
    let isCurrent = true;
    const readPage = async (paging: { limit: number; cursor: string | undefined }) => {
      const query = { state, stage, ...paging };
      const page = await callApi('listWorkflowTasks', { params: { id }, query });
      // The search ends when the user has left this list.
      return [page.tasks, isCurrent ? page.cursor : null] as [WorkflowTask[], string | null];
    };

    const read = async (): Promise<void> => {
      const tasks: WorkflowTask[] = [];
      let cursor = start ?? null;
      // A page ends early when the manager has searched for a while.
      do {
        const limit = PAGE_SIZE - tasks.length;
        const [more, next] = await readPage({ limit, cursor: cursor ?? undefined });
        tasks.push(...more);
        // Once all tasks in this state have been found, searching the rest would be in vain.
        cursor = tasks.length < total ? next : null;
      } while (cursor !== null && tasks.length < PAGE_SIZE);

      cursor = await keepIfMore(cursor, readPage, Number.POSITIVE_INFINITY);
      if (!isCurrent) return;
      setFound({ tasks, cursor });
      setError(null);
    };

    read().catch(setError);
    return () => {
      isCurrent = false;
    };
  }, [start, refreshes, liveCounts]);

  const refresh = () => setRefreshes(refreshes + 1);
  return { found, error, mayBeOutdated: !isLive || error !== null, refresh };
}

function MemberList(props: ListProps) {
  const { showsNodes, state, cursor, show } = props;
  const isFirstPage = cursor === undefined;
  const { found, error, mayBeOutdated, refresh } = useMemberPage(props);
  if (found === null && error === null) return <p role="status">Searching…</p>;

  const tasks = found?.tasks ?? [];
  return (
    <>
      <ErrorMessage error={error} />
      {found?.tasks.length === 0 && (
        <p class="quiet">
          None found. The tasks have changed state, or were deleted at the end of their retention
          period.
        </p>
      )}
      <Table
        class="stacked"
        columns={listColumns(tasks, showsNodes)}
        rows={tasks}
        keyOf={({ id }) => id}
      />
      <div class="flow-states">
        {(!isFirstPage || mayBeOutdated) && (
          <button type="button" onClick={isFirstPage ? refresh : () => show(state)}>
            {isFirstPage ? 'Refresh' : 'First tasks'}
          </button>
        )}
        {found?.cursor != null && (
          <button type="button" onClick={() => show(state, found.cursor ?? undefined)}>
            Next tasks
          </button>
        )}
      </div>
    </>
  );
}

const DETAILS: Column<WorkflowTask> = {
  title: 'Input and error',
  cellClass: 'flow-details full',
  cell: (task) => (
    <>
      <code>{formatMemberInput(task)}</code>
      <p class="error">{formatOwnError(task)}</p>
    </>
  ),
};

const listColumns = (
  tasks: readonly WorkflowTask[],
  showsNodes: boolean,
): Column<WorkflowTask>[] => [
  {
    title: 'Task',
    cell: ({ id, isArray, handler }) => (
      <>
        <a class="id" href={linkTo([isArray ? 'workflows' : 'tasks', id])}>
          {id}
        </a>{' '}
        <small>{handler}</small>
      </>
    ),
  },
  ...(tasks.some((task) => formatMemberInput(task) || formatOwnError(task)) ? [DETAILS] : []),
  {
    title: 'State',
    class: 'wide',
    cell: (task) => (
      <>
        <State
          of={task.skipped ? 'skipped' : getCondition({ ...task, state: task.state ?? 'purged' })}
        />
        {formatEarlierRun(task)}
      </>
    ),
  },
  {
    title: 'Where',
    cell: ({ causedBy, isArray, joined, nodeId }) => {
      if (causedBy !== null)
        return (
          <>
            {isArray ? 'ended' : 'not run'} because of <TaskLink id={causedBy} />
          </>
        );
      // The task shares the outcome of the task that held its unique key.
      if (joined !== null)
        return (
          <>
            ends as <TaskLink id={joined} />
          </>
        );
      return <NodeLink id={nodeId} isLinked={showsNodes} />;
    },
  },
  {
    title: 'Attempt',
    class: 'number wide',
    // The API does not count an attempt while it is suspended.
    cell: ({ attempt, pendingReason }) =>
      pendingReason === 'suspended' ? attempt + 1 : attempt || '–',
  },
  {
    title: 'Took',
    class: 'number',
    cell: ({ state, startedAt, finishedAt }) =>
      startedAt === null || state === 'pending'
        ? '–'
        : duration((finishedAt ?? clusterNow()) - startedAt),
  },
];
