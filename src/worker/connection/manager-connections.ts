/*
 * The connections of one worker. The worker keeps a connection open to every manager, so that it
 * can register immediately when a manager becomes the leader. Suppose that the leader crashes:
 *
 *   1. Its connection closes. The open calls fail, and the worker redials with a backoff.
 *   2. The other managers elect a leader, and tell the worker over their open connections. The
 *      worker can also ask a manager who leads, by sending it a *hello*.
 *   3. `#retarget` makes the new leader the *target*, with which the main thread then registers.
 *
 * If the worker cannot reach the leader, the target is a follower, which *relays* the calls.
 *
 * This code runs in a thread of its own, and exchanges the messages of messages.ts with the main
 * thread. It also sends what must not wait for a blocked main thread: heartbeats, the renewals of
 * leases (lease-renewer.ts), and reports on prefetched attempts (prefetch-guard.ts).
 */

import { type AddressPolicy, createAddressPolicy } from '../../client/managers/learned-address.ts';
import { isOlderRelease } from '../../model/util/compare-releases.ts';
import { OLDEST_PEER_VERSION } from '../../model/versions.ts';
import type { ClusterRef } from '../../protocol/cluster-timeline.ts';
import { problem } from '../../protocol/errors.ts';
import type { BodyOf, ResponseOf } from '../../protocol/http.ts';
import type {
  Dial,
  FromManager,
  FromWorker,
  LeaderInfo,
  ManagerRequest,
  SocketEvents,
  WorkerResponse,
} from '../../protocol/worker-messages.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import { encodeFrame } from '../../shared/log-frames.ts';
import { jitter, type Random } from '../../shared/random.ts';
import { SharedLease } from '../shared/lease.ts';
import { PrefetchClaims } from '../shared/prefetch-claims.ts';
import {
  type Connection,
  describeLeaderInfo,
  findBestInformed,
  findPermanentError,
  isProxy,
  isUsable,
  leadsOrIsAhead,
  OTHER_CLUSTER_STATUS,
  reachesLeader,
  summarize,
} from './connection.ts';
import { LeaseRenewer } from './lease-renewer.ts';
import type { ConnectionCommand, ConnectionEvent } from './messages.ts';
import { CALL_TIMEOUT_MS, type HeartbeatConfig, type ReportedItem } from './port.ts';
import { PrefetchGuard } from './prefetch-guard.ts';

/**
 * This timeout doubles each time it expires, because a manager is slow when thousands of workers
 * connect at once.
 */
const CONNECT_TIMEOUT_MS = 2000;
const MAX_CONNECT_TIMEOUT_MS = 16_000;
const RETRY_MS = 100;
/** The maximum backoff while another manager is connected. */
const MAX_RETRY_MS = 8000;
const MAX_DISCONNECTED_RETRY_MS = 1000;
const HELLO_DELAY_MS = 100;
/** A silent connection is probed after this long. */
const PROBE_MS = 5000;
/**
 * A registered worker probes less often, because a manager can have thousands of idle connections.
 */
const STANDBY_PROBE_MS = 15_000;
const HELLO_TIMEOUT_MS = 4000;
/** If the leader is unreachable for this long, the worker uses a follower as a relay. */
const RELAY_DELAY_MS = 1500;
/**
 * An address that a manager has named may be unreachable from this network. Until that address has
 * accepted a connection, the worker waits only this long before it uses a relay.
 */
const FIRST_CONTACT_MS = 100;
/**
 * If a manager behind a proxy is silent or knows no leader for this long, the worker reconnects, in
 * the hope that the proxy will pick another manager.
 */
const PROXY_PATIENCE_MS = 1500;
const MAX_ADDRESSES = 32;
/** This thread's own calls have ranges of ids far above those that the main thread uses. */
const RENEWAL_ID_BASE = 2 ** 48;
const GUARD_REPORT_ID_BASE = 2 ** 49;

