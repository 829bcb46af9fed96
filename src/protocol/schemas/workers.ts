/**
 * What a worker and the leader send each other: registration, reports, heartbeats and assignments.
 * Unknown fields are dropped, because the other side can be newer.
 */

import { type Static, Type } from 'typebox';
import type { KeyedRateLimit } from '../../model/queue.ts';
import type { InstanceOptions, PreflightOptions, RunConfig } from '../../model/service.ts';
import type { ApplicationHosts } from '../../model/services/addresses.ts';
import {
  APPENDED_KINDS,
  ENTRY_KINDS,
  type HistoryEntry,
  type HistoryPage,
  type HistoryWrite,
  MAX_CHILDREN,
  MAX_ENTRY_ERROR_CHARS,
  MAX_STEPS,
  MAX_WAIT_MS,
  MAX_WRITE_ENTRIES,
} from '../../model/steps/history.ts';
import { MAX_NAME_CHARS } from '../../model/steps/names.ts';
import type { ContainerRun, ExecRun, RunOptions } from '../../model/task.ts';
import { MAX_POSTPONE_MS, type StopCause } from '../../model/tasks/attempts.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { MAX_REPORTED_ATTEMPTS } from '../../model/tasks/usage.ts';
import {
  type DeclaredVolume,
  MAX_LEFTOVERS,
  MAX_SET_ASIDE_COPIES,
  type VolumeChanges,
  type VolumeRef,
  type VolumeUse,
} from '../../model/volume.ts';
import type { DependencyTraces } from '../handlers.ts';
import { MAX_IMAGE_CHARS, MAX_REPORTED_IMAGES } from '../image-name.ts';
import { AttemptResultSchema, DateRunsSchema, ProgressSchema } from './attempts.ts';
import { CheckpointName } from './checkpoints.ts';
import { ClusterRefSchema } from './cluster.ts';
import {
  closed,
  DeviceIds,
  Id,
  Labels,
  Nullable,
  ReadonlyList,
  ResourcesSchema,
  SecretName,
} from './common.ts';
import { CapabilitiesSchema, NodeUsageSchema } from './nodes.ts';
import { BrotliPayloadSchema } from './run.ts';
import { InstanceStatusSchema } from './services.ts';
import { type TaskRequest, TaskRequestSchema } from './task-requests.ts';
import { TaskViewFields } from './tasks.ts';
import { AttemptUsageSchema } from './usage.ts';
import { SetAsideCopySchema, VolumeLeftoverSchema, VolumeRefSchema } from './volumes.ts';

/** An attempt that a worker has. The epoch is unique to the attempt, and is its fencing token. */
export const HeldAttemptSchema = Type.Object({
  taskId: Id,
  epoch: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
});

const DeclaredVolumes = Type.Unsafe<readonly DeclaredVolume[]>(
  Type.Array(VolumeRefSchema, { maxItems: 10_000 }),
);

