/**
 * The types and small functions that the files of this folder share. A *run* is one execution of a
 * handler from its first line, and a *call* is one use of `step`, `sleep` or another wait in that
 * run. steps.ts has the whole model.
 */
import { AsyncLocalStorage, type AsyncResource } from 'node:async_hooks';
import { STEP_MOVED } from '../../model/services/probation.ts';
import type { HistoryWrite, SuspendRequest } from '../../model/steps/history.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import type { ErrorClass, StepContext, UndoContext } from '../../protocol/handlers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Clock } from '../../shared/clock.ts';
import { type Decoder, encodeValue } from '../../shared/payload.ts';
import { readProperty } from '../executors/describe-thrown.ts';
import { codedError, NonRetryableError, type StoppedError } from '../executors/errors.ts';
import { type HistoryPort, type StopReason, safeString } from '../executors/executor.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { followsBackoff, markDelayed, onAnswer } from './limiter-waits.ts';
import type { CallKind, Note } from './replay.ts';
import { toDerivedName } from './requests.ts';
import type { RetryPolicy } from './retries.ts';
import type { TryStream } from './try-stream.ts';

/**
 * What the steps need of their attempt. When another attempt continues the run, all members are
 * replaced, so read them from the host at each use.
 */
export interface StepsHost {
  readonly assignment: Assignment;
  readonly port: HistoryPort;
  /** Knows the secrets of the task, and those of the worker's service. */
  readonly mask: SecretMask;
  readonly clock: Clock;
  /** Only its text is used (failed-runs.ts). */
  readonly handlerFunction: object;
  readonly errorClasses: readonly ErrorClass[];
  /** Turns a stored value into what the handler gets (../executors/value-rule.ts). */
  readonly decode: Decoder;
  /** Runs a step's body on behalf of the attempt (../executors/handler/step-owner.ts). */
  runBody<Value>(body: () => Value): Value;
  getSignal(isCancellable: boolean): AbortSignal;
  /** Whether code has learnt that the attempt must stop, and so may have returned early. */
  hasNoticedStop(): boolean;
  /** The handler has reached the cancel in its history. */
  onCancel(error: StoppedError): void;
  hasMiddleware(): boolean;
  /** Whether the attempt was stopped because its worker closes. */
  isWorkerClosing(): boolean;
  /** Called when the run starts or stops being idle, which means only waiting for a backoff. */
  onIdleChanged(isIdle: boolean): void;
  /** When the timeout ends, on `clock`. Infinity if there is no timeout, or while it is paused. */
  getTimeoutAt(): number;
  /**
   * This method and the next work like those of HistoryPort, and also adjust how long the handler
   * may block the event loop.
   */
  pauseTimeout(length: number): void;
  restartTimeout(): void;
  /** Writes a line to the logs of the task and of its worker. */
  warn(text: string): void;
  /** Ends the suspension with which this run has ended. */
  resume(write: HistoryWrite<never>): void;
  /** Called once, when no body runs and everything is stored. */
  onEnd(end: RunEnd): void;
}

/** How the handler's function has ended. */
export type HandlerEnd =
  | { readonly type: 'returned'; readonly value: unknown }
  /** `isFinal`: the error is stored, so another attempt would only replay it. */
  | { readonly type: 'threw'; readonly error: unknown; readonly isFinal?: boolean };

/**
 * How a run has ended. If the run is aborted, stopped or suspended, the handler's function may
 * still be pending, and whatever it returns or throws later is ignored.
 */
export type RunEnd =
  | HandlerEnd
  | { readonly type: 'aborted'; readonly error: unknown }
  | { readonly type: 'stopped'; readonly reason: StopReason }
  /** `waits` says in words what the task waits for. */
  | { readonly type: 'suspended'; readonly request: SuspendRequest; readonly waits: string };

