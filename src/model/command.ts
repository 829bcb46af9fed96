/*
 * Everything that can change the cluster. This file lists the commands that the Raft log can hold
 * (`Command`), and the responses to them (`Outcome`). src/cluster/commands carries them out.
 */

import type { CertificateAuthority, Login, Token, WorkerCredential } from './access/credentials.ts';
import type { Restrictions } from './access/permissions.ts';
import type { FileOrigin, OwnedKind } from './application.ts';
import type { StoreAddress, StoredBackup, StoreSettings } from './backups/store.ts';
import type { DeclaredPolicy, LastBackup, RestorePart } from './backups/volumes.ts';
import type { Channel, ChannelSettings, ChannelTarget } from './channel.ts';
import type { DeploymentCommand } from './deployment.ts';
import type { Epoch, NodeId, Revision, ScheduleId, Session, TaskId } from './ids.ts';
import type { NodeSpec } from './node.ts';
import type { QueuePatch } from './queue.ts';
import type { Call } from './repeated-call.ts';
import type { ScheduledRun, ScheduleSpec } from './schedule.ts';
import type {
  InstanceStatus,
  InstanceTemplate,
  ServiceChange,
  ServiceSettings,
} from './service.ts';
import type { ManagersUse } from './services/managers-variable.ts';
import type { ClusterSettings } from './settings.ts';
import type { AbortedStepsChoice, HistoryWrite, SuspendRequest } from './steps/history.ts';
import type { AttemptResult, FullSpec, Progress, TaskState, TaskTemplate } from './task.ts';
import type { RetryHints } from './tasks/attempts.ts';
import type { SerializedValue } from './tasks/payload.ts';
import type { ClusterTime, WallTime } from './time.ts';
import type { ClusterVersion } from './versions.ts';
import type { VolumeRef } from './volume.ts';

/**
 * A change to the cluster, as it is written to the log. Each log entry holds one CommandBatch.
 * `apply` checks every command against the current state. If a command is no longer possible,
 * `apply` returns an outcome that says so, and never throws.
 *
 * `actor` names the caller in the event log (event.ts), and is absent if the managers made the
 * decision themselves. A submit records its caller in the task instead, and a report always comes
 * from the worker of its node.
 *
 * `handlersOnly` marks a caller that may not change programs, containers or their schedules.
 * `scope` lists the queues to which the caller is limited.
 *
 * A command with a `call` changes nothing if that call has already taken effect (repeated-call.ts).
 *
 * Three counters let `apply` recognize an outdated command. An `epoch` identifies one assignment of
 * a task, a `session` one registration of a node, and a `revision` the log entry of a change.
 */
export type Command = CommandBody &
  Restrictions & { readonly actor?: string; readonly call?: Call };