export const RegisterBodySchema = Type.Object({
  /**
   * The cluster that the worker last registered with. A manager rejects the registration if the
   * manager belongs to another cluster or to an older timeline.
   */
  cluster: Type.Optional(ClusterRefSchema),
  id: Id,
  /** What the worker can run. If it is missing, the worker gets all types of tasks. */
  capabilities: Type.Optional(CapabilitiesSchema),
  labels: Type.Optional(Labels),
  capacity: ResourcesSchema,
  /** The ids of the node's devices, by kind. Each device serves one attempt at a time. */
  devices: Type.Optional(DeviceIds),
  /** The names of the worker's secrets. The values never leave the worker. */
  secrets: Type.Optional(ReadonlyList(SecretName, { maxItems: 10_000 })),
  /** The volumes on the node's disk. Missing if the worker cannot keep volumes. */
  volumes: Type.Optional(DeclaredVolumes),
  /** The directories of deleted volumes that are still on its disk. */
  volumeLeftovers: Type.Optional(Type.Array(VolumeLeftoverSchema, { maxItems: MAX_LEFTOVERS })),
  /** The data of replaced volumes that the worker has set aside. Missing if there is none. */
  setAsideCopies: Type.Optional(Type.Array(SetAsideCopySchema, { maxItems: MAX_SET_ASIDE_COPIES })),
  /**
   * The instance of a service in which the worker runs, from the variables QUORATE_TASK_ID,
   * QUORATE_EPOCH and QUORATE_INSTANCE_PROOF. A false claim is ignored.
   */
  instance: Type.Optional(
    Type.Object({
      ...HeldAttemptSchema.properties,
      proof: Type.Optional(Type.String({ maxLength: 128 })),
    }),
  ),
  /** Whether its container engine enforces memory limits. Default: true. */
  limitsContainerMemory: Type.Optional(Type.Boolean()),
  /** The socket of a container engine that has worked before, and has been silent for a while. */
  silentEngine: Type.Optional(Type.String({ maxLength: 4096 })),
  /** An image for which the engine's disk had no space, and the engine's directory, if known. */
  imageWithoutSpace: Type.Optional(
    Type.Object({
      image: Type.String({ maxLength: 4096 }),
      directory: Type.Optional(Type.String({ maxLength: 4096 })),
    }),
  ),
  usage: Type.Optional(NodeUsageSchema),
  /** Whether programs are limited to the memory and CPU that they asked for. Default: false. */
  limits: Type.Optional(Type.Boolean()),
  /** The worker is shutting down, so its tasks are not to blame if it is killed now. */
  stopping: Type.Optional(Type.Boolean()),
  /** With `stopping`: the instances that the next worker process can adopt stay where they are. */
  restarting: Type.Optional(Type.Boolean()),
  /** The node gets no new tasks, and keeps those that it has. */
  paused: Type.Optional(Type.Boolean()),
  /** Where others reach its instances: a name, or an IP address without brackets. */
  address: Type.Optional(Type.String({ pattern: '^[^\\s/@]+$', maxLength: 255 })),
  /**
   * The address on which containers publish their ports, or null to use `address`. Missing if the
   * worker ignores the `bind` option of ports.
   */
  bindAddress: Type.Optional(Nullable(Type.String({ maxLength: 255 }))),
  /** HOST:PORT of its metrics. */
  metrics: Type.Optional(Type.String({ pattern: '^[^\\s/@]+:\\d{1,5}$', maxLength: 300 })),
  /**
   * Identifies the worker's process, as KEY.START or KEY.START.BOOT:
   *
   * - KEY stays the same over restarts of the worker. The registration is rejected (nodeConflict)
   *   if a connected worker with another key serves the node. If that worker has only just
   *   registered, the response has a Retry-After header.
   * - START is new each time that the worker starts.
   * - BOOT identifies the boot of the machine, so that tasks are not blamed for a reboot. A worker
   *   with the same KEY and another BOOT must wait (nodeConflict) until the node has fallen silent.
   *
   * An incarnation without a dot always takes the node over.
   */
  incarnation: Id,
  /** An earlier incarnation that was told to end, even if it could not register as `stopping`. */
  stoppedIncarnation: Type.Optional(Id),
  /**
   * Whether this is the worker of an agent. Such a node belongs to its agent even while the agent
   * is down, and other workers are rejected (nodeConflict). Default: false.
   */
  agent: Type.Optional(Type.Boolean()),
  /** The attempts that the worker still has from before this registration. */
  held: Type.Array(HeldAttemptSchema, { maxItems: 100_000 }),
  /**
   * The session of this worker's last registration. Missing at its start. Rejected
   * (sessionSuperseded) if another worker has registered the node since.
   */
  session: Type.Optional(Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER })),
});
export type RegisterBody = Static<typeof RegisterBodySchema>;

export const RegisterResponseSchema = Type.Object({
  cluster: ClusterRefSchema,
  id: Type.String(),
  /** The same as in the request, if the registration changed nothing. */
  session: Type.Integer(),
  /** The id with which a restored cluster marks its volumes. Missing if it equals `cluster.id`. */
  originId: Type.Optional(Type.String()),
  heartbeatMs: Type.Integer(),
  /** The node is declared lost after this long without a heartbeat. */
  leaseMs: Type.Integer(),
  /** The base URLs of all managers, such as http://127.0.0.1:7101. */
  managers: Type.Array(Type.String()),
  /** The attempts in `held` that still count. The worker must stop the others. */
  keep: Type.Array(HeldAttemptSchema),
});
export type RegisterResponse = Static<typeof RegisterResponseSchema>;

