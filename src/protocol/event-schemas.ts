import { type Static, Type } from 'typebox';
import type { ChangeType, ChangeVerb } from '../model/event-types.js';
import { Id } from './schemas.js';

const TextOrNull = Type.Union([Type.String(), Type.Null()]);

/**
 * One change: who did what to which thing. `type` names the event: task.succeeded, node.lost,
 * token.removed.
 */
export const ChangeViewSchema = Type.Object({
  revision: Type.Integer(),
  place: Type.Integer(),
  atMs: Type.Number(),
  type: Type.Unsafe<ChangeType>(Type.String()),
  by: TextOrNull,
  verb: Type.String(),
  kind: Type.String(),
  id: Type.String(),
  node: TextOrNull,
  handler: TextOrNull,
  before: TextOrNull,
  after: TextOrNull,
});
export type ChangeView = Static<typeof ChangeViewSchema>;

const Word = Type.Optional(Type.String({ minLength: 1, maxLength: 256 }));

/** The filters of a list or stream of changes. All given ones must match. */
export const ChangeFilterFields = {
  by: Word,
  verb: Type.Optional(Type.Unsafe<ChangeVerb>(Type.String({ minLength: 1, maxLength: 256 }))),
  task: Type.Optional(Id),
  node: Type.Optional(Id),
  handler: Word,
  /** Types or kinds, separated by commas. */
  type: Word,
};

export const ChangesAnswerSchema = Type.Object({
  changes: Type.Array(ChangeViewSchema),
  cursor: TextOrNull,
  revision: Type.Integer(),
});
