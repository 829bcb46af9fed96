import type { CertificateAuthority, Login, Token, WorkerCredential } from './access.js';
import type { FileOrigin, OwnedKind } from './application.js';
import type { RetryHints } from './attempts.js';
import type { HistoryWrite, SuspendRequest } from './history.js';
import type { Epoch, NodeId, Revision, ScheduleId, Session, TaskId } from './ids.js';
import type {
  AttemptResult,
  FullSpec,
  NodeSpec,
  Progress,
  TaskState,
  TaskTemplate,
} from './model.js';
import type { SerializedValue } from './payload.js';
import type { Restrictions } from './permissions.js';
import type { QueuePatch } from './queue.js';
import type { ScheduledRun, ScheduleSpec } from './schedule.js';
import type {
  InstanceStatus,
  InstanceTemplate,
  ServiceChange,
  ServiceSettings,
} from './service.js';
import type { ClusterSettings } from './settings.js';
import type { ClusterTime } from './time.js';
import type { ClusterVersion } from './versions.js';
import type { VolumeRef } from './volume.js';

/**
 * A change of the cluster in the log. One log entry has a CommandBatch. `apply` checks each
 * command against the current state: one that does not fit any more gets an outcome, never an
 * error.
 *
 * `actor` is the caller, for the event log (event.ts), or absent if the managers decided
 * it. A submit has the caller in its task, and a report comes from the worker of its node.
 *
 * `handlersOnly` marks a caller that may not change programs, containers or their schedules.
 * `scope` has the queues to which the caller is limited.
 */
export type Command = CommandBody & Restrictions & { readonly actor?: string };

