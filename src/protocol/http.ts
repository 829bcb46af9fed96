/** The schemas of each route's request and response. routes/ has the paths and roles. */

import { type Static, type TSchema, Type } from 'typebox';
import { NODE_ORDERS } from '../model/nodes/sort-order.ts';
import { PENDING_REASONS } from '../model/queue.ts';
import { INTERNAL, PREVIEW } from '../model/stability.ts';
import { ABORTED_STEPS_CHOICES } from '../model/steps/history.ts';
import { UNDO_STATES } from '../model/steps/undo.ts';
import { CONDITIONS } from '../model/tasks/condition.ts';
import { FINGERPRINT_PATTERN } from '../model/tasks/error-groups.ts';
import * as backups from './backups/store-schemas.ts';
import * as volumeBackups from './backups/volume-schemas.ts';
import { MAX_BULK_IDS, MAX_NAMED_RETRIES } from './routes/tasks.ts';
import { type RouteName, routes } from './routes.ts';
import * as access from './schemas/access.ts';
import * as alerts from './schemas/alerts.ts';
import * as channels from './schemas/channels.ts';
import * as checkpoints from './schemas/checkpoints.ts';
import * as cluster from './schemas/cluster.ts';
import { Closed, Duration, Id, Nullable, Query, TargetsResponseSchema } from './schemas/common.ts';
import * as deployments from './schemas/deployments.ts';
import * as events from './schemas/events.ts';
import * as exec from './schemas/exec.ts';
import * as explanation from './schemas/explanation.ts';
import * as files from './schemas/files.ts';
import * as logs from './schemas/logs.ts';
import * as managers from './schemas/managers.ts';
import * as nodes from './schemas/nodes.ts';
import * as overview from './schemas/overview.ts';
import * as queues from './schemas/queues.ts';
import * as schedules from './schemas/schedules.ts';
import * as secrets from './schemas/secrets.ts';
import * as services from './schemas/services.ts';
import * as changes from './schemas/task-changes.ts';
import * as requests from './schemas/task-requests.ts';
import * as taskStreams from './schemas/task-streams.ts';
import * as tasks from './schemas/tasks.ts';
import * as usage from './schemas/usage.ts';
import * as volumes from './schemas/volumes.ts';
import * as waits from './schemas/waits.ts';
import * as workers from './schemas/workers.ts';
import * as workflows from './schemas/workflows.ts';

/** The schemas of the requests and responses of a route. */
export interface Contract {
  readonly params: TSchema;
  readonly query: TSchema;
  /** null if the route has no body. */
  readonly body: TSchema | null;
  /** A missing body does not count as `{}`, because `{}` would erase something. */
  readonly requiresBody?: true;
  /** null if the response is a stream. */
  readonly response: TSchema | null;
}

const NoParameters = Closed({});
const byId = Closed({ id: Id });
const PositiveInteger = Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER });
/** A session is the number of one registration of a node. */
const bySession = Closed({ session: PositiveInteger });
const RevisionSchema = Type.Object({ revision: Type.Integer() });
/** With `stale`, the manager that receives a read answers it, and may lack the latest writes. */
const Consistency = Type.Enum(['linearizable', 'stale']);
const Limit = Type.Integer({ minimum: 1, maximum: 1000 });
const Fingerprint = Type.String({
  pattern: FINGERPRINT_PATTERN,
  description:
    'Selects the failed tasks of this error group. With the state `retrying`, it selects the retrying tasks of the group instead',
});
const Cursor = Type.Optional(Type.String({ maxLength: 512 }));
/** The query parameters that all paginated lists share. */
const PageFields = { limit: Limit, cursor: Cursor, consistency: Consistency };
const ViewpointQuery = Query({
  view: Type.Enum(['own', 'leader'], {
    description:
      "With `leader`, a follower asks the leader and returns the leader's response, if the leader can be reached",
  }),
});
const ConsistencyQuery = Query({ consistency: Consistency });

