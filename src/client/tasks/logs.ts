import type { TemporalTime } from '../../model/temporal.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { QueryOf } from '../../protocol/http.ts';
import { MAX_PAGE_BYTES, PAGE_BYTES } from '../../protocol/log-frames.ts';
import type { LogOffset, LogPage } from '../../protocol/schemas/logs.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { toEpochMs } from '../temporal.ts';
import type { RetryLimits } from '../transport/retry.ts';
import { HeldTail } from './held-tail.ts';
import type { Followers } from './log-polls.ts';
import { splitByStream, splitByTime } from './output.ts';

export type { LogOffset };

/** The options of `logs`. */
export interface LogOptions {
  /** Continue over all attempts until the task is finished. Default: false. */
  readonly follow?: boolean;
  /**
   * Where to begin: the `next` of a chunk, or `{ epoch: 0, from: 0 }` for the first attempt.
   * Default: the beginning of the latest attempt. A handler with steps has only one log,
   * even if it waits.
   */
  readonly after?: LogOffset;
  /**
   * Without `after`: begin this many bytes before the end of the current output. If some of these
   * bytes have been dropped, the first output has their number in `skipped`. To find that out, the
   * client may hold up to `last` bytes in memory.
   */
  readonly last?: number;
  /**
   * Begin with the first line that arrived at this time or later: a Date, or milliseconds since
   * 1970. Without `after` and `last`, all attempts are searched. Output without recorded times is
   * left out only if its attempt ended earlier.
   */
  readonly since?: Date | TemporalTime | number;
  /** Give each chunk its `time`. Lines with different times then come in different chunks. */
  readonly timestamps?: boolean;
  /** When the signal aborts, the iteration throws its reason. */
  readonly signal?: AbortSignal;
}

/** Some bytes that an attempt wrote to one stream, or the notice of a gap. */
export interface LogChunk {
  /** The stream to which the bytes were written. */
  readonly stream: 'stdout' | 'stderr';
  /** Empty if the chunk only has a notice in `missing`. */
  readonly bytes: Buffer;
  /**
   * Only with `timestamps`: when the lines that begin in this chunk arrived at the worker, in
   * milliseconds since 1970 by the clock of its node. Null if no times were recorded.
   */
  readonly time?: number | null;
  /** The number of the attempt, from 1. */
  readonly attempt: number;
  /** The fencing token of the attempt. Unlike the attempt's number, an epoch never repeats. */
  readonly epoch: number;
  /** The node of the attempt, or null if the task has had none. */
  readonly nodeId: string | null;
  /**
   * Set if the same attempt already wrote output under an earlier epoch, before its handler waited.
   */
  readonly continues?: true;
  /**
   * How many bytes were lost just before this chunk, because the reader was too slow or started too
   * late.
   */
  readonly skipped: number;
  /** Why a part of the output may be missing, or null. */
  readonly missing: string | null;
  /** The position after this chunk. Pass it as `after` to continue, even in another client. */
  readonly next: LogOffset;
}

const WAIT_MS = 10_000;
const RETRY_MS = 1000;
/** A large page should take at most this long, because the worker's heartbeats wait behind it. */
const MAX_PAGE_MS = 200;
const MAX_PAGE_GROWTH = 2;

export type FetchLogPage = (
  query: QueryOf<'getLog'>,
  limits: Pick<RetryLimits, 'signal' | 'maxLogBytes'>,
) => Promise<LogPage>;

/**
 * Chooses the size of the next page from the time that this page took. Pages therefore grow only
 * while the reader is behind, and while both its link and the worker's link are fast. Returns
 * undefined for a usual page.
 */
export function chooseNextBytes(receivedBytes: number, tookMs: number): number | undefined {
  const bytes = Math.floor(receivedBytes * Math.min(MAX_PAGE_GROWTH, MAX_PAGE_MS / tookMs));
  return bytes > PAGE_BYTES ? Math.min(bytes, MAX_PAGE_BYTES) : undefined;
}

function toMilliseconds(since: Date | TemporalTime | number): number {
  const ms = toEpochMs(since);
  if (Number.isFinite(ms)) return Math.max(0, Math.ceil(ms));
  throw new QuorateError(
    'invalidRequest',
    `since: expected a Date or milliseconds since 1970, got ${String(since)}`,
  );
}

/**
 * Only the first page needs the leader, to find the latest attempt. Any manager can serve the later
 * pages (`stale`). A negative `from` counts from the end of the output.
 */
