/**
 * Runs the bodies of one run's steps, and appends their outcomes to the history. A *body* is the
 * function that the handler has passed to `step`, and a *try* is one call of that function.
 *
 * A step is *due* if the history has no outcome for it, and it is not in a backoff. It then goes
 * through these stages. The run (steps.ts) calls `start` again after each of them:
 *
 * 1. Once no irreversible step is in the way (solo-steps.ts), a `begin` entry is stored, unless an
 *    earlier one covers the step. It tells later runs that the step may have done work, so that a
 *    cancel must not simply skip the step. A step with an `undo` also stores an entry of its own
 *    (undos.ts).
 * 2. A retry waits for the worker's check of the rate limits (backoffs.ts).
 * 3. A step with `maxAttempts: 1` stores the note `started`, so that no later run repeats the step.
 * 4. The body runs, and its value, its failure or a backoff is appended.
 *
 * A *note* is an entry that records a fact for later runs. A step's `beginsAt` is the position in
 * the history that a `begin` entry must name to cover the step. Consecutive steps share it.
 */

import { MAX_STEP_TRIES_ON_PROBATION } from '../../model/services/probation.ts';
import { isPostponement } from '../executors/errors.ts';
import { formatStopReason } from '../executors/executor.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { Backoffs } from './backoffs.ts';
import {
  type Call,
  type Scope,
  type StepsHost,
  scopes,
  toEngineError,
  toEntry,
  toInterruption,
  toStepKey,
} from './calls.ts';
import { CancelWatch } from './cancel-watch.ts';
import type { NewEntry } from './history.ts';
import type { SharedRun } from './phase.ts';
import { HAS_PARTS, IS_PARALLEL, type Replay, toKey } from './replay.ts';
import { checkStored, encodeStepValue } from './requests.ts';
import { describeFailedTry } from './retries.ts';
import type { StreamWriter } from './stream-writer.ts';
import type { TryStream } from './try-stream.ts';

/** What the bodies need of their run. */
interface Run extends SharedRun {
  readonly stream: StreamWriter;
  /** Returns false while the step's `undoable` or `irreversible` entry has yet to be stored (undos.ts). */
  declareUndo(call: Call): boolean;
  /** Whether the step must wait for its turn, or will never get one (solo-steps.ts). */
  isHeld(call: Call): boolean;
  isDropped(call: Call): boolean;
  onTry(call: Call): void;
  onIrreversibleDone(call: Call): void;
  /** Whether the handler has failed for good, and the task will be undone. */
  isUndoingDue(): boolean;
  /** A body has ended, or a retry may begin. */
  onChange(): void;
}

type Step = NonNullable<Call['step']>;

export class Bodies {
  /** The steps whose body is due. */
  readonly due = new Set<Call>();
  readonly running = new Set<Call>();
  /**
   * Whether every body that has begun also has an outcome. This is `unknown` until a body has begun
   * in this run, because a body of an earlier attempt may lack its outcome.
   */
  outcomes: 'unknown' | 'complete' | 'incomplete' = 'unknown';
  readonly backoffs: Backoffs;
  cancelWatch = new CancelWatch();
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #mask: SecretMask;
  readonly #run: Run;
  /** The at-most-once steps whose start this run has noted, and whose body has not begun. */
  readonly #starting = new Set<Call>();
  /**
   * The `beginsAt` of the last `begin` entry that this run has appended, or -1 before the first.
   */
  #requestedBegin = -1;
  /** Whether a step has used a part of the current timeout, and has finished. */
  #hasFinishedStep = false;
  #isWorkerClosing = false;

  constructor(host: StepsHost, replay: Replay, mask: SecretMask, run: Run) {
    this.#host = host;
    this.#replay = replay;
    this.#mask = mask;
    this.#run = run;
    this.backoffs = new Backoffs(host, replay, run.onChange);
    this.#watchClosing();
  }

  /** Forgets what was only true of the previous attempt. No body runs or is due at this time. */
  reopen(): void {
    this.outcomes = 'unknown';
    this.#hasFinishedStep = false;
    this.cancelWatch = new CancelWatch();
    this.#watchClosing();
  }

