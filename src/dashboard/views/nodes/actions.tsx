import { useState } from 'preact/hooks';
import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import { ActionButton, ConfirmButton } from '../../components/action-button.tsx';
import { ErrorMessage } from '../../components/common.tsx';
import { useAction } from '../../hooks.ts';
import { linkTo, navigate } from '../../router.ts';
import { acceptRejectedRepeat, write } from '../../write.ts';

const DEADLINES = {
  '': 'Let tasks finish',
  '1h': 'Stop tasks in 1 h',
  '10m': 'Stop tasks in 10 min',
  '1m': 'Stop tasks in 1 min',
  '0s': 'Stop tasks now',
};

/** The controls that drain a node, give its drain a deadline or end it, or remove a lost node. */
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
  const drain = () =>
    run(async () => {
      await write('drainNode', { params, query: { deadline } });
      setDeadline('');
    });
  const undrain = () => run(() => write('undrainNode', { params }));
  const remove = async () => {
    await write('removeNode', { params }).catch(acceptRejectedRepeat('nodeNotFound'));
    navigate(linkTo(['nodes']));
  };

  const isDraining = node.state === 'draining';
  const renderDrainButton = (text: string) =>
    deadline === '0s' ? (
      <ConfirmButton text={text} disabled={busy} act={drain} />
    ) : (
      <ActionButton act={drain}>{text}</ActionButton>
    );

  if (node.state === 'lost')
    return (
      <div class="node-actions">
        <ConfirmButton text="Remove" disabled={busy} act={() => run(remove)} />
        <ErrorMessage error={error} />
      </div>
    );

  // The worker is shutting down, which drains the node and then removes it.
  if (node.stopping) return null;

  const hasDeadline = isDraining && node.drainDeadline > 0;
  const choices = hasDeadline ? { ...DEADLINES, '': 'Keep the deadline' } : DEADLINES;
  return (
    <div class="node-actions">
      <select
        aria-label="Running tasks in a drain"
        value={deadline}
        onChange={({ currentTarget }) => setDeadline(currentTarget.value)}
      >
        {Object.entries(choices).map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
      {isDraining && deadline !== '' && renderDrainButton('Set deadline')}
      {/* Undrain takes the place of Drain, and so keeps the keyboard's focus. */}
      {isDraining ? <ActionButton act={undrain}>Undrain</ActionButton> : renderDrainButton('Drain')}
      <ErrorMessage error={error} />
    </div>
  );
}
