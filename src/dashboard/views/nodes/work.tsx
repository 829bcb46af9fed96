import { pluralize } from '../../../model/text/counts.ts';
import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { uniqueById } from '../../api.ts';
import { Ago, ErrorMessage, PageLink, Section, State, TaskLink } from '../../components/common.tsx';
import { type Column, Table } from '../../components/table.tsx';
import { TaskName } from '../../components/task-name.tsx';
import { StateOnLostNode } from '../../components/task-state.tsx';
import { usageColumns, useUsage } from '../../components/usage.tsx';
import { useQuery } from '../../hooks.ts';
import { linkTo } from '../../router.ts';
import { clusterNow, count, duration } from '../../text.ts';

const POLL_MS = 2000;
const MAX_TASKS = 50;

const useTasks = (nodeId: string, state: 'running' | 'assigned') =>
  useQuery('listTasks', { query: { kind: 'all', nodeId, state, limit: MAX_TASKS } }, POLL_MS);

/** The tasks and the instances of services that the node has now. */
export function RunningWork({ node: { id, state, tasks: total } }: { readonly node: NodeView }) {
  const running = useTasks(id, 'running');
  const assigned = useTasks(id, 'assigned');
  const usage = useUsage({ nodeId: id, limit: 1000 });
  const cpuAndMemory = usageColumns(usage?.tasks).map((column) => ({ ...column, class: 'wide' }));
  const withUsageAndDuration = (columns: Column<TaskView>[]): Column<TaskView>[] => [
    ...columns,
    state === 'lost' ? UNKNOWN_STATE_COLUMN : STATE_COLUMN,
    ...cpuAndMemory,
    DURATION_COLUMN,
  ];

  // A task that has just started can be in both lists.
  const all = [...(assigned.response?.tasks ?? []), ...(running.response?.tasks ?? [])];
  const unique = uniqueById(all);
  const hasMore = running.response?.cursor != null && total > unique.length;
  const instances = unique.filter(({ kind }) => kind === 'instance');
  const tasks = unique.filter(({ kind }) => kind === 'job');

  return (
    <>
      <Section title="Running tasks">
        <ErrorMessage error={running.error} />
        <Table
          class="node-work"
          columns={withUsageAndDuration(TASK_COLUMNS)}
          rows={tasks}
          keyOf={({ id }) => id}
        />
        <p class="quiet">
          {running.response !== null && tasks.length === 0 && 'None. '}
          {hasMore && `${count(unique.length)} of ${count(total)} are shown. `}
          <a href={linkTo(['tasks'], { nodeId: id })}>All tasks of this node</a>
        </p>
      </Section>
      {instances.length > 0 && (
        <Section title="Service instances">
          <Table
            class="node-work"
            columns={withUsageAndDuration(INSTANCE_COLUMNS)}
            rows={instances}
            keyOf={({ id }) => id}
          />
        </Section>
      )}
    </>
  );
}

const listColumns = (title: string, ownerTitle: string): Column<TaskView>[] => [
  { title, cell: (task) => <TaskName task={task} /> },
  {
    title: ownerTitle,
    cell: ({ serviceId, queue }) => (
      <PageLink page={serviceId == null ? 'queues' : 'services'} id={serviceId ?? queue} />
    ),
  },
];
const STATE_COLUMN: Column<TaskView> = {
  title: 'State',
  cell: ({ state, stuckAt, progress }) => (
    <>
      <State of={stuckAt > 0 ? 'stuck' : state} />{' '}
      {progress?.fraction != null && <small>{Math.round(100 * progress.fraction)}%</small>}
    </>
  ),
};
const UNKNOWN_STATE_COLUMN: Column<TaskView> = {
  title: 'State',
  cell: () => <StateOnLostNode />,
};
const DURATION_COLUMN: Column<TaskView> = {
  title: 'For',
  class: 'number',
  cell: ({ attempts }) => duration(clusterNow() - (attempts.at(-1)?.assignedAt ?? 0)),
};
const TASK_COLUMNS = listColumns('Task', 'Queue');
const INSTANCE_COLUMNS = listColumns('Instance', 'Service');

const FAILURE_COLUMNS: Column<NonNullable<NodeView['lastFailures']>[number]>[] = [
  {
    title: 'Error',
    cell: ({ error, outcome }) => error ?? (outcome === 'timedOut' ? 'timed out' : outcome),
  },
  { title: 'Task', cell: ({ taskId }) => <TaskLink id={taskId} /> },
  { title: 'Queue', cell: ({ queue }) => <PageLink page="queues" id={queue} /> },
  { title: 'When', class: 'number', cell: ({ at }) => <Ago at={at} /> },
];

export function LastFailures({ node }: { readonly node: NodeView }) {
  const { id, recentFailures = 0, lastFailures = [] } = node;
  return (
    <Section
      title="Recent failures"
      aside={`${pluralize(recentFailures, 'attempt')} in the last 15 minutes`}
    >
      <Table
        class="node-work failures-here"
        columns={FAILURE_COLUMNS}
        rows={lastFailures}
        keyOf={({ taskId, at }) => `${taskId} ${at}`}
      />
      <p class="quiet">
        {lastFailures.length === 0
          ? 'None since the leader took over.'
          : 'These include attempts whose task succeeded later.'}{' '}
        <a href={linkTo(['failures'], { nodeId: id })}>Tasks that failed for good here</a>
      </p>
    </Section>
  );
}
