import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { ConnectionPort } from '../connection/port.ts';
import type { SharedLease } from '../shared/lease.ts';

/** The longest wait from stop signal to SIGKILL, as a share of a lease. */
const GRACE_SHARE = 1 / 5;

interface LeaseOptions {
  readonly connection: ConnectionPort;
  readonly clock: Clock;
  /** The attempt may start. */
  onAcquired(): void;
  /** The attempt must be gone within `graceMs`. The lease is not renewed any more. */
  onExpiring(graceMs: number): void;
}

/** Tells an exclusive attempt when to start and when to stop. The connection renews its lease. */
export class Lease {
  readonly shared: SharedLease;
  readonly #options: LeaseOptions;
  readonly #graceMs: number;
  /** null until the lease is acquired. */
  #timer: Timer | null = null;

  constructor(
    { taskId, epoch, stopTimeout }: Assignment,
    durationMs: number,
    options: LeaseOptions,
  ) {
    this.#options = options;
    this.#graceMs = Math.min(stopTimeout, durationMs * GRACE_SHARE);
    const terms = { taskId, epoch, durationMs, graceMs: this.#graceMs };
    this.shared = options.connection.holdLease(terms, () => {
      this.#watch();
      // `#watch` releases a lease that was granted too late to be of use.
      if (!this.shared.isReleased) options.onAcquired();
    });
  }

  get isExpired(): boolean {
    return this.#timer !== null && this.shared.remainingMs <= 0;
  }

  close(): void {
    this.shared.release();
    this.#timer?.cancel();
  }

  /**
   * Sleeps until only the grace period is left, and sleeps on if the lease was renewed meanwhile.
   */
  #watch(): void {
    const { isReleased, remainingMs } = this.shared;
    if (isReleased) return;
    const waitMs = Math.ceil(remainingMs - this.#graceMs);
    if (waitMs > 0) {
      this.#timer = this.#options.clock.after(waitMs, () => this.#watch());
    } else {
      this.close();
      this.#options.onExpiring(Math.max(0, remainingMs));
    }
  }
}
