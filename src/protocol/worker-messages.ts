import type { ClusterMark } from './timeline.js';
import type { Problem } from './errors.js';
import type { CallInput } from './http.js';
import type { LogAnswer, LogQuestion } from './log-schemas.js';
import type { AssignmentLine } from './worker-schemas.js';

/**
 * The protocol between a worker and a manager, over a WebSocket that stays open
 * (docs/decisions/0012-worker-connections.md). Each message is a JSON object. Calls have the same
 * inputs and answers as in the HTTP API.
 */
export const LINE_PATH = '/v1/line';
/** The routes that can be called over a line. */
export const LINE_ROUTES = [
  'registerNode',
  'reportNode',
  'getNode',
  'leaveNode',
  'watchAssignments',
] as const;
export type LineRoute = (typeof LINE_ROUTES)[number];

export type FromWorker =
  /**
   * Asks for a `leader` message, and keeps a silent line alive. `cluster` and `node` are those of
   * the worker's registration.
   */
  | { readonly hello: true; readonly cluster?: ClusterMark; readonly node?: string }
  /** The worker chooses the `id`, and the answer has the same one. */
  | { readonly id: number; readonly call: LineRoute; readonly input: CallInput<LineRoute> }
  /** Ends the stream with this id. */
  | { readonly stop: number }
  /**
   * A heartbeat. `got` is how many assignment lines have arrived over this connection. If the
   * worker is lost, it never started assignments in later lines.
   */
  | { readonly beat: Beat; readonly got: number }
  | Told;

/** The answer to `ask`. */
export interface Told {
  readonly told: number;
  readonly log: LogAnswer;
}
/**
 * A question to the worker. The manager chooses the number `ask`, and the answer has the same one.
 */
export interface Ask {
  readonly ask: number;
  readonly log: LogQuestion;
}

/** A heartbeat. `stillMs` is how long a handler has blocked the worker's main loop, or 0. */
export interface Beat {
  readonly nodeId: string;
  readonly session: number;
  readonly stillMs: number;
}

/** `id` is always the first key, so that the message can be forwarded without parsing it. */
export type FromManager =
  | { readonly id: number; readonly answer: unknown }
  | { readonly id: number; readonly problem: Problem }
  /** A line of watchAssignments. The answer to that call is null, and comes first. */
  | { readonly id: number; readonly line: AssignmentLine }
  | { readonly id: number; readonly end: true }
  | { readonly leader: LeaderWord }
  | Ask;

/** Who leads, as this manager knows it. Sent as the answer to `hello`, and after each change. */
export interface LeaderWord {
  readonly term: number;
  /** The base URL of the leader's API, or null if this manager knows no leader. */
  readonly address: string | null;
  /**
   * This manager leads, and the worker can register now. A new leader invites its workers one after
   * the other.
   */
  readonly ready: boolean;
}

/** A connection that delivers texts in order, or breaks. */
export interface Wire {
  /** Calls `written` when the text has left the memory of this process, or the connection broke. */
  send(text: string, written?: () => void): void;
  /**
   * Sends buffered messages now, instead of together with the next ones. Missing if nothing is
   * buffered.
   */
  flush?(): void;
  /** Closes the connection. `onClosed` follows. */
  close(): void;
}

/** The events of a wire. `onClosed` is called exactly once, and is the last one. */
export interface WireEvents {
  onOpen(): void;
  onText(text: string): void;
  /** `reason` is a readable text. `lasting` is set if another try cannot succeed. */
  onClosed(reason: string, lasting?: Problem): void;
}

/**
 * Opens a wire to the manager with this base URL. `cluster` is the id of the worker's cluster, or
 * null. A manager with an empty disk refuses the connection, but learns from the id that a cluster
 * exists, and does not found another one.
 */
export type Dial = (address: string, events: WireEvents, cluster: string | null) => Wire;
