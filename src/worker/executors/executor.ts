/**
 * The contract between the worker and its executors, and the functions that build outcomes. An
 * executor runs attempts of one type of task: programs (exec/), functions (handler/) or containers
 * (docker/). The worker calls `Executor.start`, gets a `RunningAttempt`, hears from it through
 * `ExecutorHooks`, and finally reports its `ExecutionOutcome` to the cluster.
 */
import type { Static } from 'typebox';
import { nonDefaultFields } from '../../cluster/codec/fields.ts';
import type { ReportVerdict } from '../../model/command.ts';
import type { HealthCheck } from '../../model/service.ts';
import type { HistoryPage, HistoryWrite, SuspendRequest } from '../../model/steps/history.ts';
import {
  type CollectedFiles,
  NO_RESULT,
  type AttemptResult as ResultWith,
} from '../../model/task.ts';
import type { RetryHints } from '../../model/tasks/attempts.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import type {
  Assignment,
  ChildRequest,
  ReportedResultSchema,
} from '../../protocol/schemas/workers.ts';
import type { ResultsPage } from '../../protocol/schemas/workflows.ts';
import type { FolderEntries, FolderEntry } from '../../shared/folder-archive.ts';
import type { AttemptResources } from '../resources/attempt-resources.ts';
import type { ResourceSample } from '../resources/cgroups.ts';
import type { CommandStarter } from './command.ts';
import type { AttemptOutput } from './output.ts';

/** This variable is 1 in the temporary instance in which a restore loads a dump. */
export const TEMPORARY_VARIABLE = 'QUORATE_TEMPORARY_INSTANCE';

/**
 * What an attempt has left: its exit code or signal, the end of its output, and its value or error.
 */
export type AttemptResult = ResultWith<SerializedValue>;
export type ReportedResult = Static<typeof ReportedResultSchema>;

/**
 * Why an attempt must end early. `superseded` means that the attempt's result no longer counts.
 * `preempted` means that more urgent work needs the room, and that the task will run again later.
 */
export type StopReason =
  'cancelled' | 'superseded' | 'timeout' | 'deadline' | 'shutdown' | 'preempted';

/**
 * Whether an attempt that is stopped for this reason keeps its own outcome, if it finishes without
 * having noticed the stop.
 */
export const mayRunToEnd = (reason: StopReason | null): boolean =>
  reason === 'shutdown' || reason === 'preempted';

/** How an attempt finished. `bytes` is the approximate length of the result as JSON. */
export interface ExecutionOutcome extends RetryHints {
  /**
   * `released` means that the worker has given the attempt back, for example at a shutdown. That
   * does not use up an attempt, unless the task has `maxAttempts: 1`.
   */
  readonly state: 'succeeded' | 'failed' | 'timedOut' | 'cancelled' | 'released';
  /** What is stored with the task. */
  readonly result: AttemptResult;
  /** The approximate length of `result` as JSON, by which reports are split. */
  readonly bytes: number;
  /** With `released`: a handler waits until its history has more than `length` entries. */
  readonly suspend?: SuspendRequest;
  /** When the call of the attempt's batch began. The wait before that is not run time. */
  readonly startedAt?: number | undefined;
}

/** An attempt that an executor has started. */
export interface RunningAttempt {
  /**
   * Asks the attempt to end, and forces it to end after `graceMs`. The first reason counts, and
   * later calls can only shorten the wait. Unless `isWorkerClosing` is set, the worker will run
   * other attempts afterwards, even if the reason is `shutdown`.
   */
  stop(reason: StopReason, graceMs: number, isWorkerClosing?: boolean): void;
  /** Settles exactly once, never rejects. */
  readonly done: Promise<ExecutionOutcome>;
  /**
   * Returns null if nothing of the attempt runs any more. Otherwise a part of it could not be
   * ended, and the promise resolves when that part is gone. Called at most once, after `done`.
   */
  leftover?(): Promise<void> | null;
  /** Whether the attempt can outlive this worker process, and be adopted by the next process. */
  readonly isAdoptable?: boolean;
  /** Stops watching an adoptable attempt, and leaves it running. `done` may never settle. */
  detach?(): void;
  /**
   * Reads the attempt's use of CPU and memory. Resolves with null, or rejects, if this node cannot
   * measure them. Returns undefined while the program or container is not running.
   */
  measure?(): Promise<ResourceSample | null> | undefined;
  /** Starts a command beside the attempt's program. Called only after `onStarted`. */
  readonly startCommand?: CommandStarter | undefined;
}

