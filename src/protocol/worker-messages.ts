import type { ClusterMark } from './timeline.js';
import type { Problem } from './errors.js';
import type { CallInput } from './http.js';
import type { LogResponse, LogRequest } from './log-schemas.js';
import type { AssignmentUpdate } from './worker-schemas.js';

/**
 * The protocol between a worker and a manager, over a WebSocket that stays open
 * (docs/decisions/0012-worker-connections.md). Each message is a JSON object. Calls have the same
 * inputs and answers as in the HTTP API.
 */
export const WORKER_CONNECT_PATH = '/v1/workers/connect';
/** The routes that can be called over a line. */
export const WORKER_ROUTES = [
  'registerNode',
  'reportNode',
  'getNode',
  'leaveNode',
  'watchAssignments',
] as const;
export type WorkerRoute = (typeof WORKER_ROUTES)[number];

export type FromWorker =
  /**
   * Asks for a `leader` message, and keeps a silent line alive. `cluster` and `node` are those of
   * the worker's registration.
   */
  | { readonly hello: true; readonly cluster?: ClusterMark; readonly node?: string }
  /** The worker chooses the `id`, and the answer has the same one. */
  | { readonly id: number; readonly call: WorkerRoute; readonly input: CallInput<WorkerRoute> }
  /** Ends the stream with this id. */
  | { readonly stop: number }
  /**
   * A heartbeat. `updatesReceived` is how many assignment lines have arrived over this connection. If the
   * worker is lost, it never started assignments in later lines.
   */
  | { readonly heartbeat: Heartbeat; readonly updatesReceived: number }
  | WorkerResponse;

/** The answer to `requestId`. */
export interface WorkerResponse {
  readonly responseTo: number;
  readonly log: LogResponse;
}
/**
 * A question to the worker. The manager chooses the number `requestId`, and the answer has the same one.
 */
export interface ManagerRequest {
  readonly requestId: number;
  readonly log: LogRequest;
}

/** A heartbeat. `blockedMs` is how long a handler has blocked the worker's main loop, or 0. */
export interface Heartbeat {
  readonly nodeId: string;
  readonly session: number;
  readonly blockedMs: number;
}

/** `id` is always the first key, so that the message can be forwarded without parsing it. */
export type FromManager =
  | { readonly id: number; readonly response: unknown }
  | { readonly id: number; readonly problem: Problem }
  /** A line of watchAssignments. The answer to that call is null, and comes first. */
  | { readonly id: number; readonly update: AssignmentUpdate }
  | { readonly id: number; readonly end: true }
  | { readonly leader: LeaderInfo }
  | ManagerRequest;

/** Who leads, as this manager knows it. Sent as the answer to `hello`, and after each change. */
export interface LeaderInfo {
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
export interface Socket {
  /** Calls `onWritten` when the text has left the memory of this process, or the connection broke. */
  send(text: string, onWritten?: () => void): void;
  /**
   * Sends buffered messages now, instead of together with the next ones. Missing if nothing is
   * buffered.
   */
  flush?(): void;
  /** Closes the connection. `onClosed` follows. */
  close(): void;
}

/** The events of a wire. `onClosed` is called exactly once, and is the last one. */
export interface SocketEvents {
  onOpen(): void;
  onText(text: string): void;
  /** `reason` is a readable text. `permanentError` is set if another try cannot succeed. */
  onClosed(reason: string, permanentError?: Problem): void;
}

/**
 * Opens a wire to the manager with this base URL. `cluster` is the id of the worker's cluster, or
 * null. A manager with an empty disk refuses the connection, but learns from the id that a cluster
 * exists, and does not found another one.
 */
export type Dial = (address: string, events: SocketEvents, cluster: string | null) => Socket;