const TimeBound = Type.Union([Type.Integer({ minimum: 0 }), Type.String({ maxLength: 64 })]);
const TaskFilterFields = {
  kind: tasks.KindFilterSchema,
  serviceId: Type.String({
    ...PREVIEW,
    maxLength: 63,
    description: 'Selects the instances of this service. This implies the kind `instance`',
  }),
  state: Type.Enum([...tasks.TaskStateSchema.enum, 'unfinished', ...CONDITIONS], {
    description:
      'Selects tasks by state. `unfinished` means pending, assigned or running. `retrying` selects the tasks that wait for another try after a failed attempt or step. `backlog`, `delayed`, `suspended` and `blocked` select the pending tasks that the dashboard lists under those names, so `delayed` does not include retrying tasks',
  }),
  pendingReason: Type.Enum([...PENDING_REASONS], {
    description:
      'Selects the tasks that are pending for this reason. For a group of reasons, such as `backlog`, use `state`',
  }),
  nodeId: Id,
  handler: Id,
  queue: Id,
  group: Type.String({ minLength: 1, maxLength: 128 }),
  hasGroup: Type.Boolean({
    description: 'With `false`, selects the tasks without a group. With `true`, selects the others',
  }),
  key: Type.String({
    minLength: 1,
    maxLength: 256,
    description: 'Selects the tasks with this unique key',
  }),
  label: Type.String({
    maxLength: 512,
    description: 'Selects the tasks with this label, written as NAME=VALUE',
  }),
  atMostOnce: Type.Boolean({
    description:
      'With `true`, selects the jobs that run at most once, because they have `maxAttempts: 1` and allow no lost attempts. With `false`, selects the other tasks',
  }),
  undo: Type.Enum(UNDO_STATES, {
    ...PREVIEW,
    description:
      'Selects the tasks with this state of their undoing. `outstanding` selects the ended tasks with an `undo` that has not run or has failed',
  }),
  /** Compared with the time at which a task finished, or was submitted if it is not finished. */
  since: TimeBound,
  until: TimeBound,
  text: Type.String({
    minLength: 1,
    maxLength: 256,
    description:
      'Selects the tasks that contain this text in their id, command, input, output, value or error',
  }),
  ignoreCase: Type.Boolean({
    description: 'With `true`, `text` also matches where upper and lower case differ',
  }),
  fingerprint: Fingerprint,
};
const TaskQuerySchema = Query({
  ...TaskFilterFields,
  order: Type.Enum(['newest', 'oldest']),
  ...PageFields,
});
const AfterRollback = Type.Boolean({
  description:
    'Retries although a task with `ranAndFailed` or `always` has run after the failure, and may have undone earlier work. A retry by id then also runs a child on which its parent has given up, or an outdated member or child',
});

/** The fields with which a bulk change selects its tasks. */
const BulkFields = {
  filter: Query({
    ...TaskFilterFields,
    schedule: Type.String({
      maxLength: 128,
      description: 'Selects the tasks whose label `schedule` has this value',
    }),
    ids: Type.Array(Id, {
      maxItems: MAX_BULK_IDS,
      description:
        'Selects exactly these tasks, which may be of any kind. The filter must then have no other field',
    }),
  }),
  dryRun: Type.Optional(
    Type.Boolean({
      description:
        'Makes this call search without changing any task. If your calls may be repeated, begin with a dry run, because the cursor that it returns fixes which tasks are selected',
    }),
  ),
  cursor: Cursor,
};
const AbortedSteps = Type.Enum(ABORTED_STEPS_CHOICES, {
  description:
    'Whether to repeat or to keep the steps that returned after a cancel had aborted their signal. Without this choice, a task with such a step is not retried',
});
const RetryChoices = {
  abortedSteps: AbortedSteps,
  afterRollback: AfterRollback,
  checkpoints: Type.Enum(['keep', 'drop'], {
    description:
      'With `drop`, a handler starts from the beginning, so its side effects will happen again. Default: keep',
  }),
};
const CancelFields = {
  force: Type.Optional(Type.Boolean()),
  reason: Type.Optional(Type.String({ description: 'A longer reason is cut to 1,024 characters' })),
};

