/*
 * One run of a handler with steps. Suppose that a handler charges a card in a step, and then sleeps
 * for three days. The worker must store the charge before the handler learns of it, and must notice
 * that the handler now only waits, so that the task can give up its slot. Three days later, another
 * run executes the same code from its first line (replay.ts), unless the worker still has this run
 * (../executors/handler/kept-runs.ts).
 *
 * A call such as `step` or `sleep` only appends entries to the task's history (handler-calls.ts), and
 * the handler gets its answers only from that history. So a first run and a replay are the same code.
 * Whenever the handler has reacted to its last answer, run-loop.ts gives it the next one
 * (settle-calls.ts). If there is no answer to give, the loop starts the steps' functions, called
 * bodies, that are due (step-bodies.ts). Then it checks whether the run can end (run-end.ts).
 *
 * A run is in one of these phases (phase.ts):
 *
 *   running      the handler makes calls, and gets answers
 *   finishing    the handler has returned, thrown or called `continueAsNew`. The steps that it has
 *                called still run to their end, and new calls get no answer
 *   aborting     the attempt cannot go on, for example because a step name was used twice. No
 *                further answer is given, and no further body starts
 *   suspending   the run has ended in this turn of the event loop, because the handler only waits.
 *                A call that comes now may just be middleware that reacts to the suspension
 *   suspended    if the handler goes on now, it was awaiting something outside its steps. The
 *                suspension came too early, and the task is resumed (outside-awaits.ts)
 *   ended        the run has ended in any other way, or its task has been resumed
 *
 * Two things can happen in any phase. A *cancel* is an entry of the history: the handler gets it as
 * an error, and may still run steps inside `nonCancellable`. A *stop* comes from the worker, for
 * example at a timeout or a shutdown: no further body starts, and a run that would wait ends instead.
 *
 * A run that undoes its task is different, because the handler is only replayed. undos.ts decides
 * what runs then, and when the run ends.
 *
 * - The handler gets one answer at a time (replay-pace.ts), in the order of the history.
 * - A run ends exactly once, and only when no body runs and no write is under way.
 * - When a run has ended, its open steps reject, so that the locks around them are released
 *   (unsettled-calls.ts). On a worker that is closing they stay open, and nothing is thrown.
 * - A worker that is closing does not start the last retry of a step. As soon as no other body
 *   runs, the run stops itself, and the task continues on another worker. A worker on probation
 *   does the same, but ends the run with an error that sends the task to the old version.
 *
 * Rules: docs/guides/steps.md. Reasons: docs/decisions/tasks.md#steps.
 */

import { checkOptions } from '../../client/check-options.ts';
import type { CheckpointValue, HistoryEntry } from '../../model/steps/history.ts';
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import type { CheckpointOptions, DependencyResult } from '../../protocol/handlers.ts';
import { codedError, StoppedError } from '../executors/errors.ts';
import type { ResultReader, StopReason } from '../executors/executor.ts';
import { isResultsTooLarge } from '../executors/result-budget.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import {
  type Call,
  forever,
  type HandlerEnd,
  type Scope,
  type StepsHost,
  scopes,
  toEngineError,
  toEntry,
} from './calls.ts';
import { Checkpoints } from './checkpoints.ts';
import { EntryWriter } from './entry-writer.ts';
import { HandlerCalls } from './handler-calls.ts';
import { createMixedEmitError, HandlerStream } from './handler-stream.ts';
import { HistorySync, type KeptChunks, type StoredHistory } from './history.ts';
import { Linger } from './outside-awaits.ts';
import type { ParsedInput } from './parsed-input.ts';
import { Phase, type SharedRun } from './phase.ts';
import { RenamedSteps } from './renamed-steps.ts';
import { Replay, toKey } from './replay.ts';
import type { Pacer } from './replay-pace.ts';
import { checkBoolean, checkName, encodeCheckpoint, encodeStored } from './requests.ts';
import { describeFailure } from './retries.ts';
import { RunLoop } from './run-loop.ts';
import { RunResults } from './run-results.ts';
import { Answers } from './settle-calls.ts';
import { Solos } from './solo-steps.ts';
import { Bodies } from './step-bodies.ts';
import { beginStop } from './stops.ts';
import { StreamWriter } from './stream-writer.ts';
import { Undos } from './undos.ts';
import { UnansweredSteps } from './unsettled-calls.ts';
import { listWrappedErrors } from './values/stored-errors.ts';