type CommandBody =
  /**
   * `callerId` tells the task's creator from other callers (cluster/commands/repeated-calls.ts).
   */
  | { readonly type: 'submit'; readonly task: FullSpec; readonly callerId?: string }
  /** With `force`, a task that is not exclusive ends at once, even if its code is still running. */
  | {
      readonly type: 'cancel';
      readonly taskId: TaskId;
      readonly reason: string;
      readonly force?: true;
      /**
       * A task that has started is left alone (`cancelUnlessStarted`).
       */
      readonly unlessStarted?: true;
      /** A task that another caller has joined is left alone. */
      readonly unlessJoined?: true;
    }
  /**
   * Retries a task that has failed or was cancelled, or ends the backoff of a pending task. With
   * `dependents`, the members that succeeded after an allowed failure of this task run again too.
   * With `fresh`, the task loses its history.
   */
  | {
      readonly type: 'retry';
      readonly taskId: TaskId;
      readonly dependents?: true;
      readonly fresh?: true;
      /** Refuses a child for which an ancestor no longer waits. */
      readonly unlessGivenUp?: true;
      readonly abortedSteps?: AbortedStepsChoice;
      /** Retries the task although a rollback or cleanup has run after its failure. */
      readonly afterRollback?: true;
    }
  | {
      readonly type: 'signal';
      readonly taskId: TaskId;
      readonly name: string;
      readonly payload: SerializedValue;
      /** Sending a signal again with the same request id and name changes nothing. */
      readonly requestId?: string;
    }
  /** Ends the sleep with this name now. */
  | { readonly type: 'wake'; readonly taskId: TaskId; readonly name: string }
  /**
   * Pauses or resumes the start of tasks in a queue, or of all jobs if `queue` is null. Running
   * tasks continue.
   */
  | {
      readonly type: 'pause';
      readonly queue: string | null;
      /** Only if `queue` is null: services do not start new instances either. */
      readonly includesServices?: true;
    }
  /** With `after`, only the ordered group that this failed task has halted is resumed. */
  | { readonly type: 'resume'; readonly queue: string | null; readonly after?: TaskId }
  /** No task of this group starts until `resumeGroup`. The other groups of the queue continue. */
  | { readonly type: 'pauseGroup'; readonly queue: string; readonly group: string }
  | { readonly type: 'resumeGroup'; readonly queue: string; readonly group: string }
  /**
   * With `merge`, the patch is applied to the queue's current settings, and otherwise to defaults.
   * With `keepsUpdates`, it is applied to what updates have set (queues/updated-settings.ts).
   */
  | {
      readonly type: 'upsertQueue';
      readonly name: string;
      readonly settings: QueuePatch;
      readonly merge: boolean;
      readonly keepsUpdates?: true;
    }
  | { readonly type: 'resetQueue'; readonly name: string }
  | (Readonly<NodeSpec> & {
      readonly type: 'registerNode';
      readonly nodeId: NodeId;
      /** Identifies the worker process. */
      readonly incarnation: string;
      /** An earlier process of the worker that was told to end, and so has not crashed. */
      readonly stoppedIncarnation?: string;
      /** The attempts that the worker still has. The outcome says which of them it may `keep`. */
      readonly held: readonly LocalAttempt[];
      /** The time of the last outage of all managers, if this is the first leader since then. */
      readonly outageAt?: ClusterTime;
      /** No worker has registered this node with the leader since the outage at `outageAt`. */
      readonly isFirstSinceOutage?: true;
      /**
       * Set on a reconnect, so that an old worker cannot take the node back from a newer worker.
       */
      readonly session?: Session;
      /** The caller's credential, which must own the node. Absent if it may act for any node. */
      readonly credential?: WorkerCredential;
    })
  | {
      readonly type: 'report';
      readonly nodeId: NodeId;
      readonly session: Session;
      readonly items: readonly ReportItem[];
      /** The node's volumes whose generation has risen. */
      readonly volumes?: readonly VolumeRef[];
    }
  /** Assigns tasks to nodes. Each pair may fail on its own. */
  | { readonly type: 'assign'; readonly pairs: readonly AssignedPair[] }
  /** After `deadlineMs` from now, the node's remaining tasks are stopped. */
  | {
      readonly type: 'setDraining';
      readonly nodeId: NodeId;
      readonly draining: boolean;
      readonly deadlineMs?: number;
    }
  | {
      readonly type: 'loseNode';
      readonly nodeId: NodeId;
      readonly session: Session;
      readonly reason: string;
      /** Set if the node's instances are known to have stopped too. */
      readonly endsInstances?: true;
    }
  /**
   * With `session`, the node is removed only if it is still lost and has that session. Without
   * `session`, the node's name and certificates are revoked too.
   */
  | { readonly type: 'removeNode'; readonly nodeId: NodeId; readonly session?: Session }
  /** Stops all of the victims or none of them, so that the pending task can start on their node. */
  | {
      readonly type: 'preempt';
      readonly taskId: TaskId;
      readonly nodeId: NodeId;
      readonly victims: readonly { readonly taskId: TaskId; readonly epoch: Epoch }[];
      readonly isSecondChoice: boolean;
    }
  /** Marks an attempt as stuck: it should have stopped, and its worker has not reported that. */
  | { readonly type: 'timeoutAttempt'; readonly taskId: TaskId; readonly epoch: Epoch }
  /** Ends an exclusive attempt that was taken off its node, now that its lease has run out. */
  | { readonly type: 'expireLease'; readonly taskId: TaskId; readonly epoch: Epoch }
  /** Notes that every lease from an earlier timeline has run out. */
  | { readonly type: 'expireOldLeases' }
  /**
   * Deletes the finished tasks up to finishedSeq `upTo`, and those in the ascending `seqs`. Their
   * ids are remembered until `retryWindowMs` after their submit.
   */
  | {
      readonly type: 'purge';
      readonly upTo: number;
      readonly seqs?: readonly number[];
      /** A user has asked for this purge, so the tasks are erased from all files. */
      readonly byUser?: true;
      /** The tasks are descendants of this task, which a user is about to delete. */
      readonly rootId?: TaskId;
      readonly retryWindowMs?: number;
    }
  /** Like `purge`, but for a single finished task. */
  | { readonly type: 'deleteTask'; readonly taskId: TaskId; readonly retryWindowMs: number }
  /** Changes a pending task. `runAt` also replaces its delay and backoff; 0 means now. */
  | {
      readonly type: 'updateTask';
      readonly taskId: TaskId;
      readonly priority?: number;
      readonly runAt?: ClusterTime;
      /** The clock's `correctedMs` when `runAt` was converted. Absent means the current value. */
      readonly correctedMs?: number;
    }
  /** `dueAt` is the first due time, or null if the schedule already has this trigger. */
  | {
      readonly type: 'upsertSchedule';
      readonly schedule: ScheduleSpec;
      readonly dueAt: number | null;
    }
  /** If `revision` is given, the schedule is removed only if it has not changed since then. */
  | { readonly type: 'removeSchedule'; readonly id: ScheduleId; readonly revision?: Revision }
  | { readonly type: 'pauseSchedule'; readonly id: ScheduleId }
  | { readonly type: 'resumeSchedule'; readonly id: ScheduleId }
  /** Submits the schedule's task now, in addition to its regular runs. */
  | { readonly type: 'triggerSchedule'; readonly id: ScheduleId; readonly taskId: TaskId }
  /** Submits the first of the schedule's `waitingRuns`. */
  | { readonly type: 'catchUpSchedule'; readonly id: ScheduleId; readonly run: ScheduledRun }
  /** The leader computes `nextDueAt`, because managers may differ in their time zone data. */
  | {
      readonly type: 'runSchedule';
      readonly id: ScheduleId;
      readonly revision: Revision;
      readonly runs: readonly ScheduledRun[];
      readonly missedRuns: number;
      readonly nextDueAt: number | null;
    }
  | {
      readonly type: 'upsertService';
      readonly settings: ServiceSettings;
      readonly template: InstanceTemplate;
      readonly managers?: ManagersUse;
      readonly tokenId: string;
      readonly origin?: FileOrigin;
    }
  | ApplyManifest
  | DeploymentCommand
  | { readonly type: 'scaleService'; readonly id: string; readonly replicas: number }
  | {
      readonly type: 'restartService';
      readonly id: string;
      readonly requestId: string;
      /** Run the service's `beforeRollout` first. */
      readonly migrate?: true;
    }
  | {
      readonly type: 'rollbackService';
      readonly id: string;
      readonly version: number;
      readonly requestId: string;
    }
  | { readonly type: 'removeService'; readonly id: string }
  /** The change is applied only if the service still has this revision. */
  | {
      readonly type: 'reconcileService';
      readonly id: string;
      readonly revision: Revision;
      readonly change: ServiceChange;
    }
  /** `id` is the name of the volume. `isPinned` is true if a user has chosen the node. */
  | {
      readonly type: 'createVolume';
      readonly id: string;
      readonly nodeId: NodeId;
      readonly isPinned: boolean;
    }
  | {
      readonly type: 'moveVolume';
      readonly id: string;
      readonly nodeId: NodeId;
      readonly allowOutdated?: boolean;
    }
  | { readonly type: 'deleteVolume'; readonly id: string }
  /** Submits a task that backs the volume up, unless the volume has such a task already. */
  | { readonly type: 'backUpVolume'; readonly id: string; readonly keepsOld?: true }
  /** The store has the backup that this attempt has made. */
  | {
      readonly type: 'recordVolumeBackup';
      readonly id: string;
      readonly epoch: Epoch;
      readonly last: LastBackup;
    }
  /** Submits a task that restores `parts` on a node. `id` is the volume that the user has named. */
  | {
      readonly type: 'restoreVolume';
      readonly id: string;
      readonly nodeId: NodeId;
      readonly parts: readonly RestorePart[];
      /**
       * Makes the restore a test, which replaces nothing, and reserves this memory for its
       * instances.
       */
      readonly test?: { readonly memoryMiB: number };
    }
  | {
      readonly type: 'advanceRestore';
      readonly id: string;
      readonly epoch: Epoch;
      readonly phase: 'loading' | 'done';
    }
  | {
      readonly type: 'setSecrets';
      readonly application: string;
      readonly values: readonly (readonly [name: string, value: string])[];
    }
  | { readonly type: 'revertSecret'; readonly id: string; readonly version: number }
  | { readonly type: 'removeSecret'; readonly id: string }
  | { readonly type: 'putToken'; readonly token: Token }
  | { readonly type: 'removeToken'; readonly id: string }
  | { readonly type: 'login'; readonly tokenId: string; readonly login: Login }
  | { readonly type: 'logout'; readonly tokenId: string; readonly hash: string }
  /**
   * `id` is KIND/NAME/SERIAL. `renewsKey` is the key that authenticated the request, or null if the
   * request used a token.
   */
  | {
      readonly type: 'issueCertificate';
      readonly id: string;
      readonly worker?: WorkerCredential & {
        readonly nodeId: NodeId;
        readonly renewsKey: string | null;
      };
    }
  /** Adds the CA that signs from now on. `after` is the current CA's certificate, if any. */
  | { readonly type: 'addCa'; readonly ca: CertificateAuthority; readonly after: string | null }
  /** Removes all CAs but the newest. */
  | { readonly type: 'pruneCa' }
  /** Adds a notification channel, or replaces the channel with the same name. */
  | {
      readonly type: 'putChannel';
      readonly settings: ChannelSettings;
      readonly target: ChannelTarget;
    }
  | { readonly type: 'removeChannel'; readonly id: string }
  /** The leader stores what it has seen and sent. `id` is the name of the channel. */
  | ({ readonly type: 'recordChannel'; readonly id: string } & Pick<
      Channel,
      'revision' | 'problems' | 'lastDelivery'
    >)
  /** `until` is a date. Null ends the mute. */
  | { readonly type: 'muteChannels'; readonly until: WallTime | null }
  /** Sets the public key with which backups encrypt the CAs. */
  | { readonly type: 'setRecoveryKey'; readonly publicKey: string }
  /**
   * Sets the store for backups, or removes it if `settings` is null. `publicKey` is the public half
   * of the recovery key that the caller has shown. A cluster without a recovery key adopts that
   * key.
   */
  | {
      readonly type: 'setBackupStore';
      readonly settings: StoreSettings | null;
      readonly publicKey: string | null;
    }
  /** Records that the store has a new backup of the state. */
  | {
      readonly type: 'recordBackup';
      readonly place: Pick<StoreAddress, 'to' | 'endpoint'>;
      readonly backup: StoredBackup;
      readonly startedAt: ClusterTime;
    }
  /** Records that a caller has deleted a backup from the store. */
  | { readonly type: 'deleteBackup'; readonly id: string }
  /**
   * Adds an event for a change that happened outside this state, such as a change of the managers.
   */
  | {
      readonly type: 'note';
      readonly action: string;
      readonly kind: string;
      readonly id: string;
      /** Set if a user ran a command in an instance. `command` holds its arguments as JSON. */
      readonly exec?: { readonly command: string; readonly queue: string; readonly nodeId: string };
    }
  /**
   * Continues from an older state, such as a backup. The epochs and sessions that were issued after
   * that state are not used again.
   */
  | {
      readonly type: 'beginTimeline';
      /** The id of the cluster that made the backup, if it differs from this cluster's id. */
      readonly restoredFrom?: string;
    }
  /** Corrects the date (dates.ts). */
  | { readonly type: 'setClock'; readonly downtimeMs: number; readonly aheadMs: number }
  /** Plans a newer cluster version that all managers support. null cancels the plan. */
  | { readonly type: 'planVersion'; readonly next: ClusterVersion['next'] }
  /** Makes a version take effect. A build that does not support it stops here. */
  | { readonly type: 'setVersion'; readonly number: number; readonly release: string }
  | { readonly type: 'updateSettings'; readonly settings: Partial<ClusterSettings> }
  /**
   * Changes nothing. Each manager hashes its state after this batch, and the hashes are compared.
   */
  | { readonly type: 'verify' }
  /** Advances the cluster's time, so that backoffs and deadlines end. */
  | { readonly type: 'tick' };

