import type { Effects } from '../../../raft/effects.js';
import type { SnapshotMeta } from '../../../raft/entry.js';
import type { RaftEvent, StepResult } from '../../../raft/event.js';
import { NO_SERVER, type ServerId, type WriteSeq } from '../../../raft/ids.js';
import type { InstallSnapshot } from '../../../raft/message.js';
import { DEFAULT_OPTIONS, createEffects, Raft, type RaftOptions } from '../../../raft/index.js';
import type { Divergence } from '../../../storage/peer-book.js';
import type { Storage } from '../../../storage/storage.js';
import type { Clock } from '../../clock.js';
import { encodeBatch } from '../../cluster/commands/command-batch.js';
import { readInput } from '../../cluster/state/payloads.js';
import type { InputReader } from '../../model/model.js';
import type { Command, Outcome } from '../../model/command.js';
import type { Logger } from '../../logger.js';
import type { QuorateError } from '../../protocol/errors.js';
import type { Random } from '../../random.js';
import type { ManagerConfig } from '../shared/config.js';
import type { ManagerEntry } from '../members/address-book.js';
import type { Members } from '../members/members.js';
import { EffectRunner } from './effect-runner.js';
import type { MonotonicTime } from '../../model/time.js';
import { Failover } from './failover.js';
import { HeartbeatDelay } from './heartbeat-delay.js';
import { LeadershipTransfer } from './leadership-transfer.js';
import { GroupCommit, type StateWrite } from './group-commit.js';
import { type HandoverReason, LeaderChanges } from './leader-changes.js';
import { LeaderRole } from './leader-role.js';
import { canStageSnapshot, type DiskSpace, isAtLeast } from '../shared/disk-space.js';
import type { Leadership } from '../leadership/leadership.js';
import { LimitedLog } from '../shared/log-limit.js';
import { type AppendResult, Proposals, type ProposalClass } from './proposals.js';
import { Membership } from './membership.js';
import { Reads } from './reads.js';
import { divergedError, formatDivergence, noLeaderError, stoppingError } from './errors.js';
import { createCounters } from './replica-stats.js';
import { Snapshots } from './snapshots.js';
import { MachineMonitor } from './machine-monitor.js';
import { StateMachine } from './state-machine.js';
import { Ticker } from './ticker.js';
import { SLICE_MS, WorkQueue } from '../shared/work-queue.js';
import { Verifier } from './verifier.js';
import { Waiters } from './waiters.js';
import type { PeerTransport, TransportEvents } from '../peers/transport.js';

/** Remembers that the state on this disk has diverged. */
export interface DivergenceStore {
  readonly divergence: Divergence | null;
  /** Durable when it returns. Throws the error of the file system. */
  saveDivergence(divergence: Divergence): void;
}

export interface ReplicaOptions {
  readonly config: ManagerConfig;
  readonly storage: Storage;
  readonly transport: PeerTransport;
  readonly members: Members;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Called once after a failed write or a broken invariant. The process should exit. */
  readonly onFatal: (error: Error) => void;
  /** Overrides options of the Raft core that config does not set. */
  readonly raft?: Partial<RaftOptions>;
  /** The free space of the data directory's disk. Null or absent if unknown. */
  readonly disk?: () => DiskSpace | null;
  /** Absent if a divergence need not survive a restart. */
  readonly divergenceStore?: DivergenceStore;
  /** Passed to TaskStore. Set by tests. */
  readonly hotTasks?: number;
}

/** The maximum length of an iteration, so that timers and sockets are served too. */
const MAX_ITERATION_MS = 2 * SLICE_MS;
/** With more unstarted tasks than this, further submits cannot make anything finish sooner. */
const MIN_BACKLOG_TASKS = 1000;
/** If a tick is later than this, the delay does not count against the leases of nodes. */
const MAX_JITTER_MS = 25;
/** A longer gap between ticks is logged, and does not count against timeouts of tasks either. */
const STALL_MS = 500;
/** Allows for syncs of 2 s: a write waits for the batch before it, then for its own. */
const MAX_WRITE_MS = 5000;
const REPAIRING =
  'the data directory may have lost acknowledged entries: this manager will not vote until the others have restored them';
