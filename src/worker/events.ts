import type { Json } from '../model/model.js';
import type { Logger } from '../logger.js';
import type { Assignment } from '../protocol/worker-schemas.js';
import type { ExecutionOutcome } from './executors/executor.js';

interface AttemptEvent {
  readonly taskId: string;
  readonly epoch: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** The name of the handler, or null for a program or container. */
  readonly handler: string | null;
}
export interface SucceededEvent extends AttemptEvent {
  /** What the handler returned, or null for a program or container. */
  readonly value: Json;
}
export interface FailedEvent extends AttemptEvent {
  readonly state: 'failed' | 'timedOut';
  /** The task's error message, with the stack if a handler threw. */
  readonly error: string | null;
  readonly exitCode: number | null;
  readonly signal: string | null;
}

/** Attempts that finished here. The cluster may have assigned the task elsewhere meanwhile. */
export interface WorkerEvents {
  succeeded: SucceededEvent;
  /** The last attempt of the task failed. */
  failed: FailedEvent;
  /** An attempt failed, and the task runs again, here or elsewhere. */
  retrying: FailedEvent;
}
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
    this.#listeners[name].add(listener);
  }

  off<Name extends keyof WorkerEvents>(name: Name, listener: WorkerListener<Name>): void {
    this.#listeners[name].delete(listener);
  }

  /** PERF: creates no event objects without listeners. */
  emitOutcome(
    { taskId, epoch, attempt, maxAttempts, run }: Assignment,
    { state, result }: ExecutionOutcome,
  ): void {
    const common = (): AttemptEvent => ({
      taskId,
      epoch,
      attempt,
      maxAttempts,
      handler: run.type === 'handler' ? run.name : null,
    });
    if (state === 'succeeded')
      this.#emit('succeeded', () => ({ ...common(), value: result.value }));
    else if (state === 'failed' || state === 'timedOut') {
      const { error, exitCode, signal } = result;
      this.#emit(attempt < maxAttempts ? 'retrying' : 'failed', () => ({
        ...common(),
        state,
        error,
        exitCode,
        signal,
      }));
    }
  }

  #emit<Name extends keyof WorkerEvents>(name: Name, createEvent: () => WorkerEvents[Name]): void {
    const listeners = this.#listeners[name];
    if (listeners.size === 0) return;
    const event = createEvent();
    for (const listener of listeners) {
      try {
        listener(event);
      } catch (error) {
        this.#logger.log('error', `a listener of '${name}' threw`, {
          taskId: event.taskId,
          error: error instanceof Error ? error.stack : String(error),
        });
      }
    }
  }
}
