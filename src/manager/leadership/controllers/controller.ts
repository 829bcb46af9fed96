import type { ServerId, Term } from '../../../../raft/ids.ts';
import type { VersionReport } from '../../../cluster/commands/cluster-version.ts';
import type { ClusterEvent, ClusterState, RecordLookup } from '../../../cluster/state/state.ts';
import type { TextReader } from '../../../cluster/state/tasks/inputs-on-disk.ts';
import type { Command, Outcome } from '../../../model/command.ts';
import type { NodeId } from '../../../model/ids.ts';
import type { NodeUsage } from '../../../model/nodes/usage.ts';
import type { PayloadReader } from '../../../model/tasks/payload.ts';
import type { ClusterTime, MonotonicTime } from '../../../model/time.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import type { Members } from '../../membership/known-managers.ts';
import type { HandoffState } from '../../peers/transport.ts';
import type { ManagerFlags } from '../../shared/cluster-flags.ts';
import type { ManagerConfig } from '../../shared/config.ts';
import type { DiskLevel } from '../../shared/disk-space.ts';
import type { QueueRecorder } from '../../shared/queues/recorder.ts';
import type { Watches } from '../assignments/watches.ts';
import type { ClusterClock } from '../cluster-clock.ts';
import type { LeaderCounts } from '../leader-counts.ts';
import type { Machines } from '../manager-reports.ts';
import type { Liveness } from '../nodes/liveness.ts';
import type { StallWatch } from '../queues/stall-watch.ts';
import type { HandoffCache } from '../state-for-next-leader.ts';

/** One duty of the leader: a function from state and time to commands that the runner proposes. */
export interface Controller {
  /**
   * When the controller runs. By default it runs in each tick.
   *
   * - `iteration`: It also runs in each iteration of the replica's loop that has applied entries,
   *   and after each decision has settled.
   * - `afterIo`: It runs in each tick, but only after the requests that had arrived by then have
   *   been read.
   */
  readonly trigger?: 'iteration' | 'afterIo';
  /** If set, the controller runs when the leadership begins, and then at most this often. */
  readonly intervalMs?: number;
  /** The controller does not run while this many of its decisions are uncommitted. Default 1. */
  readonly maxInFlight?: number;
  /** The runner stops iterating at `maxInFlight`, so code after a `yield` may not run. */
  reconcile(state: ClusterState, now: Now): Iterable<Decision>;
  /**
   * For how long the controller has nothing to do, unless the state changes. An idle manager sleeps
   * through ticks, so a controller without this method may run only twice a second.
   */
  idleMs?(state: ClusterState, now: Now): number;
  /** Called for each event of an applied log entry. */
  onEvent?(event: ClusterEvent, nowMs: MonotonicTime): void;
  /** Called after the event loop was blocked for `ms`. */
  onStall?(ms: number, nowMs: MonotonicTime): void;
}

export interface Now {
  readonly monotonic: MonotonicTime;
  readonly cluster: ClusterTime;
}

/** Commands that go into one log entry. */
export interface Decision {
  readonly commands: readonly Command[];
  /** An estimate of their encoded size. Default: 128 for each command. */
  readonly bytes?: number;
  /** Runs the controller again as soon as the commands are applied. */
  readonly requeue?: boolean;
  /** Called once: with the outcomes, or with null if the proposal failed. */
  settled?(outcomes: readonly Outcome[] | null): void;
}

/** What the controllers of one leadership share. */
export interface ControllerContext {
  readonly host: LeadershipHost;
  readonly term: Term;
  readonly startedAt: MonotonicTime;
  readonly time: ClusterClock;
  /** The leases by which the leader decides that a node is lost. */
  readonly liveness: Liveness;
  /** The streams through which connected workers get their assignments. */
  readonly watches: Watches;
  /** Finds the queues that are blocked by hung attempts. */
  readonly stalls: StallWatch;
  /** The last measurement of each node that is not lost. Workers send one when they register. */
  readonly usage: ReadonlyMap<NodeId, NodeUsage>;
  /** What the latest leader has told its successors outside of the log, such as the time. */
  readonly handoffCache: HandoffCache;
  /** The level that the disks of most managers have reached. Set by the disk controller. */
  diskLevel: DiskLevel;
  /** Runs the controllers with the trigger `iteration` now. */
  iterate(): void;
  /** Returns the commands that release the attempts which the node's worker never received. */
  releaseUnsent(nodeId: NodeId): Command[];
}

/** What a leadership needs from its replica. */
export interface LeadershipHost {
  readonly config: ManagerConfig;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly members: Members;
  readonly lookup: RecordLookup;
  readonly state: ClusterState;
  /** The recent activity of each queue. */
  readonly recorder: QueueRecorder;
  readonly readPayload: PayloadReader;
  readonly readTexts: TextReader;
  /** How long the oldest unhandled call of a worker has waited. */
  workerDelayMs(): number;
  /** How much later than planned the last tick was. */
  tickLateMs(): number;
  /** Proposes commands of the leader itself, which no limit rejects. */
  proposeInternal(commands: readonly Command[], bytes: number): Promise<Outcome[]>;

  /** The clocks and disks that the managers report. */
  readonly machines: Machines;
  /** The state size that each manager's heap holds; null if it is not reported yet. */
  heaps(): readonly { readonly name: string; readonly capacityBytes: number | null }[];
  /** Each manager's command-line flags that matter to the whole cluster, such as retention. */
  flags(): readonly ManagerFlags[];
  voters(): readonly ServerId[];
  /** Hands leadership over, if another manager can lead. */
  stepDown(reason: 'clockWrong' | 'diskFull'): void;
  /** Stops this manager because of an error. */
  fail(error: unknown): void;
  /** The cluster versions that each manager knows. */
  versionsKnown(): readonly VersionReport[];
  /** Sends a handoff state to all other managers, outside of the log. */
  sendHandoff(handoff: HandoffState): void;
  readonly counts: LeaderCounts;
}
