import { useState } from 'preact/hooks';
import type { NodeView } from '../../../protocol/schemas/nodes.js';
import { callApi } from '../../api.js';
import { ConfirmButton, ErrorMessage } from '../../components/common.js';
import { useAction } from '../../hooks.js';
import { linkTo, navigate } from '../../router.js';

const DEADLINES = {
  '': 'Let tasks finish',
  '1h': 'Stop tasks in 1 h',
  '10m': 'Stop tasks in 10 min',
  '1m': 'Stop tasks in 1 min',
  '0s': 'Stop tasks now',
};

/** The controls that drain a node, end its drain, or remove a lost node. */
export function NodeActions({
  node,
  done,
}: {
  readonly node: NodeView;
  readonly done: () => void;
}) {
  const [deadline, setDeadline] = useState('');
  const { busy, error, run } = useAction(done);

  const params = { id: node.id };
  const drain = () => run(() => callApi('drainNode', { params, query: { deadline } }));
  const undrain = () => run(() => callApi('undrainNode', { params }));
  const remove = () => callApi('removeNode', { params }).then(() => navigate(linkTo(['nodes'])));

  const renderButton = () => {
    if (node.state === 'lost')
      return <ConfirmButton text="Remove" disabled={busy} act={() => run(remove)} />;
    if (node.state === 'draining')
      return (
        <button type="button" onClick={undrain}>
          Undrain
        </button>
      );

    const stopsTasksNow = deadline === '0s';
    if (stopsTasksNow) return <ConfirmButton text="Drain" disabled={busy} act={drain} />;
    return (
      <button type="button" onClick={drain}>
        Drain
      </button>
    );
  };

  // The worker is shutting down, which drains the node and then removes it.
  if (node.stopping && node.state !== 'lost') return null;

  return (
    <div class="node-actions">
      {node.state === 'ready' && (
        <select
          aria-label="Running tasks in a drain"
          value={deadline}
          onChange={({ currentTarget }) => setDeadline(currentTarget.value)}
        >
          {Object.entries(DEADLINES).map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
      )}
      {renderButton()}
      <ErrorMessage error={error} />
    </div>
  );
}