export const RegistrationSchema = Type.Object({
  id: Type.String(),
  session: Type.Integer(),
  incarnation: Type.String(),
  /** For a stopping node: how long it should wait for replacements that start on other nodes. */
  replacementWaitMs: Type.Optional(Type.Integer()),
});

/** The result of an attempt in a report. A missing field is null, empty or false. */
export const ReportedResultSchema = Type.Partial(
  Type.Object({ ...AttemptResultSchema.properties, dateRuns: DateRunsSchema }),
);

const NOT_FOR_CHILDREN = ['id', 'dependsOn', 'array', 'failFast', 'archive'] as const;
export type ChildRequest = Omit<TaskRequest, (typeof NOT_FOR_CHILDREN)[number]>;
const ChildSchema = Type.Unsafe<ChildRequest>(
  Type.Omit(TaskRequestSchema, [...NOT_FOR_CHILDREN], closed),
);

export const HistoryIndex = Type.Integer({ minimum: 0, maximum: 2 ** 31 });
/**
 * A *history* records a handler's steps and waits. model/steps/history.ts describes all these
 * fields.
 */
const ENTRY_FIELDS = {
  name: Type.String({ maxLength: MAX_NAME_CHARS }),
  /** When the handler made this call, it had seen only the entries below this index. */
  seen: Type.Optional(HistoryIndex),
  payload: Type.Optional(BrotliPayloadSchema),
  error: Type.Optional(Type.String({ maxLength: MAX_ENTRY_ERROR_CHARS })),
  tries: Type.Optional(HistoryIndex),
  elapsedMs: Type.Optional(Type.Integer({ minimum: 0, maximum: MAX_WAIT_MS })),
  totalDelay: Type.Optional(Type.Integer({ minimum: 0, maximum: MAX_WAIT_MS })),
  fingerprint: Type.Optional(Type.String({ maxLength: 128 })),
  nonCancellable: Type.Optional(Type.Boolean()),
  wasAborted: Type.Optional(Type.Boolean()),
};
const ValuesSchema = Type.Array(
  Type.Object({
    name: CheckpointName,
    payload: BrotliPayloadSchema,
    seen: HistoryIndex,
    chunkMark: Type.Optional(
      Type.Object({
        emitter: Type.String({ maxLength: 64 }),
        length: HistoryIndex,
        digest: Type.Optional(Type.String({ maxLength: 64 })),
        isReplaced: Type.Optional(Type.Boolean()),
      }),
    ),
  }),
  { maxItems: MAX_STEPS },
);

const HistoryWriteSchema = Type.Unsafe<HistoryWrite<ChildRequest[]>>(
  Type.Object({
    /** Numbers the writes of an attempt, so that a repeated write changes nothing. */
    seq: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
    entries: Type.Array(
      Type.Object({
        kind: Type.Enum(APPENDED_KINDS),
        ...ENTRY_FIELDS,
        delay: Type.Optional(Type.Integer({ minimum: 0, maximum: MAX_WAIT_MS })),
        postpone: Type.Optional(Type.Enum(['queue', 'group'])),
        isPostponed: Type.Optional(Type.Boolean()),
        children: Type.Optional(Type.Array(ChildSchema, { maxItems: MAX_CHILDREN })),
      }),
      {
        maxItems: MAX_WRITE_ENTRIES,
        description: 'The entries to append. Only the last entry may be of the kind `children`',
      },
    ),
    values: ValuesSchema,
    rulesVersion: Type.Optional(
      Type.Integer({
        minimum: 1,
        description: 'The cluster version whose rules the attempt follows',
      }),
    ),
    segments: Type.Optional(
      Type.Array(Type.Object({ name: CheckpointName, chunks: Type.Array(Type.String()) }), {
        maxItems: MAX_WRITE_ENTRIES,
        description:
          "What to append to the task's stream: the name of a step, and the JSON text of each chunk. A segment without chunks withdraws the earlier chunks of its step",
      }),
    ),
    keptSteps: Type.Optional(
      Type.Array(CheckpointName, {
        maxItems: MAX_WRITE_ENTRIES,
        description: 'The steps whose chunks so far can no longer be withdrawn',
      }),
    ),
  }),
);

