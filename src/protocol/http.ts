import { type Static, type TSchema, Type } from 'typebox';
import {
  ClusterVersionSchema,
  ClusterViewSchema,
  Duration,
  ExplanationSchema,
  Id,
  LeaderResponseSchema,
  SettingsBodySchema,
  SettingsViewSchema,
  NodeViewSchema,
  PurgeResponseSchema,
  PurgeBodySchema,
  PauseBodySchema,
  PausesResponseSchema,
  SubmitResponseSchema,
  SubmitBodySchema,
  TargetsResponseSchema,
  TaskStateSchema,
  TaskViewSchema,
} from './schemas.js';
import {
  HeartbeatsBodySchema,
  RegisterResponseSchema,
  RegisterBodySchema,
  ReportsResponseSchema,
  ReportsBodySchema,
} from './worker-schemas.js';
import {
  JoinResponseSchema,
  JoinBodySchema,
  ManagerIdentitySchema,
  ManagersResponseSchema,
  ManagerViewSchema,
  OkToStopResponseSchema,
  MoveManagerBodySchema,
} from './manager-schemas.js';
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
} from './access-schemas.js';
import { EventFilterFields, AuditResponseSchema } from './event-schemas.js';
import { LogPageSchema, LogQuerySchema } from './log-schemas.js';
import { FailuresResponseSchema, OverviewSchema } from './overview-schemas.js';
import {
  CalendarSchema,
  ScheduleBodySchema,
  SchedulesResponseSchema,
  ScheduleViewSchema,
} from './schedule-schemas.js';
import type { RouteName } from './routes.js';

/** The schemas of the requests and answers of a route. */
export interface Contract {
  readonly params: TSchema;
  readonly query: TSchema;
  /** null if the route has no body. */
  readonly body: TSchema | null;
  /** null if the answer is a stream. */
  readonly answer: TSchema | null;
}

const closed = { additionalProperties: false } as const;
const none = Type.Object({}, closed);
const byId = Type.Object({ id: Id }, closed);
const Consistency = Type.Optional(Type.Enum(['linearizable', 'stale']));
const Limit = Type.Optional(Type.Integer({ minimum: 1, maximum: 1000 }));
const Cursor = Type.Optional(Type.String({ maxLength: 512 }));
const read = Type.Object({ consistency: Consistency }, closed);

const When = Type.Optional(
  Type.Union([Type.Integer({ minimum: 0 }), Type.String({ maxLength: 64 })]),
);
const TaskQuerySchema = Type.Object(
  {
    state: Type.Optional(TaskStateSchema),
    nodeId: Type.Optional(Id),
    handler: Type.Optional(Id),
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
    order: Type.Optional(Type.Enum(['newest', 'oldest'])),
    limit: Limit,
    cursor: Cursor,
    consistency: Consistency,
  },
  closed,
);

/**
 * One contract for each route. The server's validation, the types of server and client, and the
 * OpenAPI document are derived from it.
 */
