import type { MonotonicTime } from '../../model/time.ts';
import type { BodyOf } from '../../protocol/http.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { SharedLease } from '../shared/lease.ts';
import type { LeaseTerms } from './port.ts';

/** The renewal interval, as a share of a lease. */
const RENEW_SHARE = 1 / 5;
/** The share of a lease after which an unanswered renewal is repeated. */
const TIMEOUT_SHARE = 2 / 5;
/** The pause after a renewal that failed or was refused. */
const RETRY_MS = 200;

/** Asks the leader. Resolves to the epochs that it has renewed, which are none after an error. */
type SendRenewal = (body: BodyOf<'renewLeases'>, timeoutMs: number) => Promise<readonly number[]>;

interface HeldLease extends LeaseTerms {
  readonly shared: SharedLease;
  /** Called at the first grant. */
  readonly onAcquired: () => void;
  isAcquired: boolean;
  renewAt: MonotonicTime;
}

/**
 * An exclusive attempt may run only while it has a lease from the leader. This class renews all
 * leases of a worker with one request. A renewed lease counts from the moment at which the request
 * was sent, so that it never ends later for the worker than for the leader.
 */
export class LeaseRenewer {
  readonly #clock: Clock;
  readonly #send: SendRenewal;
  #leases: HeldLease[] = [];
  #timer: Timer | null = null;
  #isSending = false;

  constructor(clock: Clock, send: SendRenewal) {
    this.#clock = clock;
    this.#send = send;
  }

  /** Acquires the lease, and renews it until it is released or about to expire. */
  add(terms: LeaseTerms, shared: SharedLease, onAcquired: () => void): void {
    this.#leases.push({
      ...terms,
      shared,
      onAcquired,
      isAcquired: false,
      renewAt: Number.NEGATIVE_INFINITY,
    });
    if (!this.#isSending) void this.#renew();
  }

  close(): void {
    this.#leases = [];
    this.#timer?.cancel();
  }

  async #renew(): Promise<void> {
    this.#timer?.cancel();
    const leases = this.#leases.filter(isRenewable);
    // A copy, because `add` may append leases that are not part of this request.
    this.#leases = [...leases];
    if (leases.length === 0) return;

    const sentAt = this.#clock.nowMs();
    const attempts = leases.map(({ taskId, epoch }) => ({ taskId, epoch }));
    const timeoutMs = smallest(leases, ({ durationMs }) => durationMs * TIMEOUT_SHARE);
    this.#isSending = true;
    const renewed = new Set(await this.#send({ attempts }, timeoutMs));
    this.#isSending = false;
    // `close` may have been called in the meantime.
    if (this.#leases.length === 0) return;

    const nowMs = this.#clock.nowMs();
    for (const lease of leases) {
      const expiresAt = sentAt + lease.durationMs;
      const isGranted = renewed.has(lease.epoch) && isRenewable(lease);
      // The last `graceMs` of a lease are for stopping the attempt, so more than that must be left.
      const isInTime = expiresAt - nowMs > lease.graceMs;
      if (isGranted && isInTime) {
        lease.shared.extend(expiresAt);
        lease.renewAt = sentAt + lease.durationMs * RENEW_SHARE;
        if (!lease.isAcquired) lease.onAcquired();
        lease.isAcquired = true;
      } else {
        lease.renewAt = nowMs + RETRY_MS;
      }
    }

    const waitMs = smallest(this.#leases, ({ renewAt }) => Math.max(0, renewAt - nowMs));
    this.#timer = this.#clock.after(Math.ceil(waitMs), () => void this.#renew());
  }
}

/**
 * A lease that has entered its grace period must not be extended. If this process was frozen, the
 * response to a renewal can be read when the watchdog has already killed the attempt.
 */
function isRenewable({ shared, isAcquired, graceMs }: HeldLease): boolean {
  if (shared.isReleased) return false;
  return !isAcquired || shared.remainingMs > graceMs;
}

const smallest = (leases: readonly HeldLease[], measure: (lease: HeldLease) => number): number =>
  leases.reduce((least, lease) => Math.min(least, measure(lease)), Number.POSITIVE_INFINITY);
