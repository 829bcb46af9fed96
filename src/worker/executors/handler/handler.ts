import { MAX_JSON_DEPTH, NO_HEADERS } from '../../../model/model.js';
import { checkOptions } from '../../../client/check-options.js';
import type { Clock, Timer } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import {
  type AnySchema,
  type Handler,
  type HandlerContext,
  type Handlers,
  type OutputOf,
  withInput,
} from '../../../protocol/handlers.js';
import type { Assignment } from '../../../protocol/schemas/workers.js';
import {
  type ExecutionOutcome,
  codedFailure,
  createOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  MAX_VALUE_BYTES,
  type RunningAttempt,
  type StopReason,
  formatStopReason,
  safeString,
  withOutput,
  stoppedOutcome,
} from '../executor.js';
import { type AttemptResources, NO_ATTEMPT_RESOURCES } from '../../resources/attempt-resources.js';
import { SecretMask } from '../mask.js';
import { abortAndWatch } from './abort.js';
import { checkHandlers } from './describe.js';
import { Steps, type Waits } from './steps.js';
import { describeWaits } from '../../../model/steps/checkpoints.js';
import { applyMiddleware, getMiddleware, ON_SUSPENDED, type Suspendable } from './middleware.js';
import { type CodeOwner, runAs } from './code-owner.js';
import { describeThrown, errorToOutcome, schemaErrors } from '../errors.js';
import { collectResults, streamResults } from '../results.js';
import { formatErrorChain } from '../../../model/error-text.js';
import { decodeValue, encodeValue, isBytes, nestsDeeper, receivedBytes } from '../../../payload.js';
import { EMPTY_MAP } from '../../../model/options/types.js';
import { toProgressData } from './progress.js';

/**
 * Defines the handlers of a worker, by name. Each is a function, or `{ input, run }` with a schema
 * that checks the input first. It returns a JSON value or a Uint8Array, or a promise of one. `undefined` counts as
 * null.
 */
export function defineHandlers<Schemas, H>(
  handlers: H & { readonly [Name in keyof Schemas]: Handler | HandlerWithSchema<Schemas[Name]> },
): H {
  return handlers;
}
/** The compiler infers the schema from `input`, and from that the type of the input of `run`. */
interface HandlerWithSchema<Schema> {
  readonly input?: Schema & AnySchema;
  readonly concurrency?: number;
  readonly run: (input: OutputOf<Schema>, context: HandlerContext) => unknown;
}

/** Returns the handler as a function that checks its input. */
function toFunction(name: string, handler: Handlers[string]): Handler {
  if (typeof handler === 'function') return handler;
  checkOptions(`handler '${name}'`, handler, { input: true, run: true, concurrency: true });
  const { input: schema, run } = handler;
  if (schema === undefined) return run;
  return (rawInput, context) =>
    withInput(name, schema, rawInput, (input) => run(input, context), schemaErrors);
}

/** The reason of a handler's aborted signal. */
export class StoppedError extends Error {
  /** Why the attempt must stop. */
  readonly reason: StopReason;
  /** The worker creates it. `text` becomes the message. */
  constructor(reason: StopReason, text: string) {
    super(text);
    this.name = 'StoppedError';
    this.reason = reason;
  }
}

const MAX_MESSAGE_CHARS = 1024;

export function createHandlerExecutor(options: {
  readonly handlers: Handlers;
  readonly clock: Clock;
  readonly logger: Logger;
  /** How long a handler without a timeout may block the main loop. */
  readonly maxBlockMs: number;
}): Executor {
  checkHandlers(options.handlers);
  const handlers = new Map(
    Object.entries(options.handlers).map(([name, handler]) => [
      name,
      applyMiddleware(getMiddleware(handler), toFunction(name, handler)),
    ]),
  );
  return {
    start(
      assignment: Assignment,
      hooks: ExecutorHooks,
      resources: AttemptResources = NO_ATTEMPT_RESOURCES,
    ): RunningAttempt {
      if (assignment.run.type !== 'handler')
        return finishedAttempt(
          failure(`handler executor: cannot run a task of type ${assignment.run.type}`),
        );
      const handler = handlers.get(assignment.run.name);
      if (handler === undefined) {
        const known = [...handlers.keys()].sort().join(', ');
        return finishedAttempt(
          failure(
            `handlerNotFound: this worker has no handler '${assignment.run.name}'; it has ${known === '' ? 'none' : known}`,
          ),
        );
      }
      let { input } = assignment.run;
      try {
        if (assignment.run.payload !== undefined) input = decodeValue(assignment.run.payload);
      } catch (error) {
        const message = `the input cannot be read: ${(error as Error).message}`;
        return finishedAttempt(codedFailure('invalidPayload', message, { nonRetryable: true }));
      }
      return new HandlerAttempt(assignment, handler, input, hooks, resources, options);
    },
  };
}

