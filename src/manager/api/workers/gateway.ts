/**
 * Each worker keeps a connection to every manager. Over that connection, the worker learns who
 * leads, sends heartbeats, makes calls, and receives its assignments. protocol/worker-messages.ts
 * defines the messages, and `WorkerGateway` handles them.
 */

import { isDeepStrictEqual } from 'node:util';
import { parseDocument } from '../../../model/util/json-numbers.ts';
import { OWN_RELEASE } from '../../../model/versions.ts';
import type { ClusterRef } from '../../../protocol/cluster-timeline.ts';
import {
  API_ERRORS,
  isPermanent,
  type Problem,
  problem,
  QuorateError,
} from '../../../protocol/errors.ts';
import type { RequestInput } from '../../../protocol/http.ts';
import { routes } from '../../../protocol/routes.ts';
import { ClusterRefSchema } from '../../../protocol/schemas/cluster.ts';
import { Id } from '../../../protocol/schemas/common.ts';
import type { AssignmentUpdate } from '../../../protocol/schemas/workers.ts';
import {
  type LeaderInfo,
  parseHeartbeat,
  type Socket,
  WORKER_CONNECT_PATH,
  WORKER_ROUTES,
  type WorkerHeartbeat,
} from '../../../protocol/worker-messages.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { WorkQueue } from '../../overload/work-queue.ts';
import { LimitedLog } from '../../shared/log-limit.ts';
import { type Caller, requireOwnNode } from '../../shared/roles.ts';
import type { AccessRule } from '../access/authorizer.ts';
import { toWorkerCredential } from '../access/node-owners.ts';
import { reauthorizePeriodically } from '../access/reauthorize.ts';
import type { ApiHandlers, CallContext } from '../api.ts';
import { ENDED } from '../http/context.ts';
import { toProblem } from '../http/errors.ts';
import { getInputParser } from '../http/input.ts';
import { compileValidator } from '../http/validate.ts';
import type { WorkerRequests } from './requests.ts';

const toLeaderMessage = (leader: LeaderInfo): string =>
  JSON.stringify({ leader, release: OWN_RELEASE });

