import { useState } from 'preact/hooks';
import { describeWaits, type WaitKind } from '../../../model/steps/history.ts';
import type { CheckpointView } from '../../../protocol/schemas/checkpoints.ts';
import { ConfirmButton } from '../../components/action-button.tsx';
import { ErrorMessage } from '../../components/common.tsx';
import { useAction } from '../../hooks.ts';
import { clusterNow, duration, formatDateTime } from '../../text.ts';
import { acceptRejectedRepeat, write } from '../../write.ts';
import { SignalDialog } from './signal-dialog.tsx';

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
  const [answered, setAnswered] = useState<CheckpointView | null>(null);
  const wake = (name: string) =>
    write('wakeTask', { params: { id }, body: { name } }).catch(
      acceptRejectedRepeat('notSleeping'),
    );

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
              <button type="button" class="first" onClick={() => setAnswered(waits[index] ?? null)}>
                Send signal
              </button>
            )}
            {canAct && kind === 'sleep' && (
              <ConfirmButton
                text="End sleep"
                disabled={act.busy}
                act={() => act.run(() => wake(name))}
              />
            )}
          </li>
        ))}
      </ul>
      <ErrorMessage error={act.error} />
      {answered !== null && (
        <SignalDialog
          id={id}
          wait={answered}
          onClose={() => {
            setAnswered(null);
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
