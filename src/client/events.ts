import type { EventAction, EventKind, EventType } from '../model/event-types.ts';
import { CompactedError, fromProblem, QuorateError } from '../protocol/errors.ts';
import { type EventLine, type EventView, isEvent } from '../protocol/events.ts';
import type { QueryOf } from '../protocol/http.ts';
import { RETRYABLE_CODES } from '../protocol/repeats.ts';
import type { CallFailure } from '../protocol/transport.ts';
import { pause } from '../shared/clock.ts';
import { jitter } from '../shared/random.ts';
import type { RetryContext } from './transport/retry.ts';

/** An event must match all given options. */
export interface EventOptions extends Omit<QueryOf<'watchEvents'>, 'type' | 'follow'> {
  /** The cursor of the last known event. Without `after` or `since`, the stream begins now. */
  readonly after?: string;
  /** The time at which to begin if `after` is not given, in milliseconds since 1970. */
  readonly since?: number;
  /** Who caused the event: the name of a token, `worker NODE`, `manager NAME` or `anybody`. */
  readonly actor?: string;
  /** What caused the event, such as `submit`, `cancel` or `deadline`. */
  readonly action?: EventAction;
  /** The id of a task. */
  readonly task?: string;
  /** The id of a node. Selects the events of the node, and of the attempts that run there. */
  readonly node?: string;
  /** The name of the handler that the task runs. */
  readonly handler?: string;
  /** The name of a queue. Selects the events of the queue, and of everything in the queue. */
  readonly queue?: string;
  /** Types such as `task.succeeded`, or kinds such as `task`. An event must match one of them. */
  readonly types?: readonly (EventType | EventKind)[];
  /** With false, the iteration ends after the newest event. Default: true. */
  readonly follow?: boolean;
  /** When the signal aborts, the iteration throws its reason. */
  readonly signal?: AbortSignal;
}

/** A manager sends something at least every 5 s. */
const SILENCE_MS = 15_000;
const PAUSE_MS = 100;

/**
 * The events of the cluster. When a connection ends, the next one continues after the last event,
 * at another manager.
 *
 * @throws CompactedError if the requested events were deleted; QuorateError if no manager has
 * served for `timeoutMs`; the signal's reason.
 */
export async function* follow(
  { transport, managers, clock, random }: RetryContext,
  options: EventOptions,
  timeoutMs: number,
): AsyncGenerator<EventView, void, undefined> {
  const { types, signal, follow: follows = true, after, since, ...filter } = options;
  if (transport.follow === undefined)
    throw new QuorateError(
      'invalidRequest',
      'the transport of this client cannot read events: it has no method `follow`',
    );

  const baseQuery = {
    ...filter,
    ...(types === undefined ? {} : { type: types.join(',') }),
    ...(follows ? {} : { follow: 'no' as const }),
  };

  let cursor = after;
  let servedAt = clock.nowMs();
  let lastFailure = 'no manager was asked';
  for (;;) {
    signal?.throwIfAborted();
    if (managers.closed) throw new QuorateError('shuttingDown', 'the client was closed');
    if (clock.nowMs() - servedAt > timeoutMs)
      throw new QuorateError('noLeader', `no manager serves events: ${lastFailure}`);

    let retryAfterMs = 0;
    const reading = new AbortController();
    const abort = (): void => reading.abort();
    signal?.addEventListener('abort', abort);
    try {
      const address = managers.next();
      const input = { params: {}, query: { ...baseQuery, ...toStart(cursor, since) }, body: null };
      const result = await transport.follow(address, input, {
        silenceMs: SILENCE_MS,
        signal: reading.signal,
      });

      if (result.kind === 'ok') {
        // Learn the other managers now, so that the stream can continue if this one fails.
        if (managers.addresses.length === 1) void managers.discover(address, SILENCE_MS);
        for await (const line of result.lines) {
          servedAt = clock.nowMs();
          // Lines that are not events have a cursor too, and show that the manager is alive.
          cursor = line.cursor;
          if (isEvent(line)) yield line;
          else if (line.type === 'end' && line.reason === 'upToDate') return;
          else if (line.type === 'end' && line.reason === 'compacted') throw toCompactedError(line);
        }
        lastFailure = `the stream from ${address} ended`;
      } else {
        if (result.kind === 'unreachable') {
          managers.markUnreachable(address, result);
          retryAfterMs = Math.min(result.retryAfterMs ?? 0, timeoutMs);
        }
        throwIfPermanent(managers, result, servedAt);
        lastFailure = `${address}: ${describeFailure(result)}`;
      }
    } finally {
      signal?.removeEventListener('abort', abort);
      reading.abort();
    }

    await pause(clock, retryAfterMs + jitter(random, PAUSE_MS), signal);
  }
}

/** Where a connection begins to read. A cursor takes precedence over a time. */
function toStart(cursor: EventOptions['after'], since: EventOptions['since']) {
  if (cursor !== undefined) return { after: cursor };
  return since === undefined ? {} : { since };
}

const describeFailure = (failure: CallFailure): string =>
  failure.kind === 'unreachable' ? failure.reason : failure.problem.detail;

/** Throws if a retry cannot help, at this manager or at any other. */
function throwIfPermanent(
  managers: RetryContext['managers'],
  failure: CallFailure,
  servedAt: number,
): void {
  if (failure.kind === 'rejected' && !RETRYABLE_CODES.has(failure.problem.code))
    throw fromProblem(failure.problem);
  const permanent = managers.permanentErrorSince(servedAt);
  if (permanent !== null) throw fromProblem(permanent);
}

const toCompactedError = ({ cursor }: EventLine): CompactedError =>
  new CompactedError(
    `this reader was too slow: events that it had not read were deleted. The remaining events begin after ${cursor}`,
    cursor,
  );
