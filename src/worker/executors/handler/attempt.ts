/**
 * One attempt of a task whose work is a handler. In the simple case, the attempt calls the function
 * with its input and a context, and the returned value or the thrown error becomes the outcome.
 * Three things complicate that:
 *
 * - A function cannot be killed, so a stop may end the attempt while the function is still running
 *   (stopping.ts). The end of the attempt (`#hasOutcome`) can then come before the end of the
 *   function (`#isRunOver`).
 * - If the handler uses steps, checkpoints or `emit`, a `Steps` object decides when its run ends
 *   (steps/steps.ts). For example, the task may be suspended while the function awaits a sleep.
 * - Instead of calling the function, an attempt may continue the run that the previous attempt has
 *   suspended (hand-over.ts).
 *
 * An attempt normally goes through `#call`, `onHandlerEnd` (the function has settled), `#onRunEnd`
 * (its steps are stored, too) and `end`.
 */
import type { HistoryEntry } from '../../../model/steps/history.ts';
import { formatErrorChain } from '../../../model/tasks/error-text.ts';
import {
  type AnySchema,
  type ErrorClass,
  type Handler,
  type HandlerContext,
  withInput,
} from '../../../protocol/handlers.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { Decoder } from '../../../shared/payload.ts';
import type { AttemptResources } from '../../resources/attempt-resources.ts';
import { countHandler } from '../../shared/native-hang-limit.ts';
import { describeEnd, type HandlerEnd, type RunEnd, type StepsHost } from '../../steps/calls.ts';
import { isChild, withDetails } from '../../steps/failed-children.ts';
import { loadHistory, NO_HISTORY, type StoredHistory } from '../../steps/history.ts';
import { followsBackoff } from '../../steps/limiter-waits.ts';
import {
  captureInput,
  type ParsedInput,
  type ResumedInput,
  resumeInput,
} from '../../steps/parsed-input.ts';
import { Pacer } from '../../steps/replay-pace.ts';
import { Steps } from '../../steps/steps.ts';
import { isSuspension } from '../../steps/unsettled-calls.ts';
import { isThenable } from '../../steps/values/json-loss.ts';
import { describeThrown } from '../describe-thrown.ts';
import { errorToOutcome, StoppedError, SuspendedError, schemaErrors } from '../errors.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
  type HistoryPort,
  type RunningAttempt,
  type StopReason,
  withOutput,
} from '../executor.ts';
import { SecretMask } from '../secret-mask.ts';
import { getDecoder } from '../value-rule.ts';
import { AttemptSignals } from './attempt-signals.ts';
import type { BatchSettings } from './batches/batched.ts';
import type { Batcher } from './batches/batcher.ts';
import { ItemCall } from './batches/item-call.ts';
import { joinBatch } from './batches/join.ts';
import { createContext } from './context.ts';
import { type CodeOwner, runAs } from './current-attempt.ts';
import { takeOverRun, tryKeepRun } from './hand-over.ts';
import type { KeptRuns } from './kept-runs.ts';
import { reportProgress } from './progress.ts';
import { valueToOutcome } from './returned-value.ts';
import { type AttemptOfRun, HandlerRun } from './run.ts';
import { StepOwner } from './step-owner.ts';
import { type StoppableAttempt, Stopping } from './stopping.ts';

/** A handler that has been wrapped in its middleware and in the check of its input. */
interface PreparedHandler {
  readonly run: Handler;
  readonly givenFunction: object;
  readonly errors: readonly ErrorClass[];
}

export interface AttemptOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * How long a handler without a timeout may block the main loop. It is null if the handlers only
   * forward their calls to another process, and so are never the cause of a block.
   */
  readonly maxBlockMs: number | null;
  /** How the handlers get their values. By default, they get JavaScript values. */
  readonly getDecoder?: typeof getDecoder;
  /** Without this, a handler is replayed after every wait. */
  readonly keptRuns?: KeptRuns;
}

