import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import type { RequestInput } from '../../protocol/http.ts';
import type { LocalRequest } from '../../protocol/local-messages.ts';
import type { RouteName } from '../../protocol/routes.ts';
import {
  GOING_AWAY,
  MAX_SOCKET_BODY_BYTES,
  OFFER_HEADER,
  SUBMIT_SOCKET_PATH,
} from '../../protocol/submit-socket.ts';
import { bearer } from '../../protocol/token.ts';
import type { RequestOptions, RequestResult } from '../../protocol/transport.ts';
import { type Clock, systemClock, type Timer } from '../../shared/clock.ts';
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

/** HTTP, and a submit socket (protocol/submit-socket.ts) while the client keeps submitting. */
export class SubmitTransport extends HttpTransport {
  readonly #headers: Record<string, string>;
  readonly #clock: Clock;
  /** The newest socket. An older socket gets no further call, and closes when it is idle. */
  #socket: SubmitSocket | null = null;
  #offers = 0;
  #lastOfferAt = Number.NEGATIVE_INFINITY;
  #ignoresOffersUntil = Number.NEGATIVE_INFINITY;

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
    const socket = this.#findOpenSocket(address);
    if (name !== 'submitTasks' || socket === null || socket.hasOpenCall) return null;
    if (Buffer.byteLength(body ?? '') > MAX_SOCKET_BODY_BYTES) return null;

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
    const isDirectOffer = headers[OFFER_HEADER] === String(socket.localPort);
    const hasSocket = this.#findOpenSocket(address) !== null;
    const nowMs = this.#clock.nowMs();
    if (!isDirectOffer || hasSocket || nowMs < this.#ignoresOffersUntil) return;

    this.#offers = nowMs - this.#lastOfferAt <= MAX_GAP_MS ? this.#offers + 1 : 1;
    this.#lastOfferAt = nowMs;
    if (this.#offers < MIN_OFFERS) return;

    // Whatever keeps the socket from opening, calls continue over HTTP. Only success ends the pause.
    this.#offers = 0;
    this.#ignoresOffersUntil = nowMs + PAUSE_AFTER_REFUSAL_MS;
    this.#open(address).catch(() => {});
  }

  #findOpenSocket(address: string): SubmitSocket | null {
    const socket = this.#socket;
    if (socket?.address !== address) return null;
    return socket.webSocket.readyState === socket.webSocket.OPEN ? socket : null;
  }

  async #open(address: string): Promise<void> {
    // The pool connects, adds TLS, and verifies the server, as it does for any request.
    const { agent, url } = this.getOrCreatePool(address, 'stream');
    const { WebSocket } = await import('ws');
    const webSocket = new WebSocket(`ws://${url.host}${SUBMIT_SOCKET_PATH}`, {
      agent,
      headers: { ...this.#headers, host: url.host },
      perMessageDeflate: false,
      maxPayload: MAX_RESPONSE_BYTES,
      handshakeTimeout: MAX_IDLE_MS,
      finishRequest: (request) => request.once('socket', (tcp) => tcp.unref()).end(),
    });

    webSocket.on('error', () => webSocket.terminate());
    webSocket.once('upgrade', ({ socket: tcp }) =>
      webSocket.once('open', () => this.#onOpen(address, webSocket, tcp)),
    );
  }

  #onOpen(address: string, webSocket: WebSocket, tcp: Socket): void {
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
    this.#socket = socket;
    this.#ignoresOffersUntil = Number.NEGATIVE_INFINITY;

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
