/** Writes the stream of events (handlers/events/events.ts) to an HTTP response. */

import type { ServerResponse } from 'node:http';
import { type EventLine, isEvent } from '../../../protocol/events.ts';
import type { RequestInput } from '../../../protocol/http.ts';
import type { Clock } from '../../../shared/clock.ts';
import { tooManyCalls } from '../../shared/errors.ts';
import type { ApiHandlers } from '../api.ts';
import { drained, type RequestContext } from './context.ts';
import type { Replies } from './replies.ts';

/** Each reader needs up to some hundred kilobytes. */
const MAX_READERS = 500;
/** A reader that does not read for this long is disconnected. It can continue from its cursor. */
const SLOW_MS = 10_000;

/** NDJSON, or server-sent events, whose readers reconnect with the last event id. */
interface Format {
  readonly type: string;
  text(line: EventLine, json: string): string;
}

/** PERF: many readers get the same line, so each line is serialized only once. */
const jsons = new WeakMap<EventLine, string>();

const NDJSON: Format = { type: 'application/x-ndjson', text: (_, json) => `${json}\n` };
const SSE: Format = {
  type: 'text/event-stream',
  text(line, json) {
    const id = `id: ${line.cursor}\n`;
    if (isEvent(line)) return `${id}data: ${json}\n\n`;
    return line.type === 'heartbeat' ? `${id}\n` : `${id}event: end\ndata: ${json}\n\n`;
  },
};

/** The event streams. Only a bounded number of unsent lines is in memory per reader. */
export class EventStreams {
  open = 0;
  readonly #handle: ApiHandlers['watchEvents'];
  readonly #replies: Replies;
  readonly #clock: Clock;

  constructor(handle: ApiHandlers['watchEvents'], replies: Replies, clock: Clock) {
    this.#handle = handle;
    this.#replies = replies;
    this.#clock = clock;
  }

  async serve(input: RequestInput<'watchEvents'>, context: RequestContext): Promise<void> {
    const { reply } = context;
    const { request, raw } = reply;
    const format = request.headers.accept?.includes(SSE.type) === true ? SSE : NDJSON;
    // A browser reconnects with the original URL, and sends its last event's id in this header.
    const last = request.headers['last-event-id'];
    const query =
      typeof last === 'string' && last !== '' ? { ...input.query, after: last } : input.query;

    if (this.open >= MAX_READERS) {
      const detail = `this manager has ${MAX_READERS} readers of events already: ask another one`;
      this.#replies.failStream('events', tooManyCalls(detail), reply);
      context.abort();
      return;
    }

    this.open += 1;
    try {
      const stream = await this.#handle({ ...input, query }, context);

      this.#replies.beginStream('watchEvents', format.type, reply);

      for await (const lines of stream) {
        const hasRoom = raw.write(lines.map((line) => this.#toText(format, line)).join(''));
        if (hasRoom || (await this.#canWrite(raw))) continue;
        if (!raw.destroyed) this.#endSlow(raw, format, lines.at(-1) as EventLine);
        break;
      }
      if (!raw.writableEnded) raw.end();
    } catch (error) {
      this.#replies.failStream('events', error, reply);
    } finally {
      context.abort();
      this.open -= 1;
    }
  }

  /** PERF: for a single reader, remembering a line would cost more than serializing it. */
  #toText(format: Format, line: EventLine): string {
    const toJson = (): string => JSON.stringify(line);
    return format.text(line, this.open > 1 ? jsons.getOrInsertComputed(line, toJson) : toJson());
  }

  /** Resolves with false if the reader is gone or too slow. */
  #canWrite(raw: ServerResponse): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = this.#clock.after(SLOW_MS, () => resolve(false));
      void drained(raw).then((more) => {
        timer.cancel();
        resolve(more);
      });
    });
  }

  /**
   * Ends a slow reader's stream. The connection stays open for a while, so that the reader can
   * still get the reason if it resumes reading.
   */
  #endSlow(raw: ServerResponse, format: Format, { cursor }: EventLine): void {
    raw.end(this.#toText(format, { type: 'end', reason: 'slow', cursor }));
    const timer = this.#clock.after(SLOW_MS, () => raw.destroy());
    raw.once('close', () => timer.cancel());
  }
}
