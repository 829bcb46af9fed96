import { QuorateError } from '../protocol/errors.js';
import type { QueryOf } from '../protocol/http.js';
import type { LogOffset, LogPage } from '../protocol/schemas/logs.js';
import { type Clock, sleep } from '../shared/clock.js';
import type { Followers } from './followers.js';
import { splitByStream, splitByTime } from './output.js';

export type { LogOffset };

/** The options of `logs`. */
export interface LogOptions {
  /** Continue over all attempts until the task is finished. Default: false. */
  readonly follow?: boolean;
  /**
   * Where to begin: the `next` of a chunk, or `{ epoch: 0, from: 0 }` for the first attempt.
   * Default: the beginning of the latest attempt. A handler with steps has one log for all its runs.
   */
  readonly after?: LogOffset;
  /** Without `after`: begin this many bytes before the end of the current output. */
  readonly last?: number;
  /**
   * Begin with the first line that arrived at this time or later: a Date, or milliseconds since
   * 1970. Without `after` and `last`, all attempts are searched. Output without recorded times is
   * left out only if its attempt ended earlier.
   */
  readonly since?: Date | number;
  /** Give each chunk its `time`. Lines with different times then come in different chunks. */
  readonly timestamps?: boolean;
  /** When it aborts, the iteration throws its reason. */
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

function toMilliseconds(since: Date | number): number {
  const ms = since instanceof Date ? since.getTime() : since;
  if (Number.isFinite(ms)) return Math.max(0, Math.ceil(ms));
  throw new QuorateError(
    'invalidRequest',
    `since: expected a Date or milliseconds since 1970, got ${String(since)}`,
  );
}

/** Only the first page needs the leader, to find the latest attempt. */
function toStartQuery(position: LogOffset | null, last: number | undefined): QueryOf<'getLog'> {
  if (position !== null) return { ...position, consistency: 'stale' };
  return last === undefined ? {} : { from: -last };
}

/** `fetchPage` gets a page from any manager. */
export async function* readLog(
  fetchPage: (query: QueryOf<'getLog'>, signal: AbortSignal | undefined) => Promise<LogPage>,
  { follow = false, after, last, since, timestamps = false, signal }: LogOptions,
  clock: Clock,
  followers: Followers,
): AsyncGenerator<LogChunk, void, undefined> {
  let position = after ?? null;
  let reported: string | null = null;
  let filter = since === undefined ? null : { since: toMilliseconds(since) };
  for (;;) {
    signal?.throwIfAborted();

    const query: QueryOf<'getLog'> = { ...toStartQuery(position, last), ...filter };
    const request = (mayWait: boolean) =>
      fetchPage(mayWait ? { ...query, wait: WAIT_MS } : query, signal);
    const hasMoved = ({ next }: LogPage): boolean =>
      next === null || next.epoch !== position?.epoch || next.from !== position.from;
    const page = await (follow ? followers.poll(request, hasMoved, signal) : request(false));

    const { attempt, epoch, nodeId, continues, missing, next } = page;
    const source = { attempt, epoch, nodeId, ...(continues && { continues }) };
    let { from } = page;
    if (missing !== null && missing !== reported)
      yield {
        stream: 'stdout',
        bytes: Buffer.alloc(0),
        ...source,
        skipped: 0,
        missing,
        next: position ?? { epoch, from: 0 },
      };
    reported = missing;

    let skipped =
      epoch === position?.epoch
        ? from - position.from
        : position === null && last !== undefined
          ? 0
          : from;
    skipped = Math.min(skipped, from - (page.sinceOffset ?? 0));
    // Everything after the first line that is new enough is wanted.
    if (page.outputTimes !== undefined) filter = null;
    for (const piece of timestamps ? splitByTime(page) : splitByStream(page)) {
      from += piece.bytes.length;
      yield {
        ...piece,
        ...source,
        skipped,
        missing: null,
        next: { epoch, from },
      };
      skipped = 0;
    }

    if (next === null) return;
    const isSame = !hasMoved(page);
    if (isSame && !follow) return;
    if (isSame && missing !== null) await sleep(clock, RETRY_MS);
    position = next;
  }
}