/** After `continueAsNew`, a history begins with the input, followed by any undelivered cancel. */
const INHERITED_CANCEL_INDEX = 1;

/** The steps, waits and checkpoints of one run of a handler. */
export class Steps {
  readonly calls: HandlerCalls;
  readonly #host: StepsHost;
  readonly #mask: SecretMask;
  readonly #replay: Replay;
  readonly #sync: HistorySync;
  readonly #checkpoints: Checkpoints;
  readonly #linger: Linger;
  readonly #bodies: Bodies;
  readonly #answers: Answers;
  readonly #writer: EntryWriter;
  readonly #unanswered: UnansweredSteps;
  readonly #undos: Undos;
  readonly #solos: Solos;
  readonly #results: RunResults;
  /** Null if the task began before that check, or if the run starts none of the handler's steps. */
  readonly #renames: RenamedSteps | null;
  readonly #handlerStream: HandlerStream;
  readonly #calledNames = new Set<string>();
  /** The calls that have no answer yet, by key. */
  readonly #open = new Map<string, Call>();
  readonly #phase = new Phase();
  readonly #loop: RunLoop;

  constructor(host: StepsHost, { entries, values }: StoredHistory, pacer: Pacer) {
    this.#host = host;
    this.#mask = host.mask;
    this.#replay = new Replay(entries);
    this.#checkpoints = new Checkpoints(values, this.#replay, (name, note) =>
      this.#writer.note(note, name),
    );
    this.#linger = new Linger(host.clock, this.#replay.awaitedMs, () => host.getTimeoutAt());

