/** Simulated HTTP calls and streams from clients, workers and managers to a manager. */

import type { ApiHandlers, CallContext } from '../../../src/manager/api/api.ts';
import type { WorkerGateway } from '../../../src/manager/api/workers/gateway.ts';
import { ANONYMOUS, type Caller } from '../../../src/manager/shared/roles.ts';
import {
  errorToProblem,
  type Problem,
  problem,
  QuorateError,
} from '../../../src/protocol/errors.ts';
import type { EventLine } from '../../../src/protocol/events.ts';
import type { RequestInput } from '../../../src/protocol/http.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';
import type { AssignmentUpdate } from '../../../src/protocol/schemas/workers.ts';
import type {
  RequestOptions,
  RequestResult,
  StreamResult,
  Transport,
  WatchOptions,
} from '../../../src/protocol/transport.ts';
import type { Timer } from '../../../src/shared/clock.ts';
import { decodeToJson } from '../../../src/shared/payload-holders.ts';
import { SimFailure } from '../../support/simulated/failure.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import { requestViolation, responseViolation } from '../../support/simulated/validation.ts';
import { type Network, OrderedStream } from './network.ts';

/**
 * The manager currently listening at an address. `handlers` is null while it starts and after it
 * stops serving.
 */
export interface Server {
  process: Process;
  readonly endpoint: string;
  handlers: ApiHandlers | null;
  /** Accepts workers' lines. Null whenever `handlers` is null. */
  lines: WorkerGateway | null;
}
export type ServerTable = Map<string, Server>;

export interface CallHooks {
  /** The server threw something other than a QuorateError. */
  unexpected(endpoint: string, route: RouteName, error: unknown): void;
  refused(endpoint: string, route: RouteName, code: string): void;
  /** Ends the run because a rule was violated. */
  broken(failure: SimFailure): SimFailure;
  /** Called with every response of a manager. Returns the response to send. */
  answered(endpoint: string, route: RouteName, response: unknown): unknown;
}

/** The simulation has no tokens. A call with this `authorization` comes from a scoped caller. */
export const TEAM: Caller = {
  ...ANONYMOUS,
  name: 'team',
  role: 'operate',
  queues: ['work'],
  authorization: 'team',
};

type AnyHandler = (
  input: unknown,
  context: { forwarded: boolean; signal: AbortSignal },
) => Promise<unknown>;

/** The name that each call has in the simulation with this network. */
const callNames = new WeakMap<Network, Map<string, string>>();

/**
 * The id of a call is truly random, and can become part of the log. So the calls are numbered
 * instead, or else one seed would not always give the same bytes.
 */
function renameCall(network: Network, stamp: RequestOptions['stamp']): RequestOptions['stamp'] {
  if (stamp?.call == null) return stamp;
  const names = callNames.get(network) ?? new Map<string, string>();
  const id = names.get(stamp.call.id) ?? `call-${names.size}`;
  callNames.set(network, names.set(stamp.call.id, id));
  return { ...stamp, call: { ...stamp.call, id } };
}

/** One machine's access to the managers. Simulates HTTP's JSON round trip and connection faults. */
export class SimCallPort implements Transport {
  readonly #network: Network;
  readonly #process: Process;
  readonly #endpoint: string;
  readonly #servers: ServerTable;
  readonly #hooks: CallHooks;

  constructor(
    network: Network,
    process: Process,
    endpoint: string,
    servers: ServerTable,
    hooks: CallHooks,
  ) {
    this.#network = network;
    this.#process = process;
    this.#endpoint = endpoint;
    this.#servers = servers;
    this.#hooks = hooks;
  }

  async close(): Promise<void> {}

