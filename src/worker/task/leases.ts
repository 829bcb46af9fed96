import { pause } from '../../client/retry.js';
import type { Clock, Timer } from '../../shared/clock.js';
import type { MonotonicTime } from '../../model/time.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { ConnectionPort } from '../connection/port.js';
import type { AttemptLease } from '../resources/attempt-resources.js';

/** Fractions of a lease: the renewal interval, and the longest wait from stop signal to SIGKILL. */
const RENEW_SHARE = 1 / 5;
const GRACE_SHARE = 1 / 5;
/** The share of a lease after which an unanswered renewal is repeated. */
const TIMEOUT_SHARE = 2 / 5;
/** The pause after a renewal that failed or was refused. */
const RETRY_MS = 200;

interface LeaseEvents {
  /** The attempt may start. */
  onAcquired(): void;
  /** The attempt must be gone within `graceMs`. The lease is not renewed any more. */
  onExpiring(graceMs: number): void;
}

/** The lease of one exclusive attempt, on the worker's monotonic clock. */
export class Lease implements AttemptLease {
  readonly assignment: Assignment;
  readonly durationMs: number;
  expiresAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  renewAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  onRenewed: () => void = () => {};
  readonly #clock: Clock;
  readonly #events: LeaseEvents;
  readonly #graceMs: number;
  /** null until the lease is acquired. */
  #timer: Timer | null = null;

  constructor(assignment: Assignment, durationMs: number, clock: Clock, events: LeaseEvents) {
    this.assignment = assignment;
    this.durationMs = durationMs;
    this.#clock = clock;
    this.#events = events;
    this.#graceMs = Math.min(assignment.stopTimeout, durationMs * GRACE_SHARE);
  }

  get isExpired(): boolean {
    return this.#timer !== null && this.#clock.nowMs() >= this.expiresAt;
  }

  /** The leader has granted a request that was sent at `sentAt`. */
  renew(sentAt: MonotonicTime): void {
    const nowMs = this.#clock.nowMs();
    const isFirst = this.#timer === null;
    // Ignore a renewal that comes too late. After a freeze it can be read before the expiry timer
    // fires, although the watchdog may already have killed the attempt.
    if (!isFirst && nowMs >= this.expiresAt - this.#graceMs) return;
    const remainingMs = sentAt + this.durationMs - nowMs;
    if (remainingMs <= this.#graceMs) return;
    this.expiresAt = sentAt + this.durationMs;
    this.renewAt = sentAt + this.durationMs * RENEW_SHARE;
    this.#timer?.cancel();
    this.#timer = this.#clock.after(remainingMs - this.#graceMs, () => this.#expire());
    if (isFirst) this.#events.onAcquired();
    else this.onRenewed();
  }

  close(): void {
    this.#timer?.cancel();
  }

  #expire(): void {
    this.renewAt = Number.POSITIVE_INFINITY;
    this.#events.onExpiring(Math.max(0, this.expiresAt - this.#clock.nowMs()));
  }
}

/** The leases of a worker's exclusive attempts. One request renews all of them. */
export class Leases {
  readonly #clock: Clock;
  readonly #leases = new Set<Lease>();
  #wake: () => void = () => {};

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(lease: Lease): void {
    this.#leases.add(lease);
    this.#wake();
  }

  remove(lease: Lease): void {
    lease.close();
    this.#leases.delete(lease);
  }

  /** Renews the leases at this leader until `signal` is aborted. */
  async renew(
    connection: ConnectionPort,
    leader: string,
    nodeId: string,
    signal: AbortSignal,
  ): Promise<void> {
    signal.addEventListener('abort', () => this.#wake(), { once: true });
    while (!signal.aborted) {
      const leases = [...this.#leases].filter(({ renewAt }) => renewAt < Number.POSITIVE_INFINITY);
      const sentAt = this.#clock.nowMs();
      const waitMs = smallest(leases, ({ renewAt }) => renewAt - sentAt);
      if (waitMs > 0) {
        await this.#wait(waitMs);
        continue;
      }
      const attempts = leases.map(({ assignment: { taskId, epoch } }) => ({ taskId, epoch }));
      const result = await connection.call(
        leader,
        'renewLeases',
        { params: { id: nodeId }, query: {}, body: { attempts } },
        { timeoutMs: smallest(leases, ({ durationMs }) => durationMs * TIMEOUT_SHARE), signal },
      );
      const renewed = new Set(result.kind === 'ok' ? result.response.renewed : []);
      for (const lease of leases)
        if (this.#leases.has(lease) && renewed.has(lease.assignment.epoch)) lease.renew(sentAt);
      if (leases.some(({ renewAt }) => renewAt <= sentAt))
        await pause(this.#clock, RETRY_MS, signal);
    }
  }

  /** Ends early for a new lease, and at the end of the session. */
  #wait(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = Number.isFinite(ms) ? this.#clock.after(Math.ceil(ms), resolve) : null;
      this.#wake = () => {
        timer?.cancel();
        resolve();
      };
    });
  }
}

const smallest = (leases: readonly Lease[], measure: (lease: Lease) => number): number =>
  leases.reduce((least, lease) => Math.min(least, measure(lease)), Number.POSITIVE_INFINITY);
