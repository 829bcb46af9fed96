import type { ServerId } from '../../../raft/ids.js';
import type { MonotonicTime, WallTime } from '../../model/time.js';

/** The maximum difference between clocks that agree on the date. */
export const AGREE_MS = 2000;
/**
 * The number of reports to keep for each clock. The one with the least delay is the most accurate.
 */
const SAMPLES = 5;
/** A clock that was not reported for this long is unknown. */
const KNOWN_MS = 10_000;

export interface WrongClock {
  readonly server: ServerId;
  /** Positive if the clock is ahead of the date. */
  readonly byMs: number;
}

interface Samples {
  /** For each report, how far that wall clock is ahead of this manager's monotonic clock. */
  readonly aheadMs: number[];
  heardMs: MonotonicTime;
}

/** The wall clocks that the managers report. */
export class WallClocks {
  readonly #samples = new Map<ServerId, Samples>();

  /** `nowMs` is this manager's monotonic clock. */
  record(server: ServerId, wallMs: WallTime, nowMs: MonotonicTime): void {
    const heard: Samples = this.#samples.get(server) ?? { aheadMs: [], heardMs: 0 };
    heard.aheadMs.push((wallMs as number) - nowMs);
    if (heard.aheadMs.length > SAMPLES) heard.aheadMs.shift();
    heard.heardMs = nowMs;
    this.#samples.set(server, heard);
  }

  /** The current time of that manager's clock, or null if it is not known. */
  wallMs(server: ServerId, nowMs: MonotonicTime): WallTime | null {
    const heard = this.#samples.get(server);
    return heard === undefined || nowMs - heard.heardMs > KNOWN_MS
      ? null
      : Math.max(...heard.aheadMs) + (nowMs as number);
  }

  /**
   * The median of these managers' clocks, in milliseconds since 1970. Returns null unless those of
   * a majority are known and agree.
   */
  date(managers: readonly ServerId[], nowMs: MonotonicTime): WallTime | null {
    const known = managers
      .map((server) => this.wallMs(server, nowMs))
      .filter((wallMs) => wallMs !== null)
      .sort((a, b) => a - b);
    const majority = Math.floor(managers.length / 2) + 1;
    const agree = known.some(
      (wallMs, at) => (known[at + majority - 1] ?? Number.POSITIVE_INFINITY) - wallMs <= AGREE_MS,
    );
    // The median is within the majority that agrees.
    return agree
      ? ((known[(known.length - 1) >> 1] as number) + (known[known.length >> 1] as number)) / 2
      : null;
  }

  /** The clocks that differ from the date that a majority agrees on. */
  wrong(managers: readonly ServerId[], nowMs: MonotonicTime): WrongClock[] {
    const date = this.date(managers, nowMs);
    if (date === null) return [];
    return managers
      .map((server) => ({ server, byMs: (this.wallMs(server, nowMs) ?? date) - date }))
      .filter(({ byMs }) => Math.abs(byMs) > AGREE_MS);
  }
}
