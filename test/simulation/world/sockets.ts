/** The persistent connections ("lines") between workers and managers, on the simulated network. */

import type { ApiHandlers } from '../../../src/manager/api/api.ts';
import type { AcceptedConnection } from '../../../src/manager/api/workers/gateway.ts';
import type { Caller } from '../../../src/manager/shared/roles.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import type { RequestInput } from '../../../src/protocol/http.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';
import type { Dial, Socket, SocketEvents } from '../../../src/protocol/worker-messages.ts';
import type { Clock } from '../../../src/shared/clock.ts';
import type { Random } from '../../../src/shared/random.ts';
import { ConnectionClient } from '../../../src/worker/connection/client.ts';
import { ManagerConnections } from '../../../src/worker/connection/manager-connections.ts';
import type { ConnectionPort } from '../../../src/worker/connection/port.ts';
import { SimFailure } from '../../support/simulated/failure.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import { requestViolation, responseViolation } from '../../support/simulated/validation.ts';
import type { CallHooks, Server, ServerTable } from './calls.ts';
import { type Network, OrderedStream } from './network.ts';

/**
 * A worker's lines, with both halves in one simulated process. Each message between the halves
 * takes a turn, as between two threads.
 */
export function simLines(
  managers: readonly string[],
  dial: Dial,
  clock: Clock,
  random: Random,
): ConnectionPort {
  const client = new ConnectionClient({
    managers,
    clock,
    post: (order) => clock.soon(() => lines.handle(order)),
  });
  const lines = new ManagerConnections({
    dial,
    clock,
    random,
    blockedMs: () => 0,
    emit: (message) => clock.soon(() => client.onMessage(message)),
  });
  return client;
}

/**
 * Persistent connections from one machine to the managers, over the faulty network. `getCaller`
 * returns the token with which the next connection is opened.
 */
export const simDial =
  (
    network: Network,
    process: Process,
    endpoint: string,
    servers: ServerTable,
    getCaller = (): Caller | null => null,
  ): Dial =>
  (address, events) =>
    new SimSocket(network, process, endpoint, servers.get(address) ?? null, events, getCaller());

/** RFC 6298, section 2.1. */
const FIRST_SYN_TIMEOUT_MS = 1000;

class SimSocket implements Socket {
  readonly #network: Network;
  readonly #worker: Process;
  readonly #from: string;
  readonly #server: Server | null;
  /** The manager process at the other end. The line does not survive a restart. */
  readonly #manager: Process | null;
  readonly #events: SocketEvents;
  readonly #caller: Caller | null;
  #accepted: AcceptedConnection | null = null;
  /** Delivery has stopped, and neither end has noticed. */
  #stalled = false;
  #closed = false;
  readonly #toManager: OrderedStream;
  readonly #toWorker: OrderedStream;
  readonly #unsubscribers: (() => void)[] = [];

  constructor(
    network: Network,
    worker: Process,
    from: string,
    server: Server | null,
    events: SocketEvents,
    caller: Caller | null,
  ) {
    this.#network = network;
    this.#worker = worker;
    this.#from = from;
    this.#server = server;
    this.#manager = server?.process ?? null;
    this.#events = events;
    this.#caller = caller;
    this.#toManager = new OrderedStream(network.scheduler);
    this.#toWorker = new OrderedStream(network.scheduler);

    network.stats.lines++;
    if (server === null || !server.process.alive || server.lines === null) {
      worker.at(network.latencyMs(from, from), 'rejected', () =>
        this.#broken('connection refused'),
      );
      return;
    }
    this.#connect(server, FIRST_SYN_TIMEOUT_MS);
  }

  #connect(server: Server, retryMs: number): void {
    const [network, worker, events] = [this.#network, this.#worker, this.#events];
    const [from, to] = [this.#from, server.endpoint];
    if (this.#closed) return;
    if (network.isCut(from, to) || network.isCut(to, from)) {
      if (network.repeatsConnects)
        worker.at(retryMs, 'connect', () => this.#connect(server, 2 * retryMs));
      return;
    }

    this.#unsubscribers.push(worker.onEnd(() => this.#hangUp()));
    this.#unsubscribers.push(
      server.process.onEnd(() => {
        if (!network.isCut(to, from))
          worker.at(network.latencyMs(to, from), 'reset', () =>
            this.#broken('connection reset by a dying manager'),
          );
      }),
    );

    this.#sendToManager(() => {
      if (server.lines === null) {
        worker.at(network.latencyMs(to, from), 'reset', () => this.#broken('connection closed'));
        return;
      }

      const caller = this.#caller;
      const peer = { caller, admit: caller && (() => caller) };
      this.#accepted = server.lines.accept(
        {
          send: (text, written) => {
            network.scheduler.note(text);
            this.#sendToWorker(() => events.onText(text));
            written?.();
          },
          close: () => {
            this.#accepted?.closed();
            this.#accepted = null;
            this.#sendToWorker(() => this.#broken('closed by the manager'));
          },
        },
        peer,
      );
      this.#sendToWorker(() => events.onOpen());
    });
  }

