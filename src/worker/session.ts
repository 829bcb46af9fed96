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
 * Reasons: docs/decisions/cluster.md#sessions-outlive-their-leader.
 */

import type { Resources } from '../model/task.ts';
import type { ClusterRef } from '../protocol/cluster-timeline.ts';
import { isPermanent, type Problem, QuorateError } from '../protocol/errors.ts';
import type { BodyOf, RequestInput } from '../protocol/http.ts';
import type { RegisterResponse } from '../protocol/schemas/workers.ts';
import { pause, waitAtMost } from '../shared/clock.ts';
import { jitter } from '../shared/random.ts';
import { AssignmentReader, type AssignmentsEnd, type ReaderSession } from './assignment-reader.ts';
import { CALL_TIMEOUT_MS, describeFailure } from './connection/port.ts';
import { FinishedEpochs } from './tasks/reconcile.ts';
import {
  MAX_REPORT_BYTES,
  MAX_REPORT_ITEMS,
  ReportSender,
  type ReportStats,
  type SessionParts,
} from './tasks/report-sender.ts';
import type { UsageReporter } from './usage.ts';

/** What the worker says about its node when it registers. */
export type NodeSpec = Omit<BodyOf<'registerNode'>, 'id' | 'held'>;

export interface SessionOptions extends Pick<ReaderSession, 'onHosts'> {
  readonly getSpec: () => NodeSpec;
  /** null if the worker measures nothing. */
  readonly usage: UsageReporter | null;
  readonly onRegistered: (response: RegisterResponse) => void;
  /** Stores that this process was told to end, so that the next process can tell the cluster. */
  readonly noteShutdown: (incarnation: string) => void;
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
type SessionEnd = AssignmentsEnd | 'changed';

const RETRY_MS = 100;
const INTERNAL_ERROR_PAUSE_MS = 500;
/** The interval between heartbeats, until a leader tells the worker which interval to use. */
const FIRST_HEARTBEAT_MS = 1500;
const REMOVED_PAUSE_MS = 1000;
/**
 * If the worker cannot find a leader or cannot register, it logs a warning after NO_LEADER_MS, and
 * repeats the warning every NO_LEADER_AGAIN_MS.
 */
const NO_LEADER_MS = 5000;
const NO_LEADER_AGAIN_MS = 30_000;
/** How long an exit waits for a busy connection thread to send the announcement of a shutdown. */
const LAST_ANNOUNCEMENT_MS = 250;
const NO_CAPACITY: Resources = { cpuMillis: 0, memoryMiB: 0, slots: 0 };

/**
 * Registers a worker with the leader, reads the worker's assignments, and sends its reports. After
 * a failover, the session continues with the next leader. Tasks keep running while no manager can
 * be reached.
 */
export class WorkerSession {
  readonly stats: SessionStats = { registrations: 0, reports: 0, items: 0, updates: 0 };
  readonly #options: SessionOptions;
  readonly #parts: SessionParts;
  /** Aborted by `close`, which is the last step of a shutdown, and ends `run`. */
  readonly #closing = new AbortController();
  readonly #finishedEpochs = new FinishedEpochs();
  readonly #sender: ReportSender;
  readonly #reader: AssignmentReader;
  /** Ends `#serve`. It is null while the worker is not registered. */
  #endServing: ((endReason: SessionEnd) => void) | null = null;
  /** The manager that the worker is registered with now, or null. */
  #leaderAddress: string | null = null;
  /**
   * Where a process that is about to end sends its last requests. Unlike `#leaderAddress`, this stays
   * set while the worker registers a change, which is the first thing that a shutdown does.
   */
  #lastLeader: string | null = null;
  /** The session number from the last registration, or null before the first registration. */
  #session: number | null = null;
  #heartbeatMs = FIRST_HEARTBEAT_MS;
  /** The worker's cluster and its latest timeline. The worker never joins a different cluster. */
  #cluster: ClusterRef | null = null;
  /** The worker wants no more assignments. */
  #refusesAssignments = false;
  /** The process has been told to end, although the worker may still be taking tasks. */
  #isShutdownAnnounced = false;
  /** Set once the worker has asked for its node to be removed. A registration would add it again. */
  #isLeaving = false;
  /** The worker will leave its containers running, for the next worker process to adopt. */
  #keepsContainers = false;
  /** Whether the node spec has changed since the last registration was sent. */
  #specChanged = false;
  /** The error code of the last rejected registration, so that repeats of it are not logged. */
  #rejectedWith: string | null = null;
  /** When to warn that registrations keep failing, or null if the last registration succeeded. */
  #warnAt: number | null = null;
  /** The value of `#refusesAssignments` when the last registration was sent. */
  #declaresNoCapacity = false;
  /** The callers of `updateSpec` that are waiting, split by whether their change has been sent. */
  readonly #specWaiters = { unsent: [] as (() => void)[], sent: [] as (() => void)[] };

