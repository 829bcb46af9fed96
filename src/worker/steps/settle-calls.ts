/**
 * Turns the entries of a task's history into answers for its handler. To *answer* a call such as
 * `step` or `sleep` means to settle the promise that the call has returned.
 *
 * Suppose that a handler calls the steps A and B in parallel, and that the history has the result
 * of B at index 1 and that of A at index 2. `follow` queues both answers. The run (steps.ts) then
 * calls `deliverNext` whenever the handler has reacted, so the handler gets B and then A, in
 * every run. A cancel is an entry too, and is delivered when its index comes up.
 */
import type { HistoryEntry } from '../../model/steps/history.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { codedError, StoppedError } from '../executors/errors.ts';
import { hasExactValues } from '../executors/value-rule.ts';
import { type Call, type StepsHost, toWaitError } from './calls.ts';
import { AddedSteps } from './cancel-after-deploy.ts';
import type { SharedRun } from './phase.ts';
import type { RenamedSteps } from './renamed-steps.ts';
import type { Replay } from './replay.ts';
import { Turns } from './replay-order.ts';
import type { RunResults } from './run-results.ts';
import type { Bodies } from './step-bodies.ts';
import type { UnansweredSteps } from './unsettled-calls.ts';
import { restoreParts } from './values/restored-values.ts';
import { restoreError, restoreExactError, type StoredError } from './values/stored-errors.ts';

/** What the answers need of their run. */
interface Run extends SharedRun {
  readonly bodies: Bodies;
  readonly unanswered: UnansweredSteps;
  readonly calledNames: ReadonlySet<string>;
  readonly results: RunResults;
  readonly renames: RenamedSteps | null;
  /** Ends the handler with an error that it cannot catch. */
  fail(error: unknown): void;
  /** The handler has read a part of a step's value that could not be stored (values/). */
  onLostPartRead(step: string, error: Error): void;
  /** The handler has asked for a class or a field that the copy of an error lacks. */
  onLostErrorPartUsed(error: Error): void;
}

export class Answers {
  /** How many failures of steps the handler has got. */
  failureCount = 0;
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #run: Run;
  readonly #addedSteps: AddedSteps;
  readonly #turns = new Turns();
  /** How far in the history earlier runs are known to have come. */
  readonly #replayedThrough: number;
  readonly #storedErrors = new Set<unknown>();
  #seen = 0;
  #beginsAt = 0;
  /** The index of the cancel, for as long as that is the last thing that the handler has got. */
  #freshCancelIndex: number | null = null;

  constructor(host: StepsHost, replay: Replay, run: Run) {
    this.#host = host;
    this.#replay = replay;
    this.#run = run;
    this.#addedSteps = new AddedSteps(replay, run.open, run.calledNames);
    this.#replayedThrough = replay.seen;
  }

  /** The handler's position in its history. It has not been given any entry from this index on. */
  get seen(): number {
    return this.#seen;
  }

  /**
   * The value of `seen` after the last answer other than a step's result. Steps that follow each
   * other therefore have the same `beginsAt`, and share one `begin` entry (step-bodies.ts).
   */
  get beginsAt(): number {
    return this.#beginsAt;
  }

  /** Whether an earlier run has already come as far as the handler is now. */
  get isReplaying(): boolean {
    return this.#seen <= this.#replayedThrough;
  }

  /** Whether an answer is waiting for its turn, or is still being fetched. */
  get hasQueued(): boolean {
    return !this.#turns.isEmpty;
  }

  /**
   * Whether the handler has got this error from its history, so that a replay would get it again.
   */
  isStoredError(error: unknown): boolean {
    return this.#storedErrors.has(error);
  }

  restoreFailure(payload: SerializedValue): unknown {
    return this.#restoreError(this.#host.decode(payload) as StoredError);
  }

  #restoreError(stored: StoredError): unknown {
    const { assignment, errorClasses } = this.#host;
    if (!hasExactValues(assignment)) return restoreError(stored, errorClasses);