  send(text: string, written?: () => void): void {
    written?.();
    if (this.#closed) return;
    this.#network.scheduler.note(text);
    this.#sendToManager(() => this.#accepted?.onMessage(text));
  }

  close(): void {
    this.#worker.at(0, 'close', () => this.#broken('closed'));
  }

  #sendToManager(arrived: () => void): void {
    const { endpoint } = this.#server as Server;
    const process = this.#manager as Process;
    if (!this.#passes(this.#from, endpoint)) return;

    if (!process.alive) {
      this.#worker.at(this.#network.latencyMs(endpoint, this.#from), 'reset', () =>
        this.#broken('connection reset'),
      );
      return;
    }

    this.#toManager.send(process, this.#network.latencyMs(this.#from, endpoint), 'line', () => {
      if (!this.#stalled) arrived();
    });
  }

  #sendToWorker(arrived: () => void): void {
    const { endpoint } = this.#server as Server;
    if (this.#closed || !this.#worker.alive || !this.#passes(endpoint, this.#from)) return;
    this.#toWorker.send(this.#worker, this.#network.latencyMs(endpoint, this.#from), 'line', () => {
      if (!this.#stalled && !this.#closed) arrived();
    });
  }

  /**
   * A partition or a lost message stalls the whole line. The manager's machine notices late, and
   * the worker must detect it by itself.
   */
  #passes(from: string, to: string): boolean {
    const network = this.#network;
    if (this.#stalled) return false;

    if (network.random.chance(network.faults.reset / MESSAGES_PER_FAULT)) {
      network.stats.resets++;
      this.#worker.at(network.latencyMs(to, from), 'reset', () => this.#broken('connection reset'));
      return false;
    }

    if (
      !network.isCut(from, to) &&
      !network.random.chance(network.faults.drop / MESSAGES_PER_FAULT)
    )
      return true;
    this.#stalled = true;
    this.#manager?.at(network.random.real(1000, 8000), 'stalled', () => this.#closeManagerSide());
    return false;
  }

  #broken(reason: string): void {
    if (this.#closed) return;
    this.#hangUp();
    this.#events.onClosed(reason);
  }

  /** The worker's side is gone. */
  #hangUp(): void {
    if (this.#closed) return;
    this.#closed = true;
    for (const unsubscribe of this.#unsubscribers.splice(0)) unsubscribe();

    const server = this.#server;
    const process = this.#manager;
    if (server === null || process === null || !process.alive) return;
    const network = this.#network;
    const delayMs =
      this.#stalled || network.isCut(this.#from, server.endpoint)
        ? network.random.real(2000, 20_000)
        : network.latencyMs(this.#from, server.endpoint);
    this.#toManager.send(process, delayMs, 'hangup', () => this.#closeManagerSide());
  }

  #closeManagerSide(): void {
    this.#accepted?.closed();
    this.#accepted = null;
  }
}

/** Faults are given per call; a line carries many messages. */
const MESSAGES_PER_FAULT = 20;

type AnyHandler = (input: unknown, context: unknown) => Promise<unknown>;

/**
 * Wraps handlers to validate every request and response and to report errors, as for HTTP calls.
 */
export function checkedHandlers(
  handlers: ApiHandlers,
  endpoint: string,
  hooks: CallHooks,
): ApiHandlers {
  const checked =
    (name: RouteName, handle: AnyHandler): AnyHandler =>
    async (input, context) => {
      const complaint = requestViolation(name, input as RequestInput<RouteName>);
      if (complaint !== null)
        throw hooks.broken(
          new SimFailure(
            'protocol',
            `a request to ${endpoint} for ${name} violates the schema: ${complaint}`,
          ),
        );

      try {
        const response = await handle(input, context);
        if (name === 'watchAssignments') return response;
        const wrong = responseViolation(name, response);
        if (wrong !== null)
          throw hooks.broken(
            new SimFailure(
              'protocol',
              `the response of ${endpoint} to ${name} violates the schema: ${wrong}`,
            ),
          );
        return hooks.answered(endpoint, name, response);
      } catch (error) {
        if (error instanceof QuorateError) hooks.refused(endpoint, name, error.code);
        if (!(error instanceof QuorateError) || error.code === 'internal')
          hooks.unexpected(endpoint, name, error);
        throw error;
      }
    };

  return Object.fromEntries(
    Object.entries(handlers).map(([name, handle]) => [
      name,
      checked(name as RouteName, handle as AnyHandler),
    ]),
  ) as unknown as ApiHandlers;
}