export interface GatewayOptions {
  readonly handlers: ApiHandlers;
  readonly work: WorkQueue;
  /**
   * Called with the cluster that a worker belongs to. Throws if it is not this manager's cluster.
   */
  readonly checkCluster: (cluster: ClusterRef) => void;
  /** Renews leases, here or at the leader. */
  readonly onHeartbeats: (heartbeats: readonly WorkerHeartbeat[]) => void;
  /** The current leader. `ready` means that this manager leads and accepts registrations. */
  readonly leader: () => LeaderInfo;
  /** The base URLs of all managers. */
  readonly managers: () => readonly string[];
  /** Calls `listener` whenever `leader` may have changed. */
  readonly onLeaderChange: (listener: () => void) => void;
  /**
   * Called repeatedly for each node whose worker awaits an invitation to register. The node must
   * not count as lost meanwhile.
   */
  readonly onWaiting: (nodeId: string) => void;
  /** Opens the leader's stream for a worker that cannot reach the leader. Rejects if refused. */
  readonly relay: (
    input: RequestInput<'watchAssignments'>,
    signal: AbortSignal,
    caller: Caller | null,
  ) => Promise<AsyncIterable<AssignmentUpdate>>;
  readonly workerRequests: WorkerRequests;
  readonly limits: { readonly maxBodyBytes: number; readonly maxWorkers: number };
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The pause before workers are notified, so that the phases of an election make one message. */
const NOTIFY_MS = 10;
/**
 * How many connections are told about a new leader at once. The next batch waits in the work queue,
 * behind the registrations of this batch.
 */
const NOTIFY_BATCH_SIZE = 200;
/**
 * How many workers may be invited or registering at once. A higher limit would block the event
 * loop, and a lower limit would cost more round trips.
 */
export const MAX_INVITED = 1024;
/** An invited worker that has not registered after this long loses its turn to the next one. */
const INVITATION_TTL_MS = 250;
const WAITING_REPORT_MS = 250;
/** A follower gathers heartbeats for this long, and passes them on in one message. */
const HEARTBEAT_BATCH_MS = 100;

/** Who may keep a connection open. Each call on it must also pass the rule of its route. */
export const CONNECT_RULE: AccessRule = {
  method: 'GET',
  path: WORKER_CONNECT_PATH,
  role: 'worker',
  scoped: 'filter',
};
const validateCluster = compileValidator(ClusterRefSchema);
const validateId = compileValidator(Id);

/**
 * The leader's own streams (leadership/assignments/watches.ts) track which updates the worker has
 * received. Setting `confirms` promises such a stream a call of `received` for each acknowledged
 * update.
 */
type UpdateStream = AsyncIterable<AssignmentUpdate> & { confirms?: boolean; received?(): void };

interface Connection {
  readonly socket: Socket;
  readonly peer: RemotePeer;
  /** Open streams by request id. */
  readonly streams: Map<number, AbortController>;
  /** The stream of each unacknowledged update, oldest first. */
  readonly unacknowledged: UpdateStream[];
  /** How many updates the worker has acknowledged so far. */
  acknowledgedCount: number;
  openCalls: number;
  /** The term in which a worker registered over this connection, or null if none has. */
  registeredTerm: number | null;
  /** The addresses that the worker has been told, joined by commas. */
  knownManagers: string;
  /** The node that this connection's worker serves, or null until the worker names the node. */
  node: string | null;
}

/** A connected worker. `admit` throws or rejects if its credentials do not satisfy the rule. */
export interface RemotePeer {
  readonly caller: Caller | null;
  readonly admit: ((rule: AccessRule) => Caller | Promise<Caller>) | null;
}
/** The peer of a cluster without authentication. */
export const ANONYMOUS_PEER: RemotePeer = { caller: null, admit: null };

/** The owner of an accepted socket calls these for its events. */
export interface AcceptedConnection {
  /** Takes a binary message. Returns false unless it is a page of a log that was asked for. */
  onFrame(frame: Buffer): boolean;
  /** Calls `onHandled` when the message is no longer needed: for a call, after its response. */
  onMessage(text: string, onHandled?: () => void): void;
  closed(): void;
  /**
   * Whether the worker has been registered before, but gets no assignments from this leader yet.
   */
  isRejoining(): boolean;
}

/**
 * The manager's end of worker connections.
 *
 * After an election, all workers need to register with the new leader, which would be overwhelmed
 * if they came at once. So the leader takes each connection through three stages:
 * - waiting: the worker has not been told that the leader is ready.
 * - invited: the worker has been told, and keeps its turn for INVITATION_TTL_MS.
 * - registering: the worker's `registerNode` call is in progress.
 *
 * No further worker is invited while MAX_INVITED connections are in the last two stages.
 *
 * An *invitation* is simply the message `{ leader }` with `ready: true`. A connection begins to
 * wait when the leader changes (`#refreshLeader`), or when an unregistered worker says hello
 * (`#onHello`), and `#notifyBatch` invites it. The invitation ends when the worker calls
 * `registerNode`, when it expires, when the connection closes, or when the leader changes again.
 *
 * Invitations only set the pace. A worker may register without one, so an expired invitation makes
 * room for the next worker, and need not be repeated.
 */
export class WorkerGateway {
  readonly #options: GatewayOptions;
  readonly #clock: Clock;
  readonly #log: LimitedLog;
  readonly #connections = new Set<Connection>();
  /** Connections not yet notified of the current leader. */
  readonly #waiting = new Set<Connection>();
  /** The time of each open invitation, oldest first. */
  readonly #invited = new Map<Connection, number>();
  /** Registrations in progress. They count against MAX_INVITED however long they take. */
  readonly #registering = new Set<Connection>();
  /** When `onWaiting` is next due. */
  #reportWaitingAt = 0;
  /** The leader that is being announced to workers. It follows a change after NOTIFY_MS. */
  #leader: LeaderInfo = { term: 0, address: null, ready: false };
  /** Only the latest heartbeat of each connection, so no worker can flood Raft's connection. */
  #heartbeats = new Map<Connection, WorkerHeartbeat>();
  /** Whether the next batch of notifications is waiting in the work queue. */
  #isBatchQueued = false;
  #notifyTimer: Timer | null = null;
  #isClosed = false;
  readonly #reauthorization: Timer;

  constructor(options: GatewayOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#log = new LimitedLog(options.logger, options.clock);
    this.#reauthorization = reauthorizePeriodically(this.#clock, this.#connections, (connection) =>
      this.#disconnectIfRevoked(connection),
    );
    options.onLeaderChange(() => this.#notifyLater());
    this.#notifyLater();
  }

  get size(): number {
    return this.#connections.size;
  }