export interface AssignedPair {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
  /** The task may wait on the node for a slot (scheduler/prefetch.ts). */
  readonly prefetched?: true;
}

/** Stores everything that a manifest file defines, or nothing if any part is rejected. */
interface ApplyManifest {
  readonly type: 'applyManifest';
  /** The application's name from the file, or empty if the file has no name. */
  readonly application: string;
  /**
   * Everything that the file defines, whether or not it has changed. Each part carries the caller's
   * name and restrictions.
   */
  readonly parts: readonly ManifestPart[];
  /** The things without an owner that the application may take over, such as `volume data`. */
  readonly adopts: readonly string[];
  /** Set if the whole application runs on one node. */
  readonly singleNode?: true;
  /** Whether the file may change a service with a volume that another unnamed file has applied. */
  readonly replace: boolean;
  /** The volumes whose `backup` changes. Each of them is mounted by one of the parts. */
  readonly backups?: readonly {
    readonly name: string;
    readonly policy: DeclaredPolicy;
    /** The caller's token, if the policy has new commands. */
    readonly tokenId?: string;
    /** Set if the caller is no admin. See `keepsOldUntil` in the record of the volume's backups. */
    readonly keepsOld?: true;
  }[];
  /** The ids of the secrets that the file declares. Each of these secrets must have a value. */
  readonly secrets?: readonly string[];
  readonly registries?: readonly RegistryChange[];
  /** For the history of deployments: the changed fields of each part, such as `service web`. */
  readonly changedFields?: { readonly [part: string]: readonly string[] };
}

