import type { NodeView } from '../../../protocol/schemas/nodes.js';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { Ago, ErrorMessage, Section, State, TaskLink } from '../../components/common.js';
import { TaskName } from '../../components/task-name.js';
import { useQuery } from '../../hooks.js';
import { linkTo } from '../../router.js';
import { clusterNow, count, duration, pluralize } from '../../text.js';

const MAX_TASKS = 50;

const useTasks = (nodeId: string, state: 'running' | 'assigned') =>
  useQuery('listTasks', { query: { kind: 'all', nodeId, state, limit: MAX_TASKS } }, 2000);

/** The tasks and the instances of services that the node has now. */
export function RunningWork({ node: { id, tasks: total } }: { readonly node: NodeView }) {
  const running = useTasks(id, 'running');
  const assigned = useTasks(id, 'assigned');
  // A task that has just started can be in both lists.
  const all = [...(assigned.response?.tasks ?? []), ...(running.response?.tasks ?? [])];
  const unique = [...new Map(all.map((task) => [task.id, task])).values()];
  const instances = unique.filter(({ kind }) => kind === 'instance');
  const tasks = unique.filter(({ kind }) => kind === 'job');
  return (
    <>
      <Section title="Running tasks">
        <ErrorMessage error={running.error} />
        {tasks.length > 0 && <Table tasks={tasks} titles={['Task', 'Queue']} />}
        <p class="quiet">
          {running.response !== null && tasks.length === 0 && 'None. '}
          {running.response?.cursor != null &&
            total > unique.length &&
            `${count(unique.length)} of ${count(total)} are shown. `}
          <a href={linkTo(['tasks'], { nodeId: id })}>All tasks of this node</a>
        </p>
      </Section>
      {instances.length > 0 && (
        <Section title="Service instances">
          <Table tasks={instances} titles={['Instance', 'Service']} />
        </Section>
      )}
    </>
  );
}

const Table = ({
  tasks,
  titles,
}: {
  readonly tasks: readonly TaskView[];
  readonly titles: readonly [string, string];
}) => (
  <table class="node-work">
    <thead>
      <tr>
        <th>{titles[0]}</th>
        <th>{titles[1]}</th>
        <th>State</th>
        <th class="number">For</th>
      </tr>
    </thead>
    <tbody>
      {tasks.map((task) => (
        <Row key={task.id} task={task} />
      ))}
    </tbody>
  </table>
);

function Row({ task }: { readonly task: TaskView }) {
  const { queue, state, stuckAt, progress, attempts } = task;
  const service = task.serviceId ?? null;
  const owner = service ?? queue ?? '';
  return (
    <tr>
      <th scope="row">
        <TaskName task={task} />
      </th>
      <td>
        <a href={linkTo([service === null ? 'queues' : 'services', owner])}>{owner}</a>
      </td>
      <td>
        <State of={stuckAt > 0 ? 'stuck' : state} />{' '}
        {progress?.fraction != null && <small>{Math.round(100 * progress.fraction)}%</small>}
      </td>
      <td class="number">{duration(clusterNow() - (attempts.at(-1)?.assignedAt ?? 0))}</td>
    </tr>
  );
}

export function LastFailures({ node }: { readonly node: NodeView }) {
  const { id, recentFailures = 0, lastFailures = [] } = node;
  return (
    <Section
      title="Recent failures"
      aside={`${pluralize(recentFailures, 'attempt')} in the last 15 minutes`}
    >
      {lastFailures.length > 0 && (
        <table class="node-work failures-here">
          <thead>
            <tr>
              <th>Error</th>
              <th>Task</th>
              <th>Queue</th>
              <th class="number">When</th>
            </tr>
          </thead>
          <tbody>
            {lastFailures.map(({ taskId, queue, outcome, error, at }) => (
              <tr key={`${taskId} ${at}`}>
                <th scope="row">{error ?? (outcome === 'timedOut' ? 'timed out' : outcome)}</th>
                <td>
                  <TaskLink id={taskId} />
                </td>
                <td>
                  <a href={linkTo(['queues', queue])}>{queue}</a>
                </td>
                <td class="number">
                  <Ago at={at} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      <p class="quiet">
        {lastFailures.length === 0
          ? 'None since the leader took over.'
          : 'These include attempts whose task succeeded later.'}{' '}
        <a href={linkTo(['failures'], { nodeId: id })}>Tasks that failed for good here</a>
      </p>
    </Section>
  );
}
