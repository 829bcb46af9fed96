import { stringifyJson } from '../../../model/util/json-numbers.ts';
import type { RequestInput } from '../../../protocol/http.ts';
import type { AssignmentUpdate } from '../../../protocol/schemas/workers.ts';
import { tooManyCalls } from '../../shared/errors.ts';
import type { ApiHandlers } from '../api.ts';
import { drained, type RequestContext } from './context.ts';
import { needsDecoding, type Replies } from './replies.ts';

const SHUTDOWN_LINE: AssignmentUpdate = { type: 'end', reason: 'shuttingDown', leader: null };

/** The streams of assignments to workers, as NDJSON. */
export class AssignmentStreams {
  /** The number of open streams. */
  open = 0;
  readonly #handle: ApiHandlers['watchAssignments'];
  readonly #replies: Replies;
  readonly #maxOpen: number;
  readonly #stops = new Set<() => void>();

  constructor(handle: ApiHandlers['watchAssignments'], replies: Replies, maxOpen: number) {
    this.#handle = handle;
    this.#replies = replies;
    this.#maxOpen = maxOpen;
  }

  /** Ends all streams. Each gets a last line. */
  end(): void {
    for (const stop of [...this.#stops]) stop();
  }

  async serve(input: RequestInput<'watchAssignments'>, context: RequestContext): Promise<void> {
    const { reply } = context;
    const { request, raw } = reply;
    // This is set once the stream counts as open.
    let stop: (() => void) | null = null;
    try {
      if (this.open >= this.#maxOpen)
        throw tooManyCalls(`${this.#maxOpen} workers are connected already`);
      const stream = await this.#handle(input, context);

      this.#replies.beginStream('watchAssignments', 'application/x-ndjson', reply);
      // Sent at once, so that the worker knows that it is connected before the first line.
      raw.flushHeaders();

      this.open += 1;
      let ended = false;
      stop = (): void => {
        ended = true;
        if (!raw.writableEnded) raw.end(`${JSON.stringify(SHUTDOWN_LINE)}\n`);
        context.abort();
      };
      this.#stops.add(stop);

      for await (const line of stream) {
        if (needsDecoding(request, line)) await this.#replies.decode(line, 'worker');
        if (ended) break;
        const hasRoom = raw.write(`${stringifyJson(line)}\n`);
        const canContinue = hasRoom || (await drained(raw));
        if (!canContinue) break;
      }
      if (!raw.writableEnded) raw.end();
    } catch (error) {
      this.#replies.failStream('assignments', error, reply, { node: input.params.id });
    } finally {
      context.abort();
      if (stop !== null) {
        this.#stops.delete(stop);
        this.open -= 1;
      }
    }
  }
}