/** A step or wait that the handler has called. */
export interface Call {
  readonly kind: CallKind;
  readonly name: string;
  /** Identifies the call in the history, and is the same in every run. */
  readonly key: string;
  /** False inside `nonCancellable`, and once a cancel has begun to wait for this step. */
  isCancellable: boolean;
  /** A cancel waits for this step (cancel-after-deploy.ts). */
  delaysCancel?: boolean;
  /** How far the handler had come in its history when it made this call. */
  readonly seen: number;
  /** The code that made the call has ended. */
  isAbandoned?: boolean;
  readonly answer: Promise<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  /** The option `undo` of a step or of children (undos.ts), or the one from irreversible.ts. */
  undo?: ((value: never, context: UndoContext) => unknown) | undefined;
  /** The step has the option `added` (renamed-steps.ts). */
  isAdded?: boolean;
  /** Another step has been open at the same time as this step. */
  isParallel?: boolean;
  /** The children have the option `results: false`. */
  omitsResults?: boolean;
  /** The call is an irreversible step, and its task follows the rule of solo-steps.ts. */
  readonly runsAlone?: boolean;
  /** Null unless the call is a step. */
  step: {
    readonly body: (context: StepContext) => unknown;
    readonly policy: RetryPolicy;
    readonly isIrreversible?: boolean;
    /** The caller's async context, in which every try runs. */
    readonly context: AsyncResource;
    /** The body may run once a `begin` entry with at least this `seen` is stored. */
    readonly beginsAt: number;
  } | null;
}

/**
 * The async context of a step's body, or of `nonCancellable`. A connection that a body opens keeps
 * this scope even after the body has ended, so `owner` is cleared at that point.
 */
export interface Scope {
  owner: StepsHost | null;
  /** The name of the step whose body is running, or null inside `nonCancellable`. */
  readonly step: string | null;
  /** The stream of the body's try. */
  stream?: TryStream;
  /** The body has made a call that fails the task, so its value does not count. */
  isRefused?: boolean;
  /** The body may return early because of a cancel (cancel-watch.ts). */
  wasAborted?: boolean;
}
export const NO_SCOPE: Scope = { owner: null, step: null };
export const scopes = new AsyncLocalStorage<Scope>();

/** A promise that never settles. Unlike an exception, a handler cannot catch it. */
export const forever = (): Promise<never> => new Promise(() => {});

/** The idempotency key of a step. A long name is hashed, because APIs limit the length of keys. */
export const toStepKey = ({ stepKey, taskId }: Assignment, name: string): string =>
  `${stepKey ?? taskId}/${toDerivedName('', name)}`;

/** Four such names and a sentence fit into the `error` of an entry. */
const MAX_SHOWN_NAME_CHARS = 200;

export const toShownName = ({ name }: Pick<Call, 'name'>): string =>
  name.slice(0, MAX_SHOWN_NAME_CHARS).toWellFormed();

export const toEntry = (note: Note) =>
  ({ kind: 'note', payload: encodeValue(note) as SerializedValue }) as const;

export const toWaitError = ({ kind, name }: Call, why: string | undefined): Error =>
  kind === 'children'
    ? codedError('childFailed', `children '${name}': ${why}`)
    : codedError('signalTimeout', `signal '${name}': ${why}`);

export const toInterruption = ({ name }: Call): Error =>
  codedError(
    'stepInterrupted',
    `step '${name}' was interrupted, and has maxAttempts: 1: find out whether its work was done, and retry the task if not`,
  );

export const createMoveError = (): Error =>
  codedError(
    STEP_MOVED,
    'a step has failed while a new version is on probation, so the other version gets its next try',
  );

/** Makes an error of the step machinery, such as a value that cannot be stored, fail the task. */
export const toEngineError = (name: string, error: unknown): Error =>
  error instanceof NonRetryableError
    ? error
    : codedError(
        'invalidStep',
        `'${safeString(name)}': ${safeString(readProperty(error, 'message') ?? error)}`,
      );

export const describeEnd = (end: RunEnd): string =>
  end.type === 'suspended' ? `the task waits for ${end.waits}` : 'the attempt has ended';

/** Creates the promise that a call returns to the handler, and lets limiter-waits.ts observe it. */
export function createAnswer(): Pick<Call, 'answer' | 'resolve' | 'reject'> {
  const { promise: answer, resolve, reject } = Promise.withResolvers<unknown>();
  if (followsBackoff()) markDelayed(answer);

  const observe = (settle: Call['resolve']) => (value: unknown) => {
    onAnswer(answer);
    settle(value);
  };
  return { answer, resolve: observe(resolve), reject: observe(reject) };
}
