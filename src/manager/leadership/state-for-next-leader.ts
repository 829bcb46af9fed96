import type { Session } from '../../model/ids.ts';
import type { ClusterTime, MonotonicTime } from '../../model/time.ts';
import type { HandoffState } from '../peers/transport.ts';

const NONE: ReadonlySet<Session> = new Set();
/** A gap between leaders that is longer than this is an outage, not an ordinary failover. */
const MIN_OUTAGE_MS = 4000;

/**
 * A leader regularly sends all managers its *handoff state*, which is what a successor needs to
 * know but is not in the log: the time, and which nodes have fallen silent. This class keeps the
 * latest such state, in case this manager becomes the next leader.
 */
export class HandoffCache {
  #last: HandoffState | null = null;
  #receivedAt: MonotonicTime = 0;
  #outageEndedAt: ClusterTime = 0;

  /** A handoff state of an older term than the last one is ignored. */
  receive(handoff: HandoffState, nowMs: MonotonicTime): void {
    if (this.#last !== null && handoff.term < this.#last.term) return;
    // This measures the gap since the previous handoff, so it must come before the updates below.
    this.#outageEndedAt = this.outageEndedAt(nowMs, handoff.at);
    this.#last = handoff;
    this.#receivedAt = nowMs;
  }

  /**
   * When the last outage ended, assuming that there is a leader now. The time before this manager
   * started counts as an outage.
   */
  outageEndedAt(nowMs: MonotonicTime, clusterMs: ClusterTime): ClusterTime {
    const isEnding = this.#last === null || nowMs - this.#receivedAt > MIN_OUTAGE_MS;
    return isEnding ? clusterMs : this.#outageEndedAt;
  }

  /** The current cluster time, or null if no handoff state has arrived since the start. */
  clusterMs(nowMs: MonotonicTime): ClusterTime | null {
    return this.#last === null ? null : this.#last.at + (nowMs - this.#receivedAt);
  }

  /** The queues whose hung attempts kept other tasks from starting, as the last leader saw them. */
  get blockingQueues(): readonly string[] {
    return this.#last?.blockingQueues ?? [];
  }

  /** The silent sessions of the last handoff state; none if it is older than `withinMs`. */
  silent(nowMs: MonotonicTime, withinMs: number): ReadonlySet<Session> {
    return this.#last === null || nowMs - this.#receivedAt > withinMs
      ? NONE
      : new Set(this.#last.silent);
  }
}
