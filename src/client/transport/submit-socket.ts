import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { isId } from '../../model/ids.ts';
import type { RequestInput } from '../../protocol/http.ts';
import type { LocalRequest } from '../../protocol/local-messages.ts';
import { type RouteName, ZSTD_HEADER } from '../../protocol/routes.ts';
import {
  GOING_AWAY,
  MAX_SOCKET_BODY_BYTES,
  SOCKET_ROUTES,
  SOCKETS,
  type SocketRoute,
} from '../../protocol/submit-socket.ts';
import { bearer } from '../../protocol/token.ts';
import type { RequestOptions, RequestResult } from '../../protocol/transport.ts';
import { type Clock, systemClock, type Timer } from '../../shared/clock.ts';
import { endWithLocalToken } from '../../shared/local-tokens.ts';
import { createTrust } from '../access/trust.ts';
import { LocalTransport } from './local.ts';
import { HttpTransport, MAX_RESPONSE_BYTES } from './transport.ts';

/**
 * A socket is opened after this many offers with at most MAX_GAP_MS between them. A short script
 * never gets that far, and neither does a client that an overloaded manager keeps waiting.
 */
export const MIN_OFFERS = 16;
const MAX_GAP_MS = 250;
const PAUSE_AFTER_REFUSAL_MS = 60_000;
/** Far below the manager's limit, so no call uses a socket that the manager is closing. */
const MAX_IDLE_MS = 10_000;

interface SubmitSocket {
  readonly address: string;
  readonly webSocket: WebSocket;
  /**
   * Keeps the process running only while a call is open. The timer of the call is not enough for
   * that, because a test may have replaced `setTimeout` with a fake.
   */
  readonly tcp: Socket;
  readonly calls: LocalTransport;
  hasOpenCall: boolean;
  closeCode: number | null;
  idleTimer?: Timer;
}

/** The socket of one route, and the offers that lead to the next socket. */
class RouteState {
  /** The newest socket. An older socket gets no further call, and closes when it is idle. */
  socket: SubmitSocket | null = null;
  offers = 0;
  lastOfferAt = Number.NEGATIVE_INFINITY;
  ignoresOffersUntil = Number.NEGATIVE_INFINITY;

  findOpenSocket(address: string): SubmitSocket | null {
    const { socket } = this;
    if (socket?.address !== address) return null;
    return socket.webSocket.readyState === socket.webSocket.OPEN ? socket : null;
  }
}

