import { awaitsWorker } from '../../cluster/queries/services/awaited-workers.ts';
import { findDraining } from '../../cluster/queries/services/draining.ts';
import { countDesired, isAvailable, observeAll } from '../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { isWithin, type Scope } from '../../model/access/scope.ts';
import { toWallTime } from '../../model/dates.ts';
import {
  getVersion,
  type InstanceFailure,
  isRollingOut,
  type RolloutFailure,
  type Service,
} from '../../model/service.ts';
import { isIncompatible } from '../../model/services/probation.ts';
import { summarizeError } from '../../model/tasks/error-text.ts';
import type { ServiceSummary } from '../../protocol/schemas/services.ts';
import {
  ADVICE_FOR_GOOD_RELEASE,
  ADVICE_FOR_INCOMPATIBLE_RELEASE,
} from '../../protocol/text/probation.ts';
import { findObstacle } from '../../scheduler/services/obstacles.ts';
import type { Replica } from '../replica/replica.ts';
import { describeSecretFailure, listRotatedSecrets } from './secret-notes.ts';

/** The part of a service's summary that says how the service is doing. */
export type ServiceStatus = Pick<
  ServiceSummary,
  'id' | 'state' | 'version' | 'counts' | 'blocked' | 'rollout' | 'held'
>;

export const toDate = ({ state }: Replica, at: number): number =>
  toWallTime(state.clockSegments, at);

/**
 * `scope` lists the queues that the reader may see. Pass `instances` if they are already at hand.
 */
export function getServiceStatus(
  replica: Replica,
  service: Service,
  scope: Scope,
  instances = observeAll(replica.state, service.id),
): ServiceStatus {
  const { id, version } = service;
  const healthy = instances.filter(({ state }) => state === 'healthy');
  const nowMs = replica.clusterMs();
  // These instances have not been healthy for long enough to count as available.
  const unproven = healthy.filter(
    (observed) => !isAvailable(replica.state, service, observed, nowMs),
  );
  const draining = findDraining(service, instances, nowMs).size;
  const unregistered = unproven.filter(({ instance }) =>
    awaitsWorker(replica.state, service, instance),
  ).length;
  const counts = {
    desired: countDesired(replica.state, service),
    healthy: healthy.length,
    available: healthy.length - unproven.length,
    updated: healthy.filter(({ instance }) => instance.version === version).length,
    total: instances.filter(({ state }) => state !== 'failed' && state !== 'unknown').length,
    ...(draining > 0 && { draining }),
    ...(unregistered > 0 && { unregistered }),
  };

  const hasWork = counts.desired + counts.total > 0 || awaitsBeforeRollout(service);
  const isUpdating = isRollingOut(service) && hasWork;
  // A version is *held* while it waits to start its first instance.
  const isHeld = (isUpdating && getVersion(service).hold) || awaitsPreflight(service);

  let state: ServiceStatus['state'] = 'ready';
  if (service.isRemoving) state = 'removing';
  else if (isUpdating) state = 'updating';
  else if (isDegraded(service, counts, unproven)) state = 'degraded';

  return {
    id,
    state,
    version,
    counts,
    blocked: service.isRemoving
      ? null
      : findObstacle(replica.state, service, nowMs, scope, instances),
    rollout: describeRollout(replica, service, hasWork, scope),
    ...(isHeld && { held: true }),
  };
}

function isDegraded(
  service: Service,
  counts: ServiceStatus['counts'],
  unproven: ReturnType<typeof observeAll>,
): boolean {
  // An instance in a crash loop can be healthy for a moment.
  const restarted = unproven.filter(({ instance }) => instance.restarts > 0).length;
  // Without `replicas`, a service runs on each matching node, and is degraded if no node matches.
  const wanted = service.replicas === null ? Math.max(1, counts.desired) : counts.desired;
  return counts.healthy - restarted < wanted || service.rollout.state === 'failed';
}

/** The `beforeRollout` task must run even for a service without instances. */
function awaitsBeforeRollout(service: Service): boolean {
  const { hold, template } = getVersion(service);
  return Boolean(hold && template.beforeRollout);
}

/**
 * A preflight checks that the version could start on a node. A preflight that is being repeated
 * after a failure does not count.
 */
function awaitsPreflight(service: Service): boolean {
  return (service.preflights ?? []).some(
    ({ state, restarts, version }) =>
      state === 'unfinished' && restarts === 0 && version === service.version,
  );
}

function describeRollout(
  replica: Replica,
  service: Service,
  hasWork: boolean,
  scope: Scope,
): ServiceStatus['rollout'] {
  const { rollout } = service;
  // With no replicas there is nothing to roll out, though the stored rollout waits for an instance.
  const isIdle = service.replicas === 0 && !hasWork;
  const failure =
    rollout.failure && failureView(replica, withoutForeignTasks(rollout.failure, scope));
  const secrets = listRotatedSecrets(service);

  return {
    state: isIdle && rollout.state === 'progressing' ? 'complete' : rollout.state,
    failures: rollout.failures,
    startedAt: toDate(replica, rollout.startedAt),
    failure: failure && {
      ...failure,
      reason: [failure.reason, ...listFailureAdvice(replica.state, service)].join('. '),
    },
    ...(secrets.length > 0 && { secrets }),
  };
}

/** The sentences that follow the reason of a failed rollout, and say what may help. */
export function listFailureAdvice(state: ClusterState, service: Service): string[] {
  const advice = describeSecretFailure(state, service);
  const hasFailedProbation = service.rollout.failure?.queues !== undefined;
  if (!hasFailedProbation) return advice;

  const hasMismatches = service.probation?.tallies.some(isIncompatible);
  return [...advice, hasMismatches ? ADVICE_FOR_INCOMPATIBLE_RELEASE : ADVICE_FOR_GOOD_RELEASE];
}

const HIDDEN_REASON =
  'an error in tasks of queues that your token cannot see, which an unlimited token can show';

/** The worker of one team's service may have run, and failed, the tasks of another team. */
export function withoutForeignTasks<Failure extends Pick<RolloutFailure, 'queues' | 'reason'>>(
  { queues = [], ...failure }: Failure,
  scope: Scope,
) {
  return { ...failure, reason: isWithin(queues, scope) ? failure.reason : HIDDEN_REASON };
}

/** Shortens the reason so that it fits into a sentence. The instance's task has the stack trace. */
export const failureView = <T extends Pick<InstanceFailure, 'at' | 'reason'>>(
  replica: Replica,
  failure: T,
) => ({
  ...failure,
  at: toDate(replica, failure.at),
  reason: summarizeError(failure.reason),
});