export const contracts = {
  submitTasks: { params: none, query: none, body: SubmitBodySchema, answer: SubmitResponseSchema },
  listTasks: {
    params: none,
    query: TaskQuerySchema,
    body: null,
    answer: Type.Object({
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
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    answer: TaskViewSchema,
  },
  cancelTask: {
    params: byId,
    query: none,
    body: Type.Object({ reason: Type.Optional(Type.String({ maxLength: 1024 })) }, closed),
    answer: TaskViewSchema,
  },
  retryTask: { params: byId, query: none, body: null, answer: TaskViewSchema },
  getLog: { params: byId, query: LogQuerySchema, body: null, answer: LogPageSchema },
  explainTask: { params: byId, query: none, body: null, answer: ExplanationSchema },
  forgetTasks: { params: none, query: none, body: PurgeBodySchema, answer: PurgeResponseSchema },
  pause: { params: none, query: none, body: PauseBodySchema, answer: PausesResponseSchema },
  resume: { params: none, query: none, body: PauseBodySchema, answer: PausesResponseSchema },
  listSchedules: {
    params: none,
    query: Type.Object({ limit: Limit, cursor: Cursor, consistency: Consistency }, closed),
    body: null,
    answer: SchedulesResponseSchema,
  },
  getSchedule: { params: byId, query: read, body: null, answer: ScheduleViewSchema },
  putSchedule: { params: none, query: none, body: ScheduleBodySchema, answer: ScheduleViewSchema },
  removeSchedule: {
    params: byId,
    query: none,
    body: null,
    answer: Type.Object({ revision: Type.Integer() }),
  },
  pauseSchedule: { params: byId, query: none, body: null, answer: ScheduleViewSchema },
  resumeSchedule: { params: byId, query: none, body: null, answer: ScheduleViewSchema },
  getCalendar: { params: none, query: read, body: null, answer: CalendarSchema },
  listNodes: {
    params: none,
    query: Type.Object({ limit: Limit, cursor: Cursor, consistency: Consistency }, closed),
    body: null,
    answer: Type.Object({
      nodes: Type.Array(NodeViewSchema),
      cursor: Type.Union([Type.String(), Type.Null()]),
      revision: Type.Integer(),
    }),
  },
  getNode: { params: byId, query: read, body: null, answer: NodeViewSchema },
  registerNode: {
    params: none,
    query: none,
    body: RegisterBodySchema,
    answer: RegisterResponseSchema,
  },
  drainNode: { params: byId, query: none, body: null, answer: NodeViewSchema },
  undrainNode: { params: byId, query: none, body: null, answer: NodeViewSchema },
  removeNode: {
    params: byId,
    query: none,
    body: null,
    answer: Type.Object({ revision: Type.Integer() }),
  },
  reportNode: { params: byId, query: none, body: ReportsBodySchema, answer: ReportsResponseSchema },
  leaveNode: {
    params: byId,
    query: none,
    body: Type.Object(
      { session: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }) },
      closed,
    ),
    answer: Type.Object({ revision: Type.Integer() }),
  },
  beatNodes: {
    params: none,
    query: none,
    body: HeartbeatsBodySchema,
    answer: Type.Object({ revision: Type.Integer() }),
  },
  watchAssignments: {
    params: byId,
    query: Type.Object(
      { session: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }) },
      closed,
    ),
    body: null,
    answer: null,
  },
  getLeader: {
    params: none,
    query: Type.Object({ cluster: Type.Optional(Type.String({ maxLength: 128 })) }, closed),
    body: null,
    answer: LeaderResponseSchema,
  },
  getManager: { params: none, query: none, body: null, answer: ManagerIdentitySchema },
  listManagers: { params: none, query: none, body: null, answer: ManagersResponseSchema },
  joinCluster: { params: none, query: none, body: JoinBodySchema, answer: JoinResponseSchema },
  removeManager: { params: byId, query: none, body: null, answer: ManagerViewSchema },
  promoteManager: { params: byId, query: none, body: null, answer: ManagerViewSchema },
  demoteManager: { params: byId, query: none, body: null, answer: ManagerViewSchema },
  moveManager: {
    params: byId,
    query: none,
    body: MoveManagerBodySchema,
    answer: ManagerViewSchema,
  },
  transferLeadership: { params: byId, query: none, body: null, answer: ManagerViewSchema },
  mayStopManager: { params: byId, query: none, body: null, answer: OkToStopResponseSchema },
  getSettings: { params: none, query: none, body: null, answer: SettingsViewSchema },
  updateSettings: {
    params: none,
    query: none,
    body: SettingsBodySchema,
    answer: SettingsViewSchema,
  },
  finishUpgrade: { params: none, query: none, body: null, answer: ClusterVersionSchema },
  getCluster: { params: none, query: none, body: null, answer: ClusterViewSchema },
  getOverview: { params: none, query: read, body: null, answer: OverviewSchema },
  listFailures: {
    params: none,
    query: Type.Object(
      {
        handler: Type.Optional(Id),
        since: When,
        until: When,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    answer: FailuresResponseSchema,
  },
  listTargets: { params: none, query: none, body: null, answer: TargetsResponseSchema },
  getBackup: { params: none, query: none, body: null, answer: null },
  setRecoveryKey: {
    params: none,
    query: none,
    body: RecoveryKeyBodySchema,
    answer: Type.Object({ revision: Type.Integer() }),
  },
  listChanges: {
    params: none,
    query: Type.Object(
      {
        ...EventFilterFields,
        /** people: changes by people, except submits. They are kept for longer. */
        of: Type.Optional(Type.Enum(['everything', 'people'])),
        since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
        limit: Limit,
        cursor: Cursor,
        consistency: Consistency,
      },
      closed,
    ),
    body: null,
    answer: AuditResponseSchema,
  },
  watchEvents: {
    params: none,
    query: Type.Object(
      {
        ...EventFilterFields,
        /** The cursor of the last known event. Without it and `sinceMs`, the stream begins now. */
        after: Cursor,
        since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
        /** With `no` the stream ends after the newest event. */
        follow: Type.Optional(Type.Enum(['yes', 'no'])),
      },
      closed,
    ),
    body: null,
    answer: null,
  },
  createLogin: {
    params: none,
    query: none,
    body: null,
    answer: Type.Object({ credential: Type.String(), expiresAt: Type.Integer() }),
  },
  deleteLogin: { params: none, query: none, body: null, answer: Type.Object({}) },
  getCaller: { params: none, query: none, body: null, answer: CallerSchema },
  getAuthority: { params: none, query: none, body: null, answer: CaResponseSchema },
  certify: { params: none, query: none, body: CertificateBodySchema, answer: CertificateResponseSchema },
  recordCertificate: {
    params: none,
    query: none,
    body: RecordCertificateBodySchema,
    answer: Type.Object({ revision: Type.Integer() }),
  },
  changeAuthority: { params: none, query: none, body: null, answer: CaResponseSchema },
  pruneCas: { params: none, query: none, body: null, answer: CaResponseSchema },
  listTokens: {
    params: none,
    query: none,
    body: null,
    answer: Type.Object({ tokens: Type.Array(TokenViewSchema) }),
  },
  makeToken: { params: none, query: none, body: CreateTokenBodySchema, answer: CreatedTokenSchema },
  revokeToken: {
    params: byId,
    query: none,
    body: null,
    answer: Type.Object({ revision: Type.Integer(), schedules: Type.Array(Type.String()) }),
  },
} as const satisfies Record<RouteName, Contract>;

type Contracts = typeof contracts;
export type ParamsOf<Name extends RouteName> = Static<Contracts[Name]['params']>;
export type QueryOf<Name extends RouteName> = Static<Contracts[Name]['query']>;
export type BodyOf<Name extends RouteName> = Contracts[Name]['body'] extends TSchema
  ? Static<Contracts[Name]['body']>
  : null;
export type AnswerOf<Name extends RouteName> = Contracts[Name]['answer'] extends TSchema
  ? Static<Contracts[Name]['answer']>
  : never;

export interface CallInput<Name extends RouteName> {
  readonly params: ParamsOf<Name>;
  readonly query: QueryOf<Name>;
  readonly body: BodyOf<Name>;
}