const StoredEntriesSchema = Type.Array(
  Type.Object({
    kind: Type.Enum(ENTRY_KINDS),
    ...ENTRY_FIELDS,
    /**
     * The index of the earlier entry that this entry is about, such as the wait that it ends.
     */
    ref: Type.Optional(HistoryIndex),
    code: Type.Optional(Type.Enum(['signalTimeout', 'childFailed', 'cancelled'])),
  }),
);

export const HistoryPageSchema = Type.Unsafe<HistoryPage>(
  Type.Object({
    length: Type.Integer({ description: "How many entries the task's history has" }),
    valueCount: Type.Integer({ description: 'How many checkpoint values the task has' }),
    entries: StoredEntriesSchema,
    values: ValuesSchema,
  }),
);

const RunningReport = Type.Object({
  ...HeldAttemptSchema.properties,
  state: Type.Literal('running'),
  progress: Nullable(ProgressSchema),
  /** Set if the code runs beyond its stop timeout: the output so far. */
  stuck: Type.Optional(ReportedResultSchema),
  /** For an instance of a service, whenever it changes. It replaces `progress`. */
  instance: Type.Optional(InstanceStatusSchema),
  /** What a handler adds to its history. It replaces `progress`. */
  write: Type.Optional(HistoryWriteSchema),
});

const EndReport = Type.Object({
  ...HeldAttemptSchema.properties,
  /**
   * `released` means that the worker gave up the attempt. If `maxAttempts` is 1, such an attempt
   * counts as lost, unless `rejected` is set.
   */
  state: Type.Enum(['succeeded', 'failed', 'timedOut', 'cancelled', 'released']),
  result: Type.Optional(ReportedResultSchema),
  ranMs: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description:
        "How long the attempt ran. Without this field, the statistics use the time between the attempt's reports",
    }),
  ),
  /** With `failed` or `released`: the task's code never ran, and another node may accept it. */
  rejected: Type.Optional(Type.Boolean()),
  /**
   * Only for an exclusive attempt. `expired` means that the attempt was stopped because it had no
   * lease. `held` means that the attempt's code may still be running.
   */
  lease: Type.Optional(Type.Enum(['expired', 'held'])),
  /**
   * With `released`: a handler's task is suspended until its history is longer than `length`. For
   * `continueAsNew`, `nextInputIndex` is the entry with which the new history begins.
   */
  suspend: Type.Optional(
    Type.Object({ length: HistoryIndex, nextInputIndex: Type.Optional(HistoryIndex) }),
  ),
  /** With `released` or `failed`: the task, its queue or its group waits `delay` milliseconds. */
  postpone: Type.Optional(
    Type.Object({
      delay: Type.Integer({ minimum: 0, maximum: MAX_POSTPONE_MS }),
      queue: Type.Boolean(),
      group: Type.Optional(Type.Boolean()),
    }),
  ),
});

