/*
 * Moves one run of a handler forward. steps.ts describes the run and its phases. Whenever something
 * has changed, such as a new call or a stored entry, the run schedules an *advance*, which does the
 * first of these things that is possible:
 *
 * 1. It gives the handler its next answer, and schedules another advance.
 * 2. It starts the bodies of the steps that are due. If the task is being undone, the only such
 *    step is the next `undo` (undos.ts).
 * 3. It ends the run, if no body is running and no write is under way.
 *
 * A run that has ended in a suspension can be reopened by the task's next attempt (kept-runs.ts).
 */
import type { HistoryEntry } from '../../model/steps/history.ts';
import { codedError } from '../executors/errors.ts';
import { type StopReason, safeString } from '../executors/executor.ts';
import {
  createMoveError,
  describeEnd,
  NO_SCOPE,
  type RunEnd,
  type StepsHost,
  scopes,
} from './calls.ts';
import type { Checkpoints } from './checkpoints.ts';
import type { HistorySync } from './history.ts';
import type { Linger } from './outside-awaits.ts';
import type { SharedRun } from './phase.ts';
import { type Mismatch, type RenamedSteps, toMismatchError } from './renamed-steps.ts';
import type { Replay } from './replay.ts';
import type { Pacer } from './replay-pace.ts';
import { findRunEnd } from './run-end.ts';
import type { Answers } from './settle-calls.ts';
import type { Solos } from './solo-steps.ts';
import type { Bodies } from './step-bodies.ts';
import type { Undos } from './undos.ts';
import type { UnansweredSteps } from './unsettled-calls.ts';

const NOT_LOGGED = -1;

/** What the loop needs of its run. */
interface Run extends SharedRun {
  readonly replay: Replay;
  readonly sync: HistorySync;
  readonly answers: Answers;
  readonly bodies: Bodies;
  readonly linger: Linger;
  readonly checkpoints: Checkpoints;
  readonly unanswered: UnansweredSteps;
  readonly undos: Undos;
  readonly renames: RenamedSteps | null;
  readonly solos: Solos;
  stop(reason: StopReason): void;
}

export class RunLoop {
  /** How much of the history the handler had received when it last logged. */
  loggedAt = NOT_LOGGED;
  readonly #host: StepsHost;
  readonly #pacer: Pacer;
  readonly #run: Run;
  #isScheduled = false;
  /** Whether `#onMismatch` is giving the handler time. */
  #isAwaitingStep = false;
  /** `#writeLastNotes` runs again once the notes are stored, and must not write them twice. */
  #areEndNotesWritten = false;

  constructor(host: StepsHost, pacer: Pacer, run: Run) {
    this.#host = host;
    this.#pacer = pacer;
    this.#run = run;
  }

  get isScheduled(): boolean {
    return this.#isScheduled;
  }

  /** Schedules `#advance` for when the handler has reacted to all the answers that it has got. */
  schedule(): void {
    const { phase, bodies, answers } = this.#run;
    if (this.#isScheduled || phase.hasEnded) return;
    this.#isScheduled = true;
    bodies.backoffs.wake();
    if (this.#isAwaitingStep) this.#host.onIdleChanged(false);
    this.#isAwaitingStep = false;

    this.#pacer.schedule(() => {
      this.#isScheduled = false;
      try {
        scopes.run(NO_SCOPE, () => this.#advance());
      } catch (error) {
        // The managers never look inside payloads, so a signal's payload may be invalid.
        this.#run.abort(
          codedError('invalidPayload', `a stored value cannot be read: ${safeString(error)}`),
        );
      }
    }, answers.seen);
  }

  #advance(): void {
    const { phase, answers, linger, bodies, replay, undos, solos, sync } = this.#run;
    if (phase.hasEnded) return;
    if (phase.isAborted) {
      this.#endIfIdle();
      return;
    }

    // The handler may still be on its way to a call whose stored answer comes first.
    if (answers.wouldSkipOutcome()) {
      if (this.#tryLinger()) return;
      if (this.#pacer.giveBackTurn()) {
        this.schedule();
        return;
      }
    }

    const isCancelDelayed = answers.delayCancel();
    if (!isCancelDelayed) {
      const wasAnswered = answers.deliverNext();
      if (wasAnswered) {
        linger.onActivity();
        this.schedule();
        return;
      }

      const isAnswerBeingFetched = answers.hasQueued;
      if (isAnswerBeingFetched && phase.isRunning) return;
    }

    const mismatch = this.#run.renames?.findMismatch();
    if (mismatch !== undefined && phase.stop === null) {
      this.#onMismatch(mismatch);
      return;
    }

    if (replay.isUndoRun) undos.advance(sync.isBusy);
    else if (!isCancelDelayed) solos.advance();
    bodies.start(isCancelDelayed);
    this.#endIfIdle();
  }

  /**
   * The finished step may only be late, in a branch that awaits a lock or a query. So the handler gets
   * a moment to call it. That happens once, or a backlog of such tasks would keep all slots busy.
   */
  #onMismatch(mismatch: Mismatch): void {
    const { replay, linger, bodies, writer, abort } = this.#run;
    const { name } = mismatch.finished;

