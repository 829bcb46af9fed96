import type { Clock } from '../../clock.js';
import type { Command } from '../../model/command.js';
import type { ClusterTime, MonotonicTime, WallTime } from '../../model/time.js';
import type { ClockSegment } from '../../model/dates.js';
import { MAX_CLOCK_SKEW_MS } from './wall-clocks.js';

/**
 * How much faster or slower than the monotonic clock the cluster time may run, to approach the
 * date: 3.6 s in an hour.
 */
const SLEW = 0.001;

export type SetClock = Command & { readonly type: 'setClock' };

/**
 * The cluster time during one leadership (docs/decisions/0002-cluster-time.md). It follows the
 * monotonic clock, so it never runs backwards. A small difference from the date that the managers
 * agree on is slewed. A large one changes the offset between time and date, not the time.
 */
export class ClusterClock {
  readonly #clock: Clock;
  #readMs: MonotonicTime;
  #timeMs: ClusterTime;
  /** The difference that is left to slew. */
  #remainingSlewMs = 0;
  /** All managers were down, and it is not known yet for how long. */
  #coldStart: boolean;

  /**
   * `stateMs` is the last time in the log, or 0 in a new cluster, which begins with the wall clock.
   * `handoffMs` is the current time by the last leader's handoff state, or null if this manager has
   * got none since it started.
   */
  constructor(clock: Clock, stateMs: ClusterTime, handoffMs: ClusterTime | null) {
    this.#clock = clock;
    this.#readMs = clock.nowMs();
    this.#coldStart = stateMs !== 0 && handoffMs === null;
    this.#timeMs = stateMs === 0 ? (clock.wallMs() as number) : Math.max(stateMs, handoffMs ?? 0);
  }

  /** Whole milliseconds, never less than before. */
  nowMs(): ClusterTime {
    this.#read();
    return Math.floor(this.#timeMs);
  }

  /**
   * Compares the time with the date that the managers agree on. Returns a command that corrects the
   * offset in the log, or null if the difference is small.
   */
  synchronize(dateMs: WallTime, { aheadMs }: ClockSegment): SetClock | null {
    this.#read();
    const errorMs = (dateMs as number) - aheadMs - this.#timeMs;
    const coldStart = this.#coldStart;
    this.#coldStart = false;
    this.#remainingSlewMs = 0;
    if (Math.abs(errorMs) <= MAX_CLOCK_SKEW_MS) {
      this.#remainingSlewMs = errorMs;
      return null;
    }
    if (!coldStart || errorMs < 0)
      return { type: 'setClock', downtimeMs: 0, aheadMs: Math.round(aheadMs + errorMs) };
    this.#timeMs += errorMs;
    return { type: 'setClock', downtimeMs: Math.round(errorMs), aheadMs };
  }

  #read(): void {
    const nowMs = this.#clock.nowMs();
    const passedMs = Math.max(0, nowMs - this.#readMs);
    this.#readMs = nowMs;
    const maxSlewMs = passedMs * SLEW;
    const slewedMs = Math.min(maxSlewMs, Math.max(-maxSlewMs, this.#remainingSlewMs));
    this.#remainingSlewMs -= slewedMs;
    this.#timeMs += passedMs + slewedMs;
  }
}
