/*
 * The loop around the Raft core. Suppose that a hundred clients each submit a task at the same
 * moment. The core only computes what should happen. Something else has to write the entries, send
 * them to the other managers, apply them once they are committed, and answer the callers. If it did
 * that for each request by itself, the hundred tasks would cost a hundred syncs of the disk.
 *
 * So events (messages, ticks and finished writes) are stepped into the core as they arrive, and
 * proposals are only queued. Both schedule one *iteration*, which runs after all input of that turn
 * of the event loop has been read. An iteration does the following:
 *
 *   1. It begins one round of confirmation for all the reads that are waiting.
 *   2. On the leader, it packs the queued commands into entries, and proposes them. Some reports
 *      wait for the next entry instead (leader/report-hold.ts).
 *   3. It takes the effects from the core, and executes them (effect-runner.ts).
 *   4. It applies committed entries, and lets the leader's controllers react to the new state. It
 *      returns to 2 while there is more to do, for about MAX_ITERATION_MS at most.
 *   5. It sends new assignments to workers, and starts the next write (group-commit.ts).
 *
 * A replica is in one of these phases:
 *
 *   new        `start` has not loaded the state yet
 *   running    this is the only phase that accepts proposals and reads
 *   stopping   `stop` has tried to hand leadership over, and waits briefly for the last commits
 *   stopped    nothing is stepped any more, and the storage is being closed or is closed
 *   diverged   the state differs from the majority's. The replica takes no part in Raft and writes
 *              nothing, but still reports its status
 *   failed     a write has failed, or the core or `apply` has thrown. Nothing more is sent or
 *              written
 *
 * - Only one write is synced at a time. Whatever arrives meanwhile joins the next write.
 * - A proposal resolves only after its entry has been committed and applied on this manager.
 * - Time, random numbers, disk and network come in through ports, so the simulation runs this code.
 *
 * wiring.ts creates the parts of the loop. The core's side of the contract is in raft/README.md.
 */

import type { Effects } from '../../../raft/effects.ts';
import type { SnapshotMeta } from '../../../raft/entry.ts';
import type { RaftEvent, StepResult } from '../../../raft/event.ts';
import { type LogIndex, NO_SERVER, type ServerId } from '../../../raft/ids.ts';
import { createEffects, type Raft, type RaftStatus } from '../../../raft/index.ts';
import type { InstallSnapshot } from '../../../raft/message.ts';
import type { Divergence } from '../../../storage/peer-book.ts';
import { type Storage, StorageError } from '../../../storage/storage.ts';
import type { ClusterState, RecordLookup } from '../../cluster/state/state.ts';
import { hasTexts, readTexts, type TextReader } from '../../cluster/state/tasks/inputs-on-disk.ts';
import { readPayload } from '../../cluster/state/tasks/payloads.ts';
import type { Command, Outcome } from '../../model/command.ts';
import type { PayloadReader } from '../../model/tasks/payload.ts';
import type { ClusterTime, MonotonicTime, WallTime } from '../../model/time.ts';
import type { QuorateError } from '../../protocol/errors.ts';
import type { WorkerHeartbeat } from '../../protocol/worker-messages.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import type { Leadership } from '../leadership/leadership.ts';
import type { ManagerEntry } from '../membership/address-book.ts';
import type { Members } from '../membership/known-managers.ts';
import { SLICE_MS, type WorkClass } from '../overload/work-queue.ts';
import type { ManagerConfig } from '../shared/config.ts';
import type { QueueRecorder } from '../shared/queues/recorder.ts';
import {
  bootstrappingError,
  divergedError,
  formatDivergence,
  noLeaderError,
  stoppingError,
} from './errors.ts';
import type { ProposalClass } from './proposals.ts';
import { MAX_CATCH_UP_TICKS, type Ticks } from './ticker.ts';
import { runDeferredCheck } from './verify-payloads.ts';
import {
  collectStats,
  createCore,
  createParts,
  isBusy,
  type Parts,
  type ReplicaOptions,
} from './wiring.ts';

const STOP_WAIT_MS = 1000;
/** The maximum length of an iteration, so that timers and sockets are served too. */
const MAX_ITERATION_MS = 2 * SLICE_MS;
/** The longest that an idle replica sleeps. Duties without their own deadline run this often. */
const MAX_SLEEP_MS = 500;
/**
 * A read that nobody waits for. It makes the core send heartbeats, but unlike a tick, it does not
 * advance any timeout.
 */
