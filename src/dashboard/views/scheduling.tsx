import { useContext } from 'preact/hooks';
import { inScope, toScope } from '../../model/access/scope.ts';
import { getCondition } from '../../model/tasks/condition.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { Advice, ErrorMessage, PageLink, Section, TaskLink } from '../components/common.tsx';
import { type Column, Table } from '../components/table.tsx';
import { omitState } from '../conditions.ts';
import { useQuery } from '../hooks.ts';
import { CurrentCaller } from '../rights.ts';
import { linkTo } from '../router.ts';
import { toLocalTimes } from '../text.ts';
import { describeWait } from './tasks/facts.ts';

const POLL_MS = 5000;
const MAX_NODES = 20;
const COLUMNS: Column<Explanation['nodes'][number]>[] = [
  { title: 'Node', cell: ({ nodeId }) => <PageLink page="nodes" id={nodeId} /> },
  {
    title: 'What is missing',
    cell: ({ fits, reasons }) =>
      fits ? 'nothing' : reasons.map(({ detail }) => toLocalTimes(detail)).join('; '),
  },
];

/** Explains why a task waits: what is before it, and what is missing on each node. */
export function Scheduling({ task }: { readonly task: TaskView }) {
  const { response, error } = useQuery('explainTask', { params: { id: task.id } }, POLL_MS);
  const scope = toScope(useContext(CurrentCaller).scope);
  if (response === null) return <ErrorMessage error={error} />;

  const { summary, unblock, nodes, facts, limitedBy, waitsFor = [] } = response;
  // A limited token may be unable to open the queue whose limit its own queue shares.
  const queue = limitedBy !== undefined && inScope(scope, limitedBy) ? limitedBy : task.queue;
  const hasObstacles = nodes.some(({ fits }) => !fits);
  return (
    <Section title="Scheduling">
      <p>
        <b>{describeWait(task)}.</b>
      </p>
      <p>{toLocalTimes(omitState(summary))}</p>
      {waitsFor.length > 0 && (
        <p class="facts-line">
          Waits for
          {waitsFor.map((id) => (
            <TaskLink key={id} id={id} />
          ))}
        </p>
      )}
      {facts.map((fact) => (
        <p key={fact}>{toLocalTimes(fact)}</p>
      ))}
      {unblock.map((advice) => (
        <p key={advice} class="help">
          <Advice text={toLocalTimes(advice)} />
        </p>
      ))}
      {getCondition(task) === 'backlog' && (
        <p>
          <a href={linkTo(['queues', queue], { group: task.group })}>
            {queue === task.queue ? 'Open its queue' : `Open queue ${queue}, which holds it back`}
          </a>
        </p>
      )}
      {hasObstacles && (
        <Table columns={COLUMNS} rows={nodes.slice(0, MAX_NODES)} keyOf={({ nodeId }) => nodeId} />
      )}
      {hasObstacles && nodes.length > MAX_NODES && (
        <p class="quiet">Only the {MAX_NODES} nodes with the fewest obstacles are shown.</p>
      )}
    </Section>
  );
}
