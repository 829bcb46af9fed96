/** The schemas for the deployments of applications (src/model/deployment.ts). */

import { type Static, Type } from 'typebox';
import { DEPLOYMENT_STATES, FAILURE_CAUSES, KEPT_REASONS } from '../../model/deployment.ts';
import { Closed, Nullable, RequestId } from './common.ts';

const DeploymentChangeSchema = Type.Object({
  kind: Type.Enum(['service', 'schedule']),
  id: Type.String(),
  action: Type.Enum(['create', 'update', 'remove']),
  fields: Type.Array(Type.String(), {
    description: 'The names of up to eight fields that the file has changed, such as `image`',
  }),
  version: Nullable(
    Type.Integer({ description: 'The version that the deployment has given to the service' }),
  ),
  kept: Nullable(
    Type.Object(
      { code: Type.Enum(KEPT_REASONS), text: Type.String() },
      {
        description:
          'Set if this part was left as it is, for example a database that did not go back with the other services',
      },
    ),
  ),
  now: Nullable(
    Type.Object(
      { version: Nullable(Type.Integer()), runs: Type.String() },
      {
        description:
          'What the part is set to run at the time of the request. It is null if the part does not exist, is being removed, or has no version that may start',
      },
    ),
  ),
});

export const DeploymentViewSchema = Type.Object({
  application: Type.String(),
  number: Type.Integer({ description: "Counts the application's deployments, from 1" }),
  state: Type.Enum(DEPLOYMENT_STATES, {
    description:
      'After a failure, a deployment is `rollingBack` while its services return, and then `failed`. It is `superseded` if a later deployment began before it had ended',
  }),
  rollbackTo: Nullable(
    Type.Integer({
      description:
        'For a rollback, the deployment to which it returns. 0 stands for what ran before the first recorded deployment',
    }),
  ),
  author: Type.String({ description: 'Who began the deployment, like the `actor` of an event' }),
  startedAt: Type.Number(),
  finishedAt: Nullable(Type.Number()),
  changes: Type.Array(DeploymentChangeSchema),
  failure: Nullable(
    Type.Object({
      cause: Type.Enum(FAILURE_CAUSES, {
        description:
          "Whether the service's rollout has failed, or a user has rolled back or removed the service",
      }),
      serviceId: Type.String(),
      version: Type.Integer(),
      instanceId: Nullable(
        Type.String({ description: 'The instance, preflight or migration that has failed' }),
      ),
      nodeId: Nullable(Type.String()),
      at: Type.Number(),
      reason: Type.String(),
      output: Type.String({ description: 'The last output of the task that has failed' }),
    }),
  ),
});
/**
 * The changes of one `apply` or rollback to an application, and their outcome.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type DeploymentView = Static<typeof DeploymentViewSchema>;

export const DeploymentsResponseSchema = Type.Object({
  deployments: Type.Array(DeploymentViewSchema, { description: 'Newest first' }),
  rollbackTargets: Type.Array(Type.Integer(), {
    description: 'The deployments to which the application can be rolled back, newest first',
  }),
  revision: Type.Integer(),
});

export const RollbackApplicationBodySchema = Closed({
  to: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description:
        'The number of the deployment to return to. Default: the previous successful deployment',
    }),
  ),
  requestId: RequestId,
});