/** An attempt whose container an earlier process of this worker has started. */
export interface AdoptedAttempt {
  readonly assignment: Assignment;
  readonly ranMs: number;
  /** The resources that the container was created with. */
  readonly resources: AttemptResources;
}

/**
 * Reads the page of results at `cursor`, or with null the first. Rejects if the attempt is stopped.
 */
export type ResultReader = (cursor: string | null) => Promise<ResultsPage>;

/** The cluster's answer to a write. `length` is that of the history afterwards. */
export interface WriteResult {
  readonly verdict: ReportVerdict;
  readonly length?: number;
  readonly error?: string;
}

/**
 * Access to the history of a handler's task: the list of entries in which the cluster stores the
 * outcomes of the task's steps and waits. Calls wait for a leader, and reject only if the attempt
 * is over.
 */
export interface HistoryPort {
  /**
   * Set in a test cluster. Its clock stands still, so the chunks that steps emit must not wait for
   * a timer.
   */
  readonly sendsChunksAtOnce?: boolean;
  write(write: HistoryWrite<ChildRequest[]>): Promise<WriteResult>;
  /** Without `valuesFrom`, the page has no checkpoint values. */
  read(from: number, valuesFrom?: number): Promise<HistoryPage>;
  /** Reads a page of the results of the children with this name. */
  readChildren(name: string, cursor: string | null): Promise<ResultsPage>;
  /**
   * Reads a page of the children that the entry at `index` has started, and that have not
   * succeeded.
   */
  readFailedChildren(index: number, cursor: string | null): Promise<ResultsPage>;
  /** Resolves when the worker's own check of the rate limits allows the retry of a step. */
  admitRetry(): Promise<void>;
  /** Stops the attempt's timeout. It begins anew when the history is longer than `length`. */
  pauseTimeout(length: number): Promise<void>;
  /** Gives the attempt its whole timeout from now. */
  restartTimeout(): Promise<void>;
  /**
   * Makes the timeout or shutdown of this attempt a suspension, even if its thread must be ended.
   */
  suspendAfterStop(): Promise<void>;
  /** Calls the one listener with the announced length of the history, now and whenever it grows. */
  watch(listener: (length: number) => void): void;
  /** Calls the one listener when the worker begins to close, or at once if it has begun already. */
  watchClosing(listener: () => void): void;
}

/**
 * Runs a health check beside an attempt. `error` is null if the check has succeeded. The runner
 * calls `onStarted` when it sees that the command has begun, unless the command has already ended
 * by then. `isRunning` looks whether the command is still running, and never rejects.
 */
export type CommandRunner = (
  argv: readonly string[],
  signal: AbortSignal,
  onStarted: (isRunning: () => Promise<boolean>) => void,
) => Promise<{ readonly error: string | null; readonly output: string }>;

/** A CommandRunner rejects with this error if the container engine is to blame for the failure. */
export class CheckNotRunError extends Error {}

/** The container of an instance. */
export interface StartedContainer {
  readonly exec: CommandRunner;
  /** The container's IP address in its network, or null if it has none. */
  readonly address: string | null;
  /** Tells the network whether the service's host name should lead to this container. */
  setHealthy?(isHealthy: boolean): void;
  /** null if the image has no digest from its repository. */
  readonly imageDigest: string | null;
  readonly imageVolumes?: readonly string[];
  /** The TCP ports that the image declares with EXPOSE. */
  readonly exposedPorts?: readonly number[];
  /** The image's own check, or null. Failures within `startPeriod` (milliseconds) do not count. */
  readonly healthCheck: (HealthCheck & { readonly startPeriod: number }) | null;
}

