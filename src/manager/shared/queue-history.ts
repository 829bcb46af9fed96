import type { ClusterEvent, ClusterState } from '../../cluster/state/state.js';
import { lastClockSegment } from '../../model/dates.js';
import { isJob } from '../../model/kind.js';
import { MAX_QUEUES } from '../../model/queue.js';
import type { ClusterTime } from '../../model/time.js';
import type { QueueHistory, ThroughputRange } from '../../protocol/schemas/overview.js';

/** How often the backlog is sampled. The step of each range is a multiple of it. */
const SAMPLE_MS = 10_000;
/** The steps of each range of the charts. */
export const RANGES = {
  '15m': { stepMs: SAMPLE_MS, steps: 90 },
  '1h': { stepMs: 60_000, steps: 60 },
  '6h': { stepMs: 300_000, steps: 72 },
  '24h': { stepMs: 900_000, steps: 96 },
} as const satisfies Record<ThroughputRange, object>;
/** Bounds the memory. A step keeps the queues with the largest backlog, then the longest waits. */
export const MAX_QUEUES_PER_STEP = 250;

const createFigures = () => ({ backlog: 0, started: 0, waitedMs: 0, ended: 0, ranMs: 0 });
type Figures = ReturnType<typeof createFigures>;
const IDLE = createFigures();

/** Never changes, so ranges can share it. */
interface Step {
  readonly byQueue: ReadonlyMap<string, Figures>;
  /** If true, a queue that is missing was idle. If false, it is unknown. */
  readonly isComplete: boolean;
}

/**
 * Records the backlog, wait and run time of the queues, in memory. Every manager records what it
 * applies, so the history survives a failover. It needs no timer, because a backlog changes only
 * with the log (docs/decisions/scheduling.md).
 */
