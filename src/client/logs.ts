import { type Clock, sleep } from '../clock.js';
import type { LogPage, LogOffset } from '../protocol/log-schemas.js';
import type { QueryOf } from '../protocol/http.js';
import { piecesOf } from './output.js';

export type { LogOffset };

export interface LogOptions {
  /**
   * Continue over all attempts until the task is finished. Default: false, which ends with the
   * current output.
   */
  readonly follow?: boolean;
  /**
   * Where to begin: the `next` of a piece, or `{ epoch: 0, from: 0 }` for the first attempt.
   * Default: the beginning of the latest attempt.
   */
  readonly after?: LogOffset;
  /** Without `after`: begin this many bytes before the end of the current output, 65536 at most. */
  readonly last?: number;
  readonly signal?: AbortSignal;
}

/** Some bytes that an attempt wrote to one stream, or the notice of a gap. */
export interface LogPiece {
  readonly stream: 'stdout' | 'stderr';
  /** Empty if the piece only has a notice in `missing`. */
  readonly bytes: Buffer;
  readonly attempt: number;
  readonly epoch: number;
  readonly nodeId: string | null;
  /** How many bytes before these are lost, because this reader was too slow or started too late. */
  readonly skipped: number;
  /** Why a part of the output may be missing, or null. */
  readonly missing: string | null;
  /** The position after this piece, for `after`. Also works in another client. */
  readonly next: LogOffset;
}

const WAIT_MS = 10_000;
const AGAIN_MS = 1000;

/** `ask` gets a page from any manager. */
export async function* readLog(
  ask: (query: QueryOf<'getLog'>, signal: AbortSignal | undefined) => Promise<LogPage>,
  { follow = false, after, last, signal }: LogOptions,
  clock: Clock,
): AsyncGenerator<LogPiece, void, undefined> {
  let place = after ?? null;
  let reported: string | null = null;
  for (;;) {
    signal?.throwIfAborted();
    // Only the first page needs the leader, to find the latest attempt.
    const query = {
      ...(place === null
        ? last === undefined
          ? {}
          : { from: -last }
        : { ...place, consistency: 'stale' as const }),
      ...(follow ? { wait: WAIT_MS } : {}),
    };
    const page = await ask(query, signal);
    const { attempt, epoch, nodeId, missing, next } = page;
    let { from } = page;
    if (missing !== null && missing !== reported)
      yield {
        stream: 'stdout',
        bytes: Buffer.alloc(0),
        attempt,
        epoch,
        nodeId,
        skipped: 0,
        missing,
        next: place ?? { epoch, from: 0 },
      };
    reported = missing;
    let skipped =
      epoch === place?.epoch ? from - place.from : place === null && last !== undefined ? 0 : from;
    for (const { stream, bytes } of piecesOf(page)) {
      from += bytes.length;
      yield {
        stream,
        bytes,
        attempt,
        epoch,
        nodeId,
        skipped,
        missing: null,
        next: { epoch, from },
      };
      skipped = 0;
    }
    if (next === null) return;
    const isSame = next.epoch === place?.epoch && next.from === place.from;
    if (isSame && !follow) return;
    if (isSame && missing !== null) await sleep(clock, AGAIN_MS);
    place = next;
  }
}
