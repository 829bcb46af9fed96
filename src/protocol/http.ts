import { type Static, type TSchema, Type } from 'typebox';
import { FINGERPRINT_PATTERN } from '../model/error-groups.js';
import { PENDING_FILTERS } from '../model/queue.js';
import { NODE_ORDERS } from '../model/node-order.js';
import {
  ClusterVersionSchema,
  ClusterViewSchema,
  LeaderResponseSchema,
  SettingsBodySchema,
  SettingsViewSchema,
  PauseBodySchema,
  PausesResponseSchema,
} from './schemas/cluster.js';
import { Duration, Id, TargetsResponseSchema, closed } from './schemas/common.js';
import {
  CheckpointName,
  CheckpointsSchema,
  ExplanationSchema,
  SignalBodySchema,
  PurgeResponseSchema,
  PurgeBodySchema,
  RetriedTaskSchema,
  SubmitResponseSchema,
  SubmitBodySchema,
  TaskStateSchema,
  TaskViewSchema,
  TaskUpdateSchema,
  KindFilterSchema,
} from './schemas/tasks.js';
import { NodeViewSchema } from './schemas/nodes.js';
import {
  RegisterResponseSchema,
  RegisterBodySchema,
  RegistrationSchema,
  ReportsResponseSchema,
  RenewLeasesBodySchema,
  RenewLeasesResponseSchema,
  ReportsBodySchema,
} from './schemas/workers.js';
import {
  JoinResponseSchema,
  JoinBodySchema,
  ManagerIdentitySchema,
  ManagersResponseSchema,
  ManagerViewSchema,
  OkToStopResponseSchema,
  VerificationSchema,
  MoveManagerBodySchema,
} from './schemas/managers.js';
import {
  CaResponseSchema,
  RecordCertificateBodySchema,
  CallerSchema,
  CertificateResponseSchema,
  CertificateBodySchema,
  CreatedTokenSchema,
  CreateTokenBodySchema,
  RecoveryKeyBodySchema,
  TokenViewSchema,
} from './schemas/access.js';
import { EventFilterFields, AuditResponseSchema } from './schemas/events.js';
import { QueueOptionsSchema, QueuesResponseSchema, QueueViewSchema } from './schemas/queues.js';
import { LogPageSchema, LogQuerySchema } from './schemas/logs.js';
import {
  FailuresResponseSchema,
  QueueHistorySchema,
  OverviewSchema,
  THROUGHPUT_RANGES,
  ThroughputSchema,
} from './schemas/overview.js';
import {
  CalendarSchema,
  ScheduleBodySchema,
  SchedulesResponseSchema,
  ScheduleViewSchema,
  TriggerScheduleBodySchema,
} from './schemas/schedules.js';
import {
  ApplyResultSchema,
  EndpointsResponseSchema,
  ManifestSchema,
  RestartServiceBodySchema,
  RollbackServiceBodySchema,
  ScaleServiceBodySchema,
  ServicesResponseSchema,
  ServiceTargetsQuerySchema,
  ServiceViewSchema,
  TraefikConfigSchema,
} from './schemas/services.js';
import { type RouteName, routes } from './routes.js';
import {
  ResultsResponseSchema,
  MemberStateSchema,
  SubmittedWorkflowSchema,
  WorkflowGraphSchema,
  WorkflowRequestSchema,
  WorkflowsResponseSchema,
  WorkflowStateSchema,
  WorkflowTasksResponseSchema,
  WorkflowViewSchema,
} from './schemas/workflows.js';
import {
  VolumeNodeBodySchema,
  VolumesResponseSchema,
  VolumeViewSchema,
} from './schemas/volumes.js';

/** The schemas of the requests and responses of a route. */
export interface Contract {
  readonly params: TSchema;
  readonly query: TSchema;
  /** null if the route has no body. */
  readonly body: TSchema | null;
  /** null if the response is a stream. */
  readonly response: TSchema | null;
}

