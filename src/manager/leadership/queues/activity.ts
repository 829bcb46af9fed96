import type { FinishedState } from '../../../model/model.js';
import { MAX_QUEUES } from '../../../model/queue.js';
import type { ClusterTime } from '../../../model/time.js';
import type { QueueActivityView } from '../../../protocol/schemas/queues.js';

const STEP_MS = 30_000;
/** Five minutes, of which the last step is incomplete. */
const STEPS = 10;
/** A rate over a shorter time would be mostly chance. */
const MIN_RATE_WINDOW_MS = 5000;

const createCounts = () => ({
  succeeded: 0,
  failed: 0,
  cancelled: 0,
  started: 0,
  waitedMs: 0,
  maxWaitMs: 0,
});
type Counts = ReturnType<typeof createCounts>;

/**
 * What the queues did in the last five minutes, as this leader saw it. Unlike the records of
 * finished tasks, it does not depend on retention (docs/decisions/scheduling.md).
 */
export class QueueActivity {
  /** Oldest first, without the steps in which nothing happened. */
  #steps: { readonly step: number; readonly byQueue: Map<string, Counts> }[] = [];
  #beganAt: ClusterTime;

  constructor(nowMs: ClusterTime) {
    this.#beganAt = nowMs;
  }

  started(queue: string, waitedMs: number, nowMs: ClusterTime): void {
    const counts = this.#getCounts(queue, nowMs);
    counts.started++;
    counts.waitedMs += waitedMs;
    if (waitedMs > counts.maxWaitMs) counts.maxWaitMs = waitedMs;
  }

  finished(queue: string, outcome: FinishedState, nowMs: ClusterTime): void {
    this.#getCounts(queue, nowMs)[outcome]++;
  }

  summarize(queue: string, nowMs: ClusterTime): QueueActivityView {
    const sum = createCounts();
    for (const { byQueue } of this.#getSteps(nowMs)) {
      const counts = byQueue.get(queue);
      if (counts === undefined) continue;
      for (const name of SUMMED) sum[name] += counts[name];
      sum.maxWaitMs = Math.max(sum.maxWaitMs, counts.maxWaitMs);
    }
    const { succeeded, failed, cancelled, started, waitedMs, maxWaitMs } = sum;
    const windowMs = Math.max(0, nowMs - Math.max(this.#beganAt, firstStep(nowMs) * STEP_MS));
    const ended = succeeded + failed;
    return {
      windowMs: Math.round(windowMs),
      started,
      succeeded,
      failed,
      cancelled,
      perMinute: Math.round((ended * 600_000) / Math.max(MIN_RATE_WINDOW_MS, windowMs)) / 10,
      failureRate: ended === 0 ? null : failed / ended,
      meanWaitMs: started === 0 ? null : Math.round(waitedMs / started),
      maxWaitMs: started === 0 ? null : Math.round(maxWaitMs),
    };
  }

  #getSteps(nowMs: ClusterTime) {
    const first = firstStep(nowMs);
    return this.#steps.filter(({ step }) => step >= first);
  }

  #getCounts(queue: string, nowMs: ClusterTime): Counts {
    const step = Math.floor(nowMs / STEP_MS);
    let last = this.#steps.at(-1);
    if (last === undefined || last.step < step) {
      last = { step, byQueue: new Map() };
      this.#steps = [...this.#getSteps(nowMs), last];
    }
    let counts = last.byQueue.get(queue);
    if (counts !== undefined) return counts;
    // Short-lived queues are unbounded, so start a new window when there are too many. Figures for
    // a shorter window are still correct, while dropping single queues would make them wrong.
    if (last.byQueue.size >= MAX_QUEUES) {
      last.byQueue.clear();
      this.#steps = [last];
      this.#beganAt = nowMs;
    }
    counts = createCounts();
    last.byQueue.set(queue, counts);
    return counts;
  }
}

const SUMMED = ['succeeded', 'failed', 'cancelled', 'started', 'waitedMs'] as const;
const firstStep = (nowMs: ClusterTime): number => Math.floor(nowMs / STEP_MS) - STEPS + 1;
