/** The lines of the NDJSON responses, for the OpenAPI document. */
import { type TSchema, Type } from 'typebox';
import { WORKER_ROWS } from '../../model/options/task.js';
import { Nullable, ResourcesSchema } from './common.js';
import { AuditEventSchema } from './events.js';
import { viewFields } from './options.js';
import { RunSchema } from './run.js';
import { TaskViewFields } from './tasks.js';
import { VolumeRefSchema } from './volumes.js';
import { type Assignment, HistoryPageSchema } from './workers.js';

const task = TaskViewFields;
const [program, container, handler] = RunSchema.anyOf;

/** Like the `run` of a request, but open for new fields. */
export const AssignedRunSchema = Type.Union([
  Type.Object({ ...program.properties, cwd: Nullable(Type.String()) }),
  Type.Object(container.properties),
  Type.Object(handler.properties),
]);

const AssignedPort = Type.Object({
  name: Type.String(),
  containerPort: Nullable(Type.Integer()),
  static: Type.Optional(Type.Integer()),
  protocol: Type.Optional(Type.Literal('udp')),
  bind: Type.Optional(Type.Enum(['loopback', 'advertised'])),
});

/** What an assignment has only where it applies. */
const OptionalFields = {
  prefetched: Type.Boolean({
    description: 'It may start only in a free slot, and is released if that takes over 100 ms',
  }),
  slots: Type.Integer({
    description:
      'For a worker with the feature `prefetch`: the slots that it uses, unless that is 1',
  }),
  resources: ResourcesSchema,
  maxStepAttempts: Type.Integer(),
  pacesRetries: Type.Boolean({
    description:
      'For a handler: a backoff with `totalDelay` ends only when rate limits and holds allow its try, and the timeout may rest until then',
  }),
  rateLimits: Type.Array(
    Type.Object({
      key: Type.String(),
      max: Type.Integer(),
      per: Type.Integer(),
      burst: Type.Integer(),
    }),
    {
      description:
        'Already enforced by the cluster. A worker that was blocked can check them again',
    },
  ),
  devices: task.devices,
  secrets: task.secrets,
  secretValues: Type.Record(Type.String(), Type.String(), {
    description: 'For each APPLICATION:NAME in secrets. A worker must not store or log them',
  }),
  registryLogin: Type.Object(
    { registry: Type.String(), username: Type.String(), password: Type.String() },
    { description: "The application's login for the registry of its image" },
  ),
  submittedAt: Type.Number({ description: 'Set for a handler' }),
  queue: Type.String({ description: "For a handler, unless it is the handler's name" }),
  group: Type.String(),
  labels: Type.Record(Type.String(), Type.String()),
  headers: task.headers,
  leaseDuration: Type.Integer({
    description: 'Set if it is exclusive: it may run only under a lease of this many milliseconds',
  }),
  workflowId: Type.String(),
  member: Type.String({ description: 'The name of it, or its array, in the workflow' }),
  parameters: Type.Record(Type.String(), Type.String(), {
    description: 'For a handler. Those of a program or container are filled into its run',
  }),
  arrayIndex: Type.Integer(),
  arraySize: Type.Integer(),
  history: HistoryPageSchema,
  stepKey: Type.String({ description: 'What the keys of its steps begin with. Default: taskId' }),
  backoff: task.backoff,
  hasResults: Type.Boolean({
    description: 'The results of its dependencies are at /v1/nodes/{id}/results',
  }),
  dependencyTraces: Type.Object(
    { count: Type.Integer(), traceparents: Type.Array(Type.String()) },
    { description: 'If it has a trace: how many dependencies it has, and the traces of some' },
  ),
  instance: Type.Object(
    {
      service: Type.String(),
      version: Type.Integer(),
      ports: Type.Array(AssignedPort),
      allPorts: Type.Optional(
        Type.Array(AssignedPort, { description: 'Replaces ports, which lacks those with bind' }),
      ),
      healthCheck: Nullable(Type.Record(Type.String(), Type.Unknown())),
      healthyDeadline: Type.Integer(),
      imageDigest: Nullable(Type.String()),
      shutdownDelay: Type.Integer(),
      dependsOn: Type.Optional(Type.Array(Type.String())),
      staticPorts: Type.Optional(Type.Array(Type.Integer())),
    },
    { description: 'Set if it is an instance of a service. Durations are milliseconds' },
  ),
  application: Type.String({ description: 'The application of its service or schedule' }),
  preflight: Type.Record(Type.String(), Type.Unknown(), {
    description: 'The run of a service must only be prepared and checked, and never started',
  }),
  imageDigest: Type.String({ description: 'The image of a preflight or of beforeRollout' }),
  config: Type.Record(Type.String(), Type.Unknown(), {
    description:
      'For the run of a service: its files, references, and the secrets of its variables',
  }),
  volumes: Type.Array(
    Type.Object({
      ...VolumeRefSchema.properties,
      target: Nullable(Type.String()),
      readOnly: Type.Boolean(),
      shared: Type.Boolean(),
    }),
  ),
};

export const AssignmentSchema = Type.Object({
  taskId: Type.String(),
  epoch: Type.Integer({
    description: 'Identifies the attempt in reports, and is its fencing token',
  }),
  attempt: Type.Integer(),
  run: AssignedRunSchema,
  ...viewFields(WORKER_ROWS),
  ...Type.Partial(Type.Object(OptionalFields)).properties,
} satisfies Record<keyof Assignment, TSchema>);

export const StopRequestSchema = Type.Object({
  taskId: Type.String(),
  epoch: Type.Integer(),
  reason: Type.String({ description: 'cancelled, timeout, deadline, drain or superseded' }),
  unlessStarted: Type.Optional(
    Type.Boolean({ description: 'For a prefetched attempt: if it has started, it runs on' }),
  ),
});

const version = { term: Type.Integer(), revision: Type.Integer() };
const assignments = Type.Array(AssignmentSchema);
const stop = Type.Array(StopRequestSchema);
const histories = Type.Optional(
  Type.Array(Type.Object({ epoch: Type.Integer(), length: Type.Integer() }), {
    description: 'Attempts whose history may have grown, with its length',
  }),
);

export const AssignmentUpdateSchema = Type.Union([
  Type.Object({
    type: Type.Literal('set'),
    ...version,
    assignments,
    stop,
    histories,
    later: Type.Optional(Type.Array(Type.Integer())),
    volumes: Type.Optional(
      Type.Object({ create: Type.Array(VolumeRefSchema), delete: Type.Array(VolumeRefSchema) }),
    ),
  }),
  Type.Object({ type: Type.Literal('change'), ...version, start: assignments, stop, histories }),
  Type.Object({ type: Type.Literal('heartbeat'), ...version }),
  Type.Object({
    type: Type.Literal('end'),
    reason: Type.Enum(['leadershipMoved', 'sessionSuperseded', 'nodeRemoved', 'shuttingDown']),
    leader: Nullable(Type.String()),
  }),
]);

const cursor = Type.String();
export const EventLineSchema = Type.Union([
  Type.Object({ ...AuditEventSchema.properties, cursor }),
  Type.Object({ type: Type.Literal('heartbeat'), cursor }),
  Type.Object({
    type: Type.Literal('end'),
    reason: Type.Enum(['shuttingDown', 'slow', 'compacted', 'upToDate']),
    cursor,
  }),
]);
