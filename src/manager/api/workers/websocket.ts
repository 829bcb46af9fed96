import { type IncomingMessage, type Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { WebSocketServer } from 'ws';
import { type Problem, QuorateError, errorToProblem, problem } from '../../../protocol/errors.js';
import { WORKER_CONNECT_PATH } from '../../../protocol/worker-messages.js';
import { getOldSpaceBytes } from '../../shared/heap-size.js';
import type { WorkQueue } from '../../shared/work-queue.js';
import { MIN_COUNTED_BYTES, ParseBudget, scanJson } from '../http/parse-budget.js';
import { MAX_TEXT_DEPTH, tooDeep } from '../../shared/json-size.js';
import { MIN_SCANNED_LENGTH } from '../http/bodies.js';
import { writeProblem } from '../http/errors.js';
import type { AccessRule, Authorizer } from '../access/authorizer.js';
import type { Caller } from '../access/roles.js';
import type { HostCheck } from '../http/host-check.js';
import { ANONYMOUS_PEER, CONNECT_RULE, type WorkerGateway, type RemotePeer } from './gateway.js';

/** Enough for any result of 1 MiB. */
const MIN_BUDGET_BYTES = 40 << 20;
const CALL_PREFIX = /^\{\s*"id":\s*(\d+),/;
/** Heartbeats and hellos never wait, so that a busy manager is not taken for a dead one. */
const KEEPALIVE_PREFIX = /^\{\s*"(heartbeat|hello)"/;
const MAX_KEEPALIVE_BYTES = 2048;
/** A connection is not read while this many of its messages wait. */
const MAX_QUEUED_MESSAGES = 16;

export interface UpgradeOptions {
  readonly hostCheck: HostCheck;
  readonly authorizer: Authorizer | null;
  readonly work: WorkQueue;
  readonly maxMessageBytes: number;
}

/** Accepts workers' WebSockets. Ignores other upgrades, as of curl --http2 (RFC 9110, 7.8). */
export function acceptWorkerConnections(
  server: Server,
  gateway: WorkerGateway,
  { hostCheck, authorizer, work, maxMessageBytes }: UpgradeOptions,
): void {
  // Separate from the budget of HTTP requests, so that submits cannot block reports.
  const budget = new ParseBudget(Math.max(MIN_BUDGET_BYTES, getOldSpaceBytes() / 8));
  const sockets = new WebSocketServer({
    noServer: true,
    perMessageDeflate: false,
    clientTracking: false,
    maxPayload: maxMessageBytes,
  });
  server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on('error', () => socket.destroy());
    if (!isFree(request, request.socket)) {
      socket.destroy();
      return;
    }
    if (request.headers.upgrade?.toLowerCase() !== 'websocket') {
      serveWithoutUpgrade(server, request, socket);
      return;
    }
    const validationError = hostCheck.check(request.headers.host, request.headers.origin);
    if (validationError !== null)
      reject(request, socket, problem('invalidRequest', validationError));
    else if (request.url?.split('?', 1)[0] !== WORKER_CONNECT_PATH)
      reject(
        request,
        socket,
        problem(
          'routeNotFound',
          `there is no WebSocket at ${request.url?.slice(0, 200)}; workers connect to ${WORKER_CONNECT_PATH}`,
        ),
      );
    else if (authorizer === null) open(request, socket, head, ANONYMOUS_PEER);
    else {
      const admit = (rule: AccessRule): Caller | Promise<Caller> =>
        authorizer.admit(rule, request.headers.authorization, request.socket);
      Promise.resolve(CONNECT_RULE)
        .then(admit)
        .then(
          (caller) => open(request, socket, head, { caller, admit }),
          (error: unknown) => {
            const { code, message } =
              error instanceof QuorateError ? error : new QuorateError('internal', String(error));
            reject(request, socket, problem(code, message));
          },
        );
    }
  });
  const open = (request: IncomingMessage, socket: Duplex, head: Buffer, peer: RemotePeer): void => {
    if (socket.destroyed) return;
    sockets.handleUpgrade(request, socket, head, (accepted) => {
      let corked = false;
      const flush = (): void => {
        if (!corked) return;
        corked = false;
        socket.uncork();
      };
      const connection = gateway.accept(
        {
          send: (text, written) => {
            // PERF: a response and the resulting assignments share one system call.
            if (!corked) {
              corked = true;
              socket.cork();
              process.nextTick(flush);
            }
            accepted.send(text, () => written?.());
          },
          flush,
          close: () => accepted.terminate(),
        },
        peer,
      );
      let queued = 0;
      const enqueue = (data: Buffer, onHandled?: () => void): void => {
        if (++queued === MAX_QUEUED_MESSAGES) accepted.pause();
        work.add('worker', () => {
          if (queued-- === MAX_QUEUED_MESSAGES) accepted.resume();
          connection.onMessage(data.toString(), onHandled);
        });
      };
      accepted.on('message', (data: Buffer, isBinary) => {
        if (isBinary) return accepted.close(1003, 'texts only');
        const text = data.length <= MAX_KEEPALIVE_BYTES ? data.toString() : '';
        if (KEEPALIVE_PREFIX.test(text)) {
          work.serveConsensus();
          return connection.onMessage(text);
        }
        if (data.length < MIN_COUNTED_BYTES) return enqueue(data);
        const scan = data.length >= MIN_SCANNED_LENGTH ? scanJson(data) : null;
        const reserved =
          scan !== null && scan.depth > MAX_TEXT_DEPTH
            ? tooDeep()
            : budget.reserve(data, scan?.heapBytes);
        if (typeof reserved === 'number') return enqueue(data, () => budget.release(reserved));
        // A long message without an id is a part of some output, whose request then times out.
        const id = CALL_PREFIX.exec(data.toString('latin1', 0, 32))?.[1];
        if (id !== undefined)
          accepted.send(JSON.stringify({ id: Number(id), problem: errorToProblem(reserved) }));
      });
      accepted.on('error', () => accepted.terminate());
      accepted.on('close', () => work.add('worker', connection.closed));
    });
  };
}

/** Whether no response is in progress: with pipelining, Node.js throws if two share a socket. */
function isFree(request: IncomingMessage, socket: Socket): boolean {
  const probe = new ServerResponse(request);
  try {
    probe.assignSocket(socket);
    probe.detachSocket(socket);
    return true;
  } catch {
    return false;
  }
}

function responseOn(request: IncomingMessage, socket: Duplex): ServerResponse {
  const response = new ServerResponse(request);
  response.shouldKeepAlive = false;
  response.assignSocket(socket as Parameters<ServerResponse['assignSocket']>[0]);
  // Node.js no longer manages this connection. Unread bytes would keep it open forever, and a long
  // response would wait forever after its first piece.
  socket.resume().on('drain', () => response.emit('drain'));
  response.on('finish', () => request.socket.destroySoon());
  return response;
}

function serveWithoutUpgrade(server: Server, request: IncomingMessage, socket: Duplex): void {
  if (request.method === 'GET' || request.method === 'HEAD')
    server.emit('request', request, responseOn(request, socket));
  // Node.js has stopped reading at the headers, so the body is out of reach.
  else {
    const protocol = request.headers.upgrade?.slice(0, 100);
    reject(
      request,
      socket,
      problem(
        'invalidRequest',
        `header upgrade: ${protocol} is not supported; send the request without it`,
      ),
    );
  }
}

function reject(request: IncomingMessage, socket: Duplex, response: Problem): void {
  writeProblem(responseOn(request, socket), response);
}
