import type { WorkerHeartbeat } from '../../protocol/worker-messages.js';
import type { Raft } from '../../../raft/index.js';
import type { ServerId, Term } from '../../../raft/ids.js';
import type { Storage } from '../../../storage/storage.js';
import type { Clock } from '../../clock.js';
import type { ClusterState } from '../../cluster/state/state.js';
import type { Command, Outcome } from '../../model/command.js';
import type { Logger } from '../../logger.js';
import { HandoffCache } from '../leadership/handoff-cache.js';
import type { ClusterTime, MonotonicTime } from '../../model/time.js';
import { LeaderCounts } from '../leadership/leader-counts.js';
import { Leadership } from '../leadership/leadership.js';
import type { Members } from '../members/members.js';
import type { ManagerVersion } from '../members/versions.js';
import type { HandoffState, PeerTransport } from '../peers/transport.js';
import type { ManagerConfig } from '../shared/config.js';
import type { WorkQueue } from '../shared/work-queue.js';
import type { ReplicaCounters } from './replica-stats.js';
import type { CampaignReason, HandoverReason } from './leader-changes.js';
import type { MachineMonitor } from './machine-monitor.js';
import type { LeadershipHost } from '../leadership/controllers/controller.js';
import type { InputReader } from '../../model/model.js';

export interface LeaderRoleOptions {
  readonly config: ManagerConfig;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly storage: Storage;
  readonly transport: PeerTransport;
  readonly members: Members;
  readonly monitor: MachineMonitor;
  readonly work: WorkQueue;
  readonly counters: ReplicaCounters;
  readonly state: () => ClusterState;
  readonly readInput: InputReader;
  readonly voters: () => readonly ServerId[];
  /** Proposes commands of the leader itself, which no limit rejects. */
  readonly propose: (commands: readonly Command[], bytes: number) => Promise<Outcome[]>;
  readonly handOver: (reason: HandoverReason) => void;
  readonly campaignReason: () => CampaignReason;
  readonly fail: (error: unknown) => void;
  /** Called with the lag that the leader reports, on the leader too. */
  readonly onLag: (lagMs: number) => void;
}

const UNFIT_TO_LEAD = { clockWrong: 'its clock is wrong', diskFull: 'its disk is nearly full' };

/** Begins and ends the leaderships of this manager, and keeps what outlives them. */
export class LeaderRole {
  /** Null unless this manager leads and has applied all entries of earlier terms. */
  leadership: Leadership | null = null;
  readonly counts = new LeaderCounts();
  readonly #handoffCache = new HandoffCache();
  readonly #options: LeaderRoleOptions;
  readonly #host: LeadershipHost;
  #steppedDown = false;

  constructor(options: LeaderRoleOptions) {
    this.#options = options;
    const { config, clock, logger, storage, members, monitor, voters } = options;
    const heaps = () =>
      members.managers.map(({ id, name }) => ({
        name,
        capacityBytes: monitor.machines.heapCapacities.get(id) ?? null,
      }));
    this.#host = {
      config,
      clock,
      logger,
      storage,
      get state() {
        return options.state();
      },
      readInput: options.readInput,
      workerDelayMs: () => options.work.delayMs('worker'),
      proposeInternal: options.propose,
      sendHandoff: (handoff) => this.#broadcastHandoff(handoff),
      machines: monitor.machines,
      heaps,
      voters,
      nameOf: (server) => members.getName(server),
      stepDown: (reason) => this.#stepDown(reason),
      fail: options.fail,
      versions: members.versions.own,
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

  begin(term: Term): void {
    const { logger, counters, state, campaignReason } = this.#options;
    this.leadership = new Leadership(this.#host, term, this.#handoffCache);
    counters.leaderships += 1;
    logger.log('info', 'this manager is the leader', {
      reason: campaignReason(),
      term,
      revision: state().revision,
    });
  }

  /** Ends a leadership that Raft has lost. `leaderApi` returns the new leader's address, if any. */
  endIfLost(raft: Raft, leaderApi: () => string | null): void {
    const { leadership } = this;
    if (leadership === null || (raft.isLeader && raft.term === leadership.term)) return;
    this.leadership = null;
    leadership.end({ type: 'end', reason: 'leadershipMoved', leader: leaderApi() });
  }

  /** Takes a handoff state of the current leader, from which the next leadership here begins. */
  receive(handoff: HandoffState): void {
    this.#handoffCache.receive(handoff, this.#options.clock.nowMs());
    if (handoff.lagMs !== undefined) this.#options.onLag(handoff.lagMs);
  }

  /** Uses Raft's connection: a new one could wait behind thousands of workers that connect. */
  routeHeartbeats(heartbeats: readonly WorkerHeartbeat[], leader: ServerId): void {
    const { config, transport } = this.#options;
    if (leader === config.serverId) this.leadership?.recordHeartbeats(heartbeats);
    else transport.sendWorkerHeartbeats(leader, heartbeats);
  }

  /** A follower extrapolates from the last time that a leader sent. */
  clusterMs(): ClusterTime {
    const { state, clock } = this.#options;
    return (
      this.leadership?.time.nowMs() ??
      Math.max(state().nowMs, this.#handoffCache.clusterMs(clock.nowMs()) ?? 0)
    );
  }

  tick(nowMs: MonotonicTime): void {
    if (this.#options.monitor.isHealthy) this.#steppedDown = false;
    this.leadership?.tick(nowMs);
  }

  #broadcastHandoff(handoff: HandoffState): void {
    const { members, transport, config } = this.#options;
    // This manager may be the next leader too.
    this.receive(handoff);
    for (const { id } of members.managers)
      if (id !== config.serverId) transport.sendHandoff(id, handoff);
  }

  /** Hands over only once until healthy again: if re-elected, there is no better leader. */
  #stepDown(reason: keyof typeof UNFIT_TO_LEAD): void {
    const { voters, logger, handOver } = this.#options;
    if (this.#steppedDown || voters().length === 1) return;
    this.#steppedDown = true;
    logger.log('warn', `this manager hands leadership over: ${UNFIT_TO_LEAD[reason]}`);
    handOver(reason);
  }
}