  accept(socket: Socket, peer: RemotePeer = ANONYMOUS_PEER): AcceptedConnection {
    const connection: Connection = {
      socket,
      peer,
      streams: new Map(),
      unacknowledged: [],
      acknowledgedCount: 0,
      openCalls: 0,
      registeredTerm: null,
      knownManagers: '',
      node: null,
    };
    if (this.#isClosed) socket.close();
    else this.#connections.add(connection);

    return {
      onMessage: (text, onHandled) => {
        let call: Promise<void> | undefined;
        try {
          call = this.#onMessage(connection, text);
        } catch (error) {
          // Only a call has a response that could carry the error. A worker of another cluster is
          // told anyway, because its operator has to act.
          const { code, detail } = this.#toProblem('a message', error);
          if (code === 'wrongCluster') {
            socket.send(JSON.stringify({ wrongCluster: detail }));
            socket.flush?.();
          }
          this.#disconnect(connection, detail);
        }
        if (onHandled !== undefined) void Promise.resolve(call).finally(onHandled);
      },
      onFrame: (frame) => this.#options.workerRequests.onFrame(socket, frame),
      closed: () => this.#onClose(connection),
      isRejoining: () =>
        this.#leader.ready && connection.node !== null && connection.streams.size === 0,
    };
  }

  close(): void {
    this.#isClosed = true;
    this.#notifyTimer?.cancel();
    this.#reauthorization.cancel();
    for (const { socket } of this.#connections) socket.close();
  }

  #onClose(connection: Connection): void {
    this.#connections.delete(connection);
    this.#waiting.delete(connection);
    this.#invited.delete(connection);
    this.#registering.delete(connection);
    if (connection.node !== null)
      this.#options.workerRequests.closed(
        connection.node,
        connection.socket,
        getJoinToken(connection),
      );
    for (const stream of connection.streams.values()) stream.abort(ENDED);
    connection.streams.clear();
  }

  #notifyLater(): void {
    if (!this.#isClosed) this.#notifyTimer ??= this.#clock.after(NOTIFY_MS, () => this.#notify());
  }

  /** Runs after a change of the leader, and then for as long as workers wait or are invited. */
  #notify(): void {
    this.#notifyTimer = null;
    this.#refreshLeader();

    const nowMs = this.#clock.nowMs();
    this.#expireInvitations(nowMs);
    this.#notifyBatch();
    this.#reportWaitingNodes(nowMs);
  }

  /** If the leader has changed, every connection must be notified again. */
  #refreshLeader(): void {
    const leader = this.#options.leader();
    if (!isDeepStrictEqual(leader, this.#leader)) {
      this.#leader = leader;
      this.#invited.clear();
      for (const connection of this.#connections) this.#waiting.add(connection);
    }
  }

  #expireInvitations(nowMs: number): void {
    for (const [connection, at] of this.#invited) {
      if (at > nowMs - INVITATION_TTL_MS) break;
      this.#invited.delete(connection);
    }
  }

  #reportWaitingNodes(nowMs: number): void {
    if (!this.#leader.ready || nowMs < this.#reportWaitingAt) return;
    this.#reportWaitingAt = nowMs + WAITING_REPORT_MS;
    for (const { node } of this.#waiting) if (node !== null) this.#options.onWaiting(node);
  }

  #notifyBatch(): void {
    if (this.#waiting.size + this.#invited.size > 0) this.#notifyLater();
    if (this.#isBatchQueued) return;

    const leader = this.#leader;
    const text = toLeaderMessage(leader);
    let notified = 0;
    for (const connection of this.#waiting) {
      const isAtLimit = leader.ready && this.#invited.size + this.#registering.size >= MAX_INVITED;
      if (notified >= NOTIFY_BATCH_SIZE || isAtLimit) break;

      this.#waiting.delete(connection);
      if (leader.ready) this.#invited.set(connection, this.#clock.nowMs());
      connection.socket.send(text);
      notified += 1;
    }
    if (notified < NOTIFY_BATCH_SIZE) return;

    this.#isBatchQueued = true;
    void this.#options.work.yield('control').then(() => {
      this.#isBatchQueued = false;
      this.#notifyBatch();
    });
  }

