import type { ClusterRef } from '../../protocol/cluster-timeline.ts';
import type { Problem } from '../../protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../../protocol/http.ts';
import type { RouteName } from '../../protocol/routes.ts';
import type { ExecRequest, ExecResponse } from '../../protocol/schemas/exec.ts';
import type { LogRequest, LogResponse } from '../../protocol/schemas/logs.ts';
import type { ReportsBody } from '../../protocol/schemas/workers.ts';
import type { CallFailure, Transport } from '../../protocol/transport.ts';
import type { SharedLease } from '../shared/lease.ts';

/**
 * The port through which a worker reaches the managers. The real one keeps WebSockets open. The
 * simulation has one with a faulty network. Addresses are base URLs such as http://127.0.0.1:7101.
 */
export interface ConnectionPort extends Transport {
  /** Overrides the shortest time between reports that carry only progress. */
  readonly progressIntervalMs?: number;
  /** Resolves to the manager to register with, or to null on timeout or close. */
  findLeader(timeoutMs: number): Promise<string | null>;
  /** Records why a manager could not serve this worker, and the `leader` that it suggested. */
  markFailed(address: string, status: string, leader?: string | null): void;
  /** Adds managers of the same cluster, and after a registration the cluster itself. */
  addManagers(addresses: readonly string[], cluster?: ClusterRef): void;
  /** Starts heartbeats, which continue while the main loop is blocked. null stops them. */
  setHeartbeat(config: HeartbeatConfig | null): void;
  /**
   * Acquires the lease of an exclusive attempt, and calls `onAcquired` when the leader has granted
   * it. The lease is renewed until it is released or the heartbeats are stopped, even while the
   * main loop is blocked.
   */
  holdLease(terms: LeaseTerms, onAcquired: () => void): SharedLease;
  /**
   * Called before a prefetched attempt starts. Returns false if the connection thread has already
   * handed the attempt back to the leader, because the main loop was blocked. `unsent` has the
   * unreported outcomes of earlier attempts, which the connection thread will report if this
   * attempt blocks the main loop.
   */
  claimPrefetched?(epoch: number, unsent: readonly ReportedItem[]): boolean;
  /** Replaces the token for later connections and certificates. */
  setToken?(token: string): void;
  /** Sets the listener that gets all managers whenever they change after a registration. */
  onManagers?(listener: (addresses: readonly string[]) => void): void;
  /** Sets the listener that gets the warnings about the worker's credential. */
  onWarning?(listener: (text: string) => void): void;
  /** Sets the handler for log requests from managers. It must not reject. */
  onLog?(readLog: (request: LogRequest) => Promise<LogResponse>): void;
  /** Sets the handler for requests to run commands in instances. The handler must not reject. */
  onExec?(handle: (request: ExecRequest) => Promise<ExecResponse>): void;
  /**
   * For process exit: blocks until the calls have ended, or for `waitMs`, and returns the responses
   * that arrived. With a `timeoutMs` of 0, a call ends as soon as it has been sent.
   */
  callSync?<Name extends RouteName>(
    address: string,
    route: Name,
    inputs: readonly RequestInput<Name>[],
    timeoutMs: number,
    waitMs?: number,
  ): ResponseOf<Name>[];
  /** The last status of each manager, for a log line. */
  summary(): string;
  /** Why the managers permanently reject this worker, or null. */
  permanentError(): Problem | null;
}

/**
 * How long a worker waits for a response. This can be long, because a dead or deposed leader is
 * detected much sooner in other ways. Repeating a call that is merely slow would add to the load
 * that made it slow.
 */
export const CALL_TIMEOUT_MS = 30_000;

/** The status to pass to `markFailed` after a call has failed. */
export const describeFailure = (failure: CallFailure): string =>
  failure.kind === 'unreachable'
    ? `not reached (${failure.reason})`
    : `${failure.problem.code} (${failure.problem.detail})`;

export type ReportedItem = ReportsBody['items'][number];

export interface HeartbeatConfig {
  /** The manager of the session. After a failover, heartbeats go to the new leader at once. */
  readonly address: string;
  readonly nodeId: string;
  /** The number of the node's registration, or 0 before the first registration. */
  readonly session: number;
  /** Set only while a registration awaits its response, to identify this start of the worker. */
  readonly incarnation?: string;
  readonly intervalMs: number;
  /** The connection to `address` is closed when nothing was received for this long. */
  readonly silenceMs: number;
}

export interface LeaseTerms {
  readonly taskId: string;
  readonly epoch: number;
  readonly durationMs: number;
  /** The attempt is told to stop this long before its lease ends. No renewal counts after that. */
  readonly graceMs: number;
}
