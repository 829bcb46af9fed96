import type { Clock, Timer } from '../../../shared/clock.js';
import type { ManagerRequest, Socket } from '../../../protocol/worker-messages.js';
import {
  type LogResponse,
  LogResponseSchema,
  type LogRequest,
} from '../../../protocol/schemas/logs.js';
import { compilePruner, compileValidator } from '../http/validate.js';
import { formatFieldProblem } from '../../../protocol/errors.js';

/** `unconnected`: no connection here. `silent`: timed out, perhaps blocked by a handler. */
export type NoResponse = 'unconnected' | 'silent';

interface PendingRequest {
  readonly socket: Socket;
  readonly timer: Timer;
  readonly settle: (response: LogResponse | NoResponse) => void;
}

/** How much longer than its `waitMs` a response may take. */
const RESPONSE_GRACE_MS = 2000;
const pruneResponse = compilePruner(LogResponseSchema);
const validateResponse = compileValidator(LogResponseSchema);

/** Without TLS a worker can name any node, so its claim counts only if its token owns that node. */
const toKey = (nodeId: string, token = ''): string => `${token}/${nodeId}`;

/** Requests to workers. Every manager is connected to each worker, so no leader is needed. */
export class WorkerRequests {
  readonly #clock: Clock;
  readonly #sockets = new Map<string, Socket>();
  readonly #pending = new Map<number, PendingRequest>();
  #lastId = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Also resolves with `silent` when the signal aborts. Never rejects. */
  log(
    nodeId: string,
    log: LogRequest,
    signal: AbortSignal,
    ownerToken?: string,
  ): Promise<LogResponse | NoResponse> {
    const socket = this.#sockets.get(toKey(nodeId, ownerToken)) ?? this.#sockets.get(toKey(nodeId));
    if (socket === undefined) return Promise.resolve('unconnected');
    return new Promise((resolve) => {
      const requestId = ++this.#lastId;
      const settle = (response: LogResponse | NoResponse): void => {
        this.#pending.delete(requestId);
        timer.cancel();
        signal.removeEventListener('abort', giveUp);
        resolve(response);
      };
      const giveUp = (): void => settle('silent');
      const timer = this.#clock.after(log.waitMs + RESPONSE_GRACE_MS, giveUp);
      signal.addEventListener('abort', giveUp);
      this.#pending.set(requestId, { socket, timer, settle });
      socket.send(JSON.stringify({ requestId, log } satisfies ManagerRequest));
    });
  }

  /** The worker at the other end of this connection serves the node. */
  opened(nodeId: string, socket: Socket, token?: string): void {
    this.#sockets.set(toKey(nodeId, token), socket);
  }

  closed(nodeId: string, socket: Socket, token?: string): void {
    const key = toKey(nodeId, token);
    if (this.#sockets.get(key) === socket) this.#sockets.delete(key);
    for (const pending of [...this.#pending.values()])
      if (pending.socket === socket) pending.settle('unconnected');
  }

  /** Returns why the response is invalid, or null. */
  onResponse(socket: Socket, id: unknown, log: unknown): string | null {
    const pending = this.#pending.get(id as number);
    // It came too late.
    if (pending === undefined || pending.socket !== socket) return null;
    pruneResponse?.(log);
    const validationError = validateResponse(log);
    pending.settle(validationError === null ? (log as LogResponse) : 'silent');
    return validationError === null
      ? null
      : `invalid log response: ${formatFieldProblem(validationError)}`;
  }
}