  /** If the message is a call, returns a promise that resolves after the response. */
  #onMessage(connection: Connection, text: string): Promise<void> | undefined {
    if (!this.#connections.has(connection)) return;

    let message: Partial<Record<string, unknown>>;
    try {
      message = parseDocument(text) as typeof message;
      if (typeof message !== 'object' || message === null) throw new TypeError('not an object');
    } catch {
      this.#disconnect(connection, 'a message is not a JSON object');
      return;
    }

    const { id, call, heartbeat, ack, stop, responseTo } = message;
    const isCall = typeof id === 'number' && Number.isSafeInteger(id) && id >= 0;
    if (isCall) return this.#call(connection, id, call, message.input);

    if (heartbeat !== undefined) this.#onHeartbeat(connection, heartbeat, ack);
    else if (typeof stop === 'number') connection.streams.get(stop)?.abort(ENDED);
    else if (message.hello === true) this.#onHello(connection, message);
    else if (responseTo !== undefined)
      this.#onResponse(connection, responseTo, message.exec ?? message.log);
    else this.#disconnect(connection, 'unknown message type');
    return undefined;
  }

  #onResponse(connection: Connection, requestId: unknown, response: unknown): void {
    const { workerRequests } = this.#options;
    const validationError = workerRequests.onResponse(connection.socket, requestId, response);
    if (validationError !== null) this.#disconnect(connection, validationError);
  }

  #disconnect({ socket }: Connection, reason: string): void {
    this.#log.log('disconnect', 'warn', `a worker connection was closed: ${reason}`);
    socket.close();
  }

  #onHello(connection: Connection, { cluster, node }: Partial<Record<string, unknown>>): void {
    // All fields are optional. A validator returns null for a valid value.
    if (validateCluster(cluster) === null) this.#options.checkCluster(cluster as ClusterRef);
    if (validateId(node) === null && node !== connection.node)
      this.#bindNode(connection, node as string);

    const needsInvitation = this.#leader.ready && connection.registeredTerm !== this.#leader.term;
    if (needsInvitation) {
      this.#waiting.add(connection);
      this.#notifyBatch();
      // The worker is still queued. Respond anyway, or it would reconnect and lose its position.
      if (this.#waiting.has(connection))
        connection.socket.send(toLeaderMessage({ ...this.#leader, ready: false }));
    } else connection.socket.send(toLeaderMessage(this.#leader));
  }

  /**
   * Routes requests for this node to the connection. This is called only when the connection names
   * a different node than before. A worker that has lost its node to another worker keeps naming
   * that node, and must not win the requests back.
   */
  #bindNode(connection: Connection, node: string): void {
    requireOwnNode(connection.peer.caller, node);
    const { workerRequests } = this.#options;
    if (connection.node !== null)
      workerRequests.closed(connection.node, connection.socket, getJoinToken(connection));
    connection.node = node;
    workerRequests.opened(node, connection.socket, getJoinToken(connection));
  }

  #onHeartbeat(connection: Connection, value: unknown, ack: unknown): void {
    const heartbeat = parseHeartbeat(value);
    if (heartbeat === null) {
      this.#disconnect(connection, 'a heartbeat lacks nodeId, session or blockedMs');
      return;
    }

    if (typeof ack === 'number') acknowledge(connection, ack);
    requireOwnNode(connection.peer.caller, heartbeat.nodeId);
    this.#announceManagers(connection);
    if (this.#leader.ready) {
      this.#options.onHeartbeats([heartbeat]);
      return;
    }

    // The first heartbeat of a batch starts the timer that passes the batch on to the leader.
    const isFirst = this.#heartbeats.size === 0;
    this.#heartbeats.set(connection, heartbeat);
    if (!isFirst) return;
    this.#clock.after(HEARTBEAT_BATCH_MS, () => {
      const heartbeats = [...this.#heartbeats.values()];
      this.#heartbeats = new Map();
      this.#options.onHeartbeats(heartbeats);
    });
  }

  /** Sends the response or a problem. Never rejects. */
  async #call(connection: Connection, id: number, call: unknown, raw: unknown): Promise<void> {
    const name = WORKER_ROUTES.find((route) => route === call);
    const isRegistration = name === 'registerNode';
    if (isRegistration) {
      this.#invited.delete(connection);
      this.#registering.add(connection);
    }

    try {
      if (name === undefined)
        throw new QuorateError(
          'invalidRequest',
          `call: expected one of ${WORKER_ROUTES.join(', ')}`,
        );
      const admitted = connection.peer.admit?.(routes[name]) ?? null;
      const caller = admitted instanceof Promise ? await admitted : admitted;
      const input = getInputParser(name)(raw ?? {});
      if (name === 'watchAssignments') {
        await this.#stream(connection, id, input as RequestInput<'watchAssignments'>, caller);
        return;
      }

      const handle = this.#options.handlers[name] as (
        input: unknown,
        context: CallContext,
      ) => Promise<unknown>;
      let response: unknown;
      connection.openCalls += 1;
      try {
        response = await handle(input, { forwarded: false, signal: NEVER_ABORTED, caller });
      } finally {
        connection.openCalls -= 1;
      }

      if (isRegistration) this.#onRegistered(connection);
      connection.socket.send(JSON.stringify({ id, response }));
    } catch (error) {
      this.#failCall(connection, id, name ?? 'a call', error);
    } finally {
      if (isRegistration) this.#endRegistration(connection);
    }
  }

  #failCall(connection: Connection, id: number, name: string, error: unknown): void {
    connection.socket.send(JSON.stringify({ id, problem: this.#toProblem(name, error) }));
    if (error instanceof QuorateError && isPermanent(error.code))
      void this.#disconnectIfRevoked(connection);
  }

  /** Passes the connection's turn on to a waiting worker. */
  #endRegistration(connection: Connection): void {
    const wasRegistering = this.#registering.delete(connection);
    if (wasRegistering) this.#notifyBatch();
  }

  /** Disconnects a worker with revoked credentials. It gets the reason when it reconnects. */
  async #disconnectIfRevoked(connection: Connection): Promise<void> {
    try {
      await connection.peer.admit?.(CONNECT_RULE);
    } catch (error) {
      if (error instanceof QuorateError && API_ERRORS[error.code].status < 500)
        this.#disconnect(connection, error.message);
    }
  }

  /**
   * A worker may have registered while the cluster had a single manager. It must learn of the other
   * managers before that manager dies. Doing so at heartbeats spreads out the new connections.
   */
  #announceManagers(connection: Connection): void {
    const servesWorker = this.#leader.ready || connection.registeredTerm === this.#leader.term;
    if (!servesWorker) return;

    const managers = this.#options.managers();
    if (managers.join() === connection.knownManagers) return;

    connection.knownManagers = managers.join();
    connection.socket.send(JSON.stringify({ managers }));
  }

  #onRegistered(connection: Connection): void {
    connection.knownManagers = this.#options.managers().join();
    connection.registeredTerm = this.#leader.term;
    // The worker registered uninvited, and may still believe that this leader is not ready.
    const wasWaiting = this.#waiting.delete(connection);
    if (wasWaiting) connection.socket.send(toLeaderMessage(this.#leader));
  }

  async #stream(
    connection: Connection,
    id: number,
    input: RequestInput<'watchAssignments'>,
    caller: Caller | null,
  ): Promise<void> {
    const { handlers, relay, leader } = this.#options;
    const controller = new AbortController();
    connection.streams.get(id)?.abort();
    connection.streams.set(id, controller);
    const { signal } = controller;

    try {
      const { address, ready } = leader();
      const mustRelay = !ready && address !== null;
      const updates: UpdateStream = mustRelay
        ? await relay(input, signal, caller)
        : await handlers.watchAssignments(input, { forwarded: false, signal, caller });
      updates.confirms = true;
      connection.socket.send(`{"id":${id},"response":null}`);

      for await (const update of updates) {
        if (signal.aborted) return;
        connection.unacknowledged.push(updates);
        // Back-pressure: changes made while this update is being sent are merged into the next.
        await new Promise<void>((resolve) => {
          connection.socket.send(JSON.stringify({ id, update }), resolve);
          // PERF: flush now, unless a response from the same batch can share the system call.
          if (connection.openCalls === 0) connection.socket.flush?.();
        });
      }
      connection.socket.send(`{"id":${id},"end":true}`);
    } finally {
      controller.abort(ENDED);
      if (connection.streams.get(id) === controller) connection.streams.delete(id);
    }
  }

  #toProblem(name: string, error: unknown): Problem {
    const known = toProblem(error, this.#options.limits.maxBodyBytes);
    if (known !== null) return known;
    const { message, stack } = error as Error;
    this.#log.log(`internal:${name}`, 'error', `${name} failed: ${message}`, { stack });
    return problem('internal', `${name} failed with an unexpected error; see the manager's log`);
  }
}

/** The worker acknowledges `ack` assignment updates in total. */
function acknowledge(connection: Connection, ack: number): void {
  const more = Math.min(ack - connection.acknowledgedCount, connection.unacknowledged.length);
  if (more <= 0) return;
  connection.acknowledgedCount += more;
  for (const updates of connection.unacknowledged.splice(0, more)) updates.received?.();
}

/** Calls on a connection are never aborted: they are short, and their writes stay committed. */
const NEVER_ABORTED = new AbortController().signal;

const getJoinToken = ({ peer }: Connection): string | undefined =>
  toWorkerCredential(peer.caller)?.tokenId;
