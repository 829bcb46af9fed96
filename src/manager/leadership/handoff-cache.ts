import type { Session } from '../../model/ids.js';
import type { ClusterTime, MonotonicTime } from '../../model/time.js';
import type { HandoffState } from '../peers/transport.js';

const NONE: ReadonlySet<Session> = new Set();

/**
 * The last leader's handoff state, which may be this manager's own, for when this manager leads
 * next. Times are milliseconds on this manager's monotonic clock, unless stated otherwise.
 */
export class HandoffCache {
  #last: HandoffState | null = null;
  #receivedMs: MonotonicTime = 0;

  /** A handoff state of an older term than the last one is ignored. */
  receive(handoff: HandoffState, nowMs: MonotonicTime): void {
    if (this.#last !== null && handoff.term < this.#last.term) return;
    this.#last = handoff;
    this.#receivedMs = nowMs;
  }

  /**
   * The cluster time now, in milliseconds since 1970; null if this manager has got no handoff state
   * since it started.
   */
  clusterMs(nowMs: MonotonicTime): ClusterTime | null {
    return this.#last === null ? null : this.#last.at + (nowMs - this.#receivedMs);
  }

  /**
   * The sessions that were silent in the last handoff state; none if it is older than `withinMs`.
   */
  silent(nowMs: MonotonicTime, withinMs: number): ReadonlySet<Session> {
    return this.#last === null || nowMs - this.#receivedMs > withinMs
      ? NONE
      : new Set(this.#last.silent);
  }
}