/** PERF: this class is on the hot path, so timers and AbortControllers are created lazily. */
export class HandlerAttempt implements RunningAttempt, AttemptOfRun, StoppableAttempt {
  readonly #done = Promise.withResolvers<ExecutionOutcome>();
  readonly done = this.#done.promise;
  onIdleChanged: CodeOwner['onIdleChanged'];
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly resources: AttemptResources;
  readonly #batcher: Batcher;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #maxBlockMs: number | null;
  readonly #keptRuns: KeptRuns | undefined;
  readonly decode: Decoder;
  /** When the attempt times out. Infinity if it has no timeout, or while the timeout is paused. */
  timeoutAt: number;
  wasHandlerCalled = false;
  #hasOutcome = false;
  /** The run is over, as by a return or a suspension. The attempt may have ended before that. */
  #isRunOver = false;
  #resolveLeftover: (() => void) | null = null;

  readonly #stopping: Stopping;
  readonly signals: AttemptSignals;
  #isWorkerClosing = false;
  /** Null unless the handler is batched. */
  #itemCall: ItemCall | null = null;

  readonly #handler: PreparedHandler;
  readonly #run: HandlerRun;
  steps: Steps | null = null;
  /** The input as the handler's schema has parsed it. It is stored when the first step begins. */
  #parsedInput: ParsedInput | null = null;