export const ReportItemSchema = Type.Union([RunningReport, EndReport]);
export const ReportsBodySchema = Type.Object({
  session: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
  items: Type.Array(ReportItemSchema, { maxItems: 10_000 }),
  /** With items: the volumes whose generation has risen since the last acknowledged report. */
  volumes: Type.Optional(DeclaredVolumes),
  /** From a worker with the feature `prefetch`: how long the handlers that succeed here take. */
  runTimes: Type.Optional(
    Type.Array(Type.Object({ handler: Id, ms: Type.Integer({ minimum: 0, maximum: 1e9 }) }), {
      maxItems: 10_000,
    }),
  ),
  /** Without items: what the machine uses now. */
  usage: Type.Optional(NodeUsageSchema),
  /** With `usage`: what its programs and containers use. */
  taskUsage: Type.Optional(Type.Array(AttemptUsageSchema, { maxItems: MAX_REPORTED_ATTEMPTS })),
  /** With `usage`: names of images that the worker would like to remove. */
  images: Type.Optional(
    Type.Array(Type.String({ maxLength: MAX_IMAGE_CHARS }), { maxItems: MAX_REPORTED_IMAGES }),
  ),
});
export type ReportsBody = Static<typeof ReportsBodySchema>;
/** `verdicts[i]` belongs to `items[i]`. A report without items is a heartbeat. */
export const ReportsResponseSchema = Type.Object({
  /**
   * After `tooLarge` or `childRefused`, a write to a history cannot be stored. After `stateFull`,
   * the worker must send the write again later.
   */
  verdicts: Type.Array(
    Type.Enum(['accepted', 'superseded', 'unknown', 'tooLarge', 'childRefused', 'stateFull']),
  ),
  /** For each write of a current attempt: the history's length, and the reason for any refusal. */
  writes: Type.Optional(
    Type.Array(
      Type.Object({
        epoch: Type.Integer(),
        length: Type.Integer(),
        error: Type.Optional(Type.String()),
      }),
    ),
  ),
  /** The task's state after each accepted outcome, unless it succeeded. pending: it runs again. */
  decisions: Type.Optional(
    Type.Array(
      Type.Object({ epoch: Type.Integer(), state: Type.Enum(['pending', 'failed', 'cancelled']) }),
    ),
  ),
  /** If the report had `usage`: how long the worker should wait before it sends usage again. */
  usageIntervalMs: Type.Optional(Type.Integer()),
  /** The reported `images` that no kept service version, unfinished task or schedule uses. */
  unneededImages: Type.Optional(Type.Array(Type.String())),
  /**
   * The reported `images` that only older versions of services use, oldest first. The worker
   * removes these images only when its disk is short of space.
   */
  olderImages: Type.Optional(Type.Array(Type.String())),
  revision: Type.Integer(),
});
export type ReportsResponse = Static<typeof ReportsResponseSchema>;

export const RenewLeasesBodySchema = Type.Object({
  attempts: Type.Array(HeldAttemptSchema, { maxItems: 100_000 }),
});
/** The epochs that may run for their `leaseDuration`, counted from before the request was sent. */
export const RenewLeasesResponseSchema = Type.Object({ renewed: Type.Array(Type.Integer()) });

const AssignedPort = Type.Object({
  name: Type.String(),
  containerPort: Nullable(Type.Integer()),
  static: Type.Optional(Type.Integer()),
  protocol: Type.Optional(Type.Literal('udp')),
  bind: Type.Optional(Type.Enum(['loopback', 'advertised'])),
});