/** How an executor reports to the worker while an attempt runs. */
export interface ExecutorHooks {
  /** Called once when a container runs, or when a program is launched, which may still fail. */
  onStarted?(container?: StartedContainer): void;
  /**
   * Called once when a container is seen to have exited. The outcome usually follows at once, but
   * it has to wait if the container engine is down.
   */
  onExited?(): void;
  /** Called while an instance cannot start, because another writes to one of its mounts. */
  onWaiting?(reason: string): void;
  /** Called if a handler outlasts its stop timeout, but may still succeed. */
  onStuck?(outcome: ExecutionOutcome): void;
  /** Reports the progress: `fraction` from 0 to 1, a short message, and checked JSON `data`. */
  progress(fraction: number | null, message: string | null, data?: unknown): void;
  /** Receives what the attempt writes. */
  readonly output: AttemptOutput;
  /** Undefined if the task has no dependencies. */
  readonly readResults?: ResultReader | undefined;
  /**
   * Yields the files that were sent with the task, and throws if they cannot be fetched or the
   * attempt is stopped. `signal` replaces that stop. Undefined if the task has none.
   */
  readonly readSent?: ((signal?: AbortSignal) => AsyncIterable<FolderEntry>) | undefined;
  /** Keeps the files that the attempt has collected. Undefined if this worker has no disk for them. */
  readonly storeFiles?:
    | ((entries: FolderEntries, hasFailed: boolean) => Promise<CollectedFiles>)
    | undefined;
  /** Returns the history of a handler's task. */
  openHistory?(): HistoryPort;
  /** Appends a note for any attempt of this worker that has suspended, which makes its task due. */
  readonly resume?: (taskId: string, epoch: number, write: HistoryWrite<never>) => void;
}

/** Runs attempts of one task type. `start` must not throw: it returns a failed attempt instead. */
export interface Executor {
  /** Starts one attempt, and returns at once. `resources` has its devices and secrets. */
  start(assignment: Assignment, hooks: ExecutorHooks, resources?: AttemptResources): RunningAttempt;
  /**
   * Prepares and checks the run of a service without starting it. Without this, every run passes.
   */
  readonly preflight?: Executor['start'];
  /** Unless this returns null, the attempt waits for the reservation, and is started through it. */
  reserve?(assignment: Assignment): Reservation | null;
  /** Says that no more tasks are coming, so running attempts must not wait for a batch to fill. */
  drain?(): void;
}

/** What an attempt needs before it begins, such as a free process. Its timeout does not run yet. */
export interface Reservation extends Pick<Executor, 'start'> {
  /**
   * Resolves with null if the attempt may start, or with the reason why it returns to the cluster.
   */
  readonly ready: Promise<string | null>;
  /** The attempt waits for the other items of its batch, and they all start at the same moment. */
  readonly startsWithBatch?: boolean;
  /** Called when the attempt has ended, whether or not it was started. */
  release(): void;
}

/** The longest value of a result, as JSON. */
export const MAX_VALUE_BYTES = 1 << 20;
/** Longer error texts are cut. */
const MAX_ERROR_CHARS = 16_384;
/** Estimates for the size of a result as JSON: its fixed fields, and one number in a list. */
const BASE_RESULT_BYTES = 200;
const NUMBER_BYTES = 6;

export const failure = (error: string): ExecutionOutcome => createOutcome('failed', { error });

export const finishedAttempt = (outcome: ExecutionOutcome): RunningAttempt => ({
  stop() {},
  done: Promise.resolve(outcome),
});

/** Failures that happen before any of the task's code runs, and may not happen on another node. */
const REJECTION_CODES = new Set([
  'exclusiveUnsupported',
  'grantMissing',
  'imageNotFound',
  'imageVolumeNotKept',
  'mountMissing',
  'mountNotAllowed',
  'networkMissing',
  'networkNotAllowed',
  'secretMissing',
  'ulimitNotAllowed',
  'userNotAllowed',
  'volumeMissing',
]);