type CommandBody =
  | { readonly type: 'submit'; readonly task: FullSpec }
  /** With `force`, the task ends at once, even if its code still runs, unless it is exclusive. */
  | {
      readonly type: 'cancel';
      readonly taskId: TaskId;
      readonly reason: string;
      readonly force?: true;
    }
  /**
   * Retries a task that failed or was cancelled, or ends the backoff of a pending one. With
   * `dependents`, the members that have succeeded behind an allowed failure run again too. With
   * `fresh`, the task loses its history.
   */
  | {
      readonly type: 'retry';
      readonly taskId: TaskId;
      readonly dependents?: true;
      readonly fresh?: true;
    }
  | {
      readonly type: 'signal';
      readonly taskId: TaskId;
      readonly name: string;
      readonly payload: SerializedValue;
      /** A repeat with the same id and name changes nothing. */
      readonly requestId?: string;
    }
  /** Ends the sleep with this name now. */
  | { readonly type: 'wake'; readonly taskId: TaskId; readonly name: string }
  /** Stops or allows new starts of this queue; null means all jobs. Running tasks continue. */
  | {
      readonly type: 'pause';
      readonly queue: string | null;
      /** Only with null: services start nothing either. */
      readonly includesServices?: true;
    }
  | { readonly type: 'resume'; readonly queue: string | null; readonly after?: TaskId }
  /** Patches the queue's current settings if `merge` is set, else the default settings. */
  | {
      readonly type: 'upsertQueue';
      readonly name: string;
      readonly settings: QueuePatch;
      readonly merge: boolean;
    }
  | { readonly type: 'resetQueue'; readonly name: string }
  | (Readonly<NodeSpec> & {
      readonly type: 'registerNode';
      readonly nodeId: NodeId;
      readonly incarnation: string;
      readonly held: readonly LocalAttempt[];
      /** When all managers were last down, if the leader is the first since then. */
      readonly outageAt?: ClusterTime;
      /** Set on a reconnect, so that the worker does not take the node from a newer one. */
      readonly session?: Session;
      /** Must own the node. Absent if the caller may act for any node. */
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
      /** Its instances are known to have ended too. */
      readonly endsInstances?: true;
    }
  /** With a session: only if still lost under it. Without: also revokes name and certificates. */
  | { readonly type: 'removeNode'; readonly nodeId: NodeId; readonly session?: Session }
  /** Stops these attempts, all or none, so that the pending task can start on their node. */
  | {
      readonly type: 'preempt';
      readonly taskId: TaskId;
      readonly nodeId: NodeId;
      readonly victims: readonly { readonly taskId: TaskId; readonly epoch: Epoch }[];
      readonly isSecondChoice: boolean;
    }
  /** Marks an attempt as stuck: it should have stopped, and its worker has not reported that. */
  | { readonly type: 'timeoutAttempt'; readonly taskId: TaskId; readonly epoch: Epoch }
  /** Ends an exclusive attempt whose lease was revoked, and has run out since. */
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
      readonly retryWindowMs?: number;
    }
  /** The same for one finished task. */
  | { readonly type: 'deleteTask'; readonly taskId: TaskId; readonly retryWindowMs: number }
  /** Changes a pending task. `runAt` also replaces its delay and backoff; 0 means now. */
  | {
      readonly type: 'updateTask';
      readonly taskId: TaskId;
      readonly priority?: number;
      readonly runAt?: ClusterTime;
      /** The `correctedMs` of the clock when `runAt` was converted. Absent means the present one. */
      readonly correctedMs?: number;
    }
  /** `dueAt` is the first due time, or null if the schedule already has this trigger. */
  | {
      readonly type: 'upsertSchedule';
      readonly schedule: ScheduleSpec;
      readonly dueAt: number | null;
    }
  /** With a revision, only if the schedule has not changed since. */
  | { readonly type: 'removeSchedule'; readonly id: ScheduleId; readonly revision?: Revision }
  | { readonly type: 'pauseSchedule'; readonly id: ScheduleId }
  | { readonly type: 'resumeSchedule'; readonly id: ScheduleId }
  /** Submits a task outside of the due times. */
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
      readonly tokenId: string;
      readonly origin?: FileOrigin;
    }
  | ApplyManifest
  | { readonly type: 'scaleService'; readonly id: string; readonly replicas: number }
  | { readonly type: 'restartService'; readonly id: string; readonly requestId: string }
  | {
      readonly type: 'rollbackService';
      readonly id: string;
      readonly version: number;
      readonly requestId: string;
    }
  | { readonly type: 'removeService'; readonly id: string }
  /** Only if the service still has this revision. */
  | {
      readonly type: 'reconcileService';
      readonly id: string;
      readonly revision: Revision;
      readonly change: ServiceChange;
    }
  /** `id` is the name of the volume. `isPinned`: a user has chosen the node. */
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
  /** `id` is KIND/NAME/SERIAL. `renewsKey` authenticated the request; null if a token did. */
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
  /** Sets the public key with which backups encrypt the CAs. */
  | { readonly type: 'setRecoveryKey'; readonly publicKey: string }
  /** Records a change of something that is not in this state, such as a manager. */
  | {
      readonly type: 'note';
      readonly action: string;
      readonly kind: string;
      readonly id: string;
      /** For a command in an instance. `command` is the JSON of its words. */
      readonly exec?: { readonly command: string; readonly queue: string; readonly nodeId: string };
    }
  /** Continues from an older state, without reusing the epochs and sessions issued since. */
  | {
      readonly type: 'beginTimeline';
      /** The id of the backup's cluster, if this one has another. */
      readonly restoredFrom?: string;
    }
  /** Corrects the date (dates.ts). */
  | { readonly type: 'setClock'; readonly downtimeMs: number; readonly aheadMs: number }
  /** Plans a newer cluster version that all managers support. null cancels the plan. */
  | { readonly type: 'planVersion'; readonly next: ClusterVersion['next'] }
  /** Makes a version take effect. A build that does not support it stops here. */
  | { readonly type: 'setVersion'; readonly number: number; readonly release: string }
  | { readonly type: 'updateSettings'; readonly settings: Partial<ClusterSettings> }
  /** Changes nothing. Each manager hashes its state after this batch, and they compare. */
  | { readonly type: 'verify' }
  /** Advances the cluster's time, so that backoffs and deadlines end. */
  | { readonly type: 'tick' };

export interface AssignedPair {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
  /** The task may wait on the node for a slot (scheduler/prefetch.ts). From cluster version 4 on. */
  readonly prefetched?: true;
}

/** Stores a file whole or not at all. */
interface ApplyManifest {
  readonly type: 'applyManifest';
  /** The name of the file, or empty. */
  readonly application: string;
  /** All that the file defines, changed or not. Each part has the caller's name and restrictions. */
  readonly parts: readonly ManifestPart[];
  /** What the application may take over if it has no owner, such as `volume data`. */
  readonly adopts: readonly string[];
  /** Set if the whole application runs on one node. */
  readonly singleNode?: true;
  /** Whether it may change a service with a volume that another file without a name has applied. */
  readonly replace: boolean;
  /** The ids of the secrets that it declares. Each must have a value. */
  readonly secrets?: readonly string[];
  readonly registries?: readonly RegistryChange[];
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
      /** Set if the code runs beyond its stop timeout: the output so far. */
      readonly stuck?: AttemptResult;
      /** For an instance of a service. Ignored beside `stuck`. */
      readonly instance?: InstanceStatus;
      /** Comes without the other fields. */
      readonly write?: HistoryWrite<TaskTemplate>;
    }
  | ({
      readonly taskId: TaskId;
      readonly epoch: Epoch;
      readonly state: 'succeeded' | 'failed' | 'timedOut' | 'cancelled' | 'released';
      readonly result: AttemptResult;
      /** With `released`: the task is suspended until its history is longer than this. */
      readonly suspend?: SuspendRequest;
      /** With `suspend`: its next place in its queue, as the leader chose it. Default: the last. */
      readonly place?: number;
    } & RetryHints);

