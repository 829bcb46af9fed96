import type { TaskView } from '../../protocol/schemas/tasks.js';
import { useQuery } from '../hooks.js';
import { ErrorMessage, Section, TaskLink } from '../components/common.js';
import { linkTo } from '../router.js';
import { describeWait } from './tasks/facts.js';

const SHOWN = 20;

/** Explains why a task waits: what is before it, and what is missing on each node. */
export function Scheduling({ task }: { readonly task: TaskView }) {
  const { response, error } = useQuery('explainTask', { params: { id: task.id } }, 5000);
  if (response === null) return <ErrorMessage error={error} />;
  const { summary, unblock, nodes, facts, waitsFor = [] } = response;
  const hasObstacles = nodes.some(({ fits }) => !fits);
  return (
    <Section title="Scheduling">
      <p>
        <b>{describeWait(task)}.</b>
      </p>
      <p>{summary}</p>
      {waitsFor.length > 0 && (
        <p class="facts-line">
          Waits for
          {waitsFor.map((id) => (
            <TaskLink key={id} id={id} />
          ))}
        </p>
      )}
      {facts.map((each) => (
        <p key={each}>{each}</p>
      ))}
      {unblock.map((each) => (
        <p key={each} class="help">
          {each}
        </p>
      ))}
      {hasObstacles && (
        <table>
          <thead>
            <tr>
              <th>Node</th>
              <th>What is missing</th>
            </tr>
          </thead>
          <tbody>
            {nodes.slice(0, SHOWN).map(({ nodeId, fits, reasons }) => (
              <tr key={nodeId}>
                <th scope="row">
                  <a href={linkTo(['nodes', nodeId])}>{nodeId}</a>
                </th>
                <td>{fits ? 'nothing' : reasons.map(({ detail }) => detail).join('; ')}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {hasObstacles && nodes.length > SHOWN && (
        <p class="quiet">Only the {SHOWN} nodes that miss least are shown.</p>
      )}
    </Section>
  );
}
