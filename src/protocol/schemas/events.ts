import { type Static, Type } from 'typebox';
import type { EventAction, EventType } from '../../model/event-types.js';
import { Id } from './common.js';
import { PreemptorSchema } from './tasks.js';

const TextOrNull = Type.Union([Type.String(), Type.Null()]);

/** Who did what to which entity. `type` is, for example, task.succeeded or node.lost. */
export const AuditEventSchema = Type.Object({
  revision: Type.Integer(),
  index: Type.Integer(),
  at: Type.Number(),
  type: Type.Unsafe<EventType>(Type.String()),
  actor: TextOrNull,
  action: Type.String(),
  /** Only `task.preempted` has it. */
  preemptedBy: Type.Optional(PreemptorSchema),
  kind: Type.String(),
  id: Type.String(),
  node: TextOrNull,
  handler: TextOrNull,
  queue: TextOrNull,
  before: TextOrNull,
  after: TextOrNull,
  reason: Type.Optional(
    Type.String({
      description: 'Why the run was skipped. Only `schedule.skipped` events have this field',
    }),
  ),
  version: Type.Optional(
    Type.Integer({
      description: 'The current version of the secret, if the event is about a secret',
    }),
  ),
  command: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The program that was run, in an `instance.exec` event. Admins and the user who ran the command also see its arguments',
    }),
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
  actor: FilterText,
  action: Type.Optional(Type.Unsafe<EventAction>(Type.String({ minLength: 1, maxLength: 256 }))),
  task: Type.Optional(Id),
  node: Type.Optional(Id),
  handler: FilterText,
  queue: Type.Optional(Id),
  /** Types or kinds, separated by commas. */
  type: FilterText,
};

export const AuditResponseSchema = Type.Object({
  events: Type.Array(AuditEventSchema),
  cursor: TextOrNull,
  revision: Type.Integer(),
});