/** A read that nobody waits for: it sends heartbeats, and unlike a tick advances no timeout. */
const HEARTBEAT_ROUND: RaftEvent = { type: 'read', context: 0 };

/**
 * Drives the Raft core. Events are stepped into the core as they arrive. An *iteration*, scheduled
 * once after them, then proposes queued commands, executes the core's effects, and starts the next
 * write. The simulation runs the same code: time, random numbers, disk and network come in through
 * ports.
 */
export class Loop {
  /** diverged: takes no part in Raft and writes nothing, but still reports its status. */
  phase: 'new' | 'running' | 'diverged' | 'stopping' | 'stopped' | 'failed' = 'new';
  readonly role: LeaderRole;
  readonly leaderChanges: LeaderChanges;
  readonly machine: StateMachine;
  readonly groupCommit: GroupCommit;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly snapshots: Snapshots;
  readonly ticker: Ticker;
  readonly work: WorkQueue;
  readonly counters = createCounters();
  readonly waiters: Waiters;
  readonly members: Members;
  readonly membership: Membership;
  readonly verifier: Verifier;
  readonly #config: ManagerConfig;
  readonly #storage: Storage;
  readonly #transport: PeerTransport;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #logger: Logger;
  readonly #onFatal: (error: Error) => void;
  readonly #raftOptions: RaftOptions;
  readonly #failover: Failover;
  readonly #heartbeatDelay: HeartbeatDelay;
  readonly #transfer: LeadershipTransfer;
  readonly monitor: MachineMonitor;
  readonly #effects: Effects = createEffects();
  readonly #effectRunner: EffectRunner;
  #raft: Raft | null = null;
  #iterationScheduled = false;
  #iterating = false;
  #tickedAt: MonotonicTime = Number.POSITIVE_INFINITY;
  #heartbeatRoundAt: MonotonicTime = 0;
  #compactionScheduled = false;
  #repairing = false;

