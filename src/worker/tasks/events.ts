import { checkName } from '../../client/check-options.ts';
import type { Json } from '../../model/task.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Logger } from '../../shared/logger.ts';
import { decodeValue } from '../../shared/payload.ts';
import { inputOf } from '../../shared/payload-queries.ts';
import { resultToError } from '../executors/describe-thrown.ts';
import type { ExecutionOutcome } from '../executors/executor.ts';
import type { OnDecided } from './reports.ts';

interface AttemptEvent {
  /** The id of the task. */
  readonly taskId: string;
  /** The fencing token of the attempt. */
  readonly epoch: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** How many attempts may fail or time out before the task has failed. */
  readonly maxAttempts: number;
  /** The name of the handler, or null for a program or container. */
  readonly handler: string | null;
  /** The input of the handler, or null for a program or container. */
  readonly input: unknown;
}
/** The argument of the event `succeeded`. */
export interface SucceededEvent extends AttemptEvent {
  /** What the handler returned, or null for a program or container. */
  readonly value: Json | Uint8Array;
}
/** The argument of the events `failed` and `retrying`. */
export interface FailedEvent extends AttemptEvent {
  /** How the attempt ended. */
  readonly state: 'failed' | 'timedOut';
  /**
   * The error that the handler threw. It is a copy if the handler ran in a thread, or if secrets
   * are masked.
   */
  readonly error: Error;
  /** The exit code of a program or container, or null if there is none. */
  readonly exitCode: number | null;
  /** The signal that ended a program, such as `SIGKILL`, or null. */
  readonly signal: string | null;
}

/**
 * The events of a worker. Each event is about an attempt that ended on this worker, and is emitted
 * after the cluster has committed what happens to the task.
 */
export interface WorkerEvents {
  /** The task has succeeded. */
  succeeded: SucceededEvent;
  /** The task has failed, and does not run again. */
  failed: FailedEvent;
  /** An attempt failed, and the task runs again, here or elsewhere. */
  retrying: FailedEvent;
}
/** A function that `worker.on` calls with each event of this name. */
export type WorkerListener<Name extends keyof WorkerEvents> = (event: WorkerEvents[Name]) => void;

export class WorkerEmitter {
  readonly #listeners: { readonly [Name in keyof WorkerEvents]: Set<WorkerListener<Name>> } = {
    succeeded: new Set(),
    failed: new Set(),
    retrying: new Set(),
  };
  readonly #logger: Logger;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  on<Name extends keyof WorkerEvents>(name: Name, listener: WorkerListener<Name>): void {
    checkName('Worker', 'event', name, this.#listeners);
    this.#listeners[name].add(listener);
  }

  off<Name extends keyof WorkerEvents>(name: Name, listener: WorkerListener<Name>): void {
    checkName('Worker', 'event', name, this.#listeners);
    this.#listeners[name].delete(listener);
  }

  /** Returns the function that emits the attempt's event. PERF: null without listeners. */
  prepare(
    { taskId, epoch, attempt, maxAttempts, run }: Assignment,
    { state, result }: ExecutionOutcome,
  ): OnDecided | null {
    const { succeeded, failed, retrying } = this.#listeners;
    if (succeeded.size + failed.size + retrying.size === 0) return null;

    // The decision is the state that the cluster has given the task after this outcome.
    return (decision) => {
      const [handler, input] = run.type === 'handler' ? [run.name, inputOf(run)] : [null, null];
      const common = { taskId, epoch, attempt, maxAttempts, handler, input };
      const hasFailed = state === 'failed' || state === 'timedOut';
      const value = decodeValue(result.payload ?? 'null') as Json;

      const toFailedEvent = (): FailedEvent => ({
        ...common,
        state: state === 'timedOut' ? 'timedOut' : 'failed',
        error: resultToError(result),
        exitCode: result.exitCode,
        signal: result.signal,
      });

      if (decision === 'succeeded') this.#emit('succeeded', { ...common, value });
      else if (decision === 'failed') this.#emit('failed', toFailedEvent());
      else if (decision === 'pending' && hasFailed) this.#emit('retrying', toFailedEvent());
    };
  }

  #emit<Name extends keyof WorkerEvents>(name: Name, event: WorkerEvents[Name]): void {
    // The async wrapper catches both an exception and the rejection of an async listener.
    for (const listener of this.#listeners[name])
      (async () => listener(event))().catch((error) =>
        this.#logger.log('error', `a listener of '${name}' threw`, {
          taskId: event.taskId,
          error: error instanceof Error ? error.stack : String(error),
        }),
      );
  }
}