/** A failure with a code, which is also the beginning of the text. */
export const codedFailure = (
  code: string,
  message: string,
  fields: Partial<AttemptResult> = {},
): ExecutionOutcome => ({
  ...createOutcome('failed', {
    ...fields,
    error: `${code}: ${message}`,
    errors: [{ name: 'Error', message, code }],
  }),
  ...(REJECTION_CODES.has(code) && { rejected: true }),
});

/** Describes a thrown value. It can be anything, even a proxy that throws when it is converted. */
export function safeString(thrown: unknown): string {
  try {
    return String(thrown);
  } catch {
    return 'something that cannot be described';
  }
}

export function createOutcome(
  state: ExecutionOutcome['state'],
  fields: Partial<Omit<AttemptResult, 'value'>>,
  valueBytes = 0,
): ExecutionOutcome {
  const { error = null } = fields;
  const result: AttemptResult = {
    ...NO_RESULT,
    ...fields,
    error:
      error !== null && error.length > MAX_ERROR_CHARS
        ? `${error.slice(0, MAX_ERROR_CHARS)}...`
        : error,
  };

  const outputBytes =
    result.output.length +
    (result.outputBase64?.length ?? 0) +
    NUMBER_BYTES * (result.outputSegments.length + (result.outputTimes?.length ?? 0));
  const errorBytes =
    (result.error?.length ?? 0) +
    (result.errors.length > 0 ? JSON.stringify(result.errors).length : 0);
  return { state, result, bytes: BASE_RESULT_BYTES + outputBytes + errorBytes + valueBytes };
}

/** Adds the output of the attempt, if there is some. */
export function withOutput(outcome: ExecutionOutcome, output: AttemptOutput): ExecutionOutcome {
  // PERF: most handlers write nothing.
  if (output.total === 0) return outcome;
  const written = output.result();
  return {
    ...outcome,
    result: { ...outcome.result, ...written },
    bytes:
      outcome.bytes + written.output.length + NUMBER_BYTES * (written.outputTimes?.length ?? 0),
  };
}

/** The default of each field that a report can have. NO_RESULT lacks the optional fields. */
const REPORTED_FIELDS = {
  ...NO_RESULT,
  payload: undefined as never,
  dateRuns: undefined as never,
  outputTimes: undefined as never,
  files: undefined as never,
};

/** PERF: omits default values, which would be most of a report's bytes. */
export const toReportedResult = (result: AttemptResult): ReportedResult =>
  nonDefaultFields<AttemptResult>(REPORTED_FIELDS, result);

/** The state of an attempt that was told to stop, even if it then succeeded. */
export function stoppedState(reason: StopReason): ExecutionOutcome['state'] {
  switch (reason) {
    case 'cancelled':
    case 'superseded':
      return 'cancelled';
    case 'timeout':
    case 'deadline':
      return 'timedOut';
    // The task is not to blame.
    case 'preempted':
    case 'shutdown':
      return 'released';
  }
}

export function formatStopReason(reason: StopReason, timeoutMs: number): string {
  switch (reason) {
    case 'cancelled':
    case 'superseded':
    case 'preempted':
      return reason;
    case 'timeout':
      return `timed out after ${timeoutMs} ms`;
    case 'deadline':
      return 'the deadline has passed';
    case 'shutdown':
      return 'worker shutting down';
  }
}

/** The outcome of an attempt that was told to stop. `suffix` continues the text of its error. */
export const stoppedOutcome = (
  reason: StopReason,
  timeoutMs: number,
  fields: Partial<AttemptResult> = {},
  suffix = '',
): ExecutionOutcome =>
  createOutcome(stoppedState(reason), {
    ...fields,
    error: formatStopReason(reason, timeoutMs) + suffix,
  });

/**
 * Marks a released attempt as never started, so that it does not count. Even a task with
 * `maxAttempts: 1` may then run again.
 */
export const asUnstarted = (outcome: ExecutionOutcome): ExecutionOutcome =>
  outcome.state === 'released' ? { ...outcome, rejected: true } : outcome;

export const stoppedBeforeStart = (reason: StopReason, timeoutMs: number): ExecutionOutcome =>
  asUnstarted(stoppedOutcome(reason, timeoutMs, {}, ' before it was started'));
