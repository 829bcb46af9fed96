/*
 * Sends one batch of submits, until each of its tasks has an outcome. `execute` (retry.ts) already
 * repeats a request that gets no response. This file handles the three responses after which the
 * client must send a different request:
 *
 * - Some tasks have failed with an error that can be retried. Only those tasks are sent again.
 * - The request is rejected as a whole, because one task is invalid or the body is too large. The
 *   batch is halved again and again, so that only the task at fault is rejected.
 * - The cluster has accepted zstd before, but refuses it now, because an older backup has been
 *   restored. The batch is sent again with Brotli.
 *
 * A task is *ambiguous* if an earlier request may have committed it without the client knowing.
 * Every later request inherits that ambiguity, and the deadline of the first request.
 */

import type { Compression } from '../../model/tasks/payload.ts';
import {
  formatFieldProblem,
  fromProblem,
  type Problem,
  QuorateError,
} from '../../protocol/errors.ts';
import { isConclusive, RETRYABLE_CODES } from '../../protocol/repeats.ts';
import type { SubmitRequest, SubmitResult } from '../../protocol/schemas/task-requests.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import { toRejectedResult } from '../errors.ts';
import {
  execute,
  type OperationResult,
  overloadBackoffMs,
  type RetryContext,
} from '../transport/retry.ts';
import { withoutZstd } from './payloads.ts';
import { mayHaveBeenSubmitted } from './refused-repeat.ts';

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

export interface BatchOptions {
  readonly context: RetryContext;
  readonly timeoutMs: number;
  readonly attemptMs: number;
}

interface BatchRequest {
  readonly batch: readonly Submission[];
  readonly timeoutMs: number;
  /** How long the manager may hold its response, in order to include the results of the tasks. */
  readonly waitMs: number;
  /** When the first request began that may have committed some of these tasks. */
  readonly ambiguousSince?: number | undefined;
  /** Set if the last `rounds` requests in a row have settled no task. */
  readonly backoff?: { readonly rounds: number; readonly pauseMs: number } | undefined;
}

type SubmitResponse<Kind> = Extract<OperationResult<'submitTasks'>, { readonly kind: Kind }>;

/**
 * The timeout of an attempt is extended by the time that its bytes need at this rate (512 kbit/s).
 * On a slow link between the managers, an early retry would only queue behind the first attempt,
 * and take even longer.
 */
const SLOW_BYTES_PER_MS = 64;

export class BatchSender {
  /** Every cluster accepts Brotli. A response says if this cluster also accepts zstd. */
  compression: Compression = 'br';
  readonly #options: BatchOptions;
  readonly #clock: Clock;

  constructor(options: BatchOptions) {
    this.#options = options;
    this.#clock = options.context.clock;
  }

  /** Resolves when every submission has been settled or failed. Never rejects. */
  send(batch: readonly Submission[], waitMs = 0): Promise<void> {
    return this.#send({ batch, timeoutMs: this.#options.timeoutMs, waitMs });
  }

  async #send(request: BatchRequest): Promise<void> {
    const startedAt = this.#clock.nowMs();
    try {
      const result = await this.#execute(request);
      const followUps =
        result.kind === 'ok'
          ? this.#onResults(request, result, startedAt)
          : this.#onRejected(request, result, startedAt);

      for (const followUp of followUps) {
        if (followUp.backoff !== undefined) await pause(this.#clock, followUp.backoff.pauseMs);
        await this.#send(followUp);
      }
    } catch (error) {
      for (const submission of request.batch) submission.fail(error);
    }
  }

  #execute({ batch, timeoutMs, waitMs, ambiguousSince }: BatchRequest) {
    const { context, attemptMs } = this.#options;

