/*
 * Protects the leader from overload. Suppose that thousands of sockets become readable at the same
 * time. If the leader served them all first, its heartbeats would be late, and the resulting
 * election would cause even more load. So this work runs in *slices* of 10 ms, and the event loop
 * serves Raft between the slices. There are four classes of work:
 *
 * - `control` (workers that rejoin after a failover, renewals of leases, one scrape) runs first.
 * - `worker` (reports and other calls of workers) runs next, but gets at least every eighth turn.
 * - `request` (other calls of the API) runs next, but gets at least a tenth of the time.
 * - `submit` (new tasks) runs last, but gets at least a thirtieth of the time.
 *
 * A job runs immediately if nothing is ahead of it and the slice has time left. Otherwise the job
 * waits in the waitlist of its class. waitlist.ts decides which job is next, and which jobs
 * are rejected under overload.
 *
 * - A rejected job has not run, so its caller can safely repeat it. A job that has no `reject` is
 *   never rejected.
 * - While the host's `holdsSubmits` is true, submits get only their minimum share of the time, even
 *   if nothing else is waiting.
 * - While a fleet is rejoining, the shares of the time shrink to a third.
 * - Slices are longer while a crowd of workers or callers is waiting (`#chooseSliceMs`).
 * - No rejection starts in the last 5 ms of a slice. A busy leader spends most of its time
 *   outside of slices, so even a small share of the time could otherwise fill every slice.
 * - A running job is never interrupted, so long work must `yield`.
 *
 * A slice is a series of callbacks in one iteration of the event loop: `#beginSlice`, one
 * `#runNextJob` for each job, and `#endSlice`. Node.js accepts only one connection per iteration,
 * so after a new connection the slice is *skipped*: it gets no time, and the next connection is
 * accepted sooner. accept-limit.ts limits how long that can go on.
 *
 * Reasons: docs/decisions/cluster.md#overload.
 */

import type { MonotonicTime } from '../../model/time.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { SkipBudget } from './accept-limit.ts';
import {
  type Job,
  MAX_DELAY_MS,
  MAX_LONG_DELAY_MS,
  type Patience,
  type TimeShare,
  Waitlist,
} from './waitlist.ts';

/** The most important class comes first. */
export const WORK_CLASSES = ['control', 'worker', 'request', 'submit'] as const;
export type WorkClass = (typeof WORK_CLASSES)[number];

/** The length of a slice: within one event loop iteration, no job starts after this time. */
export const SLICE_MS = 10;
const MAX_JOBS_PER_SLICE = 256;
/**
 * After this many `control` jobs, a waiting `worker` job runs before the next `control` job. The
 * `worker` class is guaranteed turns instead of a share of the time, because nearly all of a
 * report's cost arises after its job, where this queue cannot measure it.
 */
const MAX_CONTROL_JOBS_IN_A_ROW = 7;
/** If this many control jobs wait, a fleet is rejoining. */
const MIN_REJOIN_JOBS = 32;
/**
 * The length of a slice while a large fleet is waiting to rejoin or to report. With normal slices,
 * the work between the slices, such as reading heartbeats, would take most of the time.
 */
export const FLEET_SLICE_MS = 40;
/**
 * The length of a slice if submits have become late while a crowd was connecting. With normal
 * slices, a slow leader would accept callers faster than it served them, and those callers would
 * time out and connect again without end. This must be well below an election timeout.
 */
export const CATCH_UP_SLICE_MS = 120;
/** While a fleet is rejoining, the minimum shares of the time are divided by this number. */
const REJOIN_SHARE_DIVISOR = 3;
/** The share of the time that a class gets even while more important work waits. */
const MIN_SHARE = 0.1;
/** A third of MIN_SHARE, because applying and storing a task costs twice as much as its job. */
const MIN_SUBMIT_SHARE = MIN_SHARE / 3;
/** While submits are held, the queue checks at least this often for submits to reject. */
const MAX_SLEEP_MS = 100;

export interface WorkQueueHost {
  /** Called before each job. Sends Raft's heartbeats if they are overdue. */
  serveConsensus(): void;
  /**
   * Whether submits should be held back, because the tasks that were already accepted need the
   * time. The host must call `wake` when that ends.
   */
  holdsSubmits(): boolean;
}

