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
  /** null while it waits for a slot, its lease, its reservation, devices, or an older attempt of the same task. */
  run: RunningAttempt | null;
  /** How many of the worker's slots it uses. */
  slots: number;
  reservation: Reservation | null;
  resources: AttemptResources;
  /** An earlier process of the worker has started it, and has given it its resources. */
  readonly isAdopted: boolean;
  /** Set for an exclusive attempt, once it no longer waits for an older one. */
  lease: Lease | null;
  /** It was told to stop only because its lease is running out. */
  isLeaseLost: boolean;
  /** Hides the secrets in its output. null if it has none. */
  mask: SecretMask | null;
  /** Why it was told to stop, or null. A superseded attempt is not reported. */
  reason: StopReason | null;
  /** When the attempt began. Before its launch: minus the time it ran under an earlier process. */
  startedAt: number;
  timeout: Timer | null;
  /** A newer attempt of the same task. It starts when this one has ended. */
  next: Attempt | null;
  /**
   * Set if it is superseded or the worker closes. Its code is not awaited past the stop timeout.
   */
  abandoned: boolean;
  /** Set while its code runs beyond the stop timeout. Ends the wait for it. */
  stopWaiting: (() => void) | null;
  /** Ends its requests for the results of dependencies. */
  readonly reading: AbortController | null;
  /** null until a handler uses it, or managers append to it. */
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
