import { useAnswer } from '../hooks.js';
import { Failed, Section } from '../components/common.js';

const SHOWN = 20;

/** Explains why a task waits: what is before it, and what is missing on each node. */
export function Waiting({ id }: { readonly id: string }) {
  const { answer, error } = useAnswer('explainTask', { params: { id } }, 5000);
  if (answer === null) return <Failed error={error} />;
  const { summary, unblock, nodes, start } = answer;
  return (
    <Section title="Why it waits">
      {start !== null && (
        <p class="start">
          {start.fromMs === null ? 'When it starts: ' : 'It will probably start '}
          <b>{start.text}</b>
        </p>
      )}
      <p>{summary}</p>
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
