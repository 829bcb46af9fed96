import type { Call } from './calls.js';
import type { Replay, StoredCall } from './replay.js';
import type { Turns } from './turns.js';

/**
 * How many added steps in a row a cancel waits for. There is a limit because renamed steps look
 * like added steps, and a long loop of renamed steps must not run to its end despite the cancel.
 */
const MAX_ROUNDS = 10;

/**
 * Delays a cancel for steps that a deploy has added. Suppose that a task has stored the step
 * `charge`, a deploy inserts the step `validate` before it, and the task is then cancelled. If
 * `validate` threw the cancel in the replay, the handler would never reach `charge`, nor the code
 * that refunds the charge. So `validate` runs first, and the cancel waits.
 */
export class AddedSteps {
  readonly #replay: Replay;
  readonly #open: ReadonlyMap<string, Call>;
  readonly #calledNames: ReadonlySet<string>;
  #rounds = 0;

  /** The run keeps `open` and `calledNames` up to date. */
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
    const { cancelIndex, calls } = this.#replay;
    if (cancelIndex === null || turns.hasAnswerBefore(cancelIndex)) return false;
    for (const call of this.#open.values()) if (call.delaysCancel) return true;

    const unreached = this.#findLastUnreached(cancelIndex);
    const added = [...this.#open.values()].filter(
      ({ kind, key, isCancellable, seen }) =>
        kind === 'step' && isCancellable && seen <= unreached && !calls.get(key)?.outcome,
    );
    if (added.length === 0 || ++this.#rounds > MAX_ROUNDS) return false;

    for (const call of added) Object.assign(call, { delaysCancel: true, isCancellable: false });
    return true;
  }

  /**
   * Returns the position of an outcome in the order of answers, for a handler that has not received
   * a cancel yet. That is normally the outcome's index. A step that has delayed the cancel is
   * stored after the cancel, but must be answered before it. Such steps get fractional positions
   * just below the cancel's index, which keep their order.
   */
  getTurn(call: Call, { entry, index }: NonNullable<StoredCall['outcome']>): number {
    const { cancelIndex } = this.#replay;
    if (cancelIndex === null || index < cancelIndex) return index;
    if (call.kind === 'step' && call.isCancellable && entry.nonCancellable)
      call.delaysCancel = true;
    return call.delaysCancel ? cancelIndex - 1 / (index + 1) : index;
  }

  /** The index of the last outcome of a step or children that this run has not called, or -1. */
  #findLastUnreached(cancelIndex: number): number {
    const { calls, restartIndex } = this.#replay;
    let last = -1;
    for (const { kind, name, outcome } of calls.values()) {
      if (outcome === null || outcome.index > cancelIndex || outcome.index < restartIndex) continue;
      if ((kind === 'step' || kind === 'children') && !this.#calledNames.has(name))
        last = Math.max(last, outcome.index);
    }
    return last;
  }
}