/** HTTP, and sockets (protocol/submit-socket.ts) while the client keeps submitting or reading. */
export class SubmitTransport extends HttpTransport {
  readonly #headers: Record<string, string>;
  readonly #clock: Clock;
  readonly #byRoute: Record<SocketRoute, RouteState> = {
    submitTasks: new RouteState(),
    getTask: new RouteState(),
  };

  constructor(token: string | undefined, clock: Clock = systemClock) {
    super({ clock, ...(token !== undefined && { token }) }, (signal) =>
      createTrust(token, signal, undefined, { isBackground: true }),
    );
    this.#headers = token === undefined ? {} : { authorization: bearer(token) };
    this.#clock = clock;
  }

  /** No call ever waits for the socket. If the socket is not free, the call uses HTTP. */
  protected override callWithoutHttp<Name extends RouteName>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
    body: string | null,
    options: RequestOptions,
  ): Promise<RequestResult<Name>> | null {
    if (name !== 'submitTasks' && name !== 'getTask') return null;
    const socket = this.#byRoute[name as SocketRoute].findOpenSocket(address);
    if (socket === null || socket.hasOpenCall) return null;

    const fits =
      name === 'getTask'
        ? isPlainRead(input as RequestInput<'getTask'>)
        : Buffer.byteLength(body ?? '') <= MAX_SOCKET_BODY_BYTES;
    if (!fits) return null;

    const deadlineAt = this.#clock.nowMs() + options.timeoutMs;
    socket.idleTimer?.cancel();
    socket.hasOpenCall = true;
    socket.tcp.ref();
    return socket.calls.call(address, name, input, options).then((result) => {
      socket.hasOpenCall = false;
      socket.tcp.unref();
      this.#closeWhenIdle(socket);
      const wasNotBegun = result.kind === 'unreachable' && socket.closeCode === GOING_AWAY;
      if (!wasNotBegun) return result;
      const timeoutMs = deadlineAt - this.#clock.nowMs();
      return this.call(address, name, input, { ...options, timeoutMs });
    });
  }

  protected override onSuccess(address: string, { headers, socket }: IncomingMessage): void {
    // A proxy keeps getting HTTP requests, because its logs and limits would miss other calls.
    for (const route of SOCKET_ROUTES) {
      const isDirectOffer = headers[SOCKETS[route].offerHeader] === String(socket.localPort);
      if (isDirectOffer) this.#onOffer(route, address);
    }
  }

  #onOffer(route: SocketRoute, address: string): void {
    const state = this.#byRoute[route];
    const nowMs = this.#clock.nowMs();
    if (state.findOpenSocket(address) !== null || nowMs < state.ignoresOffersUntil) return;

    state.offers = nowMs - state.lastOfferAt <= MAX_GAP_MS ? state.offers + 1 : 1;
    state.lastOfferAt = nowMs;
    if (state.offers < MIN_OFFERS) return;

    // Whatever keeps the socket from opening, calls continue over HTTP. Only success ends the pause.
    state.offers = 0;
    state.ignoresOffersUntil = nowMs + PAUSE_AFTER_REFUSAL_MS;
    this.#open(route, address).catch(() => {});
  }

  async #open(route: SocketRoute, address: string): Promise<void> {
    // The pool connects, adds TLS, and verifies the server, as it does for any request.
    const { agent, url } = this.getOrCreatePool(address, 'stream');
    const { WebSocket } = await import('ws');
    const webSocket = new WebSocket(`ws://${url.host}${SOCKETS[route].path}`, {
      agent,
      headers: { ...this.#headers, host: url.host, [ZSTD_HEADER]: '1' },
      perMessageDeflate: false,
      maxPayload: MAX_RESPONSE_BYTES,
      handshakeTimeout: MAX_IDLE_MS,
      finishRequest: (request) => endWithLocalToken(request.once('socket', (tcp) => tcp.unref())),
    });

    webSocket.on('error', () => webSocket.terminate());
    webSocket.once('upgrade', ({ socket: tcp }) =>
      webSocket.once('open', () => this.#onOpen(this.#byRoute[route], address, webSocket, tcp)),
    );
  }

  #onOpen(state: RouteState, address: string, webSocket: WebSocket, tcp: Socket): void {
    const post = (request: LocalRequest): void =>
      request.type === 'call' ? webSocket.send(JSON.stringify(request)) : webSocket.terminate();
    const calls = new LocalTransport(post, this.#clock);
    const socket: SubmitSocket = {
      address,
      webSocket,
      tcp,
      calls,
      hasOpenCall: false,
      closeCode: null,
    };
    state.socket = socket;
    state.ignoresOffersUntil = Number.NEGATIVE_INFINITY;

    webSocket.on('message', (message: Buffer) => {
      try {
        calls.onResponse(JSON.parse(message.toString()));
      } catch {
        webSocket.terminate();
      }
    });
    webSocket.on('close', (code) => {
      socket.closeCode = code;
      void calls.close();
    });
    this.#closeWhenIdle(socket);
  }

  #closeWhenIdle(socket: SubmitSocket): void {
    socket.idleTimer = this.#clock.after(MAX_IDLE_MS, () => socket.webSocket.terminate());
    socket.idleTimer.unref?.();
  }
}

/**
 * A read with `wait` would occupy the socket for long. A malformed id may not fit into a message,
 * and should always get the same error.
 */
const isPlainRead = ({ params: { id }, query }: RequestInput<'getTask'>): boolean =>
  typeof id === 'string' && isId(id) && Object.values(query).every((value) => value === undefined);