export class QueueRecorder {
  #beganAt: ClusterTime | null = null;
  /** The start of the current sample period, and what has happened in it. */
  #openedAt = Number.NEGATIVE_INFINITY;
  #open = new Map<string, Figures>();
  /** For each step length, the earlier periods by the number of their step, oldest first. */
  readonly #closed = new Map<number, Map<number, Step>>(
    Object.values(RANGES).map(({ stepMs }) => [stepMs, new Map()]),
  );

  /**
   * Closes the periods before `nowMs`. The state must have been as it is now since the last call
   * and its batch, so call this before each batch is applied. PERF: O(queues) once per period.
   */
  advance({ queues }: ClusterState, nowMs: ClusterTime): void {
    const closedAt = this.#openedAt + SAMPLE_MS;
    if (nowMs < closedAt) return;
    this.#openedAt = Math.floor(nowMs / SAMPLE_MS) * SAMPLE_MS;
    if (this.#beganAt === null) {
      this.#beganAt = nowMs;
      return;
    }
    const waiting = [...queues.byName.values()].filter(({ due }) => due.size > 0);
    for (const { name, due } of waiting) this.#getOpen(name).backlog = due.size;
    this.#store(toStep(this.#open, true), closedAt - SAMPLE_MS, closedAt);
    this.#open = new Map();
    if (closedAt === this.#openedAt) return;
    const unchanged = new Map(
      waiting.map(({ name, due }) => [name, { ...IDLE, backlog: due.size }]),
    );
    this.#store(toStep(unchanged, true), closedAt, this.#openedAt);
  }

  /** Counts the events of a batch. */
  record(events: readonly ClusterEvent[]): void {
    for (const event of events) {
      if (event.type === 'assigned' && isJob(event)) {
        const figures = this.#getOpen(event.queue);
        figures.started++;
        figures.waitedMs += event.waitedMs;
      } else if (event.type === 'finished' && event.ranMs !== null && isJob(event)) {
        const figures = this.#getOpen(event.queue);
        figures.ended++;
        figures.ranMs += event.ranMs;
      }
    }
  }

  /** The state must have all that was committed before `nowMs`. */
  read(
    state: ClusterState,
    name: string,
    range: ThroughputRange,
    nowMs: ClusterTime,
  ): QueueHistory {
    this.advance(state, nowMs);
    const { stepMs, steps } = RANGES[range];
    // A restart replays entries from before it. The time in which all managers were off is a gap.
    const { startAt: clusterStartedAt, aheadMs } = lastClockSegment(state.clockSegments);
    const since = Math.max(this.#beganAt ?? nowMs, clusterStartedAt);
    const first = Math.floor(this.#openedAt / stepMs) - steps + 1;
    const all = Array.from({ length: steps }, (_, index) => {
      if ((first + index + 1) * stepMs <= since) return null;
      const step = this.#closed.get(stepMs)?.get(first + index);
      const closed = step === undefined ? IDLE : find(step, name);
      return index < steps - 1 ? closed : add(closed, this.#readOpen(state, name));
    });
    return {
      stepMs,
      startAt: first * stepMs + aheadMs,
      recordedSince: since + aheadMs,
      backlog: all.map((figures) => figures?.backlog ?? null),
      meanWaitMs: all.map((figures) => figures && mean(figures.waitedMs, figures.started)),
      meanRunMs: all.map((figures) => figures && mean(figures.ranMs, figures.ended)),
    };
  }

  #readOpen({ queues }: ClusterState, name: string): Figures | null {
    const figures = find({ byQueue: this.#open, isComplete: this.#open.size < MAX_QUEUES }, name);
    return figures && { ...figures, backlog: queues.byName.get(name)?.due.size ?? 0 };
  }

  #getOpen(name: string): Figures {
    let figures = this.#open.get(name);
    if (figures !== undefined) return figures;
    figures = createFigures();
    // Nothing else limits the number of short-lived queues. Further ones stay unknown.
    if (this.#open.size < MAX_QUEUES) this.#open.set(name, figures);
    return figures;
  }

  /** Adds `added` to each step that overlaps the time, and drops those that leave their range. */
  #store(added: Step, fromMs: number, untilMs: number): void {
    for (const { stepMs, steps } of Object.values(RANGES)) {
      const closed = this.#closed.get(stepMs) as Map<number, Step>;
      const end = Math.ceil(untilMs / stepMs);
      for (let step = Math.max(Math.floor(fromMs / stepMs), end - steps); step < end; step++) {
        const before = closed.get(step);
        closed.set(step, before === undefined ? added : merge(before, added));
      }
      for (const step of closed.keys()) if (step < end - steps) closed.delete(step);
    }
  }
}

const mean = (sum: number, count: number): number | null =>
  count === 0 ? null : Math.round(sum / count);

/** Null if the queue is unknown. */
const find = ({ byQueue, isComplete }: Step, name: string): Figures | null =>
  byQueue.get(name) ?? (isComplete ? IDLE : null);

/** The figures of two periods together. Null if one is unknown, because a part would mislead. */
function add(a: Figures | null, b: Figures | null): Figures | null {
  if (a === null || b === null) return null;
  return {
    backlog: Math.max(a.backlog, b.backlog),
    started: a.started + b.started,
    waitedMs: a.waitedMs + b.waitedMs,
    ended: a.ended + b.ended,
    ranMs: a.ranMs + b.ranMs,
  };
}

function merge(a: Step, b: Step): Step {
  const byQueue = new Map<string, Figures>();
  for (const name of new Set([...a.byQueue.keys(), ...b.byQueue.keys()])) {
    const figures = add(find(a, name), find(b, name));
    if (figures !== null) byQueue.set(name, figures);
  }
  return toStep(byQueue, a.isComplete && b.isComplete);
}

function toStep(byQueue: ReadonlyMap<string, Figures>, isComplete: boolean): Step {
  if (byQueue.size <= MAX_QUEUES_PER_STEP) return { byQueue, isComplete };
  const sorted = [...byQueue].sort(
    ([, a], [, b]) => b.backlog - a.backlog || b.waitedMs - a.waitedMs,
  );
  return { byQueue: new Map(sorted.slice(0, MAX_QUEUES_PER_STEP)), isComplete: false };
}
