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
 */

import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { MonotonicTime } from '../../model/time.js';
import { FORWARDED_HEADER, TIMEOUT_HEADER } from '../../protocol/routes.js';
import {
  MAX_DELAY_MS,
  MAX_LONG_DELAY_MS,
  MAX_VERY_LONG_DELAY_MS,
  type Patience,
} from './work-lane.js';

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

/** Decides how long a request may wait at an overloaded manager (see work-lane.ts). */
export class PatienceTracker {
  readonly #rejections = new WeakMap<Socket, { readonly at: MonotonicTime; isIgnored: boolean }>();
  readonly #respondedAt = new WeakMap<Socket, MonotonicTime>();
  readonly #knownConnections = new WeakSet<Socket>();

  /** Reports the response to a request that had to wait for its turn. */
  onDelayedResponse(socket: Socket, nowMs: MonotonicTime): void {
    this.#respondedAt.set(socket, nowMs);
  }

  onRejected({ socket }: IncomingMessage, nowMs: MonotonicTime): void {
    this.#rejections.set(socket, { at: nowMs, isIgnored: false });
  }

  classify(request: IncomingMessage, nowMs: MonotonicTime): Patience {
    const { headers, socket } = request;

    // The timeout and the connection of a forwarded request are the follower's, and say nothing
    // about the original caller.
    if (headers[FORWARDED_HEADER] === '1') return 'short';

    const timeout = headers[TIMEOUT_HEADER];
    if (timeout !== undefined) return classifyByTimeout(Number(timeout), request);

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

function classifyByTimeout(timeoutMs: number, { url = '', headers }: IncomingMessage): Patience {
  // Most of a long poll's timeout is meant for the wait that begins after the queue. The
  // calls of `quorate exec` wait for output too, although they have no parameter `wait`.
  const isLongPoll = url.includes('wait=') || url.includes('/exec');
  const isUpload = Number(headers['content-length']) > MIN_UPLOAD_BYTES;

  if (timeoutMs >= MIN_VERY_LONG_TIMEOUT_MS && !isLongPoll && !isUpload) return 'veryLong';
  return timeoutMs >= MIN_LONG_TIMEOUT_MS ? 'long' : 'short';
}
