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
  ExplanationSchema,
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
import type { RouteName } from './routes.js';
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
    state: Type.Optional(TaskStateSchema),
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
    limit: Limit,
    cursor: Cursor,
    consistency: Consistency,
  },
  closed,
);

/** The source of the server's validation, the types of both sides, and the OpenAPI document. */
export const contracts = {
  submitTasks: {
    params: none,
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
    params: none,
    query: TaskQuerySchema,
    body: null,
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
    params: byId,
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
    body: null,
    response: TaskViewSchema,
  },
  cancelTask: {
    params: byId,
    query: none,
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
    params: byId,
    query: Type.Object(
      {
        dependents: Type.Optional(
          Type.Enum(['report', 'retry'], {
            description: 'What happens to the tasks that ended because of it. Default: report',
          }),
        ),
      },
      closed,
    ),
    body: null,
    response: RetriedTaskSchema,
  },
  updateTask: { params: byId, query: none, body: TaskUpdateSchema, response: TaskViewSchema },
  deleteTask: { params: byId, query: none, body: null, response: RevisionSchema },
  getLog: { params: byId, query: LogQuerySchema, body: null, response: LogPageSchema },
  explainTask: { params: byId, query: none, body: null, response: ExplanationSchema },
  purgeTasks: { params: none, query: none, body: PurgeBodySchema, response: PurgeResponseSchema },
  submitWorkflow: {
    params: none,
    query: none,
    body: WorkflowRequestSchema,
    response: SubmittedWorkflowSchema,
  },
  listWorkflows: {
    params: none,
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
    body: null,
    response: WorkflowsResponseSchema,
  },
  getWorkflow: {
    params: byId,
    query: Type.Object(
      {
        wait: Type.Optional(Duration('wait', 'How long to wait for its end')),
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    response: WorkflowViewSchema,
  },
  getWorkflowGraph: { params: byId, query: read, body: null, response: WorkflowGraphSchema },
  listWorkflowTasks: {
    params: byId,
    query: Type.Object(
      {
        state: Type.Optional(MemberStateSchema),
        step: Type.Optional({ ...Id, description: 'The id of a step of its graph' } as typeof Id),
        limit: Limit,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    response: WorkflowTasksResponseSchema,
  },
  pause: { params: none, query: none, body: PauseBodySchema, response: PausesResponseSchema },
  resume: { params: none, query: none, body: PauseBodySchema, response: PausesResponseSchema },
  listQueues: {
    params: none,
    query: Type.Object({ limit: Limit, cursor: Cursor }, closed),
    body: null,
    response: QueuesResponseSchema,
  },
  getQueue: { params: byId, query: none, body: null, response: QueueViewSchema },
  upsertQueue: { params: byId, query: none, body: QueueOptionsSchema, response: QueueViewSchema },
  updateQueue: { params: byId, query: none, body: QueueOptionsSchema, response: QueueViewSchema },
  resetQueue: { params: byId, query: none, body: null, response: QueueViewSchema },
  listSchedules: {
    params: none,
    query: Type.Object(
      {
        failing: Type.Optional(Type.Enum(['true'], { description: 'Only those that are failing' })),
        limit: Limit,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    response: SchedulesResponseSchema,
  },
  getSchedule: { params: byId, query: read, body: null, response: ScheduleViewSchema },
  upsertSchedule: {
    params: none,
    query: none,
    body: ScheduleBodySchema,
    response: ScheduleViewSchema,
  },
  removeSchedule: { params: byId, query: none, body: null, response: RevisionSchema },
  pauseSchedule: { params: byId, query: none, body: null, response: ScheduleViewSchema },
  resumeSchedule: { params: byId, query: none, body: null, response: ScheduleViewSchema },
  triggerSchedule: {
    params: byId,
    query: none,
    body: TriggerScheduleBodySchema,
    response: Type.Object({ taskId: Type.String() }),
  },
  apply: {
    params: none,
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
  listServices: { params: none, query: read, body: null, response: ServicesResponseSchema },
  getService: {
    params: byId,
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
    body: null,
    response: ServiceViewSchema,
  },
  scaleService: {
    params: byId,
    query: none,
    body: ScaleServiceBodySchema,
    response: ServiceViewSchema,
  },
  restartService: {
    params: byId,
    query: none,
    body: RestartServiceBodySchema,
    response: ServiceViewSchema,
  },
  rollbackService: {
    params: byId,
    query: none,
    body: RollbackServiceBodySchema,
    response: ServiceViewSchema,
  },
  removeService: { params: byId, query: none, body: null, response: RevisionSchema },
  listEndpoints: { params: byId, query: none, body: null, response: EndpointsResponseSchema },
  listServiceTargets: {
    params: none,
    query: ServiceTargetsQuerySchema,
    body: null,
    response: TargetsResponseSchema,
  },
  getTraefikConfig: { params: none, query: none, body: null, response: TraefikConfigSchema },
  getCalendar: { params: none, query: read, body: null, response: CalendarSchema },
  listNodes: {
    params: none,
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
        limit: Limit,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    response: Type.Object({
      nodes: Type.Array(NodeViewSchema),
      total: Type.Optional(Type.Integer({ description: 'How many nodes match, on all pages' })),
      cursor: Type.Union([Type.String(), Type.Null()]),
      revision: Type.Integer(),
    }),
  },
  getNode: { params: byId, query: read, body: null, response: NodeViewSchema },
  registerNode: {
    params: none,
    query: none,
    body: RegisterBodySchema,
    response: RegisterResponseSchema,
  },
  getRegistration: { params: byId, query: none, body: null, response: RegistrationSchema },
  drainNode: {
    params: byId,
    query: Type.Object(
      {
        deadline: Type.Optional(
          Duration('deadline', 'After this time, remaining tasks are stopped and run elsewhere'),
        ),
      },
      closed,
    ),
    body: null,
    response: NodeViewSchema,
  },
  undrainNode: { params: byId, query: none, body: null, response: NodeViewSchema },
  removeNode: { params: byId, query: none, body: null, response: RevisionSchema },
  reportNode: {
    params: byId,
    query: none,
    body: ReportsBodySchema,
    response: ReportsResponseSchema,
  },
  renewLeases: {
    params: byId,
    query: none,
    body: RenewLeasesBodySchema,
    response: RenewLeasesResponseSchema,
  },
  listResults: {
    params: byId,
    query: Type.Object({ task: Id, epoch: Session, cursor: Cursor }, closed),
    body: null,
    response: ResultsResponseSchema,
  },
  leaveNode: { params: byId, query: none, body: bySession, response: RevisionSchema },
  watchAssignments: { params: byId, query: bySession, body: null, response: null },
  getLeader: {
    params: none,
    query: Type.Object({ cluster: Type.Optional(Type.String({ maxLength: 128 })) }, closed),
    body: null,
    response: LeaderResponseSchema,
  },
  getManager: { params: none, query: none, body: null, response: ManagerIdentitySchema },
  listManagers: { params: none, query: none, body: null, response: ManagersResponseSchema },
  joinCluster: { params: none, query: none, body: JoinBodySchema, response: JoinResponseSchema },
  removeManager: { params: byId, query: none, body: null, response: ManagerViewSchema },
  promoteManager: { params: byId, query: none, body: null, response: ManagerViewSchema },
  demoteManager: { params: byId, query: none, body: null, response: ManagerViewSchema },
  moveManager: {
    params: byId,
    query: none,
    body: MoveManagerBodySchema,
    response: ManagerViewSchema,
  },
  transferLeadership: { params: byId, query: none, body: null, response: ManagerViewSchema },
  okToStopManager: { params: byId, query: none, body: null, response: OkToStopResponseSchema },
  startVerification: { params: none, query: none, body: null, response: VerificationSchema },
  getVerification: { params: byId, query: none, body: null, response: VerificationSchema },
  getSettings: { params: none, query: none, body: null, response: SettingsViewSchema },
  updateSettings: {
    params: none,
    query: none,
    body: SettingsBodySchema,
    response: SettingsViewSchema,
  },
  finishUpgrade: { params: none, query: none, body: null, response: ClusterVersionSchema },
  getCluster: { params: none, query: none, body: null, response: ClusterViewSchema },
  getOverview: { params: none, query: read, body: null, response: OverviewSchema },
  getThroughput: {
    params: none,
    query: Type.Object(
      {
        queue: Type.Optional(Id),
        range: Type.Optional(Type.Enum(THROUGHPUT_RANGES)),
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    response: ThroughputSchema,
  },
  listFailures: {
    params: none,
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
    body: null,
    response: FailuresResponseSchema,
  },
  listTargets: { params: none, query: none, body: null, response: TargetsResponseSchema },
  getBackup: { params: none, query: none, body: null, response: null },
  setRecoveryKey: {
    params: none,
    query: none,
    body: RecoveryKeyBodySchema,
    response: RevisionSchema,
  },
  listAuditEvents: {
    params: none,
    query: Type.Object(
      {
        ...EventFilterFields,
        /** people: changes by people, except submits. They are kept for longer. */
        of: Type.Optional(Type.Enum(['everything', 'users'])),
        since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
        limit: Limit,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    response: AuditResponseSchema,
  },
  watchEvents: {
    params: none,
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
    body: null,
    response: null,
  },
  createLogin: {
    params: none,
    query: none,
    body: null,
    response: Type.Object({ credential: Type.String(), expiresAt: Type.Integer() }),
  },
  deleteLogin: { params: none, query: none, body: null, response: Type.Object({}) },
  whoAmI: { params: none, query: none, body: null, response: CallerSchema },
  getCa: { params: none, query: none, body: null, response: CaResponseSchema },
  issueCertificate: {
    params: none,
    query: none,
    body: CertificateBodySchema,
    response: CertificateResponseSchema,
  },
  recordCertificate: {
    params: none,
    query: none,
    body: RecordCertificateBodySchema,
    response: RevisionSchema,
  },
  rotateCa: { params: none, query: none, body: null, response: CaResponseSchema },
  pruneCa: { params: none, query: none, body: null, response: CaResponseSchema },
  listTokens: {
    params: none,
    query: none,
    body: null,
    response: Type.Object({ tokens: Type.Array(TokenViewSchema) }),
  },
  createToken: {
    params: none,
    query: none,
    body: CreateTokenBodySchema,
    response: CreatedTokenSchema,
  },
  revokeToken: {
    params: byId,
    query: none,
    body: null,
    response: Type.Object({ revision: Type.Integer(), schedules: Type.Array(Type.String()) }),
  },
} as const satisfies Record<RouteName, Contract>;

type Contracts = typeof contracts;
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
