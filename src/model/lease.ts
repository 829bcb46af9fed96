/*
 * The lease of an exclusive attempt (docs/decisions/attempts.md). The worker counts `leaseDuration` from
 * before it asks for a renewal, and the leader from after it has revoked the lease.
 */

export const MAX_LEASE_DURATION_MS = 600_000;

/** How much faster than a worker's clock the leader's may run. */
const MAX_CLOCK_RATIO = 1.1;
/** The time that a worker's machine has to kill an attempt after the end of its lease. */
export const KILL_MARGIN_MS = 2000;

/** How long after the last possible renewal an attempt has certainly been killed. */
export const leaseWaitMs = (leaseDurationMs: number): number =>
  (leaseDurationMs + KILL_MARGIN_MS) * MAX_CLOCK_RATIO;