  call<Name extends RouteName>(
    address: string,
    route: Name,
    input: RequestInput<Name>,
    options: RequestOptions,
  ): Promise<RequestResult<Name>> {
    const stamp = options.forwarded ? options.stamp : renameCall(this.#network, options.stamp);
    return new Promise((resolve) => {
      let timer: Timer | null = null;
      const connection = new Connection(
        this.#network,
        this.#process,
        this.#endpoint,
        this.#servers.get(address) ?? null,
        options.signal ?? null,
        (reason, sent) => {
          timer?.cancel();
          resolve({ kind: 'unreachable', sent, reason });
        },
      );
      if (connection.over) return;

      timer = this.#process.at(options.timeoutMs, 'callTimeout', () =>
        connection.breakNow(`no response within ${options.timeoutMs} ms`),
      );

      connection.request(route, input, (server, parsed) => {
        const handler = (server.handlers as unknown as Record<string, AnyHandler>)[
          route
        ] as AnyHandler;
        const context = connection.context(options.forwarded ?? false);
        Object.assign(context, { stamp });
        if (options.authorization === TEAM.authorization) Object.assign(context, { caller: TEAM });
        callAsync(() => handler(parsed, context))
          .then(
            (response) => {
              const violation = responseViolation(route, response);
              if (violation !== null)
                throw new SimFailure(
                  'protocol',
                  `the response of ${server.endpoint} to ${route} violates the schema: ${violation}`,
                );

              decodeToJson(response);
              connection.answer(
                JSON.stringify(this.#hooks.answered(server.endpoint, route, response)),
                (text) => {
                  timer?.cancel();
                  resolve({ kind: 'ok', response: JSON.parse(text) } as RequestResult<Name>);
                },
              );
            },
            (error: unknown) => {
              const body = this.#problemOf(server.endpoint, route, error);
              connection.answer(JSON.stringify(body), (text) => {
                timer?.cancel();
                resolve({ kind: 'rejected', problem: JSON.parse(text) as Problem });
              });
            },
          )
          .catch((error: unknown) => this.#network.scheduler.breakWith(error));
      });
    });
  }

  watch(
    address: string,
    input: RequestInput<'watchAssignments'>,
    options: WatchOptions,
  ): Promise<StreamResult<AssignmentUpdate>> {
    const parse = (text: string): AssignmentUpdate[] => [JSON.parse(text) as AssignmentUpdate];
    return this.#stream(
      address,
      'watchAssignments',
      input,
      options,
      (handlers, parsed, context) => handlers.watchAssignments(parsed, context),
      JSON.stringify,
      parse,
    );
  }

  follow(
    address: string,
    input: RequestInput<'watchEvents'>,
    options: WatchOptions,
  ): Promise<StreamResult<EventLine>> {
    const parse = (text: string): EventLine[] => JSON.parse(text) as EventLine[];
    return this.#stream(
      address,
      'watchEvents',
      input,
      options,
      (handlers, parsed, context) => handlers.watchEvents(parsed, context),
      JSON.stringify,
      parse,
    );
  }

  /** `Opened` is the value that the manager returns immediately. */
  #stream<Name extends 'watchAssignments' | 'watchEvents', Opened, Line>(
    address: string,
    route: Name,
    input: RequestInput<Name>,
    options: WatchOptions,
    open: (
      handlers: ApiHandlers,
      input: RequestInput<Name>,
      context: CallContext,
    ) => Promise<AsyncIterable<Opened>>,
    getText: (opened: Opened) => string,
    parse: (text: string) => Line[],
  ): Promise<StreamResult<Line>> {
    return new Promise((resolve) => {
      const lines = new LineQueue<Line>(
        this.#process,
        options.silenceMs,
        () => connection.breakNow('silence'),
        () => connection.breakNow('the reader left'),
      );
      const connection = new Connection(
        this.#network,
        this.#process,
        this.#endpoint,
        this.#servers.get(address) ?? null,
        options.signal,
        (reason, sent) => {
          lines.end();
          resolve({ kind: 'unreachable', sent, reason });
        },
      );
      if (connection.over) return;

      lines.heard();
      connection.request(route, input, (server, parsed) => {
        const serve = async (): Promise<void> => {
          let source: AsyncIterable<Opened>;
          try {
            source = await open(
              server.handlers as ApiHandlers,
              parsed as RequestInput<Name>,
              connection.context(false),
            );
          } catch (error) {
            connection.answer(
              JSON.stringify(this.#problemOf(server.endpoint, route, error)),
              (text) => {
                lines.end();
                resolve({ kind: 'rejected', problem: JSON.parse(text) as Problem });
              },
            );
            return;
          }

          connection.push('', () => resolve({ kind: 'ok', lines }));
          try {
            for await (const opened of source) {
              if (connection.over && connection.serverSignal.aborted) break;
              connection.push(getText(opened), (text) => {
                for (const line of parse(text)) lines.add(line);
              });
            }
          } catch (error) {
            if (!connection.serverSignal.aborted)
              this.#hooks.unexpected(server.endpoint, route, error);
          }
          connection.answer('', () => lines.end());
        };
        serve().catch((error: unknown) => this.#network.scheduler.breakWith(error));
      });
    });
  }

  #problemOf(endpoint: string, route: RouteName, error: unknown): Problem {
    if (error instanceof QuorateError) {
      this.#hooks.refused(endpoint, route, error.code);
      if (error.code === 'internal') this.#hooks.unexpected(endpoint, route, error);
      return errorToProblem(error);
    }
    this.#hooks.unexpected(endpoint, route, error);
    return problem('internal', String(error));
  }
}

