/*
 * Suppose that a handler charges a card in a step with an `undo`, and then ships the order in an
 * irreversible step. If the shipping times out, the parcel may have left, and only the author knows
 * whether the refund may run. So while other undos are open, an irreversible step needs an `undo` of
 * its own, which may be empty. Without one, the step is refused before it runs.
 *
 * Two such steps still run: a step that may be the empty step after protected children
 * (docs/guides/sagas.md#child-tasks), and a step that has had a try already. They
 * get an `undo` that fails, so that their failure leaves the undoing outstanding. So does a step that
 * the handler has called, and that has not succeeded, when the handler declares its first `undo`.
 */
import { MAX_ENTRIES } from '../../model/steps/history.ts';
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { codedError, NonRetryableError } from '../executors/errors.ts';
import type { Call } from './calls.ts';
import { type Replay, type StoredCall, toKey, type Undoable } from './replay.ts';

const ADVICE =
  'Give the step an undo that throws if the step has had its effect. If a failure of the step never has an effect, write undo: () => {}. Then retry the task';

export const lacksOwnUndo = ({ step, undo }: Call, assignment: Assignment): boolean =>
  step?.isIrreversible === true &&
  undo === undefined &&
  hasTaskRule(assignment, 'undoOfIrreversibleSteps');

/** The name of a step or of children that a failure would now undo, or undefined. */
export function findOpenUndo(replay: Replay, open: Iterable<Call>): string | undefined {
  for (const name of replay.undoable.keys()) return name;

  // A parallel call may not have stored its `undoable` entry yet.
  return [...open].find(({ name, undo }) => undo !== undefined && !replay.isKept(name))?.name;
}

export function mayRunWithoutUndo({ key, isCancellable }: Call, { calls }: Replay): boolean {
  const hasProtectedChildren = (): boolean =>
    [...calls.values()].some(({ kind, nonCancellable }) => kind === 'children' && nonCancellable);
  return calls.has(key) || (!isCancellable && hasProtectedChildren());
}

/**
 * Undos run in the reverse order of these ranks. An irreversible step that has not succeeded comes
 * first, so that its `undo` can prevent the other undos, even those of steps that began after its
 * failure, because a slow parallel branch cannot be told from a `catch` block.
 */
export function getUndoRank(name: string, undoable: Undoable, { calls }: Replay): number {
  const comesFirst = undoable.isIrreversible && !hasSucceeded(calls.get(toKey(name)));
  return comesFirst ? MAX_ENTRIES + undoable.index : undoable.index;
}

export const hasSucceeded = (step: StoredCall | undefined): boolean =>
  step?.outcome?.entry.kind === 'step';

export function stopUndoing(): never {
  throw new NonRetryableError(
    `the step is irreversible, and may have had its effect although it has not succeeded. ${ADVICE}`,
  );
}

/** The code `invalidStep` lets the task fail without being undone, so that a retry can continue it. */
export const toMissingUndoError = ({ name }: Call, openUndo: string): Error =>
  codedError(
    'invalidStep',
    `step '${name}' was not begun, because it is irreversible and has no undo. If it failed after having its effect, '${openUndo}' would still be undone. ${ADVICE}`,
  );