  constructor(parts: SessionParts, options: SessionOptions) {
    this.#parts = parts;
    this.#options = options;
    this.#sender = new ReportSender(parts, this.#finishedEpochs, this.stats);
    this.#reader = new AssignmentReader(parts, {
      onHosts: options.onHosts,
      finishedEpochs: this.#finishedEpochs,
      stats: this.stats,
      sendHeartbeats: (...heartbeat) => this.#sendHeartbeats(...heartbeat),
      // The complete set of assignments that follows a registration has arrived.
      onSetApplied: () => {
        for (const resolve of this.#specWaiters.sent.splice(0)) resolve();
      },
    });
  }

  /** Whether the worker is registered with a manager that leads, as far as it knows. */
  get isRegistered(): boolean {
    return this.#leaderAddress !== null;
  }

  /** The cluster that the worker belongs to, or null before the first registration. */
  get cluster(): ClusterRef | null {
    return this.#cluster;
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
        if (endReason === 'superseded') {
          await this.#checkTakeover();
        } else if (endReason === 'removed') {
          this.#parts.logger.log(
            'warn',
            'the node was removed from the registry while its worker runs: registering again',
          );
          await this.#pause(REMOVED_PAUSE_MS);
        }
      }
    } catch (error) {
      this.#fatal(error instanceof Error ? error : new Error(String(error)));
    }

    this.#parts.connection.setHeartbeat(null);
  }

  /**
   * Registers again without capacity, so that the leader assigns nothing more to this node. The
   * worker keeps sending reports. Resolves when all earlier assignments have arrived, or after
   * `timeoutMs`.
   */
  async stopAssignments(timeoutMs: number, isRestarting: boolean): Promise<void> {
    this.#refusesAssignments = true;
    this.#keepsContainers = isRestarting;
    this.#noteShutdown();
    const assignmentsArrived = this.updateSpec();
    if (this.stats.registrations === 0) return;
    await waitAtMost(this.#parts.clock, timeoutMs, assignmentsArrived);
  }

  /**
   * Sends the last reports of a process that is about to end. It first registers the node without
   * capacity, because the leader would otherwise assign the released tasks to this same node again.
   * Both steps block the thread, for at most `timeoutMs` each, unless there are no reports.
   */
  reportSync(isShutdown: boolean, timeoutMs: number): void {
    this.#declaresNoCapacity = true;
    if (isShutdown || this.#refusesAssignments) this.announceShutdown(LAST_ANNOUNCEMENT_MS);

    const leader = this.#lastLeader;
    const { connection, outbox } = this.#parts;
    outbox.requeue();
    if (leader === null || connection.callSync === undefined || outbox.size === 0) return;

    const body = this.#buildRegistration();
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

  /**
   * Tells the cluster that a kill may follow, which is no crash, and for which no task is to blame.
   * The process may end as soon as this returns, so it blocks until the connection thread has sent
   * the announcement, for at most `waitMs`. It never waits for the response.
   */
  announceShutdown(waitMs: number): void {
    this.#isShutdownAnnounced = true;
    this.#noteShutdown();
    // The announcement replaces the session, so a process that lives on needs another session.
    this.reregister();
    if (this.#lastLeader === null || this.#isLeaving) return;

    const registration = { params: {}, query: {}, body: this.#buildRegistration() };
    this.#parts.connection.callSync?.(this.#lastLeader, 'registerNode', [registration], 0, waitMs);
  }

  /** Until this process has registered, the cluster needs the note of the previous process. */
  #noteShutdown(): void {
    if (this.#session !== null) this.#options.noteShutdown(this.#options.getSpec().incarnation);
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
    const result = await this.#parts.connection.call(
      this.#leaderAddress,
      'getRegistration',
      { params: { id: this.#parts.nodeId }, query: {}, body: null },
      { timeoutMs },
    );
    return result.kind === 'ok' ? (result.response.replacementWaitMs ?? 0) : null;
  }

  /** Deregisters the node, within `timeoutMs`. Call it after everything has been reported. */
  async removeNode(timeoutMs: number): Promise<void> {
    this.#isLeaving = true;
    const leaderAddress = this.#leaderAddress;
    const session = this.#session;
    if (leaderAddress === null || session === null) return;

    const { nodeId } = this.#parts;
    const result = await this.#parts.connection.call(
      leaderAddress,
      'leaveNode',
      { params: { id: nodeId }, query: {}, body: { session } },
      { timeoutMs },
    );
    if (result.kind !== 'ok')
      this.#parts.logger.log(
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
      const leader = await this.#parts.connection.findLeader(waitMs);
      if (leader !== null || this.#closing.signal.aborted) return leader;

      const rejection = this.#parts.connection.permanentError();
      // A worker that has never registered can simply take another node id.
      if (rejection?.code === 'nodeConflict' && this.#session === null) {
        this.#rename(rejection.detail);
        continue;
      }
      if (rejection !== null && !this.#canNewTokenFix(rejection))
        throw new QuorateError(
          rejection.code,
          `the managers reject this worker: ${rejection.detail}`,
        );

      this.#parts.logger.log(
        'warn',
        'this worker has no connection to a leader: running tasks continue, and no new ones arrive',
        { managers: this.#parts.connection.summary() },
      );
    }
    return null;
  }

  #canNewTokenFix({ code }: Problem): boolean {
    return this.#options.expectsNewToken && isPermanent(code);
  }

  /** Switches to another node id after a conflict. Throws if the worker has no other id to try. */
  #rename(reason: string): void {
    const { nodeId } = this.#parts;
    this.#options.onNodeConflict(reason);
    if (this.#parts.nodeId === nodeId) throw new QuorateError('nodeConflict', reason);
  }

  #pause(ms: number): Promise<void> {
    return pause(this.#parts.clock, jitter(this.#parts.random, ms), this.#closing.signal);
  }

  #buildRegistration(): BodyOf<'registerNode'> {
    // A finished attempt is declared like a running attempt until its report has been acknowledged.
    // Otherwise, the leader would count the attempt as lost.
    const attempts = [...this.#parts.attempts.held(), ...this.#parts.outbox.unacknowledged()];
    const held = new Map(attempts.map((attempt) => [attempt.epoch, attempt]));

    return {
      ...(this.#cluster === null ? {} : { cluster: this.#cluster }),
      id: this.#parts.nodeId,
      ...this.#options.getSpec(),
      ...(this.#declaresNoCapacity ? { capacity: NO_CAPACITY } : {}),
      ...(this.#refusesAssignments || this.#isShutdownAnnounced ? { stopping: true } : {}),
      ...(this.#keepsContainers ? { restarting: true } : {}),
      held: [...held.values()],
      ...(this.#session === null ? {} : { session: this.#session }),
    };
  }

  /** Returns null if the registration has failed, and `run` must start over. */
  async #register(leader: string): Promise<RegisterResponse | null> {
    const { nodeId } = this.#parts;
    const { usage } = this.#options;
    this.#declaresNoCapacity = this.#refusesAssignments;
    this.#specChanged = false;
    this.#specWaiters.sent.push(...this.#specWaiters.unsent.splice(0));
    const body = { ...this.#buildRegistration(), ...(usage && { usage: usage.measure() }) };

    // Start heartbeats now: the lease begins when the registration is committed, and under load the
    // response can take longer than the lease.
    this.#parts.connection.setHeartbeat({
      address: leader,
      nodeId,
      session: this.#session ?? 0,
      incarnation: body.incarnation,
      intervalMs: this.#heartbeatMs,
      silenceMs: Number.POSITIVE_INFINITY,
    });

    const result = await this.#parts.connection.call(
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

    this.#lastLeader = null;
    if (result.kind === 'unreachable') {
      this.#warnIfStuck(leader, result.reason);
      this.#parts.connection.markFailed(leader, describeFailure(result));
    } else {
      this.#logRejection(leader, result.problem);
      const beforeRetry = this.#onRejected(leader, nodeId, result.problem);
      if (beforeRetry !== null) await beforeRetry;
    }
    return null;
  }

  #logRejection(leader: string, { code, detail }: Problem): void {
    this.#warnIfStuck(leader, detail);
    if (code === this.#rejectedWith) return;

    const level = code === 'stateFull' ? 'warn' : 'info';
    this.#parts.logger.log(level, 'a manager rejected the registration', { leader, code, detail });
    this.#rejectedWith = code;
  }

  /** Handles a rejected registration. Returns what the next registration must wait for, or null. */
  #onRejected(leader: string, nodeId: string, problem: Problem): Promise<void> | null {
    const { code, detail, retryAfterMs } = problem;
    const backoffMs = 2 * (retryAfterMs ?? RETRY_MS);
    // Stop the heartbeats and let the lease expire. A node that cannot register cannot report
    // either, so its tasks must move to other nodes.
    if (code === 'stateFull' || code === 'nodeConflict') this.#parts.connection.setHeartbeat(null);

    switch (code) {
      case 'invalidRequest':
      case 'bodyTooLarge':
        this.#fatal(new QuorateError(code, `node ${nodeId} cannot be registered: ${detail}`));
        return null;
      case 'nodeConflict':
        // With `retryAfterMs`, the node may still become free.
        if (retryAfterMs !== undefined) return this.#pause(backoffMs);
        this.#rename(detail);
        return null;
      case 'sessionSuperseded':
        return this.#checkTakeover();
      case 'overloaded':
      case 'stateFull':
        return this.#pause(backoffMs);
      default:
        this.#parts.connection.markFailed(leader, `${code} (${detail})`);
        return code === 'internal' ? this.#pause(INTERNAL_ERROR_PAUSE_MS) : null;
    }
  }

  /**
   * Warns if registrations keep failing. A single failure is normal during a failover, but if
   * `start()` hangs, the user needs to know why.
   */
  #warnIfStuck(leader: string, reason: string): void {
    const nowMs = this.#parts.clock.nowMs();
    this.#warnAt ??= nowMs + NO_LEADER_MS;
    if (nowMs < this.#warnAt) return;
    this.#warnAt = nowMs + NO_LEADER_AGAIN_MS;
    this.#parts.logger.log(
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
    this.#lastLeader = leader;

    // The cluster may have been restored from a backup, so the cached results of children may no
    // longer be valid.
    this.#parts.attempts.resultCache.clear();
    // A new timeline continues from an older revision, so its updates would not prune these epochs.
    // And if the clock was wrong during the restore, new attempts may have the same epochs.
    if (response.cluster.timeline !== this.#cluster?.timeline) this.#finishedEpochs.clear();

    this.#heartbeatMs = response.heartbeatMs;
    this.#cluster = response.cluster;
    this.#parts.volumes.originId = response.originId ?? response.cluster.id;
    this.#parts.connection.addManagers(response.managers, response.cluster);

    const keptEpochs = new Set(response.keep.map((attempt) => attempt.epoch));
    const stopped = this.#stopSuperseded(held, keptEpochs);

    this.#reader.onRegistered();
    const message = this.#declaresNoCapacity
      ? 'registered without capacity, to stop: no more tasks arrive'
      : 'registered';
    this.#parts.logger.log('info', message, {
      leader,
      session: response.session,
      held: held.length,
      kept: keptEpochs.size,
      stopped,
    });
    this.#options.onRegistered(response);
  }

  /** Stops the declared attempts that the leader has not kept, and returns their number. */
  #stopSuperseded(
    declared: readonly { readonly epoch: number }[],
    keptEpochs: ReadonlySet<number>,
  ): number {
    let stopped = 0;
    for (const { epoch } of declared) {
      // Keep an outcome that has not been acknowledged. The previous leader may have accepted it,
      // and if the worker repeats the report, it learns what was decided.
      if (keptEpochs.has(epoch) || this.#parts.outbox.awaitsDecision(epoch)) continue;
      stopped++;
      this.#parts.attempts.stop(epoch, 'superseded');
      this.#parts.outbox.drop(epoch);
    }
    return stopped;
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
      this.#parts.attempts.prefetched.handBackAll();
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
      this.#reader.run(leader, registered, aborter.signal).then(end, crashed),
      this.#sender.run(leader, registered, aborter.signal).then(end, crashed),
      this.#options.usage
        ?.run(this.#parts.connection, leader, registered, aborter.signal)
        .catch(crashed),
    ]);

    // The session outlives its leader, and must not expire while the worker waits to resume it.
    if (endReason === 'lost' || endReason === 'changed') this.#sendHeartbeats(leader, registered);
    else this.#parts.connection.setHeartbeat(null);
    if (endReason !== 'changed') this.#lastLeader = null;
    this.#leaderAddress = null;
    this.#endServing = null;
    this.#parts.outbox.requeue();

    if (crash !== null) throw crash;
    return endReason ?? 'lost';
  }

  /** Starts regular heartbeats. The connection is closed if nothing arrives for `silenceMs`. */
  #sendHeartbeats(
    address: string,
    { session, heartbeatMs: intervalMs }: RegisterResponse,
    silenceMs = Number.POSITIVE_INFINITY,
  ): void {
    const { nodeId } = this.#parts;
    this.#parts.connection.setHeartbeat({ address, nodeId, session, intervalMs, silenceMs });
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
    const { nodeId } = this.#parts;
    const { incarnation } = this.#options.getSpec();
    const { signal } = this.#closing;
    while (!signal.aborted) {
      const leader = await this.#findLeader();
      if (leader === null) return;

      const result = await this.#parts.connection.call(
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
      this.#parts.connection.markFailed(leader, describeFailure(result));
      await this.#pause(RETRY_MS);
    }
  }

  #stopTakenOver(incarnation: string): void {
    const { nodeId } = this.#parts;
    this.#fatal(
      new QuorateError(
        'sessionSuperseded',
        `node ${nodeId} was taken over by another worker (incarnation ${incarnation}): two workers use the same node id, or this one was started again elsewhere. This worker stops. Give each worker an id of its own`,
      ),
    );
  }
}