const HEARTBEAT_ROUND: RaftEvent = { type: 'read', context: 0 };

/** One manager's copy of the cluster state, and the loop that drives its Raft core. */
export class Replica {
  readonly config: ManagerConfig;
  readonly members: Members;
  /** Callers may read from the storage, but must not write to it. */
  readonly storagePort: Storage;
  /** The queue in which all work for workers and clients waits for its turn. */
  readonly work: Parts['work'];
  readonly waiters: Parts['waiters'];
  /** Changes the membership. Works on the leader only. */
  readonly membership: Parts['membership'];
  readonly verifier: Parts['verifier'];
  readonly monitor: Parts['monitor'];
  readonly role: Parts['role'];
  readonly leaderChanges: Parts['leaderChanges']['counts'];
  readonly contact: Pick<Parts['leaderChanges'], 'leaderlessMs' | 'getSilentMs'>;
  readonly #options: ReplicaOptions;
  readonly #clock: Clock;
  readonly #parts: Parts;
  readonly #machine: Parts['machine'];
  readonly #effects: Effects = createEffects();
  /** The phases are described at the top of this file. */
  #phase: 'new' | 'running' | 'diverged' | 'stopping' | 'stopped' | 'failed' = 'new';
  #raft: Raft | null = null;
  #iterationScheduled = false;
  #iterating = false;
  /** When `#sendOverdueHeartbeats` last sent heartbeats. */
  #heartbeatRoundAt: MonotonicTime = 0;
  /** The shutdown that all callers of `stop` share. Null until the first call. */
  #stopped: Promise<void> | null = null;
  /** The situation when the listeners of `onLeaderChange` were last called. */
  #announced = { term: 0, leaderId: NO_SERVER, isReady: false };
  readonly #leaderListeners: (() => void)[] = [];
  /** Ends the check of the payloads that the start has skipped. */
  readonly #checkAbort = new AbortController();

  constructor(options: ReplicaOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.config = options.config;
    this.members = options.members;
    this.storagePort = options.storage;

    const parts = createParts(options, {
      core: () => this.#core,
      isAlive: () => this.#alive,
      isRunning: () => this.#phase === 'running',
      leader: () => this.leader,
      readyIndex: () => this.#readyIndex,
      readPayload: this.readPayload,
      readTexts: this.readTexts,
      step: (event) => this.#step(event),
      wake: () => this.#wake(),
      tick: (ticks) => this.#tick(ticks),
      idleTicks: () => this.#getIdleTicks(),
      sendOverdueHeartbeats: () => this.#sendOverdueHeartbeats(),
      install: (message) => this.#install(message),
      proposeInternal: (commands, bytes) => this.#enqueue(commands, bytes, 'internal'),
      leaveService: (divergence) => this.#leaveService(divergence),
      writeFailed: (error) => this.#writeFailed(error),
      fail: (error) => this.#fail(error),
    });

    this.#parts = parts;
    this.#machine = parts.machine;
    this.work = parts.work;
    this.waiters = parts.waiters;
    this.membership = parts.membership;
    this.verifier = parts.verifier;
    this.monitor = parts.monitor;
    this.role = parts.role;
    this.leaderChanges = parts.leaderChanges.counts;
    this.contact = parts.leaderChanges;
  }

