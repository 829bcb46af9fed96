/**
 * The figures behind the charts and rates of queues. Events are counted in an open *bucket*, which
 * covers a *period* of ten seconds. When the period ends, the bucket is added to the current
 * *interval* of each *range*. For example, the range of one hour has 60 intervals of one minute.
 */

import type { ClusterEvent, ClusterState } from '../../../cluster/state/state.ts';
import type { Scope } from '../../../model/access/scope.ts';
import { lastClockSegment, toWallTime } from '../../../model/dates.ts';
import { MAX_QUEUES } from '../../../model/queue.ts';
import type { TryOutcome } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type {
  QueueHistory,
  Throughput,
  ThroughputRange,
} from '../../../protocol/schemas/overview.ts';
import type { QueueActivityView, QueueView } from '../../../protocol/schemas/queues.ts';
import { StepTroubles } from '../step-troubles.ts';
import { NodeTimes } from '../times/node-times.ts';
import { QueueTimes } from '../times/queue-times.ts';
import { FAILING_WINDOW_MS, FailureTrend } from './failure-trend.ts';
import { addFigures, Bucket, createFigures, type Figures } from './figures.ts';

/** How often the backlog is sampled. The interval of each range is a multiple of it. */
const SAMPLE_MS = 10_000;

/** The key is the interval's number, which is its start time divided by its length. */
type BucketsByInterval = Map<number, Bucket>;

interface Range {
  readonly intervalMs: number;
  readonly intervals: number;
}
/** The ranges of the charts. The last interval of each is still in progress. */
export const RANGES = {
  '15m': { intervalMs: SAMPLE_MS, intervals: 90 },
  '1h': { intervalMs: 60_000, intervals: 60 },
  '6h': { intervalMs: 300_000, intervals: 72 },
  '24h': { intervalMs: 900_000, intervals: 96 },
} as const satisfies Record<ThroughputRange, Range>;
/** The last five minutes, for the rates of a queue. */
const RECENT: Range = { ...RANGES['1h'], intervals: 5 };
const FAILING: Range = { intervalMs: SAMPLE_MS, intervals: FAILING_WINDOW_MS / SAMPLE_MS };
/** The same five minutes in periods, which show when a backlog began. */
const BUSY: Range = { intervalMs: SAMPLE_MS, intervals: 30 };
/** A whole minute, with the period before it and the period in progress. */
const LAST_MINUTE: Range = { intervalMs: SAMPLE_MS, intervals: 8 };
/** A rate over a shorter time would be mostly chance. */
const MIN_RATE_WINDOW_MS = 5000;

export interface FailingQueue {
  readonly name: string;
  readonly since: ClusterTime;
}

/** Every interval has room for this many queues. */
export const QUEUES_PER_INTERVAL = 250;
/** The intervals of a range share room for this many more queues. Newer intervals get it first. */
const SPARE_QUEUES_PER_RANGE = 2 * MAX_QUEUES;

/**
 * Records what the queues do, in memory. All figures of the API that cover a period are views of
 * this record, so they agree with each other and do not depend on retention. Every manager records
 * what it applies, so the figures survive a failover (docs/decisions/tasks.md#queue-figures).
 */
export class QueueRecorder {
  /** Percentiles need too much memory for the intervals of a day, so they have their own record. */
  readonly queueTimes = new QueueTimes();
  readonly nodeTimes = new NodeTimes();
  readonly stepTroubles = new StepTroubles();

