import { readPackHeader, packAt } from '../../../../cluster/state/finished.js';
import type { PackSummary } from '../../../../cluster/state/pack-header.js';
import type { ClusterTime, WallTime } from '../../../../model/time.js';
import type { ClusterState, RecordLookup } from '../../../../cluster/state/state.js';
import { toWallTime, lastClockSegment } from '../../../../model/dates.js';
import type { Overview } from '../../../../protocol/overview-schemas.js';

export const STEP_MS = 60_000;
/** Six hours. */
export const STEPS = 360;
/** PERF: a pack takes about 20 us to read, and this must not block other work for long. */
const PACKS_AT_ONCE = 250;
/** If more tasks than this have ended since the last call, the count begins again. */
const BEHIND_MAX = 100_000;

type Counts = { succeeded: number; failed: number; cancelled: number };

/**
 * Counts how many tasks ended in each minute of the last hours. It reads the records of finished
 * tasks on request, so there is no cost without readers, and every manager has the same counts.
 * Older records are added over several calls, newest first.
 */
export class EndedCounts {
  /** By minutes since 1970. */
  readonly #minutes = new Map<number, Counts>();
  /** The counted tasks: first <= finishedSeq <= last. Infinity before the first call. */
  #first = 1;
  #last = Number.POSITIVE_INFINITY;
  /** The offset of the date under which they were counted. */
  #aheadMs = 0;

  read(state: ClusterState, lookup: RecordLookup, nowMs: WallTime): Overview['finished'] {
    const { finished, finishedSeq, clockSegments: stretches } = state;
    const now = Math.floor(nowMs / STEP_MS);
    const oldest = now - STEPS + 1;
    const { aheadMs } = lastClockSegment(stretches);
    if (
      aheadMs !== this.#aheadMs ||
      finishedSeq < this.#last ||
      finishedSeq - this.#last > BEHIND_MAX
    ) {
      this.#aheadMs = aheadMs;
      this.#minutes.clear();
      this.#first = finishedSeq + 1;
      this.#last = finishedSeq;
    }
    const count = (seq: number, to: number, from: number): void => {
      const { first, states, finishedAt } = readPackHeader(
        finished,
        (finished.heads[packAt(finished, seq)] as PackSummary).first,
        lookup,
      );
      for (let each = from; each <= to; each++) {
        const minute = Math.floor(
          toWallTime(stretches, finishedAt[each - first] as ClusterTime) / STEP_MS,
        );
        let counts = this.#minutes.get(minute);
        if (counts === undefined) {
          counts = { succeeded: 0, failed: 0, cancelled: 0 };
          this.#minutes.set(minute, counts);
        }
        counts[states[each - first] as keyof Counts]++;
      }
    };
    const endOf = (seq: number): number =>
      Math.min(
        (finished.heads[packAt(finished, seq) + 1]?.first ?? finishedSeq + 1) - 1,
        finishedSeq,
      );
    while (this.#last < finishedSeq) {
      const from = Math.max(this.#last, finished.purgedSeq) + 1;
      const to = endOf(from);
      if (from <= to) count(from, to, from);
      this.#last = Math.max(to, this.#last + 1);
    }
    let known = false;
    for (let packs = 0; packs < PACKS_AT_ONCE && !known; packs++) {
      const to = this.#first - 1;
      known = to <= finished.purgedSeq;
      if (known) break;
      const head = finished.heads[packAt(finished, to)] as PackSummary;
      known = toWallTime(stretches, head.untilMs) < oldest * STEP_MS;
      if (known) break;
      const from = Math.max(head.first, finished.purgedSeq + 1);
      count(to, to, from);
      this.#first = from;
    }
    for (const minute of this.#minutes.keys()) if (minute < oldest) this.#minutes.delete(minute);
    const column = (name: keyof Counts): number[] =>
      Array.from({ length: STEPS }, (_, at) => this.#minutes.get(oldest + at)?.[name] ?? 0);
    const earliest = known ? oldest : Math.min(now, ...this.#minutes.keys());
    return {
      stepMs: STEP_MS,
      startAt: oldest * STEP_MS,
      completeSince: earliest * STEP_MS,
      succeeded: column('succeeded'),
      failed: column('failed'),
      cancelled: column('cancelled'),
    };
  }
}
