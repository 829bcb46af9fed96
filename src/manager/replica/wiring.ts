import type { RaftEvent, StepResult } from '../../../raft/event.js';
import { DEFAULT_OPTIONS, Raft, type RaftOptions } from '../../../raft/index.js';
import type { InstallSnapshot } from '../../../raft/message.js';
import type { Divergence } from '../../../storage/peer-book.js';
import type { Storage } from '../../../storage/storage.js';
import { dirtyCount } from '../../cluster/state/dirty-set.js';
import type { FinishedPreload } from '../../cluster/state/restore.js';
import type { TextReader } from '../../cluster/state/tasks/inputs-on-disk.js';
import type { Command, Outcome } from '../../model/command.js';
import type { PayloadReader } from '../../model/tasks/payload.js';
import type { Clock } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
import type { Random } from '../../shared/random.js';
import type { ManagerEntry } from '../membership/address-book.js';
import type { Members } from '../membership/known-managers.js';
import { WorkQueue } from '../overload/work-queue.js';
import type { PeerTransport } from '../peers/transport.js';
import { getClusterFlags } from '../shared/cluster-flags.js';
import type { ManagerConfig } from '../shared/config.js';
import { canStageSnapshot, type DiskSpace } from '../shared/disk-space.js';
import { LimitedLog } from '../shared/log-limit.js';
import { ApplyDelay } from './apply-delay.js';
import { EffectRunner } from './effect-runner.js';
import { GroupCommit } from './group-commit.js';
import { LeaderChanges } from './leader/changes.js';
import { Failover } from './leader/failover.js';
import { HeartbeatDelay } from './leader/heartbeat-delay.js';
import { Membership } from './leader/membership.js';
import { LeaderRole } from './leader/role.js';
import { LeadershipTransfer } from './leader/transfer.js';
import type { OnLoadProgress } from './load-state.js';
import { MachineMonitor } from './machine-monitor.js';
import { Proposals } from './proposals.js';
import { Reads } from './reads.js';
import { RepairLog } from './repair-log.js';
import { createCounters } from './replica-stats.js';
import { Snapshots } from './snapshots/snapshots.js';
import { StateMachine } from './state-machine.js';
import { Ticker, type TickerHost } from './ticker.js';
import { createTransportEvents } from './transport-events.js';
import { Verifier } from './verifier.js';
import { Waiters } from './waiters.js';
import { WriteAdmission } from './write-pacer.js';

/** Remembers that the state on this disk has diverged. */
export interface DivergenceStore {
  readonly divergence: Divergence | null;
  /** Durable when it returns. Throws the error of the file system. */
  saveDivergence(divergence: Divergence): void;
}

export interface ReplicaOptions {
  readonly config: ManagerConfig;
  readonly storage: Storage;
  /** The finished tasks that were indexed while `storage` was opened. */
  readonly preload?: FinishedPreload;
  readonly onLoadProgress?: OnLoadProgress;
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
}

/**
 * What the parts may ask of their replica. A part must not call these functions while it is being
 * constructed.
 */
export interface PartsHost extends TickerHost {
  /** Throws before the start. */
  readonly core: () => Raft;
  /** Whether the replica takes part in Raft, which it still does while it is stopping. */
  readonly isAlive: () => boolean;
  /** False as soon as the replica is stopping. */
  readonly isRunning: () => boolean;
  readonly leader: () => ManagerEntry | null;
  /** The last index that is synced and applied, or 0 while this manager is unfit for a quorum. */
  readonly readyIndex: () => number;
  readonly readPayload: PayloadReader;
  readonly readTexts: TextReader;
  /** Passes an event to the Raft core. */
  readonly step: (event: RaftEvent) => StepResult;
  /** Schedules an iteration of the replica's loop. */
  readonly wake: () => void;
  readonly sendOverdueHeartbeats: () => void;
  /** Offers a received snapshot to the core. Returns whether the snapshot will be installed. */
  readonly install: (message: InstallSnapshot) => boolean;
  readonly proposeInternal: (commands: readonly Command[], bytes: number) => Promise<Outcome[]>;
  /** Stops taking part in the cluster, because this manager's state differs from the majority's. */
  readonly leaveService: (divergence: Divergence) => void;
  readonly writeFailed: (error: unknown) => void;
  readonly fail: (error: unknown) => void;
}

export type Parts = Readonly<ReturnType<typeof createParts>>;

/**
 * This limit allows for syncs that take 2 s each, because a write first waits for the previous
 * batch to be synced, and then for its own batch.
 */
const MAX_WRITE_MS = 5000;
const MAX_READ_MS = 5000;

