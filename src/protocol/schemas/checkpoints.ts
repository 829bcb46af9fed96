import { type Static, Type } from 'typebox';
import { VIEW_KINDS } from '../../model/steps/history.ts';
import { MAX_NAME_CHARS } from '../../model/steps/names.ts';
import { Closed, Nullable, RequestId } from './common.ts';
import { BrotliPayloadSchema, PAYLOAD_FIELDS } from './run.ts';

export const CheckpointName = Type.String({ minLength: 1, maxLength: MAX_NAME_CHARS });
const CheckpointViewSchema = Type.Object({
  kind: Type.Enum(VIEW_KINDS, {
    description:
      'The kind of entry. A `failure` is a step that has failed for good. A `backoff` is a failed try of a step, with the wait for the next try. A `wait` waits for the signal with this name. A `value` was set with `setCheckpoint`. A `signal` has arrived, but no wait has taken it yet',
  }),
  name: Type.String(),
  createdAt: Type.Number(),
  until: Nullable(Type.Number({ description: 'When a sleep or wait ends at the latest' })),
  endedAt: Nullable(
    Type.Number({
      description: 'When the entry ended, or null while the handler is still waiting for it',
    }),
  ),
  workflowId: Nullable(Type.String({ description: 'The workflow that holds the children' })),
  tries: Nullable(Type.Integer({ description: 'How often a step has been tried so far' })),
  elapsedMs: Type.Integer({
    description: 'For a step, how long its body ran before `createdAt`. For other kinds, this is 0',
  }),
  wasAborted: Type.Optional(
    Type.Boolean({
      description:
        'True for a step that returned after a cancel had aborted its signal, so that its value may be incomplete',
    }),
  ),
  error: Nullable(Type.String({ description: 'Why a step, a wait or the children have failed' })),
  value: Type.Unknown(),
  ...PAYLOAD_FIELDS,
});
/** A step, wait, signal or value of a handler's task. Times are milliseconds since 1970. */
export type CheckpointView = Static<typeof CheckpointViewSchema>;
export const CheckpointsSchema = Type.Object({
  checkpoints: Type.Array(CheckpointViewSchema),
  open: Type.Array(CheckpointViewSchema, {
    description: 'The newest 100 waits that have not ended',
  }),
  steps: Type.Integer({ description: 'How many steps have finished' }),
  cursor: Nullable(Type.String({ description: 'The cursor for the page before this page' })),
});
export const SignalBodySchema = Closed({
  name: CheckpointName,
  requestId: RequestId,
  value: Type.Optional(Type.Unknown()),
  ...PAYLOAD_FIELDS,
  payload: Type.Optional(BrotliPayloadSchema),
});
