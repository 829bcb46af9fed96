/*
 * One run of a handler with steps. Suppose that a handler charges a card in a step, and then sleeps
 * for three days. The worker must store the charge before the handler learns of it, and must notice
 * that the handler now only waits, so that the task can give up its slot. Three days later, another
 * run executes the same code from its first line (replay.ts).
 *
 * A call such as `step` or `sleep` only appends entries to the task's history, and the handler gets
 * its answers only from that history. So a first run and a replay are the same code. Whenever the
 * handler has reacted to all that it has got, `#advance` gives it the next answer. If there is no
 * answer to give, it starts the bodies that are due (bodies.ts), and then sees if the run can end.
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
 *                suspension came too early, and the task is resumed (linger.ts)
 *   ended        the run has ended in any other way, or its task has been resumed
 *
 * Two things can happen in any phase. A *cancel* is an entry of the history: the handler gets it as
 * an error, and may run more steps to undo its work. A *stop* comes from the worker, for example at
 * a timeout or a shutdown: no further body starts, and a run that would wait ends instead.
 *
 * - The handler gets one answer in each turn of the event loop, in the order of the history.
 * - A run ends exactly once, and only when no body runs and no write is under way.
 * - When a run has ended, its open steps reject, so that the locks around them are released
 *   (unanswered.ts). On a worker that is closing they stay open, and nothing is thrown.
 * - A worker that is closing does not start the last retry of a step. As soon as no other body
 *   runs, the run stops itself, and the task continues on another worker.
 *
 * Rules: docs/reference/step-rules.md. Reasons: docs/decisions/steps.md.
 */

import { AsyncResource } from 'node:async_hooks';
import { checkOptions } from '../../../../client/check-options.js';
import { describeWaits, type HistoryEntry, MAX_STEPS } from '../../../../model/history.js';
import type { SerializedValue } from '../../../../model/payload.js';
import type {
  ChildTask,
  HandlerContext,
  StepContext,
  StepOptions,
} from '../../../../protocol/handlers.js';
import { decodeValue } from '../../../../shared/payload.js';
import { codedError, StoppedError } from '../../errors.js';
import { type StopReason, safeString, stoppedState } from '../../executor.js';
import { SecretMask } from '../../mask.js';
import { collectResults } from '../../results.js';
import { AddedSteps } from './added-steps.js';
import { Bodies } from './bodies.js';
import {
  type Call,
  createAnswer,
  describeEnd,
  forever,
  type HandlerEnd,
  NO_SCOPE,
  type RunEnd,
  type Scope,
  type StepsHost,
  scopes,
  toEngineError,
  toEntry,
  toWaitError,
} from './calls.js';
import { Checkpoints } from './checkpoints.js';
import { readFailedChildren, toFailuresStep } from './failed-children.js';
import { HistorySync, type NewEntry, type StoredHistory } from './history.js';
import { LastNotes } from './last-notes.js';
import { Linger } from './linger.js';
import type { ParsedInput } from './parsed-input.js';
import { Phase } from './phase.js';
import { type CallKind, type Note, Replay, toKey } from './replay.js';
import {
  checkName,
  encodeCheckpoint,
  encodeChildren,
  encodeStored,
  fingerprintChildren,
  toDelay,
} from './requests.js';
import { describeFailure, toRetryPolicy } from './retries.js';
import { listWrappedErrors, restoreError, type StoredError } from './stored-errors.js';
import { restoreParts } from './stored-values.js';
import { StreamWriter } from './stream-writer.js';
import { Turns } from './turns.js';
import { UnansweredSteps } from './unanswered.js';

/** The steps, waits and checkpoints of one run of a handler. */
export class Steps {
  readonly #host: StepsHost;
  readonly #mask: SecretMask;
  readonly #replay: Replay;
  readonly #sync: HistorySync;
  readonly #checkpoints: Checkpoints;
  readonly #linger: Linger;
  readonly #bodies: Bodies;
  readonly #added: AddedSteps;
  readonly #unanswered: UnansweredSteps;
  readonly #lastNotes: LastNotes;
  readonly #turns = new Turns();
  readonly #names = new Set<string>();
  readonly #waitCounts = new Map<string, number>();
  #callCount = 0;
  /** The calls that have no answer yet, by key. */
  readonly #open = new Map<string, Call>();
  /**
   * How far the handler has come in its history. It has not been given any entry from this index
   * on.
   */
  #seen = 0;
  /** The value that `#seen` had after the last answer other than a step's result. */
  #beginsAt = 0;
  /** How far in the history earlier runs are known to have come. */
  readonly #replayedThrough: number;
  /**
   * Notes that have not been written, because the task has no history yet and may never need one.
   * This is null once the task has a history.
   */
  #deferredNotes: NewEntry[] | null;
  #unstoredNotes = 0;
  readonly #storedErrors = new Set<unknown>();
  readonly #phase = new Phase();
  #isScheduled = false;

