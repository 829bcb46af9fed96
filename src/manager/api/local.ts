import { EventEmitter } from 'node:events';
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { stringifyJson } from '../../model/util/json-numbers.ts';
import { problem, QuorateError } from '../../protocol/errors.ts';
import { contracts } from '../../protocol/http.ts';
import type { WriteStamp } from '../../protocol/late-write-headers.ts';
import type { LocalCall, LocalRequest, LocalResponse } from '../../protocol/local-messages.ts';
import { isLongPoll, routes } from '../../protocol/routes.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { toPatience } from '../overload/caller-timeouts.ts';
import { MAX_DELAY_MS, type Patience } from '../overload/waitlist.ts';
import type { WorkQueue } from '../overload/work-queue.ts';
import type { Caller } from '../shared/roles.ts';
import type { Admission } from './access/authorizer.ts';
import { reauthorizePeriodically } from './access/reauthorize.ts';
import type { ApiHandlers, CallContext } from './api.ts';
import { JsonBody } from './http/bodies.ts';
import { type BodyBudget, MIN_HELD_BYTES } from './http/body-budget.ts';
import { ENDED } from './http/context.ts';
import { bodyTooLarge } from './http/errors.ts';
import { getInputParser } from './http/input.ts';
import { classifyRoute, parseInTurn } from './http/queueing.ts';
import type { Replies } from './http/replies.ts';
import { queryCoercion } from './http/validate.ts';

/** The manager shares all of these with its HTTP server. */
export interface LocalServerOptions {
  readonly handlers: ApiHandlers;
  readonly work: WorkQueue;
  /** Null if all callers are allowed. */
  readonly authorizer: Admission | null;
  readonly bodies: BodyBudget;
  readonly replies: Replies;
  readonly clock: Clock;
}

const STREAM_ENDED = problem('shuttingDown', 'the stream has ended');

/** A call in progress. Like an HTTP response, it emits `close` after its last response. */
class OpenCall extends EventEmitter implements CallContext {
  readonly forwarded = false;
  readonly request: LocalCall;
  readonly respond: (response: LocalResponse) => void;
  /** The caller's connection, or null for a caller in this process. */
  readonly socket: Socket | null;
  caller: Caller | null = null;
  beginForwarding: CallContext['beginForwarding'];
  isBusy = false;
  destroyed = false;
  /**
   * The lines of a streaming route, which the client pulls one request at a time. Otherwise null.
   */
  stream: AsyncIterator<unknown> | null = null;
  #controller: AbortController | null = null;
  #isAborted = false;

  constructor(request: LocalCall, respond: OpenCall['respond'], upgrade: IncomingMessage | null) {
    super();
    this.request = request;
    this.respond = respond;
    this.socket = upgrade?.socket ?? null;
  }

  get stamp(): WriteStamp | undefined {
    return this.request.stamp;
  }

  /** Whether the call is a long poll or a stream. Only those calls use the signal. */
  get isLongLived(): boolean {
    return this.#controller !== null;
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#isAborted) this.#controller.abort(ENDED);
    return this.#controller.signal;
  }

  /** Ends the wait of a long poll, even if that wait has not begun yet. */
  abort(): void {
    this.#isAborted = true;
    this.#controller?.abort(ENDED);
  }

  /** Sends the last response, or none if it is null. Does nothing if the call has already ended. */
  end(response: LocalResponse | null): void {
    if (this.destroyed) return;
    this.destroyed = true;
    if (response !== null) this.respond(this.isBusy ? { ...response, isBusy: true } : response);
    this.abort();
    this.stream?.return?.().catch(() => {});
    this.emit('close');
  }
}

/**
 * Serves the API to callers in this process (src/client/transport/local.ts), in the steps of the
 * HTTP server: authorizer, body budget, work queue, parser, validation, handler. The calls on a
 * submit socket (http/submit-sockets.ts) take the same steps.
 */
export class LocalServer {
  readonly #options: LocalServerOptions;
  readonly #open = new Set<OpenCall>();
  #reauthorization: Timer | null = null;
  #isClosed = false;

  constructor(options: LocalServerOptions) {
    this.#options = options;
  }

  /**
   * Returns the function that takes the requests of one transport. It never throws. `upgrade` is
   * the request that has opened a submit socket.
   */
  connect(
    respond: (response: LocalResponse) => void,
    upgrade: IncomingMessage | null = null,
  ): (request: LocalRequest) => void {
    const { authorizer, clock } = this.#options;
    if (authorizer !== null)
      this.#reauthorization ??= reauthorizePeriodically(clock, this.#open, (call) =>
        this.#reauthorize(call),
      );