/** Sets an application's login for a registry or, with null, removes it. `secret` is an id. */
export interface RegistryChange {
  readonly registry: string;
  readonly login: { readonly username: string; readonly secret: string } | null;
  readonly actor: string;
}

export type ManifestPart = CommandOf<
  'upsertQueue' | 'upsertService' | 'upsertSchedule' | 'removeService' | 'removeSchedule'
>;

export type CommandOf<Type extends Command['type']> = Extract<Command, { readonly type: Type }>;

/** The entity that a command is about. `id` is empty if there is only one of its kind. */
export interface Subject {
  readonly kind: string;
  readonly id: string;
}

/** The option that sets the deadline. */
export type Deadline = 'startDeadline' | 'deadline';

/** An attempt that a worker holds. */
export interface LocalAttempt {
  readonly taskId: TaskId;
  readonly epoch: Epoch;
}

/** A worker's report on one attempt. */
export type ReportItem =
  | {
      readonly taskId: TaskId;
      readonly epoch: Epoch;
      readonly state: 'running';
      readonly progress: Progress | null;
      /** Set if the code is still running after its stop timeout. It holds the output so far. */
      readonly stuck?: AttemptResult;
      /** The status of a service's instance. It is ignored if `stuck` is set. */
      readonly instance?: InstanceStatus;
      /**
       * A write to the task's history. An item with a write has none of the other optional fields.
       */
      readonly write?: HistoryWrite<TaskTemplate>;
    }
  | ({
      readonly taskId: TaskId;
      readonly epoch: Epoch;
      readonly state: 'succeeded' | 'failed' | 'timedOut' | 'cancelled' | 'released';
      readonly result: AttemptResult;
      /** Only with `released`: suspends the task until its history grows beyond a given length. */
      readonly suspend?: SuspendRequest;
      /**
       * Only with `suspend`: the task's next place in its queue, which the leader has chosen. By
       * default, the task goes to the back.
       */
      readonly place?: number;
      /** How long the attempt ran by its worker's clock. Only the statistics use it. */
      readonly ranMs?: number | undefined;
    } & RetryHints);