const none = Type.Object({}, closed);
const byId = Type.Object({ id: Id }, closed);
const Session = Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER });
const bySession = Type.Object({ session: Session }, closed);
const RevisionSchema = Type.Object({ revision: Type.Integer() });
const Consistency = Type.Optional(Type.Enum(['linearizable', 'stale']));
const Limit = Type.Optional(Type.Integer({ minimum: 1, maximum: 1000 }));
const Fingerprint = Type.Optional(
  Type.String({
    pattern: FINGERPRINT_PATTERN,
    description: 'Only failed tasks of this error group',
  }),
);
const Cursor = Type.Optional(Type.String({ maxLength: 512 }));
/** The end of the query of a list with pages. */
const PageFields = { limit: Limit, cursor: Cursor, consistency: Consistency };
const read = Type.Object({ consistency: Consistency }, closed);

const When = Type.Optional(
  Type.Union([Type.Integer({ minimum: 0 }), Type.String({ maxLength: 64 })]),
);
const TaskQuerySchema = Type.Object(
  {
    kind: KindFilterSchema,
    serviceId: Type.Optional(
      Type.String({
        maxLength: 63,
        description: 'Only instances of this service. Implies the kind instance',
      }),
    ),
    state: Type.Optional(
      Type.Enum([...TaskStateSchema.enum, 'unfinished'], {
        description: 'unfinished: pending, assigned or running',
      }),
    ),
    pendingReason: Type.Optional(
      Type.Enum([...PENDING_FILTERS], {
        description:
          'Only pending tasks with this reason. backlog: paused, limit, capacity or noSuchNode',
      }),
    ),
    nodeId: Type.Optional(Id),
    handler: Type.Optional(Id),
    queue: Type.Optional(Id),
    group: Type.Optional(Type.String({ minLength: 1, maxLength: 128 })),
    key: Type.Optional(Type.String({ minLength: 1, maxLength: 256, description: 'A unique key' })),
    label: Type.Optional(Type.String({ maxLength: 512, description: 'NAME=VALUE' })),
    /** Compared with the time at which a task finished, or was submitted if it is not finished. */
    since: When,
    until: When,
    text: Type.Optional(
      Type.String({
        minLength: 1,
        maxLength: 256,
        description: 'A text in the id, command, input, output, value or error',
      }),
    ),
    fingerprint: Fingerprint,
    order: Type.Optional(Type.Enum(['newest', 'oldest'])),
    ...PageFields,
  },
  closed,
);

