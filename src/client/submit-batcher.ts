import type { SerializedValue } from '../model/payload.js';
import { formatFieldProblem, fromProblem, QuorateError } from '../protocol/errors.js';
import type { SubmitRequest, SubmitResult, TaskRequest } from '../protocol/schemas/tasks.js';
import { type Clock, pause } from '../shared/clock.js';
import { encodeValue } from '../shared/payload.js';
import { toRejectedResult } from './errors.js';
import { getOrderKey } from './group-order.js';
import { isCallerIdUnknown, withoutCallerId } from './join.js';
import { execute, overloadBackoffMs, RETRYABLE_CODES, type RetryContext } from './retry.js';

/** A task whose caller waits for the outcome. */
export interface Submission {
  readonly task: SubmitRequest;
  readonly bytes: number;
  /** The caller waits for the task's end, and does not need to know of its commit. */
  readonly awaitsResult?: boolean;
  /** The same object for all tasks of one `submitMany`. */
  readonly list?: object | undefined;
  /** Gets the outcome of this task. `error` is set if it was rejected. */
  readonly settle: (result: SubmitResult) => void;
  /** Gets the error if the outcome is unknown, or no manager could be reached. */
  readonly fail: (error: unknown) => void;
}

const MAX_BATCH_TASKS = 1000;
const MAX_BYTES = 4 << 20;
/**
 * The timeout of an attempt is extended by the time that its bytes need at this rate (512 kbit/s).
 * On a slow link between the managers, an early retry would only queue behind the first attempt,
 * and take even longer.
 */
const SLOW_BYTES_PER_MS = 64;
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

export interface SubmitBatcherOptions {
  readonly context: RetryContext;
  readonly timeoutMs: number;
  readonly attemptMs: number;
}

/**
 * Combines concurrent submits into one request. While BATCHING_THRESHOLD or more tasks are in
 * flight, new tasks are queued, and go with the next request in their order. There is no timer. A
 * request is sent when the event loop has finished its current work, so the submits of one `for`
 * loop share a request.
 *
 * Requests can overtake each other. To keep a group in order, its tasks are therefore in only one
 * request at a time.
 */
export class SubmitBatcher {
  readonly #options: SubmitBatcherOptions;
  readonly #clock: Clock;
  #queue: Submission[] = [];
  /** The number of tasks in requests without a response yet. */
  #inFlight = 0;
  /** The number of tasks in requests that wait for results. They are not part of `#inFlight`. */
  #awaited = 0;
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
  /** How many requests were sent, and how many tasks they had. */
  readonly stats = { requests: 0, tasks: 0 };

  constructor(options: SubmitBatcherOptions) {
    this.#options = options;
    this.#clock = options.context.clock;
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
    const left = this.#queue;
    this.#queue = [];
    for (const submission of left)
      submission.fail(
        new QuorateError('shuttingDown', 'the client was closed before this task was sent'),
      );
  }

