/*
 * The waiting jobs of one class of the work queue. Suppose that a manager gets five times as many
 * submits as it can handle. A rejection costs almost half as much as a whole task, so if the
 * manager rejected the excess, it would have no time left for tasks. A request that waits costs no
 * time, and keeps its connection from sending the next request. But a request must not wait until
 * its caller gives up, because that caller would not know whether the request was carried out.
 *
 * So a waitlist has one queue for each kind of caller, and the queues take turns:
 *
 * - `short`: The caller has a short or unknown timeout. Its job is overdue after 500 ms.
 * - `newcomer`: The caller's timeout is unknown, and this is the first request of its connection.
 *   Its job is also overdue after 500 ms. A flood begins here.
 * - `eager`: The caller's timeout is unknown, and it sends one request right after the other. Its
 *   job is also overdue after 500 ms. A flood waits here until it has ignored a rejection.
 * - `long`: The caller has announced a long timeout. Its job is overdue after 3.5 s.
 * - `veryLong`: The caller has announced an even longer timeout, as our client does once it knows
 *   that the cluster is busy. Its job is overdue after 6 s.
 * - `insistent`: The caller ignores Retry-After, so a rejection would only bring its next request
 *   sooner. Its job is overdue after 3.5 s.
 *
 * A waitlist that has not been empty for 2 s is overloaded, and rejects overdue jobs. Measuring the
 * delay tells a burst from an overload on a machine of any speed, which a length would not do.
 *
 * - Each queue may spend only a fixed share of the time on rejections. Once that share is used up,
 *   overdue jobs stay in the queue, and run if their turn comes.
 * - A flood in one queue takes neither the turns nor the rejections of another queue.
 *
 * Source: CoDel (RFC 8289), for judging a queue by its delay. We do not use CoDel's control law.
 * Reasons: docs/decisions/cluster.md#overload.
 */

import Denque from 'denque';
import type { MonotonicTime } from '../../model/time.ts';
import type { QuorateError } from '../../protocol/errors.ts';

export const PATIENCES = ['short', 'newcomer', 'eager', 'long', 'veryLong', 'insistent'] as const;
export type Patience = (typeof PATIENCES)[number];

/** A waitlist that was never empty for this long is overloaded, not just absorbing a burst. */
export const BURST_MS = 2000;
/** A job in the queues `short`, `newcomer` and `eager` is overdue after this time. */
export const MAX_DELAY_MS = 500;
/** A job in the queues `long` and `insistent` is overdue after this time. */
export const MAX_LONG_DELAY_MS = 3500;
/** A job in the queue `veryLong` is overdue after this time. */
export const MAX_VERY_LONG_DELAY_MS = 6000;
/**
 * Bounds the memory of a waitlist. The limit on connections is not enough, because a caller can
 * pipeline its requests, or hang up and leave a request behind.
 */
export const MAX_WAITING_JOBS = 20_000;
/** The period over which a share of the time is averaged. */
const SHARE_WINDOW_MS = 500;

export interface Job {
  readonly queuedAt: MonotonicTime;
  readonly run: () => void;
  /** Null for a job that must never be rejected. */
  readonly reject: ((error: QuorateError) => void) | null;
}

/** A fraction of the manager's time. With a tenth, 1 ms of work uses up the share for 10 ms. */
export class TimeShare {
  /** The share is used up until this time. */
  availableAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  readonly #fraction: number;

  constructor(fraction: number) {
    this.#fraction = fraction;
  }

  /** The time between the two points counts `weight` times. */
  charge(startedAt: MonotonicTime, endedAt: MonotonicTime, weight: number): void {
    // Unused time is saved up for at most SHARE_WINDOW_MS, and a debt lasts for at most BURST_MS.
    const from = Math.max(this.availableAt, startedAt - SHARE_WINDOW_MS);
    const usedUpMs = (weight * (endedAt - startedAt)) / this.#fraction;
    this.availableAt = Math.min(from + usedUpMs, endedAt + BURST_MS);
  }
}

interface Queue {
  readonly jobs: Denque<Job>;
  readonly maxDelayMs: number;
  /** The share of the manager's time that this queue may spend on rejecting jobs. */
  readonly rejections: TimeShare;
}

const createQueue = (maxDelayMs: number, rejectionShare: number): Queue => ({
  jobs: new Denque(),
  maxDelayMs,
  rejections: new TimeShare(rejectionShare),
});

/** When the oldest job of the queue arrived, or infinity if the queue is empty. */
const getOldestAt = ({ jobs }: Queue): MonotonicTime =>
  jobs.peekFront()?.queuedAt ?? Number.POSITIVE_INFINITY;