/** The fields that an assignment has only if they apply to its task. */
export const AssignmentFields = {
  prefetched: Type.Unsafe<true>(
    Type.Boolean({
      description:
        'Set if the attempt is prefetched. The worker may start it only when a slot is free, and must release it if that takes more than 100 ms',
    }),
  ),
  slots: Type.Integer({
    description:
      'How many slots the attempt occupies, unless that is 1. Only sent to workers with the feature `prefetch`',
  }),
  /** The limits for a program or container. Missing if the task asked for no memory or CPU. */
  resources: ResourcesSchema,
  /** The default `maxAttempts` of its steps. Missing if that is the `maxAttempts` of the task. */
  maxStepAttempts: Type.Integer(),
  followsRetryAfter: Type.Boolean({
    description:
      'Set if the previous attempt threw a `RetryAfterError`. The item of a batched handler then stays in a batch, instead of running alone',
  }),
  onProbation: Type.Boolean({
    description:
      "Set during a probation, if the worker's version may be the broken version. Instead of starting the third try or the last retry of a step, the worker fails the attempt with the error code `stepMoved`, and the task continues on the other version",
  }),
  rateLimits: Type.Unsafe<readonly KeyedRateLimit[]>(
    Type.Array(
      Type.Object({
        key: Type.String(),
        max: Type.Integer(),
        per: Type.Integer(),
        burst: Type.Integer(),
      }),
      {
        description:
          'The rate limits that apply to the task. The cluster has already enforced them, but a worker that was blocked for a while can check them again',
      },
    ),
  ),
  devices: TaskViewFields.devices,
  /** The names of secret files on the worker, and the ids of the application's secrets. */
  secrets: TaskViewFields.secrets,
  secretValues: Type.Record(Type.String(), Type.String(), {
    description:
      'The value of each APPLICATION:NAME in `secrets`. A worker must not store or log these values',
  }),
  /** A worker must not store or log the login. */
  registryLogin: Type.Object(
    { registry: Type.String(), username: Type.String(), password: Type.String() },
    { description: "The application's login for the registry from which the image is pulled" },
  ),
  submittedAt: Type.Number({ description: 'When the task was submitted. Only set for handlers' }),
  scheduledAt: Type.Number({
    description: "The due time of a schedule's run, or of its copy. Only set for handlers",
  }),
  queue: Type.String({
    description:
      "The task's queue. Only set for handlers, and left out if the queue has the handler's name",
  }),
  /** `group` and `labels` are sent only for a handler, and only if they are not empty. */
  group: Type.String(),
  priority: Type.Integer({ description: 'Only set for handlers, and left out if it is 0' }),
  labels: Type.Record(Type.String(), Type.String()),
  headers: TaskViewFields.headers,
  leaseDuration: Type.Integer({
    description:
      'Set if the task is exclusive. The attempt may then run only while the worker holds a lease, which lasts this many milliseconds',
  }),
  /** Set if the task, or its array, is a member of a workflow. */
  workflowId: Type.String(),
  member: Type.String({
    description:
      "The name that the task has in its workflow. For an element of an array, this is the array's name",
  }),
  parameters: Type.Record(Type.String(), Type.String(), {
    description:
      "The workflow's parameters for a handler. For a program or container, the parameters have already been filled into `run`",
  }),
  /** Set if the task is an element of an array. */
  arrayIndex: Type.Integer(),
  arraySize: Type.Integer(),
  /** The beginning of a handler's history, if any. The rest is at GET /v1/nodes/{id}/history. */
  history: HistoryPageSchema,
  continues: Type.Unsafe<{ readonly epoch: number; readonly ends: readonly HistoryEntry[] }>(
    Type.Object(
      { epoch: Type.Integer(), ends: StoredEntriesSchema },
      {
        description:
          'Set if the history is long, and the previous attempt has suspended the task on this node. `epoch` is the epoch of that attempt, and `ends` has the last entries of the history, as far back as they are ends of waits. A worker that still has the suspended handler may continue it instead of replaying it',
      },
    ),
  ),
  stepKey: Type.String({
    description: "The prefix of the keys of the task's steps. Default: `taskId`",
  }),
  allowsLongNames: Type.Boolean({
    description:
      'Whether the cluster version allows names of steps with more than 128 characters. Only set for handlers',
  }),
  allowsIrreversible: Type.Boolean({
    description: 'Whether the cluster version allows irreversible steps. Only set for handlers',
  }),
  rulesVersion: Type.Integer({
    description:
      'The cluster version whose rules the handler follows. Missing if the task keeps the rules of 0.13.0',
  }),
  streamLength: Type.Integer({
    description: "How many chunks and resets the task's stream has had. Only set for handlers",
  }),
  /** The backoff for the steps of a handler. Missing if the task has the default backoff. */
  backoff: TaskViewFields.backoff,
  hasResults: Type.Boolean({
    description:
      "Set if the worker can read the results of the task's dependencies from /v1/nodes/{id}/results",
  }),
  dependencyTraces: Type.Unsafe<DependencyTraces>(
    Type.Object(
      { count: Type.Integer(), traceparents: Type.Array(Type.String()) },
      {
        description:
          'How many dependencies the task has, and the traces of some of them. Only set if the task has a trace',
      },
    ),
  ),
  instance: Type.Unsafe<InstanceOptions>(
    Type.Object(
      {
        service: Type.String(),
        version: Type.Integer(),
        ports: Type.Array(AssignedPort),
        allPorts: Type.Optional(
          Type.Array(AssignedPort, {
            description:
              'The complete list of ports. If it is set, use it instead of `ports`, which leaves out the ports that have `bind`',
          }),
        ),
        healthCheck: Nullable(Type.Record(Type.String(), Type.Unknown())),
        healthyDeadline: Type.Integer(),
        imageDigest: Nullable(Type.String()),
        shutdownDelay: Type.Integer(),
        dependsOn: Type.Optional(Type.Array(Type.String())),
        staticPorts: Type.Optional(Type.Array(Type.Integer())),
      },
      { description: 'Set if the task is an instance of a service. Durations are in milliseconds' },
    ),
  ),
  application: Type.String({
    description: "The application that the task's service or schedule belongs to",
  }),
  volumeTask: Type.Enum(['backup', 'restore'], {
    description:
      'Set if the worker must back up or restore volumes instead of starting `run`. Only a worker with the feature `volumeBackups` gets such a task',
  }),
  /** The next process of the worker must not adopt such an instance. */
  isTemporary: Type.Unsafe<true>(
    Type.Boolean({
      description: 'Set for the instance in which a restore loads a dump',
    }),
  ),
  preflight: Type.Unsafe<PreflightOptions>(
    Type.Record(Type.String(), Type.Unknown(), {
      description:
        "Set if the task is a preflight. The worker must prepare and check the service's run, but never start it",
    }),
  ),
  imageDigest: Type.String({
    description: 'The digest of the image that a preflight or a `beforeRollout` task must use',
  }),
  config: Type.Unsafe<RunConfig>(
    Type.Record(Type.String(), Type.Unknown(), {
      description: 'The files, references and secret variables that belong to the run of a service',
    }),
  ),
  volumes: Type.Unsafe<readonly (VolumeUse & VolumeRef)[]>(
    Type.Array(
      Type.Object({
        ...VolumeRefSchema.properties,
        target: Nullable(Type.String()),
        readOnly: Type.Boolean(),
        shared: Type.Boolean(),
      }),
    ),
  ),
};

