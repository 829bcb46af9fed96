/*
 * The form that answers a task's wait for a signal. The wait can time out while the form is open.
 * The cluster would then keep the signal for the next wait with that name, which may ask another
 * question. So the form looks at the task's waits before and after it sends the signal.
 */
import { useMemo, useRef, useState } from 'preact/hooks';
import type { CheckpointView } from '../../../protocol/schemas/checkpoints.ts';
import { callApi, callWithRetries } from '../../api.ts';
import { ErrorMessage } from '../../components/common.tsx';
import { CloseButton, Dialog, Field, Form } from '../../components/form.tsx';
import { useAction } from '../../hooks.ts';
import { createRequestId, write } from '../../write.ts';
import { parseJson } from './draft.ts';

const WAIT_HAS_ENDED =
  'The signal was not sent, because the task no longer waits for it. The wait has timed out, or somebody else has answered it.';
const SIGNAL_IS_UNUSED =
  'The signal has arrived too late, and was not used. The task will get it if it waits for this signal again.';
const LATER_WAIT_WAS_ANSWERED =
  'The signal has arrived after this wait had timed out. A later wait for the same signal has taken it.';
const USE_IS_UNKNOWN =
  'The signal has arrived, but it is unknown whether the task was still waiting.';

async function readSignalState(id: string, { name, createdAt }: CheckpointView) {
  const { open, checkpoints } = await callWithRetries(() =>
    callApi('listCheckpoints', { params: { id } }),
  );
  // A handler that asks in a loop has many waits with this name.
  const isThisWait = (entry: CheckpointView): boolean =>
    entry.kind === 'wait' && entry.name === name && entry.createdAt === createdAt;
  return {
    isAwaited: open.some(isThisWait),
    hasTimedOut: checkpoints.some((entry) => isThisWait(entry) && entry.error !== null),
    isUnused: checkpoints.some((entry) => entry.kind === 'signal' && entry.name === name),
  };
}

export function SignalDialog({
  id,
  wait,
  onClose,
}: {
  readonly id: string;
  readonly wait: CheckpointView;
  readonly onClose: () => void;
}) {
  const { name } = wait;
  const dialog = useRef<HTMLDialogElement>(null);
  const act = useAction(() => dialog.current?.close());
  const [text, setText] = useState('');

  // Sending the same form again after a lost response must not deliver a second signal.
  const requestId = useMemo(() => createRequestId(), [text]);
  const lastSentId = useRef<string | null>(null);

  const send = async () => {
    const value = parseJson(text.trim() || 'null');
    // An earlier try of this form may itself have ended the wait.
    const isRepeat = lastSentId.current === requestId;
    if (!isRepeat && !(await readSignalState(id, wait)).isAwaited) throw new Error(WAIT_HAS_ENDED);

    lastSentId.current = requestId;
    await write('signalTask', { params: { id }, body: { name, value, requestId } });

    const after = await readSignalState(id, wait).catch(() => null);
    if (after === null) throw new Error(USE_IS_UNKNOWN);
    if (after.isUnused) throw new Error(SIGNAL_IS_UNUSED);
    if (after.hasTimedOut) throw new Error(LATER_WAIT_WAS_ANSWERED);
  };

  return (
    <Dialog element={dialog} title={`Send the signal "${name}"`} onClose={onClose}>
      <Form act={() => act.run(send)}>
        <Field label="Value (JSON)" value={text} onChange={setText} placeholder="null" rows={5} />
        <div class="outcome">
          <ErrorMessage error={act.error} />
          <div class="buttons">
            <CloseButton>Close</CloseButton>
            <button type="submit" class="first" aria-disabled={act.busy}>
              Send
            </button>
          </div>
        </div>
      </Form>
    </Dialog>
  );
}
