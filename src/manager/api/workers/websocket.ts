import { type IncomingMessage, type Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type WebSocket, WebSocketServer } from 'ws';
import { type Problem, problem, QuorateError } from '../../../protocol/errors.ts';
import { SOCKET_ROUTES, SOCKETS } from '../../../protocol/submit-socket.ts';
import {
  type Socket as MessageSocket,
  WORKER_CONNECT_PATH,
} from '../../../protocol/worker-messages.ts';
import type { WorkQueue } from '../../overload/work-queue.ts';
import type { UserCheck } from '../../shared/local-users.ts';
import type { Caller } from '../../shared/roles.ts';
import type { AccessRule, Admission } from '../access/authorizer.ts';
import { writeProblem } from '../http/errors.ts';
import type { HostCheck } from '../http/host-check.ts';
import type { SubmitSockets } from '../http/submit-sockets.ts';
import { ANONYMOUS_PEER, CONNECT_RULE, type RemotePeer, type WorkerGateway } from './gateway.ts';
import { createInbox, createMessageBudget } from './inbox.ts';

/** A close code of WebSockets (RFC 6455, section 7.4.1). */
const UNSUPPORTED_DATA = 1003;

export interface UpgradeOptions {
  readonly hostCheck: Pick<HostCheck, 'check'>;
  readonly authorizer: Admission | null;
  /** Missing or null if the users of this machine are not told apart. */
  readonly localUsers?: UserCheck | null;
  readonly work: WorkQueue;
  readonly maxMessageBytes: number;
  /** Takes the WebSockets of clients. Missing or null if this port has none. */
  readonly submitSockets?: SubmitSockets | null;
}

/** Accepts workers' WebSockets. Ignores other upgrades, such as curl --http2 (RFC 9110, 7.8). */
export function acceptWorkerConnections(
  server: Server,
  gateway: WorkerGateway,
  options: UpgradeOptions,
): void {
  const { hostCheck, authorizer, localUsers, work, maxMessageBytes, submitSockets } = options;
  const budget = createMessageBudget();
  const sockets = new WebSocketServer({
    noServer: true,
    perMessageDeflate: false,
    clientTracking: false,
    maxPayload: maxMessageBytes,
  });

  server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on('error', () => socket.destroy());
    if (!isSocketIdle(request, request.socket)) {
      socket.destroy();
      return;
    }
    if (request.headers.upgrade?.toLowerCase() !== 'websocket') {
      serveWithoutUpgrade(server, request, socket);
      return;
    }

    const route = SOCKET_ROUTES.find((name) => SOCKETS[name].path === request.url);
    const isSubmitSocket = submitSockets != null && route !== undefined;
    const refusal = checkHost(request, hostCheck) ?? (isSubmitSocket ? null : checkPath(request));
    if (refusal !== null) {
      reject(request, socket, refusal);
      return;
    }

    const upgrade = async (): Promise<void> => {
      await localUsers?.admit(request.socket, request.headers);
      if (isSubmitSocket) await submitSockets.accept(route, request, head);
      else open(request, socket, head, await admitWorker(request));
    };
    upgrade().catch((error: unknown) => reject(request, socket, toRefusal(error)));
  });

  const admitWorker = async ({ headers, socket }: IncomingMessage): Promise<RemotePeer> => {
    if (authorizer === null) return ANONYMOUS_PEER;
    const admit = (rule: AccessRule): Caller | Promise<Caller> =>
      authorizer.admit(rule, headers.authorization, socket);
    return { caller: await admit(CONNECT_RULE), admit };
  };

  const open = (request: IncomingMessage, socket: Duplex, head: Buffer, peer: RemotePeer): void => {
    if (socket.destroyed) return;
    sockets.handleUpgrade(request, socket, head, (accepted) => {
      const connection = gateway.accept(toMessageSocket(accepted, socket), peer);
      const receive = createInbox(connection, accepted, work, budget);
      accepted.on('message', (data: Buffer, isBinary) => {
        if (!isBinary) receive(data);
        else if (!connection.onFrame(data)) accepted.close(UNSUPPORTED_DATA, 'texts only');
      });
      accepted.on('error', () => accepted.terminate());
      // The close waits in the work queue, behind the messages that came before it.
      accepted.on('close', () => work.add('worker', connection.closed));
    });
  };
}

function checkHost(
  { headers }: IncomingMessage,
  hostCheck: UpgradeOptions['hostCheck'],
): Problem | null {
  const validationError = hostCheck.check(headers.host, headers.origin);
  return validationError === null ? null : problem('invalidRequest', validationError);
}

function checkPath({ url }: IncomingMessage): Problem | null {
  if (url?.split('?', 1)[0] === WORKER_CONNECT_PATH) return null;
  return problem(
    'routeNotFound',
    `there is no WebSocket at ${url?.slice(0, 200)}; workers connect to ${WORKER_CONNECT_PATH}`,
  );
}

const toRefusal = (error: unknown): Problem =>
  error instanceof QuorateError
    ? problem(error.code, error.message)
    : problem('internal', String(error));

/**
 * PERF: messages are buffered until the next tick, so that a response and the resulting assignments
 * share one system call.
 */
function toMessageSocket(webSocket: WebSocket, socket: Duplex): MessageSocket {
  let isCorked = false;
  const flush = (): void => {
    if (!isCorked) return;
    isCorked = false;
    socket.uncork();
  };

  return {
    send: (text, onWritten) => {
      if (!isCorked) {
        isCorked = true;
        socket.cork();
        process.nextTick(flush);
      }
      webSocket.send(text, () => onWritten?.());
    },
    flush,
    close: () => webSocket.terminate(),
  };
}

/** Whether no response is in progress: with pipelining, Node.js throws if two share a socket. */
function isSocketIdle(request: IncomingMessage, socket: Socket): boolean {
  const probe = new ServerResponse(request);
  try {
    probe.assignSocket(socket);
    probe.detachSocket(socket);
    return true;
  } catch {
    return false;
  }
}

function createResponse(request: IncomingMessage, socket: Duplex): ServerResponse {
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
    server.emit('request', request, createResponse(request, socket));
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
  writeProblem(createResponse(request, socket), response);
}
