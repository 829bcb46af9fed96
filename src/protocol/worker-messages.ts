import type { ClusterRef } from './cluster-timeline.ts';
import type { Problem } from './errors.ts';
import type { RequestInput } from './http.ts';
import { listRoutesWith, type RouteWith } from './routes.ts';
import type { ExecRequest, ExecResponse } from './schemas/exec.ts';
import type { LogRequest, LogResponse } from './schemas/logs.ts';
import type { AssignmentUpdate } from './schemas/workers.ts';

/**
 * The protocol between a worker and a manager, over a WebSocket that stays open
 * (docs/decisions/cluster.md#failover). Each message is a JSON object, except for the frames of
 * log-frames.ts. Calls have the same inputs and responses as in the HTTP API.
 */
export const WORKER_CONNECT_PATH = '/v1/workers/connect';
/** The routes that can be called over a connection. */
export const WORKER_ROUTES = listRoutesWith('onWorkerConnection');
export type WorkerRoute = RouteWith<'onWorkerConnection'>;

export type FromWorker =
  /**
   * Requests a `leader` message; also a keepalive. `cluster` and `node` are from the registration.
   * Without `readsZstd`, a manager of 0.15.0 would convert payloads from zstd to Brotli.
   */
  | {
      readonly hello: true;
      readonly readsZstd?: true;
      readonly cluster?: ClusterRef;
      readonly node?: string;
    }
  /**
   * A call, whose response repeats `id`. `id` must be the first key, so that a manager can reject
   * the call without parsing it.
   */
  | { readonly id: number; readonly call: WorkerRoute; readonly input: RequestInput<WorkerRoute> }
  /** Ends the stream with this id. */
  | { readonly stop: number }
  /**
   * `ack` counts the assignment updates that the worker has received on this connection. If the
   * worker is lost, it cannot have started an attempt from any later update.
   */
  | { readonly heartbeat: WorkerHeartbeat; readonly ack: number }
  | WorkerResponse;

/** The response to a ManagerRequest. */
export type WorkerResponse = { readonly responseTo: number } & (
  | { readonly log: LogResponse }
  | { readonly exec: ExecResponse }
);
/** A request to the worker. The response repeats `requestId` as `responseTo`. */
export type ManagerRequest = { readonly requestId: number } & (
  | { readonly log: LogRequest }
  | { readonly exec: ExecRequest }
);

/** A heartbeat. `blockedMs` is how long a handler has blocked the worker's main loop, or 0. */
export interface WorkerHeartbeat {
  readonly nodeId: string;
  /** 0 before the first registration. */
  readonly session: number;
  /** Sent during a registration, whose session may begin long before the worker learns of it. */
  readonly incarnation?: string;
  readonly blockedMs: number;
}

/** Longer than any valid id. It bounds what a follower forwards. */
const MAX_ID_CHARS = 512;
const isId = (value: unknown): value is string =>
  typeof value === 'string' && value.length <= MAX_ID_CHARS;

/** Returns null unless the value is a heartbeat. Drops unknown fields. */
export function parseHeartbeat(value: unknown): WorkerHeartbeat | null {
  const { nodeId, session, incarnation, blockedMs } = (value ?? {}) as WorkerHeartbeat;
  if (!isId(nodeId) || !Number.isSafeInteger(session) || !Number.isFinite(blockedMs)) return null;
  const heartbeat = { nodeId, session, blockedMs: Math.max(0, Math.round(blockedMs)) };
  return isId(incarnation) ? { ...heartbeat, incarnation } : heartbeat;
}

/** `id` is always the first key, so that the message can be forwarded without parsing it. */
export type FromManager =
  | { readonly id: number; readonly response: unknown }
  | { readonly id: number; readonly problem: Problem }
  /** An update of watchAssignments. The response to that call is null, and comes first. */
  | { readonly id: number; readonly update: AssignmentUpdate }
  | { readonly id: number; readonly end: true }
  /** `release` is that of the manager which sends this message. An unsupported manager may omit it. */
  | { readonly leader: LeaderInfo; readonly release?: string }
  /** The base URLs of all managers, if they have changed since the worker registered. */
  | { readonly managers: readonly string[] }
  /** The response to a `hello` that names another cluster. The manager then closes the connection. */
  | { readonly wrongCluster: string }
  | ManagerRequest;

/** Who leads, as this manager knows it. Sent as the response to `hello`, and after each change. */
export interface LeaderInfo {
  readonly term: number;
  /** The base URL of the leader's API, or null if this manager knows no leader. */
  readonly address: string | null;
  /** This manager leads, and invites the worker to register. Workers are invited gradually. */
  readonly ready: boolean;
}

/** A connection that delivers texts in order, or breaks. */
export interface Socket {
  /** Calls `onWritten` when the text has left this process, or the connection broke. */
  send(text: string, onWritten?: () => void): void;
  /**
   * Sends a large page of a log (log-frames.ts). Only a reader over HTTP asks for one, so a simulated
   * socket needs no such method.
   */
  sendFrame?(frame: Uint8Array): void;
  /** Sends buffered messages now. Absent if the socket does not buffer. */
  flush?(): void;
  /** Closes the connection. `onClosed` follows. */
  close(): void;
}

/** The events of a socket. `onClosed` is called exactly once, and is the last one. */
export interface SocketEvents {
  /** The manager's machine has accepted the connection. Called before `onOpen`, or not at all. */
  onAccepted?(): void;
  onOpen(): void;
  /** Bytes have arrived, maybe only a part of a long text. */
  onBytes?(): void;
  onText(text: string): void;
  /** `reason` is a readable text. `permanentError` is set if a retry cannot succeed. */
  onClosed(reason: string, permanentError?: Problem): void;
}

/**
 * Opens a socket to the manager with this base URL. `cluster` is the id of the worker's cluster, or
 * null. A manager with an empty disk rejects the connection, but learns from the id that a cluster
 * exists, and does not bootstrap another one.
 */
export type Dial = (address: string, events: SocketEvents, cluster: string | null) => Socket;