const noResults: HandlerContext['results'] = () => collectResults(undefined);
const streamNoResults: HandlerContext['streamResults'] = () => streamResults(undefined);

const GET_SIGNAL = Symbol('getSignal');
interface LazySignal {
  [GET_SIGNAL]: () => AbortSignal;
}
/**
 * PERF: all contexts share one getter. V8 keeps the getter of an object literal in its old
 * generation, from where it would hold each attempt and its input until a full collection.
 */
const SIGNAL_PROPERTY = {
  enumerable: true,
  configurable: true,
  get(this: LazySignal): AbortSignal {
    return this[GET_SIGNAL]();
  },
};

/** PERF: on the hot path, so the timer and the AbortController are created lazily. */
class HandlerAttempt implements RunningAttempt, CodeOwner {
  readonly done: Promise<ExecutionOutcome>;
  readonly #assignment: Assignment;
  readonly #hooks: ExecutorHooks;
  readonly #resources: AttemptResources;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #maxBlockMs: number;
  readonly #startedAt: number;
  #resolve!: (outcome: ExecutionOutcome) => void;
  #finished = false;
  /** The function itself has returned or thrown. */
  #settled = false;
  #onSettled: (() => void) | null = null;
  #stopReason: StopReason | null = null;
  #noticedStop = false;
  #controller: AbortController | null = null;
  #timer: Timer | null = null;
  #steps: Steps | null = null;
  /** Of the innermost middleware, which passes the error outwards. */
  #onSuspended: ((error: Error) => void) | null = null;

