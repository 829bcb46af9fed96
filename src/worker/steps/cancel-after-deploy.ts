/**
 * Delays a cancel for steps that a deploy has added. Suppose that a task has stored the step
 * `charge`, a deploy inserts the step `validate` before it, and the task is then cancelled:
 *
 *   the history     charge, cancel
 *   the new code    await step('validate'); await step('charge'); ... and a refund after a cancel
 *
 * The handler now runs again from its first line (replay.ts). If `validate` threw the cancel, the
 * handler would never reach `charge`, nor the refund. So two things happen instead:
 *
 * 1. `delayCancel` lets `validate` run. A step counts as added if it has no outcome, although the
 *    history has later work that this run has not reached yet.
 * 2. The history becomes `charge, cancel, validate`. `assignTurn` makes this run and all later runs
 *    answer `validate` before the cancel all the same.
 */
import type { Call } from './calls.ts';
import type { Replay, StoredCall } from './replay.ts';
import type { Turns } from './replay-order.ts';

/**
 * How many added steps in a row a cancel waits for. There is a limit because renamed steps can
 * look like added steps, and a long loop of them must not run to its end despite the cancel.
 */
const MAX_ROUNDS = 10;

/** Comes before every index of the history. */
const NO_INDEX = -1;

export class AddedSteps {
  readonly #replay: Replay;
  readonly #open: ReadonlyMap<string, Call>;
  readonly #calledNames: ReadonlySet<string>;
  #rounds = 0;

  /** `open` has the run's unanswered calls. The run keeps it and `calledNames` up to date. */
  constructor(replay: Replay, open: ReadonlyMap<string, Call>, calledNames: ReadonlySet<string>) {
    this.#replay = replay;
    this.#open = open;
    this.#calledNames = calledNames;
  }

  /**
   * Returns true if the cancel is the handler's next answer, but must wait for added steps. Those
   * steps then run as if they were inside `nonCancellable`.
   */
  delayCancel(turns: Turns): boolean {
    const { cancelIndex } = this.#replay;
    const isCancelNext = cancelIndex !== null && !turns.hasAnswerBefore(cancelIndex);
    if (!isCancelNext) return false;

    const openCalls = [...this.#open.values()];
    const isAlreadyDelayed = openCalls.some((call) => call.delaysCancel);
    if (isAlreadyDelayed) return true;

    // An open irreversible step holds the steps with an `undo`, so later work may have passed them.
    const starts = openCalls.flatMap(({ name }) => this.#replay.irreversibleStarts.get(name) ?? []);
    const last = this.#findLastUnreached(cancelIndex);
    const beforeSolo = this.#findLastUnreached(Math.min(cancelIndex, ...starts));
    const addedSteps = openCalls.filter((call) =>
      this.#isAdded(call, call.undo ? beforeSolo : last),
    );
    if (addedSteps.length === 0) return false;

    this.#rounds += 1;
    if (this.#rounds > MAX_ROUNDS) return false;

    for (const step of addedSteps) {
      step.delaysCancel = true;
      step.isCancellable = false;
    }
    return true;
  }

  /**
   * Returns the position of an outcome in the order of answers, for a handler that has not received
   * a cancel yet. That is the outcome's index, except for a step that has delayed the cancel.
   */
  assignTurn(call: Call, { entry, index }: NonNullable<StoredCall['outcome']>): number {
    const { cancelIndex } = this.#replay;
    if (cancelIndex === null || index < cancelIndex) return index;

    // `delayCancel` is what makes a cancellable step store its outcome as `nonCancellable`.
    const delayedInEarlierRun = call.kind === 'step' && call.isCancellable && entry.nonCancellable;
    if (delayedInEarlierRun) call.delaysCancel = true;
    if (!call.delaysCancel) return index;

    // Fractions put these steps just before the cancel, and keep their order. With the cancel at
    // index 2, the outcomes at 3 and 4 get the positions 1.75 and 1.8.
    return cancelIndex - 1 / (index + 1);
  }

  #isAdded(call: Call, lastUnreachedIndex: number): boolean {
    if (call.kind !== 'step' || !call.isCancellable) return false;
    // Such a step may only have been waiting for the unreached work, and must not outrun a cancel.
    if (call.runsAlone) return false;

    const hasOutcome = this.#replay.calls.get(call.key)?.outcome != null;
    const precedesUnreachedWork = call.seen <= lastUnreachedIndex;
    return precedesUnreachedWork && !hasOutcome;
  }

  /** The index of the last work that was done by `endIndex`, and that this run has not called. */
  #findLastUnreached(endIndex: number): number {
    const { calls, restartIndex } = this.#replay;
    let lastIndex = NO_INDEX;
    for (const { kind, name, outcome } of calls.values()) {
      const isFinishedWork = (kind === 'step' || kind === 'children') && outcome !== null;
      if (!isFinishedWork || this.#calledNames.has(name)) continue;

      // A handler that has restarted from a checkpoint skips the earlier work on purpose.
      const shouldBeReached = outcome.index >= restartIndex && outcome.index <= endIndex;
      if (shouldBeReached) lastIndex = Math.max(lastIndex, outcome.index);
    }
    return lastIndex;
  }
}
