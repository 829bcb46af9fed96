import { type Static, Type } from 'typebox';
import { HANDLER_STATES } from '../../model/probation.js';
import { Nullable } from './common.js';

const HandlerStateSchema = Type.Object({
  handler: Type.String(),
  state: Type.Enum(HANDLER_STATES, {
    description:
      '`untried`: no task has succeeded or failed on the new version. `passed`: a task has succeeded there. `comparing`: tasks have failed there, and are being tried on the old version. `failed`: those tasks have succeeded on the old version. `inconclusive`: they have failed there too, or were too few. `notCompared`: there was no old worker',
  }),
  error: Nullable(
    Type.String({
      description:
        "The latest error on the new version. If the handler has failed in a queue outside the token's scope, this is null and `taskIds` is empty",
    }),
  ),
  taskIds: Type.Array(Type.String(), {
    description:
      'A few tasks that failed on the new version, and then succeeded on the old version',
  }),
});

export const ProbationViewSchema = Type.Object(
  {
    version: Type.Integer({ description: 'The version that is or was on probation' }),
    hadOldWorker: Type.Boolean({ description: 'If this is false, nothing could be compared' }),
    handlers: Type.Array(HandlerStateSchema, { description: 'Sorted by name' }),
  },
  {
    description:
      'How each handler has done in the latest update. Missing until a worker of the new version has registered, and if that update has no probation',
  },
);
/** How each handler has done on the new version of a service that runs workers. */
export type ProbationView = Static<typeof ProbationViewSchema>;