  constructor(
    assignment: Assignment,
    handler: Handler,
    input: unknown,
    hooks: ExecutorHooks,
    resources: AttemptResources,
    options: Parameters<typeof createHandlerExecutor>[0],
  ) {
    this.#assignment = assignment;
    this.#hooks = hooks;
    this.#resources = resources;
    this.#clock = options.clock;
    this.#logger = options.logger;
    this.#maxBlockMs = options.maxBlockMs;
    this.#startedAt = options.clock.nowMs();
    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    // Even the check whether the result is a promise can run code of the handler, and throw: a
    // getter, a proxy or its own `then`.
    try {
      const returned = runAs(this, () => handler(input, this.#createContext()));
      if (isThenable(returned))
        returned.then(
          (value) => this.#onReturn(value),
          (error) => this.#onThrow(error),
        );
      else this.#onReturn(returned);
    } catch (error) {
      this.#onThrow(error);
    }
  }

  get taskId(): string {
    return this.#assignment.taskId;
  }

  get epoch(): number {
    return this.#assignment.epoch;
  }

  get timeoutMs(): number {
    return this.#assignment.timeout;
  }

  #createContext(): HandlerContext {
    const { taskId, epoch, attempt, maxAttempts, run, headers = NO_HEADERS } = this.#assignment;
    const { name } = run as { readonly name: string };
    const read = this.#hooks.readResults;
    const context: Omit<HandlerContext, 'signal'> & Partial<LazySignal & Suspendable> = {
      taskId,
      handler: name,
      queue: this.#assignment.queue ?? name,
      group: this.#assignment.group ?? '',
      labels: this.#assignment.labels ?? EMPTY_MAP,
      submittedAt: this.#assignment.submittedAt ?? 0,
      headers,
      epoch,
      attempt,
      maxAttempts,
      devices: this.#resources.devices,
      secrets: this.#resources.secrets,
      volumes: this.#resources.volumes
        ? Object.fromEntries(this.#resources.volumes.map(({ name, path }) => [name, path]))
        : {},
      arrayIndex: this.#assignment.arrayIndex ?? null,
      arraySize: this.#assignment.arraySize ?? null,
      workflowId: this.#assignment.workflowId ?? null,
      workflowStep: this.#assignment.step ?? null,
      parameters: this.#assignment.parameters ?? EMPTY_MAP,
      dependencyTraces: this.#assignment.dependencyTraces ?? null,
      results: read === undefined ? noResults : () => collectResults(read),
      streamResults: read === undefined ? streamNoResults : () => streamResults(read),
      step: (name, body) => this.#getSteps().step(name, body) as never,
      sleep: (name, duration) => this.#getSteps().sleep(name, duration),
      waitForSignal: (name, options) => this.#getSteps().waitForSignal(name, options) as never,
      runChildren: (name, children) => this.#getSteps().runChildren(name, children) as never,
      getCheckpoint: (name) => this.#getSteps().getCheckpoint(name) as never,
      setCheckpoint: (name, value) => this.#getSteps().setCheckpoint(name, value),
      progress: (value, message) => this.#progress(value, message),
      log: (text) => {
        if (!this.#finished)
          this.#hooks.output.write('stdout', Buffer.from(`${safeString(text)}\n`));
      },
    };
    // PERF: computed keys in the literal would be added by slow calls into V8's runtime.
    context[GET_SIGNAL] = () => this.#getSignal();
    context[ON_SUSPENDED] = (listener) => {
      this.#onSuspended = listener;
    };
    return Object.defineProperty(context, 'signal', SIGNAL_PROPERTY) as never;
  }

  #getSteps(): Steps {
    this.#steps ??= new Steps({
      assignment: this.#assignment,
      hooks: this.#hooks,
      secrets: this.#resources.secrets,
      clock: this.#clock,
      throwIfStopped: () => {
        if (this.#stopReason === null && !this.#finished) return;
        this.#noticedStop = true;
        throw this.#stoppedError(this.#stopReason ?? 'superseded');
      },
      suspend: (waits) => this.#suspend(waits),
      fail: (error) => this.#onThrow(error),
    });
    return this.#steps;
  }

  /** The handler stays where it waits, and is collected as garbage. */
  #suspend(waits: Waits): void {
    this.#settled = true;
    this.#onSettled?.();
    const message = `the task waits for ${describeWaits(waits)}`;
    this.#onSuspended?.(Object.assign(new Error(message), { name: 'SuspendedError' }));
    if (this.#finished) return;
    this.#checkTimeout();
    const bytes = JSON.stringify(waits).length;
    const outcome = { ...createOutcome('released', {}, bytes), suspend: waits };
    this.#end(this.#hasCompleted ? outcome : this.#stoppedOutcome());
    this.#abort(new StoppedError('superseded', message));
  }

  /** A handler that has noticed its signal may have ended early. */
  get #hasCompleted(): boolean {
    return this.#stopReason === null || (this.#stopReason === 'shutdown' && !this.#noticedStop);
  }

