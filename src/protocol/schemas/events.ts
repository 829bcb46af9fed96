import { type Static, Type } from 'typebox';
import type { EventAction, EventType } from '../../model/event-types.ts';
import { Id, Nullable } from './common.ts';
import { PreemptorSchema } from './tasks.ts';

const TextOrNull = Nullable(Type.String());

/** Who did what to which entity. `type` is, for example, task.succeeded or node.lost. */
export const AuditEventSchema = Type.Object({
  revision: Type.Integer(),
  /** The event's position among the events of the same revision, starting at 0. */
  index: Type.Integer(),
  at: Type.Number(),
  type: Type.Unsafe<EventType>(Type.String()),
  /**
   * A token's name, `worker NODE`, `manager NAME` or `anybody`. Null if the managers decided it.
   */
  actor: TextOrNull,
  /** The command that caused the event, or another cause such as `deadline`. */
  action: Type.String(),
  /** Only `task.preempted` has it. */
  preemptedBy: Type.Optional(PreemptorSchema),
  /** The kind of entity that `id` names, such as task, node or token. */
  kind: Type.String(),
  id: Type.String(),
  node: TextOrNull,
  handler: TextOrNull,
  queue: TextOrNull,
  /**
   * The entity's state before the event. Null if it did not exist, has no state, or is unchanged.
   */
  before: TextOrNull,
  after: TextOrNull,
  reason: Type.Optional(
    Type.String({
      description:
        'For `schedule.skipped`, why the run was skipped. `node.draining` has it if the deadline of a drain was postponed',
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