  /** Defers the next request, so that callers that just got their response can share it. */
  #schedule(): void {
    if (this.#scheduled || this.#queue.length === 0 || this.#inFlight >= BATCHING_THRESHOLD) return;
    this.#scheduled = true;
    this.#clock.soon(() => {
      this.#scheduled = false;
      this.#sendBatches();
    });
  }

  #sendBatches(): void {
    while (this.#queue.length > 0 && this.#inFlight < BATCHING_THRESHOLD) {
      const batch = this.#takeBatch();
      if (batch.length === 0) return;

      const keys = batch.map(({ task }) => getOrderKey(task)).filter((key) => key !== null);
      for (const key of keys) this.#busyKeys.add(key);
      if (
        keys.length === 0 &&
        this.#awaitingRequests < this.#maxAwaitingRequests &&
        this.#awaited + batch.length <= MAX_AWAITED_TASKS &&
        batch.every(({ awaitsResult }) => awaitsResult)
      ) {
        void this.#sendAndAwait(batch);
        continue;
      }

      this.#inFlight += batch.length;
      void this.#send(batch).then(() => {
        this.#inFlight -= batch.length;
        for (const key of keys) this.#busyKeys.delete(key);
        this.#schedule();
      });
    }
  }

  async #sendAndAwait(batch: readonly Submission[]): Promise<void> {
    const endsAt = this.#clock.nowMs() + RESULT_WAIT_MS;
    this.#awaited += batch.length;
    this.#awaitingRequests += 1;
    await this.#send(batch, this.#options.timeoutMs, RESULT_WAIT_MS);
    this.#awaited -= batch.length;
    this.#awaitingRequests -= 1;

    const more = Math.min(MAX_AWAITING_REQUESTS, this.#maxAwaitingRequests + 1);
    this.#maxAwaitingRequests = this.#clock.nowMs() < endsAt ? more : 1;
  }

  /** Takes the next tasks that need not wait for a request in flight. */
  #takeBatch(): Submission[] {
    if (this.#busyKeys.size === 0) return this.#takeFirst();

    const blocked = new Set<unknown>(this.#busyKeys);
    const all = this.#queue;
    let hasWaiting = false;
    this.#queue = all.filter(({ task, list }) => {
      const key = getOrderKey(task);
      // A task with dependencies must not overtake a waiting task, because it may depend on that
      // task.
      if (!blocked.has(key) && !blocked.has(list) && !(hasWaiting && task.dependsOn)) return true;
      hasWaiting = true;
      if (key !== null) blocked.add(key);
      if (list !== undefined) blocked.add(list);
      return false;
    });

    const taken = new Set(this.#takeFirst());
    this.#queue = all.filter((each) => !taken.has(each));
    return [...taken];
  }

  #takeFirst(): Submission[] {
    let count = 0;
    let bytes = 0;
    while (count < this.#queue.length && count < MAX_BATCH_TASKS) {
      bytes += (this.#queue[count] as Submission).bytes;
      if (count > 0 && bytes > MAX_BYTES) break;
      count++;
    }

    if (count === this.#queue.length) {
      const all = this.#queue;
      this.#queue = [];
      return all;
    }
    return this.#queue.splice(0, count);
  }

  /** Never rejects. A batch that is rejected as a whole is halved to isolate the invalid task. */
  async #send(
    batch: readonly Submission[],
    timeoutMs = this.#options.timeoutMs,
    waitMs = 0,
    ambiguousSince?: number,
    fruitlessRounds = 0,
  ): Promise<void> {
    const startedAt = this.#clock.nowMs();
    const deadline = startedAt + timeoutMs;
    this.stats.requests++;
    this.stats.tasks += batch.length;

    try {
      const { context, attemptMs } = this.#options;
      const bytes = batch.reduce((sum, submission) => sum + submission.bytes, 0);
      const transferMs = Math.floor(bytes / SLOW_BYTES_PER_MS);
      const result = await execute(
        context,
        'submitTasks',
        {
          params: {},
          query: waitMs === 0 ? {} : { wait: waitMs },
          body: batch.map((submission) => submission.task),
        },
        {
          timeoutMs: timeoutMs + waitMs,
          attemptMs: attemptMs + waitMs + transferMs,
          ambiguousSince,
        },
      );

      if (result.kind === 'ok') {
        const { results } = result.response;
        if (results.length !== batch.length)
          throw new QuorateError(
            'internal',
            `a manager returned ${results.length} results for ${batch.length} tasks`,
          );

        const isFruitless = results.every(isTransient);
        const pauseMs = isFruitless ? overloadBackoffMs(context.random, fruitlessRounds) : 0;
        const leftMs = deadline - this.#clock.nowMs() - pauseMs;
        const rest = settleFinal(batch, results, result.ambiguous, leftMs > 0);
        if (rest.length === 0) return;

        if (isFruitless) await pause(this.#clock, pauseMs);
        const isAmbiguous =
          result.ambiguous || results.some(({ error }) => error?.code === 'outcomeUnknown');
        const since = ambiguousSince ?? (isAmbiguous ? startedAt : undefined);
        await this.#send(rest, leftMs, 0, since, isFruitless ? fruitlessRounds + 1 : 0);
        return;
      }

      if (isCallerIdUnknown(result.problem) && batch.some(({ task }) => task.callerId)) {
        const plain = batch.map((each) => ({ ...each, task: withoutCallerId(each.task) }));
        const since = ambiguousSince ?? (result.ambiguous ? startedAt : undefined);
        const leftMs = deadline - this.#clock.nowMs();
        await this.#send(result.ambiguous ? plain.map(asAmbiguous) : plain, leftMs, waitMs, since);
        return;
      }

      const { code, detail, path, reason } = result.problem;
      const invalid = code === 'invalidRequest' || code === 'bodyTooLarge';
      if (invalid && batch.length > 1) {
        const half = batch.length >> 1;
        await this.#send(batch.slice(0, half));
        await this.#send(batch.slice(half));
        return;
      }

      if (invalid) {
        const only = batch[0] as Submission;
        // Remove the index from the error's path, because the caller knows nothing of the batch.
        const field = path?.[0] === 0 && reason !== undefined && { path: path.slice(1), reason };
        const error = field
          ? { code, detail: formatFieldProblem(field, 'task'), ...field }
          : { code, detail };
        only.settle(toRejectedResult(only.task.id ?? '', error));
        return;
      }
      throw fromProblem(result.problem);
    } catch (error) {
      for (const submission of batch) submission.fail(error);
    }
  }
}

