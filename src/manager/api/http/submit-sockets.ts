/** The manager's end of the submit sockets (protocol/submit-socket.ts). */

import type { IncomingMessage } from 'node:http';
import type { FastifyReply } from 'fastify';
import { type WebSocket, WebSocketServer } from 'ws';
import { QuorateError } from '../../../protocol/errors.ts';
import {
  CALL_HEADER,
  parseStamp,
  TERM_HEADER,
  toStampHeaders,
} from '../../../protocol/late-write-headers.ts';
import type { LocalCall, LocalResponse } from '../../../protocol/local-messages.ts';
import { PAYLOADS_HEADER, routes, TIMEOUT_HEADER, ZSTD_HEADER } from '../../../protocol/routes.ts';
import {
  GOING_AWAY,
  MAX_SOCKET_BODY_BYTES,
  SOCKETS,
  type SocketRoute,
} from '../../../protocol/submit-socket.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';
import { LOCAL_TOKEN_HEADER } from '../../../shared/local-tokens.ts';
import { reauthorizePeriodically } from '../access/reauthorize.ts';
import { LocalServer, type LocalServerOptions } from '../local.ts';
import { MIN_HELD_BYTES } from './body-budget.ts';
import type { Connections } from './connections.ts';

/**
 * A socket is a further connection of its client, so a crowd must not get one each. Each route has
 * this share, so that readers cannot take the sockets of submitters.
 */
const SHARE_OF_CONNECTIONS = 0.02;
/** A client closes its idle socket much sooner, unless that client is frozen or gone. */
const MAX_IDLE_MS = 30_000;

/**
 * The headers of the SDK's calls. Any other header, such as `traceparent`, shows that somebody
 * observes the client's HTTP requests, and would miss the calls on a socket.
 */
const SDK_HEADERS: ReadonlySet<string> = new Set([
  'host',
  'connection',
  'content-length',
  'content-type',
  'authorization',
  LOCAL_TOKEN_HEADER,
  PAYLOADS_HEADER,
  ZSTD_HEADER,
  TIMEOUT_HEADER,
  TERM_HEADER,
  CALL_HEADER,
]);

export class SubmitSockets {
  readonly #options: LocalServerOptions;
  readonly #connections: Connections;
  readonly #maxOpen: number;
  readonly #calls: LocalServer;
  readonly #open = new Set<SubmitConnection>();
  readonly #openCounts: Record<SocketRoute, number> = { submitTasks: 0, getTask: 0 };
  readonly #webSockets = new WebSocketServer({
    noServer: true,
    perMessageDeflate: false,
    clientTracking: false,
    autoPong: false,
    maxPayload: MIN_HELD_BYTES,
  });
  #reauthorization: Timer | null = null;
  #isClosed = false;

  constructor(options: LocalServerOptions, connections: Connections, maxConnections: number) {
    this.#options = options;
    this.#connections = connections;
    this.#maxOpen = Math.floor(maxConnections * SHARE_OF_CONNECTIONS);
    this.#calls = new LocalServer(options);
  }

  #hasRoom(route: SocketRoute): boolean {
    return !this.#isClosed && this.#openCounts[route] < this.#maxOpen;
  }

  /** Adds the offer of a socket to the response to a call that a socket could have carried. */
  offer(route: SocketRoute, reply: FastifyReply): void {
    const { headers, socket, url = '' } = reply.request.raw;
    const isFromSdk =
      PAYLOADS_HEADER in headers && Object.keys(headers).every((name) => SDK_HEADERS.has(name));
    const fits =
      route === 'getTask'
        ? !url.includes('?')
        : Number(headers['content-length']) <= MAX_SOCKET_BODY_BYTES;
    // A Unix socket has no port.
    if (isFromSdk && fits && this.#hasRoom(route) && socket.remotePort !== undefined)
      reply.header(SOCKETS[route].offerHeader, socket.remotePort);
  }

  /** Opens a socket for a caller that may use the route. Otherwise rejects with a QuorateError. */
  async accept(route: SocketRoute, request: IncomingMessage, head: Buffer): Promise<void> {
    const { authorizer, clock } = this.#options;
    const { socket } = request;
    await this.#authorize(route, request);
    if (!this.#hasRoom(route))
      throw new QuorateError('overloaded', 'this manager opens no further socket: use HTTP');

    this.#connections.markUsed(socket);
    this.#webSockets.handleUpgrade(request, socket, head, (webSocket) => {
      const connection = new SubmitConnection(route, webSocket, request, this.#calls, clock);
      this.#open.add(connection);
      this.#openCounts[route]++;
      webSocket.on('close', () => {
        this.#open.delete(connection);
        this.#openCounts[route]--;
      });
    });
    if (authorizer !== null)
      this.#reauthorization ??= reauthorizePeriodically(clock, this.#open, (connection) =>
        this.#authorize(connection.route, connection.upgrade).catch(() => connection.end()),
      );
  }

  /** Calls in progress still get their responses, but no longer wait for their tasks' results. */
  close(): void {
    this.#isClosed = true;
    this.#reauthorization?.cancel();
    this.#calls.drain();
    for (const connection of this.#open) connection.end();
  }

  async #authorize(route: SocketRoute, { headers, socket }: IncomingMessage): Promise<void> {
    await this.#options.authorizer?.admit(routes[route], headers.authorization, socket);
  }
}