  constructor(host: StepsHost, { entries, values }: StoredHistory) {
    this.#host = host;
    this.#mask = new SecretMask(host.secrets);
    this.#replay = new Replay(entries);
    this.#replayedThrough = this.#replay.seen;
    this.#deferredNotes = entries.length === 0 ? [] : null;
    this.#checkpoints = new Checkpoints(values, this.#replay, (name, note) =>
      this.#note(note, name),
    );
    this.#linger = new Linger(host.clock, this.#replay.awaitedMs, host.getTimeoutAt);

    this.#sync = new HistorySync(entries.length, host.port, host.clock, {
      onEntry: (entry, index) => {
        const changed = this.#replay.add(entry, index);
        const call = changed && this.#open.get(changed.key);
        if (call) this.#follow(call);
        this.#schedule();
      },
      onIdle: () => this.#schedule(),
      onRefused: (error) => this.#abort(error),
      onSuperseded: () => this.stop('superseded'),
    });

    this.#added = new AddedSteps(this.#replay, this.#open, this.#names);
    this.#unanswered = new UnansweredSteps(host.clock);
    this.#bodies = new Bodies(host, this.#replay, this.#mask, {
      open: this.#open,
      stream: new StreamWriter(host, this.#sync, this.#mask),
      isEnding: () => this.#phase.stop !== null || this.#phase.isAborted,
      isCancelled: () => this.#phase.cancel !== null,
      hasUnstoredNotes: () => this.#unstoredNotes > 0,
      append: (call, fields) => this.#append(call, fields),
      note: (note, name) => this.#note(note, name),
      abort: (error) => this.#abort(error),
      onChange: () => this.#sync.isBusy || this.#schedule(),
    });
    this.#lastNotes = new LastNotes(this.#replay, this.#bodies, this.#checkpoints, (note) =>
      this.#note(note),
    );

    const { unreadable } = this.#replay;
    if (unreadable !== null) this.#abort(this.#restoreError(unreadable));
  }

  step(name: string, body: (context: StepContext) => unknown, options?: StepOptions) {
    return this.#call('step', name, (call) => {
      if (typeof body !== 'function') throw new TypeError('its body must be a function');
      const policy = toRetryPolicy(this.#host.assignment, options);
      call.step = { body, policy, context: new AsyncResource('Step'), beginsAt: this.#beginsAt };
    });
  }

  sleep(name: string, duration: number | string) {
    return this.#call('sleep', name, (call, isNew) => {
      if (isNew) this.#append(call, { kind: 'sleep', delay: toDelay('sleep', duration) });
    });
  }

  waitForSignal(name: string, options: Parameters<HandlerContext['waitForSignal']>[1] = {}) {
    return this.#call('wait', name, (call, isNew) => {
      checkOptions('waitForSignal', options, { timeout: true, concurrent: true });
      if (isNew && !options.concurrent && this.#hasEarlierWait(name))
        throw codedError(
          'duplicateWait',
          `an earlier wait for the signal '${name}' is still open, and would take the next one. If it has lost a race against another signal, use one name for both, and tell them apart by their values. If it has lost against a sleep, use its timeout instead. Or await that same promise again`,
        );

      const limit = options.timeout !== undefined && { delay: toDelay('timeout', options.timeout) };
      this.#waitCounts.set(name, (this.#waitCounts.get(name) ?? 0) + 1);
      if (isNew) this.#append(call, { kind: 'wait', ...limit });
    });
  }

  /** Whether a wait for this signal is still open from before the handler's most recent answer. */
  #hasEarlierWait(name: string): boolean {
    for (const call of this.#open.values()) {
      if (call.seen === this.#seen) break;
      const isCancelled = call.isCancellable && this.#phase.cancel !== null;
      if (call.kind === 'wait' && call.name === name && !isCancelled) return true;
    }
    return false;
  }

  runChildren(name: string, tasks: readonly ChildTask[]) {
    return this.#call('children', name, (call, isNew) => {
      const children = isNew ? encodeChildren(name, tasks, this.#mask) : [];
      const fingerprint = fingerprintChildren(tasks);
      if (!isNew) {
        if (fingerprint !== this.#replay.calls.get(call.key)?.fingerprint)
          throw codedError(
            'stepMismatch',
            `children '${name}' were started with other handlers or inputs, or in another order: compute their list in a step, or give new children a new name`,
          );
      } else if (fingerprint === undefined) this.#append(call, toEntry({ type: 'noChildren' }));
      else this.#append(call, { kind: 'children', children, fingerprint });
    });
  }

  /**
   * Runs as a step, because a child can be retried later, and a replay must get the same answer.
   */
  getFailedChildren(name: string): Promise<unknown> {
    const stored = this.#replay.calls.get(toKey(name));
    if (stored?.kind !== 'children' || stored.outcome === null || this.#open.has(stored.key)) {
      const error = new TypeError('getFailedChildren: await runChildren with this name first');
      return this.#refuse(name, error, () => this.#unanswered.create());
    }

    const { ref } = stored.outcome.entry;
    return this.step(toFailuresStep(name), () =>
      ref === undefined ? [] : readFailedChildren(this.#host, ref),
    );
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
      if (this.#phase.name !== 'running') return forever();
      const payload = encodeStored(name, input, this.#mask);

      // If this history has inherited a cancel from the previous history, deliver the cancel now.
      // Otherwise a handler could keep passing it on and never stop.
      if (
        this.#phase.cancel === null &&
        this.continuedWith !== null &&
        this.#replay.cancelIndex === 1
      )
        this.#noticeCancel(1);
      if (this.#phase.cancel !== null) return Promise.reject(this.#phase.cancel);

      this.#append({ name, isCancellable: true }, toEntry({ type: 'nextInput', payload }));
      this.#phase.finish({ type: 'continued' });
      this.#schedule();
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
      checkName(name, this.#mask);
    } catch {
      // No checkpoint can have such a name.
      return undefined;
    }

    const payload = this.#isInBody
      ? this.#checkpoints.getInStep(name)
      : this.#checkpoints.get(name, this.#seen);
    return payload === null ? undefined : decodeValue(payload);
  }

  setCheckpoint(name: string, value: unknown): Promise<void> {
    this.#onCall();
    if (
      this.#unanswered.hasRejected ||
      (this.#phase.isAborted && this.#callCount > 0 && !this.#isInBody)
    )
      return this.#unanswered.create();

    try {
      checkName(name, this.#mask);
      const payload = encodeCheckpoint(name, value, this.#mask);
      const written = this.#checkpoints[this.#isInBody ? 'setInStep' : 'set'](
        name,
        payload,
        this.#seen,
      );

      // Code that reacts to an answer always runs while the next turn is scheduled. If no turn is
      // scheduled, the handler has moved on by itself, after awaiting something outside its steps.
      if (written !== null && !this.#isInBody && !this.#isScheduled && this.#turns.isEmpty)
        this.#checkpoints.onMoved(name, this.#seen);
      // The first step writes its `begin` entry only later. Write the notes now, because the value
      // that the handler has read from a checkpoint must be stored before the checkpoint changes.
      if (this.#callCount > 0) this.#writeDeferredNotes();

      // If the write fails, only code that is never replayed may see the error. Other code could
      // catch the error, and take a path that its replay would not take.
      const mayCatch = this.#isInBody || this.#deferredNotes !== null;
      return this.inTurn(
        new Promise((resolve, reject) => {
          if (written === null) resolve();
          else
            this.#sync.write(written, (isStored) => {
              if (isStored) resolve();
              else if (!mayCatch) {
                this.#phase.abort({ type: 'stopped', reason: 'superseded' });
                this.#schedule();
              } else
                reject(
                  new StoppedError('superseded', `'${name}' was not stored: its attempt is over`),
                );
            });
        }),
      );
    } catch (error) {
      return this.#refuse(name, error);
    }
  }

  /**
   * Delivers the result of `work` to the handler in its turn. Until then, the handler gets no other
   * answer, and the task is not suspended.
   */
  inTurn<Value>(work: Promise<Value>): Promise<Value> {
    if (this.#isInBody || this.#phase.hasEnded) return work;
    return new Promise((resolve, reject) => this.#answer(work, resolve, reject));
  }

  /** The input as the handler's schema parsed it in an earlier run, or null. */
  get storedInput(): ParsedInput | null {
    return this.#replay.input;
  }

  storeInput(input: ParsedInput): void {
    this.#note({ type: 'input', input });
  }

  /**
   * Whether a log line or progress report from the calling code should be published. It is dropped
   * if an earlier run has already come this far, so that a replay does not repeat its output.
   */
  admitOutput(): boolean {
    if (this.#isInBody) return true;
    this.#lastNotes.loggedAt = this.#seen;
    return this.#seen > this.#replayedThrough;
  }

  /**
   * Fails the attempt, and returns true. The cancel error is ignored and returns false, because
   * every open wait rejects with that error, whether or not the handler awaits the wait.
   */
  onUncaughtError(error: unknown): boolean {
    if (this.#phase.cancel !== null && error === this.#phase.cancel) return false;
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
    const isUnderWay = !this.#phase.isAborted && !this.#phase.hasEnded;
    this.#phase.stop ??= { reason, isTimeoutInStep: isUnderWay && this.#suspendIfFree(reason) };
    if (reason === 'superseded') this.#sync.close();
    this.#schedule();
  }

  /**
   * Turns a stop into a suspension if the stop must not cost the task an attempt. Returns whether
   * the stop is a timeout inside the steps.
   */
  #suspendIfFree(reason: StopReason): boolean {
    const suspend = () => void this.#host.port.suspendAfterStop().catch(() => {});
    const { isInBackoff, isRunning, leavesRetry } = this.#bodies;
    if (stoppedState(reason) === 'released' && (isInBackoff || (leavesRetry && !isRunning)))
      suspend();

    const steps = reason === 'timeout' ? this.#bodies.listTimedOut(this.#sync.isBusy) : null;
    if (steps === null) return false;

    const entry = { ...toEntry({ type: 'timedOut', steps }), name: 'timedOut' };
    this.#sync.write(entry, (isStored) => isStored && suspend());
    return true;
  }

  /**
   * Marks the open calls as abandoned. Otherwise, a wait that has lost a race could suspend the
   * task while the handler's middleware is finishing.
   */
  abandonCalls(): void {
    for (const call of this.#open.values()) call.isAbandoned = true;
  }

  /**
   * Called when the handler has returned or thrown. The steps that it has already called still run
   * to their end, but no new call begins.
   */
  onHandlerEnd(end: HandlerEnd): void {
    const errors = end.type === 'threw' ? listWrappedErrors(end.error) : [];
    const isFinal = errors.some((error) => this.#storedErrors.has(error));
    // If the handler throws the cancel together with the error of a step that failed to undo its
    // work (in an AggregateError), the task has failed.
    const isCancel = errors.includes(this.#phase.cancel) && !isFinal;

    if (this.#phase.cancel !== null && (end.type === 'returned' || isCancel))
      this.#phase.finish({ type: 'stopped', reason: 'cancelled' });
    else this.#phase.finish(end.type === 'threw' ? { ...end, isFinal } : end);
    this.#schedule();
  }

  /**
   * Called when the handler's own code has continued. If the run has been suspended already, the
   * suspension came too early, and the task is resumed.
   */
  onContinued(): void {
    if (this.#phase.name !== 'suspending' && this.#phase.name !== 'suspended') return;
    this.#phase.end('ended');

    const ms = this.#linger.measure(this.#host.hasNoticedStop() || this.#host.hasMiddleware());
    if (ms === null) return;
    const entries = [{ ...toEntry({ type: 'awaited', ms }), name: 'awaited' }];
    this.#host.resume({ seq: this.#sync.nextSeq, entries, values: [] });
  }

  #onCall(): void {
    if (!this.#phase.hasEnded) this.#linger.onActivity();
    else if (this.#unanswered.hasRejected) return;
    else if (this.#phase.name !== 'suspending' || !this.#host.hasMiddleware()) this.onContinued();
  }

  get #scope(): Scope | null {
    const scope = scopes.getStore();
    return scope?.owner === this.#host ? scope : null;
  }

  get #isInBody(): boolean {
    return this.#scope?.step != null;
  }

  /**
   * Handles a call of a step, a wait or children. `begin` checks the arguments and, if the call is
   * a new wait, appends its beginning to the history.
   */
  #call(
    kind: CallKind,
    name: string,
    begin: (call: Call, isNew: boolean) => void,
  ): Promise<unknown> {
    this.#onCall();
    const drop = () => (kind === 'step' ? this.#unanswered.create() : forever());
    if (this.#phase.name !== 'running' && !this.#isInBody) return drop();

    try {
      this.#admit(kind, name);
      const key = toKey(name, kind === 'wait' ? (this.#waitCounts.get(name) ?? 0) : null);
      const stored = this.#replay.calls.get(key);
      if (stored !== undefined && stored.kind !== kind)
        throw codedError(
          'stepMismatch',
          `'${name}' is stored as ${stored.kind}, and is now called as ${kind}: give it a new name`,
        );

      const isCancellable = this.#scope === null;
      const seen = this.#seen;
      const call: Call = { kind, name, key, isCancellable, seen, step: null, ...createAnswer() };
      // A wait can fail while the handler is awaiting a step, and only be awaited later. That must
      // not count as an unhandled rejection.
      if (kind !== 'step') call.answer.catch(() => {});

      if (isCancellable && this.#phase.cancel !== null && (stored?.nonCancellable ?? true))
        this.#rejectAsCancelled(call);
      else {
        // Do not store a new wait after a stop. A handler that has noticed the stop may be on a
        // path that its next run will not take.
        if (kind === 'step' || stored !== undefined || this.#phase.stop === null)
          begin(call, stored === undefined);
        this.#open.set(key, call);
        this.#follow(call);
      }

      this.#schedule();
      return call.answer;
    } catch (error) {
      return this.#refuse(name, error, drop);
    }
  }

  #requireOutsideBody(name: string): void {
    if (this.#isInBody)
      throw codedError(
        'nestedStep',
        `'${name}' is inside step '${this.#scope?.step}': move it out of the step`,
      );
  }

  #admit(kind: CallKind, name: string): void {
    checkName(name, this.#mask);
    this.#requireOutsideBody(name);

    if (++this.#callCount > MAX_STEPS)
      throw codedError(
        'checkpointsTooLarge',
        `'${name}' was not begun: a task has at most ${MAX_STEPS} steps and waits. Use children, or continueAsNew`,
      );

    if (kind === 'wait') return;
    if (this.#names.has(name))
      throw codedError('duplicateStep', `the step name '${name}' is used twice: make it unique`);
    this.#names.add(name);
  }

  /**
   * Fails the task because of an invalid call. The error is thrown only inside a step's body,
   * because the attempt cannot end until that body has ended.
   */
  #refuse(name: string, error: unknown, drop = forever): Promise<never> {
    this.#abort(toEngineError(name, error));
    if (!this.#isInBody) return drop();
    (this.#scope as Scope).isRefused = true;
    return Promise.reject(error);
  }

  /**
   * Called when the handler reads a part of a step's result that could not be stored. It fails the
   * task, and records the step as failed, so that a retry will run the step again.
   */
  #onLostPartRead(name: string, error: Error): void {
    if (this.#isInBody) (this.#scope as Scope).isRefused = true;
    if (this.#phase.isAborted) return;
    this.#append({ name, isCancellable: true }, describeFailure(error, this.#mask));
    this.#abort(error);
  }

  #restoreError(payload: SerializedValue): unknown {
    return restoreError(decodeValue(payload) as StoredError, this.#host.errorClasses);
  }

  #abort(error: unknown): void {
    this.#phase.abort({ type: 'aborted', error });
    this.#sync.dropChildren();
    this.#schedule();
  }

  #append(
    { name, isCancellable }: Pick<Call, 'name' | 'isCancellable'>,
    fields: Omit<NewEntry, 'name'>,
  ): void {
    this.#writeDeferredNotes();
    this.#sync.write({
      seen: this.#seen,
      ...fields,
      name,
      ...(!isCancellable && { nonCancellable: true }),
    });
  }

  #note(note: Note, name: string = note.type): void {
    const entry = { ...toEntry(note), name, ...(note.type === 'logged' && { seen: this.#seen }) };
    if (this.#deferredNotes === null) this.#writeNote(entry);
    else this.#deferredNotes.push(entry);
  }

  #writeDeferredNotes(): void {
    const notes = this.#deferredNotes ?? [];
    this.#deferredNotes = null;
    for (const note of notes) this.#writeNote(note);
  }

  #writeNote(entry: NewEntry): void {
    this.#unstoredNotes++;
    this.#sync.write(entry, () => {
      this.#unstoredNotes--;
    });
  }

  /** Acts on what the history says about an open call. */
  #follow(call: Call): void {
    const stored = this.#replay.calls.get(call.key);
    const outcome = stored?.outcome;
    if (outcome) {
      const turn = this.#phase.cancel === null ? this.#added.getTurn(call, outcome) : outcome.index;
      this.#turns.add(turn, () => this.#deliver(call, outcome.entry, outcome.index));
    } else if (stored?.isInBackoff) this.#bodies.backoffs.add(call);
    else if (call.kind === 'step') this.#bodies.due.add(call);
  }

  #deliver(call: Call, { kind, payload = 'null', code, error }: HistoryEntry, index: number): void {
    this.#open.delete(call.key);
    this.#bodies.backoffs.delete(call);
    if (!call.delaysCancel) this.#seen = Math.max(this.#seen, index + 1);
    if (kind !== 'step') this.#beginsAt = this.#seen;

    if (code === 'cancelled' && this.#phase.cancel !== null) call.reject(this.#phase.cancel);
    else if (kind === 'failure' || code !== undefined) {
      const thrown = kind === 'failure' ? this.#restoreError(payload) : toWaitError(call, error);
      this.#storedErrors.add(thrown);
      call.reject(thrown);
    } else if (call.kind === 'sleep') call.resolve(undefined);
    else if (call.kind !== 'children') {
      const parts = this.#replay.calls.get(call.key)?.parts ?? [];
      const onRead = this.#onLostPartRead.bind(this);
      call.resolve(restoreParts(decodeValue(payload), parts, this.#host.errorClasses, onRead));
    } else if (kind === 'note') call.resolve([]);
    else this.#answer(this.#readChildren(call.name), call.resolve, (cause) => this.#abort(cause));
  }

  async #readChildren(name: string): Promise<unknown[]> {
    const results = await collectResults((cursor) => this.#host.port.readChildren(name, cursor));
    return results.map(({ value }) => value);
  }

  #answer<Value>(work: Promise<Value>, resolve: (value: Value) => void, reject: Call['reject']) {
    const supply = this.#turns.reserve();
    void work
      .then(
        (value) => supply(() => resolve(value)),
        (error) => supply(() => reject(error)),
      )
      .then(() => this.#schedule());
  }

  /**
   * Delivers a cancel if its turn has come, and returns whether it did. The managers end the open
   * waits. A step that may already have begun still runs, so that the handler learns its outcome.
   */
  #deliverCancel(): boolean {
    const index = this.#replay.cancelIndex;
    if (index === null || this.#phase.cancel !== null || this.#turns.hasAnswerBefore(index))
      return false;
    // This replay has not yet repeated the calls that the handler made before the cancel.
    if (this.#open.size === 0 && this.#seen <= this.#replayedThrough) return false;
    this.#noticeCancel(index);
    return true;
  }

  #noticeCancel(index: number): void {
    this.#phase.cancel = new StoppedError('cancelled', 'cancelled');
    this.#beginsAt = this.#seen = Math.max(this.#seen, index + 1);
    for (const call of this.#bodies.onCancel(index)) this.#rejectAsCancelled(call);
    this.#host.onCancel(this.#phase.cancel);
  }

  #rejectAsCancelled(call: Call): void {
    if (this.#bodies.due.delete(call)) this.#open.delete(call.key);
    this.#bodies.backoffs.delete(call);
    if (call.kind === 'step') this.#unanswered.calls.add(call);
    this.#turns.reserve()(() => {
      this.#unanswered.calls.delete(call);
      call.reject(this.#phase.cancel);
    });
  }

  /** Schedules `#advance` for when the handler has reacted to all the answers that it has got. */
  #schedule(): void {
    if (this.#isScheduled || this.#phase.hasEnded) return;
    this.#isScheduled = true;
    this.#bodies.backoffs.wake();

    this.#host.clock.soon(() => {
      this.#isScheduled = false;
      try {
        scopes.run(NO_SCOPE, () => this.#advance());
      } catch (error) {
        // The managers never look inside payloads, so a signal's payload may be invalid.
        this.#abort(
          codedError('invalidPayload', `a stored value cannot be read: ${safeString(error)}`),
        );
      }
    });
  }

  #advance(): void {
    if (this.#phase.hasEnded) return;

    if (!this.#phase.isAborted) {
      if (this.#wouldSkipOutcome() && this.#lingers()) return;

      const isCancelDelayed =
        this.#phase.cancel === null &&
        this.#phase.name === 'running' &&
        this.#added.delayCancel(this.#turns);
      if (!isCancelDelayed && (this.#deliverCancel() || this.#turns.deliverNext())) {
        this.#linger.onActivity();
        this.#schedule();
        return;
      }

      if (!isCancelDelayed && !this.#turns.isEmpty && this.#phase.name === 'running') return;
      this.#bodies.start(isCancelDelayed);
    }

    const end = this.#bodies.isRunning || this.#sync.isBusy ? null : this.#findEnd();
    if (end?.type === 'suspended' && this.#bodies.leavesRetry) {
      // Stop now, so that the task can continue on another worker without waiting for the drain to
      // end.
      this.stop('shutdown');
      return;
    }

    if (end?.type === 'suspended' && this.#bodies.isInBackoff) {
      this.#bodies.backoffs.rest(this.#sync.length);
      return;
    }

    if (end === null || (end.type === 'suspended' && this.#lingers())) return;
    this.#lastNotes.write(end, this.#phase.stop);
    if (!this.#sync.isBusy) this.#end(end);
  }

  #end(end: RunEnd): void {
    const steps = [...this.#open.values()].filter(({ kind }) => kind === 'step');
    // Open steps are rejected below, which makes the handler continue. That must not be mistaken
    // for a suspension that came too early, so only a run without open steps may resume its task.
    const mayResume =
      end.type === 'suspended' && this.#phase.name === 'running' && steps.length === 0;

    this.#phase.end(mayResume ? 'suspending' : 'ended');
    this.#sync.close();
    this.#linger.onRunEnd();
    if (mayResume)
      this.#host.clock.soon(() => {
        if (this.#phase.name === 'suspending') this.#phase.end('suspended');
      });

    this.#host.onEnd(end);
    if (!this.#host.isWorkerClosing() && !this.#bodies.leavesRetry)
      this.#unanswered.reject(steps, describeEnd(end));
  }

  /**
   * Whether the history has an earlier answer, for a call that this run has not made yet.
   * Delivering the next answer now would change the order of the answers.
   */
  #wouldSkipOutcome(): boolean {
    const cancelIndex = this.#phase.cancel === null ? this.#replay.cancelIndex : null;
    const next = Math.min(this.#turns.nextIndex, cancelIndex ?? Number.POSITIVE_INFINITY);
    return Number.isFinite(next) && this.#replay.hasOutcomeBetween(this.#seen, next);
  }

  #lingers(): boolean {
    const mayGoOn = this.#phase.name === 'running' && this.#phase.stop === null;
    return mayGoOn && this.#linger.wait(() => this.#schedule());
  }

  /**
   * Decides how the run ends, once no body is running and no write is under way. Returns null if
   * the handler is still busy with code outside its steps.
   */
  #findEnd(): RunEnd | null {
    const { abortion, handlerEnd, stop } = this.#phase;
    if (abortion !== null) return abortion;

    const isWaiting = [...this.#open.values()].some(({ kind, isAbandoned }) =>
      handlerEnd === null ? !isAbandoned : kind === 'step',
    );
    if (!isWaiting && handlerEnd?.type !== 'continued') return handlerEnd;
    if (stop !== null) return { type: 'stopped', reason: stop.reason };

    const { length } = this.#sync;
    if (!isWaiting) {
      const { nextInputIndex } = this.#replay;
      return { type: 'suspended', request: { length, nextInputIndex }, waits: 'its next run' };
    }
    return {
      type: 'suspended',
      request: { length },
      waits: describeWaits(
        [...this.#open.values()].map(({ kind, name }) => ({
          kind: kind === 'step' ? 'backoff' : kind,
          name,
        })),
      ),
    };
  }
}
