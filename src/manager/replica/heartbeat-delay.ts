import type { ServerId } from '../../../raft/ids.js';
import type { Message } from '../../../raft/message.js';
import type { Timing } from '../shared/config.js';

/**
 * The grace period is this multiple of the observed delay, because the next pause of a busy
 * process, such as a full garbage collection, may be much longer.
 */
const SAFETY_FACTOR = 8;
const MAX_GRACE_TIMEOUTS = 3;
const HALF_LIFE_MS = 30_000;

/**
 * Extends the election timeout while heartbeats arrive late, as TCP does with its retransmission
 * timeout. An election would only add to the load that delays them (docs/decisions/failover.md).
 */
export class HeartbeatDelay {
  readonly #timing: Timing;
  readonly #receivedAt = new Map<ServerId, number>();
  #term = 0;
  #peakTicks = 0;
  #peakAt = 0;
  #transferAt = Number.NEGATIVE_INFINITY;

  constructor(timing: Timing) {
    this.#timing = timing;
  }

  record({ from, term }: Pick<Message, 'from' | 'term'>, nowMs: number): void {
    const { tickMs, heartbeatTicks } = this.#timing;
    if (term !== this.#term) this.#receivedAt.clear();
    this.#term = term;
    const gapMs = nowMs - (this.#receivedAt.get(from) ?? nowMs);
    this.#receivedAt.set(from, nowMs);
    this.recordLag(gapMs - heartbeatTicks * tickMs, nowMs);
  }

  /**
   * Records a late heartbeat, or the lag that the leader reports for its own timers. A leader sends
   * heartbeats before other work, so their delay alone would hide most of its overload.
   */
  recordLag(lateMs: number, nowMs: number): void {
    const { tickMs, electionTicks } = this.#timing;
    // Up to one tick is the usual jitter of timers.
    const lateTicks = lateMs / tickMs - 1;
    const maxTicks = MAX_GRACE_TIMEOUTS * electionTicks;
    const ticks = Math.min(SAFETY_FACTOR * lateTicks, maxTicks);
    const wasOutage = lateTicks > maxTicks + electionTicks;
    if (wasOutage || ticks <= this.#getLagTicks(nowMs)) return;
    this.#peakTicks = ticks;
    this.#peakAt = nowMs;
  }

  /**
   * Records that a long message is on its way between the leader and a follower. That explains why
   * the next heartbeat is late, so the timeout is back to normal soon after the message.
   */
  recordTransfer(peer: ServerId, nowMs: number): void {
    this.#receivedAt.delete(peer);
    this.#transferAt = nowMs;
  }

  /** Whether heartbeats may be waiting behind a long message. */
  isTransferring(nowMs: number): boolean {
    const { tickMs, electionTicks } = this.#timing;
    return nowMs - this.#transferAt < (MAX_GRACE_TIMEOUTS + 1) * electionTicks * tickMs;
  }

  getGraceTicks(nowMs: number): number {
    // A saturated link drops packets, and TCP delivers nothing until it has sent them again.
    return this.isTransferring(nowMs)
      ? MAX_GRACE_TIMEOUTS * this.#timing.electionTicks
      : this.#getLagTicks(nowMs);
  }

  #getLagTicks(nowMs: number): number {
    return Math.floor(this.#peakTicks * 2 ** ((this.#peakAt - nowMs) / HALF_LIFE_MS));
  }
}
