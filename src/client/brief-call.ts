import type { Agent, ClientRequest, IncomingMessage, request as sendRequest } from 'node:http';
import type { RequestOptions } from 'node:https';
import { type Clock, systemClock } from '../clock.js';
import type { CallOptions, Calls, CallResult, Watched, WatchOptions } from '../protocol/call.js';
import type { EventLine } from '../protocol/events.js';
import type { CallInput } from '../protocol/http.js';
import type { RouteName } from '../protocol/routes.js';
import { bearer } from '../protocol/token.js';
import { broken, unreachable } from './answer.js';
import { Exchange, type ExchangeControl } from './exchange.js';
import type { StreamControl } from './watch-stream.js';
import { type Trust, trustOf } from './trust.js';
import { type Outgoing, requestOf, withAuthorization } from './request.js';

export interface BriefCallOptions {
  readonly connectTimeoutMs?: number;
  readonly answerBytesMax?: number;
  readonly clock?: Clock;
  readonly token?: string;
  readonly trust?: Trust;
  /** Gets the header `date` of each answer. */
  readonly onDate?: (date: string | undefined) => void;
}

/** For a process that makes a few calls and ends, such as a command. It uses Node's own HTTP client, which loads in a tenth of the time of undici but is slower per request. */
export function createBriefCall(options: BriefCallOptions = {}): Calls {
  return new BriefCall(options);
}

/** Receives the events of a request. Exchange and WatchStream implement it. */
interface Receiver {
  onRequestStart(control: ExchangeControl & StreamControl): void;
  onResponseStart(control: ExchangeControl & StreamControl, status: number): void;
  onResponseData(control: ExchangeControl & StreamControl, chunk: Buffer): void;
  onResponseEnd(): void;
  onResponseError(control: ExchangeControl & StreamControl, error: Error): void;
}

const LINE_BYTES_MAX = 1 << 20;

interface Transport {
  readonly request: typeof sendRequest;
  readonly agent: Agent;
}

class BriefCall implements Calls {
  private readonly connectTimeoutMs: number;
  private readonly answerBytesMax: number;
  private readonly clock: Clock;
  private readonly authorization: string | null;
  private readonly trust: Trust;
  private readonly transports = new Map<string, Promise<Transport>>();
  private readonly onDate: (date: string | undefined) => void;
  private readonly following = new Set<() => void>();
  private readonly closing = new AbortController();

  constructor(options: BriefCallOptions) {
    this.onDate = options.onDate ?? (() => {});
    this.connectTimeoutMs = options.connectTimeoutMs ?? 2000;
    this.answerBytesMax = options.answerBytesMax ?? 256 << 20;
    this.clock = options.clock ?? systemClock;
    this.trust = options.trust ?? trustOf(options.token, this.closing.signal);
    this.authorization = options.token === undefined ? null : bearer(options.token);
  }

  call<Name extends RouteName>(address: string, name: Name, input: CallInput<Name>, options: CallOptions): Promise<CallResult<Name>> {
    return new Promise((resolve) => {
      const outgoing = requestOf(name, input, options.forwarded === true);
      if (outgoing.kind === 'refused') {
        resolve(outgoing);
        return;
      }
      const request = { ...outgoing, headers: withAuthorization(outgoing.headers, options.authorization ?? this.authorization) };
      if (this.closed || options.signal?.aborted === true) {
        resolve(unreachable(false, this.closed ? 'closed' : 'aborted'));
        return;
      }
      const exchange = new Exchange<Name>(request.label, address, this.clock, options.timeoutMs, this.answerBytesMax, options.signal ?? null, resolve);
      this.send(address, request, exchange).catch((error: unknown) => exchange.settle(broken(false, error, address)));
    });
  }

  async follow(address: string, input: CallInput<'watchEvents'>, options: WatchOptions): Promise<Watched<EventLine>> {
    const request = requestOf('watchEvents', input, false);
    if (request.kind === 'refused') return request;
    if (this.closed || options.signal.aborted) return unreachable(false, this.closed ? 'closed' : 'aborted');
    const { WatchStream } = await import('./watch-stream.js');
    return new Promise((resolve) => {
      let sent: ClientRequest | null = null;
      let over = false;
      const end = (): void => stream.end('closed');
      const stream = new WatchStream<EventLine>(request.label, address, this.clock, options.silenceMs, LINE_BYTES_MAX, options.signal, resolve, () => {
        over = true;
        this.following.delete(end);
        sent?.destroy();
      });
      this.following.add(end);
      const headers = withAuthorization(request.headers, options.authorization ?? this.authorization);
      this.send(address, { ...request, headers }, stream).then(
        (started) => {
          sent = started;
          if (over) started.destroy();
        },
        (error: unknown) => stream.fail(error),
      );
    });
  }

  private get closed(): boolean {
    return this.closing.signal.aborted;
  }

  async close(): Promise<void> {
    this.closing.abort();
    for (const end of [...this.following]) end();
    for (const transport of this.transports.values()) (await transport).agent.destroy();
  }

  private async send(address: string, { method, target, headers, body }: Outgoing, exchange: Receiver): Promise<ClientRequest> {
    const { protocol, origin } = new URL(address);
    const { request, agent } = await this.transport(protocol);
    const tls = protocol === 'https:' ? ((await this.trust(origin)) as RequestOptions) : {};
    if (this.closed) throw new Error('closed');
    const sent = request(new URL(target, origin), { ...tls, method, agent });
    let answer: IncomingMessage | null = null;
    const control: ExchangeControl & StreamControl = {
      abort: (reason) => void sent.destroy(reason),
      pause: () => void answer?.pause(),
      resume: () => void answer?.resume(),
    };
    const connecting = this.clock.after(this.connectTimeoutMs, () => sent.destroy(new Error(`no connection within ${this.connectTimeoutMs} ms`)));
    const connected = (): void => {
      connecting.cancel();
      try {
        exchange.onRequestStart(control);
      } catch (error) {
        sent.destroy(error as Error);
      }
    };
    sent.on('socket', (socket) => {
      if (socket.connecting) socket.once(protocol === 'https:' ? 'secureConnect' : 'connect', connected);
      else connected();
    });
    sent.on('response', (response) => {
      this.onDate(response.headers.date);
      answer = response;
      exchange.onResponseStart(control, response.statusCode ?? 0);
      response.on('data', (chunk: Buffer) => exchange.onResponseData(control, chunk));
      response.on('end', () => exchange.onResponseEnd());
      response.on('error', (error) => exchange.onResponseError(control, error));
    });
    sent.on('error', (error) => exchange.onResponseError(control, error));
    sent.on('close', () => connecting.cancel());
    for (let at = 0; at < headers.length; at += 2) sent.setHeader(headers[at] as string, headers[at + 1] as string);
    sent.end(body ?? undefined);
    return sent;
  }

  /** node:https loads all of TLS, so it is imported only for an https address. */
  private transport(protocol: string): Promise<Transport> {
    let found = this.transports.get(protocol);
    if (found === undefined) {
      const loaded = protocol === 'https:' ? import('node:https') : import('node:http');
      found = loaded.then((http) => ({ request: http.request as typeof sendRequest, agent: new http.Agent({ keepAlive: true }) }));
      this.transports.set(protocol, found);
    }
    return found;
  }
}
