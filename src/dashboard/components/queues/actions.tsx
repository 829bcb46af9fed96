import type { GroupView, QueueView } from '../../../protocol/schemas/queues.ts';
import { useAction } from '../../hooks.ts';
import { linkTo } from '../../router.ts';
import { write } from '../../write.ts';
import { ActionButton } from '../action-button.tsx';
import { ErrorMessage } from '../common.tsx';

interface Props {
  readonly onChange: () => void;
  readonly onEdit: () => void;
}

/** The buttons of a queue, for a caller with the role operate. */
export function QueueActions({ queue, onChange, onEdit }: Props & { readonly queue: QueueView }) {
  const { name, paused, postponedUntil, bottleneck } = queue;
  const action = useAction(onChange);
  // Resuming this queue would not end the pause or postponement of the queue whose limit it shares.
  const isHeld = (paused || postponedUntil !== null) && bottleneck?.limitedBy === undefined;
  const verb = isHeld ? 'Resume' : 'Pause';

  return (
    <div class="queue-actions">
      {bottleneck?.code !== 'clusterPaused' && (
        <ActionButton
          aria-label={`${verb} ${name}`}
          act={() =>
            action.run(() => write(isHeld ? 'resume' : 'pause', { body: { queue: name } }))
          }
        >
          {verb}
        </ActionButton>
      )}
      <button type="button" aria-label={`Limits of ${name}`} onClick={onEdit}>
        Limits
      </button>
      <ErrorMessage error={action.error} />
    </div>
  );
}

/** The buttons in the row of a group. They change only that group. */
export function GroupActions({
  queue,
  group: { name: group, pausedAt, bottleneck },
  onChange,
  onEdit,
}: Props & { readonly queue: string; readonly group: GroupView }) {
  const action = useAction(onChange);
  const isPaused = pausedAt !== undefined;
  const verb = isPaused ? 'Resume' : 'Pause';
  const input = { params: { id: queue }, body: { group } };
  // If another queue has the limit that holds the group back, a higher limit here changes nothing.
  const other = bottleneck?.limitedBy;

  return (
    <div class="queue-actions">
      <ActionButton
        aria-label={`${verb} group ${group}`}
        act={() => action.run(() => write(isPaused ? 'resumeGroup' : 'pauseGroup', input))}
      >
        {verb}
      </ActionButton>
      {other && <a href={linkTo(['queues', other], { group })}>Limits in {other}</a>}
      <button type="button" aria-label={`Limits of group ${group}`} onClick={onEdit}>
        {other ? `Limits in ${queue}` : 'Limits'}
      </button>
      <ErrorMessage error={action.error} />
    </div>
  );
}
