/*
 * A worker's session with the leader. Suppose that a worker is running ten tasks when the leader
 * crashes. Three of the tasks finish before there is a new leader, and an earlier report was sent
 * but never acknowledged. No task may be lost or run again because of that. So the worker keeps its
 * attempts running, keeps every report until it is acknowledged, and tells the next leader which
 * attempts it still has.
 *
 * `run` repeats three steps until the worker closes:
 *
 *   find       wait until one of the connections leads to a leader
 *   register   declare the node and its attempts. The response has the number of the session, and
 *              lists the attempts that still count. The worker stops the others
 *   serve      read assignments and send reports, until the session ends in one of these ways:
 *
 *     lost           the connection broke, or that manager no longer leads
 *     changed        the worker has something new to declare, such as other slots or a shutdown
 *     unregistered   the cluster does not know the node
 *     removed        an operator has removed the node. The worker pauses before it registers again
 *     superseded     the node has a newer session. If another worker has made that session, this
 *                    worker stops for good, or the two would take the node from each other for ever
 *
 * - The end of a session stops no attempt. Reports that were not acknowledged are sent again.
 * - A finished attempt is declared like a running one until its report has been acknowledged.
 * - After `lost` and `changed` the heartbeats continue, because the session outlives its leader.
 * - Within a session, an update that is older than the last one is ignored. An update with an older
 *   term shows that its sender has been deposed, and the worker leaves that manager.
 *
 * Reasons: docs/decisions/failover.md#sessions-outlive-their-leader.
 */

import type { ApplicationHosts } from '../model/addresses.js';
import type { Resources } from '../model/model.js';
import { isPermanent, QuorateError } from '../protocol/errors.js';
import type { BodyOf, RequestInput } from '../protocol/http.js';
import type { AssignmentUpdate, RegisterResponse } from '../protocol/schemas/workers.js';
import type { ClusterRef } from '../protocol/timeline.js';
import { type Clock, pause, waitAtMost } from '../shared/clock.js';
import type { Logger } from '../shared/logger.js';
import { jitter, type Random } from '../shared/random.js';
import { CALL_TIMEOUT_MS, type ConnectionPort } from './connection/port.js';
import type { Attempts } from './task/attempts.js';
import {
  FinishedEpochs,
  isOlder,
  reconcile,
  type StateUpdate,
  type StateVersion,
} from './task/reconcile.js';
import {
  MAX_REPORT_BYTES,
  MAX_REPORT_ITEMS,
  ReportSender,
  type ReportStats,
  type ReportsEnd,
} from './task/report-sender.js';
import type { Outbox } from './task/reports.js';
import type { UsageReporter } from './usage.js';
import type { Volumes } from './volumes/volumes.js';

/** What the worker says about its node when it registers. */
type NodeSpec = Omit<BodyOf<'registerNode'>, 'id' | 'held'>;

/** `nodeId` and `connection` can change while the worker runs, so they are read at each use. */
export interface SessionOptions {
  readonly nodeId: string;
  readonly getSpec: () => NodeSpec;
  readonly volumes: Pick<Volumes, 'change' | 'removeAbandoned' | 'generations' | 'originId'>;
  /** null if the worker measures nothing. */
  readonly usage: UsageReporter | null;
  readonly connection: ConnectionPort;
  readonly attempts: Attempts;
  readonly outbox: Outbox;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly onRegistered: () => void;
  /**
   * Called before the attempts in the same update start. `isComplete` is true if `hosts` is the
   * complete list, and false if it holds only changes.
   */
  readonly onHosts: (hosts: ApplicationHosts, isComplete: boolean) => void;
  /** Called if another worker serves this node. The callback must choose another `nodeId`. */
  readonly onNodeConflict: (reason: string) => void;
  /** Whether a rejected token will be replaced. If so, the worker does not stop at a rejection. */
  readonly expectsNewToken: boolean;
  /** The worker cannot continue. Called at most once. */
  readonly onFatal: (error: Error) => void;
}

export interface SessionStats extends ReportStats {
  registrations: number;
  updates: number;
}

