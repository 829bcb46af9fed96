import { type IncomingMessage, type Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { WebSocketServer } from 'ws';
import { type Problem, problem, QuorateError } from '../../../protocol/errors.js';
import { WORKER_CONNECT_PATH } from '../../../protocol/worker-messages.js';
import { PROBLEM_TYPE } from '../http/errors.js';
import type { Gate } from '../access/authorizer.js';
import type { Caller } from '../access/roles.js';
import type { HttpGuard } from '../http/host-check.js';
import { ANYWAY, type LineServer, type Visitor } from './gateway.js';

export interface LineDoor {
  readonly guard: HttpGuard;
  readonly gate: Gate | null;
  readonly textBytesMax: number;
}

/**
 * Takes the workers' lines at WORKER_CONNECT_PATH of the API's port. A request that asks for another protocol
 * (curl offers HTTP/2 with --http2) is answered as if it had not asked, as RFC 9110, section 7.8
 * allows.
 */
export function acceptLines(
  server: Server,
  lines: LineServer,
  { guard, gate, textBytesMax }: LineDoor,
): void {
  const sockets = new WebSocketServer({
    noServer: true,
    perMessageDeflate: false,
    clientTracking: false,
    maxPayload: textBytesMax,
  });
  server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on('error', () => socket.destroy());
    if (!isFree(request, request.socket)) {
      socket.destroy();
      return;
    }
    if (request.headers.upgrade?.toLowerCase() !== 'websocket') {
      answerPlainly(server, request, socket);
      return;
    }
    const wrong = guard.check(request.headers.host, request.headers.origin);
    if (wrong !== null) refuse(request, socket, problem('invalidRequest', wrong));
    else if (request.url?.split('?', 1)[0] !== WORKER_CONNECT_PATH)
      refuse(
        request,
        socket,
        problem(
          'routeNotFound',
          `there is no WebSocket at ${request.url?.slice(0, 200)}; workers connect to ${WORKER_CONNECT_PATH}`,
        ),
      );
    else if (gate === null) open(request, socket, head, ANYWAY);
    else {
      const admit = (): Caller | Promise<Caller> =>
        gate.admit('worker', request.headers.authorization, request.socket);
      Promise.resolve()
        .then(admit)
        .then(
          (caller) => open(request, socket, head, { caller, admit }),
          (error: unknown) => {
            const { code, message } =
              error instanceof QuorateError ? error : new QuorateError('internal', String(error));
            refuse(request, socket, problem(code, message));
          },
        );
    }
  });
  const open = (request: IncomingMessage, socket: Duplex, head: Buffer, visitor: Visitor): void => {
    if (socket.destroyed) return;
    sockets.handleUpgrade(request, socket, head, (accepted) => {
      let corked = false;
      const flush = (): void => {
        if (!corked) return;
        corked = false;
        socket.uncork();
      };
      const line = lines.accept(
        {
          send: (text, written) => {
            // PERF: an answer and the assignments that follow from it leave in one system call,
            // before the next requests are read.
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
        visitor,
      );
      accepted.on('message', (data: Buffer, isBinary) => {
        if (isBinary) accepted.close(1003, 'texts only');
        else line.heard(data.toString('utf8'));
      });
      accepted.on('error', () => accepted.terminate());
      accepted.on('close', () => line.closed());
    });
  };
}

/**
 * Whether nothing is being answered on this connection: a client may send the next request before
 * that, and Node.js throws if two answers want one socket.
 */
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
  // Node.js no longer manages this connection. Unread bytes would keep it open for ever, and a long
  // answer would wait for ever after its first piece.
  socket.resume().on('drain', () => response.emit('drain'));
  response.on('finish', () => request.socket.destroySoon());
  return response;
}

function answerPlainly(server: Server, request: IncomingMessage, socket: Duplex): void {
  if (request.method === 'GET' || request.method === 'HEAD')
    server.emit('request', request, responseOn(request, socket));
  // Node.js has stopped reading at the headers, so the body is out of reach.
  else {
    const asked = request.headers.upgrade?.slice(0, 100);
    refuse(
      request,
      socket,
      problem(
        'invalidRequest',
        `header upgrade: ${asked} is not spoken here; send the request without it`,
      ),
    );
  }
}

function refuse(request: IncomingMessage, socket: Duplex, answer: Problem): void {
  const body = JSON.stringify(answer);
  responseOn(request, socket)
    .writeHead(answer.status, {
      'content-type': PROBLEM_TYPE,
      'content-length': Buffer.byteLength(body),
    })
    .end(body);
}
