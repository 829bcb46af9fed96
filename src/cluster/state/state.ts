/*
 * The state of the cluster, as each manager holds it in memory. `applyBatch` (commands/apply.ts)
 * changes the state with each log entry, and all managers reach the same content. This file only
 * lists the parts of the state.
 *
 * A *batch* is the commands of one log entry. The *texts* of a task are its short input, labels and
 * headers, and a *payload* is a large input or result that has a record of its own.
 */

import type { CertificateAuthority, NodeOwner, Token } from '../../model/access/credentials.ts';
import type { BackupStore } from '../../model/backups/store.ts';
import type { Channel } from '../../model/channel.ts';
import type { Outcome } from '../../model/command.ts';
import type { ClockSegment } from '../../model/dates.ts';
import {
  type Epoch,
  epoch,
  type NodeId,
  type Revision,
  revision,
  type Session,
  session,
  type TaskId,
} from '../../model/ids.ts';
import type { SkipReason } from '../../model/schedule.ts';
import { type ClusterSettings, DEFAULT_SETTINGS } from '../../model/settings.ts';
import type { Submission, TaskState } from '../../model/task.ts';
import type { StopCause, TryOutcome } from '../../model/tasks/attempts.ts';
import type { TaskKind } from '../../model/tasks/kind.ts';
import type { Preemptor } from '../../model/tasks/preemption.ts';
import { NO_REMOVALS, type Removals } from '../../model/tasks/removals.ts';
import type { ClusterTime, WallTime } from '../../model/time.ts';
import { type ClusterVersion, UNSET_VERSION } from '../../model/versions.ts';
import { Archives } from './archives.ts';
import { Deployments } from './deployments.ts';
import type { LabelIndex, NodeEntry, Queues, TaskEntry } from './entries.ts';
import type { Retention } from './events/log.ts';
import { EventRecorder } from './events/recorder.ts';
import { NodeHealth } from './nodes/failure-rates.ts';
import { OptionPool } from './queues/shared-options.ts';
import { createQueues } from './queues/waiting-tasks.ts';
import { Calls } from './repeated-calls.ts';
import { Schedules } from './schedules.ts';
import { Secrets } from './services/secrets.ts';
import { Services } from './services/services.ts';
import { AttemptLogs } from './steps/attempt-logs.ts';
import { Histories } from './steps/histories.ts';
import { Deadlines } from './tasks/deadlines.ts';
import { createFinishedTasks, type FinishedTasks, type RecordLookup } from './tasks/finished.ts';
import type { PackBudget } from './tasks/pack-budget.ts';
import { PayloadStore } from './tasks/payloads.ts';
import { TaskStore } from './tasks/unfinished.ts';
import { UniqueKeys } from './tasks/unique-keys.ts';
import { Volumes } from './volumes.ts';
import { TaskGraph } from './workflows/graph.ts';

export type { NodeEntry, TaskEntry } from './entries.ts';
export type { RecordLookup } from './tasks/finished.ts';

/** The replicated state. Finished tasks are on disk. Only apply and restore change its content. */
export interface ClusterState {
  /** The log index of the last applied entry. */
  revision: Revision;
  /** The cluster time: the `at` of the last batch. Never decreases. */
  nowMs: ClusterTime;
  /** Converts times of the state to dates (model/dates.ts). */
  readonly clockSegments: ClockSegment[];
  /** Limits what may be written to the log (model/versions.ts). */
  version: ClusterVersion;
  settings: ClusterSettings;
  readonly usage: Usage;
  /**
   * The next five counters only increase. An epoch numbers each assignment of a task, and a session
   * numbers each registration of a node.
   */
  epoch: Epoch;
  session: Session;
  /** These three number the submitted tasks, the finished tasks, and the payloads and histories. */
  queuedSeq: number;
  finishedSeq: number;
  payloadSeq: number;
  /** No retry has given a task a higher `queuedSeq`. Only lists use this, and it is not stored. */
  maxRetriedSeq: number;
  readonly tasks: TaskStore;
  readonly optionPool: OptionPool;
  /** For each queue, how much its jobs and workflows contribute to these two sums of `usage`. */
  readonly queueUsage: Record<'taskBytes' | 'droppableBytes', Map<string, number>>;
  /**
   * The exclusive tasks that were taken off their nodes, but may still be running there. They are
   * assigned or running, but not in a node's list.
   */
  readonly revoked: Set<TaskEntry>;
  /** The tasks with the option `preemptible` that are on a node, by priority. */
  readonly preemptible: Map<number, Set<TaskEntry>>;
  /**
   * Whether attempts from before a recovery or a take-over, which this state may not know, can
   * still have a lease that lets them run.
   */
  hasOldLeases: boolean;
  /**
   * If this cluster was restored from a backup, perhaps through several copies, the id of the
   * original cluster. Otherwise null. Volumes are marked with this id.
   */
  originId: string | null;
  removals: Removals;
  readonly payloads: PayloadStore;
  readonly histories: Histories;
  readonly nodes: Map<NodeId, NodeEntry>;
  readonly labels: LabelIndex;
  readonly health: NodeHealth;
  readonly access: AccessState;
  /** Unfinished jobs, and finished ones that are not purged. */
  readonly counts: TaskCounts;
  readonly queues: Queues;
  readonly attemptLogs: AttemptLogs;
  readonly deadlines: Deadlines;
  readonly uniqueKeys: UniqueKeys;
  readonly graph: TaskGraph;
  readonly schedules: Schedules;
  readonly archives: Archives;
  readonly services: Services;
  readonly deployments: Deployments;
  readonly calls: Calls;
  readonly volumes: Volumes;
  readonly secrets: Secrets;
  readonly notifications: NotificationState;
  /** Paused queues, and since when. See also ALL_TASKS and ALL_SERVICES. */
  readonly paused: Map<string, ClusterTime>;
  readonly finished: FinishedTasks;
  readonly dirty: DirtySet;
  readonly recorder: EventRecorder;
}

