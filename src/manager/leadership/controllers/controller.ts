import type { ServerId, Term } from '../../../../raft/ids.js';
import type { VersionReport } from '../../../cluster/commands/cluster-version.js';
import type { ClusterEvent, ClusterState, RecordLookup } from '../../../cluster/state/state.js';
import type { TextReader } from '../../../cluster/state/tasks/inputs-on-disk.js';
import type { Command, Outcome } from '../../../model/command.js';
import type { NodeId } from '../../../model/ids.js';
import type { NodeUsage } from '../../../model/nodes/usage.js';
import type { PayloadReader } from '../../../model/tasks/payload.js';
import type { ClusterTime, MonotonicTime } from '../../../model/time.js';
import type { Clock } from '../../../shared/clock.js';
import type { Logger } from '../../../shared/logger.js';
import type { Members } from '../../membership/known-managers.js';
import type { HandoffState } from '../../peers/transport.js';
import type { ManagerFlags } from '../../shared/cluster-flags.js';
import type { ManagerConfig } from '../../shared/config.js';
import type { DiskLevel } from '../../shared/disk-space.js';
import type { QueueRecorder } from '../../shared/queues/recorder.js';
import type { Watches } from '../assignments/watches.js';
import type { ClusterClock } from '../cluster-clock.js';
import type { LeaderCounts } from '../leader-counts.js';
import type { Machines } from '../manager-reports.js';
import type { Liveness } from '../nodes/liveness.js';
import type { StallWatch } from '../queues/stall-watch.js';
import type { HandoffCache } from '../state-for-next-leader.js';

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
