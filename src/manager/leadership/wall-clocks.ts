import type { ServerId } from '../../../raft/ids.ts';
import type { MonotonicTime, WallTime } from '../../model/time.ts';

/** The maximum difference between clocks that agree on the date. */
export const MAX_CLOCK_SKEW_MS = 2000;
/** Reports kept for each clock. The one with the least delay is the most accurate. */
const SAMPLES = 5;
/** A clock that was not reported for this long is unknown. */
const REPORT_TTL_MS = 10_000;

export interface SkewedClock {
  readonly server: ServerId;
  /** Positive if the clock is ahead of the date. */
  readonly skewMs: number;
}

interface Samples {
  /** For each report, how far that wall clock is ahead of this manager's monotonic clock. */
  readonly aheadMs: number[];
  lastSeenAt: MonotonicTime;
}

/** The wall clocks that the managers report. */
export class WallClocks {
  readonly #samples = new Map<ServerId, Samples>();

  record(server: ServerId, wallMs: WallTime, nowMs: MonotonicTime): void {
    const samples: Samples = this.#samples.get(server) ?? { aheadMs: [], lastSeenAt: 0 };
    samples.aheadMs.push((wallMs as number) - nowMs);
    if (samples.aheadMs.length > SAMPLES) samples.aheadMs.shift();
    samples.lastSeenAt = nowMs;
    this.#samples.set(server, samples);
  }

  /** The current time of that manager's clock, or null if it is not known. */
  wallMs(server: ServerId, nowMs: MonotonicTime): WallTime | null {
    const samples = this.#samples.get(server);
    return samples === undefined || nowMs - samples.lastSeenAt > REPORT_TTL_MS
      ? null
      : Math.max(...samples.aheadMs) + (nowMs as number);
  }

  /** The median of these managers' clocks, or null unless a majority is known and agrees. */
  date(managers: readonly ServerId[], nowMs: MonotonicTime): WallTime | null {
    const times = this.#readSorted(managers, nowMs);
    const majority = Math.floor(managers.length / 2) + 1;
    // The times are sorted, so the clocks of a majority that agrees are next to each other.
    const agree = times.some((earliest, index) => {
      const latest = times[index + majority - 1];
      return latest !== undefined && latest - earliest <= MAX_CLOCK_SKEW_MS;
    });
    // The median is within the majority that agrees.
    return agree ? this.median(managers, nowMs) : null;
  }

  /** The median of the clocks that are known, whether they agree or not, or null if none is. */
  median(managers: readonly ServerId[], nowMs: MonotonicTime): WallTime | null {
    const times = this.#readSorted(managers, nowMs);
    if (times.length === 0) return null;

    const middle = (times.length - 1) / 2;
    const lower = times[Math.floor(middle)] as number;
    const upper = times[Math.ceil(middle)] as number;
    return (lower + upper) / 2;
  }

  #readSorted(managers: readonly ServerId[], nowMs: MonotonicTime): WallTime[] {
    return managers
      .map((server) => this.wallMs(server, nowMs))
      .filter((wallMs) => wallMs !== null)
      .sort((a, b) => a - b);
  }

  /** How far apart the clocks are if a majority is known but none agrees, and otherwise null. */
  findDisagreementMs(managers: readonly ServerId[], nowMs: MonotonicTime): number | null {
    const times = this.#readSorted(managers, nowMs);
    if (times.length <= managers.length / 2 || this.date(managers, nowMs) !== null) return null;
    return Math.max(...times) - Math.min(...times);
  }

  /** The clocks that differ from the date that a majority agrees on. */
  findSkewed(managers: readonly ServerId[], nowMs: MonotonicTime): SkewedClock[] {
    const date = this.date(managers, nowMs);
    if (date === null) return [];
    return managers
      .map((server) => ({ server, skewMs: (this.wallMs(server, nowMs) ?? date) - date }))
      .filter(({ skewMs }) => Math.abs(skewMs) > MAX_CLOCK_SKEW_MS);
  }
}
