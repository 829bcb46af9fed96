/**
 * A rollout cannot notice that a version breaks a rare job, or a task that wakes up later. If a queue
 * begins to fail within a day of a deployment of its workers, the alert names that deployment.
 */
import { listVersionHandlers } from '../../cluster/queries/services/instance-workers.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import { getLatest } from '../../model/deployment.ts';
import { getVersion, type Service } from '../../model/service.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { FailingQueue } from '../shared/queues/recorder.ts';

const RECENT_MS = 24 * 3_600_000;

/** Returns the sentences to add to `queueFailing`, or an empty string. PERF: O(services). */
export function describeRecentDeployment(
  state: ClusterState,
  { name, since, handler }: FailingQueue,
  nowMs: ClusterTime,
  scope: Scope,
): string {
  const handlers = new Set([handler]);
  for (const { run } of state.queues.byName.get(name)?.classes ?? []) {
    if (run.type === 'handler') handlers.add(run.name);
  }

  const [service] = [...state.services.byId.values()]
    .filter((each) => inScope(scope, each.queue) && wasUpdatedBefore(each, since))
    .filter((each) => listVersionHandlers(state, each).some((served) => handlers.has(served)))
    .sort((a, b) => getVersion(b).createdAt - getVersion(a).createdAt);
  if (service === undefined) return '';

  const ageMs = nowMs - getVersion(service).createdAt;
  const { update, rollback } = describeUpdate(state, service);
  // The extra hour keeps the command right for somebody who reads the message later.
  const retry = shell`quorate retry --state failed --queue ${name} --since ${Math.ceil(ageMs / 3_600_000) + 1}h`;
  return ` ${update} changed the queue's workers ${formatDuration(ageMs)} ago. If that is the cause, run ${rollback}, and then ${retry}.`;
}

/** A first version has nothing to return to, and an older version has already been returned to. */
function wasUpdatedBefore(service: Service, at: ClusterTime): boolean {
  const version = getVersion(service);
  const isUpdate = service.versions.length > 1 && version === service.versions.at(-1);
  return isUpdate && version.createdAt <= at && at - version.createdAt < RECENT_MS;
}

function describeUpdate({ deployments }: ClusterState, { id, version, application }: Service) {
  const history = deployments.byApplication.get(application ?? '');
  const deployment = history?.deployments.find(({ changes }) =>
    changes.some((change) => change.id === id && change.version === version),
  );

  // After a later deployment, a rollback of the application would undo only that later deployment.
  const isLatest = history !== undefined && deployment === getLatest(history);
  return {
    update: deployment
      ? `Deployment ${deployment.number} of ${application}`
      : `Version ${version} of service ${id}`,
    rollback:
      isLatest && application !== undefined && deployment?.state !== 'failed'
        ? shell`quorate applications rollback ${application}`
        : shell`quorate services rollback ${id}`,
  };
}