  constructor(options: ReplicaOptions) {
    const { config, storage, transport, clock, random, logger } = options;
    this.#config = config;
    this.#storage = storage;
    this.#transport = transport;
    this.members = options.members;
    this.#clock = clock;
    this.#random = random;
    this.#logger = logger;
    this.#onFatal = options.onFatal;
    this.monitor = new MachineMonitor({
      self: config.serverId,
      clock,
      logger,
      disk: options.disk ?? (() => null),
      heapCapacityBytes: config.heapCapacityBytes,
      voters: () => this.core.status().configuration.voters,
      readyIndex: () => this.readyIndex,
      snapshotTooLarge: () => this.snapshots.tooLarge,
      verification: () => this.verifier.report,
      broadcast: (status) => {
        for (const { id } of this.members.managers)
          if (id !== config.serverId) transport.sendMachineStatus(id, status);
      },
    });
    const { timing, limits } = config;
    const { electionTicks, heartbeatTicks } = timing;
    // PERF: saves two messages each way per commit (bench/README.md); followers lag up to a tick.
    this.#raftOptions = {
      ...DEFAULT_OPTIONS,
      electionTicks,
      heartbeatTicks,
      commitWithTick: true,
      // GroupCommit writes the state in one batch with all waiting entries.
      applyBeforeDurable: true,
      maxWriteTicks: Math.max(electionTicks, Math.ceil(MAX_WRITE_MS / timing.tickMs)),
      ...options.raft,
    };
    this.work = new WorkQueue(clock, {
      serveConsensus: () => this.#sendOverdueHeartbeats(),
      holdsSubmits: () => this.#holdsSubmits(),
    });
    this.waiters = new Waiters(clock, limits.maxWorkers);
    this.machine = new StateMachine(
      storage,
      clock,
      random,
      timing.flushIntervalMs,
      limits.logRetentionBytes,
      {
        hotTasks: options.hotTasks,
        eventRetention: config.eventRetention,
        versions: this.members.versions.own,
      },
    );
    this.members.versions.current = () => this.machine.state.version;
    this.ticker = new Ticker(clock, timing.tickMs, (ticks, nowMs, stalledMs) =>
      this.#tick(ticks, nowMs, stalledMs),
    );
    this.leaderChanges = new LeaderChanges({
      self: config.serverId,
      tickMs: timing.tickMs,
      clock,
      logger,
      members: this.members,
      transport,
    });
    this.#failover = new Failover(clock, (event) => this.step(event));
    this.#heartbeatDelay = new HeartbeatDelay(timing);
    this.#transfer = new LeadershipTransfer(
      clock,
      logger,
      this.counters,
      2 * timing.electionTicks * timing.tickMs,
    );
    this.groupCommit = new GroupCommit(storage, {
      takeState: () => this.machine.takeWrite(),
      takeCompaction: () => this.machine.takeCompaction(this.snapshots.sending),
      writeStarted: () => this.leaderChanges.writes.start(),
      written: (seq, snapshot, state, compacted) =>
        this.#onWritten(seq, snapshot, state, compacted),
      writeFailed: (error) => this.#writeFailed(error),
    });
    const limitedLog = new LimitedLog(logger, this.#clock);
    this.proposals = new Proposals(
      {
        maxCommands: limits.maxPendingCommands,
        maxBytes: limits.maxPendingBytes,
        timeoutMs: timing.writeTimeoutMs,
      },
      ({ message }) => limitedLog.log('unencodable', 'error', message),
    );
    this.reads = new Reads(
      Math.min(timing.writeTimeoutMs, 5000),
      2 * timing.electionTicks * timing.tickMs,
    );
    this.snapshots = new Snapshots({
      storage,
      transport,
      clock,
      logger,
      self: config.serverId,
      getName: (server) => this.members.getName(server),
      now: () => ({
        alive: this.alive,
        term: this.core.term,
        commit: this.core.commit,
        installing: this.machine.replacing !== null,
      }),
      sent: (to, ok) => {
        this.step({ type: 'snapshotSent', to, ok });
      },
      install: (message) => this.#install(message),
      firstIndex: () => this.core.status().firstIndex,
      diskFailed: (error) => this.#writeFailed(error),
      hasSpace: () => canStageSnapshot(this.monitor.disk()),
      isTooLargeFor: (to) =>
        this.monitor.machines.getStatus(to, clock.nowMs())?.snapshotTooLarge === true,
    });
    this.membership = new Membership({
      self: config.serverId,
      clock,
      logger,
      members: this.members,
      status: () => (this.isLeader && this.phase === 'running' ? this.core.status() : null),
      step: (event) => this.step(event),
      silentMs: (server) => transport.silentMs(server),
      connectedMs: (server) => transport.connectedMs(server),
      hasDiverged: (server) => this.verifier.hasDiverged(server),
    });
    this.verifier = new Verifier(
      {
        config,
        storage,
        members: this.members,
        clock,
        logger,
        configuration: () => this.core.status().configuration,
        durableIndex: () => this.machine.writer.durable.index,
        getReport: (server) =>
          this.monitor.machines.getStatus(server, clock.nowMs())?.verification ?? null,
        broadcast: () => this.monitor.broadcastSoon(),
        diverged: (divergence) => {
          this.#leaveService(divergence);
          try {
            options.divergenceStore?.saveDivergence(divergence);
          } catch (error) {
            logger.log('error', 'the divergence could not be saved: do not restart this manager', {
              error: String(error),
            });
          }
        },
        diskFailed: (error) => this.#writeFailed(error),
      },
      options.divergenceStore?.divergence ?? null,
    );
    this.role = new LeaderRole({
      config,
      clock,
      logger,
      storage,
      transport,
      members: this.members,
      monitor: this.monitor,
      counters: this.counters,
      work: this.work,
      state: () => this.machine.state,
      readInput: this.readInput,
      voters: () => this.core.status().configuration.voters,
      propose: (commands, bytes) => this.propose(commands, bytes, 'internal'),
      handOver: (reason) => void this.handOver(reason),
      campaignReason: () => this.leaderChanges.campaignReason,
      fail: (error) => this.#fail(error),
      onLag: (lagMs) => this.#heartbeatDelay.recordLag(lagMs, clock.nowMs()),
    });
    this.#effectRunner = new EffectRunner({
      storage,
      transport,
      members: this.members,
      logger,
      clock,
      disk: this.monitor.disk,
      machine: this.machine,
      groupCommit: this.groupCommit,
      proposals: this.proposals,
      reads: this.reads,
      snapshots: this.snapshots,
      waiters: this.waiters,
      verifier: this.verifier,
      counters: this.counters,
      isAlive: () => this.alive,
      role: this.role,
      isRunning: () => this.phase === 'running',
      step: (event) => void this.step(event),
      wake: () => this.wake(),
      fail: (error) => this.#fail(error),
    });
  }

  /** Creates the Raft core from the recovered storage. Throws if that is inconsistent. */
  start(): void {
    const { recovered } = this.#storage;
    this.#raft = new Raft(
      {
        id: recovered.identity.serverId,
        hardState: recovered.hardState,
        snapshot: recovered.base,
        lastIndex: recovered.lastIndex,
        lastTerm: recovered.lastTerm,
        tail: recovered.tail,
        configurations: recovered.configurations,
        applied: recovered.applied.index,
        seed: this.#random.uint32() * 0x20_0000 + (this.#random.uint32() >>> 11), // 53 bits
      },
      this.#raftOptions,
    );
    this.members.learnCommitted(recovered.applied.index, recovered.applied.configuration);
    this.members.learnAddresses(recovered.identity.serverId, this.#config.at);
    this.phase = 'running';
    this.#repairing = this.#raft.isRepairing;
    if (recovered.damage !== null) {
      this.#logger.log(
        'error',
        this.#repairing
          ? REPAIRING
          : 'the data directory was damaged; the lost entries are part of the stored state, so nothing is missing',
        {
          damage: recovered.damage,
          lastIndex: recovered.lastIndex,
          repairUntil: this.#raft.status().repairUntil,
        },
      );
    }
    if (this.verifier.divergence !== null) this.#leaveService(this.verifier.divergence);
    this.monitor.tick(this.#clock.nowMs());
  }

  get transportEvents(): TransportEvents {
    return {
      message: (message) => {
        if (message.type === 'heartbeat' || message.type === 'heartbeatResponse')
          this.#heartbeatDelay.record(message, this.#clock.nowMs());
        if (
          message.type === 'appendRequest' &&
          message.entries.length > 0 &&
          this.monitor.dropsEntries
        )
          return;
        // A stopping manager must not take over leadership.
        if (message.type !== 'timeoutNow' || this.phase === 'running')
          this.step({ type: 'message', message });
      },
      unreachable: (server) => {
        this.step({ type: 'unreachable', server });
      },
      refused: (server) => {
        if (this.phase === 'running') this.#failover.onRefused(this.core, server);
      },
      handoff: (handoff) => this.role.receive(handoff),
      workerHeartbeats: (heartbeats) => this.role.leadership?.recordHeartbeats(heartbeats),
      machineStatus: (from, status) => {
        this.monitor.machines.record(from, status, this.#clock.nowMs());
        if (this.alive) this.verifier.receive(from, status.verification?.digests ?? []);
      },
      snapshot: (from, term, meta, chunks) => this.snapshots.receive(from, term, meta, chunks),
    };
  }

  get core(): Raft {
    if (this.#raft === null) throw new Error('the replica has not been started');
    return this.#raft;
  }

  get alive(): boolean {
    return this.phase === 'running' || this.phase === 'stopping';
  }

  get isLeader(): boolean {
    return this.alive && this.#raft?.isLeader === true;
  }

  get isRepairing(): boolean {
    return this.#raft?.isRepairing === true;
  }

  /** See MachineStatus. */
  get readyIndex(): number {
    return this.phase === 'running' && !this.isRepairing && !this.monitor.isDiskAt('out')
      ? Math.min(this.machine.index, this.core.durableIndex)
      : 0;
  }

  /** Returns 0 if no leader is known. */
  get leaderId(): ServerId {
    return this.#raft === null || !this.alive ? NO_SERVER : this.#raft.leader;
  }

  get leader(): ManagerEntry | null {
    const entry = this.members.entry(this.leaderId);
    // Until a move commits, the book has the old address, where another cluster may be running.
    return entry?.id === this.#config.serverId && entry.api !== this.#config.at.api
      ? { ...entry, ...this.#config.at }
      : entry;
  }

  /** Damage is fatal, so that another manager takes over and the next start repairs it. */
  readonly readInput: InputReader = (input) => {
    if (typeof input === 'string') return input;
    const { state, finished, replacing } = this.machine;
    if (!this.alive) throw stoppingError();
    // Memory and disk belong to different states meanwhile.
    if (replacing !== null) throw this.noLeader();
    try {
      return readInput(state, input, finished);
    } catch (error) {
      this.#fail(error);
      throw stoppingError();
    }
  };

  noLeader(): QuorateError {
    return noLeaderError(this.leader);
  }

  /** The error for requests in any phase but `running`. */
  notRunning(): QuorateError {
    const { divergence } = this.verifier;
    return divergence === null ? stoppingError() : divergedError(divergence);
  }

  /** Resolves with one outcome for each command, in order, when they are applied here. */
  propose(commands: readonly Command[], bytes: number, kind: ProposalClass): Promise<Outcome[]> {
    if (this.phase !== 'running') return Promise.reject(this.notRunning());
    if (!this.core.isLeader) return Promise.reject(this.noLeader());
    const outcome = this.proposals.add(commands, bytes, kind, this.#clock.nowMs());
    this.wake();
    return outcome;
  }

  /** Transfers leadership to `to` or the best successor. Resolves with whether it moved. */
  async handOver(reason: HandoverReason, to: ServerId = NO_SERVER): Promise<boolean> {
    this.leaderChanges.expectHandover(reason);
    const done = await this.#transfer.run(
      { raft: this.core, step: (event) => this.step(event), alive: () => this.alive },
      to,
    );
    this.wake();
    return done;
  }

  /** Rejects reads and queued commands. Commands already in the log may still commit. */
  stopAccepting(): void {
    this.phase = 'stopping';
    this.#failover.stop();
    this.role.leadership?.end({ type: 'end', reason: 'shuttingDown', leader: null });
    this.waiters.wakeAll();
    this.reads.rejectAll(stoppingError());
    this.proposals.rejectQueued(stoppingError());
  }

  /** Resolves when no write is in progress and the connections are closed. */
  async close(): Promise<void> {
    if (this.#raft !== null) this.leaderChanges.leave(this.#raft, 'shutdown');
    this.role.leadership = null;
    if (this.phase !== 'failed') this.phase = 'stopped';
    this.ticker.stop();
    this.#rejectAll();
    await Promise.all([this.verifier.close(), this.groupCommit.close()]);
    await this.#transport.close();
    await this.snapshots.close();
  }

  /** Steps an event into the Raft core. The next iteration executes its effects. */
  step(event: RaftEvent): StepResult {
    if (!this.alive || this.#raft === null) return { code: 'halted' };
    try {
      const outcome = this.#raft.step(event);
      this.leaderChanges.observe(this.#raft, event);
      this.wake();
      return outcome;
    } catch (error) {
      this.#fail(error);
      return { code: 'halted' };
    }
  }

  /** Schedules an iteration after the current work. */
  wake(): void {
    if (this.#iterationScheduled || this.#iterating || !this.alive) return;
    this.#iterationScheduled = true;
    this.#clock.soon(() => {
      if (this.#iterationScheduled) this.#iterate();
    });
  }

  #iterate(): void {
    this.#iterationScheduled = false;
    if (!this.alive || this.#raft === null) return;
    this.#iterating = true;
    let more = false;
    try {
      more = this.#runIteration(this.#raft);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#iterating = false;
    }
    if (more) this.wake();
    this.#compactTasksSoon();
    this.work.wake();
  }

  /** No timer fires while the event loop reads sockets, and thousands may be readable. */
  #sendOverdueHeartbeats(): void {
    const { tickMs, heartbeatTicks } = this.#config.timing;
    const nowMs = this.#clock.nowMs();
    const sentAt = Math.max(this.ticker.lastTickAt + tickMs, this.#heartbeatRoundAt);
    if (nowMs - sentAt < heartbeatTicks * tickMs || !this.isLeader || this.#iterating) return;
    this.#heartbeatRoundAt = nowMs;
    this.step(HEARTBEAT_ROUND);
    try {
      if (this.core.drain(this.#effects, false)) this.#effectRunner.run(this.core, this.#effects);
      this.#transport.flush();
    } catch (error) {
      this.#fail(error);
    }
  }

  /** Submits wait for committed entries, for assignments, and for reports that drain a backlog. */
  #holdsSubmits(): boolean {
    const { leadership } = this.role;
    if (leadership === null) return false;
    return (
      !this.machine.queued.isEmpty() ||
      leadership.watches.hasUnsent ||
      (this.proposals.pendingOfWorkers > 0 && this.machine.state.counts.pending > MIN_BACKLOG_TASKS)
    );
  }

  /** PERF: compacts tasks only after the responses of this iteration are sent. */
  #compactTasksSoon(): void {
    if (this.#compactionScheduled || !this.machine.state.tasks.needsCompaction) return;
    this.#compactionScheduled = true;
    this.#clock.soon(() => {
      this.#compactionScheduled = false;
      try {
        this.machine.writer.compactTasks(this.machine.state);
      } catch (error) {
        this.#fail(error);
      }
    });
  }

  /** PERF: handles all input of one event loop iteration. Returns whether work remains. */
  #runIteration(raft: Raft): boolean {
    const startedAt = this.#clock.nowMs();
    const { role } = this;
    this.counters.iterations += 1;
    this.reads.begin(startedAt, (context) => raft.step({ type: 'read', context }).code === 'ok');
    let more = true;
    while (more) {
      const packed = role.leadership !== null && this.#proposeQueued(raft, role.leadership);
      const drained = raft.drain(this.#effects, this.machine.queued.isEmpty());
      if (drained) this.#effectRunner.run(raft, this.#effects);
      const applied = this.#effectRunner.applyQueued(raft, startedAt + MAX_ITERATION_MS);
      this.#checkRole(raft);
      role.leadership?.iterate();
      more = packed || drained || applied || (role.leadership !== null && this.proposals.ready);
      if (more && this.#clock.nowMs() - startedAt > MAX_ITERATION_MS) break;
    }
    const updatesLeft = role.leadership?.sendAssignments() ?? false;
    this.groupCommit.startWrite();
    const encoded = this.machine.writer.encodeSlice(this.machine.state);
    return more || updatesLeft || encoded;
  }

  #proposeQueued(raft: Raft, leadership: Leadership): boolean {
    return this.proposals.pack(
      () => leadership.time.nowMs(),
      encodeBatch,
      (data): AppendResult => {
        const outcome = raft.step({ type: 'propose', commands: [data] });
        if (outcome.code === 'proposed') return { index: outcome.first, term: outcome.term };
        // Commands wait during a transfer: proposed if it fails, rejected if it succeeds.
        return outcome.code === 'busy' ||
          outcome.code === 'transferring' ||
          this.#transfer.successor !== NO_SERVER
          ? 'busy'
          : 'rejected';
      },
      (commands, maxBytes) => leadership.completeBatch(commands, maxBytes),
    );
  }

  #checkRole(raft: Raft): void {
    if (raft.isRepairing !== this.#repairing) {
      this.#repairing = raft.isRepairing;
      if (this.#repairing)
        this.#logger.log(
          'error',
          'entries that this manager acknowledged are missing on its disk: was it restored from an old copy?',
          { lastIndex: raft.lastIndex },
        );
      this.#logger.log(
        this.#repairing ? 'error' : 'info',
        this.#repairing
          ? REPAIRING
          : 'the other managers have restored the lost entries: this manager votes again',
      );
    }
    this.role.endIfLost(
      raft,
      () => (this.leader ?? this.members.entry(this.#transfer.successor))?.api ?? null,
    );
    if (raft.isLeader || this.proposals.queued === 0) return;
    // During a transfer, callers wait until they can be redirected to the new leader.
    if (this.#transfer.successor === NO_SERVER || raft.leader !== NO_SERVER)
      this.proposals.rejectQueued(this.noLeader());
  }

  #onWritten(
    seq: WriteSeq | null,
    snapshot: SnapshotMeta | null,
    state: StateWrite | null,
    compacted: SnapshotMeta | null,
  ): void {
    this.leaderChanges.writes.end();
    if (seq !== null) this.step({ type: 'persisted', seq });
    if (state !== null) this.machine.writer.written(state);
    if (state?.isCheckpoint === true) this.verifier.hashStoredState(state.applied.index);
    // A snapshot that is being installed compacts the log further.
    if (compacted !== null && this.machine.replacing === null)
      this.step({ type: 'compacted', meta: compacted });
    if (snapshot !== null) this.#effectRunner.loadSnapshot(snapshot);
    this.wake();
  }

  #writeFailed(error: unknown): void {
    if (this.#raft !== null && this.alive) this.#raft.step({ type: 'writeFailed' });
    this.#fail(error);
  }

  /** Offers a fully staged snapshot to the core. Returns whether it will be installed. */
  #install(message: InstallSnapshot): boolean {
    this.step({ type: 'message', message });
    if (!this.alive || this.#raft === null) return false;
    this.#iterate();
    return this.machine.replacing?.index === message.snapshot.index;
  }

  #tick(ticks: number, nowMs: MonotonicTime, stalledMs: number): void {
    if (this.phase === 'diverged') {
      this.monitor.tick(nowMs);
      this.membership.tick();
    }
    if (!this.alive) return;
    this.leaderChanges.ticks.start();
    if (stalledMs > 0) {
      this.counters.stalls += 1;
      this.counters.stallMs += stalledMs;
      if (stalledMs > STALL_MS) {
        this.role.leadership?.onStall(stalledMs, nowMs);
        this.#logger.log('warn', 'the event loop was blocked, so this manager could not react', {
          elapsedMs: Math.round(stalledMs),
        });
      }
    }
    // A leader that runs late is also slow to accept the connections of its workers.
    const lateMs = nowMs - this.#tickedAt - this.#config.timing.tickMs;
    this.#tickedAt = nowMs;
    if (stalledMs <= STALL_MS && lateMs > MAX_JITTER_MS)
      this.role.leadership?.liveness.onStall(lateMs, nowMs);
    this.counters.ticks += ticks;
    const graceTicks = this.#heartbeatDelay.getGraceTicks(nowMs);
    for (let count = 0; count < ticks; count += 1)
      this.step({ type: 'tick', stalled: stalledMs > 0, graceTicks });
    if (this.#raft !== null) this.#checkRole(this.#raft);
    this.monitor.tick(nowMs);
    try {
      this.role.tick(nowMs);
    } catch (error) {
      this.#fail(error);
      return;
    }
    this.membership.tick();
    this.#verifyIfDue(nowMs);
    this.proposals.expire(nowMs);
    this.reads.expire(nowMs);
    // Heartbeats must not wait for another pass over the sockets.
    this.#iterate();
  }

  #verifyIfDue(nowMs: MonotonicTime): void {
    // A snapshot that is being hashed keeps deleted records on disk.
    if (this.role.leadership === null || isAtLeast(this.monitor.diskLevel, 'short')) return;
    if (this.verifier.takeDue(nowMs))
      this.propose([{ type: 'verify' }], 32, 'internal').catch(() => undefined);
  }

  /** To Raft this looks like a crash. The stored state stays as it is, as evidence. */
  #leaveService(divergence: Divergence): void {
    if (!this.alive) return;
    this.phase = 'diverged';
    this.#logger.log('error', formatDivergence(divergence), { ...divergence });
    this.#failover.stop();
    this.monitor.broadcastSoon();
    this.#stopWork('diverged');
  }

  #stopWork(reason: 'diverged' | 'fatalError'): void {
    if (this.#raft !== null) this.leaderChanges.leave(this.#raft, reason);
    this.role.leadership?.end({ type: 'end', reason: 'shuttingDown', leader: null });
    this.role.leadership = null;
    this.#rejectAll();
    this.groupCommit.close().catch(() => undefined);
    void this.verifier.close();
  }

  #rejectAll(): void {
    const error = this.notRunning();
    this.proposals.rejectAll(error);
    this.reads.rejectAll(error);
    this.waiters.wakeAll();
    this.machine.writer.rejectAll(error);
  }

  /** Stops at once after a fatal error. Sends and writes nothing more. */
  #fail(cause: unknown): void {
    if (!this.alive) return;
    const error = cause instanceof Error ? cause : new Error(String(cause));
    this.phase = 'failed';
    this.ticker.stop();
    this.#logger.log('error', 'this manager stops because of a fatal error', {
      error: error.stack ?? error.message,
    });
    this.#stopWork('fatalError');
    this.#transport.close().catch(() => undefined);
    this.#onFatal(error);
  }
}
