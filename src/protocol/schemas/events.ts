import { type Static, Type } from 'typebox';
import type { EventType, EventAction } from '../../model/event-types.js';
import { Id } from './common.js';

const TextOrNull = Type.Union([Type.String(), Type.Null()]);

/** Who did what to which entity. `type` is, for example, task.succeeded or node.lost. */
export const AuditEventSchema = Type.Object({
  revision: Type.Integer(),
  index: Type.Integer(),
  at: Type.Number(),
  type: Type.Unsafe<EventType>(Type.String()),
  actor: TextOrNull,
  action: Type.String(),
  kind: Type.String(),
  id: Type.String(),
  node: TextOrNull,
  handler: TextOrNull,
  queue: TextOrNull,
  before: TextOrNull,
  after: TextOrNull,
  reason: Type.Optional(
    Type.String({ description: 'For schedule.skipped: why the run was skipped' }),
  ),
});
/**
 * Who did what to which entity, with its state `before` and `after`. `at` is in milliseconds since
 * 1970.
 */
export type AuditEvent = Static<typeof AuditEventSchema>;

const FilterText = Type.Optional(Type.String({ minLength: 1, maxLength: 256 }));

/** The filters of a list or stream of events. All given ones must match. */
export const EventFilterFields = {
  /** Who caused it: the name of a token, `worker NODE`, `manager NAME` or `anybody`. */
  actor: FilterText,
  /** What caused it, such as `submit`, `cancel` or `deadline`. */
  action: Type.Optional(Type.Unsafe<EventAction>(Type.String({ minLength: 1, maxLength: 256 }))),
  /** The id of a task. */
  task: Type.Optional(Id),
  /** The id of a node, for its own events and those of the attempts on it. */
  node: Type.Optional(Id),
  /** The name of the handler that the task runs. */
  handler: FilterText,
  /** The name of a queue, for its own events and those of what belongs to it. */
  queue: Type.Optional(Id),
  /** Types or kinds, separated by commas. */
  type: FilterText,
};

export const AuditResponseSchema = Type.Object({
  events: Type.Array(AuditEventSchema),
  cursor: TextOrNull,
  revision: Type.Integer(),
});
