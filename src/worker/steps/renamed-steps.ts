/*
 * Suppose that a task has finished the step `charge`, and that a deploy renames it to `pay`. Calls are
 * matched by name, so `pay` would charge the card again. A replay cannot tell that from a deploy that
 * has inserted `pay` before `charge`, so the author must mark an inserted step with `added`.
 *
 * The history's outcomes form a sequence, and the handler has a position in it, which is just
 * behind the latest outcome that it has got. A new step is a mismatch if the next outcome at the
 * position of its call belongs to a step that ran alone, and that the handler does not call. These
 * changes pass:
 *
 * - The handler skips or reorders finished steps, because an answer moves it past those before.
 * - A new step comes beside or before a wait, or among steps that ran in parallel, whose order can
 *   change without any deploy.
 * - The history ends with steps that may only have reacted to an error (failed-runs.ts).
 *
 * An inserted call is stored behind the outcomes that it precedes, so its answer does not move the
 * position. Otherwise an insertion would hide all the renames of the same deploy. For the same
 * reason, a new wait in the place of a finished wait counts as its replacement.
 *
 * An irreversible step runs alone even if it is called beside other steps (solo-steps.ts). It is
 * stored behind those steps, so a new irreversible step is checked again whenever the position
 * moves.
 *
 * The managers postpone a task with such a mismatch (cluster/commands/steps/renamed-steps.ts).
 */

import { RENAMED_STEP } from '../../model/steps/renamed-steps.ts';
import { codedError } from '../executors/errors.ts';
import { type Call, type StepsHost, toShownName } from './calls.ts';
import { FailedRuns } from './failed-runs.ts';
import type { Replay, StoredCall } from './replay.ts';
import { toUndoName } from './requests.ts';

type Finished = StoredCall & { readonly outcome: NonNullable<StoredCall['outcome']> };

/** A new step, and the finished step in whose place the handler has called it. */
export interface Mismatch {
  readonly call: Call;
  readonly finished: Finished;
}

export class RenamedSteps {
  readonly failedRuns: FailedRuns;
  readonly #replay: Replay;
  readonly #calledNames: ReadonlySet<string>;
  /** The outcomes of earlier runs from the handler's position on. The next one comes last. */
  readonly #ahead: Finished[];
  readonly #answered = new Set<StoredCall>();
  /** Whether an inserted call has been answered at the handler's position. */
  #followsInsertion = false;
  #suspects: Mismatch[] = [];
  readonly #openSteps = new Set<Call>();
  /** The open irreversible steps that the history does not have. */
  readonly #newSolos = new Set<Call>();

  /** The run keeps `calledNames` up to date. */
  constructor(host: StepsHost, replay: Replay, calledNames: ReadonlySet<string>) {
    this.failedRuns = new FailedRuns(host, replay);
    this.#replay = replay;
    this.#calledNames = calledNames;

    // The `undo` of a failed irreversible step has an outcome, but no place among the handler's calls.
    const undoNames = new Set(replay.irreversibleStarts.keys().map(toUndoName));
    this.#ahead = [...replay.calls.values()]
      .filter((call): call is Finished => call.outcome !== null && !undoNames.has(call.name))
      .sort((a, b) => b.outcome.index - a.outcome.index);
  }

  /** The handler gets the outcome at `index`. */
  onAnswer(call: Call, index: number): void {
    this.onClosed(call);

    const stored = this.#replay.calls.get(call.key);
    const next = this.#findNext();
    if (stored === undefined || next === undefined) return;
    this.#answered.add(stored);

    const skipped = next.outcome.index;
    const beganWithoutIt = !stored.isParallel && stored.seen <= skipped && skipped < stored.index;
    this.#followsInsertion = skipped < index && (call.isAdded === true || beganWithoutIt);
    if (!this.#followsInsertion) {
      this.skipTo(index);
    } else if (call.kind !== 'step' && call.kind === next.kind) {
      this.#followsInsertion = false;
      this.skipTo(skipped);
    }

    const [solo] = this.#newSolos;
    if (solo !== undefined && this.#isSolo(this.#findNext())) this.#checkPosition(solo);
  }

  /** The call has got its outcome, or the cancel has rejected it. */
  onClosed(call: Call): void {
    this.#openSteps.delete(call);
    this.#newSolos.delete(call);
  }

  /** Moves the handler's position past this index. */
  skipTo(index: number): void {
    while ((this.#findNext()?.outcome.index ?? Number.POSITIVE_INFINITY) <= index)
      this.#ahead.pop();
  }

  /** The handler has called a step. */
  onStep(call: Call): void {
    // PERF: if several steps are open, they have been marked already.
    const other = this.#openSteps.values().next().value;
    if (other !== undefined) {
      other.isParallel = true;
      call.isParallel = true;
    }
    this.#openSteps.add(call);
    this.failedRuns.onStep(call);

    const { calls, withdrawnSteps } = this.#replay;
    if (calls.has(call.key) || withdrawnSteps.has(call.name) || call.isAdded) return;
    if (call.runsAlone) this.#newSolos.add(call);
    this.#checkPosition(call);
  }

  #checkPosition(call: Call): void {
    const next = this.#findNext();
    if (next === undefined) return;

    // A wait can end while a step runs. A step that was called after that end has a later `begin`.
    const finished = this.#ahead.findLast((each) => each.kind === 'step');
    if (finished === undefined) return;
    if (!ranAlone(finished) && !(call.runsAlone && this.#isSolo(finished))) return;
    if (finished !== next && finished.begun > next.outcome.index) return;

    // If an added step has replaced the task's last work, the task is past its history.
    if (this.#followsInsertion && !this.#hasLaterWork(finished)) return;

    const isHarmless = (each: Finished): boolean =>
      this.#answered.has(each) || this.failedRuns.isOtherWork(each, call);
    if (!this.#ahead.every(isHarmless)) this.#suspects.push({ call, finished });
  }

  /** Returns a mismatch among the open steps, unless the handler has disproved it by now. */
  findMismatch(): Mismatch | undefined {
    // PERF: nearly every run ends here.
    if (this.#suspects.length === 0) return undefined;

    this.#suspects = this.#suspects.filter(
      ({ call, finished }) => this.#openSteps.has(call) && !this.#calledNames.has(finished.name),
    );
    return this.#suspects[0];
  }

  #findNext(): Finished | undefined {
    while (this.#answered.has(this.#ahead.at(-1) as Finished)) this.#ahead.pop();
    return this.#ahead.at(-1);
  }

  #isSolo(finished: Finished | undefined): boolean {
    const hasEnded = finished?.kind === 'step' && finished.outcome.entry.kind !== 'end';
    return hasEnded && this.#replay.irreversibleStarts.has(finished.name);
  }

  #hasLaterWork({ outcome }: Finished): boolean {
    return this.#replay.calls
      .values()
      .some((call) => call.index > outcome.index && !this.#answered.has(call));
  }
}

const ranAlone = ({ isParallel, outcome }: Finished): boolean =>
  !isParallel && outcome.entry.kind !== 'end';

export function toMismatchError({ call, finished }: Mismatch): Error {
  const [newName, oldName] = [call, finished].map(toShownName);
  const message = `the new step '${newName}' is in the place of the finished step '${oldName}', and might repeat its work. If the step was renamed, or its name changes from run to run, deploy code that calls it '${oldName}'. If it is other work, give it the option added: true`;
  return Object.assign(codedError(RENAMED_STEP.code, message), { name: RENAMED_STEP.name });
}
