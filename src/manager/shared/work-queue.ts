/*
 * Protects the leader from overload. Suppose that thousands of sockets become readable at the same
 * time. If the leader served them all first, its heartbeats would be late, and the resulting
 * election would cause even more load. So this work runs in *slices* of 10 ms, and the event loop
 * serves Raft between the slices. There are three classes of work:
 *
 * - `worker` (reports and registrations) runs first.
 * - `request` (other calls of the API) runs next, but gets at least a tenth of the time.
 * - `submit` (new tasks) runs last, but gets at least a thirtieth of the time.
 *
 * A job runs immediately if nothing is ahead of it and the slice has time left. Otherwise the job
 * waits for its turn within its class. If a class has not been empty for 2 s, it is overloaded, and
 * rejects the jobs that have waited for more than 500 ms. Measuring the delay tells a burst from an
 * overload on a machine of any speed, which the length of the queue would not do.
 *
 * - A rejected job has not run, so its caller can safely repeat it. A job that has no `reject` is
 *   never rejected.
 * - While the host's `holdsSubmits` is true, submits get only their minimum share of the time, even
 *   if nothing else is waiting.
 * - A running job is never interrupted, so long work must `yield`.
 *
 * Source: CoDel (RFC 8289), for judging a queue by its delay. We do not use CoDel's control law.
 * Reasons: docs/decisions/failover.md#overload.
 */

import Denque from 'denque';
import type { MonotonicTime } from '../../model/time.js';
import { QuorateError } from '../../protocol/errors.js';
import type { Clock, Timer } from '../../shared/clock.js';

export const WORK_CLASSES = ['worker', 'request', 'submit'] as const;
export type WorkClass = (typeof WORK_CLASSES)[number];

/** The length of a slice: within one event loop iteration, no job starts after this time. */
export const SLICE_MS = 10;
const MAX_JOBS_PER_SLICE = 256;
/** This many new connections may be accepted between two slices. */
const MAX_SKIPPED_SLICES = 32;
/** The share of the time that a class gets even while more important work waits. */
const MIN_SHARE = 0.1;
/** A third of MIN_SHARE, because applying and storing a task costs twice as much as its job. */
const MIN_SUBMIT_SHARE = MIN_SHARE / 3;
/** The period over which that share is averaged. */
const SHARE_WINDOW_MS = 500;
/** A queue that was never empty for this long is overloaded, not just absorbing a burst. */
export const BURST_MS = 2000;
/** An overloaded queue rejects the jobs that have waited longer. */
export const MAX_DELAY_MS = 500;

export interface WorkQueueHost {
  /** Called before each job. Sends Raft's heartbeats if they are overdue. */
  serveConsensus(): void;
  /** Whether accepted tasks need the time that new ones would take. Call `wake` when that ends. */
  holdsSubmits(): boolean;
}

interface Job {
  readonly queuedAt: MonotonicTime;
  readonly run: () => void;
  readonly reject: ((error: QuorateError) => void) | null;
}

class Lane {
  readonly jobs = new Denque<Job>();
  /** When it was last empty. */
  emptyAt: MonotonicTime = 0;
  /** From this time on, the lane's minimum share lets it run before higher-priority work. */
  entitledAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  shed = 0;
}

export class WorkQueue {
  readonly #clock: Clock;
  readonly #host: WorkQueueHost;
  readonly #lanes = { worker: new Lane(), request: new Lane(), submit: new Lane() };
  #size = 0;
  /** Null until a job has run in this iteration. */
  #sliceEndsAt: MonotonicTime | null = null;
  #isScheduled = false;
  #shareTimer: Timer | null = null;
  /** The lane whose share pays for the job that began at `#chargedAt`. */
  #charged: Lane | null = null;
  #chargedAt: MonotonicTime = 0;
  #hasAccepted = false;
  #skippedSlices = 0;
  #streams: WorkQueue | null = null;

  constructor(
    clock: Clock,
    host: WorkQueueHost = { serveConsensus() {}, holdsSubmits: () => false },
  ) {
    this.#clock = clock;
    this.#host = host;
  }

