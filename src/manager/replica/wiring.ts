import { DEFAULT_OPTIONS, Raft, type RaftOptions } from '../../../raft/index.ts';
import type { Divergence } from '../../../storage/peer-book.ts';
import { dirtyCount } from '../../cluster/state/dirty-set.ts';
import type { FinishedPreload } from '../../cluster/state/restore.ts';
import type { Random } from '../../shared/random.ts';
import { WorkQueue } from '../overload/work-queue.ts';
import { getClusterFlags } from '../shared/cluster-flags.ts';
import { canStageSnapshot, type DiskSpace } from '../shared/disk-space.ts';
import { LimitedLog } from '../shared/log-limit.ts';
import { ApplyDelay } from './apply-delay.ts';
import { createCounters, type PartsContext, type PartsHost, type ReplicaPorts } from './context.ts';
import { EffectRunner } from './effect-runner.ts';
import { GroupCommit } from './group-commit.ts';
import { LeaderChanges } from './leader/changes.ts';
import { Failover } from './leader/failover.ts';
import { HeartbeatDelay } from './leader/heartbeat-delay.ts';
import { Membership } from './leader/membership.ts';
import { ReportHold } from './leader/report-hold.ts';
import { LeaderRole } from './leader/role.ts';
import { LeadershipTransfer } from './leader/transfer.ts';
import type { OnLoadProgress } from './load-state.ts';
import { MachineMonitor } from './machine-monitor.ts';
import { Proposals } from './proposals.ts';
import { Reads } from './reads.ts';
import { RepairLog } from './repair-log.ts';
import type { SnapshotHost } from './snapshots/host.ts';
import { SnapshotReceiver } from './snapshots/receiver.ts';
import { SnapshotSender } from './snapshots/sender.ts';
import { StateMachine } from './state-machine.ts';
import { Ticker } from './ticker.ts';
import { createTransportEvents } from './transport-events.ts';
import { Verifier } from './verifier.ts';
import { Waiters } from './waiters.ts';
import { WriteAdmission } from './write-pacer.ts';

/** Remembers that the state on this disk has diverged. */
export interface DivergenceStore {
  readonly divergence: Divergence | null;
  /** Durable when it returns. Throws the error of the file system. */
  saveDivergence(divergence: Divergence): void;
}

export interface ReplicaOptions extends ReplicaPorts {
  /** The finished tasks that were indexed while `storage` was opened. */
  readonly preload?: FinishedPreload;
  readonly onLoadProgress?: OnLoadProgress;
  readonly random: Random;
  /** Called once after a failed write or a broken invariant. The process should exit. */
  readonly onFatal: (error: Error) => void;
  /** Overrides options of the Raft core that config does not set. */
  readonly raft?: Partial<RaftOptions>;
  /** The free space of the data directory's disk. Null or absent if unknown. */
  readonly disk?: () => DiskSpace | null;
  /** Absent if a divergence need not survive a restart. */
  readonly divergenceStore?: DivergenceStore;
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
  // PERF: commitWithTick saves two messages each way per commit. In exchange, followers learn of a
  // commit up to a tick later.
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
  const { core, isAlive, isRunning, step, writeFailed } = host;
  const voters = () => core().status().configuration.voters;
  const counters = createCounters();
  const ports = { config, storage, transport, members, clock, logger };
  const context: PartsContext = { ...ports, ...host, self: config.serverId, voters, counters };
  const electionTimeoutMs = timing.electionTicks * timing.tickMs;

  const monitor: MachineMonitor = new MachineMonitor({
    ...context,
    disk: options.disk ?? (() => null),
    flags: getClusterFlags(config),
    storedFlags: (server) => machine.state.settings.managerFlags?.[server],
    snapshotTooLarge: () => snapshotReceiver.tooLarge,
    verification: () => verifier.report,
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

  const leaderChanges = new LeaderChanges(context, ticker.delays);
  const failover = new Failover(clock, step);
  const heartbeatDelay = new HeartbeatDelay(timing);

  const transferTimeoutMs = 2 * electionTimeoutMs;
  const transfer = new LeadershipTransfer(context, transferTimeoutMs);
  const groupCommit = new GroupCommit(storage, clock, {
    takeState: () => machine.takeWrite(),
    takeCompaction: () => machine.takeCompaction(snapshotSender.sending),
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

  const snapshotStats = { resumed: 0, installed: 0 };
  const snapshotHost: SnapshotHost = {
    ...context,
    stats: snapshotStats,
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
    firstIndex: () => core().status().firstIndex,
    diskFailed: writeFailed,
    hasSpace: () => canStageSnapshot(monitor.disk()),
    isTooLargeFor: (to) => monitor.machines.getStatus(to, clock.nowMs())?.snapshotTooLarge === true,
  };
  const snapshotSender = new SnapshotSender(snapshotHost);
  const snapshotReceiver = new SnapshotReceiver(snapshotHost);

  const membership = new Membership({
    ...context,
    status: () => (isRunning() && core().isLeader ? core().status() : null),
    committedConfiguration: () => core().configurationAt(core().status().commit),
    requestTick: () => ticker.wake(),
    hasDiverged: (server) => verifier.hasDiverged(server),
  });

  const verifier: Verifier = new Verifier(
    {
      ...context,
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
    ...context,
    monitor,
    work,
    machine,
    proposals,
    reportHold: new ReportHold({ ...context, proposals, reads, waiters }),
    transfer,
    verifier,
    leaderChanges,
    onLag: (lagMs) => heartbeatDelay.recordLag(lagMs, clock.nowMs()),
  });

  const effectRunner: EffectRunner = new EffectRunner({
    ...context,
    disk: monitor.disk,
    machine,
    applyDelay,
    groupCommit,
    heartbeatDelay,
    proposals,
    reads,
    snapshotSender,
    snapshotStats,
    waiters,
    verifier,
    role,
  });

  const transportEvents = createTransportEvents(context, {
    ticker,
    heartbeatDelay,
    failover,
    monitor,
    role,
    snapshotReceiver,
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
    snapshotReceiver,
    snapshotSender,
    snapshotStats,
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

/** Counts since the process started. */
export function collectStats(parts: Parts) {
  const { counters, groupCommit, proposals, reads, snapshotStats, machine, waiters } = parts;
  const { leadership } = parts.role;
  const dirty = dirtyCount(machine.state);
  return {
    ...counters,
    storage: { ...groupCommit.stats },
    proposals: { ...proposals.stats },
    snapshots: { ...snapshotStats },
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