    const calls = new Map<number, OpenCall>();
    return (request) => {
      const { id } = request;
      if (request.type === 'call') {
        const call = new OpenCall(request, respond, upgrade);
        calls.set(id, call);
        this.#open.add(call);
        call.on('close', () => {
          calls.delete(id);
          this.#open.delete(call);
        });
        void this.#admit(call);
        return;
      }

      // Any other request either cancels a call, or asks for the next lines of its stream.
      const call = calls.get(id);
      if (request.type === 'cancel') call?.end(null);
      else if (call === undefined) respond({ id, problem: STREAM_ENDED });
      else void this.#sendLines(call);
    };
  }

  /** Refuses new calls, and lets the open calls respond without any further long poll. */
  drain(): void {
    this.#isClosed = true;
    this.#reauthorization?.cancel();
    for (const call of this.#open) call.abort();
  }

  close(): void {
    this.#isClosed = true;
    this.#reauthorization?.cancel();
    for (const call of this.#open)
      this.#fail(call, new QuorateError('outcomeUnknown', 'the manager stopped during the call'));
  }

  #authorize({ request, socket }: OpenCall): Caller | Promise<Caller> | null {
    const { route, authorization } = request;
    return this.#options.authorizer?.admit(routes[route], authorization, socket) ?? null;
  }

  async #reauthorize(call: OpenCall): Promise<void> {
    try {
      if (call.isLongLived) await this.#authorize(call);
    } catch (error) {
      this.#fail(call, error);
    }
  }

  async #admit(call: OpenCall): Promise<void> {
    try {
      if (this.#isClosed)
        throw new QuorateError('shuttingDown', 'this manager is shutting down', 1000);
      const admitted = this.#authorize(call);
      call.caller = admitted instanceof Promise ? await admitted : admitted;
      if (call.destroyed) return;

      this.#enqueue(call);
    } catch (error) {
      this.#fail(call, error);
    }
  }

  #enqueue(call: OpenCall): void {
    const { work, clock } = this.#options;
    const { query, timeoutMs = 0 } = call.request;
    const isRemote = call.socket !== null;
    const route = routes[call.request.route];
    const request = { body: this.#holdBody(call) as unknown };

    const queuedAt = clock.nowMs();
    const getPatience = (): Patience =>
      toPatience(timeoutMs - (clock.nowMs() - queuedAt), isLongPoll(route, query));
    if (isRemote) call.beginForwarding = () => getPatience;

    const onTurn = (error?: Error): void => {
      call.isBusy = isRemote && clock.nowMs() - queuedAt > MAX_DELAY_MS;
      if (error === undefined) void this.#handle(call, request.body);
      else this.#fail(call, error);
    };
    const patience = isRemote ? getPatience() : 'short';
    parseInTurn(work, classifyRoute(route), request, call, onTurn, patience);
  }

  #holdBody(call: OpenCall): JsonBody | undefined {
    if (call.request.body === null) return undefined;
    const { bodies } = this.#options;
    const bytes = Buffer.from(call.request.body);
    const { length } = bytes;
    if (length > bodies.maxBodyBytes) throw bodyTooLarge(bodies.maxBodyBytes);

    if (length >= MIN_HELD_BYTES) {
      const rejection = bodies.hold(length);
      if (rejection !== null) throw rejection;
      call.on('close', () => bodies.release(length));
    }
    return new JsonBody(bytes, bodies.parsed);
  }

  async #handle(call: OpenCall, body: unknown): Promise<void> {
    const { handlers, replies, clock } = this.#options;
    const { id, route, params, query } = call.request;
    const handle = handlers[route] as (input: unknown, context: CallContext) => Promise<unknown>;
    const startedAt = clock.nowMs();

    try {
      // The token may have been revoked while the call was waiting for its turn.
      const admitted = call.socket === null ? null : this.#authorize(call);
      if (admitted instanceof Promise) await admitted;

      queryCoercion(contracts[route].query)(query);
      const response = await handle(getInputParser(route)({ params, query, body }), call);
      replies.count(route, 200);
      if (route === 'watchEvents' || route === 'watchAssignments') {
        call.stream = (response as AsyncIterable<unknown>)[Symbol.asyncIterator]();
        // An empty list of lines tells the client that the stream is open.
        call.respond({ id, text: '[]' });
        return;
      }
      call.end({ id, text: stringifyJson(response) });
    } catch (error) {
      this.#fail(call, error);
    }
    replies.observeDuration(route, startedAt);
  }

  async #sendLines(call: OpenCall): Promise<void> {
    const { id } = call.request;
    try {
      const { done, value } = await (call.stream as AsyncIterator<unknown>).next();
      if (done === true) call.end({ id, problem: STREAM_ENDED });
      // Events come in batches, and assignments one by one. The client always gets a list.
      else if (!call.destroyed) call.respond({ id, text: JSON.stringify([value].flat()) });
    } catch (error) {
      this.#fail(call, error);
    }
  }

  #fail(call: OpenCall, error: unknown): void {
    const { id, route } = call.request;
    if (!call.destroyed) call.end({ id, problem: this.#options.replies.reject(route, error) });
  }
}