/** Sums of sizes (sizes.ts). usage.ts compares them with the limits. */
const createUsage = () => ({
  /** All unfinished tasks with their texts, wherever those are. */
  taskBytes: 0,
  /** The part of `taskBytes` that belongs to services, such as their instances. */
  serviceTaskBytes: 0,
  /** The part of `taskBytes` that is texts which may leave memory. */
  droppableBytes: 0,
  /** How many of the tasks with such texts have options of their own. */
  droppableWithOptions: 0,
  /** The payloads and histories of unfinished tasks. */
  payloadBytes: 0,
  /** The texts that count towards the limit of payloads. */
  textBytes: 0,
  nodeBytes: 0,
});
export type Usage = ReturnType<typeof createUsage>;

/** Tokens and CAs. */
export interface AccessState {
  readonly tokens: Map<string, Token>;
  /** A worker's certificate is valid only while its key is here. */
  readonly nodeOwners: Map<NodeId, NodeOwner>;
  /** The trusted CAs; the last one signs. Empty if the cluster does not manage its own TLS. */
  readonly cas: CertificateAuthority[];
  /** The public key that encrypts the CAs in backups, or null if backups omit them. */
  recoveryKey: string | null;
  /** The store for backups, with its credentials. */
  backupStore: BackupStore | undefined;
  /**
   * For an independent copy, the id of the cluster whose backup was restored. `originId` is the
   * first such id.
   */
  copyOf: string | undefined;
  /** The revision of the last revocation. A restore of an older backup would revive the token. */
  revokedRevision: number | undefined;
}

export interface NotificationState {
  readonly channels: Map<string, Channel>;
  /** The date until which no messages are sent, or null. The date may have passed. */
  mutedUntil: WallTime | null;
}

export type TaskCounts = { [State in TaskState]: number };

/** Changes since the last write (dirty-set.ts). */
export interface DirtySet {
  /** null deletes the record. */
  readonly nodes: Map<NodeId, NodeEntry | null>;
  readonly nodeOwners: Map<NodeId, NodeOwner | null>;
  readonly channels: Map<string, Channel | null>;
  mute: boolean;
  access: boolean;
  paused: boolean;
  /** The number of the last write. */
  writeSeq: number;
  /** The revision of the state at the last write. */
  takenRevision: Revision;
}

/**
 * Tells the manager that a batch has changed something. These events are not those of the event
 * log. They only wake up a listener, which must recover from a missed event by reading the state.
 */
