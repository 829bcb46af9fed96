/*
 * Opens and limits the connections to one manager. An overloaded manager is slow to complete TLS
 * handshakes, and every new connection makes that worse. So after a slow handshake, the pool opens
 * connections one at a time, and tries to keep the connections that it has.
 */

import { Agent, type AgentOptions, type ClientRequest } from 'node:http';
import { connect, isIP, type Socket } from 'node:net';
import type { ConnectionOptions, PeerCertificate, SecureContext } from 'node:tls';
import { connectToSocket } from '../../../system/local-socket.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { hostNames } from '../../shared/host-names.ts';
import { getSocketPath } from './unix-socket.ts';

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

/**
 * Called for each new TCP connection, so certificates can change. Rejects an untrusted server. The
 * options are not used if the address has no TLS.
 */
export type Trust = (address: string) => Promise<TlsOptions>;

/** Returns where to connect in place of this base URL, such as the local end of a tunnel. */
export type Redirect = (
  address: string,
) => Promise<{ readonly host: string; readonly port: number }>;

export interface PoolOptions {
  readonly connectTimeoutMs: number;
  /** If false, `connectTimeoutMs` includes the lookup of the host name and the TLS handshake. */
  readonly awaitsSlowHandshakes: boolean;
  readonly clock: Clock;
  readonly trust: Trust;
  /** Called for each new connection. Returns why it must not be used, or null if it may be. */
  readonly checkServer?: (address: string) => string | null;
  readonly redirect?: Redirect | undefined;
  /** Whether a name's last answer is used while the name server is slow or down. */
  readonly usesLastAnswer?: boolean;
}