function toStartQuery(position: LogOffset | null, last: number | undefined): QueryOf<'getLog'> {
  if (position !== null) return { ...position, consistency: 'stale' };
  return last === undefined ? {} : { from: -last };
}

/**
 * Reads the output of a task page by page: see `Client.logs`. A position consists of the `epoch` of
 * an attempt, and the offset `from` in that attempt's output. Each page says where the next begins.
 */
export async function* readLog(
  fetchPage: FetchLogPage,
  { follow = false, after, last, since, timestamps = false, signal }: LogOptions,
  clock: Clock,
  followers: Followers,
): AsyncGenerator<LogChunk, void, undefined> {
  let position = after ?? null;
  let lastNotice: string | null = null;
  let maxLogBytes: number | undefined;
  let heldTail: HeldTail<LogChunk> | null = null;
  let sinceQuery: { readonly since?: number } =
    since === undefined ? {} : { since: toMilliseconds(since) };
  for (;;) {
    signal?.throwIfAborted();

    const query: QueryOf<'getLog'> = { ...toStartQuery(position, last), ...sinceQuery };
    const limits = { maxLogBytes, ...(signal && { signal }) };
    const request = (waits: boolean) =>
      fetchPage(waits ? { ...query, wait: WAIT_MS } : query, limits);
    const hasMoved = ({ next }: LogPage): boolean =>
      next === null || next.epoch !== position?.epoch || next.from !== position.from;
    const askedAt = clock.nowMs();
    // Chunks that are held back must not wait for new output.
    const mayWait: boolean = follow && heldTail === null;
    const page: LogPage = await (mayWait
      ? followers.poll(request, hasMoved, signal)
      : request(false));
    const receivedBytes = page.next?.epoch === page.epoch ? page.next.from - page.from : 0;
    maxLogBytes = chooseNextBytes(receivedBytes, clock.nowMs() - askedAt);

    const { missing, next } = page;
    const hasNewNotice = missing !== null && missing !== lastNotice;
    const notices = hasNewNotice ? [toNotice(page, position)] : [];
    lastNotice = missing;

    // A page with recorded times has a line that has passed `since`. Everything after that line is
    // wanted, so `since` is no longer sent.
    if (page.outputTimes !== undefined) sinceQuery = {};

    const skipped = countSkipped(page, position);
    const beginsTail = position === null && last !== undefined;
    if (beginsTail) heldTail = new HeldTail(last, skipped);
    const chunks = [...notices, ...toChunks(page, beginsTail ? 0 : skipped, timestamps)];

    if (heldTail === null) {
      yield* chunks;
    } else {
      heldTail.hold(chunks);
      const isStalled = !hasMoved(page);
      const isAtEnd = next === null || (isStalled && missing === null);
      if (isAtEnd || isStalled || !heldTail.mayHaveGap) {
        yield* heldTail.release({ isAtEnd });
        heldTail = null;
      }
    }

    if (next === null) return;
    if (!hasMoved(page)) {
      if (!follow) return;
      // The output is unavailable for now, so pause before asking again.
      if (missing !== null) await sleep(clock, RETRY_MS);
    }
    position = next;
  }
}

/** The bytes between `position` and the page. Null is the beginning of the page's attempt. */
function countSkipped(page: LogPage, position: LogOffset | null): number {
  const wantedFrom = page.epoch === position?.epoch ? position.from : 0;
  // The bytes before `sinceOffset` are older than `since`, so the reader has not asked for them.
  return page.from - Math.max(wantedFrom, page.sinceOffset ?? 0);
}

const getAttemptFields = ({ attempt, epoch, nodeId, continues }: LogPage) => ({
  attempt,
  epoch,
  nodeId,
  ...(continues && { continues }),
});

/** A chunk without bytes, which says why output is missing. */
const toNotice = (page: LogPage, position: LogOffset | null): LogChunk => ({
  stream: 'stdout',
  bytes: Buffer.alloc(0),
  ...getAttemptFields(page),
  skipped: 0,
  missing: page.missing,
  next: position ?? { epoch: page.epoch, from: 0 },
});

function* toChunks(page: LogPage, skippedBytes: number, timestamps: boolean): Generator<LogChunk> {
  const source = getAttemptFields(page);
  const pieces = timestamps ? splitByTime(page) : splitByStream(page);
  let { from } = page;
  let skipped = skippedBytes;
  for (const piece of pieces) {
    from += piece.bytes.length;
    yield { ...piece, ...source, skipped, missing: null, next: { epoch: page.epoch, from } };
    skipped = 0;
  }
}
