import type { EventLine } from '../../protocol/events.ts';
import type { RequestInput } from '../../protocol/http.ts';
import type { LocalRequest, LocalResponse } from '../../protocol/local-messages.ts';
import { type RouteName, routes } from '../../protocol/routes.ts';
import type { AssignmentUpdate } from '../../protocol/schemas/workers.ts';
import { bearer } from '../../protocol/token.ts';
import type {
  RequestOptions,
  RequestResult,
  StreamResult,
  Transport,
  WatchOptions,
} from '../../protocol/transport.ts';
import type { Clock } from '../../shared/clock.ts';
import { decodeToValues } from '../../shared/payload-holders.ts';
import { encodeRequest } from './request.ts';
import { unreachable } from './response.ts';

type Result = RequestResult<RouteName>;

/** Whether a request that has failed may have reached the manager. */
const SENT = true;
const NOT_SENT = false;

/**
 * Calls a manager in this process (src/manager/api/local.ts), or at the other end of a submit
 * socket, whatever the address is.
 */
export class LocalTransport implements Transport {
  readonly #postToManager: (request: LocalRequest) => void;
  readonly #clock: Clock | null;
  /** For each request without a response, by its id, the function that settles the request. */
  readonly #pending = new Map<number, (result: Result) => void>();
  #authorization: string | undefined;
  #lastId = 0;
  #isClosed = false;

  /** Without a clock, no call times out. */
  constructor(post: (request: LocalRequest) => void, clock: Clock | null) {
    this.#postToManager = post;
    this.#clock = clock;
  }

  /** Replaces the token for later calls. */
  setToken(token: string): void {
    this.#authorization = bearer(token);
  }

  /** The owner of this transport calls this with each message from the manager. */
  onResponse(response: LocalResponse): void {
    const busy = response.isBusy && { isBusy: response.isBusy };
    this.#pending.get(response.id)?.(
      'text' in response
        ? { kind: 'ok', response: JSON.parse(response.text) as never, ...busy }
        : { kind: 'rejected', problem: response.problem },
    );
  }

  async call<Name extends RouteName>(
    _address: string,
    route: Name,
    input: RequestInput<Name>,
    options: RequestOptions,
  ): Promise<RequestResult<Name>> {
    const result = await this.#open(++this.#lastId, route, input, options);
    // Turn the serialized inputs and results in the response into values. The routes of workers are
    // exempt, because a worker decodes them in the thread or process that runs the task.
    if (result.kind === 'ok' && routes[route].role !== 'worker') decodeToValues(result.response);
    return result as RequestResult<Name>;
  }

  watch(
    _address: string,
    input: RequestInput<'watchAssignments'>,
    options: WatchOptions,
  ): Promise<StreamResult<AssignmentUpdate>> {
    return this.#stream('watchAssignments', input, options);
  }

  follow(
    _address: string,
    input: RequestInput<'watchEvents'>,
    options: WatchOptions,
  ): Promise<StreamResult<EventLine>> {
    return this.#stream('watchEvents', input, options);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const settle of this.#pending.values()) settle(unreachable(SENT, 'closed'));
  }

  async #stream<Name extends RouteName, Line>(
    route: Name,
    input: RequestInput<Name>,
    { silenceMs, signal }: WatchOptions,
  ): Promise<StreamResult<Line>> {
    const id = ++this.#lastId;
    const options = { timeoutMs: silenceMs, signal };
    const opened = await this.#open(id, route, input, options);
    return opened.kind === 'ok' ? { kind: 'ok', lines: this.#readLines(id, options) } : opened;
  }

  /** A stream is pulled: each `next` message is answered with some more lines. */
  async *#readLines<Line>(id: number, options: RequestOptions): AsyncGenerator<Line> {
    const cancel = (): void => this.#postToManager({ type: 'cancel', id });
    options.signal?.addEventListener('abort', cancel);
    try {
      for (;;) {
        const result = await this.#exchange({ type: 'next', id }, options);
        if (result.kind !== 'ok') return;
        yield* result.response as unknown as Line[];
      }
    } finally {
      options.signal?.removeEventListener('abort', cancel);
      cancel();
    }
  }

  #open<Name extends RouteName>(
    id: number,
    route: Name,
    input: RequestInput<Name>,
    options: RequestOptions,
  ): Result | Promise<Result> {
    const encoded = encodeRequest(route, input);
    if (encoded.kind === 'rejected') return encoded;
    return this.#exchange(
      {
        type: 'call',
        id,
        route,
        params: toTexts(input.params),
        query: toTexts(input.query),
        body: encoded.body,
        authorization: this.#authorization,
        stamp: options.stamp,
        timeoutMs: options.timeoutMs,
      },
      options,
    );
  }

  #exchange(request: LocalRequest, options: RequestOptions): Result | Promise<Result> {
    const { id } = request;
    const { signal, timeoutMs } = options;
    if (this.#isClosed) return unreachable(NOT_SENT, 'closed');
    if (signal?.aborted === true) return unreachable(NOT_SENT, 'aborted');

    return new Promise((resolve) => {
      const settle = (result: Result): void => {
        this.#pending.delete(id);
        timer?.cancel();
        signal?.removeEventListener('abort', onAbort);
        if (result.kind === 'unreachable') this.#postToManager({ type: 'cancel', id });
        resolve(result);
      };
      const onAbort = (): void => settle(unreachable(SENT, 'aborted'));
      const timer = this.#clock?.after(timeoutMs, () =>
        settle(unreachable(SENT, `no response within ${Math.round(timeoutMs)} ms`)),
      );

      signal?.addEventListener('abort', onAbort);
      this.#pending.set(id, settle);
      this.#postToManager(request);
    });
  }
}

/** The values as a URL would carry them. */
function toTexts(values: unknown): Record<string, string> {
  const texts: Record<string, string> = {};
  for (const [name, value] of Object.entries(values as object)) {
    if (value !== undefined) texts[name] = String(value);
  }
  return texts;
}
