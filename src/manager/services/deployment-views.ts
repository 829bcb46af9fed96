/** Shows the deployments of an application, without the parts that are outside a token's scope. */

import { findLiveService } from '../../cluster/queries/deployments/deployments.ts';
import { adviseOnWaiting } from '../../cluster/queries/deployments/migration-order.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { canSee, inScope, type Scope } from '../../model/access/scope.ts';
import type {
  Deployment,
  DeploymentChange,
  DeploymentFailure,
  KeptReason,
} from '../../model/deployment.ts';
import type { ScheduleId } from '../../model/ids.ts';
import { asRunning, getVersion } from '../../model/service.ts';
import type { DeploymentView } from '../../protocol/schemas/deployments.ts';
import { findIntervention } from '../../protocol/text/deployments.ts';
import { formatRun } from '../../protocol/text/run.ts';
import type { Replica } from '../replica/replica.ts';
import {
  failureView,
  listFailureAdvice,
  toDate,
  withoutForeignTasks,
} from '../summaries/services.ts';
import { describeRun } from './views.ts';

/** Each deployment in a list repeats what its parts run, and a command can be very long. */
const MAX_RUN_CHARS = 200;

const KEPT_TEXTS: Record<KeptReason, string> = {
  singleWriter:
    'it was not taken back, because it is the only writer of its data, and its new code may have changed that data',
  dataTakenOver:
    'it was not taken back, because a service with other code has taken over its data, and may have changed that data',
  noEarlierVersion: 'it has no earlier version that has worked',
  changedByUser: 'it was left alone, because somebody has changed it in the meantime',
  timePassed: 'it was left alone, because the only time at which it was to run has passed',
};

export function toDeploymentView(
  replica: Replica,
  application: string,
  deployment: Deployment,
  scope: Scope,
): DeploymentView {
  const { number, state, rollbackTo, author, startedAt, finishedAt, failure } = deployment;
  const changes = deployment.changes.filter(({ queues }) =>
    queues.every((queue) => inScope(scope, queue)),
  );
  const visibleIds = new Set(changes.flatMap(({ kind, id }) => (kind === 'service' ? id : [])));

  return {
    application,
    number,
    state,
    rollbackTo,
    author,
    startedAt: toDate(replica, startedAt),
    finishedAt: finishedAt === null ? null : toDate(replica, finishedAt),
    changes: changes.map((change) => ({
      kind: change.kind,
      id: change.id,
      action: change.action,
      fields: [...change.fields],
      version: change.version,
      kept: change.kept && {
        code: change.kept,
        text: describeKept(change.kept, findIntervention(failure, change)),
      },
      now: describeNow(replica.state, change, scope),
    })),
    failure: failure && describeFailure(replica, withoutForeignTasks(failure, scope), visibleIds),
  };
}

const describeKept = (reason: KeptReason, intervention: string | null): string =>
  intervention === null ? KEPT_TEXTS[reason] : `it was ${intervention}, and stays that way`;

/** Adds advice to the reason. Returns null if the service that has failed is not visible. */
function describeFailure(
  replica: Replica,
  { waitingIds = [], ...failure }: DeploymentFailure,
  visibleIds: ReadonlySet<string>,
) {
  const { serviceId } = failure;
  if (!visibleIds.has(serviceId)) return null;

  const view = failureView(replica, failure);
  const advice = adviseOnWaiting(
    serviceId,
    waitingIds.filter((id) => visibleIds.has(id)),
  );
  // Other advice holds only for as long as the service still has this failure.
  const service = findLiveService(replica.state, serviceId);
  if (service?.rollout.failure?.at === failure.at)
    advice.push(...listFailureAdvice(replica.state, service));
  return { ...view, reason: [view.reason, ...advice].join('. ') };
}

function describeNow(state: ClusterState, { kind, id }: DeploymentChange, scope: Scope) {
  if (kind === 'schedule') {
    const task = state.schedules.get(id as ScheduleId)?.task;
    if (task === undefined || !canSee(scope, task)) return null;
    return { version: null, runs: formatRun(task.run).slice(0, MAX_RUN_CHARS) };
  }

  const service = findLiveService(state, id);
  if (service === null || !inScope(scope, service.queue)) return null;
  const version = getVersion(asRunning(service));
  if (version.hold !== undefined) return null;
  return { version: version.number, runs: describeRun(version).slice(0, MAX_RUN_CHARS) };
}