  constructor(
    assignment: Assignment,
    handler: PreparedHandler,
    input: unknown,
    hooks: ExecutorHooks,
    resources: AttemptResources,
    batcher: Batcher,
    options: AttemptOptions,
  ) {
    this.assignment = assignment;
    this.hooks = hooks;
    this.resources = resources;
    this.#batcher = batcher;
    this.#clock = options.clock;
    this.#logger = options.logger;
    this.#maxBlockMs = options.maxBlockMs;
    this.decode = (options.getDecoder ?? getDecoder)(assignment);
    const now = options.clock.nowMs();
    this.timeoutAt = now + (assignment.timeout || Number.POSITIVE_INFINITY);
    this.#handler = handler;
    this.#keptRuns = options.keptRuns;
    this.#stopping = new Stopping(this, options.clock, options.logger);
    this.signals = new AttemptSignals(this, this.#stopping);

    const kept = options.keptRuns?.take(assignment, resources, now);
    this.#run = kept?.run ?? new HandlerRun(this, now);
    if (kept) this.#continue(kept.ends);
    else if (assignment.history === undefined) this.#call(input);
    else this.#runWithHistory(assignment.history, input);
  }

  /** Takes over the kept run, and tells the run which of its waits have ended. */
  #continue(ends: readonly HistoryEntry[]): void {
    this.steps = takeOverRun(this.#run, this);
    this.#countAsCalled();

    this.steps.continueWith(this.#createStepsHost(), ends);
    this.signals.watchForCancel({ isNew: true });
  }

  #countAsCalled(): void {
    this.wasHandlerCalled = true;
    countHandler(this.#blockLimitMs, 1);
  }

  /** Runs a task that has run before, as soon as the rest of its history has been fetched. */
  #runWithHistory(firstPage: NonNullable<Assignment['history']>, input: unknown): void {
    loadHistory(firstPage, this.#openHistory())
      .then(async (history) => {
        const pacer = new Pacer(this.#clock);
        await pacer.beginReplay(history.entries);

        // After `continueAsNew`, the input of that call replaces the task's own.
        const { continuedWith } = this.getSteps(history, pacer);
        if (this.#stopping.reason === null)
          this.#call(continuedWith === null ? input : this.decode(continuedWith));
        else this.#onRunEnd({ type: 'stopped', reason: this.#stopping.reason });
      })
      .catch((error) => this.#onRunEnd({ type: 'aborted', error }));
  }

  #call(input: unknown): void {
    this.#countAsCalled();
    const { streamLength = 0 } = this.assignment;
    if (streamLength > 0) this.getSteps().restartStream();

    // Even checking whether the result is a promise can throw, because it can run the handler's
    // code through a getter, a proxy or a custom `then`.
    try {
      const run = this.#run;
      const { run: handler } = this.#handler;
      const returned = runAs(run, () => handler(input, createContext(run)));
      if (isThenable(returned))
        returned.then(
          (value) => run.attempt.onHandlerEnd({ type: 'returned', value }),
          (error) => run.attempt.onHandlerEnd({ type: 'threw', error }),
        );
      else this.onHandlerEnd({ type: 'returned', value: returned });
    } catch (error) {
      this.onHandlerEnd({ type: 'threw', error });
    }
  }

  /** Like `withInput`, but a task that has begun its steps keeps the values that it has seen. */
  withParsedInput(
    name: string,
    schema: AnySchema,
    raw: unknown,
    next: (input: unknown) => unknown,
  ) {
    const stored = this.steps?.storedInput;
    if (stored) {
      const resume = ({ input, update }: ResumedInput): unknown => {
        if (update !== null) this.steps?.storeInput(update);
        return next(input);
      };
      const resumed = resumeInput(schema, raw, stored);
      return 'then' in resumed ? resumed.then(resume) : resume(resumed);
    }

    const capture = (input: unknown): unknown => {
      this.#parsedInput = captureInput(raw, input);
      if (this.#parsedInput !== null) this.steps?.storeInput(this.#parsedInput);
      return next(input);
    };
    return withInput(name, schema, raw, capture, schemaErrors);
  }

  joinBatch(settings: BatchSettings, input: unknown, context: HandlerContext): Promise<unknown> {
    this.#itemCall ??= new ItemCall(this.assignment, this.hooks, this.#clock);
    return joinBatch(this.#batcher, settings, {
      attempt: this,
      stopping: this.#stopping,
      itemCall: this.#itemCall,
      input,
      context,
    });
  }

  get hasOutcome(): boolean {
    return this.#hasOutcome;
  }

  get taskId(): string {
    return this.assignment.taskId;
  }

  get epoch(): number {
    return this.assignment.epoch;
  }

  get timeoutMs(): number {
    return this.assignment.timeout;
  }

  step(...values: Parameters<Steps['calls']['step']>): Promise<unknown> {
    // A wait behind a limiter is not the task's fault (steps/limiter-waits.ts). Suspend the task so
    // that it can continue, unless it has only one attempt and so must not start again.
    const timedOutBehindLimiter = this.#stopping.reason === 'timeout' && followsBackoff();
    if (timedOutBehindLimiter && this.assignment.maxAttempts > 1)
      this.#openHistory()
        .suspendAfterStop()
        .catch(() => {});
    return this.getSteps().calls.step(...values);
  }

  #openHistory(): HistoryPort {
    const port = this.hooks.openHistory?.();
    if (port === undefined) throw new Error('steps need the hook openHistory');
    return port;
  }

  getSteps(history: StoredHistory = NO_HISTORY, pacer?: Pacer): Steps {
    if (this.steps !== null) return this.steps;
    this.steps = new Steps(this.#createStepsHost(), history, pacer ?? new Pacer(this.#clock));

    // The steps are created on first use, so tell them what has happened before.
    this.signals.watchForCancel({ isNew: false });
    if (this.#parsedInput !== null) this.steps.storeInput(this.#parsedInput);
    const reason = this.#stopping.reasonForNewWork;
    if (reason !== null) this.steps.stop(reason);
    return this.steps;
  }

  #createMask(): SecretMask {
    return new SecretMask(this.resources.secrets, this.resources.serviceMask);
  }

  #createStepsHost(): StepsHost {
    const port = this.#openHistory();
    const { timeout } = this.assignment;
    const owner = new StepOwner(this.#run, this.epoch);
    return {
      assignment: this.assignment,
      port,
      mask: this.#createMask(),
      clock: this.#clock,
      handlerFunction: this.#handler.givenFunction,
      errorClasses: this.#handler.errors,
      decode: this.decode,
      runBody: (body) => runAs(owner, body),
      getSignal: (isCancellable) => this.getSignal(isCancellable),
      hasNoticedStop: () => this.#stopping.isNoticed,
      onCancel: (error) => {
        const controller = this.signals.getController(true);
        runAs(this, () => this.getSteps().cancelWatch.abort(controller, error));
      },
      hasMiddleware: () => this.#run.hasMiddleware,
      isWorkerClosing: () => this.#isWorkerClosing,
      onIdleChanged: (isIdle) => this.onIdleChanged?.(isIdle),
      getTimeoutAt: () => this.timeoutAt,
      pauseTimeout: (length) => {
        this.timeoutAt = Number.POSITIVE_INFINITY;
        if (timeout > 0) port.pauseTimeout(length).catch(() => {});
      },
      restartTimeout: () => this.restartTimeout(),
      warn: (text) => this.#warn(text),
      resume: (write) => this.hooks.resume?.(this.taskId, this.epoch, write),
      onEnd: (end) => this.#onRunEnd(end),
    };
  }

  getSignal(isCancellable = true): AbortSignal {
    return this.signals.getController(isCancellable).signal;
  }

  /** Logs and progress are dropped after the attempt's end, and while a replay repeats them. */
  admitOutput(): boolean {
    if (this.#hasOutcome) return false;
    return this.steps === null || this.steps.admitOutput();
  }

  progress(value: unknown = null, message: string | null = null): void {
    if (!this.admitOutput()) return;
    // The handler must not replace a message that tells the leader about the item's batch.
    if (this.#stopping.wasDeferred || this.#itemCall?.hasAnnouncedDelay) return;
    reportProgress(this.hooks, value, message, this.resources.secrets);
  }

  /**
   * Aborts the handler's signal, and ends the attempt after `graceMs`. A preempted handler may run
   * for longer than that and still succeed, unless it is also stopped for another reason.
   */
  stop(reason: StopReason, graceMs: number, isWorkerClosing = false): void {
    this.#isWorkerClosing ||= isWorkerClosing;
    this.steps?.stop(reason);
    if (!this.#hasOutcome) this.#stopping.request(reason, graceMs);
  }

  onStopped(error: StoppedError): void {
    this.#itemCall?.withdrawDelay();
    this.signals.abort(error);
  }

  /** The longest time for which this handler could ever block the main loop. */
  get #blockLimitMs(): number {
    if (this.#maxBlockMs === null) return 0;
    const { timeout, stopTimeout } = this.assignment;
    return timeout === 0 ? this.#maxBlockMs : timeout + stopTimeout;
  }

  remainingBlockMs(blockedMs: number): number {
    const { timeout, stopTimeout } = this.assignment;
    if (timeout === 0) return (this.#maxBlockMs ?? Number.POSITIVE_INFINITY) - blockedMs;
    // Code outside the steps can block the event loop even while the timeout is paused.
    const isPaused = this.timeoutAt === Number.POSITIVE_INFINITY;
    const untilTimeoutMs = isPaused ? timeout - blockedMs : this.timeoutAt - this.#clock.nowMs();
    return stopTimeout + untilTimeoutMs;
  }

  get hasRejectedSteps(): boolean {
    return this.steps?.hasRejected ?? false;
  }

  /** Fails the attempt, and aborts its signal to stop the rest of the handler. */
  onUncaughtError(error: unknown): void {
    if (isSuspension(error)) return;

    if (this.#hasOutcome) {
      this.logLateError(error, this.epoch);
      return;
    }

    if (this.steps === null) {
      this.#onRunEnd({ type: 'threw', error });
    } else {
      const hasFailed = this.steps.onUncaughtError(error);
      if (!hasFailed) return;
    }
    this.signals.abort(new StoppedError('superseded', 'the attempt has failed'));
  }

  #warn(text: string): void {
    this.hooks.output.write('stderr', Buffer.from(`${text}\n`));
    this.#logger.log('warn', text, { taskId: this.taskId, epoch: this.epoch });
  }

  logLateError(error: unknown, epoch: number): void {
    const masked = this.#createMask().error(describeThrown(error));
    this.#logger.log(
      'error',
      'a handler threw after its attempt had ended: the result of the attempt does not change',
      { taskId: this.taskId, epoch, error: formatErrorChain(masked) },
    );
  }

  leftover(): Promise<void> | null {
    if (this.#isRunOver) return null;
    return new Promise((resolve) => {
      this.#resolveLeftover = resolve;
    });
  }

  onHandlerEnd(end: HandlerEnd): void {
    // With middleware, NEXT_SETTLED reports when the handler's own code has continued.
    if (!this.#run.hasMiddleware) this.steps?.onContinued();

    if (this.steps === null) this.#onRunEnd(end);
    else this.steps.onHandlerEnd(end);
  }

  #onRunEnd(end: RunEnd): void {
    if (this.wasHandlerCalled && !this.#isRunOver) countHandler(this.#blockLimitMs, -1);
    this.#isRunOver = true;
    this.#resolveLeftover?.();
    if (end.type === 'stopped') this.#stopping.reason ??= end.reason;
    if (!this.#hasOutcome) {
      this.#checkTimeout();
      this.end(this.#toOutcome(end));
    }
    if (end.type === 'returned' || end.type === 'threw') return;

    // The handler's promise may never settle now, so notify its middleware and abort its signal.
    const message = describeEnd(end);
    if (end.type === 'suspended' && tryKeepRun(this.#run, this.#keptRuns, message)) return;

    if (end.type === 'aborted') this.#run.endMiddleware(end.error);
    else if (end.type === 'stopped') this.#run.endMiddleware(this.#stopping.toError(end.reason));
    else if (this.#run.hasMiddleware) this.#run.endMiddleware(new SuspendedError(message));
    this.signals.abort(new StoppedError('superseded', message));
  }

  #toOutcome(end: RunEnd): ExecutionOutcome {
    if (end.type === 'returned')
      return this.#stopping.isReturnValueTrusted
        ? valueToOutcome(end.value, this.assignment, this.resources.secrets)
        : this.#stopping.toOutcome();
    if (end.type === 'stopped' || this.#stopping.reason !== null) return this.#stopping.toOutcome();
    if (end.type === 'suspended') return { ...createOutcome('released', {}), suspend: end.request };

    const outcome = errorToOutcome(end.error, end.type === 'threw' && end.isFinal);
    if (!isChild(this.assignment)) return outcome;
    return withDetails(outcome, end.error, this.#createMask());
  }

  restartTimeout(): void {
    if (this.timeoutMs === 0) return;
    this.timeoutAt = this.#clock.nowMs() + this.timeoutMs;
    this.#openHistory()
      .restartTimeout()
      .catch(() => {});
  }

  /** Checks the timeout directly, because its timer cannot fire while a handler blocks the loop. */
  #checkTimeout(): void {
    const { timeout } = this.assignment;
    // PERF: most tasks have no timeout.
    if (timeout > 0 && this.#clock.nowMs() >= this.timeoutAt) this.#stopping.reason ??= 'timeout';
  }

  end(outcome: ExecutionOutcome): void {
    this.#stopping.onAttemptEnd();
    this.#hasOutcome = true;
    this.#itemCall?.withdrawDelay();
    const reported = this.#itemCall?.toReported(outcome, this.#stopping.reason) ?? outcome;
    this.#done.resolve(withOutput(reported, this.hooks.output));
  }
}