/**
 * Whether a task has failed with an error that can be retried. A manager proposes a large request
 * in parts, so such an error may hit only some tasks of the request.
 */
const isTransient = ({ error }: SubmitResult): boolean =>
  error !== null && RETRYABLE_CODES.has(error.code);

/** Settles the tasks whose outcome is final. Returns the others, which must be sent again. */
function settleFinal(
  batch: readonly Submission[],
  results: readonly SubmitResult[],
  ambiguous: boolean,
  hasTime: boolean,
): Submission[] {
  const rest: Submission[] = [];
  batch.forEach((submission, index) => {
    const result = results[index] as SubmitResult;
    if (!hasTime || !isTransient(result)) submission.settle(resolveAmbiguity(result, ambiguous));
    else if (ambiguous || result.error?.code === 'outcomeUnknown')
      rest.push(asAmbiguous(submission));
    else rest.push(submission);
  });
  return rest;
}

/** For a task that an earlier attempt may have submitted. */
const asAmbiguous = (submission: Submission): Submission => ({
  ...submission,
  settle: (result) => submission.settle(resolveAmbiguity(result, true)),
  fail: (error) =>
    submission.fail(
      new QuorateError(
        'outcomeUnknown',
        `task ${submission.task.id} may have been submitted, and sending it again failed: ${(error as Error).message}`,
      ),
    ),
});

/**
 * Treats `taskFinished` as a success if an earlier attempt got no response. That attempt may have
 * submitted the task, which has finished since then.
 */
function resolveAmbiguity(result: SubmitResult, ambiguous: boolean): SubmitResult {
  return ambiguous && result.error?.code === 'taskFinished'
    ? { ...result, existing: true, error: null }
    : result;
}

/**
 * Serializes the inputs of a handler. PERF: doing this early lets the garbage collector free the
 * input objects at once. Otherwise each collection would copy them until the response has arrived.
 */
export function withPayload(task: TaskRequest): TaskRequest {
  if (task?.run?.type !== 'handler') return task;
  const { input, ...run } = task.run;
  try {
    if (input != null && run.payload === undefined)
      return { ...task, run: Object.assign(run, { payload: serialize(input) }) };
    if (task.array?.inputs === undefined) return task;
    const { inputs, ...array } = task.array;
    return { ...task, array: { ...array, payloads: inputs.map(serialize) } };
  } catch {
    // Leave the task as it is. The error will be reported when the request is sent.
    return task;
  }
}

const serialize = (input: unknown): SerializedValue => encodeValue(input) ?? 'null';

/** Applies `withPayload` to each task in a workflow, a schedule, or the schedules of a manifest. */
export function withPayloads<Body>(body: Body): Body {
  const { task, tasks, workflow, schedules } = (body ?? {}) as Record<string, never>;
  const named = Object.entries(schedules ?? {}).map(([id, each]) => [id, withPayloads(each)]);
  return {
    ...body,
    ...(task === undefined ? null : { task: withPayload(task) }),
    ...(Array.isArray(tasks) && { tasks: (tasks as TaskRequest[]).map(withPayload) }),
    ...(workflow === undefined ? null : { workflow: withPayloads(workflow) }),
    ...(named.length > 0 && { schedules: Object.fromEntries(named) }),
  };
}

/** The usual size of a handler's task without its input. */
const OPTIONS_BYTES = 256;

/** The approximate size in a request of a task that has passed `withPayload`. */
export function estimateBytes(task: TaskRequest): number {
  try {
    if (task.run.type !== 'handler' || task.array !== undefined) return JSON.stringify(task).length;
    const { payload = '' } = task.run;
    return OPTIONS_BYTES + (typeof payload === 'string' ? payload : payload.data).length;
  } catch {
    return OPTIONS_BYTES;
  }
}