/**
 * The schemas of each route. A route has no query and no body unless its row says so. Its `params`
 * are derived from its path.
 */
const ROWS = {
  submitTask: {
    query: Query({ wait: Duration('wait', 'How long to wait for the result') }),
    body: requests.SubmitRequestSchema,
    response: requests.SubmitResultSchema,
  },
  submitTasks: {
    query: Query({
      wait: Duration(
        'wait',
        'How long to wait for the results. As soon as one task has ended, the response waits at most 20 ms more for the other tasks',
      ),
    }),
    body: Type.Array(requests.SubmitRequestSchema, { minItems: 1, maxItems: 10_000 }),
    response: requests.SubmitTasksResponseSchema,
  },
  listTasks: {
    query: TaskQuerySchema,
    response: Type.Object({
      tasks: Type.Array(tasks.TaskViewSchema),
      cursor: Nullable(Type.String()),
      lastScannedAt: Nullable(Type.Number(), {
        description:
          'The time of the last task that was checked for this page, which shows how far the search has come',
      }),
      revision: Type.Integer(),
    }),
  },
  countTasks: {
    query: Query({ ...TaskFilterFields, consistency: Consistency }),
    response: tasks.TaskCountsSchema,
  },
  getTask: {
    query: Query({
      wait: Duration('wait', 'How long to wait for the task to finish'),
      progressAfter: Type.Integer({
        minimum: 0,
        description:
          'A revision of the task. The wait also ends if the task reports progress after this revision',
      }),
      consistency: Consistency,
    }),
    response: tasks.TaskViewSchema,
  },
  pollWaits: {
    query: Query({ wait: Duration('wait', 'How long to wait for a result') }),
    body: waits.WaitsBodySchema,
    response: waits.WaitsResponseSchema,
  },
  cancelTask: {
    body: Closed({
      ...CancelFields,
      unlessJoined: Type.Optional(
        Type.Boolean({
          description:
            'Leaves the task unchanged if it was submitted with a `callerId`, and another caller has since submitted the same id or unique key',
        }),
      ),
    }),
    response: tasks.TaskViewSchema,
  },
  cancelTasks: {
    body: Closed({ ...BulkFields, ...CancelFields }),
    response: changes.BulkProgressSchema,
  },
  retryTasks: {
    body: Closed({
      ...BulkFields,
      dependents: Type.Optional(
        Type.Boolean({
          description:
            'Also retries the tasks that ended because of the selected tasks, such as their parents',
        }),
      ),
      abortedSteps: Type.Optional(AbortedSteps),
      afterRollback: Type.Optional(AfterRollback),
      fresh: Type.Optional(
        Type.Boolean({
          description:
            'Makes handlers start from the beginning, so their side effects will happen again',
        }),
      ),
    }),
    response: changes.BulkProgressSchema,
  },
  updateTasks: {
    body: Closed({ ...BulkFields, ...changes.TaskUpdateSchema.properties }),
    response: changes.BulkProgressSchema,
  },
  deleteTasks: { body: Closed(BulkFields), response: changes.BulkProgressSchema },
  retryTask: {
    query: Query({
      dependents: Type.Enum(['report', 'retry'], {
        description:
          'Whether the tasks that ended because of this task are only reported, or are retried too. Default: report',
      }),
      ...RetryChoices,
    }),
    response: changes.RetriedTaskSchema,
  },
  retryNamedTasks: {
    body: Closed({
      ids: Type.Array(Id, { maxItems: MAX_NAMED_RETRIES }),
      ...Query(RetryChoices).properties,
      dryRun: Type.Optional(Type.Boolean({ description: 'Only predicts the refusals' })),
    }),
    response: Type.Object({ results: Type.Array(changes.NamedRetrySchema) }),
  },
  updateTask: { body: changes.TaskUpdateSchema, response: tasks.TaskViewSchema },
  deleteTask: { response: changes.DeleteTaskResponseSchema },
  getLog: { query: logs.LogQuerySchema, response: logs.LogPageSchema },
  getFiles: { query: files.FilesQuerySchema, response: files.FilesPageSchema },
  getStream: {
    query: Query({
      cursor: taskStreams.StreamCursor,
      wait: Duration('wait', 'How long to wait for new chunks'),
    }),
    response: taskStreams.StreamPageSchema,
  },
  rerunTask: { body: changes.RerunBodySchema, response: requests.SubmitResultSchema },
  signalTask: { body: checkpoints.SignalBodySchema, response: RevisionSchema },
  wakeTask: { body: Closed({ name: checkpoints.CheckpointName }), response: RevisionSchema },
  listCheckpoints: {
    query: Query({ limit: Limit, cursor: Cursor }),
    response: checkpoints.CheckpointsSchema,
  },
  explainTask: { response: explanation.ExplanationSchema },
  purgeTasks: { body: changes.PurgeBodySchema, response: changes.PurgeResponseSchema },
  submitWorkflow: {
    body: workflows.WorkflowRequestSchema,
    response: workflows.SubmittedWorkflowSchema,
  },
  listWorkflows: {
    query: Query({
      state: workflows.StateFilter(workflows.WorkflowStateSchema.enum),
      omitChildren: Type.Boolean({
        description: 'With `true`, leaves out the workflows that hold the children of a handler',
      }),
      ...Type.Pick(TaskQuerySchema, ['queue', 'label', 'text', 'ignoreCase', 'since', 'until'])
        .properties,
      ...PageFields,
    }),
    response: workflows.WorkflowsResponseSchema,
  },
  getWorkflow: {
    query: Query({
      wait: Duration('wait', 'How long to wait for the workflow to finish'),
      consistency: Consistency,
    }),
    response: workflows.WorkflowViewSchema,
  },
  getWorkflowGraph: { query: ConsistencyQuery, response: workflows.WorkflowGraphSchema },
  listWorkflowTasks: {
    query: Query({
      state: workflows.MemberStateSchema,
      stage: {
        ...Id,
        description: "Selects the tasks of one stage, by its id in the workflow's graph",
      } as typeof Id,
      ...PageFields,
    }),
    response: workflows.WorkflowTasksResponseSchema,
  },
  pause: { body: cluster.PauseBodySchema, response: cluster.PausesResponseSchema },
  resume: { body: cluster.ResumeBodySchema, response: cluster.PausesResponseSchema },
  listQueues: {
    query: Query({
      order: Type.Enum(['name', 'urgency'], {
        description:
          'The sort order. Default: `name`. A list that is sorted by urgency has only one page, because that order changes all the time',
      }),
      limit: Limit,
      cursor: Cursor,
    }),
    response: queues.QueuesResponseSchema,
  },
  getQueue: { response: queues.QueueViewSchema },
  getQueueHistory: {
    query: Query({ range: Type.Enum(overview.THROUGHPUT_RANGES) }),
    response: overview.QueueHistorySchema,
  },
  listGroups: {
    query: Query({
      order: Type.Enum([...queues.GROUP_ORDERS], {
        description:
          'With `wait` (the default), the groups with the longest wait come first. With `backlog`, the groups with the largest backlog come first',
      }),
      limit: Type.Integer({
        minimum: 1,
        maximum: 100,
        description: 'How many groups to return. Default: 20',
      }),
      group: Type.String({
        minLength: 1,
        maxLength: 128,
        description:
          'Returns only this group. If the group has no unfinished tasks, its counts are 0',
      }),
    }),
    response: queues.GroupsResponseSchema,
  },
  pauseGroup: { body: queues.GroupBodySchema, response: queues.GroupViewSchema },
  resumeGroup: { body: queues.GroupBodySchema, response: queues.GroupViewSchema },
  upsertQueue: {
    body: queues.QueueOptionsSchema,
    requiresBody: true,
    response: queues.QueueViewSchema,
  },
  updateQueue: { body: queues.QueueOptionsSchema, response: queues.QueueViewSchema },
  resetQueue: { response: queues.QueueViewSchema },
  listSchedules: {
    query: Query({
      failing: Type.Enum(['true'], { description: 'Selects the schedules that are failing' }),
      ...PageFields,
    }),
    response: schedules.SchedulesResponseSchema,
  },
  getSchedule: { query: ConsistencyQuery, response: schedules.ScheduleViewSchema },
  upsertSchedule: { body: schedules.ScheduleBodySchema, response: schedules.ScheduleViewSchema },
  removeSchedule: { response: RevisionSchema },
  pauseSchedule: { response: schedules.ScheduleViewSchema },
  resumeSchedule: { response: schedules.ScheduleViewSchema },
  triggerSchedule: {
    body: schedules.TriggerScheduleBodySchema,
    response: Type.Object({ id: Type.String(), existing: Type.Boolean() }),
  },
  apply: {
    query: Query({
      dryRun: Type.Enum(['true', 'false'], {
        description: 'Reports what would change, without changing anything',
      }),
      prune: Type.Enum(['true', 'false'], {
        description:
          "Removes the application's services and schedules that are no longer in the file",
      }),
      adopt: Type.Enum(['true', 'false'], {
        description:
          'What to do if a name in the file already exists outside of any application. With true, the application takes the existing item over. With false, the application creates its own. By default, the request is refused',
      }),
      replace: Type.Enum(['true', 'false'], {
        description:
          'Allows a file without a name to change a service that has a volume, even if a different file without a name has applied that service',
      }),
      source: Type.String({
        minLength: 1,
        maxLength: 1024,
        description:
          'A text that distinguishes this file from other files without a name, such as its absolute path',
      }),
    }),
    body: services.ManifestSchema,
    response: services.ApplyResultSchema,
  },
  listServices: { query: ConsistencyQuery, response: services.ServicesResponseSchema },
  getService: {
    query: Query({
      maxInstances: Type.Integer({
        minimum: 1,
        description:
          'The maximum number of instances to return. Instances that are not healthy come first',
      }),
      consistency: Consistency,
    }),
    response: services.ServiceViewSchema,
  },
  scaleService: { body: services.ScaleServiceBodySchema, response: services.ServiceViewSchema },
  restartService: { body: services.RestartServiceBodySchema, response: services.ServiceViewSchema },
  createExec: { body: exec.CreateExecBodySchema, response: exec.CreatedExecSchema },
  continueExec: { body: exec.ContinueExecBodySchema, response: exec.ExecProgressSchema },
  relayExec: { body: exec.ExecRequestSchema, response: exec.ExecResponseSchema },
  rollbackService: {
    body: services.RollbackServiceBodySchema,
    response: services.ServiceViewSchema,
  },
  removeService: { response: RevisionSchema },
  listDeployments: { query: ConsistencyQuery, response: deployments.DeploymentsResponseSchema },
  rollbackApplication: {
    body: deployments.RollbackApplicationBodySchema,
    response: deployments.DeploymentViewSchema,
  },
  listSecrets: {
    query: Query({ consistency: Consistency, application: secrets.ApplicationName }),
    response: secrets.SecretsResponseSchema,
  },
  setSecrets: { body: secrets.SetSecretsBodySchema, response: secrets.SetSecretsResultSchema },
  revertSecret: { body: secrets.RevertSecretBodySchema, response: secrets.SecretViewSchema },
  removeSecret: { response: RevisionSchema },
  listChannels: { response: channels.ChannelsResponseSchema },
  putChannel: { body: channels.ChannelDefinitionSchema, response: channels.ChannelViewSchema },
  removeChannel: { response: RevisionSchema },
  testChannel: { response: channels.DeliveryViewSchema },
  muteChannels: { body: channels.MuteBodySchema, response: channels.MuteResponseSchema },
  listVolumes: { query: ConsistencyQuery, response: volumes.VolumesResponseSchema },
  getVolume: { query: ConsistencyQuery, response: volumes.VolumeViewSchema },
  createVolume: { body: volumes.VolumeNodeBodySchema, response: volumes.VolumeViewSchema },
  moveVolume: { body: volumes.MoveVolumeBodySchema, response: volumes.VolumeViewSchema },
  deleteVolume: { response: volumes.DeleteVolumeResponseSchema },
  deleteVolumeCopy: {
    query: volumes.DeleteCopyQuerySchema,
    response: volumes.DeleteVolumeResponseSchema,
  },
  listVolumeBackups: { response: volumeBackups.VolumeBackupsResponseSchema },
  backUpVolume: { response: volumeBackups.VolumeTaskResponseSchema },
  planVolumeRestore: {
    query: volumeBackups.RestoreQuerySchema,
    response: volumeBackups.RestorePlanSchema,
  },
  restoreVolume: {
    body: volumeBackups.RestoreBodySchema,
    response: volumeBackups.VolumeTaskResponseSchema,
  },
  listEndpoints: { response: services.EndpointsResponseSchema },
  listServiceTargets: {
    query: services.ServiceTargetsQuerySchema,
    response: TargetsResponseSchema,
  },
  getTraefikConfig: { response: services.TraefikConfigSchema },
  listNodes: {
    query: Query({
      text: Type.String({
        minLength: 1,
        maxLength: 256,
        description:
          'Selects the nodes that match all of these words, ignoring case. A word can occur in the id, in the state (including `degraded`), or in a label written as NAME=VALUE',
      }),
      order: Type.Enum(NODE_ORDERS, {
        description:
          "The field to sort by. Put a minus in front for descending order. If a node's value changes between two pages, the node may be missed or listed twice. Default: id",
      }),
      ...PageFields,
    }),
    response: Type.Object({
      nodes: Type.Array(nodes.NodeViewSchema),
      total: Type.Optional(Type.Integer({ description: 'How many nodes match, on all pages' })),
      cursor: Nullable(Type.String()),
      revision: Type.Integer(),
    }),
  },
  getNode: { query: ConsistencyQuery, response: nodes.NodeViewSchema },
  registerNode: { body: workers.RegisterBodySchema, response: workers.RegisterResponseSchema },
  getRegistration: { response: workers.RegistrationSchema },
  drainNode: {
    query: Query({
      deadline: Duration(
        'deadline',
        "How long the node's tasks may keep running. Tasks that remain after this time are stopped, and will run elsewhere. If the node is already draining, the earlier of the two deadlines holds",
      ),
      postpone: Type.Boolean({
        ...INTERNAL,
        description: 'Drops the deadline of an earlier drain, so that only `deadline` counts',
      }),
    }),
    response: nodes.NodeViewSchema,
  },
  undrainNode: { response: nodes.NodeViewSchema },
  removeNode: { response: RevisionSchema },
  reportNode: { body: workers.ReportsBodySchema, response: workers.ReportsResponseSchema },
  renewLeases: { body: workers.RenewLeasesBodySchema, response: workers.RenewLeasesResponseSchema },
  findDeletedLogs: { body: logs.DeletedLogsBodySchema, response: logs.DeletedLogsSchema },
  listResults: {
    query: Closed({
      task: Id,
      epoch: PositiveInteger,
      children: Type.Optional(checkpoints.CheckpointName),
      failedChildren: Type.Optional(workers.HistoryIndex),
      dates: Type.Optional(Type.Boolean({ ...INTERNAL, description: 'Asks for `dateRuns`' })),
      cursor: Cursor,
    }),
    response: workflows.ResultsResponseSchema,
  },
  readArchive: {
    query: Closed({ task: Id, epoch: PositiveInteger, page: Type.Integer({ minimum: 0 }) }),
    response: Type.Object({ data: Type.String(), isLast: Type.Boolean() }),
  },
  readHistory: {
    query: Closed({
      task: Id,
      epoch: PositiveInteger,
      /** The index of the first entry to return. `valuesFrom` is the same for checkpoint values. */
      from: workers.HistoryIndex,
      valuesFrom: Type.Optional(workers.HistoryIndex),
    }),
    response: workers.HistoryPageSchema,
  },
  takeVolumeStep: {
    body: volumeBackups.VolumeStepBodySchema,
    response: volumeBackups.VolumeStepResponseSchema,
  },
  leaveNode: { body: bySession, response: RevisionSchema },
  watchAssignments: { query: bySession, response: null },
  getLeader: {
    query: Query({ cluster: Type.String({ maxLength: 128 }) }),
    response: cluster.LeaderResponseSchema,
  },
  getManager: { response: managers.ManagerIdentitySchema },
  listManagers: { response: managers.ManagersResponseSchema },
  joinCluster: { body: managers.JoinBodySchema, response: managers.JoinResponseSchema },
  removeManager: { response: managers.ManagerViewSchema },
  promoteManager: { response: managers.ManagerViewSchema },
  demoteManager: { response: managers.ManagerViewSchema },
  moveManager: { body: managers.MoveManagerBodySchema, response: managers.ManagerViewSchema },
  transferLeadership: { response: managers.ManagerViewSchema },
  okToStopManager: { response: managers.OkToStopResponseSchema },
  startVerification: { response: managers.VerificationSchema },
  getVerification: { response: managers.VerificationSchema },
  getSettings: { response: cluster.SettingsViewSchema },
  updateSettings: { body: cluster.SettingsBodySchema, response: cluster.SettingsViewSchema },
  finishUpgrade: { response: cluster.ClusterVersionSchema },
  getCluster: { query: ViewpointQuery, response: cluster.ClusterViewSchema },
  getAlerts: { query: ViewpointQuery, response: alerts.AlertsResponseSchema },
  getOverview: { query: ConsistencyQuery, response: overview.OverviewSchema },
  getThroughput: {
    query: Query({
      queue: Id,
      range: Type.Enum(overview.THROUGHPUT_RANGES),
      consistency: Consistency,
    }),
    response: overview.ThroughputSchema,
  },
  getUsage: { query: usage.UsageQuerySchema, response: usage.UsageSchema },
  listFailures: {
    query: Query({
      state: Type.Enum(['failed', 'retrying'], {
        description:
          'With `failed` (the default), the response groups the errors of tasks that have failed for good. With `retrying`, it groups the latest errors of tasks that wait for a retry',
      }),
      kind: tasks.KindFilterSchema,
      queue: Id,
      nodeId: Id,
      handler: Id,
      fingerprint: Fingerprint,
      since: TimeBound,
      until: TimeBound,
      cursor: Cursor,
      consistency: Consistency,
    }),
    response: overview.FailuresResponseSchema,
  },
  listTargets: { response: TargetsResponseSchema },
  getBackup: { query: Query({ id: Id }), response: null },
  getBackupStore: { response: backups.BackupStoreResponseSchema },
  setBackupStore: {
    body: backups.SetBackupStoreBodySchema,
    response: backups.SetBackupStoreResultSchema,
  },
  removeBackupStore: { response: backups.BackupStoreResponseSchema },
  probeBackupStore: {
    body: backups.ProbeStoreBodySchema,
    response: backups.ProbeStoreResultSchema,
  },
  createBackup: {
    query: Query({
      revision: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
      wait: Duration('wait', 'How long to wait for the backup'),
    }),
    response: backups.CreateBackupResultSchema,
  },
  listBackups: {
    query: Query({ id: Id, limit: Limit, cursor: Cursor }),
    response: backups.BackupsResponseSchema,
  },
  deleteBackup: { response: RevisionSchema },
  setRecoveryKey: { body: access.RecoveryKeyBodySchema, response: RevisionSchema },
  listAuditEvents: {
    query: Query({
      ...events.EventFilterFields,
      /**
       * `users` lists only the changes that people have made, except submits. These are kept
       * longer.
       */
      of: Type.Enum(['everything', 'users']),
      since: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
      ...PageFields,
    }),
    response: events.AuditResponseSchema,
  },
  watchEvents: {
    query: Closed({
      ...events.EventFilterFields,
      /** The cursor of the last known event. Without `after` or `since`, the stream begins now. */
      after: Cursor,
      /** The time at which to begin if `after` is not given, in milliseconds since 1970. */
      since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
      /** With `no` the stream ends after the newest event. */
      follow: Type.Optional(Type.Enum(['yes', 'no'])),
    }),
    response: null,
  },
  createLogin: {
    response: Type.Object({ credential: Type.String(), expiresAt: Type.Integer() }),
  },
  deleteLogin: { response: Type.Object({}) },
  whoAmI: { response: access.CallerSchema },
  getCa: { response: access.CaResponseSchema },
  issueCertificate: {
    body: access.CertificateBodySchema,
    response: access.CertificateResponseSchema,
  },
  createNodeToken: { body: access.NodeTokenBodySchema, response: RevisionSchema },
  recordCertificate: { body: access.RecordCertificateBodySchema, response: RevisionSchema },
  rotateCa: { response: access.CaResponseSchema },
  pruneCa: {
    query: Query({
      force: Type.Enum(['true', 'false'], {
        description: 'Removes the old CAs even if that will lock out managers, workers or tokens',
      }),
    }),
    response: access.CaResponseSchema,
  },
  listTokens: {
    response: Type.Object({ tokens: Type.Array(access.TokenViewSchema) }),
  },
  createToken: { body: access.CreateTokenBodySchema, response: access.CreatedTokenSchema },
  createAgentToken: {
    body: access.CreateAgentTokenBodySchema,
    response: access.CreatedTokenSchema,
  },
  revokeToken: { response: access.RevocationSchema },
} as const satisfies Record<
  RouteName,
  Partial<Omit<Contract, 'params'>> & Pick<Contract, 'response'>
