/**
 * The lease of an exclusive attempt (docs/decisions/tasks.md#attempts). The worker starts counting
 * `leaseDuration` before it asks for a renewal. The leader starts counting only after it has
 * revoked the lease, so the lease ends on the worker first.
 */

export const MAX_LEASE_DURATION_MS = 600_000;

/** The leader's clock is assumed to run at most this many times as fast as a worker's clock. */
const MAX_CLOCK_RATIO = 1.1;
/** The time that a worker's machine has to kill an attempt after the end of its lease. */
export const KILL_MARGIN_MS = 2000;

/** How long after the last possible renewal an attempt has certainly been killed. */
export const leaseWaitMs = (leaseDurationMs: number): number =>
  (leaseDurationMs + KILL_MARGIN_MS) * MAX_CLOCK_RATIO;