export class WorkQueue {
  readonly #clock: Clock;
  readonly #host: WorkQueueHost;
  readonly #waitlists = {
    control: new Waitlist(null),
    worker: new Waitlist(null),
    request: new Waitlist(MIN_SHARE),
    submit: new Waitlist(MIN_SUBMIT_SHARE),
  };
  /** The number of waiting jobs in all waitlists. */
  #size = 0;
  /** When the current slice ends, or null between slices. */
  #sliceEndsAt: MonotonicTime | null = null;
  #isScheduled = false;
  /** Wakes the queue while only held submits are waiting. */
  #shareTimer: Timer | null = null;
  /** The share that pays for the job that began at `#jobStartedAt`. */
  #payer: TimeShare | null = null;
  #jobStartedAt: MonotonicTime = 0;
  /** Whether a connection has arrived since the last slice ended. */
  #hasNewConnection = false;
  /** Whether the latest slice was skipped because of a new connection. */
  #isSkipping = false;
  readonly #skipBudget = new SkipBudget();
  /**
   * The number of jobs for which the scheduled slice has callbacks. `#schedule` must choose it in
   * advance, and chooses 0 if it expects another skip. Only `#beginSlice` decides on the skip, and
   * sets `#isSkipping`. After a wrong guess, a slice is not skipped but has no turns, so its jobs
   * wait for the next iteration.
   */
  #turns = 0;
  #controlJobsInARow = 0;
  /** The separate queue of `yieldStream`, which is created on first use. */
  #streams: WorkQueue | null = null;

  constructor(
    clock: Clock,
    host: WorkQueueHost = { serveConsensus() {}, holdsSubmits: () => false },
  ) {
    this.#clock = clock;
    this.#host = host;
  }

  /**
   * Calls `run` at once if nothing is waiting, and otherwise in a later slice. `run` must not
   * throw. Under overload, `reject` is called instead. A job without `reject` is never rejected.
   *
   * `patience` says how long the caller is prepared to wait, and so how soon its job may be
   * rejected (waitlist.ts).
   */
  add(
    workClass: WorkClass,
    run: () => void,
    reject: Job['reject'] = null,
    patience: Patience = 'short',
  ): void {
    this.serveConsensus();
    const waitlist = this.#waitlists[workClass];
    const nowMs = this.#clock.nowMs();

    const isNext = waitlist.isEmpty && !this.#isOutranked(waitlist);
    if (isNext && nowMs < this.#ensureSlice(nowMs)) {
      // Nothing is queued, but `#endSlice` must still end the slice.
      this.#schedule();
      run();
    } else if (waitlist.isFull && reject !== null) {
      waitlist.shed += 1;
      reject(overloadedError('too many requests are waiting already'));
    } else {
      waitlist.push({ queuedAt: nowMs, run, reject }, patience);
      this.#onQueued();
    }
  }

  /** Resolves in a later slice. What the caller does next counts towards that slice. */
  yield(workClass: WorkClass): Promise<void> {
    return new Promise((run) => {
      this.#waitlists[workClass].push(
        { queuedAt: this.#clock.nowMs(), run, reject: null },
        'short',
      );
      this.#onQueued();
    });
  }

  /** Like `yield`, for the rest of a job that has had its turn: it stays first in its class. */
  resume(workClass: WorkClass): Promise<void> {
    return new Promise((run) => {
      this.#waitlists[workClass].pushFirst(run, this.#clock.nowMs());
      this.#onQueued();
    });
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
    this.#hasNewConnection = true;
    this.#schedule();
  }

  wake(): void {
    if (this.#size > 0) this.#schedule();
  }

  /** How long the oldest job of a class has waited; 0 if none waits. */
  delayMs(workClass: WorkClass): number {
    return this.#waitlists[workClass].delayMs(this.#clock.nowMs());
  }

  /** The number of jobs that were rejected. */
  shed(workClass: WorkClass): number {
    return this.#waitlists[workClass].shed;
  }

  #onQueued(): void {
    this.#size += 1;
    this.#schedule();
  }

  /**
   * Returns when the current slice ends, and begins a slice if there is none. That happens when
   * `add` runs a job immediately, outside of the scheduled callbacks. Queued jobs do not share that
   * time, because `#beginSlice` sets a new end for them.
   */
  #ensureSlice(nowMs: MonotonicTime): MonotonicTime {
    this.#sliceEndsAt ??= nowMs + SLICE_MS;
    return this.#sliceEndsAt;
  }

  /** Whether more important work is waiting, either in another waitlist or in the host. */
  #isOutranked(waitlist: Waitlist): boolean {
    for (const workClass of WORK_CLASSES) {
      const other = this.#waitlists[workClass];
      if (other === waitlist) break;
      if (!other.isEmpty) return true;
    }
    return waitlist === this.#waitlists.submit && this.#host.holdsSubmits();
  }

  /** Each job has its own callback, so that the promises it settles count towards the slice. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;

    // PERF: while connections keep arriving, the slice will be skipped, and needs no callbacks.
    const expectsConnection = this.#isSkipping && this.#maySkipSlice();
    this.#turns = expectsConnection ? 0 : Math.min(this.#size, MAX_JOBS_PER_SLICE);
    if (this.#size > 0) this.#clock.soon(this.#beginSlice);
    for (let turn = 0; turn < this.#turns; turn += 1) this.#clock.soon(this.#runNextJob);
    this.#clock.soon(this.#endSlice);
  }

  #isFleetRejoining(): boolean {
    return this.#waitlists.control.size >= MIN_REJOIN_JOBS;
  }

  /** Skipping ends sooner while a *hurried* caller waits, which is one with `short` patience. */
  #maySkipSlice(): boolean {
    const { request, submit } = this.#waitlists;
    return this.#skipBudget.allowsSkip(request.hasHurriedCaller || submit.hasHurriedCaller);
  }

  #chooseSliceMs(nowMs: MonotonicTime): number {
    const { worker, submit } = this.#waitlists;
    const areSubmitsLate = submit.delayMs(nowMs) > MAX_LONG_DELAY_MS;
    if (areSubmitsLate && this.#skipBudget.hasAcceptedCrowd) return CATCH_UP_SLICE_MS;

    const hasManyReports = worker.size >= MAX_JOBS_PER_SLICE;
    return hasManyReports || this.#isFleetRejoining() ? FLEET_SLICE_MS : SLICE_MS;
  }

  readonly #beginSlice = (): void => {
    const nowMs = this.#clock.nowMs();
    this.#isSkipping = this.#hasNewConnection && this.#maySkipSlice();
    if (this.#isSkipping) {
      this.#sliceEndsAt = nowMs;
      this.#skipBudget.onSliceSkipped();
      return;
    }

    this.#sliceEndsAt = nowMs + this.#chooseSliceMs(nowMs);
    if (this.#turns > 0) this.#skipBudget.onSliceRun();
  };

  readonly #runNextJob = (): void => {
    const nowMs = this.#clock.nowMs();
    this.#chargePreviousJob(nowMs);
    const sliceEndsAt = this.#ensureSlice(nowMs);
    if (nowMs >= sliceEndsAt) return;

    const mayReject = nowMs + SLICE_MS / 2 < sliceEndsAt;
    if (mayReject && this.#rejectOverdue(nowMs)) return;

    const waitlist = this.#nextWaitlist(nowMs);
    if (waitlist === null) return;
    if (waitlist === this.#waitlists.control) this.#controlJobsInARow += 1;
    if (waitlist === this.#waitlists.worker) this.#controlJobsInARow = 0;

    const job = waitlist.takeNext();
    // A job uses up its waitlist's minimum share only if it overtakes more important work.
    this.#beginJob(this.#isOutranked(waitlist) ? waitlist.minShare : null, nowMs);
    job.run();
  };

  /** Rejects one job. Returns false if no job should be rejected now. */
  #rejectOverdue(nowMs: MonotonicTime): boolean {
    const { request, submit } = this.#waitlists;
    const waitlist = request.hasOverdue(nowMs) ? request : submit;
    const overdue = waitlist.takeOverdue(nowMs);
    if (overdue === null) return false;

    const { job, share } = overdue;
    waitlist.shed += 1;
    this.#beginJob(share, nowMs);
    job.reject?.(overloadedError(`this one waited for ${Math.round(nowMs - job.queuedAt)} ms`));
    return true;
  }

  #beginJob(payer: TimeShare | null, nowMs: MonotonicTime): void {
    this.#size -= 1;
    this.serveConsensus();
    this.#payer = payer;
    this.#jobStartedAt = nowMs;
  }

  readonly #endSlice = (): void => {
    const nowMs = this.#clock.nowMs();
    this.#chargePreviousJob(nowMs);
    this.#isScheduled = false;
    this.#hasNewConnection = false;
    this.#sliceEndsAt = null;
    if (this.#size === 0) return;

    const hasWork = this.#nextWaitlist(nowMs) !== null || this.#waitlists.submit.hasOverdue(nowMs);
    if (hasWork) this.#schedule();
    else this.#wakeForHeldSubmits(nowMs);
  };

  #wakeForHeldSubmits(nowMs: MonotonicTime): void {
    const untilShareMs = this.#waitlists.submit.entitledAt - nowMs + 1;
    this.#shareTimer ??= this.#clock.after(Math.min(untilShareMs, MAX_SLEEP_MS), () => {
      this.#shareTimer = null;
      this.wake();
    });
  }

  /**
   * The least important waitlists are asked first, because they are due only if their minimum share
   * entitles them to run, or if nothing outranks them.
   */
  #nextWaitlist(nowMs: MonotonicTime): Waitlist | null {
    const { control, worker, request, submit } = this.#waitlists;
    if (this.#isDue(submit, nowMs)) return submit;
    if (this.#isDue(request, nowMs)) return request;

    const isReportsTurn = control.isEmpty || this.#controlJobsInARow >= MAX_CONTROL_JOBS_IN_A_ROW;
    if (isReportsTurn && !worker.isEmpty) return worker;
    return control.isEmpty ? null : control;
  }

  #isDue(waitlist: Waitlist, nowMs: MonotonicTime): boolean {
    if (waitlist.isEmpty) return false;
    return waitlist.entitledAt <= nowMs || !this.#isOutranked(waitlist);
  }

  /** Charges the time since the previous job began to the share that pays for that job, if any. */
  #chargePreviousJob(nowMs: MonotonicTime): void {
    const weight = this.#isFleetRejoining() ? REJOIN_SHARE_DIVISOR : 1;
    this.#payer?.charge(this.#jobStartedAt, nowMs, weight);
    this.#payer = null;
  }
}

/** PERF: the error has no stack, because nobody reads the stack and capturing it is expensive. */
function overloadedError(reason: string): QuorateError {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  const error = new QuorateError(
    'overloaded',
    `this manager gets more requests than it can handle, and ${reason}. The request had no effect: send it again later`,
    MAX_DELAY_MS,
  );
  Error.stackTraceLimit = stackTraceLimit;
  return error;
}
