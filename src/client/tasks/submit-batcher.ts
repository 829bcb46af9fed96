/*
 * Combines concurrent submits into batches, which send-batch.ts sends as one request each.
 *
 * Suppose that a program calls `submit` 100 times in a loop. The tasks are queued, and leave as one
 * batch when the event loop has finished its current work. There is no timer. While
 * BATCHING_THRESHOLD or more tasks are in flight, new tasks stay queued and form the next batch.
 *
 * - Requests can overtake each other. To keep a group in order, its tasks are in only one request
 *   at a time. The tasks of a group have the same *order key* (group-order.ts).
 * - A batch that has only calls of `run` may be sent as an *awaiting* request. The manager then
 *   holds its response briefly, to include the results of quick tasks, which saves a poll.
 *
 * Without batches, 5,000 submits at once take six times as long (`submit` in bench/width.ts).
 */

import type { Compression } from '../../model/tasks/payload.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Clock } from '../../shared/clock.ts';
import { getOrderKey } from './group-order.ts';
import { type BatchOptions, BatchSender, type Submission } from './send-batch.ts';

const MAX_BATCH_TASKS = 1000;
const MAX_BATCH_BYTES = 4 << 20;
/**
 * While fewer tasks than this are in flight, a request is sent at once, so lone submits are fast.
 */
const BATCHING_THRESHOLD = 4;
/** How long a request waits for results. Longer tasks are polled, which costs them little. */
const RESULT_WAIT_MS = 500;
/**
 * Requests that wait for results do not count towards BATCHING_THRESHOLD, so the number of their
 * tasks needs a separate limit.
 */
const MAX_AWAITED_TASKS = 128;
/**
 * Limits the requests that wait for results, because each holds a connection. Further calls of
 * `run` get their results through the client's wait set.
 */
const MAX_AWAITING_REQUESTS = 8;

export class SubmitBatcher {
  readonly #sender: BatchSender;
  readonly #clock: Clock;
  #queue: Submission[] = [];
  /** The number of tasks in requests without a response yet. */
  #tasksInFlight = 0;
  /**
   * The number of tasks in requests that wait for results. They are not part of `#tasksInFlight`.
   */
  #awaitedTasks = 0;
  #awaitingRequests = 0;
  /**
   * This limit grows while results arrive within RESULT_WAIT_MS, and otherwise falls back to 1. So
   * a client whose tasks are slow holds only one connection for such requests.
   */
  #maxAwaitingRequests = 1;
  /** The order keys of the tasks that are in flight. */
  readonly #busyKeys = new Set<string>();
  #scheduled = false;
  #closed = false;

  constructor(options: BatchOptions) {
    this.#sender = new BatchSender(options);
    this.#clock = options.context.clock;
  }

  /** How to compress the inputs of new tasks. */
  get compression(): Compression {
    return this.#sender.compression;
  }

  add(submission: Submission): void {
    if (this.#closed) {
      submission.fail(new QuorateError('shuttingDown', 'the client is closed'));
      return;
    }
    this.#queue.push(submission);
    this.#schedule();
  }

  close(): void {
    this.#closed = true;
    const unsent = this.#queue;
    this.#queue = [];
    for (const submission of unsent)
      submission.fail(
        new QuorateError('shuttingDown', 'the client was closed before this task was sent'),
      );
  }

  get #canSend(): boolean {
    return this.#queue.length > 0 && this.#tasksInFlight < BATCHING_THRESHOLD;
  }

  /** Defers the next request, so that callers that just got their response can share it. */
  #schedule(): void {
    if (this.#scheduled || !this.#canSend) return;
    this.#scheduled = true;
    this.#clock.soon(() => {
      this.#scheduled = false;
      this.#sendBatches();
    });
  }

  #sendBatches(): void {
    while (this.#canSend) {
      const batch = this.#takeBatch();
      if (batch.length === 0) return;

      const keys = batch.map(({ task }) => getOrderKey(task)).filter((key) => key !== null);
      if (keys.length === 0 && this.#mayAwaitResults(batch)) void this.#sendAndAwait(batch);
      else this.#send(batch, keys);
    }
  }

  #send(batch: readonly Submission[], orderKeys: readonly string[]): void {
    for (const key of orderKeys) this.#busyKeys.add(key);
    this.#tasksInFlight += batch.length;

    void this.#sender.send(batch).then(() => {
      this.#tasksInFlight -= batch.length;
      for (const key of orderKeys) this.#busyKeys.delete(key);
      this.#schedule();
    });
  }

  #mayAwaitResults(batch: readonly Submission[]): boolean {
    const isWithinLimits =
      this.#awaitingRequests < this.#maxAwaitingRequests &&
      this.#awaitedTasks + batch.length <= MAX_AWAITED_TASKS;
    return isWithinLimits && batch.every(({ awaitsResult }) => awaitsResult);
  }

  async #sendAndAwait(batch: readonly Submission[]): Promise<void> {
    const endsAt = this.#clock.nowMs() + RESULT_WAIT_MS;
    this.#awaitedTasks += batch.length;
    this.#awaitingRequests += 1;
    await this.#sender.send(batch, RESULT_WAIT_MS);
    this.#awaitedTasks -= batch.length;
    this.#awaitingRequests -= 1;

    const wasQuick = this.#clock.nowMs() < endsAt;
    const raisedLimit = Math.min(MAX_AWAITING_REQUESTS, this.#maxAwaitingRequests + 1);
    this.#maxAwaitingRequests = wasQuick ? raisedLimit : 1;
  }

  /** Removes the next batch from the queue. The batch is empty if all queued tasks must wait. */
  #takeBatch(): Submission[] {
    const queue = this.#queue;
    if (this.#busyKeys.size > 0) {
      const sendable = listSendable(queue, this.#busyKeys);
      const taken = new Set(sendable.slice(0, countFitting(sendable)));
      this.#queue = queue.filter((submission) => !taken.has(submission));
      return [...taken];
    }

    const count = countFitting(queue);
    if (count < queue.length) return queue.splice(0, count);
    // PERF: usually the whole queue fits, and needs no copy.
    this.#queue = [];
    return queue;
  }
}

/**
 * Leaves out the tasks whose group is in flight. A task that has to wait in turn holds back the
 * later tasks of its group and of its `submitMany`.
 */
function listSendable(queue: readonly Submission[], busyKeys: ReadonlySet<string>): Submission[] {
  const sendable: Submission[] = [];
  const blockedKeysAndLists = new Set<unknown>(busyKeys);
  let hasWaitingTask = false;

  for (const submission of queue) {
    const { task, list } = submission;
    const key = getOrderKey(task);
    const isBlocked = blockedKeysAndLists.has(key) || blockedKeysAndLists.has(list);
    const mayDependOnWaitingTask: boolean = hasWaitingTask && Boolean(task.dependsOn);
    if (isBlocked || mayDependOnWaitingTask) {
      hasWaitingTask = true;
      if (key !== null) blockedKeysAndLists.add(key);
      if (list !== undefined) blockedKeysAndLists.add(list);
    } else {
      sendable.push(submission);
    }
  }
  return sendable;
}

/** How many of the first submissions fit into one batch. A single task fits whatever its size. */
function countFitting(submissions: readonly Submission[]): number {
  let count = 0;
  let bytes = 0;
  while (count < submissions.length && count < MAX_BATCH_TASKS) {
    bytes += (submissions[count] as Submission).bytes;
    if (count > 0 && bytes > MAX_BATCH_BYTES) break;
    count++;
  }
  return count;
}
