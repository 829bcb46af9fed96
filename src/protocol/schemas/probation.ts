import { type Static, Type } from 'typebox';
import { HANDLER_STATES } from '../../model/services/probation.ts';
import { Nullable } from './common.ts';

const HandlerStateSchema = Type.Object({
  handler: Type.String(),
  state: Type.Enum(HANDLER_STATES, {
    description:
      '`failed`: the handler has had six strikes, or two tasks have had a `stepMismatch` on the new version and then continued on the old version. `comparing`: the rollout is waiting for this handler. `inconclusive`: tasks have failed on the new version, but there is no verdict. `working`: one or two tasks have succeeded there, and there was no strike. `passed`: three tasks have succeeded there since the latest strike. `untried`: no task has succeeded or failed on the new version',
  }),
  successes: Type.Integer({
    description: 'The successes on the new version since the latest strike. Three pass the handler',
  }),
  strikes: Type.Integer({
    description:
      "The failures on the new version while the old version worked, since the new version's latest success and after the warm-up. Six fail the rollout",
  }),
  isWarmingUp: Type.Boolean({
    description:
      'Whether the rollout is waiting, and the first failure is less than `update.warmUp` ago',
  }),
  error: Nullable(
    Type.String({
      description:
        "The latest error on the new version, unless the handler has passed. If that task's queue is outside the token's scope, this is null, and so is `taskId`",
    }),
  ),
  taskId: Nullable(Type.String({ description: 'The task that has failed with `error`' })),
});
export type HandlerProbationView = Static<typeof HandlerStateSchema>;

export const ProbationViewSchema = Type.Object(
  {
    version: Type.Integer({ description: 'The version that is or was on probation' }),
    hadOldWorker: Type.Boolean({ description: 'If this is false, nothing could be compared' }),
    handlers: Type.Array(HandlerStateSchema, { description: 'Sorted by name' }),
  },
  {
    description:
      'How each handler has done in the latest update. Missing until a worker of the new version has registered, and if that update has no probation. The list of all services has it only during the rollout',
  },
);
/**
 * How each handler has done on the new version of a service that runs workers.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type ProbationView = Static<typeof ProbationViewSchema>;