/** Creates the Raft core from the recovered storage. Throws if that is inconsistent. */
export function createCore(options: ReplicaOptions): Raft {
  const { timing } = options.config;
  const { recovered } = options.storage;
  const { electionTicks, heartbeatTicks } = timing;
  // PERF: commitWithTick saves two messages each way per commit (bench/README.md). In exchange,
  // followers learn of a commit up to a tick later.
  const raftOptions: RaftOptions = {
    ...DEFAULT_OPTIONS,
    electionTicks,
    heartbeatTicks,
    commitWithTick: true,
    // Safe, because GroupCommit writes the state in the same batch as all waiting entries.
    applyBeforeDurable: true,
    maxWriteTicks: Math.max(electionTicks, Math.ceil(MAX_WRITE_MS / timing.tickMs)),
    ...options.raft,
  };

  return new Raft(
    {
      id: recovered.identity.serverId,
      hardState: recovered.hardState,
      snapshot: recovered.base,
      lastIndex: recovered.lastIndex,
      lastTerm: recovered.lastTerm,
      tail: recovered.tail,
      configurations: recovered.configurations,
      applied: recovered.applied.index,
      seed: options.random.uint32() * 0x20_0000 + (options.random.uint32() >>> 11), // 53 bits
    },
    raftOptions,
  );
}

/**
 * Creates the parts of a replica, and connects them with each other and with the transport. The
 * parts depend on each other in circles, so some callbacks refer to a part that is created later.
 */
export function createParts(options: ReplicaOptions, host: PartsHost) {
  const { config, storage, transport, members, clock, random, logger } = options;
  const { timing, limits } = config;
  const { core, isAlive, isRunning, step, writeFailed, fail } = host;
  const voters = () => core().status().configuration.voters;
  const counters = createCounters();
  const electionTimeoutMs = timing.electionTicks * timing.tickMs;

  const monitor: MachineMonitor = new MachineMonitor({
    self: config.serverId,
    clock,
    logger,
    transport,
    disk: options.disk ?? (() => null),
    heapCapacityBytes: config.heapCapacityBytes,
    flags: getClusterFlags(config),
    storedFlags: (server) => machine.state.settings.managerFlags?.[server],
    managers: () => members.managers,
    voters,
    readyIndex: host.readyIndex,
    snapshotTooLarge: () => snapshots.tooLarge,
    verification: () => verifier.report,
    broadcast: (status) => {
      for (const { id } of members.managers) {
        if (id !== config.serverId) transport.sendMachineStatus(id, status);
      }
    },
  });
  const work = new WorkQueue(clock, {
    serveConsensus: host.sendOverdueHeartbeats,
    holdsSubmits: () => role.holdsSubmits(),
  });
  const waiters = new Waiters(clock, limits.maxWorkers);

  const machine = new StateMachine(
    storage,
    clock,
    random,
    timing.flushIntervalMs,
    limits.logRetentionBytes,
    {
      eventRetention: config.eventRetention,
      versions: members.versions.own,
      onLoadProgress: options.onLoadProgress,
    },
  );
  // `members` was created before the state, so only now can it learn the cluster's version.
  members.versions.current = () => machine.state.version;
  const ticker = new Ticker(clock, timing.tickMs, host);

  const leaderChanges = new LeaderChanges({
    self: config.serverId,
    tickDelays: ticker.delays,
    clock,
    logger,
    members,
    transport,
  });
  const failover = new Failover(clock, step);
  const heartbeatDelay = new HeartbeatDelay(timing);

  const transferTimeoutMs = 2 * electionTimeoutMs;
  const transfer = new LeadershipTransfer(clock, logger, counters, transferTimeoutMs);
  const groupCommit = new GroupCommit(storage, {
    takeState: () => machine.takeWrite(),
    takeCompaction: () => machine.takeCompaction(snapshots.sending),
    writeStarted: () => leaderChanges.writes.start(),
    written: (seq, snapshot, state, compacted) => {
      leaderChanges.writes.end();
      effectRunner.onWritten(seq, snapshot, state, compacted);
    },
    writeFailed,
  });

  const limitedLog = new LimitedLog(logger, clock);
  const proposals = new Proposals(
    {
      maxCommands: limits.maxPendingCommands,
      maxBytes: limits.maxPendingBytes,
      timeoutMs: timing.writeTimeoutMs,
    },
    ({ message }) => limitedLog.log('unencodable', 'error', message),
  );

  const readTimeoutMs = Math.min(timing.writeTimeoutMs, MAX_READ_MS);
  const readRetryMs = 2 * electionTimeoutMs;
  const reads = new Reads(readTimeoutMs, readRetryMs);
  const applyDelay = new ApplyDelay(
    () => core().isLeader || reads.isBusy || !waiters.isEmpty || !isRunning(),
  );

  const snapshots: Snapshots = new Snapshots({
    storage,
    transport,
    clock,
    logger,
    self: config.serverId,
    getName: (server) => members.getName(server),
    status: () => ({
      alive: isAlive(),
      term: core().term,
      commit: core().commit,
      installing: machine.replacing !== null,
    }),
    sent: (to, ok) => {
      step({ type: 'snapshotSent', to, ok });
    },
    install: host.install,
    firstIndex: () => core().status().firstIndex,
    diskFailed: writeFailed,
    hasSpace: () => canStageSnapshot(monitor.disk()),
    isTooLargeFor: (to) => monitor.machines.getStatus(to, clock.nowMs())?.snapshotTooLarge === true,
  });

  const membership = new Membership({
    self: config.serverId,
    clock,
    logger,
    members,
    status: () => (isRunning() && core().isLeader ? core().status() : null),
    committedConfiguration: () => core().configurationAt(core().status().commit),
    step,
    requestTick: () => ticker.wake(),
    silentMs: (server) => transport.silentMs(server),
    connectedMs: (server) => transport.connectedMs(server),
    hasDiverged: (server) => verifier.hasDiverged(server),
  });

  const verifier: Verifier = new Verifier(
    {
      config,
      storage,
      members,
      clock,
      logger,
      configuration: () => core().status().configuration,
      durableIndex: () => machine.writer.durable.index,
      getReport: (server) =>
        monitor.machines.getStatus(server, clock.nowMs())?.verification ?? null,
      broadcast: () => monitor.broadcastSoon(),
      diverged: (divergence) => {
        host.leaveService(divergence);
        try {
          options.divergenceStore?.saveDivergence(divergence);
        } catch (error) {
          logger.log('error', 'the divergence could not be saved: do not restart this manager', {
            error: String(error),
          });
        }
      },
      diskFailed: writeFailed,
    },
    options.divergenceStore?.divergence ?? null,
  );

  const role: LeaderRole = new LeaderRole({
    config,
    clock,
    logger,
    storage,
    transport,
    members,
    monitor,
    counters,
    work,
    machine,
    proposals,
    transfer,
    leader: host.leader,
    readPayload: host.readPayload,
    readTexts: host.readTexts,
    voters,
    propose: host.proposeInternal,
    verifier,
    leaderChanges,
    raft: core,
    isAlive,
    step,
    wake: host.wake,
    fail,
    onLag: (lagMs) => heartbeatDelay.recordLag(lagMs, clock.nowMs()),
  });

  const effectRunner: EffectRunner = new EffectRunner({
    storage,
    transport,
    members,
    logger,
    clock,
    disk: monitor.disk,
    machine,
    applyDelay,
    groupCommit,
    heartbeatDelay,
    proposals,
    reads,
    snapshots,
    waiters,
    verifier,
    counters,
    isAlive,
    role,
    isRunning,
    step,
    wake: host.wake,
    fail,
  });

  const transportEvents = createTransportEvents(host, {
    clock,
    ticker,
    heartbeatDelay,
    failover,
    monitor,
    role,
    snapshots,
    verifier,
  });

  return {
    admission: new WriteAdmission(clock, monitor, machine, () => isAlive() && core().isLeader),
    repairLog: new RepairLog(logger),
    applyDelay,
    counters,
    effectRunner,
    failover,
    groupCommit,
    heartbeatDelay,
    leaderChanges,
    machine,
    membership,
    monitor,
    proposals,
    reads,
    role,
    snapshots,
    ticker,
    transportEvents,
    verifier,
    waiters,
    work,
  };
}