  #watchClosing(): void {
    this.#host.port.watchClosing(() => {
      this.#isWorkerClosing = true;
    });
  }

  get isRunning(): boolean {
    return this.running.size > 0;
  }

  /** Whether the run was stopped or aborted. */
  get #isEnding(): boolean {
    return this.#run.phase.stop !== null || this.#run.phase.isAborted;
  }

  /** Whether no body runs, and a step waits to be retried in this run. */
  get isInBackoff(): boolean {
    return !this.isRunning && this.backoffs.keepsSlot;
  }

  /** Whether a step is due whose retry is left to another worker. */
  get leavesRetry(): boolean {
    return this.#mayLeaveRetries && [...this.due].some((call) => this.#isLeftToOthers(call));
  }

  get #mayLeaveRetries(): boolean {
    return this.#isWorkerClosing || this.#host.assignment.onProbation === true;
  }

  /**
   * What a step needs may be shutting down together with its worker, such as a proxy in the same
   * pod. The last retry would then fail the step for good, although another worker could finish it.
   * The same is true during a probation, because this worker's version may be the broken version.
   */
  #isLeftToOthers(call: Call): boolean {
    if (!this.#mayLeaveRetries || this.#replay.timedOutSteps.has(call.name)) return false;
    const { attempt, policy } = this.#getTry(call);
    if (this.#host.assignment.onProbation && attempt > MAX_STEP_TRIES_ON_PROBATION) return true;
    return attempt > 1 && attempt >= policy.maxAttempts;
  }

  /**
   * Whether a step that has had a try gets no further try. Suppose that one step of a `Promise.all`
   * has failed for good. The refund must not wait for hours until the other steps have run out of
   * tries, because their work would be undone anyway.
   */
  isGivenUp(call: Call): boolean {
    if (this.#run.isDropped(call)) return true;
    return call.isCancellable && this.#run.isUndoingDue() && this.#replay.calls.has(call.key);
  }

  #hasBegun({ name, step, isCancellable }: Call): boolean {
    if (isCancellable && this.#replay.hadBegunAtCancel(name)) return true;
    return this.#replay.hasBegun(step?.beginsAt ?? 0, isCancellable);
  }

  /**
   * Whether a timeout would now fall within the steps, and so would not use an attempt of the task.
   * `isWriting` means that entries are being stored.
   */
  isWithinSteps(isWriting: boolean): boolean {
    if (this.isRunning || this.isInBackoff) return true;

    const hasOpenStep = [...this.#run.open.values()].some(({ step }) => step !== null);
    const isBetweenSteps = this.#hasFinishedStep && (isWriting || hasOpenStep);
    return isBetweenSteps;
  }

  /** The names of the steps that lose a try if the run times out now. */
  listTimedOut(): string[] {
    // If earlier steps have used a part of the timeout, a running step is not to blame and keeps
    // its try. But a step with a single try must never be repeated.
    return [...this.running]
      .filter(({ step }) => !this.#hasFinishedStep || step?.policy.maxAttempts === 1)
      .map(({ name }) => name);
  }

  /**
   * Returns the due steps that the cancel at `index` rejects. `beginsAt` is that of a step which the
   * handler would have called just before the cancel.
   *
   * The first run that gets the cancel notes which steps stay open. Suppose that another step is
   * waiting for a lock at that moment, and so has not been called. In a replay, that step may be
   * called before the cancel. It must be rejected, or it would run after the work was undone.
   */
  onCancel(index: number, beginsAt: number): Call[] {
    const noted = this.#replay.openAtCancel.get(index);
    const rejected = [...this.due].filter((call) => {
      const wasCalledAfterCancel = noted !== undefined && !noted.has(call.name);
      const mayHaveBegun = this.#hasBegun(call) && this.#hadTurnBefore(call, index);
      return call.isCancellable && (wasCalledAfterCancel || !mayHaveBegun);
    });

    if (noted === undefined) {
      const kept = new Set(this.#run.open.values());
      for (const call of rejected) kept.delete(call);
      const steps = [...kept].flatMap(({ step, name }) => (step ? name : []));
      const isPartial = this.#mayBeOnWayToLostStep(beginsAt);
      if (isPartial) this.#replay.partialCancelIndex = index;
      this.#run.writer.note({
        type: 'openAtCancel',
        index,
        steps,
        ...(isPartial && { isPartial }),
      });
    }
    return rejected;
  }

  /** Whether a busy limiter may be keeping the handler from a step that a lost run has begun. */
  #mayBeOnWayToLostStep(beginsAt: number): boolean {
    const mayLackOutcome = this.outcomes === 'unknown' && this.#replay.hasBegun(beginsAt, true);
    return mayLackOutcome && this.#run.open.size === 0 && !this.#replay.isUndoRun;
  }

  /** The handler has reached such a step, which must run as if the limiter had been free. */
  countAsOpenAtCancel(call: Call, index: number): void {
    if (!this.#hadTurnBefore(call, index) || this.#replay.hadBegunAtCancel(call.name)) return;
    const steps = this.#replay.addOpenAtCancel(index, [call.name]);
    this.#run.writer.note({ type: 'openAtCancel', index, steps });
  }

  /** Another step's `begin` entry also covers a held step, so only its own entry shows its turn. */
  #hadTurnBefore({ name, runsAlone, undo, seen }: Call, index: number): boolean {
    const { irreversibleStarts, undoable, calls } = this.#replay;
    if (runsAlone) return (irreversibleStarts.get(name) ?? index) < index;

    const wasOpen = (solo: string) => (calls.get(toKey(solo))?.outcome?.index ?? seen) >= seen;
    const wasHeld = undo !== undefined && irreversibleStarts.keys().some(wasOpen);
    return !wasHeld || this.#replay.isKept(name) || (undoable.get(name)?.index ?? index) < index;
  }

  /** For the end of a run: notes which at-most-once steps have not started after all. */
  withdrawStarts(): void {
    for (const { name } of this.#starting) this.#run.writer.note({ type: 'notStarted' }, name);
    this.#starting.clear();
  }

  /**
   * Starts the bodies that are due. A body must wait until its `begin` entry is stored. It also
   * waits for all notes, because they record what may have led the handler to call the step.
   */
  start(isCancelDelayed: boolean): void {
    for (const call of this.due) {
      if (this.#isEnding) return;
      const waitsForCancel = isCancelDelayed && call.isCancellable;
      if (this.isGivenUp(call)) {
        this.backoffs.delete(call);
        continue;
      }
      if (waitsForCancel || this.#run.isHeld(call) || this.#isLeftToOthers(call)) continue;

      const step = call.step as Step;
      const isUndoStored = this.#run.declareUndo(call);
      if (!this.#hasBegun(call)) this.#requestBegin(call, step);
      else if (isUndoStored && this.backoffs.admit(call)) this.#startTry(call, step);
    }
  }

  #requestBegin(call: Call, { beginsAt }: Step): void {
    if (this.#requestedBegin >= beginsAt) return;
    this.#requestedBegin = beginsAt;
    this.#run.writer.append(call, { kind: 'begin', seen: beginsAt });
  }

  #startTry(call: Call, step: Step): void {
    const needsStartNote = step.policy.isAtMostOnce && !this.#starting.has(call);
    const wasInterrupted = needsStartNote && this.#replay.startedSteps.has(call.name);

    if (wasInterrupted) {
      this.#failEarlierTry(call, toInterruption(call));
    } else if (this.#replay.timedOutSteps.has(call.name)) {
      this.#failEarlierTry(call, this.#toTimeout(call));
    } else if (needsStartNote) {
      this.#starting.add(call);
      this.#run.writer.note({ type: 'started' }, call.name);
    } else if (!this.#run.writer.hasUnstoredNotes) {
      this.due.delete(call);
      this.#starting.delete(call);
      void step.context.runInAsyncScope(() => this.#host.runBody(() => this.#runBody(call, step)));
    }
  }

  /** A try of an earlier run has ended without an outcome, and must first be counted as failed. */
  #failEarlierTry(call: Call, error: Error): void {
    this.due.delete(call);
    this.#run.writer.append(call, this.#describeFailedTry(call, error));
  }

  #toTimeout({ name }: Call): Error {
    const message = `step '${name}' ${formatStopReason('timeout', this.#host.assignment.timeout)}`;
    return Object.assign(new Error(message), { name: 'TimeoutError', code: 'timedOut' });
  }

  #getTry({ name, key, step, isCancellable }: Call) {
    const { assignment } = this.#host;
    return {
      policy: (step as Step).policy,
      idempotencyKey: toStepKey(assignment, name),
      attempt: (this.#replay.calls.get(key)?.tries ?? 0) + 1,
      isCancelled: isCancellable && this.#run.phase.isCancelled,
    };
  }

  async #runBody(call: Call, { body, policy, isIrreversible }: Step): Promise<void> {
    const host = this.#host;
    const { cancelWatch } = this;
    const { idempotencyKey, attempt } = this.#getTry(call);
    const scope: Scope = { owner: host, step: call.name, isRefused: false };
    const startedAt = host.clock.nowMs();
    const getElapsedMs = (): number => Math.round(host.clock.nowMs() - startedAt);

    const hasNewTimeout = this.backoffs.onTry(call);
    if (hasNewTimeout) this.#hasFinishedStep = false;
    this.running.add(call);
    this.#run.onTry(call);
    cancelWatch.onBodyStart(scope);
    if (this.outcomes === 'unknown') this.outcomes = 'complete';

    const stream = this.#beginStream(call, scope);
    try {
      const value = await scopes.run(scope, body, {
        idempotencyKey,
        attempt,
        emit: stream.emit,
        get signal() {
          const isCancellable = call.isCancellable && !isIrreversible;
          if (isCancellable) cancelWatch.onSignalTaken(scope);
          return host.getSignal(isCancellable);
        },
      });
      stream.end();
      if (!this.#run.phase.isCutShort) stream.checkRepeated();

      // A body that made a forbidden call, or saw the stop, may have returned half of its work.
      if (scope.isRefused || host.hasNoticedStop()) {
        this.outcomes = 'incomplete';
      } else {
        if (isIrreversible) this.#run.onIrreversibleDone(call);
        this.#storeValue(call, value, attempt, getElapsedMs(), scope);
      }
    } catch (error) {
      stream.end();
      if (this.#isEnding) {
        this.outcomes = 'incomplete';
      } else if (isPostponement(error) && this.#canPostponeTask(policy)) {
        this.#run.abort(error);
      } else {
        const entry = this.#describeFailedTry(call, error);
        if (entry.kind === 'failure') this.#hasFinishedStep = true;
        this.#run.writer.append(call, { ...entry, elapsedMs: getElapsedMs() });
      }
    } finally {
      // Callbacks that outlive the body keep its scope, but no longer count as inside the step.
      scope.owner = null;
      cancelWatch.onBodyEnd(scope);
      this.running.delete(call);
      this.#run.onChange();
    }
  }

  #beginStream(call: Call, scope: Scope): TryStream {
    scope.stream = this.#run.stream.beginTry(call.name, {
      beforeFirstChunk: () => this.#resetFailedSteps(call),
      onRefused: (error) => {
        scope.isRefused = true;
        this.#run.abort(error);
      },
    });
    return scope.stream;
  }

  /**
   * In `step('main').catch(() => step('spare'))`, the text of `spare` must replace the half text of
   * `main`. A step that was called before the failure only runs in parallel, and replaces nothing.
   */
  #resetFailedSteps({ seen }: Call): void {
    const names = this.#replay.listFailuresToReset(seen);
    if (names.length === 0) return;

    for (const name of names) this.#run.stream.reset(name);
    // Without the note, every later run of a long chat would reset all its failed steps again.
    this.#run.writer.note({ type: 'failuresReset', before: seen });
  }

  /**
   * Postponing the whole task instead of the step means that polling adds nothing to the history.
   */
  #canPostponeTask({ isAtMostOnce }: Step['policy']): boolean {
    const isOnlyOpenCall = this.#run.open.size === 1;
    const hasCancel = this.#replay.cancelIndex !== null;
    return isOnlyOpenCall && !isAtMostOnce && !hasCancel && !this.#run.isUndoingDue();
  }

  #describeFailedTry(call: Call, error: unknown): Omit<NewEntry, 'name'> {
    const entry = describeFailedTry(this.#getTry(call), error, this.#mask);
    if (entry.kind === 'failure') return { ...entry, ...toFingerprint(call, false) };
    return this.backoffs.addTotal(call, entry);
  }

  #storeValue(call: Call, value: unknown, tries: number, elapsedMs: number, scope: Scope): void {
    try {
      const { payload, parts } = encodeStepValue(
        call.name,
        value,
        this.#mask,
        this.#host.assignment,
      );
      if (parts.length > 0) {
        const note = toEntry({ type: 'parts', parts });
        checkStored(call.name, note.payload, this.#mask);
        this.#run.writer.append(call, note);
      }

      this.#run.writer.append(call, {
        kind: 'step',
        tries,
        ...(elapsedMs > 0 && { elapsedMs }),
        ...toFingerprint(call, parts.length > 0),
        ...(scope.wasAborted && { wasAborted: true }),
        ...(payload !== undefined && { payload }),
      });
      this.#hasFinishedStep = true;
    } catch (error) {
      this.#run.abort(toEngineError(call.name, error));
    }
  }
}

function toFingerprint({ isParallel }: Call, hasParts: boolean): { fingerprint: string } | null {
  if (!isParallel) return hasParts ? { fingerprint: HAS_PARTS } : null;
  return { fingerprint: hasParts ? `${HAS_PARTS} ${IS_PARALLEL}` : IS_PARALLEL };
}
