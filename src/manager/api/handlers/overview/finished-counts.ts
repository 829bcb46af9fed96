import { findHead, readPack } from '../../../../cluster/state/finished.js';
import type { PackSummary } from '../../../../cluster/state/pack-header.js';
import type { ClusterTime, WallTime } from '../../../../model/time.js';
import type { ClusterState, RecordLookup } from '../../../../cluster/state/state.js';
import { toWallTime, lastClockSegment } from '../../../../model/dates.js';
import type { Throughput } from '../../../../protocol/schemas/overview.js';
import { holdsTask } from '../../../../cluster/codec/records.js';
import { inScope, type Scope } from '../../../../model/scope.js';
import { isJob } from '../../../../model/kind.js';

export const STEP_MS = 60_000;
/** Six hours. */
export const STEPS = 360;
/** PERF: a pack takes about 20 us to read, and this must not block other work for long. */
const MAX_PACKS_PER_CALL = 250;
/** A pack without tasks of the scope is not read. */
const SKIPPED_PACK_COST = 0.05;
/** If more tasks than this have finished since the last call, the count begins again. */
const MAX_LAG_TASKS = 100_000;

interface Steps {
  readonly stepMs: number;
  readonly steps: number;
}

type Counts = { succeeded: number; failed: number; cancelled: number };

/**
 * Counts how many jobs finished in each step of the last hours. It reads the records of finished
 * tasks on request, so there is no cost without readers, and every manager has the same counts.
 * Older records are added over several calls, newest first.
 */
export class FinishedCounts {
  /** By steps since 1970. */
  readonly #byStep = new Map<number, Counts>();
  /** The counted tasks: first <= finishedSeq <= last. Infinity before the first call. */
  #first = 1;
  #last = Number.POSITIVE_INFINITY;
  /** The wall clock offset with which they were counted. */
  #offsetMs = 0;
  readonly #scope: Scope;
  readonly #steps: Steps;

  constructor(scope?: Scope, steps: Steps = { stepMs: STEP_MS, steps: STEPS }) {
    this.#steps = steps;
    this.#scope = scope;
  }

  read(state: ClusterState, lookup: RecordLookup, nowMs: WallTime): Throughput {
    const { finished, finishedSeq, clockSegments } = state;
    const { stepMs, steps } = this.#steps;
    const now = Math.floor(nowMs / stepMs);
    const oldest = now - steps + 1;
    const { aheadMs } = lastClockSegment(clockSegments);
    if (
      aheadMs !== this.#offsetMs ||
      finishedSeq < this.#last ||
      finishedSeq - this.#last > MAX_LAG_TASKS
    ) {
      this.#offsetMs = aheadMs;
      this.#byStep.clear();
      this.#first = finishedSeq + 1;
      this.#last = finishedSeq;
    }
    let cost = 0;
    const count = ({ first, last, groups }: PackSummary, from: number, to: number): void => {
      const matters = groups.some((group) => isJob(group) && inScope(this.#scope, group.queue));
      cost += matters ? 1 : SKIPPED_PACK_COST;
      if (!matters) return;
      const { states, kinds, queues, finishedAt } = readPack(finished, first, lookup).header;
      for (let taskSeq = Math.max(first, from); taskSeq <= Math.min(last, to); taskSeq++) {
        if (kinds[taskSeq - first] !== 'job') continue;
        const outcome = states[taskSeq - first];
        if (!holdsTask(outcome) || !inScope(this.#scope, queues[taskSeq - first] as string))
          continue;
        const step = Math.floor(
          toWallTime(clockSegments, finishedAt[taskSeq - first] as ClusterTime) / stepMs,
        );
        let counts = this.#byStep.get(step);
        if (counts === undefined) {
          counts = { succeeded: 0, failed: 0, cancelled: 0 };
          this.#byStep.set(step, counts);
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
    let reachedAt = nowMs;
    cost = 0;
    while (cost < MAX_PACKS_PER_CALL) {
      const head = findHead(finished, this.#first - 1, -1);
      if (head === null || toWallTime(clockSegments, head.untilMs) < oldest * stepMs) {
        isComplete = true;
        break;
      }
      count(head, head.first, this.#first - 1);
      this.#first = head.first;
      reachedAt = toWallTime(clockSegments, head.fromMs);
    }
    for (const step of this.#byStep.keys()) if (step < oldest) this.#byStep.delete(step);
    const column = (name: keyof Counts): number[] =>
      Array.from({ length: steps }, (_, index) => this.#byStep.get(oldest + index)?.[name] ?? 0);
    const startAt = oldest * stepMs;
    return {
      stepMs,
      startAt,
      completeSince: isComplete ? startAt : Math.max(startAt, reachedAt),
      succeeded: column('succeeded'),
      failed: column('failed'),
      cancelled: column('cancelled'),
    };
  }
}
