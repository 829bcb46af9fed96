import type { EventLine } from '../../protocol/events.ts';
import type { RequestInput, ResponseOf } from '../../protocol/http.ts';
import type { WriteStamp } from '../../protocol/late-write-headers.ts';
import type { JsonRoute } from '../../protocol/routes.ts';
import type { AssignmentUpdate } from '../../protocol/schemas/workers.ts';
import type { Patience } from '../overload/waitlist.ts';
import type { Caller } from '../shared/roles.ts';

export interface CallContext {
  /** Whether a follower has forwarded the call. It must not be forwarded again. */
  readonly forwarded: boolean;
  /**
   * A follower calls this before it forwards an HTTP request. The returned function tells how long
   * the caller can still wait at an overloaded leader.
   */
  readonly beginForwarding?: (() => () => Patience) | undefined;
  /** Lets the leader refuse this write if it arrives late. */
  readonly stamp?: WriteStamp | undefined;
  /** Set if the caller may get a large page of a log, of up to this size (protocol/log-frames.ts). */
  readonly maxLogBytes?: number | undefined;
  /** Aborted when the caller has disconnected. */
  readonly signal: AbortSignal;
  /** null if the manager requires no tokens. */
  readonly caller: Caller | null;
}

/** The API without HTTP: a function per route. Each takes valid input and throws QuorateError. */
export type ApiHandlers = {
  readonly [Name in JsonRoute]: (
    input: RequestInput<Name>,
    context: CallContext,
  ) => Promise<ResponseOf<Name>>;
} & {
  /** Yields batches of lines until `context.signal` aborts, or a last line gives the reason. */
  readonly watchEvents: (
    input: RequestInput<'watchEvents'>,
    context: CallContext,
  ) => Promise<AsyncIterable<readonly EventLine[]>>;
  /** Ends when `context.signal` aborts, the leader changes, or the session is superseded. */
  readonly watchAssignments: (
    input: RequestInput<'watchAssignments'>,
    context: CallContext,
  ) => Promise<AsyncIterable<AssignmentUpdate>>;
  /** The bytes of a backup file. The backup ends when the reader stops. */
  readonly getBackup: (
    input: RequestInput<'getBackup'>,
    context: CallContext,
  ) => Promise<AsyncIterable<Uint8Array>>;
};

/** Gives a group of handlers their types. handlers/handlers.ts needs a handler for every route. */
export const implement = <Name extends keyof ApiHandlers>(
  handlers: Pick<ApiHandlers, Name>,
): Pick<ApiHandlers, Name> => handlers;
