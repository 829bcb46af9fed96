/*
 * The cluster's two clocks. Suppose that a leader's wall clock jumps eight days ahead. If the
 * cluster had only one clock, retention would delete every finished task, and the clock could never
 * be set back. So the cluster has both a time and a date.
 *
 * The *time* is the `at` of each batch, and is used to measure durations. It follows the leader's
 * monotonic clock. A new leader continues the time from the last handoff or from the log.
 *
 * The *date* is the time plus a replicated offset. `synchronize` compares this date with the date
 * on which a majority of the managers agrees (wall-clocks.ts), and corrects it:
 *
 * - If the date is off by up to 2 s, the time runs up to 0.1 % faster or slower.
 * - If the date is behind because all managers were down, the time jumps ahead by that downtime,
 *   once.
 * - If the date is off by more than 2 s in any other case, the offset changes, so that only the
 *   date jumps.
 *
 * The time never runs backwards. If no majority agrees on a date, the date advances with the time.
 *
 * Reasons: docs/decisions/cluster.md#two-clocks.
 */

import type { Command } from '../../model/command.ts';
import type { ClockSegment } from '../../model/dates.ts';
import type { ClusterTime, MonotonicTime, WallTime } from '../../model/time.ts';
import type { Clock } from '../../shared/clock.ts';
import { MAX_CLOCK_SKEW_MS } from './wall-clocks.ts';

/** The maximum rate at which the cluster time is adjusted towards the date: 3.6 s in an hour. */
const SLEW = 0.001;

export type SetClock = Command & { readonly type: 'setClock' };

/** The cluster time during one leadership. */
export class ClusterClock {
  /** The last time in the log if all managers were down before this leadership, or else null. */
  readonly outageAt: ClusterTime | null;
  readonly #clock: Clock;
  #readAt: MonotonicTime;
  #time: ClusterTime;
  /** The difference that is left to slew. */
  #remainingSlewMs = 0;
  /** All managers were down, and it is not known yet for how long. */
  #coldStart: boolean;

  /**
   * `stateTime` is the last time in the log, or 0 in a new cluster, which begins with the wall
   * clock. `handoffTime` is the current time by the last leader's handoff state, or null if this
   * manager has got none since it started.
   */
  constructor(clock: Clock, stateTime: ClusterTime, handoffTime: ClusterTime | null) {
    this.#clock = clock;
    this.#readAt = clock.nowMs();
    const isNewCluster = stateTime === 0;
    this.#coldStart = !isNewCluster && handoffTime === null;
    this.outageAt = this.#coldStart ? stateTime : null;
    this.#time = isNewCluster ? (clock.wallMs() as number) : Math.max(stateTime, handoffTime ?? 0);
  }

  /** Whole milliseconds, never less than before. */
  nowMs(): ClusterTime {
    this.#advance();
    return Math.floor(this.#time);
  }

  /**
   * Returns a command that corrects the offset to the agreed date, or null if *slewing* (running
   * slightly faster or slower) will do. `aheadMs` is the current offset of the date from the time.
   */
  synchronize(dateMs: WallTime, { aheadMs }: ClockSegment): SetClock | null {
    this.#advance();
    const errorMs = (dateMs as number) - aheadMs - this.#time;
    const coldStart = this.#coldStart;
    this.#coldStart = false;
    this.#remainingSlewMs = 0;

    if (Math.abs(errorMs) <= MAX_CLOCK_SKEW_MS) {
      this.#remainingSlewMs = errorMs;
      return null;
    }

    const isDowntime = coldStart && errorMs > 0;
    if (!isDowntime)
      return { type: 'setClock', downtimeMs: 0, aheadMs: Math.round(aheadMs + errorMs) };
    this.#time += errorMs;
    return { type: 'setClock', downtimeMs: Math.round(errorMs), aheadMs };
  }

  #advance(): void {
    const nowMs = this.#clock.nowMs();
    const passedMs = Math.max(0, nowMs - this.#readAt);
    this.#readAt = nowMs;

    const maxSlewMs = passedMs * SLEW;
    const slewedMs = Math.min(maxSlewMs, Math.max(-maxSlewMs, this.#remainingSlewMs));
    this.#remainingSlewMs -= slewedMs;
    this.#time += passedMs + slewedMs;
  }
}