    if (!replay.missedSteps.has(name)) {
      this.#isAwaitingStep = linger.waitInDoubt(() => this.schedule());
      if (this.#isAwaitingStep) {
        if (!bodies.isRunning) this.#host.onIdleChanged(true);
        return;
      }
      writer.note({ type: 'missed' }, name);
    }
    abort(toMismatchError(mismatch));
  }

  #endIfIdle(): void {
    const { bodies, sync, phase, open, replay } = this.#run;
    if (bodies.isRunning || sync.isBusy) return;
    const calls = [...open.values()].filter((call) => !bodies.isGivenUp(call));
    const end = findRunEnd(phase, calls, sync.length, replay.nextInputIndex);
    if (end === null) return;

    if (end.type === 'suspended') {
      if (bodies.leavesRetry) {
        // Stop now, so that the task can continue on another worker before the drain has ended.
        if (this.#host.assignment.onProbation) this.#run.abort(createMoveError());
        else this.#run.stop('shutdown');
        return;
      }
      if (bodies.isInBackoff) {
        bodies.backoffs.rest(sync.length);
        return;
      }
      if (this.#run.solos.keepsSlot || this.#tryLinger()) return;
    }

    // If there are notes to write, the run comes back here when they are stored.
    this.#writeLastNotes(end);
    if (!sync.isBusy) this.#end(end);
  }

  /**
   * Writes notes into the task's history at the end of the run. The next run executes the handler
   * from its first line, and the notes tell it what the other entries do not show:
   *
   * - `logged`: the handler has logged up to this position, so those lines must not be printed
   *   again.
   * - `restart`: the handler has failed outside its steps, so it must read its checkpoints anew.
   * - `threwAfter`: the handler has thrown after these steps, so its next run may not call them.
   * - `idle`: every step that has begun has a stored outcome, so a cancel may skip all other steps.
   */
  #writeLastNotes(end: RunEnd): void {
    const { phase, replay, bodies, checkpoints, writer } = this.#run;
    const { stop } = phase;
    const hasHandlerEnded = end.type === 'threw' || end.type === 'returned';
    const wouldLogAgain = this.loggedAt > replay.seen;
    if (!hasHandlerEnded && wouldLogAgain) writer.note({ type: 'logged' });
    this.loggedAt = NOT_LOGGED;

    // An at-most-once step may have announced its start, although its body will not run now.
    bodies.withdrawStarts();
    if (end.type === 'suspended' || this.#areEndNotesWritten) return;
    this.#areEndNotesWritten = true;

    const isStopped = stop !== null;
    const threwOutsideSteps = !isStopped && end.type === 'threw' && !end.isFinal;
    const timedOutOutsideSteps = stop?.reason === 'timeout' && !stop.isTimeoutInStep;
    const hasFailed = threwOutsideSteps || (hasHandlerEnded && timedOutOutsideSteps);
    if (hasFailed && checkpoints.wasRead) writer.note({ type: 'restart' });
    if (threwOutsideSteps) this.#run.renames?.failedRuns.writeNotes(writer);

    const mayRunAgain = hasFailed || isStopped;
    if (mayRunAgain && bodies.outcomes === 'complete') writer.note({ type: 'idle' });
  }

  #end(end: RunEnd): void {
    const { open, phase, sync, linger, bodies, unanswered } = this.#run;
    const steps = [...open.values()].filter(({ kind }) => kind === 'step');
    // Open steps are rejected below, which makes the handler continue. That must not be mistaken
    // for a suspension that came too early, so only a run without open steps may resume its task.
    const mayResume = end.type === 'suspended' && phase.isRunning && steps.length === 0;

    phase.end(mayResume ? 'suspending' : 'ended');
    sync.close();
    linger.onRunEnd();
    this.#run.solos.onRunEnd();
    if (mayResume)
      this.#host.clock.soon(() => {
        if (phase.name === 'suspending') phase.end('suspended');
      });

    this.#host.onEnd(end);
    if (!this.#host.isWorkerClosing() && !bodies.leavesRetry)
      unanswered.reject(steps, describeEnd(end));
  }

  /** How many entries the run has, or null unless the run is suspended and may be reopened. */
  get suspendedLength(): number | null {
    const { phase, replay, sync } = this.#run;
    // A cancel has aborted the handler's signal, and a new attempt would not know of that.
    const isCancelled = replay.cancelIndex !== null;
    // A timer or a query outside the steps would begin anew in a replay.
    const awaitsOutsideSteps = replay.awaitedMs > 0;

    const isInDoubt = isCancelled || awaitsOutsideSteps;
    return phase.isSuspended && !isInDoubt ? sync.length : null;
  }

  /** Reverses `#end`, once the host stands for the next attempt. */
  reopen(ends: readonly HistoryEntry[]): void {
    const { phase, sync, linger, bodies, unanswered } = this.#run;
    phase.reopen();
    linger.onActivity();
    bodies.reopen();
    unanswered.reopen();
    sync.reopen(this.#host.port, ends);
    this.schedule();
  }

  /**
   * Returns true if the run now waits a while for the handler to go on by itself
   * (outside-awaits.ts).
   */
  #tryLinger(): boolean {
    const { phase, linger } = this.#run;
    const mayGoOn = phase.isRunning && phase.stop === null;
    return mayGoOn && linger.wait(() => this.schedule());
  }
}