class SubmitConnection {
  readonly route: SocketRoute;
  /** The request that has opened the socket. Its token is checked again for each call. */
  readonly upgrade: IncomingMessage;
  readonly #webSocket: WebSocket;
  readonly #post: ReturnType<LocalServer['connect']>;
  readonly #clock: Clock;
  #idleTimer: Timer;
  #openCallId: number | null = null;
  #isEnding = false;

  constructor(
    route: SocketRoute,
    webSocket: WebSocket,
    upgrade: IncomingMessage,
    calls: LocalServer,
    clock: Clock,
  ) {
    this.route = route;
    this.upgrade = upgrade;
    this.#webSocket = webSocket;
    this.#post = calls.connect((response) => this.#respond(response), upgrade);
    this.#clock = clock;
    this.#idleTimer = clock.after(MAX_IDLE_MS, () => this.end());

    webSocket.on('message', (message: Buffer) => this.#onMessage(message));
    webSocket.on('error', () => webSocket.terminate());
    webSocket.on('close', () => {
      this.#idleTimer.cancel();
      if (this.#openCallId !== null) this.#post({ type: 'cancel', id: this.#openCallId });
    });
  }

  /** Begins no further call, and closes the socket as soon as no call is open. */
  end(): void {
    this.#isEnding = true;
    if (this.#openCallId !== null) return;
    this.#webSocket.close(GOING_AWAY);
    // A frozen client would never confirm the close, and must not delay the manager's stop.
    this.upgrade.socket.destroySoon();
  }

  #onMessage(message: Buffer): void {
    const call = parseCall(message, this.route, this.upgrade);
    // The responses to a caller that does not read them would pile up in memory.
    const isAhead = this.#openCallId !== null || this.#webSocket.bufferedAmount > MIN_HELD_BYTES;
    if (call === null || isAhead || this.#isEnding) {
      this.end();
      return;
    }

    this.#idleTimer.cancel();
    this.#openCallId = call.id;
    this.#post(call);
  }

  #respond(response: LocalResponse): void {
    this.#webSocket.send(JSON.stringify(response));
    this.#openCallId = null;
    if (this.#isEnding) this.end();
    else this.#idleTimer = this.#clock.after(MAX_IDLE_MS, () => this.end());
  }
}

/** Returns null for a malformed message. If the client repeats it over HTTP, it gets the reason. */
function parseCall(
  message: Buffer,
  socketRoute: SocketRoute,
  { headers }: IncomingMessage,
): LocalCall | null {
  try {
    const { id, route, params, query, body, stamp, timeoutMs } = JSON.parse(
      String(message),
    ) as LocalCall;
    const hasRightBody = route === 'getTask' ? body === null : typeof body === 'string';
    if (route !== socketRoute || !hasRightBody || !Number.isSafeInteger(id)) return null;
    return {
      type: 'call',
      id,
      route,
      params: { ...params },
      query: { ...query },
      body,
      authorization: headers.authorization,
      stamp: stamp === undefined ? undefined : parseStamp(toStampHeaders(stamp)),
      timeoutMs: Number(timeoutMs),
    };
  } catch {
    return null;
  }
}
