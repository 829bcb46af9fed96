import { type ClientRequest, request as httpRequest, type IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import type { Duration } from '../../model/text/durations.ts';
import { type NumberParser, toBigInt } from '../../model/util/json-numbers.ts';
import type { EventLine } from '../../protocol/events.ts';
import type { QueryOf, RequestInput } from '../../protocol/http.ts';
import { toStampHeaders } from '../../protocol/late-write-headers.ts';
import { LOG_BYTES_HEADER } from '../../protocol/log-frames.ts';
import { LineSplitter } from '../../protocol/ndjson.ts';
import type { Route } from '../../protocol/routes/route.ts';
import {
  BUSY_HEADER,
  FORWARDED_HEADER,
  isLongPoll,
  PATIENCE_HEADER,
  PAYLOADS_HEADER,
  type RouteName,
  routes,
  TIMEOUT_HEADER,
  ZSTD_HEADER,
} from '../../protocol/routes.ts';
import type { AssignmentUpdate } from '../../protocol/schemas/workers.ts';
import { bearer, needsTls, pinsCa } from '../../protocol/token.ts';
import type {
  CallFailure,
  RequestOptions,
  RequestResult,
  StreamResult,
  Transport,
  WatchOptions,
} from '../../protocol/transport.ts';
import { type Clock, systemClock } from '../../shared/clock.ts';
import { hostNames } from '../../shared/host-names.ts';
import { endWithLocalToken } from '../../shared/local-tokens.ts';
import { decodeValue } from '../../shared/payload.ts';
import { decodeToValues } from '../../shared/payload-holders.ts';
import { parseDurationOption } from '../duration.ts';
import { LineQueue } from './line-queue.ts';
import { ConnectionPool, type PoolOptions, type Redirect, type Trust } from './pool.ts';
import { type EncodedRequest, encodeRequest } from './request.ts';
import { parseResponse, rejected, toUnreachable, unreachable } from './response.ts';

/** The options of `createHttpTransport`. */
export interface HttpTransportOptions {
  /** The most connections to each manager for short calls (default 128). Further calls wait. */
  readonly maxConnections?: number;
  /**
   * The most connections to each manager for long polls (`wait`). They have their own limit so that
   * they cannot block short calls (default 256). The readers of logs and streams have as many
   * connections again.
   */
  readonly maxPollConnections?: number;
  /** Such as `'2s'`, or milliseconds. Default: 2 s after the lookup of the host name, and then 9 s for the TLS handshake. */
  readonly connectTimeout?: Duration;
  /** A call with a larger response fails. Default: 256 MiB. */
  readonly maxResponseBytes?: number;
  /** A stream ends at a longer line. Default: 64 MiB. */
  readonly maxLineBytes?: number;
  /** @internal The source of timers, for tests. Default: the system's. */
  readonly clock?: Clock;
  /** The token, if the managers require one: `quorate tokens create`. */
  readonly token?: string;
  /** Which CAs to trust for https. Default: the one that the token names, else those of Node.js. */
  readonly trust?: Trust;
  /**
   * Converts the text of a number in an input or result, if a double cannot represent that number
   * exactly. By default, such an integer becomes a bigint, and any other number is rounded.
   */
  readonly parseNumber?: NumberParser;
  /** @internal Replaces the payloads in a response. Default: by their values. */
  readonly decodePayloads?: (response: unknown) => void;
  /** @internal Why a new connection to this base URL must not be used, or null. */
  readonly checkServer?: (address: string) => string | null;
  /** @internal The host and port to connect to in place of a base URL. */
  readonly redirect?: Redirect | undefined;
  /** @internal Whether a name's last answer is used while its name server is down. */
  readonly usesLastAnswer?: boolean;
  /** @internal Receives the `date` header of each response. */
  readonly onDate?: (date: string | undefined) => void;
}

export const MAX_RESPONSE_BYTES = 256 << 20;

/** `bytes` rejects if the response is incomplete. */
export type Download =
  { readonly kind: 'ok'; readonly bytes: AsyncIterable<Uint8Array> } | CallFailure;

/**
 * A Transport on node:http (docs/decisions/code.md). Each request has its own timeout, because a
 * socket does not always notice that its peer is gone.
 */
export class HttpTransport implements Transport {
  readonly usesSystemCas: boolean;
  readonly usesTls: boolean;
  #options: HttpTransportOptions & PoolOptions;
  readonly #pools = new Map<string, ConnectionPool>();
  readonly #closing = new AbortController();
  /** A part of each pool's key. `reconnect` raises it, so that later calls get new pools. */
  #generation = 0;
  /**
   * The addresses that have served a call. At these addresses, a proxy's untrusted certificate or
   * 404 counts as temporary, because a restarting proxy may briefly lack its certificate or route.
   */
  readonly #servedAddresses = new Set<string>();

  /** The signal that `createTrust` receives is aborted by close(). */
  constructor(options: HttpTransportOptions, createTrust: (signal: AbortSignal) => Trust) {
    const { connectTimeout = '2s', clock = systemClock } = options;
    this.usesSystemCas = options.trust === undefined && !pinsCa(options.token);
    this.usesTls = options.trust !== undefined || needsTls(options.token);
    this.#options = {
      ...options,
      connectTimeoutMs: parseDurationOption('connectTimeout', connectTimeout),
      awaitsSlowHandshakes: options.connectTimeout === undefined,
      clock,
      trust: createTrust(this.#closing.signal),
    };
  }

  /** Replaces the token for later requests. */
  setToken(token: string): void {
    this.#options = { ...this.#options, token };
  }

  call<Name extends RouteName>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
    options: RequestOptions,
  ): Promise<RequestResult<Name>> {
    return this.#request<Name, RequestResult<Name>>(address, name, input, options, null);
  }

  watch(
    address: string,
    input: RequestInput<'watchAssignments'>,
    options: WatchOptions,
  ): Promise<StreamResult<AssignmentUpdate>> {
    return this.#stream(address, 'watchAssignments', input, options);
  }

  follow(
    address: string,
    input: RequestInput<'watchEvents'>,
    options: WatchOptions,
  ): Promise<StreamResult<EventLine>> {
    return this.#stream(address, 'watchEvents', input, options);
  }

  streamBackup(address: string, query: QueryOf<'getBackup'>, silenceMs: number): Promise<Download> {
    const input = { params: {}, query, body: null };
    return this.#request(address, 'getBackup', input, { timeoutMs: silenceMs }, (response) => ({
      kind: 'ok' as const,
      bytes: response.setTimeout(silenceMs, () =>
        response.destroy(new Error(`nothing received for ${silenceMs} ms`)),
      ),
    }));
  }

  /** Later calls use new connections. Calls in flight finish on the old ones, which time out. */
  reconnect(): void {
    this.#generation++;
  }

  async close(): Promise<void> {
    this.#closing.abort();
    for (const pool of this.#pools.values()) pool.close();
  }

  /** Lets a subclass take over a call. Returns null if the call is to use HTTP. */
  protected callWithoutHttp?<Name extends RouteName>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
    body: string | null,
    options: RequestOptions,
  ): Promise<RequestResult<Name>> | null;

  /** Shows a subclass the headers of each successful response. */
  protected onSuccess?(address: string, response: IncomingMessage): void;

  #stream<Name extends RouteName, Line>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
    options: WatchOptions,
  ): Promise<StreamResult<Line>> {
    const { clock, maxLineBytes = 64 << 20 } = this.#options;
    return this.#request<Name, StreamResult<Line>>(
      address,
      name,
      input,
      { ...options, timeoutMs: options.silenceMs },
      (response) => ({
        kind: 'ok',
        lines: readLines(response, clock, options.silenceMs, maxLineBytes),
      }),
    );
  }

  /**
   * Resolves with the first of: the response, an error, the timeout, an abort. `openStream` takes
   * over a successful response; if it is null, the body is parsed as JSON.
   */
  #request<Name extends RouteName, Result>(
    address: string,
    name: Name,
    input: RequestInput<Name>,
    options: RequestOptions,
    openStream: ((response: IncomingMessage) => Result) | null,
  ): Promise<Result | CallFailure> {
    const outgoing = encodeRequest(name, input);
    if (outgoing.kind === 'rejected') return Promise.resolve(outgoing);
    if (this.#closing.signal.aborted) return Promise.resolve(unreachable(false, 'closed'));
    if (options.signal?.aborted === true) return Promise.resolve(unreachable(false, 'aborted'));

    const takenOver = this.callWithoutHttp?.(address, name, input, outgoing.body, options);
    if (takenOver != null) return takenOver as Promise<Result | CallFailure>;

    let pool: ConnectionPool;
    try {
      pool = this.getOrCreatePool(
        address,
        openStream !== null ? 'stream' : getPoolKind(name, input.query),
        options.getPatience?.(),
      );
    } catch (error) {
      return Promise.resolve(toUnreachable(false, error, address));
    }

    return this.#exchange(address, pool, outgoing, options, openStream);
  }

  /** Waits for a connection of the pool, sends the request, and receives the response. */
  #exchange<Result>(
    address: string,
    pool: ConnectionPool,
    outgoing: EncodedRequest,
    options: RequestOptions,
    openStream: ((response: IncomingMessage) => Result) | null,
  ): Promise<Result | CallFailure> {
    const { clock, onDate } = this.#options;
    const { signal, timeoutMs, isBackground = false } = options;
    const startedAt = clock.nowMs();
    const deadlineAt = startedAt + timeoutMs;

    return new Promise((resolve) => {
      let request: ClientRequest | null = null;
      let hasResponse = false;
      const cleanUp = (): void => {
        timer.cancel();
        signal?.removeEventListener('abort', onAbort);
        pool.forget(start);
      };

      const fail = (error: unknown, cause?: 'timeout'): void => {
        // The pool gives a request its socket only after the handshake.
        const wasSent = request?.socket != null;
        resolve(this.#toFailure(wasSent, error, address));
        cleanUp();

        const mayReuseConnection = cause === 'timeout' && openStream === null;
        if (mayReuseConnection && request !== null) pool.giveUp(request);
        else request?.destroy();
      };
      const onAbort = (): void => fail('aborted');

      const onResponse = (response: IncomingMessage): void => {
        hasResponse = true;
        const isSuccess = (response.statusCode ?? 0) < 300;
        if (isSuccess) this.#servedAddresses.add(address);
        if (isSuccess) this.onSuccess?.(address, response);
        onDate?.(response.headers.date);
        response.on('error', fail).on('close', cleanUp);

        if (openStream !== null && isSuccess) {
          timer.cancel();
          resolve(openStream(response));
        } else {
          const { socket } = response;
          this.#readBody(address, outgoing, response, (result) => {
            const missedLeader = result.kind === 'rejected' && result.problem.code === 'noLeader';
            if (missedLeader && options.forwarded === true) this.#hangUp(pool, socket);
            resolve(result as Result | CallFailure);
          });
        }
      };

      const start = (): void => {
        try {
          request = this.#send(pool, outgoing, options, deadlineAt - clock.nowMs())
            .on('response', onResponse)
            .on('error', fail)
            .once('close', pool.release);
          if (isBackground) request.once('socket', (socket) => socket.unref());
        } catch (error) {
          pool.release();
          fail(error);
        }
      };

      const timer = clock.after(timeoutMs, () => {
        // A proxy may have silently forgotten this connection, and the other idle ones with it. A
        // manager that is merely slow keeps the connections on which it has answered meanwhile.
        const mayBeForgotten = request?.reusedSocket === true && !hasResponse;
        if (mayBeForgotten) this.#closeIdleSockets(pool.url, startedAt);

        const { hostname } = pool.url;
        const awaitsLookup = request?.socket == null && hostNames.isLookingUp(hostname);
        const cause = awaitsLookup ? `: the lookup of ${hostname} is still waiting` : '';
        fail(`no response within ${Math.round(timeoutMs)} ms${cause}`, 'timeout');
      });
      if (isBackground) timer.unref?.();
      signal?.addEventListener('abort', onAbort);
      pool.acquire(start, isBackground);
    });
  }

  /**
   * A follower has reached a manager that does not lead. The leader's name may have led to another
   * manager when these connections were opened, so the next call must look the name up again.
   */
  #hangUp({ url }: ConnectionPool, socket: Socket): void {
    socket.destroy();
    this.#closeIdleSockets(url);
  }

  /** Closes idle connections in all pools of one manager. */
  #closeIdleSockets({ origin }: URL, unusedSince?: number): void {
    for (const pool of this.#pools.values()) {
      if (pool.url.origin === origin) pool.closeIdleSockets(unusedSince);
    }
  }

  /** `#servedAddresses` explains why an untrusted certificate is not always a permanent error. */
  #toFailure(wasSent: boolean, error: unknown, address: string): CallFailure {
    const failure = toUnreachable(wasSent, error, address);
    const isKnownProxy = this.usesSystemCas && this.#servedAddresses.has(address);
    const isTemporary = isKnownProxy && failure.permanent?.code === 'certificateUntrusted';
    return isTemporary ? unreachable(failure.sent, failure.reason) : failure;
  }

  /** Collects the whole body, and parses it as a response or an error. */
  #readBody(
    address: string,
    outgoing: EncodedRequest,
    response: IncomingMessage,
    resolve: (result: RequestResult<RouteName>) => void,
  ): void {
    const {
      parseNumber = toBigInt,
      maxResponseBytes = MAX_RESPONSE_BYTES,
      decodePayloads = (body) =>
        decodeToValues(body, (payload) => decodeValue(payload, parseNumber)),
    } = this.#options;
    const label = `${outgoing.label} at ${address}`;
    const chunks: Buffer[] = [];
    let bytes = 0;

    response.on('data', (chunk: Buffer) => {
      chunks.push(chunk);
      bytes += chunk.length;
      if (bytes <= maxResponseBytes) return;
      const detail = `${label}: the response is larger than ${maxResponseBytes} bytes`;
      resolve(rejected('internal', detail));
      response.destroy();
    });

    response.on('end', () => {
      const result = parseResponse(label, response.statusCode ?? 0, chunks, bytes, {
        contentType: response.headers['content-type'],
        retryAfter: response.headers['retry-after'],
        hasServed: this.#servedAddresses.has(address),
      });
      if (result.kind === 'ok') decodePayloads(result.response);
      const isBusy = result.kind === 'ok' && response.headers[BUSY_HEADER] === '1';
      resolve(isBusy ? { ...result, isBusy } : result);
    });
  }

  /** Throws if a header has an invalid character. */
  #send(
    { agent, url }: ConnectionPool,
    { method, target, body }: EncodedRequest,
    options: RequestOptions,
    leftMs: number,
  ): ClientRequest {
    const { token } = this.#options;
    const authorization = options.authorization ?? (token === undefined ? null : bearer(token));
    // An array of names and values would be faster, but OpenTelemetry's HTTP instrumentation
    // garbles such arrays.
    const headers: Record<string, string | number> = { host: url.host, [PAYLOADS_HEADER]: '1' };
    headers[ZSTD_HEADER] = '1';
    headers[TIMEOUT_HEADER] = Math.round(leftMs);
    if (method !== 'GET') headers['content-length'] = Buffer.byteLength(body ?? '');
    if (body !== null) headers['content-type'] = 'application/json';
    if (authorization !== null) headers['authorization'] = authorization;
    if (options.forwarded === true) headers[FORWARDED_HEADER] = '1';
    if (options.getPatience !== undefined) headers[PATIENCE_HEADER] = options.getPatience();
    if (options.maxLogBytes !== undefined) headers[LOG_BYTES_HEADER] = options.maxLogBytes;
    if (options.stamp !== undefined) Object.assign(headers, toStampHeaders(options.stamp));

    return endWithLocalToken(httpRequest({ agent, method, path: target, headers }), body);
  }

  protected getOrCreatePool(address: string, kind: PoolKind, patience = ''): ConnectionPool {
    // Only the short calls of users compete for a few connections during a flood.
    const key = `${this.#generation} ${kind} ${kind === 'short' ? patience : ''} ${address}`;
    let pool = this.#pools.get(key);
    if (pool === undefined) {
      const { maxConnections = 128, maxPollConnections = 256 } = this.#options;
      const limits = {
        short: maxConnections,
        worker: maxConnections,
        poll: maxPollConnections,
        reader: maxPollConnections,
        stream: null,
      };
      const hasShortCalls = kind === 'short' || kind === 'worker';
      pool = new ConnectionPool(address, limits[kind], this.#options, hasShortCalls);
      this.#pools.set(key, pool);
    }
    return pool;
  }
}

