import { useMemo, useRef, useState } from 'preact/hooks';
import { v7 } from 'uuid';
import { describeWaits, type WaitKind } from '../../../model/steps/history.js';
import type { CheckpointView } from '../../../protocol/schemas/tasks.js';
import { callApi } from '../../api.js';
import { ConfirmButton, ErrorMessage } from '../../components/common.js';
import { Dialog, Field, Form } from '../../components/form.js';
import { useAction } from '../../hooks.js';
import { clusterNow, duration, formatDateTime } from '../../text.js';
import { parseJson } from './draft.js';

/** What the task with this id waits for, with a button for each wait that a person can end. */
export function OpenWaits({
  id,
  waits,
  canAct,
  refresh,
}: {
  readonly id: string;
  readonly waits: readonly CheckpointView[];
  readonly canAct: boolean;
  readonly refresh: () => void;
}) {
  const act = useAction(refresh);
  const [signal, setSignal] = useState<string | null>(null);

  return (
    <>
      <ul class="task-waits">
        {waits.map(({ kind, name, until }, index) => (
          <li key={`${index} ${name}`}>
            <span>
              Waits for {describeWaits([{ kind: kind as WaitKind, name }])}
              {until !== null && `, ${describeEnd(kind, until)}`}
            </span>
            {canAct && kind === 'wait' && (
              <button type="button" class="first" onClick={() => setSignal(name)}>
                Send signal
              </button>
            )}
            {canAct && kind === 'sleep' && (
              <ConfirmButton
                text="End sleep"
                disabled={act.busy}
                act={() => act.run(() => callApi('wakeTask', { params: { id }, body: { name } }))}
              />
            )}
          </li>
        ))}
      </ul>
      <ErrorMessage error={act.error} />
      {signal !== null && (
        <SignalDialog
          id={id}
          name={signal}
          onClose={() => {
            setSignal(null);
            refresh();
          }}
        />
      )}
    </>
  );
}

/** The kind `wait` is a wait for a signal, which ends early if the signal arrives. */
function describeEnd(kind: CheckpointView['kind'], until: number): string {
  const end = `until ${formatDateTime(until)} (in ${duration(until - clusterNow())})`;
  return kind === 'wait' ? `at most ${end}` : end;
}

function SignalDialog({
  id,
  name,
  onClose,
}: {
  readonly id: string;
  readonly name: string;
  readonly onClose: () => void;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  const close = () => dialog.current?.close();
  const act = useAction(close);
  const [text, setText] = useState('');

  // Sending the same form again after a lost response must not deliver a second signal.
  const requestId = useMemo(() => v7(), [text]);
  const send = async () => {
    const value = parseJson(text.trim() || 'null');
    await callApi('signalTask', { params: { id }, body: { name, value, requestId } });
  };

  return (
    <Dialog element={dialog} title={`Send the signal "${name}"`} onClose={onClose}>
      <Form act={() => act.run(send)}>
        <Field label="Value (JSON)" value={text} onChange={setText} placeholder="null" rows={5} />
        <div class="outcome">
          <ErrorMessage error={act.error} />
          <div class="buttons">
            <button type="button" onClick={close}>
              Close
            </button>
            <button type="submit" class="first" aria-disabled={act.busy}>
              Send
            </button>
          </div>
        </div>
      </Form>
    </Dialog>
  );
}