export class Waitlist {
  /** The share of the time that the waitlist gets even while more important work waits, if any. */
  readonly minShare: TimeShare | null;
  /** The number of jobs that were rejected. */
  shed = 0;
  readonly #byPatience: Record<Patience, Queue> = {
    short: createQueue(MAX_DELAY_MS, 0.15),
    newcomer: createQueue(MAX_DELAY_MS, 0.15),
    eager: createQueue(MAX_DELAY_MS, 0.15),
    long: createQueue(MAX_LONG_DELAY_MS, 0.1),
    veryLong: createQueue(MAX_VERY_LONG_DELAY_MS, 0.1),
    insistent: createQueue(MAX_LONG_DELAY_MS, 0.02),
  };
  readonly #queues = Object.values(this.#byPatience);
  /**
   * The continuations of jobs that have had their turn. They run before all queues, newest first.
   */
  readonly #resumed: Job[] = [];
  /** The index of the queue that has had the latest turn. */
  #turn = 0;
  #size = 0;
  /** The number of requests in the queue `short`. A job without `reject` is not a request. */
  #hurriedCallers = 0;
  /** When the waitlist was last empty. */
  #emptyAt: MonotonicTime = 0;

  constructor(minShare: number | null) {
    this.minShare = minShare === null ? null : new TimeShare(minShare);
  }

  /** From this time on, the waitlist's minimum share lets it run before more important work. */
  get entitledAt(): MonotonicTime {
    return this.minShare?.availableAt ?? Number.POSITIVE_INFINITY;
  }

  get size(): number {
    return this.#size;
  }

  get isEmpty(): boolean {
    return this.#size === 0;
  }

  /** Whether a request waits anywhere in the queue `short`. */
  get hasHurriedCaller(): boolean {
    return this.#hurriedCallers > 0;
  }

  get isFull(): boolean {
    return this.#size >= MAX_WAITING_JOBS;
  }

  push(job: Job, patience: Patience): void {
    const queue = this.#byPatience[patience];
    queue.jobs.push(job);
    if (this.#isHurriedCaller(queue, job)) this.#hurriedCallers += 1;
    this.#onQueued(job.queuedAt);
  }

  pushFirst(run: () => void, nowMs: MonotonicTime): void {
    this.#resumed.push({ queuedAt: nowMs, run, reject: null });
    this.#onQueued(nowMs);
  }

  /** Removes the job whose turn it is. The waitlist must not be empty. */
  takeNext(): Job {
    if (this.isEmpty) throw new Error('an empty waitlist has no next job');

    let job = this.#resumed.pop();
    while (job === undefined) {
      this.#turn = (this.#turn + 1) % this.#queues.length;
      const queue = this.#queues[this.#turn] as Queue;
      if (!this.#mustGiveWay(queue)) job = this.#takeOldest(queue);
    }
    this.#size -= 1;
    return job;
  }

  /** Whether a job should be rejected now. */
  hasOverdue(nowMs: MonotonicTime): boolean {
    return this.#findOverdue(nowMs) !== null;
  }

  /** Removes a job that should be rejected now. `share` must be charged for the rejection. */
  takeOverdue(nowMs: MonotonicTime): { job: Job; share: TimeShare } | null {
    const queue = this.#findOverdue(nowMs);
    if (queue === null) return null;

    const job = this.#takeOldest(queue) as Job;
    this.#size -= 1;
    return { job, share: queue.rejections };
  }

  /** How long the oldest job has waited, or 0 if the waitlist is empty. */
  delayMs(nowMs: MonotonicTime): number {
    let oldestAt = this.#resumed[0]?.queuedAt ?? nowMs;
    for (const queue of this.#queues) oldestAt = Math.min(oldestAt, getOldestAt(queue));
    return nowMs - oldestAt;
  }

  /**
   * An eager job never overtakes an older job in `short` or `newcomer`. When a flood begins, the
   * first request of each of its connections is in `newcomer`, and a polite caller that connects at
   * that time has to wait until those requests are gone.
   */
  #mustGiveWay(queue: Queue): boolean {
    const { short, newcomer, eager } = this.#byPatience;
    if (queue !== eager) return false;

    return Math.min(getOldestAt(short), getOldestAt(newcomer)) < getOldestAt(eager);
  }

  #isHurriedCaller(queue: Queue, job: Job): boolean {
    return queue === this.#byPatience.short && job.reject !== null;
  }

  #takeOldest(queue: Queue): Job | undefined {
    const job = queue.jobs.shift();
    if (job !== undefined && this.#isHurriedCaller(queue, job)) this.#hurriedCallers -= 1;
    return job;
  }

  #onQueued(nowMs: MonotonicTime): void {
    if (this.isEmpty) this.#emptyAt = nowMs;
    this.#size += 1;
  }

  #findOverdue(nowMs: MonotonicTime): Queue | null {
    const isOverloaded = !this.isEmpty && nowMs - this.#emptyAt > BURST_MS;
    if (!isOverloaded) return null;

    for (const queue of this.#queues) {
      const oldest = queue.jobs.peekFront();
      const isOverdue = oldest?.reject != null && nowMs - oldest.queuedAt > queue.maxDelayMs;
      if (isOverdue && queue.rejections.availableAt <= nowMs) return queue;
    }
    return null;
  }
}