/** Why the worker must register again. The top of this file describes each reason. */
type SessionEnd = ReportsEnd | 'removed' | 'changed';

const RETRY_MS = 100;
/** The interval between heartbeats, until a leader tells the worker which interval to use. */
const FIRST_HEARTBEAT_MS = 1500;
const REMOVED_PAUSE_MS = 1000;
/**
 * If the worker cannot find a leader or cannot register, it logs a warning after NO_LEADER_MS, and
 * repeats the warning every NO_LEADER_AGAIN_MS.
 */
const NO_LEADER_MS = 5000;
const NO_LEADER_AGAIN_MS = 30_000;
const NO_CAPACITY: Resources = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
const STREAM_BROKEN = 'the assignment stream ended unexpectedly';

/**
 * Registers a worker with the leader, reads the worker's assignments, and sends its reports. After
 * a failover, the session continues with the next leader. Tasks keep running while no manager can
 * be reached.
 */
export class WorkerSession {
  readonly stats: SessionStats = { registrations: 0, reports: 0, items: 0, updates: 0 };
  readonly #options: SessionOptions;
  readonly #attempts: Attempts;
  readonly #outbox: Outbox;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #closing = new AbortController();
  readonly #finishedEpochs = new FinishedEpochs();
  readonly #sender: ReportSender;
  /** The term and revision of the newest assignment update that this session has received. */
  #latestVersion: StateVersion = { term: 0, revision: 0 };
  /** The epochs of assignments that the last complete set has announced for later updates. */
  #laterEpochs = new Set<number>();
  #endServing: ((endReason: SessionEnd) => void) | null = null;
  /** The manager that the worker is registered with now, or null. */
  #leaderAddress: string | null = null;
  /** The session number from the last registration, or null before the first registration. */
  #session: number | null = null;
  #heartbeatMs = FIRST_HEARTBEAT_MS;
  /** The worker's cluster and its latest timeline. The worker never joins a different cluster. */
  #cluster: ClusterRef | null = null;
  /** The worker wants no more assignments. */
  #leaving = false;
  /** The process has been told to end, although the worker may still be taking tasks. */
  #stopping = false;
  /** The worker will leave its containers running, for the next worker process to adopt. */
  #restarting = false;
  /** The worker has changed its node spec. */
  #specChanged = false;
  /** The error code of the last rejected registration, so that repeats of it are not logged. */
  #rejectedWith: string | null = null;
  /** When to warn that registrations keep failing, or null if the last registration succeeded. */
  #warnAt: number | null = null;
  /** The worker has registered without any capacity, so that it gets no more tasks. */
  #withoutCapacity = false;
  /** The callers of `updateSpec` that are waiting, split by whether their change has been sent. */
  readonly #specWaiters = { unsent: [] as (() => void)[], sent: [] as (() => void)[] };

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#attempts = options.attempts;
    this.#outbox = options.outbox;
    this.#clock = options.clock;
    this.#logger = options.logger;
    this.#sender = new ReportSender(options, this.#finishedEpochs, this.stats);
  }

  /** Whether the worker is registered with a manager that leads, as far as it knows. */
  get isRegistered(): boolean {
    return this.#leaderAddress !== null;
  }

  /** The cluster that the worker belongs to, or null before the first registration. */
  get cluster(): ClusterRef | null {
    return this.#cluster;
  }

  get #connection(): ConnectionPort {
    return this.#options.connection;
  }

  /** Resolves after close(), or when the worker cannot continue. Never rejects. */
  async run(): Promise<void> {
    try {
      while (!this.#closing.signal.aborted) {
        const leader = await this.#findLeader();
        if (leader === null) break;
        const registered = await this.#register(leader);
        if (registered === null) continue;

        const endReason = await this.#serve(leader, registered);
        if (endReason === 'superseded') await this.#checkTakeover();
        else if (endReason === 'removed') {
          this.#logger.log(
            'warn',
            'the node was removed from the registry while its worker runs: registering again',
          );
          await this.#pause(REMOVED_PAUSE_MS);
        }
      }
    } catch (error) {
      this.#fatal(error instanceof Error ? error : new Error(String(error)));
    }

    this.#connection.setHeartbeat(null);
  }

  /**
   * Registers again without capacity, so that the leader assigns nothing more to this node. The
   * worker keeps sending reports. Resolves when all earlier assignments have arrived, or after
   * `timeoutMs`.
   */
  async stopAssignments(timeoutMs: number, isRestarting: boolean): Promise<void> {
    this.#leaving = true;
    this.#restarting = isRestarting;
    const last = this.updateSpec();
    if (this.stats.registrations === 0) return;
    await waitAtMost(this.#clock, timeoutMs, last);
  }

  /**
   * Sends the last reports of a process that is about to end. It first registers the node without
   * capacity, because the leader would otherwise assign the released tasks to this same node again.
   * Both steps block the thread, for at most `timeoutMs` each.
   */
  reportSync(timeoutMs: number, isShutdown: boolean): void {
    this.#stopping ||= isShutdown;
    const leader = this.#leaderAddress;
    if (leader === null) return;

    const connection = this.#connection;
    const outbox = this.#outbox;
    outbox.requeue();
    const body = { ...this.#registration(), capacity: NO_CAPACITY };
    const announcesShutdown = body.stopping === true && body.held.length > 0;
    if (connection.callSync === undefined || (outbox.size === 0 && !announcesShutdown)) return;

    const registration = { params: {}, query: {}, body };
    const [registered] = connection.callSync(leader, 'registerNode', [registration], timeoutMs);
    const session = registered?.session ?? body.session;
    if (session === undefined) return;

    const reports: RequestInput<'reportNode'>[] = [];
    while (outbox.size > 0) {
      const items = outbox.take(MAX_REPORT_ITEMS, MAX_REPORT_BYTES);
      reports.push({ params: { id: body.id }, query: {}, body: { session, items } });
    }
    if (reports.length > 0) connection.callSync(leader, 'reportNode', reports, timeoutMs);
  }

  announceShutdown(): void {
    this.#stopping = true;
    this.reregister();
  }

  /** Registers again, because the node spec has changed. Attempts keep running. */
  reregister(): void {
    this.#specChanged = true;
    this.#endServing?.('changed');
  }

  /**
   * Like `reregister`, but resolves when the cluster has stored the new node spec and all earlier
   * assignments have arrived. It also resolves after close().
   */
  async updateSpec(): Promise<void> {
    if (this.#closing.signal.aborted) return;
    const stored = new Promise<void>((resolve) => this.#specWaiters.unsent.push(resolve));
    this.reregister();
    return stored;
  }

  close(): void {
    this.#closing.abort();
    for (const resolve of Object.values(this.#specWaiters).flat()) resolve();
    this.#endServing?.('lost');
  }

  /**
   * Asks the leader how long a stopping worker should wait for its instances to be replaced.
   * Returns null if no leader responds.
   */
  async getReplacementWait(timeoutMs: number): Promise<number | null> {
    if (this.#leaderAddress === null) return null;
    const result = await this.#connection.call(
      this.#leaderAddress,
      'getRegistration',
      { params: { id: this.#options.nodeId }, query: {}, body: null },
      { timeoutMs },
    );
    return result.kind === 'ok' ? (result.response.replacementWaitMs ?? 0) : null;
  }

  /** Deregisters the node, within `timeoutMs`. Call it after everything has been reported. */
  async removeNode(timeoutMs: number): Promise<void> {
    const leaderAddress = this.#leaderAddress;
    const session = this.#session;
    if (leaderAddress === null || session === null) return;

    const { nodeId } = this.#options;
    const result = await this.#connection.call(
      leaderAddress,
      'leaveNode',
      { params: { id: nodeId }, query: {}, body: { session } },
      { timeoutMs },
    );
    if (result.kind !== 'ok')
      this.#logger.log(
        'info',
        'the node could not be removed from the registry: it is listed as lost until the cluster purges it',
      );
  }

  #fatal(error: Error): void {
    this.close();
    this.#options.onFatal(error);
  }

  /**
   * Waits for a leader, and logs warnings while there is none, because the managers' addresses may
   * be wrong. Returns null if the session has been closed.
   */
  async #findLeader(): Promise<string | null> {
    for (let waitMs = NO_LEADER_MS; !this.#closing.signal.aborted; waitMs = NO_LEADER_AGAIN_MS) {
      const leader = await this.#connection.findLeader(waitMs);
      if (leader !== null || this.#closing.signal.aborted) return leader;

      const rejection = this.#connection.permanentError();
      if (rejection?.code === 'nodeConflict' && this.#session === null) {
        this.#rename(rejection.detail);
        continue;
      }
      if (rejection !== null && !(this.#options.expectsNewToken && isPermanent(rejection.code)))
        throw new QuorateError(
          rejection.code,
          `the managers reject this worker: ${rejection.detail}`,
        );

      this.#logger.log(
        'warn',
        'no leader is found: running tasks continue, and no new ones arrive',
        { managers: this.#connection.summary() },
      );
    }
    return null;
  }

  /** Switches to another node id after a conflict. Throws if the worker has no other id to try. */
  #rename(reason: string): void {
    const { nodeId } = this.#options;
    this.#options.onNodeConflict(reason);
    if (this.#options.nodeId === nodeId) throw new QuorateError('nodeConflict', reason);
  }

  #pause(ms: number): Promise<void> {
    return pause(this.#clock, jitter(this.#options.random, ms), this.#closing.signal);
  }

  #registration(): BodyOf<'registerNode'> {
    // A finished attempt is declared like a running attempt until its report has been acknowledged.
    // Otherwise, the leader would count the attempt as lost.
    const held = new Map(
      [...this.#attempts.held(), ...this.#outbox.unacknowledged()].map((attempt) => [
        attempt.epoch,
        attempt,
      ]),
    );

    return {
      ...(this.#cluster === null ? {} : { cluster: this.#cluster }),
      id: this.#options.nodeId,
      ...this.#options.getSpec(),
      ...(this.#options.usage && { usage: this.#options.usage.measure() }),
      ...(this.#withoutCapacity ? { capacity: NO_CAPACITY } : {}),
      ...(this.#leaving || this.#stopping ? { stopping: true } : {}),
      ...(this.#restarting ? { restarting: true } : {}),
      held: [...held.values()],
      ...(this.#session === null ? {} : { session: this.#session }),
    };
  }

  async #register(leader: string): Promise<RegisterResponse | null> {
    const { nodeId } = this.#options;
    this.#withoutCapacity = this.#leaving;
    this.#specChanged = false;
    this.#specWaiters.sent.push(...this.#specWaiters.unsent.splice(0));
    const body = this.#registration();

    // Start heartbeats now: the lease begins when the registration is committed, and under load the
    // response can take longer than the lease.
    this.#connection.setHeartbeat({
      address: leader,
      nodeId,
      session: this.#session ?? 0,
      incarnation: body.incarnation,
      intervalMs: this.#heartbeatMs,
      silenceMs: Number.POSITIVE_INFINITY,
    });

    const result = await this.#connection.call(
      leader,
      'registerNode',
      { params: {}, query: {}, body },
      { timeoutMs: CALL_TIMEOUT_MS, signal: this.#closing.signal },
    );
    if (this.#closing.signal.aborted) return null;
    if (result.kind === 'ok') {
      this.#onRegistered(leader, result.response, body.held);
      return result.response;
    }

    this.#warnIfStuck(
      leader,
      result.kind === 'unreachable' ? result.reason : result.problem.detail,
    );
    if (result.kind === 'unreachable')
      this.#connection.markFailed(leader, `not reached (${result.reason})`);
    else {
      const { code, detail, retryAfterMs } = result.problem;
      if (code !== this.#rejectedWith)
        this.#logger.log(
          code === 'stateFull' ? 'warn' : 'info',
          'a manager rejected the registration',
          { leader, code, detail },
        );
      this.#rejectedWith = code;
      // Stop the heartbeats and let the lease expire. A node that cannot register cannot report
      // either, so its tasks must move to other nodes.
      if (code === 'stateFull' || code === 'nodeConflict') this.#connection.setHeartbeat(null);

      if (code === 'invalidRequest' || code === 'bodyTooLarge')
        this.#fatal(new QuorateError(code, `node ${nodeId} cannot be registered: ${detail}`));
      else if (code === 'nodeConflict' && retryAfterMs === undefined) this.#rename(detail);
      else if (code === 'sessionSuperseded') await this.#checkTakeover();
      else if (code === 'overloaded' || code === 'nodeConflict' || code === 'stateFull')
        await this.#pause(2 * (retryAfterMs ?? RETRY_MS));
      else {
        this.#connection.markFailed(leader, `${code} (${detail})`);
        if (code === 'internal') await this.#pause(5 * RETRY_MS);
      }
    }
    return null;
  }

  /**
   * Warns if registrations keep failing. A single failure is normal during a failover, but if
   * `start()` hangs, the user needs to know why.
   */
  #warnIfStuck(leader: string, reason: string): void {
    const nowMs = this.#clock.nowMs();
    this.#warnAt ??= nowMs + NO_LEADER_MS;
    if (nowMs < this.#warnAt) return;
    this.#warnAt = nowMs + NO_LEADER_AGAIN_MS;
    this.#logger.log(
      'warn',
      'the worker cannot register its node, and gets no tasks until it can: it keeps trying',
      { leader, reason },
    );
  }

  #onRegistered(
    leader: string,
    response: RegisterResponse,
    held: readonly { readonly taskId: string; readonly epoch: number }[],
  ): void {
    this.stats.registrations++;
    this.#rejectedWith = null;
    this.#warnAt = null;
    this.#session = response.session;

    // The cluster may have been restored from a backup, so the cached results of children may no
    // longer be valid.
    this.#attempts.resultCache.clear();
    // A new timeline continues from an older revision, so its updates would not prune these epochs.
    // And if an older release has made the restore, new attempts may have the same epochs.
    if (response.cluster.timeline !== this.#cluster?.timeline) this.#finishedEpochs.clear();

    this.#heartbeatMs = response.heartbeatMs;
    this.#cluster = response.cluster;
    this.#options.volumes.originId = response.originId ?? response.cluster.id;
    this.#connection.addManagers(response.managers, response.cluster);

    const keptEpochs = new Set(response.keep.map((attempt) => attempt.epoch));
    let stopped = 0;
    for (const { epoch } of held) {
      // Keep an outcome that has not been acknowledged. The previous leader may have accepted it,
      // and if the worker repeats the report, it learns what was decided.
      if (keptEpochs.has(epoch) || this.#outbox.awaitsDecision(epoch)) continue;
      stopped++;
      this.#attempts.stop(epoch, 'superseded');
      this.#outbox.drop(epoch);
    }

    // Accept any version from now on. That is safe because only a leader with a quorum can register
    // a node, and the worker no longer reads the updates of earlier sessions.
    this.#latestVersion = { term: 0, revision: 0 };
    const message = this.#withoutCapacity
      ? 'registered without capacity, to stop: no more tasks arrive'
      : 'registered';
    this.#logger.log('info', message, {
      leader,
      session: response.session,
      held: held.length,
      kept: keptEpochs.size,
      stopped,
    });
    this.#options.onRegistered();
  }

  /** Reads assignments and sends reports until one of them finds that the session is over. */
  async #serve(leader: string, registered: RegisterResponse): Promise<SessionEnd> {
    const aborter = new AbortController();
    let endReason: SessionEnd | null = null;
    let crash: unknown = null;
    const end = (reason: SessionEnd): void => {
      if (endReason !== null) return;
      endReason = reason;
      // Return the prefetched tasks. Without a session, the worker would not hear if one of them
      // was cancelled. And if the worker's spec has changed, they may no longer suit the node.
      this.#attempts.prefetched.handBackAll();
      // PERF: without a reason, abort() builds an exception with a stack.
      aborter.abort(reason);
    };
    const crashed = (error: unknown): void => {
      crash ??= error;
      end('lost');
    };

    this.#endServing = end;
    if (this.#closing.signal.aborted) end('lost');
    // The node spec changed after this registration was sent.
    else if (this.#specChanged) end('changed');
    this.#leaderAddress = leader;
    this.#sendHeartbeats(leader, registered);

    await Promise.all([
      this.#readAssignments(leader, registered, aborter.signal).then(end, crashed),
      this.#sender.run(leader, registered, aborter.signal).then(end, crashed),
      this.#options.usage?.run(this.#connection, leader, registered, aborter.signal).catch(crashed),
    ]);

    // The session outlives its leader, and must not expire while the worker waits to resume it.
    if (endReason === 'lost' || endReason === 'changed') this.#sendHeartbeats(leader, registered);
    else this.#connection.setHeartbeat(null);
    this.#leaderAddress = null;
    this.#endServing = null;
    this.#outbox.requeue();

    if (crash !== null) throw crash;
    return endReason ?? 'lost';
  }

  #sendHeartbeats(
    address: string,
    { session, heartbeatMs: intervalMs }: RegisterResponse,
    silenceMs = Number.POSITIVE_INFINITY,
  ): void {
    const { nodeId } = this.#options;
    this.#connection.setHeartbeat({ address, nodeId, session, intervalMs, silenceMs });
  }

  async #readAssignments(
    leader: string,
    registered: RegisterResponse,
    signal: AbortSignal,
  ): Promise<SessionEnd> {
    const { nodeId } = this.#options;
    const { session } = registered;
    for (;;) {
      const opened = await this.#connection.watch(
        leader,
        { params: { id: nodeId }, query: { session }, body: null },
        { silenceMs: CALL_TIMEOUT_MS, signal },
      );
      if (signal.aborted) return 'lost';

      if (opened.kind === 'ok') {
        for await (const update of opened.lines) {
          if (signal.aborted) return 'lost';
          // From now on, a silent connection counts as failed, unless the leader has said that it
          // sends no heartbeats on this stream (`quiet`).
          if (update.type === 'set')
            this.#sendHeartbeats(leader, registered, update.quiet ? undefined : registered.leaseMs);
          const endReason = this.#onUpdate(leader, update);
          if (endReason !== null) return endReason;
        }

        if (signal.aborted) return 'lost';
        this.#connection.markFailed(leader, STREAM_BROKEN);
        this.#logger.log('info', STREAM_BROKEN, { leader, session });
        return 'lost';
      }

      if (opened.kind === 'unreachable') {
        this.#connection.markFailed(leader, `not reached (${opened.reason})`);
        return 'lost';
      }

      const { code, detail, retryAfterMs } = opened.problem;
      if (code === 'sessionSuperseded') return 'superseded';
      if (code === 'nodeNotFound') return 'unregistered';
      if (code !== 'overloaded') {
        this.#connection.markFailed(leader, `${code} (${detail})`);
        return 'lost';
      }

      await pause(
        this.#clock,
        jitter(this.#options.random, 2 * (retryAfterMs ?? RETRY_MS)),
        signal,
      );
      if (signal.aborted) return 'lost';
    }
  }

  /** Returns why the session is over, or null if it continues. */
  #onUpdate(leader: string, update: AssignmentUpdate): SessionEnd | null {
    this.stats.updates++;
    switch (update.type) {
      case 'heartbeat':
        return update.term < this.#latestVersion.term ? this.#leaveDeposed(leader) : null;
      case 'end':
        if (update.reason === 'sessionSuperseded') return 'superseded';
        if (update.reason === 'nodeRemoved') return 'removed';
        this.#connection.markFailed(leader, update.reason, update.leader);
        return 'lost';
      case 'set':
      case 'change':
        if (update.term < this.#latestVersion.term) return this.#leaveDeposed(leader);
        if (!isOlder(update, this.#latestVersion)) this.#apply(update);
        return null;
    }
  }

  /** A leader with a stale term has been deposed, even if it does not know yet. */
  #leaveDeposed(leader: string): SessionEnd {
    this.#connection.markFailed(leader, 'its term is older than one already seen');
    return 'lost';
  }

  #apply(update: StateUpdate): void {
    const attempts = this.#attempts;
    const outbox = this.#outbox;
    const finishedEpochs = this.#finishedEpochs;
    this.#latestVersion = { term: update.term, revision: update.revision };
    const plan = reconcile(update, {
      running: attempts.epochs(),
      isKnown: (epoch) =>
        attempts.has(epoch) || outbox.hasOutcome(epoch) || finishedEpochs.has(epoch),
    });

    if (update.hosts) this.#options.onHosts(update.hosts, update.type === 'set');
    if (update.type === 'set') for (const each of update.assignments) attempts.refresh(each);
    for (const { epoch, reason } of plan.stop)
      if (reason === 'handBack') attempts.handBack(epoch);
      else attempts.stop(epoch, reason);
    for (const request of plan.neverStarted) attempts.neverStarted(request);
    for (const assignment of plan.start) {
      attempts.start(assignment);
      if (this.#laterEpochs.delete(assignment.epoch)) attempts.handBack(assignment.epoch);
    }

    // A complete set replaces any changes that the worker has missed. One of those changes may have
    // recalled a prefetched attempt, so return all prefetched attempts.
    if (update.type === 'set') {
      attempts.prefetched.handBackAll();
      this.#laterEpochs = new Set(update.later);
    }

    for (const { epoch, length } of update.histories ?? []) attempts.onHistoryGrown(epoch, length);
    finishedEpochs.pruneThrough(update.revision);

    if (update.type === 'set' && update.volumes) this.#options.volumes.change(update.volumes);
    if (update.type === 'set') {
      const epochs = () => [
        ...update.assignments.map(({ epoch }) => epoch),
        ...(update.later ?? []),
        ...attempts.epochs(),
      ];
      this.#options.volumes.removeAbandoned(epochs, update.volumes?.install);
    }

    if (update.type === 'set') for (const resolve of this.#specWaiters.sent.splice(0)) resolve();
  }

  /**
   * Finds out who has created the node's newer session. If it came from an earlier request of this
   * worker, the worker can register again. If another worker created it, the node now belongs to
   * that worker, and this worker must stop.
   *
   * The worker has to ask before it registers, because a registration would take the running
   * attempts away from the other worker, and each of those tasks would lose an attempt.
   */
  async #checkTakeover(): Promise<void> {
    const { nodeId } = this.#options;
    const { incarnation } = this.#options.getSpec();
    const { signal } = this.#closing;
    while (!signal.aborted) {
      const leader = await this.#findLeader();
      if (leader === null) return;

      const result = await this.#connection.call(
        leader,
        'getRegistration',
        { params: { id: nodeId }, query: {}, body: null },
        { timeoutMs: CALL_TIMEOUT_MS, signal },
      );
      if (signal.aborted) return;
      if (result.kind === 'ok') {
        if (result.response.incarnation !== incarnation)
          this.#stopTakenOver(result.response.incarnation);
        return;
      }

      // If the node is gone or belongs to other credentials, registering cannot harm another
      // worker.
      const code = result.kind === 'rejected' ? result.problem.code : null;
      if (code === 'nodeNotFound' || code === 'nodeConflict') return;
      this.#connection.markFailed(
        leader,
        result.kind === 'unreachable'
          ? `not reached (${result.reason})`
          : `${result.problem.code} (${result.problem.detail})`,
      );
      await this.#pause(RETRY_MS);
    }
  }

  #stopTakenOver(incarnation: string): void {
    const { nodeId } = this.#options;
    this.#fatal(
      new QuorateError(
        'sessionSuperseded',
        `node ${nodeId} was taken over by another worker (incarnation ${incarnation}): two workers use the same node id, or this one was started again elsewhere. This worker stops. Give each worker an id of its own`,
      ),
    );
  }
}