  /**
   * Calls `run`, which must not throw: at once if nothing waits, else in a later slice. Under
   * overload it calls `reject` instead; a job without one is never shed.
   */
  add(workClass: WorkClass, run: () => void, reject: Job['reject'] = null): void {
    this.serveConsensus();
    const lane = this.#lanes[workClass];
    const nowMs = this.#clock.nowMs();
    if (!lane.jobs.isEmpty() || this.#isOutranked(lane) || !this.#hasTime(nowMs))
      this.#push(lane, { queuedAt: nowMs, run, reject });
    else {
      this.#schedule();
      run();
    }
  }

  /** Resolves in a later slice, which then pays for what the caller does next. */
  yield(workClass: WorkClass): Promise<void> {
    return new Promise((run) =>
      this.#push(this.#lanes[workClass], { queuedAt: this.#clock.nowMs(), run, reject: null }),
    );
  }

  /** Like `yield`, for the rest of a job that has had its turn: it stays first in its class. */
  resume(workClass: WorkClass): Promise<void> {
    const { jobs } = this.#lanes[workClass];
    const resumed = this.yield(workClass);
    const { queuedAt } = jobs.peekFront() as Job;
    jobs.unshift({ ...(jobs.pop() as Job), queuedAt });
    return resumed;
  }

  /** Event streams share a slice of their own: they never end, so no class may wait behind them. */
  yieldStream(): Promise<void> {
    this.#streams ??= new WorkQueue(this.#clock, this.#host);
    return this.#streams.yield('request');
  }

  /** For work that bypasses the queue: thousands of sockets can be readable at once. */
  serveConsensus(): void {
    this.#host.serveConsensus();
  }

  /**
   * Called for each new connection. Cuts the next slice short, because Node.js accepts only one
   * connection per event loop iteration, and more may be waiting.
   */
  onConnection(): void {
    this.#streams?.onConnection();
    this.#hasAccepted = true;
    this.#schedule();
  }

  wake(): void {
    if (this.#size > 0) this.#schedule();
  }

  /** How long the oldest job of a class has waited; 0 if none waits. */
  delayMs(workClass: WorkClass): number {
    const oldest = this.#lanes[workClass].jobs.peekFront();
    return oldest === undefined ? 0 : this.#clock.nowMs() - oldest.queuedAt;
  }

  /** The number of jobs that were rejected. */
  shed(workClass: WorkClass): number {
    return this.#lanes[workClass].shed;
  }

  #push(lane: Lane, job: Job): void {
    if (lane.jobs.isEmpty()) lane.emptyAt = job.queuedAt;
    lane.jobs.push(job);
    this.#size += 1;
    this.#schedule();
  }

  #hasTime(nowMs: MonotonicTime): boolean {
    this.#sliceEndsAt ??= nowMs + SLICE_MS;
    return nowMs < this.#sliceEndsAt;
  }

  #isOutranked(lane: Lane): boolean {
    const { worker, request } = this.#lanes;
    if (lane === worker) return false;
    if (!worker.jobs.isEmpty()) return true;
    return lane !== request && (!request.jobs.isEmpty() || this.#host.holdsSubmits());
  }

  /** Each job has its own callback, so that the promises it settles count towards the slice. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    const turns = Math.min(this.#size, MAX_JOBS_PER_SLICE);
    if (turns > 0) this.#clock.soon(this.#beginSlice);
    for (let turn = 0; turn < turns; turn += 1) this.#clock.soon(this.#runNextJob);
    this.#clock.soon(this.#endSlice);
  }

  readonly #beginSlice = (): void => {
    const nowMs = this.#clock.nowMs();
    const isAccepting = this.#hasAccepted && this.#skippedSlices < MAX_SKIPPED_SLICES;
    this.#skippedSlices = isAccepting ? this.#skippedSlices + 1 : 0;
    this.#sliceEndsAt = isAccepting ? nowMs : nowMs + SLICE_MS;
  };

  readonly #runNextJob = (): void => {
    const nowMs = this.#clock.nowMs();
    this.#charge(nowMs);
    if (!this.#hasTime(nowMs)) return;
    const lane = this.#nextLane(nowMs);
    if (lane === null) return;
    const isShed = this.#mustShed(lane, nowMs);
    const { queuedAt, run, reject } = lane.jobs.shift() as Job;
    this.#size -= 1;
    this.serveConsensus();
    if (isShed) {
      lane.shed += 1;
      reject?.(overloadedError(nowMs - queuedAt));
      return;
    }
    if (this.#isOutranked(lane)) this.#charged = lane;
    this.#chargedAt = nowMs;
    run();
  };

  readonly #endSlice = (): void => {
    const nowMs = this.#clock.nowMs();
    this.#charge(nowMs);
    this.#isScheduled = false;
    this.#hasAccepted = false;
    this.#sliceEndsAt = null;
    if (this.#size === 0) return;
    if (this.#nextLane(nowMs) !== null) this.#schedule();
    else
      this.#shareTimer ??= this.#clock.after(this.#lanes.submit.entitledAt - nowMs + 1, () => {
        this.#shareTimer = null;
        this.wake();
      });
  };

  #nextLane(nowMs: MonotonicTime): Lane | null {
    const { worker, request, submit } = this.#lanes;
    if (this.#isDue(submit, nowMs)) return submit;
    if (this.#isDue(request, nowMs)) return request;
    return worker.jobs.isEmpty() ? null : worker;
  }

  #isDue(lane: Lane, nowMs: MonotonicTime): boolean {
    if (lane.jobs.isEmpty()) return false;
    return lane.entitledAt <= nowMs || !this.#isOutranked(lane) || this.#mustShed(lane, nowMs);
  }

  #mustShed({ jobs, emptyAt }: Lane, nowMs: MonotonicTime): boolean {
    const { queuedAt, reject } = jobs.peekFront() as Job;
    return reject !== null && nowMs - emptyAt > BURST_MS && nowMs - queuedAt > MAX_DELAY_MS;
  }

  #charge(nowMs: MonotonicTime): void {
    const lane = this.#charged;
    if (lane === null) return;
    this.#charged = null;
    const from = Math.max(lane.entitledAt, this.#chargedAt - SHARE_WINDOW_MS);
    const share = lane === this.#lanes.submit ? MIN_SUBMIT_SHARE : MIN_SHARE;
    lane.entitledAt = Math.min(from + (nowMs - this.#chargedAt) / share, nowMs + BURST_MS);
  }
}

const overloadedError = (waitedMs: number): QuorateError =>
  new QuorateError(
    'overloaded',
    `this manager gets more requests than it can handle, and this one waited for ${Math.round(waitedMs)} ms. It had no effect: send it again later`,
    MAX_DELAY_MS,
  );
