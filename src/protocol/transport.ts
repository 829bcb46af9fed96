import type { EventLine } from './events.js';
import type { AnswerOf, CallInput } from './http.js';
import type { RouteName } from './routes.js';
import type { Problem } from './errors.js';
import type { AssignmentUpdate } from './worker-schemas.js';

/** The manager did not answer. */
export interface Unreachable {
  readonly kind: 'unreachable';
  /** If false, the request did not reach the manager. */
  readonly sent: boolean;
  readonly reason: string;
  /**
   * Set if another try cannot succeed, because the manager belongs to another cluster or does not
   * use TLS.
   */
  readonly lasting?: Problem;
}

/** refused: the manager answered with a problem document. */
export type CallResult<Name extends RouteName> =
  | { readonly kind: 'ok'; readonly answer: AnswerOf<Name> }
  | { readonly kind: 'refused'; readonly problem: Problem }
  | Unreachable;

export interface CallOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
  readonly forwarded?: boolean;
  /**
   * The header of the original caller, if a manager forwards its call. Default: the header of the
   * port.
   */
  readonly authorization?: string | null;
}

export type Watched<Line> =
  | { readonly kind: 'ok'; readonly lines: AsyncIterable<Line> }
  | { readonly kind: 'refused'; readonly problem: Problem }
  | Unreachable;

export interface WatchOptions {
  readonly silenceMs: number;
  readonly signal: AbortSignal;
  readonly authorization?: string | null;
}

/**
 * The port through which clients, workers and followers call a manager. The real one uses HTTP
 * (src/client/http-call.ts). The simulation has one with a faulty network. `address` is a base URL
 * such as http://127.0.0.1:7101. The methods never reject.
 */
export interface CallPort {
  call<Name extends RouteName>(
    address: string,
    route: Name,
    input: CallInput<Name>,
    options: CallOptions,
  ): Promise<CallResult<Name>>;
  /**
   * Opens the stream of watchAssignments. The iterable ends with the stream, also after an error,
   * or after `silenceMs` without a byte.
   */
  watch(
    address: string,
    input: CallInput<'watchAssignments'>,
    options: WatchOptions,
  ): Promise<Watched<AssignmentUpdate>>;
  /** Opens the stream of watchEvents. Optional, because only readers of events need it. */
  follow?(
    address: string,
    input: CallInput<'watchEvents'>,
    options: WatchOptions,
  ): Promise<Watched<EventLine>>;
  close(): Promise<void>;
}

/** The part of the port that clients need. */
export type Calls = Omit<CallPort, 'watch'>;