    const fail = (message: string): void =>
      this.#run.onLostErrorPartUsed(codedError('invalidStep', message));
    return restoreExactError(stored, errorClasses, {
      onClassTested: (className) =>
        fail(
          `the handler tests a step's error with instanceof ${className}, but the stored copy of that error lacks the class: add ${className} to the handler's errors, as in { errors: [${className}], run }`,
        ),
      onFieldRead: (path, className) =>
        fail(
          `the handler reads error.${path} of a step's error, but the stored copy of that error has lost this ${className}: catch the error inside the step, and put what you need into a field as plain data`,
        ),
    });
  }

  /** Acts on what the history says about an open call: answer it, let it wait, or run its body. */
  follow(call: Call): void {
    const { phase, bodies } = this.#run;
    const stored = this.#replay.calls.get(call.key);
    const outcome = stored?.outcome;

    if (outcome) {
      const turn = phase.isCancelled ? outcome.index : this.#addedSteps.assignTurn(call, outcome);
      this.#turns.add(turn, () => this.#deliver(call, outcome.entry, outcome.index));
    } else if (stored?.isInBackoff) {
      bodies.backoffs.add(call);
    } else if (call.kind === 'step') {
      bodies.due.add(call);
    }
  }

  /** Queues an answer that comes from `work` instead of the history. Other answers wait for it. */
  queueWork<Value>(
    work: Promise<Value>,
    resolve: (value: Value) => void,
    reject: Call['reject'],
  ): void {
    const supply = this.#turns.reserve();
    void work
      .then(
        (value) => supply(() => resolve(value)),
        (error) => supply(() => reject(error)),
      )
      .then(this.#run.schedule);
  }

  /**
   * Whether the history has an earlier answer, for a call that this run has not made yet.
   * Delivering the next answer now would change the order of the answers.
   */
  wouldSkipOutcome(): boolean {
    const cancelIndex = this.#undeliveredCancelIndex ?? Number.POSITIVE_INFINITY;
    const next = Math.min(this.#turns.nextIndex, cancelIndex);
    return Number.isFinite(next) && this.#replay.hasOutcomeBetween(this.#seen, next);
  }

  /**
   * Returns true if a cancel is the next answer, but must wait for steps (cancel-after-deploy.ts).
   */
  delayCancel(): boolean {
    const { phase } = this.#run;
    if (phase.isCancelled || !phase.isRunning || this.#replay.isUndoRun) return false;
    return this.#addedSteps.delayCancel(this.#turns) || this.#hasMismatchBeforeCancel();
  }

  /** A `catch` that got the cancel from a renamed step would not know of the finished work. */
  #hasMismatchBeforeCancel(): boolean {
    const { cancelIndex } = this.#replay;
    if (cancelIndex === null || this.#turns.hasAnswerBefore(cancelIndex)) return false;
    const mismatch = this.#run.renames?.findMismatch();
    return mismatch !== undefined && mismatch.finished.outcome.index < cancelIndex;
  }

  /** Gives the handler its next answer. Returns false if no answer is ready. */
  deliverNext(): boolean {
    const cancelIndex = this.#undeliveredCancelIndex;
    if (cancelIndex !== null && this.#isCancelDue(cancelIndex)) {
      this.deliverCancel(cancelIndex);
      return true;
    }

    const wasAnswered = this.#turns.deliverNext();
    if (wasAnswered) this.#freshCancelIndex = null;
    return wasAnswered;
  }

  /**
   * The handler calls a new step after a cancel. If no call has had an answer since that cancel, the
   * step is no reaction to it, and may only have been held up by a limiter.
   */
  onStepAfterCancel(call: Call): void {
    const index = this.#freshCancelIndex;
    if (index === this.#replay.partialCancelIndex && !this.#replay.isUndoRun)
      this.#run.bodies.countAsOpenAtCancel(call, index);
  }

  get #undeliveredCancelIndex(): number | null {
    return this.#run.phase.isCancelled ? null : this.#replay.cancelIndex;
  }

  #isCancelDue(index: number): boolean {
    if (this.#turns.hasAnswerBefore(index)) return false;
    // A replay must first repeat the calls that the handler made before the cancel.
    return this.#run.open.size > 0 || !this.isReplaying;
  }

  /**
   * Tells the handler of the cancel at `index`. The managers end the open waits. A step that may
   * already have begun still runs, so that the handler learns its outcome.
   */
  deliverCancel(index: number): void {
    const { phase, bodies } = this.#run;
    phase.cancel = new StoppedError('cancelled', 'cancelled');
    const beginsAtBefore = this.#beginsAt;
    this.#seen = Math.max(this.#seen, index + 1);
    this.#beginsAt = this.#seen;
    this.#run.renames?.skipTo(index);
    this.#freshCancelIndex = index;

    for (const call of bodies.onCancel(index, beginsAtBefore)) this.rejectAsCancelled(call);
    // An `undo` may use the handler's signal, so a cancel that is only replayed must not abort it.
    if (!this.#replay.isUndoRun) this.#host.onCancel(phase.cancel);
  }

  /** Queues the cancel error as the answer to a call. */
  rejectAsCancelled(call: Call): void {
    const { phase, bodies, open, unanswered } = this.#run;
    const wasDue = bodies.due.delete(call);
    if (wasDue) open.delete(call.key);
    this.#run.renames?.onClosed(call);
    bodies.backoffs.delete(call);

    // If the run ends before this answer has had its turn, a step must still reject.
    if (call.kind === 'step') unanswered.calls.add(call);
    const supply = this.#turns.reserve();
    supply(() => {
      unanswered.calls.delete(call);
      call.reject(phase.cancel);
    });
  }

  /** Settles a call with its outcome, which is the entry at `index`. */
  #deliver(call: Call, { kind, payload, code, error }: HistoryEntry, index: number): void {
    const { phase, bodies, open, results, fail } = this.#run;
    open.delete(call.key);
    bodies.backoffs.delete(call);
    // A step that delays a cancel is stored after it, but must not take the handler past it.
    if (!call.delaysCancel) this.#seen = Math.max(this.#seen, index + 1);
    if (kind !== 'step') this.#beginsAt = this.#seen;
    this.#run.renames?.onAnswer(call, index);

    const hasStepFailed = kind === 'failure';
    const hasWaitFailed = code !== undefined;
    if (hasStepFailed) this.failureCount += 1;
    if (code === 'cancelled' && phase.isCancelled) {
      call.reject(phase.cancel);
    } else if (hasStepFailed || hasWaitFailed) {
      const thrown = hasStepFailed
        ? this.restoreFailure(payload ?? 'null')
        : toWaitError(call, error);
      this.#storedErrors.add(thrown);
      call.reject(thrown);
    } else if (call.kind === 'sleep' || call.omitsResults) {
      call.resolve(undefined);
    } else if (call.kind === 'children') {
      // `runChildren` with an empty list starts nothing, and stores only a note as its outcome.
      const isEmptyList = kind === 'note';
      if (isEmptyList) call.resolve([]);
      else this.queueWork(results.collectValues(call.name), call.resolve, fail);
    } else {
      call.resolve(this.restoreValue(call, payload));
    }
  }

  /** A step without a payload has returned `undefined`. */
  restoreValue(call: Call, payload: SerializedValue | undefined): unknown {
    if (payload === undefined) return call.kind === 'step' ? undefined : null;

    const value = this.#host.decode(payload);
    const parts = this.#replay.calls.get(call.key)?.parts;
    if (parts === undefined) return value;
    return restoreParts(value, parts, {
      restoreError: (stored) => this.#restoreError(stored),
      onLostPartRead: this.#run.onLostPartRead,
      onClassTested: (className) => {
        const message = `the value of step '${call.name}' is tested with instanceof ${className}, but a stored value keeps only its data: test one of its fields instead, or make the test inside the step`;
        this.#run.onLostErrorPartUsed(codedError('invalidStep', message));
      },
    });
  }
}