export type ClusterEvent =
  /** A task may be placed, or a node has free resources. At most one for each batch. */
  | { readonly type: 'placeable' }
  | { readonly type: 'progressed'; readonly taskId: TaskId }
  /** The stream of a task has grown, or has been dropped. */
  | { readonly type: 'streamed'; readonly taskId: TaskId }
  /** The managers have appended to the history of a task that is on this node. */
  | { readonly type: 'appended'; readonly nodeId: NodeId; readonly taskId: TaskId }
  | { readonly type: 'preempted'; readonly by: Preemptor; readonly count: number }
  | { readonly type: 'runsSkipped'; readonly reason: SkipReason; readonly count: number }
  | {
      readonly type: 'assigned';
      readonly kind: TaskKind;
      readonly nodeId: NodeId;
      readonly taskId: TaskId;
      readonly epoch: Epoch;
      readonly queue: string;
      readonly waitedMs: number;
    }
  /** A task was assigned to wait on its node for a slot, or its worker has handed it back. */
  | { readonly type: 'prefetched' | 'handedBack' }
  | {
      readonly type: 'stop';
      readonly nodeId: NodeId;
      readonly taskId: TaskId;
      readonly epoch: Epoch;
      readonly reason: StopCause | 'superseded';
    }
  | {
      readonly type: 'started';
      readonly taskId: TaskId;
      readonly epoch: Epoch;
      readonly timeout: number;
      readonly stopTimeout: number;
    }
  /**
   * `ranMs` is the duration of the last attempt, by its worker's clock if the worker has reported
   * it. It is null if the task was pending.
   */
  | {
      readonly type: 'finished';
      readonly kind: TaskKind;
      readonly taskId: TaskId;
      readonly outcome: 'succeeded' | 'failed' | 'cancelled';
      readonly handler: string | null;
      readonly queue: string;
      readonly group: string;
      readonly nodeId: NodeId | null;
      readonly ranMs: number | null;
    }
  /**
   * For the rate of failed attempts (commands/queues/failure-rate.ts). A job that succeeds has only
   * `finished`.
   */
  | {
      readonly type: 'tried';
      readonly queue: string;
      readonly group: string;
      readonly outcome: TryOutcome;
    }
  /** Only for jobs. */
  | {
      readonly type: 'attemptFailed';
      readonly nodeId: NodeId;
      readonly taskId: TaskId;
      readonly queue: string;
      /** As in a FailureRate. */
      readonly work: string;
      readonly outcome: 'failed' | 'timedOut' | 'rejected' | 'lost';
      readonly reason: string | null;
    }
  /** A run has written a note with a warning, which is the entry before `length` (solo-steps.ts). */
  | {
      readonly type: 'stepHeld';
      readonly taskId: TaskId;
      readonly length: number;
      readonly warning: string;
    }
  /** A renamed step has kept a handler from getting its cancel (commands/steps/renamed-steps.ts). */
  | { readonly type: 'cleanupSkipped'; readonly queue: string }
  | { readonly type: 'nodeChanged'; readonly nodeId: NodeId; readonly session: Session }
  | { readonly type: 'nodeRemoved'; readonly nodeId: NodeId };

/** `outcomes[i]` belongs to `commands[i]`. */
export interface ApplyResult {
  readonly outcomes: Outcome[];
  readonly events: ClusterEvent[];
}

/** The context in which the commands of one batch are applied. */
export interface ApplyContext {
  readonly state: ClusterState;
  readonly index: Revision;
  /** For the tasks that this batch submits. */
  readonly submitted: Submission;
  readonly lookup: RecordLookup;
  readonly events: ClusterEvent[];
  /** Set if the batch may have made it possible to place a task. */
  placeable: boolean;
  /** The tasks that this batch has finished. */
  readonly removed: TaskEntry[];
  /** Counts the packs of the tasks that change during `doBoundedWork`. Otherwise null. */
  packBudget: PackBudget | null;
}

/**
 * `retention` limits the event log. `lookup` reads the stored records of this state; without it,
 * the texts of all tasks stay in memory (inputs-on-disk.ts).
 */
export function createState(retention?: Retention, lookup?: RecordLookup): ClusterState {
  return {
    revision: revision(0),
    nowMs: 0,
    clockSegments: [],
    version: UNSET_VERSION,
    settings: DEFAULT_SETTINGS,
    usage: createUsage(),
    epoch: epoch(0),
    session: session(0),
    queuedSeq: 0,
    finishedSeq: 0,
    payloadSeq: 0,
    maxRetriedSeq: 0,
    tasks: new TaskStore(lookup),
    optionPool: new OptionPool(),
    queueUsage: { taskBytes: new Map(), droppableBytes: new Map() },
    revoked: new Set(),
    preemptible: new Map(),
    hasOldLeases: false,
    originId: null,
    removals: NO_REMOVALS,
    payloads: new PayloadStore(),
    histories: new Histories(),
    nodes: new Map(),
    labels: new Map(),
    health: new NodeHealth(),
    access: {
      tokens: new Map(),
      nodeOwners: new Map(),
      cas: [],
      recoveryKey: null,
      backupStore: undefined,
      copyOf: undefined,
      revokedRevision: undefined,
    },
    counts: { pending: 0, assigned: 0, running: 0, succeeded: 0, failed: 0, cancelled: 0 },
    queues: createQueues(),
    attemptLogs: new AttemptLogs(),
    deadlines: new Deadlines(),
    uniqueKeys: new UniqueKeys(),
    graph: new TaskGraph(),
    schedules: new Schedules(),
    archives: new Archives(),
    services: new Services(),
    deployments: new Deployments(),
    calls: new Calls(),
    volumes: new Volumes(),
    secrets: new Secrets(),
    notifications: { channels: new Map(), mutedUntil: null },
    paused: new Map(),
    finished: createFinishedTasks(),
    dirty: {
      nodes: new Map(),
      nodeOwners: new Map(),
      channels: new Map(),
      mute: false,
      access: false,
      paused: false,
      writeSeq: 0,
      takenRevision: revision(0),
    },
    recorder: new EventRecorder(retention),
  };
}