/** Turns a synchronous exception into a rejection. */
const callAsync = async <Value>(call: () => Promise<Value>): Promise<Value> => call();

/**
 * A connection from a caller to a server. Carries one request and its ordered responses. Either end
 * can lose it.
 */
class Connection {
  /** Whether the request may have arrived. */
  sent = false;
  /** The caller has finished with the connection. */
  over = false;
  readonly #network: Network;
  readonly #caller: Process;
  readonly #from: string;
  readonly #server: Server | null;
  readonly #broken: (reason: string, sent: boolean) => void;
  /** Created lazily: an AbortController is expensive, and most calls never need the signal. */
  #abort: AbortController | null = null;
  #aborted = false;
  readonly #toCaller: OrderedStream;
  #stalled = false;
  #answered = false;
  readonly #unsubscribers: (() => void)[] = [];

  constructor(
    network: Network,
    caller: Process,
    from: string,
    server: Server | null,
    signal: AbortSignal | null,
    broken: (reason: string, sent: boolean) => void,
  ) {
    this.#network = network;
    this.#caller = caller;
    this.#from = from;
    this.#server = server;
    this.#broken = broken;
    this.#toCaller = new OrderedStream(network.scheduler);
    network.stats.calls++;

    if (signal !== null) {
      if (signal.aborted) {
        this.breakNow('aborted by the caller');
        return;
      }
      const aborted = (): void => this.breakNow('aborted by the caller');
      signal.addEventListener('abort', aborted, { once: true });
      this.#unsubscribers.push(() => signal.removeEventListener('abort', aborted));
    }
    this.#unsubscribers.push(caller.onEnd(() => this.#closeServerSide()));
  }

  /** Aborted when the server notices that the caller is gone. */
  get serverSignal(): AbortSignal {
    if (this.#abort === null) {
      this.#abort = new AbortController();
      if (this.#aborted) this.#abort.abort();
    }
    return this.#abort.signal;
  }

  context(forwarded: boolean): CallContext {
    const signal = (): AbortSignal => this.serverSignal;
    return {
      forwarded,
      caller: null,
      get signal() {
        return signal();
      },
    };
  }

  #abortServer(): void {
    this.#aborted = true;
    this.#abort?.abort();
  }

  request(
    route: RouteName,
    input: { params: unknown; query: unknown; body: unknown },
    serve: (server: Server, parsed: unknown) => void,
  ): void {
    if (this.over) return;
    const network = this.#network;
    const server = this.#server;
    const text = JSON.stringify({
      params: input.params ?? {},
      query: input.query ?? {},
      body: input.body ?? null,
    });
    network.scheduler.note(text);

    if (server === null || !server.process.alive || server.handlers === null) {
      this.#caller.at(network.latencyMs(this.#from, this.#from), 'rejected', () =>
        this.breakNow('connection refused'),
      );
      return;
    }