/**
 * After `superseded`, the worker must stop the attempt. `unknown` means that the attempt was never
 * assigned to this node.
 */
export type ReportVerdict = 'accepted' | 'unknown' | WriteRefusal['verdict'];
/** Why a write to a history was not stored. After `stateFull`, the worker sends the write again. */
export interface WriteRefusal {
  readonly verdict: 'superseded' | 'stateFull' | 'tooLarge' | 'childRefused';
  readonly error?: string;
}
/** The length of a task's history after a write. `error` is set if the write was refused. */
export interface WriteReceipt {
  readonly epoch: number;
  readonly length: number;
  readonly error?: string;
}
/**
 * `tooLarge` means that the signal does not fit into the task's history, and `tooMany` that the
 * task has too many unused signals.
 */
export type SignalRefusal = 'noHandler' | 'tooLarge' | 'tooMany' | 'stateFull';

/** The state of a task after its attempt was reported. A `pending` task will run again. */
export interface ReportDecision {
  readonly epoch: Epoch;
  readonly state: 'pending' | 'failed' | 'cancelled';
}

/** The response to a command. Outcomes with a revision mean success. */
export type Outcome =
  | {
      readonly code: 'submitted';
      readonly taskId: TaskId;
      readonly state: TaskState;
      readonly revision: Revision;
    }
  /** The submit was ignored, because the task `taskId` has the same id or the same unique key. */
  | {
      readonly code: 'existing';
      readonly taskId: TaskId;
      readonly state: TaskState;
      readonly revision: Revision;
    }
  | {
      readonly code: 'taskConflict';
      readonly taskId: TaskId;
      readonly isDeleted?: true;
      /**
       * Set if only the input's bytes differ. This is the revision of the existing task's submit.
       */
      readonly otherInputAt?: Revision;
    }
  /** Task `holder` has the unique key. */
  | {
      readonly code: 'uniqueConflict';
      readonly taskId: TaskId;
      readonly key: string;
      readonly holder: TaskId;
    }
  /** The task could not begin or end in time. */
  | { readonly code: 'deadlineExceeded'; readonly taskId: TaskId; readonly deadline: Deadline }
  | {
      readonly code: 'registered';
      readonly session: Session;
      readonly keep: readonly LocalAttempt[];
      readonly revision: Revision;
    }
  | {
      readonly code: 'reported';
      readonly verdicts: readonly ReportVerdict[];
      /** Tasks that succeeded are left out. The field is absent if the list would be empty. */
      readonly decisions?: readonly ReportDecision[];
      readonly writes?: readonly WriteReceipt[];
      readonly revision: Revision;
    }
  | { readonly code: 'sessionSuperseded'; readonly nodeId: NodeId }
  /** The epoch of each pair, or 0 if the task could not be assigned. */
  | { readonly code: 'assigned'; readonly epochs: readonly Epoch[] }
  | { readonly code: 'ok'; readonly revision: Revision }
  | { readonly code: 'taskNotFound'; readonly taskId: TaskId }
  | { readonly code: 'taskNotFinished'; readonly taskId: TaskId; readonly state: TaskState }
  | { readonly code: 'taskNotPending'; readonly taskId: TaskId; readonly state: TaskState }
  | { readonly code: 'taskFinished'; readonly taskId: TaskId; readonly state: TaskState }
  | { readonly code: 'dependencyNotFound'; readonly taskId: TaskId; readonly dependency: TaskId }
  /** The task cannot be retried, because of its workflow or its order among other tasks. */
  | { readonly code: 'retryRejected'; readonly taskId: TaskId; readonly reason: string }
  /** The caller may retry the task, but may not cause `effect` (commands/tasks/retry-rights.ts). */
  | { readonly code: 'retryDenied'; readonly taskId: TaskId; readonly effect: string }
  | {
      readonly code: 'signalRejected';
      readonly taskId: TaskId;
      readonly reason: SignalRefusal;
    }
  | { readonly code: 'notSleeping'; readonly taskId: TaskId; readonly name: string }
  /**
   * The queue cannot become `ordered`, because `waiting` tasks in its groups wait for other tasks.
   */
  | { readonly code: 'orderConflict'; readonly queue: string; readonly waiting: number }
  | { readonly code: 'tooManyPauses' }
  | { readonly code: 'tooManyPausedGroups'; readonly queue: string }
  | { readonly code: 'tooManyGroupLimits'; readonly queue: string }
  | { readonly code: 'haltNeedsOrder'; readonly queue: string }
  | {
      readonly code: 'invalidLimiter';
      readonly queue: string;
      readonly limitedBy: string;
      readonly problem: LimiterProblem;
    }
  | { readonly code: 'tooManyQueues'; readonly queue: string }
  | { readonly code: 'queueFull'; readonly queue: string; readonly maxPending: number }
  /**
   * A caller with `handlersOnly` tried to change a task or schedule that runs a program or a
   * container, or that uses a secret (`usesSecret`).
   */
  | {
      readonly code: 'permissionDenied';
      readonly kind: 'task' | 'schedule';
      readonly id: string;
      readonly usesSecret?: true;
    }
  /** The command's `scope` does not cover `subject`, such as `queue mail`. */
  | { readonly code: 'outOfScope'; readonly subject: string }
  /** The state would exceed its limit (state/usage.ts). */
  | {
      readonly code: 'stateFull';
      readonly of: 'tasks' | 'payloads' | 'nodes';
      readonly usedBytes: number;
      readonly neededBytes: number;
      readonly limitBytes: number;
      /** Set if the queue takes up over half of the state, and `limitBytes` is its lower limit. */
      readonly queue?: string;
    }
  | { readonly code: 'nodeNotFound'; readonly nodeId: NodeId }
  | {
      readonly code: 'nodeOwned';
      readonly nodeId: NodeId;
      readonly reason: 'otherToken' | 'narrowerToken' | 'inUse';
    }
  | { readonly code: 'credentialRevoked'; readonly nodeId: NodeId }
  | { readonly code: 'scheduleNotFound'; readonly id: ScheduleId }
  | {
      readonly code: 'scheduleRun';
      readonly submitted: readonly FullSpec[];
      readonly revision: Revision;
    }
  | { readonly code: 'serviceNotFound'; readonly id: string }
  | { readonly code: 'serviceConflict'; readonly id: string; readonly reason: string }
  | { readonly code: 'deploymentConflict'; readonly application: string; readonly reason: string }
  | { readonly code: 'volumeNotFound'; readonly id: string }
  | { readonly code: 'volumeConflict'; readonly id: string; readonly reason: string }
  | { readonly code: 'channelNotFound'; readonly id: string }
  | { readonly code: 'tooManyChannels' }
  | { readonly code: 'secretNotFound'; readonly id: string }
  | { readonly code: 'secretUnset'; readonly id: string }
  | { readonly code: 'secretConflict'; readonly id: string; readonly reason: string }
  /** The thing that the command would change belongs to another application or file. */
  | {
      readonly code: 'ownerConflict';
      readonly kind: OwnedKind;
      readonly id: string;
      readonly reason: string;
    }
  /** Nothing from the file was stored, because the part at `position` was rejected. */
  | { readonly code: 'manifestRejected'; readonly position: number; readonly rejection: Rejection }
  | { readonly code: 'tokenNotFound'; readonly id: string }
  /** The command would leave no admin token that is valid for at least another day. */
  | { readonly code: 'lastAdmin'; readonly name: string }
  | { readonly code: 'tokenNameConflict'; readonly name: string }
  | { readonly code: 'tooManyTokens' }
  /** The state has changed since the command was planned, so the command no longer applies. */
  | { readonly code: 'stale'; readonly reason: string };

/** The outcome of a command that took effect, or had done so before. */
export type Success = Extract<Outcome, { readonly revision: Revision }>;
/** The outcome of a command that changed nothing. */
export type Rejection = Exclude<Outcome, Success | { readonly code: 'assigned' }>;

/**
 * The contents of one log entry. `at` comes from the proposer's clock and never decreases. It is
 * the only source of time that `apply` has.
 */
export interface CommandBatch {
  readonly at: ClusterTime;
  readonly commands: readonly Command[];
  /** The proposer's cluster version, from version 7 on. Only a salvage reads this field. */
  readonly version?: number;
}

/** Why a queue cannot name another queue in `limitedBy`. The last two would make a chain. */
export type LimiterProblem = 'self' | 'unknown' | 'limiterIsSharer' | 'hasSharers';