type OptionalFields = {
  readonly [Name in keyof typeof AssignmentFields]?: Static<(typeof AssignmentFields)[Name]>;
};

/** One attempt that the worker must run. */
export interface Assignment extends RunOptions, OptionalFields {
  readonly taskId: string;
  readonly epoch: number;
  readonly attempt: number;
  readonly run:
    | ExecRun
    | ContainerRun
    | {
        readonly type: 'handler';
        readonly name: string;
        /** null if there is a `payload`. */
        readonly input: unknown;
        readonly payload?: SerializedValue;
      };
}

/**
 * A line of GET /v1/nodes/{id}/assignments (NDJSON). A worker ignores a line whose (term, revision)
 * is older than one it has seen.
 */
export type AssignmentUpdate =
  /**
   * All assignments of the node. This is the first line. The worker must stop any other attempt. An
   * attempt in `stop` is also in `assignments` until its end was reported. `later` has the epochs
   * of assignments that did not fit into this line. Those that the worker has not started follow in
   * `change` lines.
   */
  | {
      readonly type: 'set';
      readonly term: number;
      readonly revision: number;
      readonly assignments: readonly Assignment[];
      readonly stop: readonly StopRequest[];
      readonly histories?: readonly HistoryLength[];
      /** The host names of the applications that have containers on the node, if they are new. */
      readonly hosts?: ApplicationHosts;
      readonly later?: readonly number[];
      /** No `heartbeat` lines will follow. Only over the WebSockets of a large fleet. */
      readonly quiet?: boolean;
      /** Missing if the worker has no volume to create or delete. */
      readonly volumes?: VolumeChanges;
    }
  | {
      readonly type: 'change';
      readonly term: number;
      readonly revision: number;
      readonly start: readonly Assignment[];
      readonly stop: readonly StopRequest[];
      readonly histories?: readonly HistoryLength[];
      /** The host names of the applications that have containers on the node, if they are new. */
      readonly hosts?: ApplicationHosts;
    }
  | { readonly type: 'heartbeat'; readonly term: number; readonly revision: number }
  /** The last line. `leader` is the address of the next leader, or null. */
  | {
      readonly type: 'end';
      readonly reason: 'leadershipMoved' | 'sessionSuperseded' | 'nodeRemoved' | 'shuttingDown';
      readonly leader: string | null;
    };

/** The worker stops the attempt. It reports the end, unless the attempt is superseded. */
export interface StopRequest {
  readonly taskId: string;
  readonly epoch: number;
  readonly reason: Exclude<StopCause, 'preempted'> | 'superseded';
  /**
   * With the reason `drain`: the attempt is stopped to make room for more urgent work. This is a
   * separate flag because released workers expect a preemption in this form.
   */
  readonly preempted?: true;
  /** With `drain`, for a prefetched attempt: stop the attempt only if it has not started yet. */
  readonly unlessStarted?: true;
}
/** The history of this attempt's task has grown to `length` entries. */
export interface HistoryLength {
  readonly epoch: number;
  readonly length: number;
}
