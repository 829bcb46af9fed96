import type { Clock, Timer } from '../../../clock.js';
import type { ManagerRequest, Socket } from '../../../protocol/worker-messages.js';
import {
  type LogResponse,
  LogResponseSchema,
  type LogRequest,
} from '../../../protocol/log-schemas.js';
import { compileValidator } from '../http/validate.js';

/**
 * unconnected: no line to the node is open here. silent: its worker does not answer in time,
 * perhaps because a handler holds its main loop.
 */
export type Unanswered = 'unconnected' | 'silent';

interface Asked {
  readonly wire: Socket;
  readonly timer: Timer;
  readonly settle: (answer: LogResponse | Unanswered) => void;
}

/** How much longer than its `waitMs` an answer may take. */
const LATE_MS = 2000;
const validAnswer = compileValidator(LogResponseSchema, 'body');

/**
 * Questions to workers, sent over their lines. Every manager has a line to each worker, so this
 * works without a leader.
 */
export class Questions {
  readonly #clock: Clock;
  readonly #wires = new Map<string, Socket>();
  readonly #asked = new Map<number, Asked>();
  #lastId = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Also resolves with `silent` when the signal aborts. Never rejects. */
  log(nodeId: string, log: LogRequest, signal: AbortSignal): Promise<LogResponse | Unanswered> {
    const wire = this.#wires.get(nodeId);
    if (wire === undefined) return Promise.resolve('unconnected');
    return new Promise((resolve) => {
      const ask = ++this.#lastId;
      const settle = (answer: LogResponse | Unanswered): void => {
        this.#asked.delete(ask);
        timer.cancel();
        signal.removeEventListener('abort', left);
        resolve(answer);
      };
      const left = (): void => settle('silent');
      const timer = this.#clock.after(log.waitMs + LATE_MS, left);
      signal.addEventListener('abort', left);
      this.#asked.set(ask, { wire, timer, settle });
      wire.send(JSON.stringify({ requestId: ask, log } satisfies ManagerRequest));
    });
  }

  /** The worker at the other end of this line serves the node. */
  opened(nodeId: string, wire: Socket): void {
    this.#wires.set(nodeId, wire);
  }

  closed(nodeId: string, wire: Socket): void {
    if (this.#wires.get(nodeId) === wire) this.#wires.delete(nodeId);
    for (const asked of [...this.#asked.values()])
      if (asked.wire === wire) asked.settle('unconnected');
  }

  /** Returns why the answer is invalid, or null. */
  told(wire: Socket, id: unknown, log: unknown): string | null {
    const asked = this.#asked.get(id as number);
    // It came too late.
    if (asked === undefined || asked.wire !== wire) return null;
    const flaw = validAnswer(log);
    asked.settle(flaw === null ? (log as LogResponse) : 'silent');
    return flaw === null ? null : `the answer to a question about a log is not valid: ${flaw}`;
  }
}
