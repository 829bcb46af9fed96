/*
 * What the worker knows of one attempt, from its assignment until its outcome is queued.
 * attempts.ts moves the attempt through these phases:
 *
 *   waiting    for the end of an older attempt of its task, and for a slot, a lease, a thread or
 *              devices, as far as it needs them. `run` is null
 *   running    an executor runs the attempt's code. Most attempts end from here
 *   stopping   the attempt was told to stop, for example by a cancel. `stopReason` is set
 *   stuck      the stop timeout is over, but some *leftover* code still runs, such as a handler
 *              that ignores its signal. The outcome is held back until that code has ended
 */

import { DEFAULT_QUEUE } from '../../model/queue.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Timer } from '../../shared/clock.ts';
import type {
  AdoptedAttempt,
  Reservation,
  RunningAttempt,
  StopReason,
} from '../executors/executor.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { type AttemptResources, NO_ATTEMPT_RESOURCES } from '../resources/attempt-resources.ts';
import type { Lease } from './leases.ts';
import type { RemoteHistory } from './step-history.ts';

export class Attempt {
  readonly assignment: Assignment;
  /** Whether an earlier process of the worker started the attempt, and chose its resources. */
  readonly isAdopted: boolean;
  /** How long an adopted attempt has run under the earlier process. Otherwise 0. */
  readonly ranBeforeMs: number;

  // What the attempt acquires while it is waiting.

  /** How many of the worker's slots the attempt uses. */
  readonly slots: number;
  /** Only an exclusive attempt has a lease, which is its permission to run for a limited time. */
  lease: Lease | null = null;
  /** The thread or process that will run the attempt, if its executor has a pool of them. */
  reservation: Reservation | null = null;
  resources: AttemptResources;

  // What the attempt has while it is running.

  /** The executor's handle for the running code, or null while the attempt is waiting. */
  run: RunningAttempt | null = null;
  /** When the code began to run, even under an earlier process. Valid once `run` is set. */
  startedAt = 0;
  timeoutTimer: Timer | null = null;
  /** Hides the secrets in the attempt's output. This is null if the attempt has no secrets. */
  mask: SecretMask | null = null;
  /** Aborts the attempt's requests for the results of its dependencies and for its files, if any. */
  readonly resultRequests: AbortController | null;
  /** This is null until the handler uses the task's history, or the managers append to it. */
  history: RemoteHistory | null = null;

  // How the attempt is stopped.

  /** Why the attempt was told to stop, or null. */
  stopReason: StopReason | null = null;
  /** Whether the attempt was told to stop only because its lease is running out. */
  isLeaseLost = false;
  /** A newer attempt of the same task, which begins when this attempt has ended. */
  successor: Attempt | null = null;
  #isAbandoned = false;
  #endLeftoverWait: (() => void) | null = null;

  constructor(assignment: Assignment, adopted: AdoptedAttempt | null) {
    this.assignment = assignment;
    this.isAdopted = adopted !== null;
    this.ranBeforeMs = adopted?.ranMs ?? 0;
    this.slots = assignment.slots ?? 1;
    this.resources = adopted?.resources ?? NO_ATTEMPT_RESOURCES;
    const hasRequests = assignment.hasResults || 'archiveSha256' in assignment.run;
    this.resultRequests = hasRequests ? new AbortController() : null;
  }

  get isStopping(): boolean {
    return this.stopReason !== null;
  }

  /** The cluster no longer counts a superseded attempt, so the worker reports nothing about it. */
  get isSuperseded(): boolean {
    return this.stopReason === 'superseded';
  }

  /** Whether the attempt can outlive this process, for the worker's next process to adopt. */
  get isAdoptable(): boolean {
    return !this.isStopping && this.run?.isAdoptable === true;
  }

  get isAbandoned(): boolean {
    return this.#isAbandoned;
  }

  /** From now on, the worker does not wait for code that runs beyond the stop timeout. */
  abandon(): void {
    this.#isAbandoned = true;
    this.#endLeftoverWait?.();
  }

  /** Resolves when the leftover code has ended, or when `abandon` is called. */
  waitForLeftover(leftover: Promise<void>): Promise<void> {
    return new Promise((resolve) => {
      this.#endLeftoverWait = resolve;
      void leftover.then(resolve);
    });
  }
}

/** The service that an attempt belongs to, or else the queue of its job. */
export function getOwner(assignment: Assignment): { service: string } | { queue: string } {
  const { taskId, queue, run, instance, config } = assignment;
  if (instance !== undefined) return { service: instance.service };
  // The id of a preflight or a `beforeRollout` task begins with its service and a colon.
  if (config !== undefined) return { service: taskId.split(':')[0] as string };
  return { queue: queue ?? (run.type === 'handler' ? run.name : DEFAULT_QUEUE) };
}