/** Each kind of call has its own connections to a manager, so that no kind can block another. */
type PoolKind = 'short' | 'worker' | 'poll' | 'reader' | 'stream';

/** A client may follow the output of hundreds of tasks, which must not delay its other calls. */
const READER_ROUTES: ReadonlySet<RouteName> = new Set(['getLog', 'getFiles', 'getStream']);

/** The reports that a follower forwards must not wait behind forwarded submits. */
function getPoolKind(name: RouteName, query: unknown): PoolKind {
  if ((routes[name] as Route).role === 'worker') return 'worker';
  if (READER_ROUTES.has(name)) return 'reader';
  return isLongPoll(routes[name], query) ? 'poll' : 'short';
}

/** Parses NDJSON with back-pressure. Also ends at an invalid line, or after `silenceMs` idle. */
function readLines<Line>(
  response: IncomingMessage,
  clock: Clock,
  silenceMs: number,
  maxLineBytes: number,
): AsyncIterable<Line> {
  const splitter = new LineSplitter(maxLineBytes);
  const lines = new LineQueue<Line>({
    onFull: () => response.pause(),
    onDrained: () => response.resume(),
    onLeft: () => response.destroy(),
  });

  let activeAt = clock.nowMs();
  const checkSilence = (): void => {
    // While a slow reader has paused the stream, silence is normal.
    const silentMs = response.isPaused() ? 0 : clock.nowMs() - activeAt;
    if (silentMs >= silenceMs) response.destroy();
    else timer = clock.after(silenceMs - silentMs, checkSilence);
  };
  let timer = clock.after(silenceMs, checkSilence);
  response.on('resume', () => {
    activeAt = clock.nowMs();
  });

  response.on('data', (chunk: Buffer) => {
    activeAt = clock.nowMs();
    try {
      // A line that is too long has no text, so parsing it throws as for any invalid line.
      for (const { text } of splitter.push(chunk)) lines.push(JSON.parse(text ?? '') as Line);
    } catch {
      // End the queue at once, so that the reader gets no line from after the invalid line.
      lines.end();
      response.destroy();
    }
  });

  response.socket.on('close', () => timer.cancel());
  response.on('close', () => lines.end());
  return lines;
}
