import type { ServerId } from '../../../../raft/ids.ts';
import type { Message } from '../../../../raft/message.ts';
import type { Timing } from '../../shared/config.ts';

/**
 * The grace period is this multiple of the observed delay, because the next pause of a busy
 * process, such as a full garbage collection, may be much longer.
 */
const SAFETY_FACTOR = 8;
/** The grace period lasts for at most this many election timeouts. */
const MAX_GRACE_TIMEOUTS = 3;
/** Without further delays, the grace period halves in this time. */
const HALF_LIFE_MS = 30_000;
/** An append of this many bytes can fill the queue of a slow link at once. */
const LONG_APPEND_BYTES = 64 << 10;

export const isLongAppend = (message: Message): boolean =>
  message.type === 'appendRequest' &&
  message.entries.reduce((bytes, { data }) => bytes + data.length, 0) >= LONG_APPEND_BYTES;

/**
 * Extends the election timeout while heartbeats arrive late, as TCP does with its retransmission
 * timeout. An election would only add to the load that delays them
 * (docs/decisions/cluster.md#failover). The extension is called the *grace period*.
 */
export class HeartbeatDelay {
  readonly #timing: Timing;
  /** When the last heartbeat or response of each peer arrived in `#term`. */
  readonly #receivedAt = new Map<ServerId, number>();
  #term = 0;
  /** The grace period as it was at `#peakAt`. It has been decaying since. */
  #peakTicks = 0;
  #peakAt = 0;
  #longMessageAt = Number.NEGATIVE_INFINITY;
  #longAppendAt = Number.NEGATIVE_INFINITY;

  constructor(timing: Timing) {
    this.#timing = timing;
  }

  /** Records the arrival of a heartbeat, or of the response to a heartbeat. */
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
    // Even the longest grace period would not have covered such a gap, so the gap is ignored.
    const wasOutage = lateTicks > maxTicks + electionTicks;
    if (wasOutage || ticks <= this.#getLagTicks(nowMs)) return;

    this.#peakTicks = ticks;
    this.#peakAt = nowMs;
  }

  /**
   * Records that a long message is on its way between the leader and a follower. The message
   * explains why the next heartbeat is late, so that delay is not counted as lag, and the election
   * timeout returns to normal soon after the message has arrived.
   */
  recordLongMessage(peer: ServerId, nowMs: number): void {
    this.#receivedAt.delete(peer);
    this.#longMessageAt = nowMs;
  }

  /**
   * Records that this leader has sent a long append. A follower will soon report that the append is
   * arriving. But a slow link drops the most packets at the start of a transfer, so that report may
   * itself come later than the election timeout.
   */
  recordLongAppend(nowMs: number): void {
    this.#longAppendAt = nowMs;
  }

  /** Whether heartbeats may be waiting behind a long message. */
  isLongMessageInTransit(nowMs: number): boolean {
    return this.#isRecent(this.#longMessageAt, nowMs);
  }

  getGraceTicks(nowMs: number): number {
    // A saturated link drops packets, and TCP delivers nothing until it has sent them again.
    return this.isLongMessageInTransit(nowMs) || this.#isRecent(this.#longAppendAt, nowMs)
      ? MAX_GRACE_TIMEOUTS * this.#timing.electionTicks
      : this.#getLagTicks(nowMs);
  }

  /** Whether a time lies within the longest election timeout. */
  #isRecent(timeMs: number, nowMs: number): boolean {
    const { tickMs, electionTicks } = this.#timing;
    return nowMs - timeMs < (MAX_GRACE_TIMEOUTS + 1) * electionTicks * tickMs;
  }

  /** What is left of `#peakTicks` after its decay. */
  #getLagTicks(nowMs: number): number {
    return Math.floor(this.#peakTicks * 2 ** ((this.#peakAt - nowMs) / HALF_LIFE_MS));
  }
}
