/** The lines of the NDJSON responses, for the OpenAPI document. */
import { type TSchema, Type } from 'typebox';
import { WORKER_ROWS } from '../../model/options/task.ts';
import { Nullable } from './common.ts';
import { AuditEventSchema } from './events.ts';
import { viewFields } from './options.ts';
import { RunSchema } from './run.ts';
import { VolumeRefSchema } from './volumes.ts';
import { type Assignment, AssignmentFields } from './workers.ts';

const [program, container, handler] = RunSchema.anyOf;

/** Like the `run` of a request, but open for new fields. */
export const AssignedRunSchema = Type.Union([
  Type.Object({ ...program.properties, cwd: Nullable(Type.String()) }),
  Type.Object(container.properties),
  Type.Object(handler.properties),
]);

export const AssignmentSchema = Type.Object({
  taskId: Type.String(),
  epoch: Type.Integer({
    description: "Identifies the attempt in reports, and serves as the attempt's fencing token",
  }),
  attempt: Type.Integer(),
  run: AssignedRunSchema,
  ...viewFields(WORKER_ROWS),
  ...Type.Partial(Type.Object(AssignmentFields)).properties,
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
