/*
 * Lets a step wait for its next try. Suppose that a step gets a 503, and its next try is due in a
 * second. Suspending the task would throw into the handler's `catch`, so the run waits in its slot
 * instead. Whether a run waits or is suspended depends on the task's history, and never on the load
 * of the worker (docs/decisions/tasks.md#steps).
 *
 * - When a try fails, the step enters a backoff. The entry in the history holds the sum of all of
 *   the step's backoffs.
 * - The run is suspended if that sum is over a minute, or if the managers note that a limit will
 *   hold the step for that long.
 * - Otherwise the step becomes due when the managers end the wait. By then they have charged the
 *   rate limits for the try.
 * - A due step runs once the worker's own check of those limits passes. The timeout then starts
 *   again from the beginning.
 *
 * While the run does nothing but wait in this way, its timeout is paused.
 */
import { MAX_WAIT_IN_SLOT_MS, MAX_WAIT_MS } from '../../model/steps/history.ts';
import type { Call, StepsHost } from './calls.ts';
import type { NewEntry } from './history.ts';
import { markDelayed } from './limiter-waits.ts';
import type { Replay } from './replay.ts';

/** The steps of one run that wait for their next try. */
export class Backoffs {
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #onAdmitted: () => void;
  /** `checking`: the step is due, and waits for the worker's own check of the rate limits. */
  readonly #phases = new Map<Call, 'backoff' | 'checking' | 'admitted'>();
  /** True between `rest` and `wake`, while the timeout is paused. */
  #isResting = false;

  constructor(host: StepsHost, replay: Replay, onAdmitted: () => void) {
    this.#host = host;
    this.#replay = replay;
    this.#onAdmitted = onAdmitted;
  }

  /** Whether the run waits for the next try of a step, instead of suspending. */
  get keepsSlot(): boolean {
    for (const [call, phase] of this.#phases) {
      if (phase !== 'backoff' || this.#isShort(call)) return true;
    }
    return false;
  }

  /** Whether to wait in the slot. `isHeld` is the managers' note that a limit holds the step. */
  #isShort(call: Call): boolean {
    const stored = this.#replay.calls.get(call.key);
    const totalMs = stored?.totalDelay ?? Number.POSITIVE_INFINITY;
    return totalMs <= MAX_WAIT_IN_SLOT_MS && !stored?.isHeld && !stored?.isPostponed;
  }

  /** Adds the sum of the step's backoffs to the entry of a failed try. */
  addTotal(call: Call, entry: Omit<NewEntry, 'name'>): Omit<NewEntry, 'name'> {
    if (entry.kind !== 'backoff') return entry;

    const { tries = 0, totalDelay = 0 } = this.#replay.calls.get(call.key) ?? {};
    // A PostponeError uses no try, so it leaves the count of tries unchanged.
    const isPostponed = entry.tries === tries;
    const delay = isPostponed ? 0 : (entry.delay ?? 0);

    return { ...entry, totalDelay: Math.min(totalDelay + delay, MAX_WAIT_MS) };
  }

  /** The history shows this step in a backoff. */
  add(call: Call): void {
    this.#phases.set(call, 'backoff');
    // Other steps may be queued behind this one, in a limiter of the handler's (limiter-waits.ts).
    markDelayed(call.answer);
  }

  /** The step gets no further try. */
  delete(call: Call): void {
    this.#phases.delete(call);
  }

  /** Whether a step that is due may run now. If not, `onAdmitted` follows. */
  admit(call: Call): boolean {
    const { assignment, port } = this.#host;
    if (this.#phases.get(call) === 'backoff' && assignment.rateLimits) {
      this.#phases.set(call, 'checking');
      const proceed = (): void => {
        if (this.#phases.has(call)) this.#phases.set(call, 'admitted');
        this.#onAdmitted();
      };
      port.admitRetry().then(proceed, proceed);
    }
    return this.#phases.get(call) !== 'checking';
  }

  /**
   * Called when the body of a step begins. Returns whether the timeout was restarted for this try.
   */
  onTry(call: Call): boolean {
    if (!this.#phases.delete(call)) return false;
    // A step can be postponed for ever. If each of those tries restarted the timeout, a parallel
    // step that hangs would never time out.
    if (this.#replay.calls.get(call.key)?.isPostponed) return false;
    this.#host.restartTimeout();
    return true;
  }

  /** Called when the run, having seen `length` entries, only waits for a backoff. */
  rest(length: number): void {
    this.#isResting = true;
    this.#host.pauseTimeout(length);
    this.#host.onIdleChanged(true);
  }

  /**
   * Called when the run has work again. A run that was resting gets its whole timeout anew, as it
   * would after a suspension.
   */
  wake(): void {
    if (!this.#isResting) return;
    this.#isResting = false;
    this.#host.restartTimeout();
    this.#host.onIdleChanged(false);
  }
}