/** Shorter than the managers' limit, so no request uses a connection that they are closing. */
const MAX_IDLE_MS = 30_000;
/** How much longer a slow handshake may take. */
const LATE_HANDSHAKE_MS = 8000;
/** How long a request that has timed out keeps its connection to a slow manager: see `giveUp`. */
const LINGER_MS = 5000;
const SLOW_HANDSHAKE_MS = 1000;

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
  /** Those of `#sockets` whose handshake is not complete yet. */
  readonly #openingSockets = new Set<Socket>();
  /** When each connection has last completed a request. */
  readonly #idleSince = new WeakMap<Socket, number>();
  /** The `start` callbacks of the open requests that must keep the process running. */
  readonly #foreground = new Set<() => void>();
  /** The `start` callbacks of the requests that wait for a connection, oldest first. */
  readonly #waiting = new Set<() => void>();
  /** False if the pool serves long polls or streams. */
  readonly #hasShortCalls: boolean;
  /** How many more requests may start before the limit of connections is reached. */
  #freeSlots: number;
  /** How many connections are being opened. */
  #connecting = 0;
  /** Whether the latest TLS handshake has taken longer than SLOW_HANDSHAKE_MS. */
  #isSlow = false;
  /** Until this time, requests share the existing connections to a slow manager. */
  #nextConnectAt = 0;
  #wakeTimer: Timer | null = null;
  #closed = false;

  /** With `maxConnections` null, each request has its own connection. Throws for a non-HTTP URL. */
  constructor(
    address: string,
    maxConnections: number | null,
    options: PoolOptions,
    hasShortCalls: boolean,
  ) {
    this.#hasShortCalls = hasShortCalls;
    this.#socketPath = getSocketPath(address);
    this.url = new URL(this.#socketPath === null ? address : 'http://localhost');
    if (!/^https?:$/.test(this.url.protocol))
      throw new Error(`${address} must begin with http:// or https://`);
    this.#options = options;
    this.#freeSlots = maxConnections ?? Number.POSITIVE_INFINITY;

    // PERF: without a server name, the agent tests whether the host is an IPv6 address, and
    // compiling that pattern takes a tenth of a short command's time. `#connect` sets the real
    // name.
    const agent = new Agent({
      ...({ servername: '' } as AgentOptions),
      ...(maxConnections !== null && { keepAlive: true, timeout: MAX_IDLE_MS }),
    });
    agent.on('free', (socket) => this.#idleSince.set(socket, options.clock.nowMs()));
    this.agent = Object.assign(agent, { createConnection: this.#createConnection });
  }

  /** The agent calls this when it has no idle socket for a request. */
  readonly #createConnection = (
    _: unknown,
    done: (error: Error | null, socket?: Socket) => void,
  ): void => {
    this.#connecting += 1;
    void this.#connect()
      .then((socket) => done(null, socket), done)
      .finally(() => {
        this.#connecting -= 1;
        // Deferred, because the agent frees the socket of an abandoned request in the next tick.
        process.nextTick(() => this.#startWaiting());
      });
  };

  /**
   * Calls `start` when a connection is available. The caller must then call release() once. In any
   * case, the caller must call forget() when its request has ended.
   */
  acquire(start: () => void, isBackground: boolean): void {
    if (!isBackground) this.#foreground.add(start);
    this.#refOpeningSockets();

    const hasStarted = this.#waiting.size === 0 && this.#tryStart(start);
    if (!hasStarted) this.#waiting.add(start);
  }

  /** Forgets a request that has ended. If its `start` is still waiting, it will not be called. */
  forget(start: () => void): void {
    this.#waiting.delete(start);
    this.#foreground.delete(start);
    this.#refOpeningSockets();
  }

  /**
   * A handshake can outlast its request, so it keeps the process running only while a request is
   * open. The timer of the request is not enough for that, because a test may have faked timers.
   */
  #refOpeningSockets(): void {
    for (const socket of this.#openingSockets) {
      if (this.#foreground.size > 0) socket.ref();
      else socket.unref();
    }
  }

  // Deferred, because a request emits `close` just before the agent gets its socket back.
  readonly release = (): void =>
    queueMicrotask(() => {
      this.#freeSlots += 1;
      this.#startWaiting();
    });

  #startWaiting(): void {
    this.#wakeTimer?.cancel();
    this.#wakeTimer = null;
    for (const start of this.#waiting) {
      if (!this.#tryStart(start)) return;
    }
  }

  /** Returns false if the request must wait. `#startWaiting` will run when that wait may be over. */
  #tryStart(start: () => void): boolean {
    if (this.#freeSlots === 0) return false;

    if (this.#mustPaceConnects()) {
      if (this.#connecting > 0) return false;

      const { clock } = this.#options;
      const pauseMs = this.#nextConnectAt - clock.nowMs();
      const hasSocketToShare = this.#sockets.size > 0 && !this.#closed;
      if (pauseMs > 0 && hasSocketToShare) {
        this.#wakeTimer ??= clock.after(pauseMs, () => this.#startWaiting());
        return false;
      }
    }

    this.#waiting.delete(start);
    this.#freeSlots -= 1;
    start();
    return true;
  }

  /** New connections to a slow manager are opened one at a time, with pauses in between. */
  #mustPaceConnects(): boolean {
    // Long polls and streams hold their connections, so they cannot take turns.
    const mustTakeTurns = this.#isSlow && this.#hasShortCalls;
    if (!mustTakeTurns) return false;

    const hasIdleSocket = Object.keys(this.agent.freeSockets).length > 0;
    return !hasIdleSocket;
  }

  /**
   * Ends a request that has timed out. A slow manager gets LINGER_MS more, because the connection
   * can be reused if the response still arrives.
   */
  giveUp(request: ClientRequest): void {
    if (!this.#isSlow || request.socket == null) {
      request.destroy();
    } else {
      const timer = this.#options.clock.after(LINGER_MS, () => request.destroy());
      request.once('close', () => timer.cancel());
      timer.unref?.();
      request.socket.unref();
    }
  }

  /** Closes the idle connections, except for those that have been in use after `unusedSince`. */
  closeIdleSockets(unusedSince = Number.POSITIVE_INFINITY): void {
    for (const socket of Object.values(this.agent.freeSockets).flat()) {
      if (socket && (this.#idleSince.get(socket) ?? 0) <= unusedSince) socket.destroy();
    }
  }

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

    const { trust, redirect, usesLastAnswer = false } = this.#options;
    // Commands that need no TLS do not load it.
    const tls = this.url.protocol === 'https:' ? process.getBuiltinModule('node:tls') : null;
    const trusted = (await trust(this.url.origin)) as ConnectionOptions;
    const redirected = redirect && (await redirect(this.url.origin));
    if (this.#closed) throw new Error('closed');

    // A URL has an IPv6 address in brackets.
    const host = this.url.hostname.replace(/^\[|\]$/g, '');
    const port = Number(this.url.port || (tls === null ? 80 : 443));
    const target = {
      ...(redirected ?? { host, port }),
      ...hostNames.getConnectOptions({ usesLastAnswer }),
    };
    const serverName = () => (isIP(host) ? {} : { servername: host });
    // No TLS session is resumed: only a full handshake checks the certificate.
    const socket =
      tls === null ? connect(target) : tls.connect({ ...target, ...serverName(), ...trusted });
    this.#sockets.add(socket);
    socket.setNoDelay().on('close', () => this.#sockets.delete(socket));

    this.#openingSockets.add(socket);
    this.#refOpeningSockets();
    await this.#awaitHandshake(socket).finally(() => this.#openingSockets.delete(socket));
    return socket.ref();
  }

  /** Resolves when the socket is ready for requests. Also notes whether the manager is slow. */
  #awaitHandshake(socket: Socket): Promise<Socket> {
    const { clock, connectTimeoutMs } = this.#options;
    const usesTls = this.url.protocol === 'https:';
    const after = (ms: number, call: () => void): Timer => {
      const backgroundTimer = clock.after(ms, call);
      backgroundTimer.unref?.();
      return backgroundTimer;
    };
    const destroyAfter = (ms: number) =>
      after(ms, () => socket.destroy(new Error(`no connection within ${ms} ms`)));
    // The timer of the current stage: connecting, the handshake, or the extra time of a slow one.
    let timer = destroyAfter(connectTimeoutMs);

    // Giving up would not end a slow lookup, so the time for connecting begins after the lookup.
    if (this.#options.awaitsSlowHandshakes && hostNames.isLookingUp(this.url.hostname)) {
      timer.cancel();
      socket.once('lookup', () => {
        timer = destroyAfter(connectTimeoutMs);
      });
    }

    // Once TCP is connected, allow more time for the TLS handshake, because giving up would waste
    // the manager's work. If the request times out first, a later request can use the connection.
    if (usesTls && this.#options.awaitsSlowHandshakes)
      socket.once('connect', () => {
        timer.cancel();
        const startedAt = clock.nowMs();
        timer = after(SLOW_HANDSHAKE_MS, () => {
          this.#isSlow = true;
          timer = destroyAfter(LATE_HANDSHAKE_MS);
        });
        socket.once('secureConnect', () => {
          const tookMs = clock.nowMs() - startedAt;
          this.#isSlow = tookMs >= SLOW_HANDSHAKE_MS;
          this.#nextConnectAt = clock.nowMs() + 2 * tookMs;
        });
      });

    return new Promise<Socket>((resolve, reject) => {
      socket.on('error', reject).once(usesTls ? 'secureConnect' : 'connect', () => {
        const refusal = this.#options.checkServer?.(this.url.origin) ?? null;
        if (refusal === null) resolve(socket);
        else socket.destroy(new Error(refusal));
      });
    }).finally(() => timer.cancel());
  }
}
