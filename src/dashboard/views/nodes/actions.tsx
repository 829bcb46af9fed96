import { useState } from 'preact/hooks';
import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import { describeOnlyCopies, hasKeptDeadline } from '../../../protocol/text/nodes.ts';
import { callApi, callWithRetries } from '../../api.ts';
import { ActionButton, ConfirmButton } from '../../components/action-button.tsx';
import { ErrorMessage } from '../../components/common.tsx';
import { useAction, useQuery } from '../../hooks.ts';
import { linkTo, navigate } from '../../router.ts';
import { formatDateTime } from '../../text.ts';
import { acceptRejectedRepeat, write } from '../../write.ts';

const POLL_MS = 5000;

const DEADLINES = {
  '': 'Let tasks finish',
  '1h': 'Stop tasks in 1 h',
  '10m': 'Stop tasks in 10 min',
  '1m': 'Stop tasks in 1 min',
  '0s': 'Stop tasks now',
};

interface Props {
  readonly node: NodeView;
  readonly done: () => void;
}

/** The controls that drain a node, give its drain a deadline or end it, or remove a lost node. */
export function NodeActions({ node, done }: Props) {
  if (node.state === 'lost') return <Removal id={node.id} />;
  // The worker is shutting down, which drains the node and then removes it.
  return node.stopping ? null : <Drain node={node} done={done} />;
}

function Removal({ id }: { readonly id: string }) {
  const { busy, error, run } = useAction();
  const { response, error: readError } = useQuery('listVolumes', {}, POLL_MS);
  const volumes = response?.volumes.filter(({ nodeId }) => nodeId === id).map(({ name }) => name);

  const remove = async () => {
    await write('removeNode', { params: { id } }).catch(acceptRejectedRepeat('nodeNotFound'));
    navigate(linkTo(['nodes']));
  };

  return (
    <div class="node-actions">
      <ConfirmButton
        text="Remove"
        disabled={busy || volumes === undefined}
        act={() => run(remove)}
      />
      {volumes !== undefined && volumes.length > 0 && (
        <p role="note">{describeOnlyCopies(id, volumes)}</p>
      )}
      <ErrorMessage error={error ?? readError} />
    </div>
  );
}

function Drain({ node, done }: Props) {
  const [deadline, setDeadline] = useState('');
  /** The earlier deadline that has held against the chosen one. */
  const [keptAt, setKeptAt] = useState<number | null>(null);
  const { busy, error, run, clearError } = useAction(done);

  const choose = (value: string): void => {
    setDeadline(value);
    setKeptAt(null);
    clearError();
  };

  const params = { id: node.id };
  const drain = () =>
    run(async () => {
      // Somebody may have set a deadline since the page's last poll.
      const before = await callWithRetries(() => callApi('getNode', { params }));
      const after = await write('drainNode', { params, query: { deadline } });
      if (hasKeptDeadline(before, after)) setKeptAt(after.drainDeadline);
      else choose('');
    });
  const postpone = () =>
    run(async () => {
      await write('drainNode', { params, query: { deadline, postpone: true } });
      choose('');
    });
  const undrain = () =>
    run(async () => {
      await write('undrainNode', { params });
      choose('');
    });

  const isDraining = node.state === 'draining';
  const isRefused = keptAt === node.drainDeadline;
  const renderDrainButton = (text: string, act = drain) =>
    deadline === '0s' ? (
      <ConfirmButton text={text} disabled={busy} act={act} />
    ) : (
      <ActionButton act={act}>{text}</ActionButton>
    );

  const hasDeadline = isDraining && node.drainDeadline > 0;
  const choices = hasDeadline ? { ...DEADLINES, '': 'Keep the deadline' } : DEADLINES;
  return (
    <div class="node-actions">
      <select
        aria-label="Running tasks in a drain"
        value={deadline}
        onChange={({ currentTarget }) => choose(currentTarget.value)}
      >
        {Object.entries(choices).map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
      {/* In both pairs of buttons, one takes the place of the other, and so keeps the focus. */}
      {isDraining &&
        deadline !== '' &&
        (isRefused
          ? renderDrainButton('Postpone deadline', postpone)
          : renderDrainButton('Set deadline'))}
      {isDraining ? <ActionButton act={undrain}>Undrain</ActionButton> : renderDrainButton('Drain')}
      <ErrorMessage
        error={
          isRefused
            ? `Nothing was changed, because an earlier deadline holds: the tasks will be stopped on ${formatDateTime(node.drainDeadline)}.`
            : null
        }
      />
      <ErrorMessage error={error} />
    </div>
  );
}
