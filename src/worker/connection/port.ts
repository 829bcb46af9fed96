import type { CallPort } from '../../protocol/transport.js';
import type { ClusterMark } from '../../protocol/timeline.js';
import type { Problem } from '../../protocol/errors.js';
import type { AnswerOf, CallInput } from '../../protocol/http.js';
import type { LogResponse, LogRequest } from '../../protocol/log-schemas.js';
import type { RouteName } from '../../protocol/routes.js';

/**
 * The port through which a worker reaches the managers. The real one keeps WebSockets open. The
 * simulation has one with a faulty network. Addresses are base URLs such as http://127.0.0.1:7101.
 */
export interface ConnectionPort extends CallPort {
  /**
   * Resolves to the manager with which the worker can register now, or to null after `timeoutMs` or
   * when the port is closed.
   */
  findLeader(timeoutMs: number): Promise<string | null>;
  /**
   * Reports that the manager could not serve this worker, for the reason `status`. `leader` is the
   * leader that this manager named, or null.
   */
  markFailed(address: string, status: string, leader?: string | null): void;
  /** Adds managers of the same cluster, and after a registration the cluster itself. */
  addManagers(addresses: readonly string[], cluster?: ClusterMark): void;
  /**
   * Sends heartbeats to this manager, even while a handler blocks the main loop. null ends them.
   */
  setHeartbeat(config: HeartbeatConfig | null): void;
  /**
   * Sets the function that answers when a manager asks for the output of an attempt. It must not
   * reject.
   */
  onLog?(readLog: (request: LogRequest) => Promise<LogResponse>): void;
  /**
   * For a process that ends now: blocks until all calls are answered, or for `timeoutMs`. Returns
   * the answers that arrived. Missing in the simulation.
   */
  callSync?<Name extends RouteName>(
    address: string,
    route: Name,
    inputs: readonly CallInput<Name>[],
    timeoutMs: number,
  ): AnswerOf<Name>[];
  /** The last status of each manager, for a log line. */
  summary(): string;
  /** Why the managers refuse this worker for good, or null. */
  permanentError(): Problem | null;
}

export interface HeartbeatConfig {
  readonly address: string;
  readonly nodeId: string;
  readonly session: number;
  readonly intervalMs: number;
  /** The line is closed when nothing was received for this long. */
  readonly silenceMs: number;
}