  /** When the record began. Null until the first call of `advance`. */
  #beganAt: ClusterTime | null = null;
  /** Whether no task had finished before the record began. */
  #hasAllOutcomes = false;
  /** The start of the current sample period, and what has happened in it. */
  #openedAt = Number.NEGATIVE_INFINITY;
  #open = new Bucket();
  /**
   * The closed periods, first by the length of the interval and then by the interval's number,
   * oldest first. These buckets never change, so several intervals can share a bucket.
   */
  readonly #closed = new Map<number, BucketsByInterval>(
    Object.values(RANGES).map(({ intervalMs }) => [intervalMs, new Map()]),
  );

  /** Decides for each queue whether it is failing. Holds at most MAX_QUEUES queues. */
  readonly #trends = new Map<string, FailureTrend>();
  /** The time of the batch that is being applied. */
  #nowMs: ClusterTime = 0;

  /**
   * Closes the periods that have ended by `nowMs`. Their backlog is sampled from `state`, which
   * must not have changed since the previous batch. So call this before each batch is applied.
   * PERF: O(queues) once per period.
   */
  advance(state: ClusterState, nowMs: ClusterTime): void {
    this.#nowMs = nowMs;
    const oldPeriodEndAt = this.#openedAt + SAMPLE_MS;
    if (nowMs < oldPeriodEndAt) return;

    this.#openedAt = Math.floor(nowMs / SAMPLE_MS) * SAMPLE_MS;
    if (this.#beganAt === null) {
      this.#beganAt = nowMs;
      this.#hasAllOutcomes = state.finishedSeq === 0;
      return;
    }

    this.#store(sampleBacklogs(state, this.#open), oldPeriodEndAt - SAMPLE_MS, oldPeriodEndAt);
    this.#open = new Bucket();
    const hasIdlePeriods = oldPeriodEndAt < this.#openedAt;
    if (hasIdlePeriods)
      this.#store(sampleBacklogs(state, new Bucket()), oldPeriodEndAt, this.#openedAt);
  }

  /**
   * Counts the events of a batch. Only *jobs* count, and not workflows or instances of services.
   */
  record(events: readonly ClusterEvent[]): void {
    for (const event of events) {
      this.stepTroubles.record(event, this.#nowMs);
      if (event.type === 'assigned' && isJob(event)) {
        const figures = this.#open.getOrCreate(event.queue);
        figures.started++;
        figures.waitedMs += event.waitedMs;
        figures.maxWaitMs = Math.max(figures.maxWaitMs, event.waitedMs);
        this.queueTimes.addWait(event.queue, event.waitedMs, this.#nowMs);
      } else if (event.type === 'finished' && isJob(event)) {
        const figures = this.#open.getOrCreate(event.queue);
        figures[event.outcome]++;
        if (event.ranMs === null) continue;
        figures.ran++;
        figures.ranMs += event.ranMs;
        this.#addRun(event, event.ranMs);
        if (event.outcome === 'succeeded') this.#countTry(figures, event, 'succeeded');
      } else if (event.type === 'tried')
        this.#countTry(this.#open.getOrCreate(event.queue), event, event.outcome);
    }
  }

  #addRun(task: Extract<ClusterEvent, { type: 'finished' }>, ranMs: number): void {
    this.queueTimes.addRun(task, ranMs, this.#nowMs);

    // Programs are not compared, because two runs of `sh` need have nothing in common.
    const { outcome, nodeId, handler } = task;
    if (outcome === 'succeeded' && nodeId !== null && handler !== null)
      this.nodeTimes.addSuccess(nodeId, handler, ranMs, this.#nowMs);
  }

  #countTry(
    figures: Figures,
    { queue, group }: { readonly queue: string; readonly group: string },
    outcome: TryOutcome,
  ): void {
    if (outcome === 'succeeded') figures.succeededAttempts++;
    else figures.failedAttempts++;

    let trend = this.#trends.get(queue);
    if (trend === undefined) {
      if (this.#trends.size >= MAX_QUEUES) this.#dropOldTrends();
      trend = new FailureTrend();
      this.#trends.set(queue, trend);
    }
    trend.add(outcome, group, this.#nowMs);
  }

  /**
   * Drops the oldest tenth of the trends, because nothing else limits the number of short-lived
   * queues. A busy queue soon has its trend again.
   */
  #dropOldTrends(): void {
    for (const name of [...this.#trends.keys()].slice(0, MAX_QUEUES / 10))
      this.#trends.delete(name);
  }

  /** Since when nearly all attempts of a queue fail (failure-trend.ts), or null if they do not. */
  findFailingSince(state: ClusterState, name: string, nowMs: ClusterTime): ClusterTime | null {
    const trend = this.#trends.get(name);
    const retrying = state.queues.byName.get(name)?.retrying.size ?? 0;
    const readWindow = (): Figures => {
      const sum = createFigures();
      for (const { buckets } of this.#listIntervals(FAILING, nowMs).intervals)
        addQueue(sum, buckets, name);
      return sum;
    };
    return trend?.isFailing(retrying, nowMs, readWindow) ? trend.since : null;
  }

  /** The failing queues. The queue that has failed for longest comes first. PERF: O(queues). */
  listFailing(state: ClusterState, nowMs: ClusterTime): FailingQueue[] {
    const failing: FailingQueue[] = [];
    for (const name of this.#trends.keys()) {
      const since = this.findFailingSince(state, name, nowMs);
      if (since !== null) failing.push({ name, since });
    }
    return failing.sort((a, b) => a.since - b.since);
  }

  /** The fields of a QueueView that come from this record. */
  describe(state: ClusterState, name: string, nowMs: ClusterTime) {
    const since = this.findFailingSince(state, name, nowMs);
    return {
      recent: this.summarize(name, nowMs),
      ...(since !== null && { failingSince: toWallTime(state.clockSegments, since) }),
    };
  }

  /** What a queue did in the last five minutes, or since the last gap in its record. */
  summarize(name: string, nowMs: ClusterTime): QueueActivityView {
    let sum = createFigures();
    const { startAt, intervals } = this.#listIntervals(RECENT, nowMs);
    let since = Math.max(startAt, this.#beganAt ?? nowMs);
    for (const { endAt, buckets } of intervals) {
      const isComplete = addQueue(sum, buckets, name);
      if (isComplete) continue;
      sum = createFigures();
      since = endAt;
    }

    const { started, succeeded, failed, cancelled, failedAttempts, succeededAttempts } = sum;
    const attempts = failedAttempts + succeededAttempts;
    const windowMs = Math.max(0, nowMs - since);
    const ended = succeeded + failed;
    // This rounds the rate per minute to one decimal place.
    const perTenMinutes = Math.round((ended * 600_000) / Math.max(MIN_RATE_WINDOW_MS, windowMs));

    return {
      windowMs: Math.round(windowMs),
      started,
      succeeded,
      failed,
      cancelled,
      perMinute: perTenMinutes / 10,
      failureRate: ended === 0 ? null : failed / ended,
      failedAttempts,
      attemptFailureRate: attempts === 0 ? null : failedAttempts / attempts,
      meanWaitMs: mean(sum.waitedMs, started),
      maxWaitMs: started === 0 ? null : Math.round(sum.maxWaitMs),
    };
  }

  /**
   * When the queue's due and running tasks will have ended. The result is empty if the queue has no
   * backlog, if it is stopped, or if no task has ended since it became busy.
   */
  estimateEnd(queue: QueueView, nowMs: ClusterTime): Pick<QueueView, 'estimate'> {
    const { name, backlog, pendingReasons, counts, postponedUntil, bottleneck } = queue;
    const waiting = backlog - pendingReasons.paused - pendingReasons.noSuchNode;
    const isStopped = postponedUntil !== null || bottleneck?.quotaSpentUntil !== undefined;
    if (waiting <= 0 || isStopped) return {};

    const { since, ended } = this.#measureBusyTime(name, nowMs);
    const windowMs = nowMs - since;
    if (ended === 0 || windowMs < MIN_RATE_WINDOW_MS) return {};

    const left = waiting + counts.assigned + counts.running;
    const perMinute = Math.round((ended * 600_000) / windowMs) / 10;
    return { estimate: { perMinute, remainingMs: Math.round((left * windowMs) / ended) } };
  }

  /**
   * Counts the tasks that have ended since the queue began to work on its current backlog. The
   * period in which the work began is left out, because the queue was idle for an unknown part of it.
   */
  #measureBusyTime(name: string, nowMs: ClusterTime): { since: number; ended: number } {
    let since: number | null = null;
    let ended = 0;
    for (const { endAt, buckets } of this.#listIntervals(BUSY, nowMs).intervals) {
      const period = createFigures();
      const isKnown = addQueue(period, buckets, name);
      const isSampled = endAt <= this.#openedAt;

      if (!isKnown || (isSampled && period.backlog === 0)) {
        since = null;
        ended = 0;
      } else if (since !== null) ended += period.succeeded + period.failed;
      else if (period.started + period.ran > 0) since = endAt;
    }
    return { since: since ?? nowMs, ended };
  }

  /**
   * The starts per minute of each of these queues, in the last minute or since one of them became
   * busy. All rates cover the same time, so they can be added up.
   */
  measureStarts(names: readonly string[], nowMs: ClusterTime): Map<string, number> {
    const { intervals } = this.#listIntervals(LAST_MINUTE, nowMs);
    const isBusy = (bucket: Bucket) =>
      names.some((name) => bucket.find(name)?.started || bucket.find(name)?.backlog);
    // The first busy period was idle for an unknown time, so it counts only if too little follows.
    const firstBusy = intervals.findIndex(({ buckets }) => buckets.some(isBusy));
    const counted = intervals.slice(Math.min(firstBusy + 1, intervals.length - 2));

    const buckets = counted.flatMap((interval) => interval.buckets);
    const windowMs = (counted.length - 1) * SAMPLE_MS + (nowMs % SAMPLE_MS);
    const count = (name: string) =>
      buckets.reduce((sum, bucket) => sum + (bucket.find(name)?.started ?? 0), 0);
    return new Map(names.map((name) => [name, (count(name) * 60_000) / windowMs]));
  }

  /** How many jobs of a scope finished in each interval. */
  readThroughput(
    { clockSegments }: ClusterState,
    scope: Scope,
    range: ThroughputRange,
    nowMs: ClusterTime,
  ): Throughput {
    const { startAt, intervals } = this.#listIntervals(RANGES[range], nowMs);
    let since = this.#hasAllOutcomes ? startAt : Math.max(startAt, this.#beganAt ?? nowMs);
    const sums: Figures[] = [];
    for (const { endAt, buckets } of intervals) {
      const sum = createFigures();
      for (const bucket of buckets) {
        const isComplete = bucket.addScopeTo(sum, scope);
        if (!isComplete) since = endAt;
      }
      sums.push(sum);
    }

    // Adding `aheadMs` converts a cluster time into a Unix time.
    const { aheadMs } = lastClockSegment(clockSegments);
    return {
      intervalMs: RANGES[range].intervalMs,
      startAt: startAt + aheadMs,
      completeSince: since + aheadMs,
      succeeded: sums.map(({ succeeded }) => succeeded),
      failed: sums.map(({ failed }) => failed),
      cancelled: sums.map(({ cancelled }) => cancelled),
      attempts: {
        succeeded: sums.map(({ succeededAttempts }) => succeededAttempts),
        failed: sums.map(({ failedAttempts }) => failedAttempts),
      },
    };
  }

  /**
   * The backlog, wait and run time of a queue in each interval, with null where they are unknown.
   * This closes the periods that have ended and samples their backlog, so `state` must contain
   * everything that was committed before `nowMs`.
   */
  readHistory(
    state: ClusterState,
    name: string,
    range: ThroughputRange,
    nowMs: ClusterTime,
  ): QueueHistory {
    this.advance(state, nowMs);

    // A restart replays older entries, but the time in which all managers were off must be a gap.
    const { startAt: clusterStartedAt, aheadMs } = lastClockSegment(state.clockSegments);
    const since = Math.max(this.#beganAt ?? nowMs, clusterStartedAt);
    const { startAt, intervals } = this.#listIntervals(RANGES[range], nowMs);
    const sums = intervals.map(({ endAt, buckets }) => {
      if (endAt <= since) return null;

      const sum = createFigures();
      const isInProgress = endAt > nowMs;
      if (isInProgress) sum.backlog = state.queues.byName.get(name)?.due.size ?? 0;
      const isComplete = addQueue(sum, buckets, name);
      return isComplete ? sum : null;
    });

    return {
      intervalMs: RANGES[range].intervalMs,
      startAt: startAt + aheadMs,
      recordedSince: since + aheadMs,
      backlog: sums.map((sum) => sum?.backlog ?? null),
      meanWaitMs: sums.map((sum) => sum && mean(sum.waitedMs, sum.started)),
      meanRunMs: sums.map((sum) => sum && mean(sum.ranMs, sum.ran)),
    };
  }

  /**
   * The intervals of a range that ends now, oldest first, each with the buckets that fall in it.
   */
  #listIntervals({ intervalMs, intervals: count }: Range, nowMs: ClusterTime) {
    const open = Math.floor(this.#openedAt / intervalMs);
    const first = Math.max(open, Math.floor(nowMs / intervalMs)) - count + 1;
    const intervals: { endAt: number; buckets: Bucket[] }[] = [];
    for (let number = first; number < first + count; number++) {
      const closed = this.#closed.get(intervalMs)?.get(number);
      const buckets = closed === undefined ? [] : [closed];
      if (number === open) buckets.push(this.#open);
      intervals.push({ endAt: (number + 1) * intervalMs, buckets });
    }
    return { startAt: first * intervalMs, intervals };
  }

  /**
   * Adds `added` to each interval that overlaps the time from `fromMs` to `untilMs`, and drops the
   * intervals that have become too old for their range.
   */
  #store(added: Bucket, fromMs: number, untilMs: number): void {
    for (const { intervalMs, intervals } of Object.values(RANGES)) {
      const closed = this.#closed.get(intervalMs) as BucketsByInterval;
      const end = Math.ceil(untilMs / intervalMs);
      const oldestKept = end - intervals;
      const start = Math.max(Math.floor(fromMs / intervalMs), oldestKept);
      for (let number = start; number < end; number++)
        closed.set(number, closed.get(number)?.merge(added) ?? added);

      dropIntervalsBefore(closed, oldestKept);
      limitMemory(closed);
    }
  }
}

function sampleBacklogs({ queues }: ClusterState, bucket: Bucket): Bucket {
  for (const { name, due } of queues.byName.values()) {
    if (due.size > 0) bucket.getOrCreate(name).backlog = due.size;
  }
  return bucket;
}

function dropIntervalsBefore(closed: BucketsByInterval, oldestKept: number): void {
  for (const number of closed.keys()) {
    if (number < oldestKept) closed.delete(number);
  }
}

/** Trims the buckets of a range for which the spare room does not suffice. */
function limitMemory(closed: BucketsByInterval): void {
  let spare = SPARE_QUEUES_PER_RANGE;
  // The intervals of an idle time share one bucket, which is counted and trimmed only once.
  const kept = new Map<Bucket, Bucket>();
  for (const [number, bucket] of [...closed].reverse()) {
    if (bucket.size <= QUEUES_PER_INTERVAL) continue;
    if (!kept.has(bucket)) {
      spare -= bucket.size - QUEUES_PER_INTERVAL;
      kept.set(bucket, spare < 0 ? bucket.trim(QUEUES_PER_INTERVAL) : bucket);
    }
    closed.set(number, kept.get(bucket) as Bucket);
  }
}

/** Adds the figures of a queue to `sum`. Returns false if one of the buckets has lost them. */
function addQueue(sum: Figures, buckets: readonly Bucket[], name: string): boolean {
  for (const bucket of buckets) {
    const figures = bucket.find(name);
    if (figures === null) return false;
    addFigures(sum, figures);
  }
  return true;
}

const mean = (sum: number, count: number): number | null =>
  count === 0 ? null : Math.round(sum / count);
