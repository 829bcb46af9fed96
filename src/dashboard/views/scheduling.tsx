import { useQuery } from '../hooks.js';
import { ErrorMessage, Section } from '../components/common.js';

const SHOWN = 20;
const WAITS_FOR = {
  scheduled: 'its start time',
  backoff: 'the end of its backoff',
  paused: 'the end of a pause',
  limit: 'a limit of its queue',
  dependency: 'another task',
  capacity: 'free capacity',
  noSuchNode: 'a node that can run it',
};

/** Explains why a task waits: what is before it, and what is missing on each node. */
export function Scheduling({ id }: { readonly id: string }) {
  const { response, error } = useQuery('explainTask', { params: { id } }, 5000);
  if (response === null) return <ErrorMessage error={error} />;
  const { summary, unblock, nodes, facts, pendingReason } = response;
  return (
    <Section title="Scheduling">
      {pendingReason !== null && (
        <p>
          It waits for <b>{WAITS_FOR[pendingReason]}</b>.
        </p>
      )}
      <p>{summary}</p>
      {facts.map((each) => (
        <p key={each}>{each}</p>
      ))}
      {unblock.map((each) => (
        <p key={each} class="help">
          {each}
        </p>
      ))}
      {nodes.length > 0 && (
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
                <th scope="row">{nodeId}</th>
                <td>
                  {fits
                    ? 'nothing: it can run here now'
                    : reasons.map(({ detail }) => detail).join('; ')}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {nodes.length > SHOWN && (
        <p class="quiet">Only the {SHOWN} nodes that miss least are shown.</p>
      )}
    </Section>
  );
}