/** Whether work is in progress. A change of the state counts as work until it is on disk. */
export function isBusy({ machine, groupCommit, proposals, reads, membership }: Parts): boolean {
  const hasUnwritten = !machine.writer.clean || !machine.queued.isEmpty() || groupCommit.busy;
  return hasUnwritten || proposals.pendingCommands > 0 || reads.isBusy || membership.isBusy;
}

/** Counts since the process started; `leadership` counts since this leadership began. */
export function collectStats(parts: Parts) {
  const { counters, groupCommit, proposals, reads, snapshots, machine, waiters } = parts;
  const { leadership } = parts.role;
  const dirty = dirtyCount(machine.state);
  return {
    ...counters,
    storage: { ...groupCommit.stats },
    proposals: { ...proposals.stats },
    snapshots: { ...snapshots.stats },
    leadership: leadership === null ? null : { ...leadership.stats },
    pendingCommands: proposals.pendingCommands,
    pendingBytes: proposals.pendingBytes,
    readsServed: reads.served,
    readRounds: reads.rounds,
    entriesApplied: machine.entriesApplied,
    commandsApplied: machine.commandsApplied,
    appliedIndex: machine.index,
    dirtyRecords: dirty.unfinished + dirty.finished + dirty.nodes,
    waiters: waiters.finished.size,
    watches: leadership === null ? 0 : leadership.watches.size,
    /** The longest recent delay of a tick. */
    tickDelayMs: parts.ticker.delays.longestMs,
  };
}
