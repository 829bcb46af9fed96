/*
 * The `undo` functions of steps. Suppose that a handler charges a card in a step whose `undo`
 * refunds the money, and that the task later fails for good on another worker.
 *
 * A function cannot be stored. So before the step begins, the run only appends an `undoable` entry
 * with the step's name. When the managers have decided that the task has failed, they append an
 * `undoing` entry, and give the task another run (cluster/commands/steps/undo.ts). In that run:
 *
 * 1. The handler is replayed, only so that it passes its `undo` functions again. It gets its stored
 *    answers, but none of its steps or waits begins, and what it returns or throws is ignored.
 * 2. Each `undo` runs as a step of its own, one at a time, and the last comes first.
 * 3. The run appends `undone`, and ends. If an `undo` fails for good, the run fails instead.
 *
 * An irreversible step appends `irreversibleDone` when it has succeeded. The `undoable` entries before
 * that entry no longer count.
 *
 * Like any other run, this run can be suspended or lost. The next run skips the finished undos.
 */
import { AsyncResource } from 'node:async_hooks';
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import { EARLIER_UNDO_FAILED, isRepairable } from '../../model/steps/undo.ts';
import type { StartedChild, StepContext, UndoContext } from '../../protocol/handlers.ts';
import {
  codedError,
  errorToOutcome,
  isNonRetryable,
  NonRetryableError,
} from '../executors/errors.ts';
import { type Call, createAnswer, type HandlerEnd, type StepsHost, toStepKey } from './calls.ts';
import {
  findOpenUndo,
  getUndoRank,
  hasSucceeded,
  lacksOwnUndo,
  mayRunWithoutUndo,
  stopUndoing,
  toMissingUndoError,
} from './irreversible.ts';
import type { SharedRun } from './phase.ts';
import { ReachWait } from './reach-wait.ts';
import { IS_IRREVERSIBLE, IS_PARALLEL, type Replay, toKey } from './replay.ts';
import { toUndoName } from './requests.ts';
import { UNDO_POLICY } from './retries.ts';
import type { RunResults } from './run-results.ts';
import type { Answers } from './settle-calls.ts';
import type { Bodies } from './step-bodies.ts';
import { isSuspension, UnansweredSteps } from './unsettled-calls.ts';
import { listWrappedErrors } from './values/stored-errors.ts';

/** What the undos need of their run. */
interface Run extends SharedRun {
  readonly answers: Answers;
  readonly bodies: Bodies;
  readonly results: RunResults;
}

export class Undos {
  readonly #host: StepsHost;
  readonly #replay: Replay;
  readonly #run: Run;
  /** The steps for which this run has appended an `undoable` entry. */
  readonly #declared = new Set<string>();
  /** The `seen` of each call with an `undo`, by name. */
  readonly #calledAt = new Map<string, number>();
  /** The irreversible steps without an `undo` that have begun a try, and have not succeeded. */
  readonly #unguarded = new Set<Call>();
  /** The calls with an `undo` that the replay has reached, and their async contexts, by name. */
  readonly #reached = new Map<string, { call: Call; context: AsyncResource }>();
  /** The steps of the replay that have no stored outcome, and so will never get an answer. */
  readonly #leftSteps: UnansweredSteps;
  /** The step that runs the current `undo`, or null between two undos. */
  #current: Call | null = null;
  /** Whether the handler has ended, or has made a call that its history does not answer. */
  #hasReplayEnded = false;
  #handlerError: unknown;
  /** Gives the replay its time to reach the steps whose `undo` is due. */
  readonly #reachWait: ReachWait;
  /** The step for which this run has last appended an `irreversible` entry. */
  #announced: Call | null = null;
  #hasFailedForGood = false;
  /** If the task has something to undo: the keys of the stored calls that this run has yet to make. */
  readonly #unreachedKeys = new Set<string>();

  constructor(host: StepsHost, replay: Replay, run: Run) {
    this.#host = host;
    this.#replay = replay;
    this.#run = run;
    this.#leftSteps = new UnansweredSteps(host.clock);
    this.#reachWait = new ReachWait(host, run.schedule);

    for (const name of replay.undoable.keys()) this.#unreachedKeys.add(toKey(name));
    if (replay.undoable.size > 0)
      for (const key of replay.calls.keys()) this.#unreachedKeys.add(key);
  }

  /** Whether the handler has failed for good, and the managers will undo the task after this run. */
  get isDue(): boolean {
    return this.#hasFailedForGood && this.#replay.undoable.size > 0;
  }

