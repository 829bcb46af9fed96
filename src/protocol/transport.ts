import type { Problem } from './errors.ts';
import type { EventLine } from './events.ts';
import type { RequestInput, ResponseOf } from './http.ts';
import type { WriteStamp } from './late-write-headers.ts';
import type { RouteName } from './routes.ts';
import type { AssignmentUpdate } from './schemas/workers.ts';

/** The manager did not respond. */
export interface Unreachable {
  readonly kind: 'unreachable';
  /** If false, the request did not reach the manager. */
  readonly sent: boolean;
  readonly reason: string;
  /** Set if no retry can succeed: the manager belongs to another cluster, or does not use TLS. */
  readonly permanent?: Problem;
  /** Set if a proxy responded instead of the manager: how long the proxy asks to wait, or 0. */
  readonly retryAfterMs?: number;
}

/** `rejected` means that the manager responded with a problem document. */
export type CallFailure = { readonly kind: 'rejected'; readonly problem: Problem } | Unreachable;

/** `isBusy` is set if the request had to wait long for its turn at an overloaded manager. */
export type RequestResult<Name extends RouteName> =
  | { readonly kind: 'ok'; readonly response: ResponseOf<Name>; readonly isBusy?: true }
  | CallFailure;

export interface RequestOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
  /** Set by a follower that passes a request on, so that the request is not forwarded again. */
  readonly forwarded?: boolean;
  /**
   * In a forwarded call, returns the current value for PATIENCE_HEADER. Calls with different values
   * use different connections, so that a polite caller does not wait behind a flood.
   */
  readonly getPatience?: (() => string) | undefined;
  /** Lets the leader refuse this write if it arrives late. */
  readonly stamp?: WriteStamp | undefined;
  /** Asks for a large page of a log, of up to this size (log-frames.ts). */
  readonly maxLogBytes?: number | undefined;
  /** If true, the open request does not keep the process from ending. */
  readonly isBackground?: boolean;
  /** The original caller's header, in a forwarded call. Default: the transport's own token. */
  readonly authorization?: string | null;
}

export type StreamResult<Line> =
  { readonly kind: 'ok'; readonly lines: AsyncIterable<Line> } | CallFailure;

export interface WatchOptions {
  /** The stream ends after this long without a byte. */
  readonly silenceMs: number;
  readonly signal: AbortSignal;
  readonly authorization?: string | null;
}

/**
 * The port through which clients, workers and followers call a manager. The real transport uses
 * HTTP (src/client/transport/http-call.ts), and the simulation's transport has a faulty network.
 * `address` is a base URL such as http://127.0.0.1:7101. The methods never reject.
 */
export interface Transport {
  /** @internal Whether HTTPS servers are verified with the system's CAs instead of a pinned CA. */
  readonly usesSystemCas?: boolean;
  /** @internal Whether an address without a scheme means https. */
  readonly usesTls?: boolean;
  /**
   * Makes one call, without retries. Resolves with the response, the problem, or `unreachable`
   * after at most `timeoutMs`.
   * @internal
   */
  call<Name extends RouteName>(
    address: string,
    route: Name,
    input: RequestInput<Name>,
    options: RequestOptions,
  ): Promise<RequestResult<Name>>;
  /**
   * Opens the stream of watchAssignments. The iterable ends with the stream, also after an error,
   * or after `silenceMs` without a byte.
   * @internal
   */
  watch(
    address: string,
    input: RequestInput<'watchAssignments'>,
    options: WatchOptions,
  ): Promise<StreamResult<AssignmentUpdate>>;
  /**
   * Opens the stream of watchEvents. Optional, because only readers of events need it.
   * @internal
   */
  follow?(
    address: string,
    input: RequestInput<'watchEvents'>,
    options: WatchOptions,
  ): Promise<StreamResult<EventLine>>;
  /** Closes all connections. */
  close(): Promise<void>;
}

/** The part of the port that clients need. */
export type UnaryTransport = Omit<Transport, 'watch'>;
