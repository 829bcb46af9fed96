import type {
  ChannelFormat,
  ChannelSettings,
  ChannelTarget,
  Delivery,
} from '../../model/channel.ts';
import type { MonotonicTime, WallTime } from '../../model/time.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { OutgoingRequest } from './formats.ts';
import type { Response, Send } from './send.ts';

/** This is below the time for which a follower waits for the leader's answer to `channels test`. */
const TIMEOUT_MS = 8000;
const FIRST_BACKOFF_MS = 5000;
const MAX_BACKOFF_MS = 60_000;
const MAX_RETRY_AFTER_MS = 3_600_000;

/**
 * The bodies with which monitors say, under the status 200, that they have ignored a heartbeat. The
 * first two are from healthchecks.io, and the last is from older releases of Uptime Kuma.
 */
const IGNORED_HEARTBEATS = [
  ['OK (not found)', 'the monitor has no check with this URL'],
  ['OK (rate limit', 'the monitor has ignored the heartbeat, because its URL is called too often'],
  ['{"ok":false', 'the monitor has no active check with this URL'],
] as const;

export interface CourierContext {
  readonly send: Send;
  readonly clock: Clock;
  readonly logger: Logger;
  dateMs(): WallTime;
  /** Called after each attempt, for the metrics. */
  count(channel: string, outcome: 'success' | 'failure'): void;
}

/** Makes the requests to one receiver, and knows when the receiver may be tried again. */
export class Courier {
  /** The outcome of the latest attempt, or null if there was none. */
  last: Delivery | null;
  readonly #context: CourierContext;
  readonly #channel: string;
  readonly #format: ChannelFormat;
  readonly #target: ChannelTarget;
  readonly #inFlight = new Set<AbortController>();
  #backoffMs = 0;
  #readyAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  #isClosed = false;

  constructor(
    context: CourierContext,
    { name, format }: Pick<ChannelSettings, 'name' | 'format'>,
    target: ChannelTarget,
    last: Delivery | null,
  ) {
    this.#context = context;
    this.#channel = name;
    this.#format = format;
    this.#target = target;
    this.last = last;
  }

  /**
   * False during a request, during a backoff, and until the time in a `Retry-After`. For a deleted
   * webhook it stays false until a test of the channel gets another response.
   */
  get isReady(): boolean {
    if (isDeletedWebhook(this.#format, this.last?.status)) return false;

    const { clock, dateMs } = this.#context;
    const isHeldOff = dateMs() < (this.last?.retryAt ?? 0);
    return this.#inFlight.size === 0 && clock.nowMs() >= this.#readyAt && !isHeldOff;
  }

  /** Makes one attempt. Never rejects. */
  async deliver(request: OutgoingRequest): Promise<Delivery> {
    const { dateMs } = this.#context;
    const { response, error } = await this.#request(request);
    const at = dateMs();
    const delivery = {
      at,
      status: response?.status ?? null,
      error,
      failingSince: error === null ? null : (this.last?.failingSince ?? at),
      retryAt: error === null ? null : parseRetryAfter(response?.retryAfter ?? null, at),
    };
    if (!this.#isClosed) this.#record(delivery);
    return delivery;
  }

  /** Counts and logs an attempt, and begins the backoff if the attempt has failed. */
  #record(delivery: Delivery): void {
    const { clock, logger, count } = this.#context;
    const { error } = delivery;
    const fields = { channel: this.#channel };
    if (error === null) {
      count(this.#channel, 'success');
      if (this.last?.error) logger.log('info', 'notifications are delivered again', fields);
      this.#backoffMs = 0;
    } else {
      count(this.#channel, 'failure');
      if (error !== this.last?.error)
        logger.log('warn', `a notification could not be delivered: ${error}`, fields);
      this.#backoffMs = Math.min(Math.max(2 * this.#backoffMs, FIRST_BACKOFF_MS), MAX_BACKOFF_MS);
    }

    this.last = delivery;
    this.#readyAt = clock.nowMs() + this.#backoffMs;
  }

  /** Aborts the requests that are on their way. */
  close(): void {
    this.#isClosed = true;
    for (const abort of this.#inFlight) abort.abort();
  }

  async #request(request: OutgoingRequest): Promise<{ response?: Response; error: string | null }> {
    const { clock, send } = this.#context;
    const abort = new AbortController();
    const timer = clock.after(TIMEOUT_MS, () => abort.abort());
    this.#inFlight.add(abort);
    if (this.#isClosed) abort.abort();

    try {
      const response = await send(this.#target, request, abort.signal);
      return { response, error: findError(this.#format, response) };
    } catch (error) {
      if (this.#isClosed) return { error: 'the request was interrupted' };
      if (abort.signal.aborted)
        return { error: `the receiver did not respond within ${TIMEOUT_MS / 1000} s` };
      const { code = 'unknown error' } = error as NodeJS.ErrnoException;
      return { error: `the receiver could not be reached (${code})` };
    } finally {
      timer.cancel();
      this.#inFlight.delete(abort);
    }
  }
}

/** Discord restricts the address of a caller who keeps using a webhook after a 404. */
const isDeletedWebhook = (format: ChannelFormat, status: number | null | undefined): boolean =>
  format === 'discord' && status === 404;

function findError(format: ChannelFormat, { status, bodyStart = '' }: Response): string | null {
  if (status >= 200 && status < 300)
    return IGNORED_HEARTBEATS.find(([start]) => bodyStart.startsWith(start))?.[1] ?? null;

  const text = `the receiver responded with status ${status}`;
  if (isDeletedWebhook(format, status))
    return `${text}, so the webhook does not exist, and only a test will try it again`;
  return status >= 300 && status < 400 ? `${text}, and redirects are not followed` : text;
}

/** The header has either a number of seconds or a date (RFC 9110, section 10.2.3). */
function parseRetryAfter(header: string | null, now: WallTime): WallTime | null {
  if (header === null) return null;
  const at = /^[\d.]+$/.test(header) ? now + Number(header) * 1000 : Date.parse(header);
  return at > now ? Math.min(at, now + MAX_RETRY_AFTER_MS) : null;
}
