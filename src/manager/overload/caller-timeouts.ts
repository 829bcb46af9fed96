/**
 * An overloaded manager rejects requests that have waited too long. How long is too long depends on
 * the caller, so each request is given one of these kinds of patience:
 *
 * - long: the caller has announced a timeout that allows a long wait.
 * - veryLong: the timeout allows an even longer wait, and the request is not a long poll.
 * - newcomer: this is the first request of its connection, and it announces no timeout.
 * - insistent: the caller came back after a rejection without the pause that it was asked for.
 * - eager: the caller has sent this request soon after a delayed response.
 * - short: any other request.
 *
 * If a follower forwards a request, only the follower knows the caller's connection, and how much
 * of the caller's timeout is left. So the follower decides, and tells the leader in a header.
 */

import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { MonotonicTime } from '../../model/time.ts';
import { FORWARDED_HEADER, PATIENCE_HEADER, TIMEOUT_HEADER } from '../../protocol/routes.ts';
import {
  MAX_DELAY_MS,
  MAX_LONG_DELAY_MS,
  MAX_VERY_LONG_DELAY_MS,
  PATIENCES,
  type Patience,
} from './waitlist.ts';

/**
 * A caller's timeout counts as long if, after the longest wait in the queue, it still leaves a
 * second for the commit and the response.
 */
const MIN_LONG_TIMEOUT_MS = MAX_LONG_DELAY_MS + 1000;
const MIN_VERY_LONG_TIMEOUT_MS = MAX_VERY_LONG_DELAY_MS + 1000;
/** On a slow link, sending a larger body than this uses up a part of the caller's timeout. */
const MIN_UPLOAD_BYTES = 64 << 10;
/** A rejection asks for a pause of MAX_DELAY_MS. A caller that is back sooner has ignored that. */
const MIN_PAUSE_MS = 0.9 * MAX_DELAY_MS;
/** A connection stays insistent for this long after its latest rejection. */
const INSISTENT_MS = 60_000;

/** Decides how long a request may wait at an overloaded manager (see waitlist.ts). */
export class PatienceTracker {
  readonly #rejections = new WeakMap<Socket, { readonly at: MonotonicTime; isIgnored: boolean }>();
  readonly #respondedAt = new WeakMap<Socket, MonotonicTime>();
  readonly #knownConnections = new WeakSet<Socket>();

  /** Reports the response to a request that had to wait for its turn. */
  onDelayedResponse(socket: Socket, nowMs: MonotonicTime): void {
    this.#respondedAt.set(socket, nowMs);
  }

  onRejected(socket: Socket, nowMs: MonotonicTime): void {
    this.#rejections.set(socket, { at: nowMs, isIgnored: false });
  }

  classify(request: IncomingMessage, isLongPoll: boolean, nowMs: MonotonicTime): Patience {
    const { headers, socket } = request;

    if (headers[FORWARDED_HEADER] === '1') return classifyForwarded(request, isLongPoll);

    const byTimeout = classifyByTimeout(request, isLongPoll, 0);
    if (byTimeout !== null) return byTimeout;

    if (!this.#knownConnections.has(socket)) {
      this.#knownConnections.add(socket);
      return 'newcomer';
    }

    if (this.#hasIgnoredRejection(socket, nowMs)) return 'insistent';

    const respondedAt = this.#respondedAt.get(socket) ?? Number.NEGATIVE_INFINITY;
    return nowMs - respondedAt < MIN_PAUSE_MS ? 'eager' : 'short';
  }

  #hasIgnoredRejection(socket: Socket, nowMs: MonotonicTime): boolean {
    const rejection = this.#rejections.get(socket);
    if (rejection === undefined || nowMs - rejection.at > INSISTENT_MS) return false;
    // Remember an early return, so that the connection's later requests count as insistent too.
    rejection.isIgnored ||= nowMs - rejection.at < MIN_PAUSE_MS;
    return rejection.isIgnored;
  }
}

/**
 * The patience that the follower has named, unless the follower itself will give up sooner. That
 * happens with a short `--write-timeout`, or after a long wait for a connection. The caller would
 * then get `outcomeUnknown` instead of a rejection.
 */
function classifyForwarded(request: IncomingMessage, isLongPoll: boolean): Patience {
  const named = request.headers[PATIENCE_HEADER];
  const ofCaller = PATIENCES.find((patience) => patience === named) ?? 'short';
  if (ofCaller !== 'long' && ofCaller !== 'veryLong') return ofCaller;

  const ofFollower = classifyByTimeout(request, isLongPoll, 0) ?? 'short';
  return ofFollower === 'veryLong' ? ofCaller : ofFollower;
}

/** The patience that is left after `elapsedMs`, or null if the caller has announced no timeout. */
export function classifyByTimeout(
  { headers }: IncomingMessage,
  isLongPoll: boolean,
  elapsedMs: number,
): Patience | null {
  if (headers[TIMEOUT_HEADER] === undefined) return null;
  const timeoutMs = Number(headers[TIMEOUT_HEADER]) - elapsedMs;
  const isUpload = Number(headers['content-length']) > MIN_UPLOAD_BYTES;
  return toPatience(timeoutMs, isLongPoll, isUpload);
}

/** The patience of a caller that will wait for another `timeoutMs`. */
export function toPatience(timeoutMs: number, isLongPoll: boolean, isUpload = false): Patience {
  // Most of a long poll's timeout is meant for the wait that begins after the queue.
  if (timeoutMs >= MIN_VERY_LONG_TIMEOUT_MS && !isLongPoll && !isUpload) return 'veryLong';
  return timeoutMs >= MIN_LONG_TIMEOUT_MS ? 'long' : 'short';
}