/** superseded: the worker must stop the attempt. unknown: the node never had it. */
export type ReportVerdict = 'accepted' | 'unknown' | WriteRefusal['verdict'];
/** Why a write to a history was not stored. After stateFull, the attempt sends it again. */
export interface WriteRefusal {
  readonly verdict: 'superseded' | 'stateFull' | 'tooLarge' | 'childRefused';
  readonly error?: string;
}
/** The length of a history after a write, and the `error` of its refusal. */
export interface WriteReceipt {
  readonly epoch: number;
  readonly length: number;
  readonly error?: string;
}
/** tooLarge: for the task's history. tooMany: for its unused signals. */
export type SignalRefusal = 'noHandler' | 'tooLarge' | 'tooMany' | 'stateFull';

/** The state in which an accepted outcome has left its task. pending: it runs again. */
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
  /** The submit was ignored: task `taskId` has the same id or the same unique key. */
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
      /** Only the bytes of the input differ from those of the task submitted at this revision. */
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
      /** Without the tasks that succeeded. Absent if there are no others. */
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
  /** Its workflow, or its order among other tasks, does not allow a retry. */
  | { readonly code: 'retryRejected'; readonly taskId: TaskId; readonly reason: string }
  | {
      readonly code: 'signalRejected';
      readonly taskId: TaskId;
      readonly reason: SignalRefusal;
    }
  | { readonly code: 'notSleeping'; readonly taskId: TaskId; readonly name: string }
  /** The queue cannot become `ordered` while that many of its grouped tasks wait for others. */
  | { readonly code: 'orderConflict'; readonly queue: string; readonly waiting: number }
  | { readonly code: 'tooManyPauses' }
  | { readonly code: 'tooManyGroupLimits'; readonly queue: string }
  | { readonly code: 'haltNeedsOrder'; readonly queue: string }
  | { readonly code: 'tooManyQueues'; readonly queue: string }
  | { readonly code: 'queueFull'; readonly queue: string; readonly maxPending: number }
  /** A `handlersOnly` command targets a task or schedule that runs a program or container, or `usesSecret`. */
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
      /** Set if `limitBytes` is the lower limit of this queue, which holds over half of the state. */
      readonly queue?: string;
    }
  | { readonly code: 'nodeNotFound'; readonly nodeId: NodeId }
  | { readonly code: 'nodeOwned'; readonly nodeId: NodeId; readonly reason: 'otherToken' | 'inUse' }
  | { readonly code: 'credentialRevoked'; readonly nodeId: NodeId }
  | { readonly code: 'scheduleNotFound'; readonly id: ScheduleId }
  | {
      readonly code: 'scheduleRun';
      readonly submitted: readonly FullSpec[];
      readonly revision: Revision;
    }
  | { readonly code: 'serviceNotFound'; readonly id: string }
  | { readonly code: 'serviceConflict'; readonly id: string; readonly reason: string }
  | { readonly code: 'volumeNotFound'; readonly id: string }
  | { readonly code: 'volumeConflict'; readonly id: string; readonly reason: string }
  | { readonly code: 'secretNotFound'; readonly id: string }
  | { readonly code: 'secretUnset'; readonly id: string }
  | { readonly code: 'secretConflict'; readonly id: string; readonly reason: string }
  /** It belongs to another application or file. */
  | {
      readonly code: 'ownerConflict';
      readonly kind: OwnedKind;
      readonly id: string;
      readonly reason: string;
    }
  /** No part of the file was stored, because of the one at `position`. */
  | { readonly code: 'manifestRejected'; readonly position: number; readonly rejection: Rejection }
  | { readonly code: 'tokenNotFound'; readonly id: string }
  /** No other admin token would be left that is valid for a day. */
  | { readonly code: 'lastAdmin'; readonly name: string }
  | { readonly code: 'tokenNameConflict'; readonly name: string }
  | { readonly code: 'tooManyTokens' }
  | { readonly code: 'stale'; readonly reason: string };

/** The outcome of a command that took effect, or had done so before. */
export type Success = Extract<Outcome, { readonly revision: Revision }>;
/** The outcome of a command that changed nothing. */
export type Rejection = Exclude<Outcome, Success | { readonly code: 'assigned' }>;

/** One log entry. `at`, from the proposer's clock, never decreases and is `apply`'s only time. */
export interface CommandBatch {
  readonly at: ClusterTime;
  readonly commands: readonly Command[];
}
