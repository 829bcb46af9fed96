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
  const remove = () => callApi('removeNode', { params }).then(() => navigate(linkTo(['nodes'])));
  const isDraining = node.state === 'draining';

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
      {node.state === 'lost' ? (
        <ConfirmButton text="Remove" disabled={busy} act={() => run(remove)} />
      ) : deadline === '0s' && !isDraining ? (
        <ConfirmButton text="Drain" disabled={busy} act={drain} />
      ) : (
        <button
          type="button"
          onClick={() => (isDraining ? run(() => callApi('undrainNode', { params })) : drain())}
        >
          {isDraining ? 'Undrain' : 'Drain'}
        </button>
      )}
      <ErrorMessage error={error} />
    </div>
  );
}