/** The schemas of each route. By default it has no query and no body. `params` follow from its path. */
const ROWS = {
  submitTasks: {
    query: Type.Object(
      {
        wait: Type.Optional(
          Duration(
            'wait',
            'How long to wait for the results. Once one task of an array has its outcome, the others get 20 ms more',
          ),
        ),
      },
      closed,
    ),
    body: SubmitBodySchema,
    response: SubmitResponseSchema,
  },
  listTasks: {
    query: TaskQuerySchema,
    response: Type.Object({
      tasks: Type.Array(TaskViewSchema),
      cursor: Type.Union([Type.String(), Type.Null()]),
      lastScannedAt: Type.Union([Type.Number(), Type.Null()], {
        description:
          'The time of the last task that was checked for this page: the progress of the search',
      }),
      revision: Type.Integer(),
    }),
  },
  getTask: {
    query: Type.Object(
      {
        wait: Type.Optional(Duration('wait', 'How long to wait for the task to finish')),
        progressAfter: Type.Optional(
          Type.Integer({
            minimum: 0,
            description: 'A revision of the task. Progress after it ends the wait, too',
          }),
        ),
        consistency: Consistency,
      },
      closed,
    ),
    response: TaskViewSchema,
  },
  cancelTask: {
    body: Type.Object(
      {
        force: Type.Optional(Type.Boolean()),
        reason: Type.Optional(Type.String({ maxLength: 1024 })),
      },
      closed,
    ),
    response: TaskViewSchema,
  },
  retryTask: {
    query: Type.Object(
      {
        dependents: Type.Optional(
          Type.Enum(['report', 'retry'], {
            description: 'What happens to the tasks that ended because of it. Default: report',
          }),
        ),
        checkpoints: Type.Optional(
          Type.Enum(['keep', 'drop'], {
            description: 'drop: a handler starts afresh. Default: keep',
          }),
        ),
      },
      closed,
    ),
    response: RetriedTaskSchema,
  },
  updateTask: { body: TaskUpdateSchema, response: TaskViewSchema },
  deleteTask: { response: RevisionSchema },
  getLog: { query: LogQuerySchema, response: LogPageSchema },
  signalTask: { body: SignalBodySchema, response: RevisionSchema },
  listCheckpoints: { response: CheckpointsSchema },
  explainTask: { response: ExplanationSchema },
  purgeTasks: { body: PurgeBodySchema, response: PurgeResponseSchema },
  submitWorkflow: { body: WorkflowRequestSchema, response: SubmittedWorkflowSchema },
  listWorkflows: {
    query: Type.Object(
      {
        state: Type.Optional(WorkflowStateSchema),
        ...Type.Pick(TaskQuerySchema, [
          'queue',
          'label',
          'text',
          'since',
          'until',
          'limit',
          'cursor',
          'consistency',
        ]).properties,
      },
      closed,
    ),
    response: WorkflowsResponseSchema,
  },
  getWorkflow: {
    query: Type.Object(
      {
        wait: Type.Optional(Duration('wait', 'How long to wait for its end')),
        consistency: Consistency,
      },
      closed,
    ),
    response: WorkflowViewSchema,
  },
  getWorkflowGraph: { query: read, response: WorkflowGraphSchema },
  listWorkflowTasks: {
    query: Type.Object(
      {
        state: Type.Optional(MemberStateSchema),
        step: Type.Optional({ ...Id, description: 'The id of a step of its graph' } as typeof Id),
        ...PageFields,
      },
      closed,
    ),
    response: WorkflowTasksResponseSchema,
  },
  pause: { body: PauseBodySchema, response: PausesResponseSchema },
  resume: { body: PauseBodySchema, response: PausesResponseSchema },
  listQueues: {
    query: Type.Object(
      {
        order: Type.Optional(
          Type.Enum(['name', 'urgency'], {
            description:
              'The default is `name`. Urgency changes all the time, so it has one page only',
          }),
        ),
        limit: Limit,
        cursor: Cursor,
      },
      closed,
    ),
    response: QueuesResponseSchema,
  },
  getQueue: { response: QueueViewSchema },
  getQueueHistory: {
    query: Type.Object({ range: Type.Optional(Type.Enum(THROUGHPUT_RANGES)) }, closed),
    response: QueueHistorySchema,
  },
  upsertQueue: { body: QueueOptionsSchema, response: QueueViewSchema },
  updateQueue: { body: QueueOptionsSchema, response: QueueViewSchema },
  resetQueue: { response: QueueViewSchema },
  listSchedules: {
    query: Type.Object(
      {
        failing: Type.Optional(Type.Enum(['true'], { description: 'Only those that are failing' })),
        ...PageFields,
      },
      closed,
    ),
    response: SchedulesResponseSchema,
  },
  getSchedule: { query: read, response: ScheduleViewSchema },
  upsertSchedule: { body: ScheduleBodySchema, response: ScheduleViewSchema },
  removeSchedule: { response: RevisionSchema },
  pauseSchedule: { response: ScheduleViewSchema },
  resumeSchedule: { response: ScheduleViewSchema },
  triggerSchedule: {
    body: TriggerScheduleBodySchema,
    response: Type.Object({ taskId: Type.String() }),
  },
  apply: {
    query: Type.Object(
      {
        dryRun: Type.Optional(
          Type.Enum(['true', 'false'], { description: 'Only say what would change' }),
        ),
      },
      closed,
    ),
    body: ManifestSchema,
    response: ApplyResultSchema,
  },
  listServices: { query: read, response: ServicesResponseSchema },
  getService: {
    query: Type.Object(
      {
        maxInstances: Type.Optional(
          Type.Integer({
            minimum: 1,
            description: 'Return only this many instances, those that are not healthy first',
          }),
        ),
        consistency: Consistency,
      },
      closed,
    ),
    response: ServiceViewSchema,
  },
  scaleService: { body: ScaleServiceBodySchema, response: ServiceViewSchema },
  restartService: { body: RestartServiceBodySchema, response: ServiceViewSchema },
  rollbackService: { body: RollbackServiceBodySchema, response: ServiceViewSchema },
  removeService: { response: RevisionSchema },
  listVolumes: { query: read, response: VolumesResponseSchema },
  getVolume: { query: read, response: VolumeViewSchema },
  createVolume: { body: VolumeNodeBodySchema, response: VolumeViewSchema },
  moveVolume: { body: VolumeNodeBodySchema, response: VolumeViewSchema },
  deleteVolume: { response: RevisionSchema },
  listEndpoints: { response: EndpointsResponseSchema },
  listServiceTargets: { query: ServiceTargetsQuerySchema, response: TargetsResponseSchema },
  getTraefikConfig: { response: TraefikConfigSchema },
  getCalendar: { query: read, response: CalendarSchema },
  listNodes: {
    query: Type.Object(
      {
        text: Type.Optional(
          Type.String({
            minLength: 1,
            maxLength: 256,
            description:
              'Words that all occur in the id, the state (also degraded) or the labels as NAME=VALUE, in any case',
          }),
        ),
        order: Type.Optional(
          Type.Enum(NODE_ORDERS, {
            description:
              'Default: id. A minus sorts downwards. Nodes whose value changes between two pages can be missed or repeated',
          }),
        ),
        ...PageFields,
      },
      closed,
    ),
    response: Type.Object({
      nodes: Type.Array(NodeViewSchema),
      total: Type.Optional(Type.Integer({ description: 'How many nodes match, on all pages' })),
      cursor: Type.Union([Type.String(), Type.Null()]),
      revision: Type.Integer(),
    }),
  },
  getNode: { query: read, response: NodeViewSchema },
  registerNode: { body: RegisterBodySchema, response: RegisterResponseSchema },
  getRegistration: { response: RegistrationSchema },
  drainNode: {
    query: Type.Object(
      {
        deadline: Type.Optional(
          Duration('deadline', 'After this time, remaining tasks are stopped and run elsewhere'),
        ),
      },
      closed,
    ),
    response: NodeViewSchema,
  },
  undrainNode: { response: NodeViewSchema },
  removeNode: { response: RevisionSchema },
  reportNode: { body: ReportsBodySchema, response: ReportsResponseSchema },
  renewLeases: { body: RenewLeasesBodySchema, response: RenewLeasesResponseSchema },
  listResults: {
    query: Type.Object(
      { task: Id, epoch: Session, children: Type.Optional(CheckpointName), cursor: Cursor },
      closed,
    ),
    response: ResultsResponseSchema,
  },
  leaveNode: { body: bySession, response: RevisionSchema },
  watchAssignments: { query: bySession, response: null },
  getLeader: {
    query: Type.Object({ cluster: Type.Optional(Type.String({ maxLength: 128 })) }, closed),
    response: LeaderResponseSchema,
  },
  getManager: { response: ManagerIdentitySchema },
  listManagers: { response: ManagersResponseSchema },
  joinCluster: { body: JoinBodySchema, response: JoinResponseSchema },
  removeManager: { response: ManagerViewSchema },
  promoteManager: { response: ManagerViewSchema },
  demoteManager: { response: ManagerViewSchema },
  moveManager: { body: MoveManagerBodySchema, response: ManagerViewSchema },
  transferLeadership: { response: ManagerViewSchema },
  okToStopManager: { response: OkToStopResponseSchema },
  startVerification: { response: VerificationSchema },
  getVerification: { response: VerificationSchema },
  getSettings: { response: SettingsViewSchema },
  updateSettings: { body: SettingsBodySchema, response: SettingsViewSchema },
  finishUpgrade: { response: ClusterVersionSchema },
  getCluster: { response: ClusterViewSchema },
  getOverview: { query: read, response: OverviewSchema },
  getThroughput: {
    query: Type.Object(
      {
        queue: Type.Optional(Id),
        range: Type.Optional(Type.Enum(THROUGHPUT_RANGES)),
        consistency: Consistency,
      },
      closed,
    ),
    response: ThroughputSchema,
  },
  listFailures: {
    query: Type.Object(
      {
        kind: KindFilterSchema,
        queue: Type.Optional(Id),
        nodeId: Type.Optional(Id),
        handler: Type.Optional(Id),
        fingerprint: Fingerprint,
        since: When,
        until: When,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    response: FailuresResponseSchema,
  },
  listTargets: { response: TargetsResponseSchema },
  getBackup: { response: null },
  setRecoveryKey: { body: RecoveryKeyBodySchema, response: RevisionSchema },
  listAuditEvents: {
    query: Type.Object(
      {
        ...EventFilterFields,
        /** users: changes by people, except submits. They are kept for longer. */
        of: Type.Optional(Type.Enum(['everything', 'users'])),
        since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
        ...PageFields,
      },
      closed,
    ),
    response: AuditResponseSchema,
  },
  watchEvents: {
    query: Type.Object(
      {
        ...EventFilterFields,
        /** The cursor of the last known event. Without it and `since`, the stream begins now. */
        after: Cursor,
        /** Without `after`: begin at this time, in milliseconds since 1970. */
        since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
        /** With `no` the stream ends after the newest event. */
        follow: Type.Optional(Type.Enum(['yes', 'no'])),
      },
      closed,
    ),
    response: null,
  },
  createLogin: {
    response: Type.Object({ credential: Type.String(), expiresAt: Type.Integer() }),
  },
  deleteLogin: { response: Type.Object({}) },
  whoAmI: { response: CallerSchema },
  getCa: { response: CaResponseSchema },
  issueCertificate: { body: CertificateBodySchema, response: CertificateResponseSchema },
  recordCertificate: { body: RecordCertificateBodySchema, response: RevisionSchema },
  rotateCa: { response: CaResponseSchema },
  pruneCa: { response: CaResponseSchema },
  listTokens: {
    response: Type.Object({ tokens: Type.Array(TokenViewSchema) }),
  },
  createToken: { body: CreateTokenBodySchema, response: CreatedTokenSchema },
  revokeToken: {
    response: Type.Object({ revision: Type.Integer(), schedules: Type.Array(Type.String()) }),
  },
} as const satisfies Record<
  RouteName,
  Partial<Omit<Contract, 'params'>> & Pick<Contract, 'response'>
>;

type Rows = typeof ROWS;
type Contracts = {
  readonly [Name in RouteName]: {
    readonly params: (typeof routes)[Name]['path'] extends `${string}:id${string}`
      ? typeof byId
      : typeof none;
    readonly query: Rows[Name] extends { readonly query: infer Query extends TSchema }
      ? Query
      : typeof none;
    readonly body: Rows[Name] extends { readonly body: infer Body } ? Body : null;
    readonly response: Rows[Name]['response'];
  };
};

/** The source of the server's validation, the types of both sides, and the OpenAPI document. */
export const contracts = Object.fromEntries(
  Object.entries(routes).map(([name, { path }]) => [
    name,
    {
      params: path.includes(':id') ? byId : none,
      query: none,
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