  #getSignal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#stopReason !== null) this.#abort(this.#stoppedError(this.#stopReason));
    }
    return this.#controller.signal;
  }

  #progress(value: unknown = null, message: string | null = null): void {
    if (this.#finished || this.#stopReason !== null) return;
    const text = message === null ? null : String(message).slice(0, MAX_MESSAGE_CHARS);
    if (typeof value === 'number' && value >= 0 && value <= 1) this.#hooks.progress(value, text);
    // A division by a total of 0 must not fail the task.
    else if (value === null || (typeof value === 'number' && !Number.isFinite(value)))
      this.#hooks.progress(null, text);
    else this.#hooks.progress(null, text, toProgressData(value, this.#resources.secrets));
  }

  stop(reason: StopReason, graceMs: number): void {
    if (this.#finished) return;
    if (this.#stopReason === null) {
      this.#stopReason = reason;
      this.#abort(this.#stoppedError(reason));
    } else if (this.#timer === null) return;
    this.#timer?.cancel();
    this.#timer = this.#clock.after(graceMs, () => {
      this.#logger.log(
        'warn',
        'a handler ignores its signal: it is still running after its stop timeout',
        {
          taskId: this.taskId,
          epoch: this.epoch,
          reason: this.#stopReason,
          graceMs,
        },
      );
      this.#end(this.#stoppedOutcome());
    });
  }

  remainingBlockMs(blockedMs: number): number {
    const { timeout, stopTimeout } = this.#assignment;
    return timeout === 0
      ? this.#maxBlockMs - blockedMs
      : this.#startedAt + timeout + stopTimeout - this.#clock.nowMs();
  }

  /** Fails the attempt, and aborts its signal to stop the rest of the handler. */
  onUncaughtError(error: unknown): void {
    if (this.#finished) {
      const { taskId, epoch } = this;
      const masked = new SecretMask(this.#resources.secrets).error(describeThrown(error));
      this.#logger.log(
        'error',
        'a handler threw after its attempt had ended: the result of the attempt does not change',
        { taskId, epoch, error: formatErrorChain(masked) },
      );
      return;
    }
    this.#onThrow(error);
    this.#abort(new StoppedError('superseded', 'the attempt has failed'));
  }

  /** Abort listeners are handler code, so their errors are attributed to this attempt. */
  #abort(reason: StoppedError): void {
    const controller = this.#controller;
    const onNoticed = (): void => {
      this.#noticedStop = true;
    };
    if (controller !== null) runAs(this, () => abortAndWatch(controller, reason, onNoticed));
  }

  leftover(): Promise<void> | null {
    if (this.#settled) return null;
    return new Promise((resolve) => {
      this.#onSettled = resolve;
    });
  }

  #onReturn(value: unknown): void {
    if (this.#steps?.finish(() => this.#onReturn(value))) return;
    this.#settled = true;
    this.#onSettled?.();
    if (this.#finished) return;
    this.#checkTimeout();
    this.#end(this.#hasCompleted ? valueToOutcome(value) : this.#stoppedOutcome());
  }

  #onThrow(error: unknown): void {
    if (this.#steps?.finish(() => this.#onThrow(error))) return;
    this.#settled = true;
    this.#onSettled?.();
    if (this.#finished) return;
    this.#checkTimeout();
    if (this.#stopReason !== null) this.#end(this.#stoppedOutcome());
    else this.#end(errorToOutcome(error));
  }

  /** The timer of the timeout cannot run while a handler blocks the main loop. */
  #checkTimeout(): void {
    const { timeout } = this.#assignment;
    // PERF: most tasks have no timeout.
    if (timeout > 0 && this.#clock.nowMs() - this.#startedAt >= timeout)
      this.#stopReason ??= 'timeout';
  }

  #end(outcome: ExecutionOutcome): void {
    this.#finished = true;
    this.#timer?.cancel();
    this.#timer = null;
    this.#resolve(withOutput(outcome, this.#hooks.output));
  }

  #stoppedOutcome(): ExecutionOutcome {
    return stoppedOutcome(this.#stopReason as StopReason, this.#assignment.timeout);
  }

  #stoppedError(reason: StopReason): StoppedError {
    return new StoppedError(reason, formatStopReason(reason, this.#assignment.timeout));
  }
}

/** The handler has done its work, so it must not run again. */
const invalidResult = (error: string): ExecutionOutcome =>
  createOutcome('failed', { error, nonRetryable: true });

function valueToOutcome(value: unknown): ExecutionOutcome {
  if (value === undefined || value === null) return createOutcome('succeeded', {});
  let encoded: ReturnType<typeof encodeValue>;
  try {
    encoded = encodeValue(value);
  } catch (error) {
    return invalidResult(`the handler's result cannot be written as JSON: ${safeString(error)}`);
  }
  if (encoded === undefined)
    return invalidResult(`the handler's result cannot be written as JSON: it is a ${typeof value}`);
  // Readers of plain JSON would reject it. Each level takes two characters.
  if (
    typeof encoded === 'string' &&
    encoded.length > 2 * MAX_JSON_DEPTH &&
    nestsDeeper(JSON.parse(encoded), MAX_JSON_DEPTH)
  )
    return invalidResult(
      `the handler's result nests deeper than ${MAX_JSON_DEPTH} levels: flatten it, or return it as a string`,
    );
  return encoded.length <= MAX_VALUE_BYTES
    ? createOutcome('succeeded', { payload: encoded }, receivedBytes(encoded))
    : invalidResult(
        `the handler's result is ${encoded.length} bytes${isBytes(encoded) ? '' : ' of JSON'}; at most ${MAX_VALUE_BYTES} are allowed: store it elsewhere and return where`,
      );
}

const isThenable = (value: unknown): value is PromiseLike<unknown> =>
  value !== null &&
  typeof value === 'object' &&
  typeof (value as { readonly then?: unknown }).then === 'function';