    const to = server.endpoint;
    const { random, faults } = network;
    // A new connection needs both directions for its handshake, but a reused one does not.
    const reused = random.chance(0.6);
    if (!reused && (network.isCut(this.#from, to) || network.isCut(to, this.#from))) return;

    this.sent = true;
    if (network.isCut(this.#from, to) || random.chance(faults.drop / 4)) {
      this.#stalled = true;
      return;
    }
    if (random.chance(faults.reset / 2)) {
      network.stats.resets++;
      this.#caller.at(network.latencyMs(to, this.#from), 'reset', () =>
        this.breakNow('connection reset'),
      );
      return;
    }

    this.#unsubscribers.push(
      server.process.onEnd(() => {
        if (network.isCut(to, this.#from)) return;
        this.#caller.at(network.latencyMs(to, this.#from), 'reset', () =>
          this.breakNow('connection reset by a dying manager'),
        );
      }),
    );

    server.process.at(network.latencyMs(this.#from, to), 'request', () => {
      if (network.isCut(this.#from, to)) {
        this.#stalled = true;
        return;
      }

      const parsed = JSON.parse(text) as { params: unknown; query: unknown; body: unknown };
      const violation = requestViolation(route, parsed);
      if (violation !== null)
        throw new SimFailure(
          'protocol',
          `the request of ${this.#from} for ${route} at ${to} violates the schema: ${violation}`,
        );
      if (server.handlers === null) {
        this.push('', () => this.breakNow('connection closed'));
        return;
      }
      serve(server, parsed);
    });
  }

  /** Sends `text` to the caller, in order. */
  push(text: string, arrived: (text: string) => void): void {
    const server = this.#server as Server;
    const network = this.#network;
    if (!server.process.alive) return;
    if (this.#stalled || network.isCut(server.endpoint, this.#from)) {
      this.#stall();
      return;
    }

    if (network.random.chance(network.faults.reset / 2)) {
      network.stats.resets++;
      this.#stalled = true;
      this.#caller.at(network.latencyMs(server.endpoint, this.#from), 'reset', () =>
        this.breakNow('connection reset'),
      );
      return;
    }

    network.scheduler.note(text);
    const latencyMs = network.latencyMs(server.endpoint, this.#from);
    this.#toCaller.send(this.#caller, latencyMs, 'answer', () => {
      if (this.#stalled) return;
      if (network.isCut(server.endpoint, this.#from)) {
        this.#stall();
        return;
      }
      if (!this.over) arrived(text);
    });
  }

  /** Sends the last message of this connection. */
  answer(text: string, arrived: (text: string) => void): void {
    this.#answered = true;
    this.push(text, (received) => {
      this.over = true;
      this.#release();
      arrived(received);
    });
  }

  /** Closes the connection from the caller's side. */
  breakNow(reason: string): void {
    if (this.over) return;
    this.over = true;
    this.#release();
    this.#closeServerSide();
    this.#broken(reason, this.sent);
  }

  /**
   * Stops all delivery, because a stream cannot continue past lost data. The server notices only
   * later.
   */
  #stall(): void {
    this.#stalled = true;
    const server = this.#server as Server;
    server.process.at(this.#network.random.real(1000, 8000), 'stalled', () => this.#abortServer());
  }

  #closeServerSide(): void {
    const server = this.#server;
    if (server === null || !this.sent || this.#answered || !server.process.alive) return;
    const delayMs = this.#network.isCut(this.#from, server.endpoint)
      ? this.#network.random.real(2000, 20_000)
      : this.#network.latencyMs(this.#from, server.endpoint);
    server.process.at(delayMs, 'hangup', () => this.#abortServer());
  }

  #release(): void {
    for (const unsubscribe of this.#unsubscribers.splice(0)) unsubscribe();
  }
}

/** The reading end of a stream of lines. */
class LineQueue<Line> implements AsyncIterable<Line> {
  readonly #process: Process;
  readonly #silenceMs: number;
  readonly #onSilence: () => void;
  readonly #onReturn: () => void;
  readonly #lines: Line[] = [];
  #ended = false;
  #wake: (() => void) | null = null;
  #timer: Timer | null = null;

  constructor(process: Process, silenceMs: number, onSilence: () => void, onReturn: () => void) {
    this.#process = process;
    this.#silenceMs = silenceMs;
    this.#onSilence = onSilence;
    this.#onReturn = onReturn;
  }

  /** Restarts the timer that detects a silent stream. */
  heard(): void {
    this.#timer?.cancel();
    this.#timer = this.#process.at(this.#silenceMs, 'silence', () => this.#onSilence());
  }

  add(line: Line): void {
    if (this.#ended) return;
    this.heard();
    this.#lines.push(line);
    this.#wake?.();
  }

  end(): void {
    this.#ended = true;
    this.#timer?.cancel();
    this.#wake?.();
  }

  async *[Symbol.asyncIterator](): AsyncIterator<Line> {
    try {
      for (;;) {
        const line = this.#lines.shift();
        if (line !== undefined) {
          yield line;
          continue;
        }
        if (this.#ended) return;
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
        this.#wake = null;
      }
    } finally {
      this.#onReturn();
    }
  }
}