    const bytes = batch.reduce((sum, submission) => sum + submission.bytes, 0);
    const transferMs = Math.floor(bytes / SLOW_BYTES_PER_MS);
    const query = waitMs === 0 ? {} : { wait: waitMs };
    const input = { params: {}, query, body: batch.map(({ task }) => task) };
    return execute(context, 'submitTasks', input, {
      timeoutMs: timeoutMs + waitMs,
      attemptMs: attemptMs + waitMs + transferMs,
      ambiguousSince,
    });
  }

  /** Handles a response with a result for each task. Returns the requests that must follow. */
  #onResults(
    request: BatchRequest,
    { response, ambiguous }: SubmitResponse<'ok'>,
    startedAt: number,
  ): BatchRequest[] {
    const { batch } = request;
    const { results, acceptsZstd } = response;
    if (acceptsZstd) this.compression = 'zstd';
    if (results.length !== batch.length)
      throw new QuorateError(
        'internal',
        `a manager returned ${results.length} results for ${batch.length} tasks`,
      );

    const backoff = results.every(isTransient) ? this.#getNextBackoff(request) : undefined;
    const leftMs = startedAt + request.timeoutMs - this.#clock.nowMs() - (backoff?.pauseMs ?? 0);
    const unsettled = settleFinal(batch, results, { ambiguous, hasTimeToRetry: leftMs > 0 });
    if (unsettled.length === 0) return [];

    let { ambiguousSince } = request;
    if (ambiguous || results.some(isOutcomeUnknown)) ambiguousSince ??= startedAt;
    return [{ batch: unsettled, timeoutMs: leftMs, waitMs: 0, ambiguousSince, backoff }];
  }

  #getNextBackoff({ backoff }: BatchRequest): BatchRequest['backoff'] {
    const rounds = backoff?.rounds ?? 0;
    return { rounds: rounds + 1, pauseMs: overloadBackoffMs(this.#options.context.random, rounds) };
  }

  /** Handles the rejection of a whole request. Returns the requests that must follow, or throws. */
  #onRejected(
    request: BatchRequest,
    { problem, ambiguous }: SubmitResponse<'rejected'>,
    startedAt: number,
  ): Iterable<BatchRequest> {
    const batch = ambiguous ? request.batch.map(asAmbiguous) : request.batch;
    const ambiguousSince = request.ambiguousSince ?? (ambiguous ? startedAt : undefined);
    const deadlineAt = startedAt + request.timeoutMs;

    if (ambiguous && !isConclusive(problem.code)) {
      // `asAmbiguous` turns this error into `outcomeUnknown`.
      for (const submission of batch) submission.fail(fromProblem(problem));
      return [];
    }

    const inBrotli = problem.code === 'upgradeUnfinished' ? toBrotliBatch(batch) : null;
    if (inBrotli !== null) {
      this.compression = 'br';
      return this.#sendInTurn([inBrotli], deadlineAt, ambiguousSince);
    }

    const mayBeOneTask = problem.code === 'invalidRequest' || problem.code === 'bodyTooLarge';
    if (!mayBeOneTask) throw fromProblem(problem);
    if (batch.length === 1) {
      rejectAlone(batch[0] as Submission, problem);
      return [];
    }
    const middle = Math.floor(batch.length / 2);
    const halves = [batch.slice(0, middle), batch.slice(middle)];
    return this.#sendInTurn(halves, deadlineAt, ambiguousSince);
  }

  /** This is a generator, because each batch gets only the time that those before it have left. */
  *#sendInTurn(
    batches: readonly (readonly Submission[])[],
    deadlineAt: number,
    ambiguousSince: number | undefined,
  ): Generator<BatchRequest> {
    for (const batch of batches) {
      const timeoutMs = Math.floor(deadlineAt - this.#clock.nowMs());
      if (timeoutMs > 0) yield { batch, timeoutMs, waitMs: 0, ambiguousSince };
      else this.#failUnsent(batch);
    }
  }

  /** A request without any time for its response could only make the outcome unknown. */
  #failUnsent(batch: readonly Submission[]): void {
    const detail = `the submit did not succeed within ${this.#options.timeoutMs} ms: the request that it shared with other tasks was rejected, and no time was left to send it separately. Try again`;
    for (const submission of batch) submission.fail(new QuorateError('overloaded', detail));
  }
}

/** Returns null if no task of the batch uses zstd. */
function toBrotliBatch(batch: readonly Submission[]): Submission[] | null {
  const converted = batch.map((submission) => ({
    ...submission,
    task: withoutZstd(submission.task),
  }));
  return converted.some(({ task }, index) => task !== batch[index]?.task) ? converted : null;
}

/** Settles the only task of a rejected request. */
function rejectAlone(submission: Submission, { code, detail, path, reason }: Problem): void {
  let error: SubmitResult['error'] = { code, detail };
  if (path?.[0] === 0 && reason !== undefined) {
    // Remove the index from the error's path, because the caller knows nothing of the batch.
    const field = { path: path.slice(1), reason };
    error = { code, detail: formatFieldProblem(field, 'task'), ...field };
  }
  submission.settle(toRejectedResult(submission.task.id ?? '', error));
}

const isOutcomeUnknown = ({ error }: SubmitResult): boolean => error?.code === 'outcomeUnknown';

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
  { ambiguous, hasTimeToRetry }: { readonly ambiguous: boolean; readonly hasTimeToRetry: boolean },
): Submission[] {
  const unsettled: Submission[] = [];
  batch.forEach((submission, index) => {
    const result = results[index] as SubmitResult;
    if (hasTimeToRetry && isTransient(result)) {
      const mayBeCommitted = ambiguous || isOutcomeUnknown(result);
      unsettled.push(mayBeCommitted ? asAmbiguous(submission) : submission);
    } else {
      submission.settle(ambiguous ? resolveAmbiguity(result) : result);
    }
  });
  return unsettled;
}

/** Marks a task as ambiguous. If sending it again fails, its caller gets `outcomeUnknown`. */
const asAmbiguous = (submission: Submission): Submission => ({
  ...submission,
  settle: (result) => submission.settle(resolveAmbiguity(result)),
  fail: (error) =>
    submission.fail(mayHaveBeenSubmitted(`task ${submission.task.id}`, (error as Error).message)),
});

/**
 * Corrects the result of a task that an earlier attempt may have submitted without a response.
 * `taskFinished` is then a success, because the task has finished since that attempt. An error such
 * as `overloaded` or `permissionDenied` would suggest that nothing has happened, so it becomes
 * `outcomeUnknown`.
 */
function resolveAmbiguity(result: SubmitResult): SubmitResult {
  if (result.error === null || isOutcomeUnknown(result)) return result;

  const { code, detail } = result.error;
  if (code === 'taskFinished') return { ...result, existing: true, error: null };
  if (isConclusive(code)) return result;

  const { message } = mayHaveBeenSubmitted(`task ${result.id}`, detail);
  return toRejectedResult(result.id, { code: 'outcomeUnknown', detail: message });
}
