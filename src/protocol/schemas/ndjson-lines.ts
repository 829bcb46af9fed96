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

/** The fields that an assignment has only if they apply to its task. */
const OptionalFields = {
  prefetched: Type.Boolean({
    description:
      'Set if the attempt is prefetched. The worker may start it only when a slot is free, and must release it if that takes more than 100 ms',
  }),
  slots: Type.Integer({
    description:
      'How many slots the attempt occupies, unless that is 1. Only sent to workers with the feature `prefetch`',
  }),
  resources: ResourcesSchema,
  maxStepAttempts: Type.Integer(),
  followsRetryAfter: Type.Boolean({
    description:
      'Set if the previous attempt threw a `RetryAfterError`. The item of a batched handler then stays in a batch, instead of running alone',
  }),
  onProbation: Type.Boolean({
    description:
      "Set during a probation, if the worker's version may be the broken version. Instead of starting the third try or the last retry of a step, the worker fails the attempt with the error code `stepMoved`, and the task continues on the other version",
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
        'The rate limits that apply to the task. The cluster has already enforced them, but a worker that was blocked for a while can check them again',
    },
  ),
  devices: TaskViewFields.devices,
  secrets: TaskViewFields.secrets,
  secretValues: Type.Record(Type.String(), Type.String(), {
    description:
      'The value of each APPLICATION:NAME in `secrets`. A worker must not store or log these values',
  }),
  registryLogin: Type.Object(
    { registry: Type.String(), username: Type.String(), password: Type.String() },
    { description: "The application's login for the registry from which the image is pulled" },
  ),
  submittedAt: Type.Number({ description: 'When the task was submitted. Only set for handlers' }),
  queue: Type.String({
    description:
      "The task's queue. Only set for handlers, and left out if the queue has the handler's name",
  }),
  group: Type.String(),
  priority: Type.Integer({ description: 'Only set for handlers, and left out if it is 0' }),
  labels: Type.Record(Type.String(), Type.String()),
  headers: TaskViewFields.headers,
  leaseDuration: Type.Integer({
    description:
      'Set if the task is exclusive. The attempt may then run only while the worker holds a lease, which lasts this many milliseconds',
  }),
  workflowId: Type.String(),
  member: Type.String({
    description:
      "The name that the task has in its workflow. For an element of an array, this is the array's name",
  }),
  parameters: Type.Record(Type.String(), Type.String(), {
    description:
      "The workflow's parameters for a handler. For a program or container, the parameters have already been filled into `run`",
  }),
  arrayIndex: Type.Integer(),
  arraySize: Type.Integer(),
  history: HistoryPageSchema,
  stepKey: Type.String({
    description: "The prefix of the keys of the task's steps. Default: `taskId`",
  }),
  allowsIrreversible: Type.Boolean({
    description: 'Whether the cluster version allows irreversible steps. Only set for handlers',
  }),
  streamLength: Type.Integer({
    description: "How many chunks and resets the task's stream has had. Only set for handlers",
  }),
  backoff: TaskViewFields.backoff,
  hasResults: Type.Boolean({
    description:
      "Set if the worker can read the results of the task's dependencies from /v1/nodes/{id}/results",
  }),
  dependencyTraces: Type.Object(
    { count: Type.Integer(), traceparents: Type.Array(Type.String()) },
    {
      description:
        'How many dependencies the task has, and the traces of some of them. Only set if the task has a trace',
    },
  ),
  instance: Type.Object(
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
  application: Type.String({
    description: "The application that the task's service or schedule belongs to",
  }),
  volumeTask: Type.Enum(['backup', 'restore'], {
    description:
      'Set if the worker must back up or restore volumes instead of starting `run`. Only a worker with the feature `volumeBackups` gets such a task',
  }),
  isTemporary: Type.Boolean({
    description: 'Set for the instance in which a restore loads a dump',
  }),
  preflight: Type.Record(Type.String(), Type.Unknown(), {
    description:
      "Set if the task is a preflight. The worker must prepare and check the service's run, but never start it",
  }),
  imageDigest: Type.String({
    description: 'The digest of the image that a preflight or a `beforeRollout` task must use',
  }),
  config: Type.Record(Type.String(), Type.Unknown(), {
    description: 'The files, references and secret variables that belong to the run of a service',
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
    description: "Identifies the attempt in reports, and serves as the attempt's fencing token",
  }),
  attempt: Type.Integer(),
  run: AssignedRunSchema,
  ...viewFields(WORKER_ROWS),
  ...Type.Partial(Type.Object(OptionalFields)).properties,
} satisfies Record<keyof Assignment, TSchema>);

export const StopRequestSchema = Type.Object({
  taskId: Type.String(),
  epoch: Type.Integer(),
  reason: Type.String({
    description: 'Why the attempt must stop: cancelled, timeout, deadline, drain or superseded',
  }),
  unlessStarted: Type.Optional(
    Type.Boolean({
      description:
        'Set for a prefetched attempt that should only be stopped if it has not started yet',
    }),
  ),
});

const termAndRevision = { term: Type.Integer(), revision: Type.Integer() };
const assignments = Type.Array(AssignmentSchema);
const stop = Type.Array(StopRequestSchema);
const histories = Type.Optional(
  Type.Array(Type.Object({ epoch: Type.Integer(), length: Type.Integer() }), {
    description:
      'The attempts whose history may have grown, each with the current length of its history',
  }),
);

/**
 * A line of a worker's stream. The first line is a `set` with all assignments of the node, and each
 * `change` adds to it. A worker ignores a line with an older term and revision than it has seen.
 */
export const AssignmentUpdateSchema = Type.Union([
  Type.Object({
    type: Type.Literal('set'),
    ...termAndRevision,
    assignments,
    stop,
    histories,
    /** The epochs of the assignments that did not fit into this line. */
    later: Type.Optional(Type.Array(Type.Integer())),
    volumes: Type.Optional(
      Type.Object({ create: Type.Array(VolumeRefSchema), delete: Type.Array(VolumeRefSchema) }),
    ),
  }),
  Type.Object({
    type: Type.Literal('change'),
    ...termAndRevision,
    start: assignments,
    stop,
    histories,
  }),
  Type.Object({ type: Type.Literal('heartbeat'), ...termAndRevision }),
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
