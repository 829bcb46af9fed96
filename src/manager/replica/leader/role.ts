import { NO_SERVER, type ServerId, type Term } from '../../../../raft/ids.ts';
import type { Raft } from '../../../../raft/index.ts';
import { chooseFirstVersion, raiseVersion } from '../../../cluster/commands/cluster-version.ts';
import { encodeBatch } from '../../../cluster/commands/command-batch.ts';
import type { CommandBatch } from '../../../model/command.ts';
import type { ClusterTime, MonotonicTime } from '../../../model/time.ts';
import { isVersionUnset, OLDEST_PEER_VERSION } from '../../../model/versions.ts';
import type { WorkerHeartbeat } from '../../../protocol/worker-messages.ts';
import type { LeadershipHost } from '../../leadership/controllers/controller.ts';
import { LeaderCounts } from '../../leadership/leader-counts.ts';
import { Leadership } from '../../leadership/leadership.ts';
import { HandoffCache } from '../../leadership/state-for-next-leader.ts';
import type { ManagerVersion } from '../../membership/versions.ts';
import type { WorkQueue } from '../../overload/work-queue.ts';
import type { HandoffState } from '../../peers/transport.ts';
import { isAtLeast } from '../../shared/disk-space.ts';
import type { PartsContext } from '../context.ts';
import { noLeaderError } from '../errors.ts';
import type { MachineMonitor } from '../machine-monitor.ts';
import type { AppendResult, Proposals } from '../proposals.ts';
import type { StateMachine } from '../state-machine.ts';
import type { Ticks } from '../ticker.ts';
import type { Verifier } from '../verifier.ts';
import type { HandoverReason, LeaderChanges } from './changes.ts';
import type { ReportHold } from './report-hold.ts';
import type { LeadershipTransfer } from './transfer.ts';

export interface LeaderRoleOptions extends PartsContext {
  readonly monitor: MachineMonitor;
  readonly work: WorkQueue;
  readonly machine: StateMachine;
  readonly proposals: Proposals;
  readonly reportHold: ReportHold;
  readonly transfer: LeadershipTransfer;
  readonly verifier: Verifier;
  readonly leaderChanges: LeaderChanges;
  /** Called with the lag that the leader reports, on the leader too. */
  readonly onLag: (lagMs: number) => void;
}

/** With more pending tasks than this, worker reports take precedence over new submits. */
const MIN_BACKLOG_TASKS = 1000;
/** If a tick is later than this, the delay does not count against the leases of nodes. */
const MAX_JITTER_MS = 25;
/**
 * If a tick is later than this, the stall is logged, and it counts neither against the leases of
 * nodes nor against the timeouts of tasks.
 */
const STALL_MS = 500;
const VERIFY_COMMAND_BYTES = 32;
const UNFIT_TO_LEAD = { clockWrong: 'its clock is wrong', diskFull: 'its disk is nearly full' };

/**
 * Begins and ends the leaderships of this manager, and holds the data that outlives a single
 * leadership.
 */
export class LeaderRole {
  /** Null unless this manager leads and has applied all entries of earlier terms. */
  leadership: Leadership | null = null;
  readonly counts = new LeaderCounts();
  /** What the last leader has sent for its successor, such as its time and the silent nodes. */
  readonly #handoffCache = new HandoffCache();
  readonly #options: LeaderRoleOptions;
  readonly #host: LeadershipHost;
  /** Whether this manager has tried to hand leadership over since it was last healthy. */
  #hasTriedToStepDown = false;
  /** Whether this leadership has found a log without a cluster version, and has not proposed one. */
  #owesFirstVersion = false;
  #tickLateMs = 0;

