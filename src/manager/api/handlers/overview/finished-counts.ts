import { findHead, readPack } from '../../../../cluster/state/finished.js';
import type { PackSummary } from '../../../../cluster/state/pack-header.js';
import type { ClusterTime, WallTime } from '../../../../model/time.js';
import type { ClusterState, RecordLookup } from '../../../../cluster/state/state.js';
import { toWallTime, lastClockSegment } from '../../../../model/dates.js';
import type { Overview } from '../../../../protocol/overview-schemas.js';
import { holdsTask } from '../../../../cluster/codec/records.js';
import { inScope, type Scope } from '../../../../model/scope.js';

export const STEP_MS = 60_000;
/** Six hours. */
export const STEPS = 360;
/** PERF: a pack takes about 20 us to read, and this must not block other work for long. */
const MAX_PACKS_PER_CALL = 250;
/** If more tasks than this have finished since the last call, the count begins again. */
const MAX_LAG_TASKS = 100_000;

type Counts = { succeeded: number; failed: number; cancelled: number };

/**
 * Counts how many tasks finished in each minute of the last hours. It reads the records of finished
 * tasks on request, so there is no cost without readers, and every manager has the same counts.
 * Older records are added over several calls, newest first.
 */
export class FinishedCounts {
  /** By minutes since 1970. */
  readonly #minutes = new Map<number, Counts>();
  /** The counted tasks: first <= finishedSeq <= last. Infinity before the first call. */
  #first = 1;
  #last = Number.POSITIVE_INFINITY;
  /** The wall clock offset with which they were counted. */
  #offsetMs = 0;
  readonly #scope: Scope;

  constructor(scope?: Scope) {
    this.#scope = scope;
  }

  read(state: ClusterState, lookup: RecordLookup, nowMs: WallTime): Overview['finished'] {
    const { finished, finishedSeq, clockSegments } = state;
    const now = Math.floor(nowMs / STEP_MS);
    const oldest = now - STEPS + 1;
    const { aheadMs } = lastClockSegment(clockSegments);
    if (
      aheadMs !== this.#offsetMs ||
      finishedSeq < this.#last ||
      finishedSeq - this.#last > MAX_LAG_TASKS
    ) {
      this.#offsetMs = aheadMs;
      this.#minutes.clear();
      this.#first = finishedSeq + 1;
      this.#last = finishedSeq;
    }
    const count = ({ first, last }: PackSummary, from: number, to: number): void => {
      const { states, queues, finishedAt } = readPack(finished, first, lookup).header;
      for (let taskSeq = Math.max(first, from); taskSeq <= Math.min(last, to); taskSeq++) {
        const outcome = states[taskSeq - first];
        if (!holdsTask(outcome) || !inScope(this.#scope, queues[taskSeq - first] as string))
          continue;
        const minute = Math.floor(
          toWallTime(clockSegments, finishedAt[taskSeq - first] as ClusterTime) / STEP_MS,
        );
        let counts = this.#minutes.get(minute);
        if (counts === undefined) {
          counts = { succeeded: 0, failed: 0, cancelled: 0 };
          this.#minutes.set(minute, counts);
        }
        counts[outcome]++;
      }
    };
    while (this.#last < finishedSeq) {
      const head = findHead(finished, this.#last + 1, 1);
      if (head !== null) count(head, this.#last + 1, finishedSeq);
      this.#last = head?.last ?? finishedSeq;
    }
    let isComplete = false;
    for (let packs = 0; packs < MAX_PACKS_PER_CALL; packs++) {
      const head = findHead(finished, this.#first - 1, -1);
      if (head === null || toWallTime(clockSegments, head.untilMs) < oldest * STEP_MS) {
        isComplete = true;
        break;
      }
      count(head, head.first, this.#first - 1);
      this.#first = head.first;
    }
    for (const minute of this.#minutes.keys()) if (minute < oldest) this.#minutes.delete(minute);
    const column = (name: keyof Counts): number[] =>
      Array.from({ length: STEPS }, (_, index) => this.#minutes.get(oldest + index)?.[name] ?? 0);
    const earliest = isComplete ? oldest : Math.min(now, ...this.#minutes.keys());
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