    this.#sync = new HistorySync(entries.length, host.port, host.clock, {
      onEntry: (entry, index) => {
        const changed = this.#replay.add(entry, index);
        const call = changed && this.#open.get(changed.key);
        if (call) this.#answers.follow(call);
        this.#loop.schedule();
      },
      onIdle: () => this.#loop.schedule(),
      onRefused: (error) => this.#abort(error),
      onSuperseded: () => this.stop('superseded'),
    });

    this.#writer = new EntryWriter(this.#sync, () => this.#answers.seen);
    this.#unanswered = new UnansweredSteps(host.clock);
    this.#results = new RunResults(host);
    const checksNames = hasTaskRule(host.assignment, 'renamedSteps') && !this.isUndoRun;
    this.#renames = checksNames ? new RenamedSteps(host, this.#replay, this.#calledNames) : null;
    const stream = new StreamWriter(host, this.#sync, this.#checkpoints);
    this.#handlerStream = new HandlerStream(stream, { onRefused: (error) => this.#fail(error) });

    const shared: SharedRun = {
      phase: this.#phase,
      writer: this.#writer,
      open: this.#open,
      schedule: () => this.#loop.schedule(),
      abort: (error) => this.#abort(error),
    };
    this.#bodies = new Bodies(host, this.#replay, this.#mask, {
      ...shared,
      stream,
      declareUndo: (call) => this.#undos.declareStep(call),
      isHeld: (call) => this.#solos.holds(call),
      isDropped: (call) => this.#solos.isDropped(call),
      onTry: (call) => this.#undos.onTry(call),
      onIrreversibleDone: (call) => this.#undos.onIrreversibleDone(call),
      isUndoingDue: () => this.#undos.isDue,
      onChange: () => {
        // While a write is under way, `onIdle` will schedule the next turn.
        if (!this.#sync.isBusy) this.#loop.schedule();
      },
    });

    this.#answers = new Answers(host, this.#replay, {
      ...shared,
      bodies: this.#bodies,
      unanswered: this.#unanswered,
      calledNames: this.#calledNames,
      results: this.#results,
      renames: this.#renames,
      fail: (error) => this.#fail(error),
      onLostPartRead: (step, error) => this.#onLostPartRead(step, error),
      onLostErrorPartUsed: (error) => this.#onLostErrorPartUsed(error),
    });
    this.#undos = new Undos(host, this.#replay, {
      ...shared,
      answers: this.#answers,
      bodies: this.#bodies,
      results: this.#results,
    });
    this.#solos = new Solos(host, this.#replay, {
      ...shared,
      answers: this.#answers,
      bodies: this.#bodies,
      undos: this.#undos,
      unanswered: this.#unanswered,
      calledNames: this.#calledNames,
    });
    this.#loop = new RunLoop(host, pacer, {
      ...shared,
      replay: this.#replay,
      sync: this.#sync,
      answers: this.#answers,
      bodies: this.#bodies,
      linger: this.#linger,
      checkpoints: this.#checkpoints,
      unanswered: this.#unanswered,
      undos: this.#undos,
      renames: this.#renames,
      solos: this.#solos,
      stop: (reason) => this.stop(reason),
    });
    this.calls = new HandlerCalls(host, this.#replay, this.#mask, {
      ...shared,
      answers: this.#answers,
      checkpoints: this.#checkpoints,
      handlerStream: this.#handlerStream,
      renames: this.#renames,
      solos: this.#solos,
      unanswered: this.#unanswered,
      undos: this.#undos,
      calledNames: this.#calledNames,
      onCall: () => this.#onCall(),
      getScope: () => this.#scope,
      requireOutsideBody: (name) => this.#requireOutsideBody(name),
      refuse: (name, error, leaveUnanswered) => this.#refuse(name, error, leaveUnanswered),
    });

    // If an earlier run has ended in `#onLostPartRead`, this run fails with the same error.
    const { lostPartError } = this.#replay;
    if (lostPartError !== null && !this.isUndoRun)
      this.#abort(this.#answers.restoreFailure(lostPartError));
  }

  // The functions of the handler's context, besides those of `calls`.

  /** If the results are too large, the task fails even if the handler catches the error. */
  async collectDependencies(read: ResultReader): Promise<DependencyResult[]> {
    try {
      return await this.#results.collectDependencies(read);
    } catch (error) {
      if (isResultsTooLarge(error)) this.#refuseAndThrow('results', error);
      throw error;
    }
  }

  streamChildren(name: string): AsyncIterable<DependencyResult> {
    // After `childFailed`, a retry can still change the results, unless the task is being undone.
    const stored = this.#replay.calls.get(toKey(name));
    const hasReturned =
      stored?.kind === 'children' &&
      stored.outcome !== null &&
      stored.outcome.entry.code === undefined &&
      !this.#open.has(stored.key);
    const isInUndo = this.isUndoRun && this.isInBody && this.#calledNames.has(name);

    if (!hasReturned && !isInUndo) {
      const advice = 'streamResults: runChildren with this name must have returned first';
      this.#refuseAndThrow(name, new TypeError(advice));
    }
    return this.#results.streamChildren(name, (page) => this.inTurn(page));
  }

  /**
   * Ends the handler. When the attempt reports its suspension, the managers replace the task's
   * history with a new history that holds this input.
   */
  continueAsNew(input: unknown): Promise<never> {
    const name = 'continueAsNew';
    this.#onCall();

    try {
      this.#requireOutsideBody(name);
      if (this.isUndoRun) this.#undos.onReplayEnd({ type: 'returned', value: null });
      if (!this.#phase.isRunning || this.isUndoRun) return forever();
      const payload = encodeStored(name, input, this.#mask, this.#host.assignment);

      // If this history has inherited a cancel from the previous history, deliver the cancel now.
      // Otherwise a handler could keep passing it on and never stop.
      const hasInheritedCancel =
        this.continuedWith !== null && this.#replay.cancelIndex === INHERITED_CANCEL_INDEX;
      if (hasInheritedCancel && !this.#phase.isCancelled)
        this.#answers.deliverCancel(INHERITED_CANCEL_INDEX);
      if (this.#phase.isCancelled) return Promise.reject(this.#phase.cancel);

      this.#writer.append({ name, isCancellable: true }, toEntry({ type: 'nextInput', payload }));
      this.#phase.finish({ type: 'continued' });
      this.#loop.schedule();
      return forever();
    } catch (error) {
      return this.#refuse(name, error);
    }
  }

  /** The input from `continueAsNew`, which replaces the task's original input, or null. */
  get continuedWith(): SerializedValue | null {
    return this.#replay.continuedWith;
  }

  async nonCancellable(body: () => unknown): Promise<unknown> {
    return this.#scope === null ? scopes.run({ owner: this.#host, step: null }, body) : body();
  }

  getCheckpoint(name: string): unknown {
    try {
      checkName(name, this.#mask, this.#host.assignment);
    } catch {
      // No checkpoint can have such a name.
      return undefined;
    }

    (this.#scope?.stream ?? this.#handlerStream).onCheckpointRead();
    const payload = this.isInBody
      ? this.#checkpoints.getLatest(name)
      : this.#checkpoints.getOutsideSteps(name, this.#answers.seen);
    return payload === null ? undefined : this.#host.decode(payload);
  }

  setCheckpoint(name: string, value: unknown, options: CheckpointOptions = {}): Promise<void> {
    this.#onCall();
    const usesSteps = this.calls.count > 0;
    const isAfterAbort = this.#phase.isAborted && usesSteps && !this.isInBody;
    if (this.#unanswered.hasRejected || isAfterAbort) return this.#unanswered.create();

    try {
      checkName(name, this.#mask, this.#host.assignment);
      checkOptions('setCheckpoint', options, { keepChunks: true });
      const keepChunks = checkBoolean('keepChunks', options.keepChunks);
      const payload = encodeCheckpoint(name, value, this.#mask, this.#host.assignment);
      const stream = this.#scope?.stream ?? this.#handlerStream.currentTry;
      const { keptStep, chunkMark } = stream?.onCheckpoint(name, keepChunks) ?? {};
      const newValue = { name, payload, ...(chunkMark && { chunkMark }) };

      const { seen } = this.#answers;
      const toWrite = this.isInBody
        ? this.#checkpoints.setInStep(newValue, seen)
        : this.#checkpoints.setOutsideSteps(newValue, seen);

      // Code that reacts to an answer always runs while the next turn is scheduled. If no turn is
      // scheduled, the handler has moved on by itself, after awaiting something outside its steps.
      const hasMovedOn = !this.isInBody && !this.#loop.isScheduled && !this.#answers.hasQueued;
      if (toWrite !== null && hasMovedOn) this.#checkpoints.onSetAfterAwait(name, seen);

      // The first step writes its `begin` entry only later. Write the notes now, because the value
      // that the handler has read from a checkpoint must be stored before the checkpoint changes.
      if (this.calls.count > 0) this.#writer.writeDeferredNotes();
      const item = keptStep === undefined ? toWrite : { name: keptStep, checkpoint: toWrite };
      return this.inTurn(item === null ? Promise.resolve() : this.#writeCheckpoint(name, item));
    } catch (error) {
      return this.#refuse(name, error);
    }
  }

  #writeCheckpoint(name: string, item: CheckpointValue | KeptChunks): Promise<void> {
    // If the write fails, only code that is never replayed may see the error. Other code could
    // catch the error, and take a path that its replay would not take.
    const maySeeError = this.isInBody || !this.#writer.hasHistory;

    return new Promise((resolve, reject) => {
      this.#sync.write(item, (isStored) => {
        if (isStored) {
          resolve();
        } else if (maySeeError) {
          const message = `'${name}' was not stored: its attempt is over`;
          reject(new StoppedError('superseded', message));
        } else {
          this.#phase.abort({ type: 'stopped', reason: 'superseded' });
          this.#loop.schedule();
        }
      });
    });
  }

  emit(chunk: unknown): void {
    if (this.calls.count > 0) this.#refuseAndThrow('emit', createMixedEmitError());
    this.#handlerStream.emit(chunk);
  }

  // What the attempt (attempt.ts) asks of its run, and reports to it.

  get suspendedLength(): number | null {
    return this.#loop.suspendedLength;
  }

  /** Lets another attempt continue this suspended run. `ends` are the entries that the run lacks. */
  continueWith(host: StepsHost, ends: readonly HistoryEntry[]): void {
    Object.assign(this.#host, host);
    this.#loop.reopen(ends);
  }

  /** Whether the handler is only replayed, so that the `undo` functions of its steps can run. */
  get isUndoRun(): boolean {
    return this.#replay.isUndoRun;
  }

  /** Whether an `undo` may run after the handler's function has ended. */
  get outlivesHandler(): boolean {
    return this.isUndoRun || this.#solos.hasUnwound;
  }

  /** Withdraws the chunks of `context.emit`. A task with steps has none, and saves the write. */
  restartStream(): void {
    if (this.#replay.calls.size === 0) this.#handlerStream.restart();
  }

  /**
   * Delivers the result of `work` to the handler in its turn. Until then, the handler gets no other
   * answer, and the task is not suspended.
   */
  inTurn<Value>(work: Promise<Value>): Promise<Value> {
    if (this.isInBody || this.#phase.hasEnded) return work;
    return new Promise((resolve, reject) => this.#answers.queueWork(work, resolve, reject));
  }

  /** The input as the handler's schema parsed it in an earlier run, or null. */
  get storedInput(): ParsedInput | null {
    return this.#replay.input;
  }

  storeInput(input: ParsedInput): void {
    this.#writer.note({ type: 'input', input });
  }

  /**
   * Whether a log line or progress report from the calling code should be published. It is dropped
   * if an earlier run has already come this far, so that a replay does not repeat its output.
   */
  admitOutput(): boolean {
    if (this.isInBody) return true;
    if (this.isUndoRun) return false;
    this.#loop.loggedAt = this.#answers.seen;
    return !this.#answers.isReplaying;
  }

  /**
   * Fails the attempt, and returns true. The cancel error is ignored and returns false, because
   * every open wait rejects with that error, whether or not the handler awaits the wait.
   */
  onUncaughtError(error: unknown): boolean {
    if (this.#phase.isCancelled && error === this.#phase.cancel) return false;
    // The replay may well repeat the unhandled rejection with which the task has failed.
    if (this.#isOnlyReplayed) return false;
    // A `catch` may have replaced the SuspendedError with another error.
    if (this.#solos.hasUnwound && !this.isInBody) return false;
    this.#abort(error);
    return true;
  }

  get cancelWatch(): Bodies['cancelWatch'] {
    return this.#bodies.cancelWatch;
  }

  /** Whether a step has thrown a SuspendedError. */
  get hasRejected(): boolean {
    return this.#unanswered.hasRejected;
  }

  /** Stops starting the bodies of steps. The handler can continue in another attempt. */
  stop(reason: StopReason): void {
    this.#phase.stop ??= beginStop(reason, this.#host.port, this.#phase, this.#bodies, this.#sync);
    if (reason === 'superseded') this.#sync.close();
    this.#loop.schedule();
  }

  /**
   * Marks the open calls as abandoned. Otherwise, a wait that has lost a race could suspend the
   * task while the handler's middleware is finishing. `settled` is what the handler has ended with.
   */
  abandonCalls(settled: Promise<unknown>): void {
    for (const call of this.#open.values()) call.isAbandoned = true;
    // Middleware may take its time to report the error, or may swallow it.
    if (this.#solos.hasWaiting) settled.catch(() => this.#solos.onHandlerError());
  }

  /**
   * Called when the handler has returned or thrown. The steps that it has already called still run
   * to their end, but no new call begins.
   */
  onHandlerEnd(end: HandlerEnd): void {
    this.#handlerStream.end();
    if (end.type === 'returned' && !this.#phase.isCutShort)
      this.#handlerStream.currentTry?.checkRepeated();
    if (this.isUndoRun) {
      this.#undos.onReplayEnd(end);
      return;
    }

    const errors = end.type === 'threw' ? listWrappedErrors(end.error) : [];
    const isFinal = errors.some((error) => this.#answers.isStoredError(error));
    // If the handler throws the cancel together with the error of a step that has failed after
    // the cancel (in an AggregateError), the task has failed.
    const isCancel = errors.includes(this.#phase.cancel) && !isFinal;
    const returnsAfterCancel =
      end.type === 'returned' && (this.#phase.isCancelled || this.#undos.wouldSkipCancel);

    if (end.type === 'threw') {
      this.#undos.onHandlerError(end.error, isFinal);
      this.#solos.onHandlerError();
    }
    if (returnsAfterCancel || (this.#phase.isCancelled && isCancel))
      this.#phase.finish({ type: 'stopped', reason: 'cancelled' });
    else this.#phase.finish(end.type === 'threw' ? { ...end, isFinal } : end);
    this.#loop.schedule();
  }

  /**
   * Called when the handler's own code has continued. If the run has been suspended already, the
   * suspension came too early, and the task is resumed.
   */
  onContinued(): void {
    if (this.#phase.name !== 'suspending' && this.#phase.name !== 'suspended') return;
    this.#phase.end('ended');

    const mayKnowOfSuspension = this.#host.hasNoticedStop() || this.#host.hasMiddleware();
    const ms = this.#linger.measure(mayKnowOfSuspension);
    if (ms === null) return;
    const entries = [{ ...toEntry({ type: 'awaited', ms }), name: 'awaited' }];
    this.#host.resume({ seq: this.#sync.nextSeq, entries, values: [] });
  }

  // Handling a call of the handler.

  #onCall(): void {
    if (!this.#phase.hasEnded) {
      this.#linger.onActivity();
      return;
    }

    // A call after the end shows that the handler has continued, unless it only reacts to that end.
    const mayReactToRejection = this.#unanswered.hasRejected;
    const mayBeMiddleware = this.#phase.name === 'suspending' && this.#host.hasMiddleware();
    if (!mayReactToRejection && !mayBeMiddleware) this.onContinued();
  }

  /** The body or `nonCancellable` block of this run in which the calling code runs, or null. */
  get #scope(): Scope | null {
    const scope = scopes.getStore();
    return scope?.owner === this.#host ? scope : null;
  }

  get isInBody(): boolean {
    return this.#scope?.step != null;
  }

  /** Whether the calling code is the handler of a task that is being undone, and not an `undo`. */
  get #isOnlyReplayed(): boolean {
    return this.isUndoRun && !this.isInBody;
  }

  #requireOutsideBody(name: string): void {
    if (this.isInBody)
      throw codedError(
        'nestedStep',
        `'${name}' is inside step '${this.#scope?.step}': move it out of the step`,
      );
  }

  /**
   * Fails the task because of an invalid call. The error is thrown only inside a step's body,
   * because the attempt cannot end until that body has ended.
   */
  #refuse(name: string, error: unknown, leaveUnanswered = forever): Promise<never> {
    this.#fail(toEngineError(name, error));
    if (!this.isInBody) return leaveUnanswered();
    (this.#scope as Scope).isRefused = true;
    return Promise.reject(error);
  }

  #refuseAndThrow(name: string, error: unknown): never {
    this.#refuse(name, error).catch(() => {});
    throw error;
  }

  #fail(error: unknown): void {
    // The steps that the replay has reached so far can still be undone.
    if (this.#isOnlyReplayed) this.#undos.onReplayEnd({ type: 'threw', error });
    else this.#abort(error);
  }

  /**
   * Called when the handler reads a part of a step's result that could not be stored. It fails the
   * task, and records the step as failed, so that a retry will run the step again.
   */
  #onLostPartRead(name: string, error: Error): void {
    // The step will not run again, so the error is only thrown at the code that has read the part.
    if (this.isUndoRun) return;
    if (this.isInBody) (this.#scope as Scope).isRefused = true;
    if (this.#phase.isAborted) return;
    this.#writer.append({ name, isCancellable: true }, describeFailure(error, this.#mask));
    this.#abort(error);
  }

  /** Called instead of answering wrongly for an error (values/error-classes.ts). */
  #onLostErrorPartUsed(error: Error): void {
    // Middleware and the worker's listeners may see the error after the run, and decide nothing.
    if (this.#phase.hasEnded) return;

    if (this.isInBody) (this.#scope as Scope).isRefused = true;
    if (!this.isUndoRun) this.#abort(error);
    throw error;
  }

  #abort(error: unknown): void {
    this.#phase.abort({ type: 'aborted', error });
    this.#sync.dropChildren();
    this.#handlerStream.flush();
    this.#loop.schedule();
  }
}
