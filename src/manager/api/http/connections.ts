import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { type Problem, problem } from '../../../protocol/errors.ts';
import { formatLastResponse, writeProblem } from './errors.ts';

/** The maximum share of unauthenticated connections, so that they cannot lock others out. */
const UNAUTHENTICATED_SHARE = 0.1;

interface WatchOptions {
  readonly maxConnections: number;
  readonly usesTls: boolean;
  /** Tells whether a connection has authenticated. Null without authentication. */
  readonly isAuthenticated: ((socket: Socket) => boolean) | null;
}

/** Tracks sockets, and handles what never becomes a request: garbage, late headers, CONNECT. */
export class Connections {
  /** Connections that were rejected because there were too many. */
  dropped = 0;
  /** Counts a response for the metrics. */
  readonly #count: (status: number) => void;
  readonly #all = new Set<Socket>();
  /** Connections without a request yet. Node.js counts them as busy, not as idle. */
  readonly #unused = new Set<Socket>();
  /** Connections without an admitted request at their last check, oldest first. */
  readonly #unauthenticated = new Set<Socket>();
  /** The response to the last request of each connection. */
  readonly #lastResponses = new WeakMap<Socket, ServerResponse>();
  /** The responses to pipelined requests that still wait for an earlier response to be sent. */
  readonly #queuedResponses = new WeakMap<Socket, Set<ServerResponse>>();
  /** Connections that have sent invalid bytes. */
  readonly #ending = new WeakSet<Socket>();

  constructor(count: (status: number) => void) {
    this.#count = count;
  }

  watch(server: Server, { maxConnections, usesTls, isAuthenticated }: WatchOptions): void {
    server.maxConnections = maxConnections;
    const maxUnauthenticated = Math.ceil(maxConnections * UNAUTHENTICATED_SHARE);

    server.on(usesTls ? 'secureConnection' : 'connection', (socket: Socket) => {
      this.#all.add(socket);
      this.#unused.add(socket);
      socket.on('close', () => {
        this.#all.delete(socket);
        this.#unused.delete(socket);
        this.#unauthenticated.delete(socket);
        this.#closeQueuedResponses(socket);
      });
      if (isAuthenticated === null) return;
      this.#unauthenticated.add(socket);
      if (this.#unauthenticated.size > maxUnauthenticated)
        this.#dropOldestUnauthenticated(isAuthenticated);
    });

    server.on('drop', () => {
      this.dropped += 1;
    });

    server.on('checkExpectation', (_request, response: ServerResponse) => {
      this.#count(400);
      response.setHeader('connection', 'close');
      writeProblem(
        response,
        problem('invalidRequest', 'header expect: only 100-continue is supported'),
      );
    });

    server.on('connect', (request, socket) => {
      socket.on('error', () => socket.destroy());
      // Node.js does not read this socket any more, and a socket with unread bytes never closes.
      socket.resume().on('finish', () => socket.destroy());
      this.#reject(
        socket as Socket,
        problem('methodNotAllowed', `${request.method} is not allowed: this is not a proxy`),
      );
    });
  }

  /** Closes the oldest unauthenticated connection. A real client authenticates straight away. */
  #dropOldestUnauthenticated(isAuthenticated: (socket: Socket) => boolean): void {
    for (const socket of this.#unauthenticated) {
      this.#unauthenticated.delete(socket);
      if (isAuthenticated(socket)) continue;
      this.dropped += 1;
      socket.destroy();
      return;
    }
  }

  onRequest(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    if (this.#unused.size > 0) this.#unused.delete(socket);
    if (socket.writableNeedDrain) this.#keepReading(socket);
    this.#lastResponses.set(socket, response);
    if (response.socket === null) this.#addQueuedResponse(socket, response);
  }

  /** For an upgraded connection whose calls may finish when the server closes. */
  markUsed(socket: Socket): void {
    this.#unused.delete(socket);
  }

  #addQueuedResponse(socket: Socket, response: ServerResponse): void {
    const queued = this.#queuedResponses.get(socket) ?? new Set<ServerResponse>();
    this.#queuedResponses.set(socket, queued.add(response));
    response.once('socket', () => queued.delete(response));
  }

  /**
   * When a caller hangs up, Node.js closes only the response whose turn it is. But every request
   * releases its share of the budgets on the event `close`, so the others need that event too.
   */
  #closeQueuedResponses(socket: Socket): void {
    for (const response of this.#queuedResponses.get(socket) ?? []) {
      response.destroy();
      response.emit('close');
    }
  }

  /**
   * Works around a bug in Node.js. If a request arrives before Node.js has noticed that the
   * previous response was sent, Node.js treats the request as pipelined, and pauses its parser
   * until `drain`. TLS still delivers the records that it has already read, so a valid body fails
   * to parse.
   *
   * Emitting `drain` resumes the parser. Later requests are held back as usual, because the
   * response to this request does not have the socket yet.
   */
  #keepReading(socket: Socket): void {
    const last = this.#lastResponses.get(socket);
    if (last?.socket === socket && last.writableEnded) socket.emit('drain');
  }

  get open(): number {
    return this.#all.size;
  }

  /** Also closes upgraded connections, which Node.js does not track any more. */
  destroyAll(): void {
    for (const socket of this.#all) socket.destroy();
  }

  destroyUnused(): void {
    for (const socket of this.#unused) socket.destroy();
  }

  /** Handles requests that are not HTTP, are too slow, or have too large headers. */
  onInvalidRequest(error: NodeJS.ErrnoException, socket: Socket): void {
    const hasTlsFailed =
      error.code?.startsWith('ERR_SSL') === true || error.code === 'ERR_TLS_HANDSHAKE_TIMEOUT';
    const cannotRespond = error.code === 'ECONNRESET' || hasTlsFailed;
    if (cannotRespond) socket.destroy();
    else if (error.code === 'HPE_HEADER_OVERFLOW')
      this.#reject(socket, problem('invalidRequest', 'the headers are larger than 16 KiB'));
    else if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT')
      this.#reject(socket, problem('invalidRequest', 'the request took too long'));
    else this.#reject(socket, problem('invalidRequest', 'this is not a valid HTTP/1.1 request'));
  }

  /** Responds without fastify and closes the connection. Must not cut into an earlier response. */
  #reject(socket: Socket, response: Problem): void {
    if (this.#ending.has(socket)) {
      // The client keeps sending after its last response.
      if (!socket.writable) socket.destroy();
      return;
    }
    this.#ending.add(socket);
    this.#count(response.status);

    const last = this.#lastResponses.get(socket);
    const isResponding = last !== undefined && !last.writableFinished;
    // The invalid bytes came after a valid request, which still gets its response.
    if (isResponding && last.req.complete) {
      last.once('finish', () => socket.end());
      return;
    }

    const wouldCutIn = isResponding && last.headersSent;
    const isClosed = socket.destroyed || !socket.writable;
    if (wouldCutIn || isClosed) socket.destroy();
    else socket.end(formatLastResponse(response));
  }
}
