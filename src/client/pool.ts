import { Agent } from 'node:http';
import { connect, isIP, type Socket } from 'node:net';
import type { ConnectionOptions, PeerCertificate, SecureContext } from 'node:tls';
import { connectToSocket } from '../../system/local-socket.js';
import type { Clock } from '../shared/clock.js';
import { getSocketPath } from './unix-socket.js';

/** Options for tls.connect of Node.js. */
export interface TlsOptions {
  readonly ca?: readonly string[];
  readonly cert?: string;
  readonly key?: string;
  /** `ca`, `cert` and `key`, already parsed. */
  readonly secureContext?: SecureContext;
  readonly rejectUnauthorized?: boolean;
  readonly servername?: string;
  readonly checkServerIdentity?: (host: string, certificate: PeerCertificate) => Error | undefined;
}

/** Called for each new connection, so certificates can change. Rejects an untrusted server. */
export type Trust = (address: string) => Promise<TlsOptions>;

export interface PoolOptions {
  readonly connectTimeoutMs: number;
  readonly clock: Clock;
  readonly trust: Trust;
}

/** Shorter than the managers' limit, so no request uses a connection that they are closing. */
const MAX_IDLE_MS = 30_000;

/**
 * The connections to one manager. A request gets its socket only after the handshake, so a request
 * without a socket was certainly not sent. Agent does not count sockets before that, so the pool
 * enforces the limit itself.
 */
export class ConnectionPool {
  readonly url: URL;
  readonly agent: Agent;
  readonly #socketPath: string | null;
  readonly #options: PoolOptions;
  readonly #sockets = new Set<Socket>();
  readonly #waiting = new Set<() => void>();
  #free: number;
  #closed = false;

  /** With `maxConnections` null, each request has its own connection. Throws for a non-HTTP URL. */
  constructor(address: string, maxConnections: number | null, options: PoolOptions) {
    this.#socketPath = getSocketPath(address);
    this.url = new URL(this.#socketPath === null ? address : 'http://localhost');
    if (!/^https?:$/.test(this.url.protocol))
      throw new Error(`${address} must begin with http:// or https://`);
    this.#options = options;
    this.#free = maxConnections ?? Number.POSITIVE_INFINITY;
    this.agent = Object.assign(
      new Agent(maxConnections === null ? {} : { keepAlive: true, timeout: MAX_IDLE_MS }),
      {
        createConnection: (_: unknown, done: (error: Error | null, socket?: Socket) => void) =>
          void this.#connect().then((socket) => done(null, socket), done),
      },
    );
  }

  /** Calls `start` when a connection is available. The caller must then call release() once. */
  acquire(start: () => void): void {
    if (this.#free === 0) this.#waiting.add(start);
    else {
      this.#free -= 1;
      start();
    }
  }

  /** Withdraws a `start` that is still waiting. */
  cancel(start: () => void): void {
    this.#waiting.delete(start);
  }

  // Deferred, because a request emits `close` just before the agent gets its socket back.
  readonly release = (): void =>
    queueMicrotask(() => {
      const [next] = this.#waiting;
      if (next === undefined) this.#free += 1;
      else {
        this.#waiting.delete(next);
        next();
      }
    });

  close(): void {
    this.#closed = true;
    for (const socket of this.#sockets) socket.destroy(new Error('closed'));
  }

  async #connectLocally(path: string): Promise<Socket> {
    const socket = await connectToSocket(path);
    if (this.#closed) {
      socket.destroy();
      throw new Error('closed');
    }
    this.#sockets.add(socket);
    return socket.on('close', () => this.#sockets.delete(socket));
  }

  async #connect(): Promise<Socket> {
    if (this.#socketPath !== null) return this.#connectLocally(this.#socketPath);
    const { trust, clock, connectTimeoutMs } = this.#options;
    // Commands that need no TLS do not load it.
    const tls = this.url.protocol === 'https:' ? process.getBuiltinModule('node:tls') : null;
    const trusted = tls === null ? {} : ((await trust(this.url.origin)) as ConnectionOptions);
    if (this.#closed) throw new Error('closed');
    const host = this.url.hostname.replace(/^\[|\]$/g, '');
    const port = Number(this.url.port || (tls === null ? 80 : 443));
    // No TLS session is resumed: only a full handshake checks the certificate.
    const socket =
      tls?.connect({ host, port, ...(isIP(host) ? {} : { servername: host }), ...trusted }) ??
      connect({ host, port });
    this.#sockets.add(socket);
    socket.setNoDelay().on('close', () => this.#sockets.delete(socket));
    const timer = clock.after(connectTimeoutMs, () =>
      socket.destroy(new Error(`no connection within ${connectTimeoutMs} ms`)),
    );
    return new Promise<Socket>((resolve, reject) => {
      socket
        .on('error', reject)
        .once(tls === null ? 'connect' : 'secureConnect', () => resolve(socket));
    }).finally(() => timer.cancel());
  }
}
