/*
 * Every change that the dashboard makes goes through `write`. Suppose that the leader cancels a
 * task, and its response is lost. `write` sends the request again with the same stamp, as the SDK
 * does, so that the cluster recognizes the repeat (docs/guides/http-api.md#what-a-repeat-does). A write ends
 * in one of three ways:
 *
 * - It resolves, and has taken effect.
 * - It rejects with `UnknownOutcome`, and may have taken effect.
 * - It rejects with another ApiError, and has not taken effect.
 */
import type { ErrorCode } from '../protocol/errors.ts';
import type { ResponseOf } from '../protocol/http.ts';
import { CALL_ID_LENGTH, toStampHeaders } from '../protocol/late-write-headers.ts';
import { isConclusive, USABLE_WINDOW_SHARE } from '../protocol/repeats.ts';
import { isSubmit, type JsonRoute } from '../protocol/routes.ts';
import { ApiError, type ApiInput, callApi, callWithRetries } from './api.ts';

/** A try that hangs must leave time for a repeat. */
const TRY_TIMEOUT_MS = 10_000;

export class UnknownOutcome extends ApiError {
  /** Why the last try failed. */
  readonly lastError: ApiError;
  constructor(lastError: ApiError) {
    super(
      'outcomeUnknown',
      `The outcome is unknown. The request may have been carried out, but its response was lost, and sending it again failed: ${lastError.message}. Check whether it has taken effect before you repeat it.`,
    );
    this.lastError = lastError;
  }
}

/** Whether a repeat was rejected with `code`, which the effect of an earlier try would explain. */
export const isRejectedRepeat = (error: unknown, code: ErrorCode): boolean =>
  error instanceof UnknownOutcome && error.lastError.code === code;

/** A handler for `catch`, for a write whose work is done if its repeat is rejected with `code`. */
export const acceptRejectedRepeat =
  (code: ErrorCode) =>
  (error: unknown): void => {
    if (!isRejectedRepeat(error, code)) throw error;
  };

/** A random id for a call. A page without HTTPS has no `crypto.randomUUID`. */
export const createRequestId = (length = CALL_ID_LENGTH): string =>
  Array.from(crypto.getRandomValues(new Uint8Array(length)), (byte) =>
    (byte % 32).toString(32),
  ).join('');

/** Carries out a write through a failover. `signal` ends the repeats, but not the current try. */
export async function write<Name extends JsonRoute>(
  name: Name,
  input: ApiInput<Name>,
  signal?: AbortSignal,
): Promise<ResponseOf<Name>> {
  const id = createRequestId();
  const createsTask = isSubmit(name) || name === 'triggerSchedule';
  let tryNumber = 0;
  /** When the first try was sent that may have taken effect. */
  let ambiguousSince: number | null = null;

  const sendTry = async (): Promise<ResponseOf<Name>> => {
    // A page stays open through many elections and seldom writes, so each try asks for the term.
    const { term, retryWindowMs } = await callApi('getLeader', {}, { timeoutMs: TRY_TIMEOUT_MS });
    const sentAt = Date.now();
    const ambiguousMs = sentAt - (ambiguousSince ?? sentAt);
    if (createsTask && ambiguousMs > USABLE_WINDOW_SHARE * retryWindowMs)
      throw new ApiError('tooLate', 'the managers may have forgotten the task by now');

    const headers = toStampHeaders({ term, call: { id, tryNumber: ++tryNumber } });
    return callApi(name, input, { headers, timeoutMs: TRY_TIMEOUT_MS }).catch((error: ApiError) => {
      if (error.code === 'unreachable' || error.code === 'outcomeUnknown')
        ambiguousSince ??= sentAt;
      throw error;
    });
  };

  return callWithRetries(sendTry, signal).catch((error: ApiError) => {
    const isExplained = createsTask && isConclusive(error.code);
    throw ambiguousSince === null || isExplained ? error : new UnknownOutcome(error);
  });
}
