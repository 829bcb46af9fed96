/*
 * Reads the log of a task from the API, one page at a time.
 *
 * The log is the output of all attempts, in order. A position in the log is an epoch, which
 * identifies one run of the task, and a byte offset into the output of that run. Each page says
 * where the next page begins. If that position is the same as before, there is no new output yet.
 */
import { decodeTimes, splitOutput } from '../../../model/tasks/output-times.ts';
import type { LogOffset, LogPage } from '../../../protocol/schemas/logs.ts';
import { type ApiError, callApi, callWithRetries, sleep } from '../../api.ts';
import { untilVisible } from '../../hooks.ts';
import { count } from '../../text.ts';

/**
 * The log is polled, because a request that waited for output would occupy one of the browser's six
 * connections to the host.
 */
const POLL_MS = 500;
/** Every run has a higher epoch than this. */
const NO_EPOCH = 0;

export interface AnnotatedPage {
  readonly page: LogPage;
  /** Lines to show before the page's output. They name a new attempt, or report lost output. */
  readonly notices: readonly string[];
  /** Whether the reader has everything that the task has written so far. */
  readonly isCaughtUp: boolean;
}

/**
 * Yields the pages of all attempts. With `follow` it continues until the task has finished, and
 * waits out every error. Otherwise it ends at the current end of the log, or throws an ApiError.
 */
export async function* readPages(
  id: string,
  { since, follow }: { readonly since: number | null; readonly follow: boolean },
  signal: AbortSignal,
): AsyncGenerator<AnnotatedPage> {
  const cursor = new LogCursor(since);
  const request = () => callApi('getLog', { params: { id }, query: cursor.query });

  while (!signal.aborted) {
    if (follow) await untilVisible();
    const page = follow
      ? await request().catch(classifyError)
      : await callWithRetries(request, signal);
    if (signal.aborted || page === 'taskDeleted') return;
    if (page === 'tryAgain') {
      await sleep(POLL_MS);
      continue;
    }

    const annotated = cursor.advance(page);
    yield annotated;
    if (!annotated.isCaughtUp) continue;

    const hasTaskFinished = page.next === null;
    if (hasTaskFinished || !follow) return;
    await sleep(POLL_MS);
  }
}

const classifyError = ({ code }: ApiError): 'taskDeleted' | 'tryAgain' =>
  code === 'taskNotFound' ? 'taskDeleted' : 'tryAgain';

/** Remembers how far the log has been read. */
class LogCursor {
  #position: LogOffset = { epoch: NO_EPOCH, from: 0 };
  /** The time from which output is wanted, or null if no more output has to be skipped. */
  #since: number | null;
  /** The epoch at which the output of the current attempt began. */
  #attemptEpoch = NO_EPOCH;

  constructor(since: number | null) {
    this.#since = since;
  }

  /** The query that asks for the next page. */
  get query(): LogOffset & { readonly since?: number } {
    return this.#since === null ? this.#position : { ...this.#position, since: this.#since };
  }

  /** Moves past `page`, which is the response to `query`. */
  advance(page: LogPage): AnnotatedPage {
    const { attempt, epoch, nodeId, next } = page;
    const requested = this.#position;
    const lostBytes = countLostBytes(requested, page);

    const notices: string[] = [];
    // An attempt that resumes after a suspension has a new epoch, but its page `continues`.
    const isNewAttempt = epoch !== this.#attemptEpoch && !page.continues;
    const hasWrittenOutput = page.output !== '' || lostBytes > 0;
    if (isNewAttempt && hasWrittenOutput) {
      const isFirstAttempt = this.#attemptEpoch === NO_EPOCH && attempt <= 1;
      if (!isFirstAttempt) notices.push(`--- attempt ${attempt}, on ${nodeId}`);
      this.#attemptEpoch = epoch;
    }
    if (lostBytes > 0)
      notices.push(`--- ${count(lostBytes)} bytes before this are not available any more`);

    // Output with times has passed the test of `since`, so all later output is wanted too.
    if (page.outputTimes !== undefined) this.#since = null;
    if (next !== null) this.#position = next;

    const isSamePosition = next?.epoch === requested.epoch && next.from === requested.from;
    return { page, notices, isCaughtUp: next === null || isSamePosition };
  }
}

/** If a page begins later than the request and its `since` explain, the bytes between are lost. */
function countLostBytes(requested: LogOffset, { epoch, from, sinceOffset = 0 }: LogPage): number {
  const requestedFrom = epoch === requested.epoch ? requested.from : 0;
  return from - Math.max(sinceOffset, requestedFrom);
}

/** Splits the bytes of a page into pieces that each have one stream (stdout or stderr) and time. */
export function toPieces({ output, outputBase64, outputSegments, outputTimes }: LogPage) {
  const bytes =
    outputBase64 === null
      ? new TextEncoder().encode(output)
      : Uint8Array.from(atob(outputBase64), (character) => character.charCodeAt(0));
  return splitOutput(bytes, outputSegments, decodeTimes(outputTimes));
}