>;

type Rows = typeof ROWS;
/** The rows with their defaults filled in, as `contracts` below does it for the values. */
type Contracts = {
  readonly [Name in RouteName]: {
    readonly params: (typeof routes)[Name]['path'] extends `${string}:id${string}`
      ? typeof byId
      : typeof NoParameters;
    readonly query: Rows[Name] extends { readonly query: infer Given extends TSchema }
      ? Given
      : typeof NoParameters;
    readonly body: Rows[Name] extends { readonly body: infer Body } ? Body : null;
    readonly response: Rows[Name]['response'];
  };
};

/** The server's validation, the types of both sides and the OpenAPI document all come from here. */
export const contracts = Object.fromEntries(
  Object.entries(routes).map(([name, { path }]) => [
    name,
    {
      params: path.includes(':id') ? byId : NoParameters,
      query: NoParameters,
      body: null,
      ...ROWS[name as RouteName],
    },
  ]),
) as Contracts;

export type ParamsOf<Name extends RouteName> = Static<Contracts[Name]['params']>;
export type QueryOf<Name extends RouteName> = Static<Contracts[Name]['query']>;
export type BodyOf<Name extends RouteName> = Contracts[Name]['body'] extends TSchema
  ? Static<Contracts[Name]['body']>
  : null;
export type ResponseOf<Name extends RouteName> = Contracts[Name]['response'] extends TSchema
  ? Static<Contracts[Name]['response']>
  : never;

export interface RequestInput<Name extends RouteName> {
  readonly params: ParamsOf<Name>;
  readonly query: QueryOf<Name>;
  readonly body: BodyOf<Name>;
}
