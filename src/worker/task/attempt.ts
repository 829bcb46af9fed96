import { DEFAULT_QUEUE } from '../../model/queue.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { Timer } from '../../shared/clock.js';
import type {
  ExecutionOutcome,
  Reservation,
  RunningAttempt,
  StopReason,
} from '../executors/executor.js';
import type { SecretMask } from '../executors/mask.js';
import type { AttemptResources } from '../resources/attempt-resources.js';
import type { RemoteHistory } from './history.js';
import type { Lease } from './leases.js';

/** What the worker knows of one attempt, from its assignment until its outcome is queued. */
export interface Attempt {
  readonly assignment: Assignment;
  /**
   * This is null while the attempt waits for a slot, its lease, its reservation, its devices, or
   * the end of an older attempt of the same task.
   */
  run: RunningAttempt | null;
  /** How many of the worker's slots the attempt uses. */
  slots: number;
  reservation: Reservation | null;
  resources: AttemptResources;
  /** Whether an earlier process of the worker started the attempt, and chose its resources. */
  readonly isAdopted: boolean;
  /** The lease of an exclusive attempt. It is set when any older attempt of the task has ended. */
  lease: Lease | null;
  /** Whether the attempt was told to stop only because its lease is running out. */
  isLeaseLost: boolean;
  /** Hides the secrets in the attempt's output. This is null if the attempt has no secrets. */
  mask: SecretMask | null;
  /** Why the attempt was told to stop, or null. A superseded attempt is not reported. */
  reason: StopReason | null;
  /**
   * When the attempt began. Until the launch, which adds the current time, this holds an offset:
   * for example, -5000 for an adopted attempt that has already run for 5 s.
   */
  startedAt: number;
  timeout: Timer | null;
  /** A newer attempt of the same task. It starts when this one has ended. */
  next: Attempt | null;
  /**
   * Set if the attempt is superseded or the worker closes. The worker then does not wait for the
   * attempt's code beyond the stop timeout.
   */
  abandoned: boolean;
  /** Set while the attempt's code runs beyond its stop timeout. Call it to give up on that code. */
  stopWaiting: (() => void) | null;
  /** Aborts the attempt's requests for the results of its dependencies. */
  readonly reading: AbortController | null;
  /** This is null until the handler uses the task's history, or the managers append to it. */
  history: RemoteHistory | null;
}

/** The service that an attempt belongs to, or else the queue of its job. */
export function getOwner(assignment: Assignment): { service: string } | { queue: string } {
  const { taskId, queue, run, instance, config } = assignment;
  if (instance !== undefined) return { service: instance.service };
  // The id of a preflight or a `beforeRollout` task begins with its service and a colon.
  if (config !== undefined) return { service: taskId.split(':')[0] as string };
  return { queue: queue ?? (run.type === 'handler' ? run.name : DEFAULT_QUEUE) };
}

export const isAdoptable = ({ run, reason }: Attempt): boolean =>
  reason === null && run?.isAdoptable === true;

export const LEASE_EXPIRED =
  'its lease could not be renewed: the worker did not reach a quorum in time';

/**
 * Rewrites the outcome as `lease: 'expired'` if the end of its lease stopped the attempt. That
 * includes an attempt that the watchdog killed while the worker was frozen.
 */
export function blameLease(
  { lease, isLeaseLost, reason }: Attempt,
  outcome: ExecutionOutcome,
): ExecutionOutcome {
  const wasKilled = isLeaseLost
    ? outcome.state === 'released' || lease?.isExpired
    : reason === null && lease?.isExpired;
  if (!wasKilled || outcome.state === 'succeeded') return outcome;

  const result = { ...outcome.result, error: LEASE_EXPIRED, errors: [], nonRetryable: false };
  return { state: 'released', result, bytes: outcome.bytes, lease: 'expired' };
}
