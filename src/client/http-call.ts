import { buildConnector, Client, Pool } from 'undici';
import { type Clock, systemClock } from '../clock.js';
import type { CallOptions, CallPort, CallResult, Watched, WatchOptions } from '../protocol/call.js';
import type { EventLine } from '../protocol/events.js';
import type { CallInput } from '../protocol/http.js';
import { type RouteName, routes } from '../protocol/routes.js';
import type { AssignmentLine } from '../protocol/worker-schemas.js';
import { bearer } from '../protocol/token.js';
import { broken, messageOf, unreachable } from './answer.js';
import { Exchange } from './exchange.js';
import { requestOf, targetOf, withAuthorization } from './request.js';
import { type Trust, trustOf } from './trust.js';
import { WatchStream } from './watch-stream.js';

export interface HttpCallOptions {
  /** The most connections to each manager for short calls (default 128). Further calls wait. */
  readonly connections?: number;
  /** The most connections to each manager for long polls (`waitMs`), which must not block short calls (default 256). */
  readonly waitingConnections?: number;
  readonly connectTimeoutMs?: number;
  readonly answerBytesMax?: number;
  readonly lineBytesMax?: number;
  readonly clock?: Clock;
  /** The token, if the managers require one: `quorate tokens make`. */
  readonly token?: string;
  /** Which authorities to trust at an https address. Default: the one that the token names, else those of Node.js. */
  readonly trust?: Trust;
}

/**
 * A CallPort over HTTP/1.1, with undici's Pool, because `fetch` costs ten times as much. Each call has its own timeout, because a socket does not always notice
 * that its peer is gone.
 */
export function createHttpCall(options: HttpCallOptions = {}): Required<CallPort> {
  return new HttpCall(options);
}

interface Connections {
  readonly origin: string;
  readonly pool: Pool;
}

class HttpCall implements CallPort {
  private readonly connections: number;
  private readonly waitingConnections: number;
  private readonly connectTimeoutMs: number;
  private readonly answerBytesMax: number;
  private readonly lineBytesMax: number;
  private readonly clock: Clock;
  private readonly authorization: string | null;
  private readonly trust: Trust;
  private readonly pools = new Map<string, Connections>();
  private readonly waitingPools = new Map<string, Connections>();
  private readonly watching = new Set<() => void>();
  private readonly closing = new AbortController();

  constructor(options: HttpCallOptions) {
    this.connections = options.connections ?? 128;
    this.waitingConnections = options.waitingConnections ?? 256;
    this.connectTimeoutMs = options.connectTimeoutMs ?? 2000;
    this.answerBytesMax = options.answerBytesMax ?? 256 << 20;
    this.lineBytesMax = options.lineBytesMax ?? 64 << 20;
    this.clock = options.clock ?? systemClock;
    this.trust = options.trust ?? trustOf(options.token, this.closing.signal);
    this.authorization = options.token === undefined ? null : bearer(options.token);
  }

  call<Name extends RouteName>(address: string, name: Name, input: CallInput<Name>, options: CallOptions): Promise<CallResult<Name>> {
    return new Promise((resolve) => {
      const request = requestOf(name, input, options.forwarded === true);
      if (request.kind === 'refused') {
        resolve(request);
        return;
      }
      if (this.closed || options.signal?.aborted === true) {
        resolve(unreachable(false, this.closed ? 'closed' : 'aborted'));
        return;
      }
      const exchange = new Exchange<Name>(request.label, address, this.clock, options.timeoutMs, this.answerBytesMax, options.signal ?? null, resolve);
      try {
        const waits = (input.query as { readonly waitMs?: number }).waitMs !== undefined;
        const pool = waits ? this.pool(this.waitingPools, this.waitingConnections, address) : this.pool(this.pools, this.connections, address);
        // PERF: without `origin` undici builds it from its URL for each request.
        const { origin } = pool;
        const { method, target: path, headers, body } = request;
        pool.pool.dispatch(
          { origin, method, path, body, headers: withAuthorization(headers, options.authorization ?? this.authorization), idempotent: true },
          exchange,
        );
      } catch (error) {
        exchange.settle(broken(false, error, address));
      }
    });
  }

  watch(address: string, input: CallInput<'watchAssignments'>, options: WatchOptions): Promise<Watched<AssignmentLine>> {
    return this.stream(address, 'watchAssignments', input, options);
  }

  follow(address: string, input: CallInput<'watchEvents'>, options: WatchOptions): Promise<Watched<EventLine>> {
    return this.stream(address, 'watchEvents', input, options);
  }

  private stream<Line, Name extends 'watchAssignments' | 'watchEvents'>(
    address: string,
    name: Name,
    input: CallInput<Name>,
    options: WatchOptions,
  ): Promise<Watched<Line>> {
    return new Promise((resolve) => {
      if (this.closed || options.signal.aborted) {
        resolve(unreachable(false, this.closed ? 'closed' : 'aborted'));
        return;
      }
      let client: Client;
      try {
        client = new Client(new URL(address).origin, { ...NO_TIMEOUTS, ...this.connectOptions(address) });
      } catch (error) {
        resolve(unreachable(false, messageOf(error)));
        return;
      }
      const stream = new WatchStream<Line>(
        `GET ${routes[name].path}`,
        address,
        this.clock,
        options.silenceMs,
        this.lineBytesMax,
        options.signal,
        resolve,
        () => {
          this.watching.delete(end);
          client.destroy().catch(() => {});
        },
      );
      const end = (): void => stream.end('closed');
      this.watching.add(end);
      client.dispatch(
        { method: 'GET', path: targetOf(name, input), headers: withAuthorization(ACCEPT_LINES, options.authorization ?? this.authorization) },
        stream,
      );
    });
  }

  private get closed(): boolean {
    return this.closing.signal.aborted;
  }

  async close(): Promise<void> {
    this.closing.abort();
    for (const end of [...this.watching]) end();
    await Promise.all([...this.pools.values(), ...this.waitingPools.values()].map(({ pool }) => pool.destroy().catch(() => {})));
  }

  /** The trust is read for each new connection, because certificates are renewed while the process runs. */
  private connectOptions(address: string): { readonly connectTimeout?: number; readonly connect?: buildConnector.connector } {
    if (!address.startsWith('https:')) return { connectTimeout: this.connectTimeoutMs };
    return {
      connect: (target, connected) => {
        this.trust(address).then(
          // No session is reused: only a full handshake checks the certificate.
          (tls) =>
            buildConnector({ ...(tls as buildConnector.BuildOptions), timeout: this.connectTimeoutMs, maxCachedSessions: 0 })(
              tls.servername === undefined ? target : { ...target, servername: tls.servername },
              connected,
            ),
          (error: Error) => connected(error, null),
        );
      },
    };
  }

  private pool(pools: Map<string, Connections>, connections: number, address: string): Connections {
    let found = pools.get(address);
    if (found === undefined) {
      const { origin } = new URL(address);
      const pool = new Pool(origin, {
        ...NO_TIMEOUTS,
        connections,
        ...this.connectOptions(address),
        keepAliveTimeout: 30_000,
        keepAliveMaxTimeout: 60_000,
      });
      found = { origin, pool };
      pools.set(address, found);
    }
    return found;
  }
}

const ACCEPT_LINES = ['accept', 'application/x-ndjson'];

/** The timers of undici have a resolution of half a second, so Exchange and WatchStream have their own. */
const NO_TIMEOUTS = { pipelining: 1, headersTimeout: 0, bodyTimeout: 0 } as const;