/** Matches the beginning of a report from the main thread. */
const REPORT_PREFIX = /^\{"id":\d+,"call":"reportNode"/;
/** The beginning of a response: the id of its call and its kind. */
const RESPONSE_PREFIX = /^\{"id":(\d+),"(\w+)":/;

type Call = Omit<Extract<ConnectionCommand, { readonly type: 'send' }>, 'type'>;

const isSupported = (release: string | undefined): boolean =>
  release !== undefined && !isOlderRelease(release, OLDEST_PEER_VERSION.release);

export class ManagerConnections {
  readonly #dial: Dial;
  readonly #usesSystemCas: boolean;
  /**
   * Decides which of the addresses that managers name may be dialled. This is null until the first
   * `addManagers` command, which carries the configured addresses.
   */
  #policy: AddressPolicy | null = null;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #emit: (event: ConnectionEvent) => void;
  readonly #blockedMs: () => number;
  readonly #connections = new Map<string, Connection>();
  #heartbeat: { readonly config: HeartbeatConfig; timer: Timer } | null = null;
  readonly #leases: LeaseRenewer;
  /** The latest renewal of leases. */
  #renewal = { id: RENEWAL_ID_BASE, resolve: (_renewed: readonly number[]): void => {} };
  #guard: PrefetchGuard | null = null;
  #lastGuardReportId = GUARD_REPORT_ID_BASE;
  #target: string | null = null;
  #cluster: ClusterRef | null = null;
  /** The worker's node id. All managers are told, because any of them may have requests for it. */
  #nodeId: string | null = null;
  #probeTimer: Timer;
  #relayTimer: Timer | null = null;
  #closed = false;

  /** `blockedMs` returns for how long the worker's main loop has been blocked. */
  constructor(options: {
    readonly dial: Dial;
    readonly usesSystemCas?: boolean;
    readonly clock: Clock;
    readonly random: Random;
    readonly emit: (event: ConnectionEvent) => void;
    readonly blockedMs: () => number;
  }) {
    this.#dial = options.dial;
    this.#usesSystemCas = options.usesSystemCas === true;
    this.#clock = options.clock;
    this.#random = options.random;
    this.#emit = options.emit;
    this.#leases = new LeaseRenewer(this.#clock, (...call) => this.#sendRenewal(...call));
    this.#blockedMs = options.blockedMs;
    this.#probeTimer = this.#clock.after(jitter(this.#random, PROBE_MS), () => this.#probe());
  }

  handle(command: ConnectionCommand): void {
    if (this.#closed) return;
    switch (command.type) {
      case 'addManagers':
        this.#announceCluster(command.cluster);
        this.#addManagers(command.addresses);
        return;
      case 'send':
        if (REPORT_PREFIX.test(command.text)) this.#guard?.onReport();
        this.#send(command);
        return;
      case 'cancel':
        this.#cancel(command.address, command.id);
        return;
      case 'failed':
        this.#markFailed(command.address, command.status);
        return;
      case 'heartbeat':
        this.#setHeartbeat(command.config);
        return;
      case 'holdLease':
        this.#leases.add(command.terms, new SharedLease(this.#clock, command.memory), () =>
          this.#emit({ type: 'leaseAcquired', epoch: command.terms.epoch }),
        );
        return;
      case 'guardPrefetched':
        this.#guard = new PrefetchGuard(this.#clock, new PrefetchClaims(command.memory), (items) =>
          this.#sendGuardReport(items),
        );
        return;
      case 'keepOutcomes':
        this.#guard?.keep(command.items);
        return;
      case 'response': {
        const connection = this.#connections.get(command.address);
        if (connection?.open === true) this.#respond(connection, command.response);
        return;
      }
      case 'close':
        this.#close();
    }
  }

  /**
   * Tells every manager which cluster and timeline the worker belongs to. A restore begins a new
   * *timeline*, and a manager that was cut off may still be running in the old one.
   */
  #announceCluster(cluster: ClusterRef | null): void {
    if (cluster === null) return;
    const isKnown = cluster.id === this.#cluster?.id && cluster.timeline === this.#cluster.timeline;
    if (isKnown) return;

    this.#cluster = cluster;
    for (const connection of this.#connections.values()) this.#sendHello(connection);
  }

  /** The first call has the configured addresses. Later calls have those that managers name. */
  #addManagers(addresses: readonly string[]): void {
    const isFirstCall = this.#policy === null;
    for (const address of addresses) this.#addManager(address, { isGiven: isFirstCall });
    if (isFirstCall) this.#policy = createAddressPolicy(addresses, this.#usesSystemCas);
  }

  #addManager(url: string, { isGiven }: { readonly isGiven: boolean }): void {
    const address = url.replace(/\/+$/, '');
    if (this.#connections.has(address) || this.#connections.size >= MAX_ADDRESSES) return;
    if (this.#policy?.allows(address) === false) return;

    const connection: Connection = {
      address,
      isGiven,
      hasOpened: false,
      reachability: isGiven ? 'likely' : 'unknown',
      socket: null,
      open: false,
      leaderInfo: null,
      status: 'not reached yet',
      permanentError: null,
      isOfOtherCluster: false,
      lastMessageAt: 0,
      updatesReceived: 0,
      connectTimeoutMs: CONNECT_TIMEOUT_MS,
      retryMs: RETRY_MS,
      redial: null,
      unreachableAt: this.#clock.nowMs(),
      leaderTerm: 0,
      pending: new Map(),
    };

    this.#connections.set(address, connection);
    this.#connect(connection);
  }

  /**
   * Connects to a new leader without a backoff, because it may just have come back from a restart.
   */
  #onLeaderNamed(address: string, term: number): void {
    this.#addManager(address, { isGiven: false });
    const connection = this.#connections.get(address);
    if (connection === undefined || term <= connection.leaderTerm) return;
    connection.leaderTerm = term;
    connection.unreachableAt = this.#clock.nowMs();
    connection.retryMs = RETRY_MS;
    if (connection.redial !== null) this.#connect(connection);
  }

  #connect(connection: Connection): void {
    connection.redial?.cancel();
    connection.redial = null;
    if (this.#closed) return;

    const events: SocketEvents = {
      onAccepted: () => {
        if (connection.reachability === 'unknown') connection.reachability = 'likely';
        if (isProxy(connection, this.#connections)) return;

        // The connection is now waiting in the manager's queue, so allow more time. If the worker
        // gave up, it would lose its position there, and the manager's work would be wasted.
        connectTimer.cancel();
        connectTimer = this.#clock.after(CALL_TIMEOUT_MS, () => socket.close());
      },
      onOpen: () => {
        connectTimer.cancel();
        this.#onOpen(connection);
      },
      onBytes: () => {
        connection.lastMessageAt = this.#clock.nowMs();
      },
      onText: (text) => {
        connection.lastMessageAt = this.#clock.nowMs();
        this.#onMessage(connection, text);
      },
      onClosed: (reason, permanentError) => {
        connectTimer.cancel();
        // If the connection was open, only `#refuseManager` can have set an error since then.
        const refusal = connection.open ? connection.permanentError : null;
        connection.permanentError = refusal ?? permanentError ?? null;
        this.#onClosed(connection, refusal?.detail ?? reason);
      },
    };

    const socket = this.#dial(connection.address, events, this.#cluster?.id ?? null);
    let connectTimer = this.#clock.after(connection.connectTimeoutMs, () => {
      connection.connectTimeoutMs = Math.min(
        MAX_CONNECT_TIMEOUT_MS,
        connection.connectTimeoutMs * 2,
      );
      socket.close();
    });
    connection.socket = socket;
  }

  #onOpen(connection: Connection): void {
    connection.open = true;
    connection.hasOpened = true;
    connection.reachability = 'likely';
    connection.permanentError = null;
    connection.updatesReceived = 0;
    connection.lastMessageAt = this.#clock.nowMs();
    connection.connectTimeoutMs = CONNECT_TIMEOUT_MS;
    this.#sendHello(connection);
  }

  #write(connection: Connection, message: FromWorker): void {
    connection.socket?.send(JSON.stringify(message));
  }

  #respond(connection: Connection, response: WorkerResponse): void {
    if (!('log' in response) || response.log?.outputBytes === undefined) {
      this.#write(connection, response);
      return;
    }

    const { outputBytes, ...log } = response.log;
    connection.socket?.sendFrame?.(encodeFrame({ ...response, log }, outputBytes));
  }

  /** Asks the manager who leads. Closes the connection if there is no response. */
  #sendHello(connection: Connection, timeoutMs = HELLO_TIMEOUT_MS): void {
    const { socket } = connection;
    if (socket === null || !connection.open) return;
    const sentAt = this.#clock.nowMs();
    this.#write(connection, {
      hello: true,
      readsZstd: true,
      ...(this.#cluster === null ? {} : { cluster: this.#cluster }),
      ...(this.#nodeId === null ? {} : { node: this.#nodeId }),
    });
    this.#clock.after(timeoutMs, () => {
      if (connection.socket === socket) this.#closeIfSilent(connection, sentAt);
    });
  }

  #onClosed(connection: Connection, reason: string): void {
    const nowMs = this.#clock.nowMs();
    if (connection.open) connection.unreachableAt = nowMs;
    else connection.isOfOtherCluster = false;
    if (!isUsable(connection)) connection.reachability = 'unlikely';

    connection.socket = null;
    connection.open = false;
    connection.leaderInfo = null;
    connection.status = connection.isOfOtherCluster
      ? OTHER_CLUSTER_STATUS
      : `not reached (${reason})`;
    this.#failPending(connection, reason);
    if (this.#closed) return;

    this.#scheduleReconnect(connection);
    this.#retarget();
  }

  #scheduleReconnect(connection: Connection): void {
    const allDisconnected = ![...this.#connections.values()].some((other) => other.open);
    const isUrgent = allDisconnected && !connection.isOfOtherCluster;
    const waitMs = Math.min(
      connection.retryMs,
      isUrgent ? MAX_DISCONNECTED_RETRY_MS : MAX_RETRY_MS,
    );
    const backoffFactor = allDisconnected ? 2 : 4;
    connection.retryMs = Math.min(MAX_RETRY_MS, connection.retryMs * backoffFactor);
    connection.redial = this.#clock.after(jitter(this.#random, waitMs), () =>
      this.#reconnect(connection, MAX_RETRY_MS - waitMs),
    );
  }

  /** Passes a response or a failure to the caller: the lease renewer, or else the main thread. */
  #deliver(event: Extract<ConnectionEvent, { readonly id: number }>): void {
    if (event.id === this.#renewal.id) this.#renewal.resolve(readRenewed(event));
    else this.#emit(event);
  }

  #failPending(connection: Connection, reason: string): void {
    for (const id of [...connection.pending.keys()]) {
      this.#cancel(connection.address, id);
      this.#deliver({ type: 'broken', id, sent: true, reason });
    }
  }

  /**
   * Reconnects to a manager. If the leader is reachable, this connection is only a standby, so it
   * first waits for a random time. That lets the workers' registrations go first.
   */
  #reconnect(connection: Connection, standbyDelayMs: number): void {
    if (reachesLeader(this.#connections))
      connection.redial = this.#clock.after(jitter(this.#random, standbyDelayMs), () =>
        this.#connect(connection),
      );
    else this.#connect(connection);
  }

  /** PERF: responses for the main thread are not parsed here. */
  #onMessage(connection: Connection, text: string): void {
    const prefix = RESPONSE_PREFIX.exec(text);
    if (prefix !== null) {
      this.#onResponse(connection, Number(prefix[1]), prefix[2] as string, text);
      return;
    }

    const message = JSON.parse(text) as Partial<
      Extract<FromManager, { readonly leader: unknown }> &
        Extract<FromManager, { readonly managers: unknown }> &
        Extract<FromManager, { readonly wrongCluster: unknown }> &
        ManagerRequest
    >;
    if (message.wrongCluster !== undefined) connection.isOfOtherCluster = true;
    if (message.requestId !== undefined)
      this.#emit({
        type: 'request',
        address: connection.address,
        request: message as ManagerRequest,
      });
    if (message.leader !== undefined) {
      if (isSupported(message.release)) this.#onLeaderInfo(connection, message.leader);
      else this.#refuseManager(connection);
    }
    if (message.managers !== undefined) {
      this.#addManagers(message.managers);
      this.#emit({ type: 'managers', addresses: message.managers });
    }
  }

  /** Such a manager would accept the registration, but would misjudge what this worker can do. */
  #refuseManager(connection: Connection): void {
    connection.permanentError = problem(
      'managerTooOld',
      `the manager at ${connection.address} is older than Quorate ${OLDEST_PEER_VERSION.release}, and this worker does not support it. Upgrade the managers first. See docs/operations/upgrade.md`,
    );
    connection.socket?.close();
  }

  #onResponse(connection: Connection, id: number, kind: string, text: string): void {
    const request = connection.pending.get(id);
    if (request === undefined) return;

    if (kind === 'update') {
      connection.updatesReceived++;
      this.#guard?.onUpdate(text);
    } else {
      request.timer.cancel();
    }

    const isLastResponse = !request.stream || kind === 'problem' || kind === 'end';
    if (isLastResponse) connection.pending.delete(id);
    this.#deliver({ type: 'text', id, text });
  }

  #onLeaderInfo(connection: Connection, leaderInfo: LeaderInfo): void {
    // The backoff ends only here, because a manager may accept a connection and then reject its hello.
    connection.retryMs = RETRY_MS;
    connection.isOfOtherCluster = false;
    connection.leaderInfo = leaderInfo;
    const { term, address } = leaderInfo;
    if (address !== null) this.#onLeaderNamed(address, term);
    else if (isProxy(connection, this.#connections)) this.#closeIfLeaderless(connection);
    connection.status = describeLeaderInfo(leaderInfo);
    this.#retarget();

    // Fail the calls that were relayed to an older leader. If that leader's machine has died, the
    // relaying manager may still be waiting for a response.
    if ([...connection.pending.values()].some(({ relayTerm }) => relayTerm < term))
      this.#failPending(connection, connection.status);
  }

  #closeIfLeaderless(connection: Connection): void {
    const { socket } = connection;
    this.#clock.after(PROXY_PATIENCE_MS, () => {
      if (connection.socket === socket && connection.leaderInfo?.address === null) socket?.close();
    });
  }

  #send({ address, id, text, timeoutMs, stream }: Call): void {
    const connection = this.#connections.get(address);
    if (connection === undefined || !connection.open || connection.socket === null) {
      const reason = connection?.status ?? 'no such manager';
      this.#deliver({ type: 'broken', id, sent: false, reason });
      return;
    }

    const timer = this.#clock.after(timeoutMs, () => {
      connection.pending.delete(id);
      const reason = `no response within ${Math.round(timeoutMs)} ms`;
      this.#deliver({ type: 'broken', id, sent: true, reason });
    });
    const { leaderInfo } = connection;
    const isRelayed = leaderInfo?.ready === false;
    const relayTerm = isRelayed ? leaderInfo.term : Number.POSITIVE_INFINITY;
    connection.pending.set(id, { timer, stream, relayTerm });
    connection.socket.send(text);
  }

  /**
   * Renews leases. A renewal needs no session, so this thread can send it to a new leader even
   * while the main thread is blocked.
   */
  async #sendRenewal(body: BodyOf<'renewLeases'>, timeoutMs: number): Promise<readonly number[]> {
    if (this.#heartbeat === null) return [];
    const { nodeId, address } = this.#heartbeat.config;
    const id = this.#renewal.id + 1;
    const input = { params: { id: nodeId }, query: {}, body };
    const text = JSON.stringify({ id, call: 'renewLeases', input });
    return new Promise((resolve) => {
      this.#renewal = { id, resolve };
      this.#send({ address: this.#target ?? address, id, text, timeoutMs, stream: false });
    });
  }

  /**
   * Reports outcomes on behalf of a blocked main thread. The response is not needed, because the
   * main thread will send the same items again.
   */
  #sendGuardReport(items: readonly ReportedItem[]): void {
    if (this.#heartbeat === null) return;
    const { nodeId, session, address } = this.#heartbeat.config;
    const id = ++this.#lastGuardReportId;
    const input = { params: { id: nodeId }, query: {}, body: { session, items } };
    this.#send({
      address: this.#target ?? address,
      id,
      text: JSON.stringify({ id, call: 'reportNode', input }),
      timeoutMs: CALL_TIMEOUT_MS,
      stream: false,
    });
  }

  #cancel(address: string, id: number): void {
    const connection = this.#connections.get(address);
    const request = connection?.pending.get(id);
    if (connection === undefined || request === undefined) return;
    request.timer.cancel();
    connection.pending.delete(id);
    if (connection.open) this.#write(connection, { stop: id });
  }

  /** Forgets which leader this manager has named, and asks the manager again. */
  #markFailed(address: string, status: string): void {
    const connection = this.#connections.get(address);
    if (connection === undefined) return;
    connection.leaderInfo = null;
    connection.status = status;
    this.#retarget();
    this.#clock.after(jitter(this.#random, HELLO_DELAY_MS), () => this.#sendHello(connection));
  }

  #setHeartbeat(config: HeartbeatConfig | null): void {
    const previous = this.#heartbeat;
    // Keep the existing timer. If each change restarted it, frequent changes could prevent all
    // heartbeats.
    if (previous !== null && config?.intervalMs === previous.config.intervalMs) {
      this.#heartbeat = { config, timer: previous.timer };
    } else {
      previous?.timer.cancel();
      this.#heartbeat = config === null ? null : { config, timer: this.#armHeartbeat(config) };
    }

    // A heartbeat has an `incarnation` only while the registration awaits its response.
    const isRegistered = config !== null && config.incarnation === undefined;
    if (isRegistered) this.#announceNode(config.nodeId);
  }

  /** Must wait for the registration. Until then, the id may belong to another worker. */
  #announceNode(nodeId: string): void {
    if (this.#nodeId === nodeId) return;
    this.#nodeId = nodeId;
    for (const connection of this.#connections.values()) this.#sendHello(connection);
  }

  #armHeartbeat({ intervalMs }: HeartbeatConfig): Timer {
    return this.#clock.after(intervalMs, () => this.#sendHeartbeat());
  }

  #sendHeartbeat(): void {
    if (this.#heartbeat === null) return;
    const { config } = this.#heartbeat;
    this.#heartbeat.timer = this.#armHeartbeat(config);

    const sessionConnection = this.#connections.get(config.address);
    if (sessionConnection?.open === true) this.#checkSessionConnection(sessionConnection, config);

    const informed = findBestInformed(this.#connections);
    const leader = this.#connections.get(
      this.#target ?? informed?.leaderInfo?.address ?? config.address,
    );
    // If the leader is not connected, any other manager will forward the heartbeat.
    const connection = [leader, informed, sessionConnection].find(
      (candidate) => candidate?.open === true,
    );
    if (connection == null) return;

    const { nodeId, session, incarnation } = config;
    const heartbeat = { nodeId, session, blockedMs: Math.round(this.#blockedMs()) };
    this.#write(connection, {
      heartbeat: incarnation === undefined ? heartbeat : { ...heartbeat, incarnation },
      ack: connection.updatesReceived,
    });
  }

  #checkSessionConnection(
    connection: Connection,
    { silenceMs, intervalMs }: HeartbeatConfig,
  ): void {
    this.#closeIfSilent(connection, this.#clock.nowMs() - silenceMs);
    if (!isProxy(connection, this.#connections)) return;

    // Behind a proxy, no other connection can carry the heartbeats. So check the connection often
    // enough to replace a dead one before the lease expires.
    const isQuiet = connection.lastMessageAt < this.#clock.nowMs() - intervalMs / 2;
    if (isQuiet) this.#sendHello(connection, Math.max(intervalMs, PROXY_PATIENCE_MS));
  }

  /**
   * Closes a connection that has been silent since `since`. The decision waits until the sockets
   * have been read, because the silence may only mean that this thread was stalled.
   */
  #closeIfSilent(connection: Connection, since: number): void {
    const { socket } = connection;
    if (connection.lastMessageAt >= since) return;
    this.#clock.soon(() => {
      if (connection.socket === socket && connection.lastMessageAt < since) socket?.close();
    });
  }

  /** Checks the connections that have been silent. */
  #probe(): void {
    const nowMs = this.#clock.nowMs();
    // The next round comes at least PROBE_MS / 2 later, so probe what would be due by then.
    const quietMs = (this.#heartbeat === null ? PROBE_MS : STANDBY_PROBE_MS) - PROBE_MS / 2;
    for (const connection of this.#connections.values()) {
      if (nowMs - connection.lastMessageAt > quietMs) this.#sendHello(connection);
    }
    this.#probeTimer = this.#clock.after(jitter(this.#random, PROBE_MS), () => this.#probe());
  }

  #retarget(): void {
    const target = this.#closed ? null : this.#chooseTargetOrAskLater();
    // The main thread names the cluster only after a registration.
    const hasRegistered = this.#cluster !== null;
    const permanentError = findPermanentError(this.#connections, hasRegistered);
    this.#emit({ type: 'summary', text: summarize(this.#connections), permanentError });

    if (target === this.#target) return;
    this.#target = target;
    this.#emit({ type: 'target', address: target });
    const leaderInfo = target === null ? null : this.#connections.get(target)?.leaderInfo;
    if (leaderInfo?.ready === true)
      this.#failStaleRequests(leaderInfo.term, `${target} leads term ${leaderInfo.term}`);
  }

  /**
   * Fails the calls that are relayed, and the calls to an older leader. That leader may have died
   * without closing its connection.
   */
  #failStaleRequests(term: number, reason: string): void {
    for (const connection of this.#connections.values()) {
      const { leaderInfo } = connection;
      if (leaderInfo !== null && !leadsOrIsAhead(leaderInfo, term))
        this.#failPending(connection, reason);
    }
  }

  /**
   * Chooses the manager to register with. That is the leader of the highest known term or, if the
   * leader is unreachable, another manager that can relay the calls. If it is too early for a
   * relay, that manager gets a hello later, and its answer leads here again.
   */
  #chooseTargetOrAskLater(): string | null {
    this.#relayTimer?.cancel();
    this.#relayTimer = null;

    const source = findBestInformed(this.#connections);
    if (source?.leaderInfo == null) return null;
    const newest = source.leaderInfo;
    if (newest.ready) return source.address;

    const leader = this.#connections.get(newest.address as string);
    if (leader === undefined || leader.reachability === 'unlikely') return source.address;
    // No relay is needed while the leader is connected: it will announce when it is ready.
    if (leader.open) return null;

    // Relay only if another manager still names this leader after RELAY_DELAY_MS. Otherwise
    // thousands of workers would start relaying whenever the leader dies.
    const delayMs = leader.reachability === 'likely' ? RELAY_DELAY_MS : FIRST_CONTACT_MS;
    const relayAt = leader.unreachableAt + delayMs;
    if (source.lastMessageAt >= relayAt) return source.address;
    this.#relayTimer = this.#clock.after(Math.max(1, relayAt - this.#clock.nowMs()), () =>
      this.#sendHello(source),
    );
    return null;
  }

  #close(): void {
    this.#closed = true;
    this.#setHeartbeat(null);
    this.#leases.close();
    this.#guard?.close();
    this.#probeTimer.cancel();
    this.#relayTimer?.cancel();
    for (const connection of this.#connections.values()) {
      connection.redial?.cancel();
      connection.socket?.close();
    }
  }
}

function readRenewed(event: ConnectionEvent): readonly number[] {
  if (event.type !== 'text') return [];
  const { response } = JSON.parse(event.text) as { response?: ResponseOf<'renewLeases'> };
  return response?.renewed ?? [];
}
