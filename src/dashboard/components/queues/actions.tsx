import type { QueueView } from '../../../protocol/schemas/queues.js';
import { callApi } from '../../api.js';
import { useAction } from '../../hooks.js';
import { ErrorMessage } from '../common.js';

/** The buttons of a queue, for a caller with the role operate. */
export function QueueActions({
  queue: { name, paused, postponedUntil, bottleneck },
  onChange,
  onEdit,
}: {
  readonly queue: QueueView;
  readonly onChange: () => void;
  readonly onEdit: () => void;
}) {
  const action = useAction(onChange);
  const isHeld = paused || postponedUntil !== null;
  const verb = isHeld ? 'Resume' : 'Pause';

  return (
    <div class="queue-actions">
      {bottleneck?.code !== 'clusterPaused' && (
        // The button stays enabled during the request, because a disabled button would lose the
        // focus. Repeating the request does no harm.
        <button
          type="button"
          aria-label={`${verb} ${name}`}
          onClick={() =>
            action.run(() => callApi(isHeld ? 'resume' : 'pause', { body: { queue: name } }))
          }
        >
          {verb}
        </button>
      )}
      <button type="button" aria-label={`Limits of ${name}`} onClick={onEdit}>
        Limits
      </button>
      <ErrorMessage error={action.error} />
    </div>
  );
}
