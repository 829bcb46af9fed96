import { formatFieldProblem } from '../../../protocol/errors.ts';
import { EXEC_WAIT_MS, MAX_EXECS_PER_NODE } from '../../../protocol/exec.ts';
import { MAX_FRAME_BYTES, MAX_PAGE_BYTES, PAGE_BYTES } from '../../../protocol/log-frames.ts';
import {
  type ExecRequest,
  type ExecResponse,
  ExecResponseSchema,
} from '../../../protocol/schemas/exec.ts';
import {
  type LogRequest,
  type LogResponse,
  LogResponseSchema,
} from '../../../protocol/schemas/logs.ts';
import type { ManagerRequest, Socket } from '../../../protocol/worker-messages.ts';
import type { Clock } from '../../../shared/clock.ts';
import { decodeFrame } from '../../../shared/log-frames.ts';
import { compilePruner, compileValidator } from '../http/validate.ts';

/**
 * `unconnected`: the worker has no connection to this manager. `silent`: the worker did not respond
 * in time, perhaps because a handler is blocking it.
 */
export type NoResponse = 'unconnected' | 'silent';

interface PendingRequest {
  readonly socket: Socket;
  readonly kind: keyof typeof RESPONSES;
  readonly settle: (response: unknown) => void;
}

/** How much longer than its `waitMs` a response may take. */
const RESPONSE_GRACE_MS = 2000;
/** A large page, and whatever waits behind it, must get through on any link that suits a usual page. */
const LARGE_PAGE_GRACE_MS = RESPONSE_GRACE_MS * (1 + MAX_PAGE_BYTES / PAGE_BYTES);
/** Each command can wait for its input, its output, a keepalive and a resize. */
const MAX_EXEC_REQUESTS = 4 * MAX_EXECS_PER_NODE;
const RESPONSES = {
  log: { prune: compilePruner(LogResponseSchema), validate: compileValidator(LogResponseSchema) },
  exec: { prune: null, validate: compileValidator(ExecResponseSchema) },
};

/** Without TLS a worker can name any node, so its claim counts only if its token owns that node. */
const toKey = (nodeId: string, token = ''): string => `${token}/${nodeId}`;

/**
 * Requests to workers. Any manager with a connection to the worker can ask it, without a leader.
 */
export class WorkerRequests {
  readonly #clock: Clock;
  readonly #sockets = new Map<string, Socket>();
  readonly #pending = new Map<number, PendingRequest>();
  /**
   * The id of the request that may get a large page. A connection has at most one, because the
   * worker's heartbeats wait behind its pages. The entry outlives a request that was given up.
   */
  readonly #largePages = new Map<Socket, number>();
  #lastId = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Asks for an attempt's output. Also resolves with `silent` on an abort. Never rejects. */
  log(
    nodeId: string,
    log: LogRequest,
    signal: AbortSignal,
    ownerToken?: string,
  ): Promise<LogResponse | NoResponse> {
    const socket = this.#findSocket(nodeId, ownerToken);
    if (socket === undefined) return Promise.resolve('unconnected');

    const { maxBytes, ...usual } = log;
    const requestId = ++this.#lastId;
    const isLarge = maxBytes !== undefined && !this.#largePages.has(socket);
    if (isLarge) this.#largePages.set(socket, requestId);

    const graceMs = this.#largePages.has(socket) ? LARGE_PAGE_GRACE_MS : RESPONSE_GRACE_MS;
    const request = { requestId, log: isLarge ? log : usual };
    return this.#send(socket, request, log.waitMs + graceMs, signal);
  }

  /** Also resolves with `silent` if too many requests wait for that worker. Never rejects. */
  exec(nodeId: string, exec: ExecRequest, ownerToken?: string): Promise<ExecResponse | NoResponse> {
    const socket = this.#findSocket(nodeId, ownerToken);
    if (socket === undefined) return Promise.resolve('unconnected');

    const waiting = [...this.#pending.values()].filter(
      (pending) => pending.socket === socket && pending.kind === 'exec',
    );
    if (waiting.length >= MAX_EXEC_REQUESTS) return Promise.resolve('silent');
    return this.#send(
      socket,
      { requestId: ++this.#lastId, exec },
      EXEC_WAIT_MS + RESPONSE_GRACE_MS,
    );
  }

  /**
   * `ownerToken` is the id of the join token that owns the node. A worker that needs no join token,
   * such as an admin's, is stored without one.
   */
  #findSocket(nodeId: string, ownerToken?: string): Socket | undefined {
    return this.#sockets.get(toKey(nodeId, ownerToken)) ?? this.#sockets.get(toKey(nodeId));
  }

  #send<Response>(
    socket: Socket,
    request: ManagerRequest,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<Response | NoResponse> {
    const { requestId } = request;
    const kind = 'log' in request ? 'log' : 'exec';
    return new Promise((resolve) => {
      const settle = (response: unknown): void => {
        this.#pending.delete(requestId);
        timer.cancel();
        signal?.removeEventListener('abort', giveUp);
        resolve(response as Response | NoResponse);
      };
      const giveUp = (): void => settle('silent');
      const timer = this.#clock.after(timeoutMs, giveUp);
      signal?.addEventListener('abort', giveUp);

      this.#pending.set(requestId, { socket, kind, settle });
      socket.send(JSON.stringify(request));
    });
  }

  /** The worker at the other end of this connection serves the node. */
  opened(nodeId: string, socket: Socket, token?: string): void {
    this.#sockets.set(toKey(nodeId, token), socket);
  }

  closed(nodeId: string, socket: Socket, token?: string): void {
    const key = toKey(nodeId, token);
    if (this.#sockets.get(key) === socket) this.#sockets.delete(key);
    this.#largePages.delete(socket);
    for (const pending of [...this.#pending.values()]) {
      if (pending.socket === socket) pending.settle('unconnected');
    }
  }

  /** Takes a binary message, which must be the large page that was asked for. Returns false if not. */
  onFrame(socket: Socket, frame: Buffer): boolean {
    const requestId = this.#largePages.get(socket);
    if (requestId === undefined || frame.length > MAX_FRAME_BYTES) return false;

    const decoded = decodeFrame(frame);
    const { responseTo, log }: { responseTo?: unknown; log?: unknown } = decoded?.head ?? {};
    if (decoded === null || responseTo !== requestId || log === null) return false;
    return this.onResponse(socket, requestId, log, decoded.bytes) === null;
  }

  /** Returns why the response is invalid, or null. */
  onResponse(socket: Socket, id: unknown, response: unknown, outputBytes?: Buffer): string | null {
    if (this.#largePages.get(socket) === id) this.#largePages.delete(socket);

    const pending = this.#pending.get(id as number);
    // The response came too late, or over another connection than the request.
    if (pending === undefined || pending.socket !== socket) return null;

    const { prune, validate } = RESPONSES[pending.kind];
    prune?.(response);
    const validationError = validate(response);
    if (validationError !== null) {
      pending.settle('silent');
      return `invalid ${pending.kind} response: ${formatFieldProblem(validationError)}`;
    }

    pending.settle(outputBytes === undefined ? response : { ...(response as object), outputBytes });
    return null;
  }
}