  constructor(options: LeaderRoleOptions) {
    this.#options = options;
    const { config, clock, logger, members, monitor, voters } = options;
    const heaps = () =>
      members.managers.map(({ id, name }) => ({
        name,
        capacityBytes: monitor.machines.heapCapacities.get(id) ?? null,
      }));

    this.#host = {
      config,
      clock,
      logger,
      members,
      lookup: options.machine.finished,
      get state() {
        return options.machine.state;
      },
      get recorder() {
        return options.machine.recorder;
      },
      readPayload: options.readPayload,
      readTexts: options.readTexts,
      workerDelayMs: () => options.work.delayMs('worker'),
      tickLateMs: () => this.#tickLateMs,
      proposeInternal: options.proposeInternal,
      sendHandoff: (handoff) => this.#broadcastHandoff(handoff),
      machines: monitor.machines,
      heaps,
      flags: () => monitor.listFlags(),
      voters,
      stepDown: (reason) => this.#stepDown(reason),
      fail: options.fail,
      versionsKnown: () => this.versionsKnown,
      counts: this.counts,
    };
  }

  /** The newest cluster version that each manager knows. */
  get versionsKnown(): readonly ManagerVersion[] {
    const { members, config, transport } = this.#options;
    return members.versions.list(members.managers, config.serverId, (server) =>
      transport.silentMs(server),
    );
  }

  /** Called once this manager has won `term`, and has applied the first entry of that term. */
  begin(term: Term): void {
    const { logger, counters, machine, leaderChanges } = this.#options;
    this.#owesFirstVersion = isVersionUnset(machine.state.version);
    this.leadership = new Leadership(this.#host, term, this.#handoffCache);
    counters.leaderships += 1;
    logger.log('info', 'this manager is the leader', {
      reason: leaderChanges.campaignReason,
      term,
      revision: machine.state.revision,
    });
  }

  /** Whether queued commands are waiting for nothing but `proposeQueued`. */
  get canPropose(): boolean {
    const { proposals, reportHold } = this.#options;
    return this.leadership !== null && proposals.ready && !reportHold.isActive;
  }

  /** Appends queued commands to the log, if this manager leads. Returns whether it did. */
  proposeQueued(raft: Raft): boolean {
    const { proposals, reportHold } = this.#options;
    const { leadership } = this;
    if (leadership === null) return false;

    if (this.#owesFirstVersion) this.#queueFirstVersion();
    reportHold.update(leadership);
    if (reportHold.isActive) return false;

    return proposals.pack(
      () => leadership.time.nowMs(),
      (batch) => this.#encode(batch),
      (data) => this.#appendToLog(raft, data),
      (batch, maxBytes) => leadership.completeBatch(batch, maxBytes),
    );
  }

  #encode(batch: CommandBatch): Uint8Array {
    const { state } = this.#options.machine;
    // An entry names its cluster version for a salvage. A new log has no version to name yet.
    if (isVersionUnset(state.version)) return encodeBatch(batch);
    return encodeBatch({ at: batch.at, commands: batch.commands, version: state.version.number });
  }

  /**
   * Makes `setVersion` the first command of a new log, ahead of any requests that have waited for
   * the first leader. A cluster whose upgrades are disabled begins at the version of the previous
   * release.
   */
  #queueFirstVersion(): void {
    const { config, members, proposals, clock } = this.#options;
    const number = config.disabledControllers?.includes('version')
      ? OLDEST_PEER_VERSION.number
      : chooseFirstVersion(this.versionsKnown, members.versions.own);

    proposals.addFirst(raiseVersion(number, members.versions.own), clock.nowMs());
    this.#owesFirstVersion = false;
  }

  #appendToLog(raft: Raft, data: Uint8Array): AppendResult {
    const { transfer } = this.#options;
    const outcome = raft.step({ type: 'propose', commands: [data] });
    if (outcome.code === 'proposed') return { index: outcome.first, term: outcome.term };
    // During a transfer of leadership, commands stay queued. They will be proposed if the transfer
    // fails, and rejected if the transfer succeeds.
    const isTransferring = outcome.code === 'transferring' || transfer.successor !== NO_SERVER;
    return outcome.code === 'busy' || isTransferring ? 'busy' : 'rejected';
  }

  /**
   * Returns whether new submits must wait. They wait while committed entries have not been applied,
   * while assignments have not been sent, and while there is a large backlog and reports of workers
   * are waiting for their commit.
   */
  holdsSubmits(): boolean {
    const { machine, proposals, reportHold } = this.#options;
    const { leadership } = this;
    if (leadership === null) return false;
    if (!machine.queued.isEmpty() || leadership.watches.hasUnsent) return true;
    // Reports that are held are waiting for the next submit.
    if (reportHold.isActive) return false;
    return proposals.pendingOfWorkers > 0 && machine.state.counts.pending > MIN_BACKLOG_TASKS;
  }

  /** Ends a leadership that Raft has lost, and rejects the commands that are not in the log. */
  endIfLost(raft: Raft): void {
    const { members, proposals, transfer, leader } = this.#options;
    const { leadership } = this;
    const stillLeads = raft.isLeader && raft.term === leadership?.term;
    if (leadership !== null && !stillLeads) {
      this.leadership = null;
      const next = leader() ?? members.entry(transfer.successor);
      leadership.end({ type: 'end', reason: 'leadershipMoved', leader: next?.api ?? null });
    }

    if (raft.isLeader || proposals.queued === 0) return;
    // During a transfer, callers wait until they can be redirected to the new leader.
    const awaitsSuccessor = transfer.successor !== NO_SERVER && raft.leader === NO_SERVER;
    if (!awaitsSuccessor) proposals.rejectQueued(noLeaderError(leader()));
  }

  /**
   * Stores the handoff state that the current leader has sent. If this manager becomes the next
   * leader, it will begin from that state.
   */
  receive(handoff: HandoffState): void {
    this.#handoffCache.receive(handoff, this.#options.clock.nowMs());
    if (handoff.lagMs !== undefined) this.#options.onLag(handoff.lagMs);
  }

  /**
   * Passes the heartbeats of workers on to the leader. This uses Raft's connection, because a new
   * connection could be queued behind thousands of connecting workers.
   */
  routeHeartbeats(heartbeats: readonly WorkerHeartbeat[], leader: ServerId): void {
    const { config, transport } = this.#options;
    if (leader === config.serverId) this.leadership?.recordHeartbeats(heartbeats);
    else transport.sendWorkerHeartbeats(leader, heartbeats);
  }

  /** Returns the cluster time. A follower extrapolates it from the last time that a leader sent. */
  clusterMs(): ClusterTime {
    const { machine, clock } = this.#options;
    return (
      this.leadership?.time.nowMs() ??
      Math.max(machine.state.nowMs, this.#handoffCache.clusterMs(clock.nowMs()) ?? 0)
    );
  }

  tick(nowMs: MonotonicTime): void {
    if (this.#options.monitor.isHealthy) this.#hasTriedToStepDown = false;
    this.leadership?.tick(nowMs);
  }

  /**
   * Called with each tick, so that this manager's own delays are not counted against the leases of
   * nodes or the timeouts of tasks.
   */
  accountForDelay({ nowMs, lateMs, stalledMs }: Ticks): void {
    const { config, counters, logger } = this.#options;
    this.#tickLateMs = lateMs;
    if (stalledMs > 0) {
      counters.stalls += 1;
      counters.stallMs += lateMs;
    }

    if (lateMs > STALL_MS) {
      const elapsedMs = Math.max(stalledMs, lateMs);
      this.leadership?.onStall(elapsedMs, nowMs);
      // A manager that is alone and does not lead yet is still busy starting. Nobody is waiting for
      // it, so the stall needs no warning.
      const level = config.isAlone === true && this.leadership === null ? 'info' : 'warn';
      logger.log(level, 'the event loop was blocked, so this manager could not react', {
        elapsedMs: Math.round(elapsedMs),
      });
    } else if (lateMs > MAX_JITTER_MS) {
      // Credit the delay to the nodes' leases: a late leader is also slow to accept their
      // connections.
      this.leadership?.liveness.onStall(lateMs, nowMs);
    }
  }

  /** Proposes the periodic `verify` command, at which the managers compare their states. */
  verifyIfDue(nowMs: MonotonicTime): void {
    const { monitor, verifier, proposeInternal } = this.#options;
    // Skip the verification while disk space is short, because the snapshot that is being hashed
    // keeps deleted records on disk.
    if (this.leadership === null || isAtLeast(monitor.diskLevel, 'short')) return;
    if (verifier.takeDue(nowMs))
      proposeInternal([{ type: 'verify' }], VERIFY_COMMAND_BYTES).catch(() => undefined);
  }

  /** Transfers leadership to `to` or the best successor. Resolves with whether it moved. */
  async handOver(reason: HandoverReason, to: ServerId = NO_SERVER): Promise<boolean> {
    const { leaderChanges, transfer, wake } = this.#options;
    leaderChanges.expectHandover(reason);
    const done = await transfer.run(to);
    wake();
    return done;
  }

  #broadcastHandoff(handoff: HandoffState): void {
    const { members, transport, config } = this.#options;
    // This manager may be the next leader too.
    this.receive(handoff);
    for (const { id } of members.managers) {
      if (id !== config.serverId) transport.sendHandoff(id, handoff);
    }
  }

  /**
   * Hands leadership over because this manager is unfit to lead. That happens at most once until
   * the manager is healthy again, because if it is re-elected, there is no better leader.
   */
  #stepDown(reason: keyof typeof UNFIT_TO_LEAD): void {
    const { voters, logger } = this.#options;
    if (this.#hasTriedToStepDown || voters().length === 1) return;
    this.#hasTriedToStepDown = true;
    logger.log('warn', `this manager hands leadership over: ${UNFIT_TO_LEAD[reason]}`);
    void this.handOver(reason);
  }
}