  /** Loads the state and connects to the other managers. Rejects if the stored data is unusable. */
  async start(): Promise<void> {
    if (this.#phase !== 'new') throw new Error('this replica was started before; make a new one');

    await this.#machine.restore(this.#options.preload);
    const { recovered } = this.storagePort;
    this.#raft = createCore(this.#options);
    this.members.learnCommitted(recovered.applied.index, recovered.applied.configuration);
    this.members.learnAddresses(recovered.identity.serverId, this.config.at);

    this.#phase = 'running';
    this.#parts.repairLog.start(this.#raft, recovered.damage);
    if (this.verifier.divergence !== null) this.#leaveService(this.verifier.divergence);
    this.monitor.tick(this.#clock.nowMs());

    await this.#options.transport.start(this.#parts.transportEvents);
    this.#parts.ticker.start();

    const check = this.storagePort.verifyDeferred();
    if (check !== null)
      runDeferredCheck(check, this.#clock, this.#checkAbort.signal).catch((error) =>
        this.#fail(error),
      );

    const { voters } = recovered.base.configuration;
    // If this manager is the only voter, it does not need to wait for an election timeout.
    if (voters.length === 1 && voters[0] === this.config.serverId) this.#step({ type: 'campaign' });
    this.#wake();
  }

  get state(): ClusterState {
    return this.#machine.state;
  }

  /**
   * Looks up persisted finished tasks and histories. `findTask` also finds the tasks that are not
   * written yet. A damaged record is a fatal error, and the caller is told to ask another manager.
   */
  readonly finished: RecordLookup = (key) => {
    try {
      return this.#machine.finished(key);
    } catch (error) {
      if (!(error instanceof StorageError && error.code === 'storageDamaged')) throw error;
      this.#fail(error);
      throw stoppingError();
    }
  };

  get recorder(): QueueRecorder {
    return this.#machine.recorder;
  }

  /** Null unless this manager leads and has applied all entries of earlier terms. */
  get leadership(): Leadership | null {
    return this.role.leadership;
  }

  get isLeader(): boolean {
    return this.#alive && this.#raft?.isLeader === true;
  }

  get term(): number {
    return this.#raft?.term ?? 0;
  }

  /** Returns NO_SERVER if no leader is known. */
  get leaderId(): ServerId {
    return this.#raft === null || !this.#alive ? NO_SERVER : this.#raft.leader;
  }

  get leader(): ManagerEntry | null {
    const entry = this.members.entry(this.leaderId);
    // If this manager has moved, use its current address. The address book keeps the old address
    // until the move is committed, and another cluster may be running there by now.
    const hasMoved = entry?.id === this.config.serverId && entry.api !== this.config.at.api;
    return hasMoved ? { ...entry, ...this.config.at } : entry;
  }

  /** Calls `listener` after each change of the term, of `leader`, or of `leadership`. */
  onLeaderChange(listener: () => void): void {
    this.#leaderListeners.push(listener);
    this.members.onChange(listener);
  }

  /**
   * While the log is being repaired, this says what was damaged, and up to which index the log must
   * be restored. It is null if the log is complete.
   */
  get repair(): { readonly until: LogIndex; readonly damage: string } | null {
    if (this.#raft?.isRepairing !== true) return null;
    return {
      until: this.#core.status().repairUntil,
      damage: this.storagePort.recovered.damage ?? 'acknowledged entries are missing',
    };
  }

  /** Whether a snapshot is replacing the state. Memory and disk may differ, so `read` will wait. */
  get isReplacing(): boolean {
    return this.#machine.replacing !== null;
  }

  /** Whether the replica has stopped serving for good, after a stop, a failure or a divergence. */
  get isStopping(): boolean {
    return this.#phase !== 'new' && this.#phase !== 'running';
  }

  /**
   * Whether this manager leads, has applied the entries of earlier terms, and has not been stalled
   * for so long that the others could have elected a new leader.
   */
  get leadershipConfirmed(): boolean {
    const { tickMs, electionTicks, heartbeatTicks } = this.config.timing;
    if (this.role.leadership === null) return false;

    const stalledMs = this.#clock.nowMs() - this.#parts.ticker.dueAt;
    // When the stall began, the last heartbeat may already have been one interval old.
    return stalledMs < tickMs * (electionTicks - heartbeatTicks);
  }

  /** Whether this manager has stopped following the leader for lack of disk space. */
  get isStalledByDisk(): boolean {
    return !this.isLeader && (this.monitor.dropsEntries || this.#parts.snapshotReceiver.tooLarge);
  }

  status(): RaftStatus {
    const status = this.#core.status();
    // After a divergence the core is frozen in its last role, so report an idle follower instead.
    return this.verifier.divergence === null
      ? status
      : { ...status, role: 'follower', leader: NO_SERVER, progress: [] };
  }

  get stats() {
    return collectStats(this.#parts);
  }

  /** The durations of the writes to the disk. */
  get writeSeconds() {
    return this.#parts.groupCommit.seconds;
  }

  /**
   * The Unix time in milliseconds according to the majority, since the local clock may be wrong.
   */
  dateMs(): WallTime {
    return this.monitor.dateMs();
  }

  /** The current cluster time. Use it for ages: `state.nowMs` only advances with the log. */
  clusterMs(): ClusterTime {
    return this.role.clusterMs();
  }

  /**
   * Reads the payload of a task in `state`. Throws a QuorateError if this manager cannot read at
   * the moment. A damaged record is a fatal error, so that another manager takes over, and the next
   * start repairs the damage.
   */
  readonly readPayload: PayloadReader = (payload) =>
    this.#readStored(() => readPayload(this.state, payload, this.finished));

  /** Like `readPayload`, but reads the input, labels and headers of a task. */
  readonly readTexts: TextReader = (task, scanned) =>
    hasTexts(task)
      ? readTexts(this.state, task)
      : this.#readStored(() => readTexts(this.state, task, scanned));

  #readStored<Value>(read: () => Value): Value {
    if (!this.#alive) throw stoppingError();
    // While a snapshot is being installed, memory and disk hold different states.
    if (this.isReplacing) throw this.noLeader();

    try {
      return read();
    } catch (error) {
      this.#fail(error);
      throw stoppingError();
    }
  }

  /** Says in a sentence why this manager cannot connect to `server`. Null if no reason is known. */
  explainDisconnection(server: ServerId): string | null {
    const failure = this.#options.transport.getDialFailure?.(server) ?? null;
    if (failure === null) return null;
    const peer = this.members.getName(server);
    return `${this.config.name} cannot connect to ${peer} at ${failure.address}: ${failure.text}.`;
  }

  noLeader(): QuorateError {
    return noLeaderError(this.leader);
  }

  /** Renews the leases of workers that are connected here. Without a leader no lease expires. */
  routeHeartbeats(heartbeats: readonly WorkerHeartbeat[]): void {
    this.role.routeHeartbeats(heartbeats, this.leaderId);
  }

  /**
   * Proposes commands, and resolves when this manager has applied them, with one outcome for each
   * command in the same order. `bytes` is the approximate size of the commands as JSON.
   *
   * Rejects with a QuorateError. After noLeader, notBootstrapped, overloaded, storageNearlyFull and
   * shuttingDown, the commands have had no effect. After outcomeUnknown, they may have taken
   * effect.
   */
  propose(
    commands: readonly Command[],
    bytes: number,
    kind: ProposalClass = 'client',
  ): Promise<Outcome[]> {
    // `minVoters` becomes 0 when the bootstrap is complete.
    const { minVoters } = this.members.book;
    if (minVoters > 0) return Promise.reject(bootstrappingError(minVoters));
    return this.#parts.admission.admit(commands, bytes, kind, () =>
      this.#enqueue(commands, bytes, kind),
    );
  }

  /** A linearizable read barrier: resolves when all earlier commits are applied here. */
  async read(workClass: WorkClass = 'request'): Promise<void> {
    do {
      if (this.#phase !== 'running') throw this.#notRunning();
      const granted = this.#parts.reads.add(this.#clock.nowMs());
      this.#wake();
      await granted;
      // One round can release many readers, so they take turns in the work queue.
      await this.work.yield(workClass);
    } while (this.isReplacing);
  }

  /**
   * Returns the last index that a manager has synced and applied while it was able to vote. Other
   * managers report this index once a second.
   */
  getReadyIndex(server: ServerId): number {
    return server === this.config.serverId
      ? this.#readyIndex
      : this.monitor.machines.getReadyIndex(server);
  }

  /**
   * Proposes an entry without commands. Use `getReadyIndex` to see which managers have received it.
   */
  appendEmptyEntry(): void {
    this.#enqueue([], 0, 'internal').catch(() => undefined);
  }

  /** Resolves when a new write is synced. Never settles if the disk hangs or fails. */
  syncDisk(): Promise<void> {
    const synced = this.#parts.groupCommit.forceWrite();
    this.#wake();
    return synced;
  }

  /** Resolves when everything applied so far is in the persisted state. */
  flush(): Promise<void> {
    if (this.#phase !== 'running') return Promise.reject(this.#notRunning());
    const written = this.#machine.writer.wait();
    this.#wake();
    return written;
  }

  /** Like `flush`, and resolves with the position of the persisted state in the log. */
  async flushToPosition(): Promise<SnapshotMeta> {
    await this.flush();
    return this.#machine.writer.durable;
  }

  /**
   * Asks for the log to be compacted up to a position from `flushToPosition`. Returns whether that
   * compaction is on disk.
   */
  requestCompaction(position: SnapshotMeta): boolean {
    this.#machine.writer.requestCompaction(position);
    this.#wake();
    return !this.isReplacing && this.#core.status().firstIndex > position.index;
  }

  /**
   * If this manager leads, it hands leadership over in preparation for a shutdown. Resolves with
   * true if the manager no longer leads. This usually takes a round trip or two, and at most two
   * election timeouts. The manager keeps serving in the meantime, but writes are held back and then
   * rejected with noLeader.
   */
  async handOver(): Promise<boolean> {
    if (this.#phase !== 'running' || !this.isLeader) return true;
    return this.role.handOver('shutdown');
  }

  /** Hands leadership to the manager `to`. Resolves with whether that succeeded. */
  async transferTo(to: ServerId): Promise<boolean> {
    if (to === this.config.serverId) return this.isLeader;
    return this.#phase === 'running' && this.isLeader && this.role.handOver('transfer', to);
  }

  /** Hands leadership over, waits up to a second for commits, persists the state and closes. */
  stop(): Promise<void> {
    this.#stopped ??= this.#shutDown();
    return this.#stopped;
  }

  async #shutDown(): Promise<void> {
    this.#checkAbort.abort();
    await this.handOver();
    if (this.#phase === 'running') {
      // Commands that are already in the log may still commit.
      this.#phase = 'stopping';
      this.#parts.failover.stop();
      this.role.leadership?.end({ type: 'end', reason: 'shuttingDown', leader: null });
      this.#announceLeader();
      this.waiters.wakeAll();
      this.#parts.reads.rejectAll(stoppingError());
      this.#parts.proposals.rejectQueued(stoppingError());
      await this.#drain();
    }

    if (this.#raft !== null) this.#parts.leaderChanges.leave(this.#raft, 'shutdown');
    this.role.leadership = null;
    if (this.#phase !== 'failed') this.#phase = 'stopped';
    this.#parts.ticker.stop();
    this.#rejectAll();

    await Promise.all([this.verifier.close(), this.#parts.groupCommit.close()]);
    await this.#options.transport.close();
    this.#parts.snapshotSender.close();
    await this.#parts.snapshotReceiver.dropKeptStage();
    await this.storagePort.close();
  }

  /** Waits briefly for commits, then persists the state so that a restart replays no log. */
  async #drain(): Promise<void> {
    const clock = this.#clock;
    const { proposals, groupCommit, machine } = this.#parts;
    const deadline = clock.nowMs() + STOP_WAIT_MS;

    const awaitsCommits = () => this.isLeader && proposals.batchesInFlight > 0;
    while (awaitsCommits() && clock.nowMs() < deadline) await sleep(clock, 5);

    // A follower may have committed entries that were waiting for its tick.
    if (!machine.queued.isEmpty()) this.#iterate();
    machine.writer.writeSoon();
    const awaitsWrite = () => this.#alive && (groupCommit.busy || !machine.writer.clean);
    while (awaitsWrite() && clock.nowMs() < deadline) {
      this.#wake();
      // Sleep on a real timer, because the iteration that starts the write needs the event loop.
      await sleep(clock, 1);
    }
  }

  get #core(): Raft {
    if (this.#raft === null) throw new Error('the replica has not been started');
    return this.#raft;
  }

  /** Whether the replica takes part in Raft. */
  get #alive(): boolean {
    return this.#phase === 'running' || this.#phase === 'stopping';
  }

  /** The last index that is synced and applied, or 0 while this manager is unfit for a quorum. */
  get #readyIndex(): number {
    const isFit =
      this.#phase === 'running' && !this.#core.isRepairing && !this.monitor.isDiskAt('out');
    return isFit ? Math.min(this.#machine.index, this.#core.durableIndex) : 0;
  }

  /** The error for requests in any phase but `running`. */
  #notRunning(): QuorateError {
    const { divergence } = this.verifier;
    return divergence === null ? stoppingError() : divergedError(divergence);
  }

  #enqueue(commands: readonly Command[], bytes: number, kind: ProposalClass): Promise<Outcome[]> {
    if (this.#phase !== 'running') return Promise.reject(this.#notRunning());
    if (!this.#core.isLeader) return Promise.reject(this.noLeader());
    const outcome = this.#parts.proposals.add(commands, bytes, kind, this.#clock.nowMs());
    this.#wake();
    return outcome;
  }

  /** Steps an event into the Raft core. The next iteration executes its effects. */
  #step(event: RaftEvent): StepResult {
    if (!this.#alive || this.#raft === null) return { code: 'halted' };
    try {
      const outcome = this.#raft.step(event);
      this.#parts.leaderChanges.observe(this.#raft, event);
      this.#wake();
      return outcome;
    } catch (error) {
      this.#fail(error);
      return { code: 'halted' };
    }
  }

  /** Schedules an iteration after the current work. */
  #wake(): void {
    if (this.#iterationScheduled || this.#iterating || !this.#alive) return;
    this.#iterationScheduled = true;
    this.#clock.soon(() => {
      // A tick or a snapshot may have run the iteration in the meantime.
      if (this.#iterationScheduled) this.#iterate();
    });
  }

  #iterate(): void {
    this.#iterationScheduled = false;
    if (!this.#alive || this.#raft === null) return;

    this.#iterating = true;
    let hasMoreWork = false;
    try {
      hasMoreWork = this.#runIteration(this.#raft);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#iterating = false;
    }

    if (hasMoreWork) this.#wake();
    this.work.wake();
    if (isBusy(this.#parts)) this.#parts.ticker.wake();
    this.#announceLeader();
  }

  /** Returns how many ticks the replica can sleep before something may be due. */
  #getIdleTicks(): number {
    if (this.#phase !== 'running' || isBusy(this.#parts)) return 1;

    const { tickMs, workerHeartbeatMs } = this.config.timing;
    const idleMs = Math.min(
      MAX_SLEEP_MS,
      // The leader must wake up often enough to send its heartbeats to the workers.
      workerHeartbeatMs / 3,
      this.leadership?.getIdleMs() ?? Number.POSITIVE_INFINITY,
    );

    const { idleTicks } = this.#core;
    const ticks = Math.min(Math.floor(idleMs / tickMs), idleTicks);
    // While a timeout is running, Raft must not miss a tick. So never sleep for more ticks than the
    // ticker can deliver at once.
    const isTimeoutRunning = Number.isFinite(idleTicks);
    return isTimeoutRunning ? Math.min(ticks, MAX_CATCH_UP_TICKS - 1) : ticks;
  }

  #announceLeader(): void {
    const { term } = this.#core;
    const { leaderId } = this;
    const isReady = this.leadership !== null && !this.isStopping;
    const last = this.#announced;
    if (term === last.term && leaderId === last.leaderId && isReady === last.isReady) return;

    this.#announced = { term, leaderId, isReady };
    for (const listener of this.#leaderListeners) listener();
  }

  /** PERF: handles all input of one event loop iteration. Returns whether work remains. */
  #runIteration(raft: Raft): boolean {
    const startedAt = this.#clock.nowMs();
    const { role, counters, reads, effectRunner, groupCommit } = this.#parts;
    counters.iterations += 1;
    reads.begin(startedAt, (context) => raft.step({ type: 'read', context }).code === 'ok');

    let hasMoreWork = true;
    while (hasMoreWork) {
      const packed = role.proposeQueued(raft);
      const drained = raft.drain(this.#effects, effectRunner.acceptsEntries);
      if (drained) effectRunner.run(raft, this.#effects);
      const applied = effectRunner.applyQueued(raft, startedAt + MAX_ITERATION_MS);
      this.#checkRole(raft);
      if (applied) role.leadership?.iterate();

      hasMoreWork = packed || drained || applied || role.canPropose;
      if (hasMoreWork && this.#clock.nowMs() - startedAt > MAX_ITERATION_MS) break;
    }

    const hasUnsentAssignments = role.leadership?.sendAssignments() ?? false;
    groupCommit.startWrite();
    const encoded = this.#machine.encodeSlice();
    return hasMoreWork || hasUnsentAssignments || encoded;
  }

  /**
   * Sends heartbeats if their tick is overdue. Timers do not fire while the event loop is reading
   * sockets, and with thousands of readable sockets, the followers could start an election.
   */
  #sendOverdueHeartbeats(): void {
    const { tickMs, heartbeatTicks } = this.config.timing;
    const nowMs = this.#clock.nowMs();
    const sentAt = Math.max(this.#parts.ticker.dueAt, this.#heartbeatRoundAt);
    if (nowMs - sentAt < heartbeatTicks * tickMs || !this.isLeader || this.#iterating) return;

    this.#heartbeatRoundAt = nowMs;
    this.#step(HEARTBEAT_ROUND);
    try {
      // With `canApply` false, committed entries stay in the core until the next iteration.
      if (this.#core.drain(this.#effects, false))
        this.#parts.effectRunner.run(this.#core, this.#effects);
      this.#options.transport.flush();
    } catch (error) {
      this.#fail(error);
    }
  }

  #checkRole(raft: Raft): void {
    this.#parts.repairLog.observe(raft);
    this.role.endIfLost(raft);
  }

  /** Offers a fully staged snapshot to the core. Returns whether it will be installed. */
  #install(message: InstallSnapshot): boolean {
    this.#step({ type: 'message', message });
    if (!this.#alive || this.#raft === null) return false;
    this.#iterate();
    return this.#machine.replacing?.index === message.snapshot.index;
  }

  #tick(ticks: Ticks): void {
    const { nowMs, stalledMs } = ticks;
    // A diverged replica still reports its status, and rejects waiting changes of the membership.
    if (this.#phase === 'diverged') {
      this.monitor.tick(nowMs);
      this.membership.tick();
    }
    if (!this.#alive) return;

    this.role.accountForDelay(ticks);
    const graceTicks = this.#parts.heartbeatDelay.getGraceTicks(nowMs);
    for (let count = 0; count < ticks.count; count += 1)
      this.#step({ type: 'tick', stalled: stalledMs > 0, graceTicks });
    if (this.#raft !== null) this.#checkRole(this.#raft);

    this.monitor.tick(nowMs);
    try {
      this.role.tick(nowMs);
    } catch (error) {
      this.#fail(error);
      return;
    }

    this.membership.tick();
    this.role.verifyIfDue(nowMs);

    // Do not let proposals time out while a large entry is still being sent. The caller would
    // submit its commands again, and the second copy would queue up behind the first.
    if (!this.#parts.heartbeatDelay.isLongMessageInTransit(nowMs))
      this.#parts.proposals.expire(nowMs);
    this.#parts.reads.expire(nowMs);
    this.#parts.applyDelay.onTick();
    // Iterate now, so that heartbeats do not have to wait for another pass over the sockets.
    this.#iterate();
  }

  /**
   * Stops taking part in the cluster after this manager's state has diverged. To the other
   * managers, this looks like a crash. The stored state is left as it is, so that it can be
   * investigated.
   */
  #leaveService(divergence: Divergence): void {
    if (!this.#alive) return;
    this.#phase = 'diverged';
    this.#options.logger.log('error', formatDivergence(divergence), { ...divergence });
    this.#parts.failover.stop();
    this.monitor.broadcastSoon();
    this.#stopWork('diverged');
  }

  #stopWork(reason: 'diverged' | 'fatalError'): void {
    this.#checkAbort.abort();
    if (this.#raft !== null) this.#parts.leaderChanges.leave(this.#raft, reason);
    this.role.leadership?.end({ type: 'end', reason: 'shuttingDown', leader: null });
    this.role.leadership = null;
    if (this.#raft !== null) this.#announceLeader();
    this.#rejectAll();
    this.#parts.groupCommit.close().catch(() => undefined);
    void this.verifier.close();
  }

  #rejectAll(): void {
    const error = this.#notRunning();
    this.#parts.proposals.rejectAll(error);
    this.#parts.reads.rejectAll(error);
    this.waiters.wakeAll();
    this.#machine.writer.rejectAll(error);
  }

  #writeFailed(error: unknown): void {
    if (this.#raft !== null && this.#alive) this.#raft.step({ type: 'writeFailed' });
    this.#fail(error);
  }

  /** Stops at once after a fatal error. Sends and writes nothing more. */
  #fail(cause: unknown): void {
    if (!this.#alive) return;

    const error = cause instanceof Error ? cause : new Error(String(cause));
    this.#phase = 'failed';
    this.#parts.ticker.stop();
    // A damaged disk can be behind any fatal error, such as a record that is missing.
    this.storagePort.markSuspect();
    this.#options.logger.log('error', 'this manager stops because of a fatal error', {
      error: error.stack ?? error.message,
    });

    this.#stopWork('fatalError');
    this.#options.transport.close().catch(() => undefined);
    this.#options.onFatal(error);
  }
}
