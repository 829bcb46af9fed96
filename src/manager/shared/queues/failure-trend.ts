/*
 * Decides whether a queue is failing. Suppose that 300 webhooks go to ten receivers, and one
 * receiver is dead. After a few seconds only the 30 deliveries to that receiver are left, and from
 * then on every attempt in the queue fails. So the rate of failed attempts cannot tell this
 * situation from an outage of all receivers. The difference shows in the *news*, by which we mean
 * successes, and the first failure of each task or step.
 *
 * A queue is failing while its failures meet all three of these conditions
 * (docs/decisions/tasks.md#failing-queues):
 *
 * - Intense: At least 80% of the queue's attempts in the last two minutes have failed. If there was
 *   no attempt in that time because the backoffs are long, it is enough that the last attempt
 *   failed and tasks are retrying.
 * - Broad: Most of the latest news were failures, and they did not all come from one group among
 *   several.
 * - Lasting: At least ten attempts have failed, and the first of them failed at least 30 s ago.
 */
import type { TryOutcome } from '../../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { Figures } from './figures.ts';

export const FAILING_WINDOW_MS = 120_000;
const MIN_FAILURE_RATE = 0.8;
const MIN_FAILURES = 10;
const MIN_DURATION_MS = 30_000;
/**
 * The weight of the latest news in the moving average. With this weight, four failing tasks in a
 * row make the failures broad, and four successes end that.
 */
const NEWS_WEIGHT = 1 / 6;
const BROAD_SHARE = 0.5;
/** Below this share the incident is over, and the next failure begins a new incident. */
const HEALTHY_SHARE = 0.1;
/** A failure after a success also begins a new incident if nothing has failed for this long. */
const NEW_INCIDENT_MS = 3_600_000;
/**
 * After a restart of all managers, the first failures are forgotten. Until a success is seen, the
 * failures also count as broad if this many tasks are retrying.
 */
const MIN_RETRYING_WITHOUT_NEWS = 10;
/** This equals the group of a task that has no group. */
const NO_SINGLE_GROUP = '';

/** The latest outcomes of one queue. Its size is constant. */
export class FailureTrend {
  /** When the first of `#failures` happened. */
  since: ClusterTime = 0;
  /** The number of failed attempts in the current incident, including retries. */
  #failures = 0;
  #hasFailedLast = false;
  #lastFailedAt: ClusterTime = 0;
  /** The share of failures in the news, as a moving average. */
  #failureShare = 0;
  /** The group of the last success, or null if none was seen. */
  #succeededGroup: string | null = null;
  /**
   * The group of all first failures of this incident. Null if there has been no such failure, and
   * NO_SINGLE_GROUP if they have several groups or none.
   */
  #failedGroup: string | null = null;

  /** `group` is the task's group within its queue, such as the receiver of a webhook. */
  add(outcome: TryOutcome, group: string, nowMs: ClusterTime): void {
    if (outcome === 'succeeded') this.#addSuccess(group);
    else this.#addFailure(outcome, group, nowMs);
    this.#hasFailedLast = outcome !== 'succeeded';
  }

  #addSuccess(group: string): void {
    this.#succeededGroup = group;
    this.#failureShare =
      this.#failureShare < HEALTHY_SHARE ? 0 : this.#failureShare * (1 - NEWS_WEIGHT);
    // While the share is high, only this field says that the failures are those of one receiver.
    if (this.#failureShare < BROAD_SHARE) this.#failedGroup = null;
    if (this.#failureShare === 0) this.#failures = 0;
  }

  #addFailure(outcome: TryOutcome, group: string, nowMs: ClusterTime): void {
    const isNewIncident = !this.#hasFailedLast && nowMs - this.#lastFailedAt > NEW_INCIDENT_MS;
    if (isNewIncident) {
      this.#failures = 0;
      this.#failureShare = 0;
      this.#failedGroup = null;
    }

    this.#lastFailedAt = nowMs;
    if (this.#failures === 0) this.since = nowMs;
    this.#failures += 1;
    // A repeated failure of the same task or step is not news.
    if (outcome === 'failedAgain') return;

    this.#failureShare += (1 - this.#failureShare) * NEWS_WEIGHT;
    const isOnlyGroup = this.#failedGroup === null || this.#failedGroup === group;
    this.#failedGroup = isOnlyGroup ? group : NO_SINGLE_GROUP;
  }

  /** `readWindow` returns the queue's figures for FAILING_WINDOW_MS. It is rarely called. */
  isFailing(retrying: number, nowMs: ClusterTime, readWindow: () => Figures): boolean {
    if (this.#failures < MIN_FAILURES || nowMs - this.since < MIN_DURATION_MS) return false;
    if (!this.#isBroad(retrying)) return false;

    const { failedAttempts, succeededAttempts } = readWindow();
    const ended = failedAttempts + succeededAttempts;
    if (ended === 0) return this.#hasFailedLast && retrying > 0;
    return failedAttempts >= MIN_FAILURE_RATE * ended;
  }

  #isBroad(retrying: number): boolean {
    if (this.#succeededGroup === null)
      return this.#failureShare >= BROAD_SHARE || retrying >= MIN_RETRYING_WITHOUT_NEWS;
    return this.#failureShare >= BROAD_SHARE && !this.#isOnlyOneGroupFailing();
  }

  /** The tasks of a receiver that hangs fail last, so they fill the news although others work. */
  #isOnlyOneGroupFailing(): boolean {
    if (this.#failedGroup === null || this.#failedGroup === NO_SINGLE_GROUP) return false;
    return this.#failedGroup !== this.#succeededGroup;
  }
}