  /**
   * Whether a return would now skip a cancel together with stored work, as a guard does that a deploy
   * has added. The task would succeed with a charge that has been neither completed nor undone.
   */
  get wouldSkipCancel(): boolean {
    const { cancelIndex, undoable } = this.#replay;
    return cancelIndex !== null && undoable.size > 0 && this.#unreachedKeys.size > 0;
  }

  /** The handler has thrown, in a run that does not undo its task. */
  onHandlerError(error: unknown, isFinal: boolean): void {
    if (!this.#run.phase.isRunning) return;
    const { result } = errorToOutcome(error, isFinal);
    this.#hasFailedForGood = result.nonRetryable && !isRepairable(result);
  }

  /** Appends the entries that must be stored before the step begins. Returns whether they are. */
  declareStep(call: Call): boolean {
    if (lacksOwnUndo(call, this.#host.assignment) && !this.#admitWithoutUndo(call)) return false;
    if (call.runsAlone) return this.#declareSolo(call);
    return this.#declareFirstIrreversible(call) && this.declare(call);
  }

  /** The entry `irreversible` tells later runs that the step has had its turn (solo-steps.ts). */
  #declareSolo(call: Call): boolean {
    const isStored = this.#replay.irreversibleStarts.has(call.name);
    if (!isStored && this.#announced !== call) this.#announce(call);
    return this.declare(call) && isStored;
  }

  /** The managers keep a task with this entry from workers that would not understand the step. */
  #declareFirstIrreversible(call: Call): boolean {
    if (!call.step?.isIrreversible || this.#replay.hasIrreversibleStep) return true;

    if (!this.#host.assignment.allowsIrreversible) this.#run.abort(toUpgradeError(call));
    else if (this.#announced === null) this.#announce(call);
    return false;
  }

  #announce(call: Call): void {
    this.#announced = call;
    this.#run.writer.append(call, { kind: 'irreversible' });
  }

  /** Returns false if the irreversible step is refused, which fails the task. */
  #admitWithoutUndo(call: Call): boolean {
    const openUndo = findOpenUndo(this.#replay, this.#run.open.values());
    if (openUndo === undefined) return true;

    // A step is not refused for an `undo` that was declared only while it waited for its turn.
    const cameFirst = call.runsAlone && call.seen < (this.#calledAt.get(openUndo) ?? 0);
    const mayRun = cameFirst || mayRunWithoutUndo(call, this.#replay);
    if (mayRun) this.#guard(call);
    else this.#run.abort(toMissingUndoError(call, openUndo));
    return mayRun;
  }

  #guard(call: Call): void {
    call.undo = stopUndoing;
    this.#reach(call);
  }

  /** Appends the call's `undoable` entry if that is needed. Returns whether the call may begin. */
  declare(call: Call): boolean {
    if (call.undo === undefined || this.#replay.undoable.has(call.name)) return true;
    if (this.#replay.isKept(call.name)) return true;
    if (this.#declared.has(call.name)) return false;

    const isFirst = this.#replay.undoable.size === 0;
    if (isFirst && this.#putsIrreversibleFirst && this.#replay.hasIrreversibleStep)
      this.#guardIrreversibleSteps();

    this.#appendUndoable(call);
    return false;
  }

  get #putsIrreversibleFirst(): boolean {
    return hasTaskRule(this.#host.assignment, 'irreversibleUndosFirst');
  }

  /** An irreversible step may have begun without an `undo`, because there was nothing to undo yet. */
  #guardIrreversibleSteps(): void {
    for (const call of this.#unguarded) {
      if (this.#replay.isKept(call.name)) continue;
      this.#guard(call);
      this.#appendUndoable(call);
    }
    this.#unguarded.clear();
  }

  /** A step begins a try, or an earlier run has tried the step without success. */
  onTry(call: Call): void {
    if (lacksOwnUndo(call, this.#host.assignment)) this.#unguarded.add(call);
  }

  /** The body of an irreversible step has succeeded. */
  onIrreversibleDone(call: Call): void {
    this.#unguarded.delete(call);
    this.#run.writer.append(call, { kind: 'irreversibleDone' });
  }

  #appendUndoable(call: Call): void {
    const { open, writer } = this.#run;
    const isParallel = open.size > (open.has(call.key) ? 1 : 0);
    const isIrreversible = call.step?.isIrreversible && this.#putsIrreversibleFirst;
    const fingerprint = isIrreversible ? IS_IRREVERSIBLE : isParallel && IS_PARALLEL;

    writer.append(call, { kind: 'undoable', ...(fingerprint && { fingerprint }) });
    this.#declared.add(call.name);
  }

  /** The handler has made a valid call. */
  onCall(call: Call): void {
    this.#unreachedKeys.delete(call.key);
    if (lacksOwnUndo(call, this.#host.assignment) && this.#replay.undoable.has(call.name))
      call.undo = stopUndoing;

    const stored = this.#replay.calls.get(call.key);
    if (stored !== undefined && !hasSucceeded(stored)) this.onTry(call);
    if (call.undo === undefined) return;
    this.#calledAt.set(call.name, call.seen);

    // A deploy may have added the `undo` to a step that has begun already.
    if (stored !== undefined) this.declare(call);
    if (call.runsAlone) this.#unreachedKeys.delete(toKey(toUndoName(call.name)));
    if (this.#replay.isUndoRun || call.runsAlone) this.#reach(call);
  }

  #reach(call: Call): void {
    this.#reached.set(call.name, { call, context: new AsyncResource('Undo') });
  }

  /** The name of an irreversible step before `next` that has failed, and has not been undone. */
  findFailedIrreversible(next: Call): string | null {
    const { undoable, calls } = this.#replay;
    return this.#findNext((name) => {
      const isOther = name !== next.name && undoable.get(name)?.isIrreversible === true;
      return isOther && !hasSucceeded(calls.get(toKey(name)));
    });
  }

  /** Runs the `undo` of that step. Returns the step that does so, or null if the task has failed. */
  undoBefore(name: string, next: Call): Call | null {
    const reached = this.#reached.get(name);
    if (reached === undefined) {
      this.#run.abort(this.toUnreachedError(name));
      return null;
    }

    const message = `step '${next.name}' was not begun, because the irreversible step '${name}' has failed, and so has its undo`;
    return this.#begin(reached.call, reached.context, (cause) =>
      Object.assign(codedError(EARLIER_UNDO_FAILED, message), { cause }),
    );
  }

  /** The replayed handler has ended, or has made an invalid call. */
  onReplayEnd(end: HandlerEnd): void {
    this.#hasReplayEnded = true;
    if (end.type === 'threw') this.#handlerError ??= end.error;
    this.#run.schedule();
  }

  /** Starts the next `undo`, or ends the run. Call this when the handler has all its answers. */
  advance(isWriting: boolean): void {
    const { phase, writer } = this.#run;
    this.#leaveOpenCalls();
    if (this.#current !== null || isWriting || !phase.isRunning) return;

    const name = this.#findNext(() => true);
    const runnable = this.#maySkipUnreached()
      ? this.#findNext((due) => !this.#isMissing(due))
      : name;
    const reached = runnable === null ? undefined : this.#reached.get(runnable);
    if (name === null) {
      this.#reachWait.stop();
      writer.append({ name: 'undone', isCancellable: false }, { kind: 'undone' });
      phase.finish({ type: 'stopped', reason: 'cancelled' });
    } else if (phase.stop !== null) {
      this.#reachWait.stop();
      phase.finish({ type: 'stopped', reason: phase.stop.reason });
    } else if (reached !== undefined) {
      this.#reachWait.stop();
      const message = `the undo of '${runnable}' has failed`;
      this.#begin(
        reached.call,
        reached.context,
        (cause) => new NonRetryableError(message, { cause }),
      );
    } else if (this.#reachWait.isOver) {
      this.#run.abort(this.toUnreachedError(name));
    } else if (this.#hasReplayEnded) {
      this.#reachWait.start();
    }
  }

  /**
   * Whether the undos that the code has may run before those that the replay has not reached. After a
   * rollback, the missing `undo` of an added step would otherwise block the refund.
   *
   * An ordinary error, such as an outage between two steps, does not show that an `undo` is missing.
   * A later retry can then still run all the undos in their order.
   */
  #maySkipUnreached(): boolean {
    const { attempt, maxAttempts } = this.#host.assignment;
    const mayGetFurther = attempt < maxAttempts || !isNonRetryable(this.#handlerError);
    if (!this.#hasReplayEnded || (this.#hasNewError && mayGetFurther)) return false;

    // If an `undo` is being retried out of turn, an earlier run has waited already.
    const { calls } = this.#replay;
    const retried = this.#findNext((name) => calls.has(toKey(toUndoName(name))));
    this.#reachWait.isOver ||= retried !== null && retried !== this.#findNext(() => true);
    return this.#reachWait.isOver;
  }

  /**
   * Whether the code no longer has this step. The replay may have ended in another branch while a
   * parallel step is still queued behind a limiter, so such a step never counts as missing. Neither
   * does an irreversible step, because only its `undo` knows whether the others may run.
   */
  #isMissing(name: string): boolean {
    const { isParallel, isIrreversible } = this.#replay.undoable.get(name) ?? {};
    return !this.#reached.has(name) && !isParallel && !isIrreversible;
  }

  /**
   * Gives up the handler's calls that have no stored outcome. Its steps reject, so that the locks
   * around them are released. An `undo`, or a step that has yet to be replayed, may need that lock.
   */
  #leaveOpenCalls(): void {
    const { open, bodies } = this.#run;
    const left = [...open.values()].filter((call) => call !== this.#current);
    if (left.length === 0) return;

    for (const call of left) {
      open.delete(call.key);
      bodies.due.delete(call);
      bodies.backoffs.delete(call);
    }
    this.#hasReplayEnded = true;
    const steps = left.filter(({ kind }) => kind === 'step');
    this.#leftSteps.reject(steps, 'the task is being undone');
  }

  /** The name of the last accepted step that has begun, and whose `undo` has not succeeded. */
  #findNext(accepts: (name: string) => boolean): string | null {
    const { undoable, calls } = this.#replay;
    let next: { name: string; index: number } | null = null;
    for (const [name, step] of undoable) {
      const index = getUndoRank(name, step, this.#replay);
      const isLater = next === null || index > next.index;
      const isDue = isLater && !hasSucceeded(calls.get(step.undoKey));
      if (isDue && accepts(name)) next = { name, index };
    }
    return next?.name ?? null;
  }

  #begin(undone: Call, context: AsyncResource, toError: (cause: unknown) => Error): Call {
    const { open, answers, phase, abort } = this.#run;
    const name = toUndoName(undone.name);
    const call: Call = {
      kind: 'step',
      name,
      key: toKey(name),
      isCancellable: false,
      seen: answers.seen,
      step: {
        body: (stepContext) => this.#runUndo(undone, stepContext),
        policy: UNDO_POLICY,
        context,
        beginsAt: answers.beginsAt,
      },
      ...createAnswer(),
    };

    call.answer.then(
      () => {
        this.#current = null;
      },
      (cause) => {
        // The step also rejects if the run is suspended during its backoff.
        if (phase.hasEnded) return;
        abort(toError(cause));
      },
    );
    this.#current = call;
    open.set(call.key, call);
    answers.follow(call);
    this.#run.schedule();
    return call;
  }

  /** What the `undo` returns is dropped, so that it need not be JSON. */
  async #runUndo(undone: Call, stepContext: StepContext): Promise<void> {
    const value =
      undone.kind === 'step' ? this.#readValue(undone) : await this.#readChildren(undone);
    // A spread would read `signal`, whose getter has effects.
    const context: UndoContext = Object.assign(stepContext, {
      stepIdempotencyKey: toStepKey(this.#host.assignment, undone.name),
    });
    await undone.undo?.(value as never, context);
  }

  #readValue(step: Call): unknown {
    const entry = this.#replay.calls.get(step.key)?.outcome?.entry;
    if (entry?.kind !== 'step') return undefined;
    // `undefined` tells the `undo` that the step has failed, so an empty value becomes null.
    return this.#run.answers.restoreValue(step, entry.payload) ?? null;
  }

  async #readChildren(call: Call): Promise<StartedChild[]> {
    const entryIndex = this.#replay.childrenIndexes.get(call.name);
    return entryIndex === undefined ? [] : this.#run.results.listStarted(call, entryIndex);
  }

  /**
   * An error that does not come from the history may not happen again, for example if middleware
   * could not connect to a database. So such an error uses the task's remaining attempts.
   */
  get #hasNewError(): boolean {
    const { answers, phase } = this.#run;
    const isReplayed = listWrappedErrors(this.#handlerError).some(
      (error) => error === phase.cancel || isSuspension(error) || answers.isStoredError(error),
    );
    return this.#handlerError !== undefined && !isReplayed;
  }

  toUnreachedError(name: string): Error {
    const cause = this.#handlerError;
    if (this.#hasNewError)
      return new Error(`the handler has thrown before it reached '${name}' with an undo`, {
        cause,
      });

    const error = codedError(
      'stepMismatch',
      `the handler no longer reaches '${name}' with an undo: deploy code that does, and retry the task`,
    );
    if (cause !== undefined) error.cause = cause;
    return error;
  }
}

/** The code `invalidStep` lets the task fail without being undone, so that a retry can continue it. */
const toUpgradeError = ({ name }: Call): Error =>
  codedError(
    'invalidStep',
    `step '${name}' was not begun, because the option irreversible needs a cluster whose upgrade to 0.13.0 is finished. The earlier steps have not been undone. Run quorate upgrade finish, after which you cannot go back to 0.12.0, and retry the task. To undo the task instead, cancel it`,
  );
