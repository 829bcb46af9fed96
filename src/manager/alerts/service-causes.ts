/*
 * Tells whether a service lacks its instances for a harmless reason, or because something is
 * broken.
 */
import { isDown, isRepair } from '../../cluster/queries/services/outages.ts';
import {
  MAX_BACKOFF_MS,
  type ObservedInstance,
  observeAll,
} from '../../cluster/queries/services/services.ts';
import { isOffApplicationNode, isSuitable } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import { getVersion, type Service, toInstanceSpec } from '../../model/service.ts';
import type { ClusterTime } from '../../model/time.ts';
import { isStoppedOnPurpose } from '../membership/scrape-targets.ts';
import type { ServiceStatus } from '../summaries/services.ts';

/**
 * - lastNodeLost: a global service, which runs on every suitable node, has lost its last node.
 * - notRepaired: the service was down before its update began, and is still down.
 * - startOverdue: an update has no healthy instance, and the time for a start is over.
 * - stopOverdue: an update has no healthy instance, because it waits for an instance to stop.
 * - oldVersionUnhealthy: an update lacks instances, because those of the old version have failed.
 * - recycling: instances have exited on purpose, in order to be replaced. That is harmless.
 */
type Cause =
  | 'lastNodeLost'
  | 'notRepaired'
  | 'startOverdue'
  | 'stopOverdue'
  | 'oldVersionUnhealthy'
  | 'recycling';

export interface DiagnosedService extends ServiceStatus {
  /** Set if the counts of the service's instances would give a wrong impression. */
  readonly cause: Cause | null;
}

export function findCause(
  state: ClusterState,
  service: Service,
  status: ServiceStatus,
  nowMs: ClusterTime,
): Cause | null {
  const { desired, healthy } = status.counts;

  const isGlobalWithoutNode = service.replicas === null && desired === 0 && healthy === 0;
  if (isGlobalWithoutNode && hasLostLastNode(state, service)) return 'lastNodeLost';

  const isRepairing = status.state === 'updating' && isRepair(service);
  if (isRepairing && isDown(state, service, nowMs)) return 'notRepaired';

  const isShortInUpdate = status.state === 'updating' && healthy < desired;
  if (isShortInUpdate) return findCauseInUpdate(state, service, healthy, nowMs);

  const isDegraded = status.state === 'degraded';
  return isDegraded && isOnlyRecycling(state, service, desired, nowMs) ? 'recycling' : null;
}

/** The nodes on which the service could run if they were ready. */
export function listSuitableNodes({ nodes }: ClusterState, service: Service): NodeEntry[] {
  const spec = toInstanceSpec(service, getVersion(service));
  return [...nodes.values()].filter(
    (node) => isSuitable(node, spec) && !isOffApplicationNode(node, spec),
  );
}

/**
 * For a global service without any node: whether the last node died, instead of leaving on purpose.
 */
function hasLostLastNode(state: ClusterState, service: Service): boolean {
  const [last] = listSuitableNodes(state, service).sort((a, b) => b.updatedAt - a.updatedAt);
  return last?.state === 'lost' && !isStoppedOnPurpose(last);
}

/** An update may lack instances for as long as a start may take, which is its `healthyDeadline`. */
function findCauseInUpdate(
  state: ClusterState,
  service: Service,
  healthy: number,
  nowMs: ClusterTime,
): Cause | null {
  const all = observeAll(state, service.id);
  const hasLasted = (since: ClusterTime): boolean =>
    nowMs - since >= service.update.healthyDeadline;

  if (healthy === 0) {
    if (hasLasted(service.rollout.startedAt) && isStartOverdue(service, all, hasLasted))
      return 'startOverdue';

    // The time of a stop is unknown if a user or a worker has begun it.
    const isSlowToStop = ({ state, instance }: ObservedInstance): boolean =>
      state === 'stopping' && hasLasted(instance.stopRequestedAt ?? service.rollout.startedAt);
    if (all.some(isSlowToStop)) return 'stopOverdue';
  }

  const isOldAndUnhealthy = ({ state, instance: { version, status } }: ObservedInstance): boolean =>
    version !== service.version &&
    (state === 'unhealthy' || state === 'starting') &&
    status !== null &&
    hasLasted(status.since);
  return all.some(isOldAndUnhealthy) ? 'oldVersionUnhealthy' : null;
}

/**
 * For a service that is being updated: whether the new version has used up its declared time to
 * start.
 */
function isStartOverdue(
  service: Service,
  all: readonly ObservedInstance[],
  hasLasted: (since: ClusterTime) => boolean,
): boolean {
  const { rollout, version, stableVersion } = service;
  const wasServing = stableVersion !== null && !rollout.startsFromZero;

  // An image's own check can declare a longer start period, which only the worker knows. The worker
  // will report the instance as unhealthy when that period is over.
  const { task, healthCheck } = getVersion(service).template;
  const mayUseImageCheck = task.run.type === 'container' && healthCheck === null;

  const isOverdue = ({ state, instance: { status, createdAt } }: ObservedInstance): boolean => {
    if (state === 'unhealthy' || state === 'failed') return true;
    if (state !== 'starting') return false;
    // An instance has no status while its image is pulled. An update pulls before it stops anything,
    // so a long pull is an outage only if the service has lost its old instances.
    if (status === null) return wasServing && hasLasted(createdAt);
    return !mayUseImageCheck && hasLasted(status.since);
  };

  const hasFailed = service.failures.some(
    (failure) => failure.version === version && failure.at >= rollout.startedAt,
  );
  const current = all.filter(({ instance }) => instance.version === version);
  return hasFailed || current.some(isOverdue);
}

/**
 * Whether all missing instances have recycled themselves, and their replacements are starting in
 * time. Such an exit is the only end of an instance that leads to a restart without leaving a
 * failure.
 */
function isOnlyRecycling(
  state: ClusterState,
  service: Service,
  desired: number,
  nowMs: ClusterTime,
): boolean {
  const { healthyDeadline, minHealthyTime } = service.update;
  const isRecent = (at: ClusterTime): boolean => nowMs - at < healthyDeadline + minHealthyTime;

  // The replacement of a crashed instance is created after a backoff, so it is younger than the
  // failure.
  const hasFailedLately = service.failures.some(({ at }) => isRecent(at + MAX_BACKOFF_MS));
  if (hasFailedLately) return false;

  // `restarts` counts the predecessors that have ended in a row. So a recycled instance appears as
  // `failed` with no restarts, and its replacement has one restart.
  const isFine = ({ state, instance }: ObservedInstance): boolean => {
    if (state === 'healthy') return true;
    if (state === 'failed') return instance.restarts === 0 && isRecent(instance.failedAt);
    const isStarting = state === 'pending' || state === 'starting';
    return isStarting && instance.restarts === 1 && isRecent(instance.createdAt);
  };
  const all = observeAll(state, service.id);
  return all.length >= Math.max(1, desired) && all.every(isFine);
}
