/*
 * A rollout is *overdue* if it has made no progress for `progressDeadline`, for example because the
 * new version fits on no node. The time starts again after a pause or an outage of the managers. A
 * rollout is not overdue while it waits for something that has a deadline of its own.
 */

import { listPrunedInTheWay } from '../../cluster/queries/deployments/pruned-services.ts';
import { awaitsWorker } from '../../cluster/queries/services/awaited-workers.ts';
import { isPreflightRunning } from '../../cluster/queries/services/preflights.ts';
import {
  findAwaitedService,
  findBeforeRollout,
  isInCycle,
  waitsForDeployment,
} from '../../cluster/queries/services/rollout-gates.ts';
import type { ObservedInstance } from '../../cluster/queries/services/services.ts';
import { listPossibleSubmitters } from '../../cluster/queries/services/standby-workers.ts';
import { listOtherMembers } from '../../cluster/queries/services/update-groups.ts';
import {
  findCurrentProbation,
  getVersion,
  isRollingOut,
  type Service,
} from '../../model/service.ts';
import { getLatestWaitEnd } from '../../model/services/probation.ts';
import { formatExactDuration } from '../../model/text/durations.ts';
import { ServiceFacts } from './facts.ts';
import { Room } from './free-capacity.ts';
import { findObstacle } from './obstacles.ts';
import type { ServiceContext } from './spread.ts';

/**
 * The services of an update group wait for each other, so progress of any member counts for all.
 */
export function isOverdue(facts: ServiceFacts): boolean {
  const { context, service } = facts;
  if (!isStalled(facts)) return false;

  return listOtherMembers(context.state, service.id).every((member) => {
    const isAtGate = getVersion(member).hold !== undefined;
    if (hasRolloutWork(member) && !isAtGate) return isStalled(new ServiceFacts(context, member));
    return context.nowMs - member.rollout.progressAt >= service.update.progressDeadline;
  });
}

/**
 * Like `isOverdue`, for a version that may not start instances yet, because it waits at its *gate*
 * for a dependency or for its `beforeRollout` task.
 */
export function isGateOverdue(context: ServiceContext, service: Service): boolean {
  const { state, nowMs } = context;
  if (service.rollout.state !== 'progressing' || !isPastDeadline(context, service)) return false;

  const status = findBeforeRollout(state, service)?.status;
  if (status === undefined) {
    if (waitsForDeployment(state, service)) return false;
    const waitsForOtherRollout =
      findAwaitedService(state, service)?.problem === 'is being rolled out';
    return !waitsForOtherRollout || isInCycle(state, service);
  }

  // If the `beforeRollout` task has lost its node, it gets the full time to find another node.
  const lostAt = status.attempts.findLast(({ outcome }) => outcome === 'lost')?.finishedAt ?? 0;
  return status.state === 'pending' && nowMs - lostAt >= service.update.progressDeadline;
}

export function describeOverdue({ state, nowMs }: ServiceContext, service: Service): string {
  const cause =
    findObstacle(state, service, nowMs, [service.queue]) ?? 'its instances do not stay healthy';
  return `no progress for ${formatExactDuration(service.update.progressDeadline)}: ${cause}`;
}

const hasRolloutWork = (service: Service): boolean =>
  isRollingOut(service) && service.replicas !== 0;

function isPastDeadline(context: ServiceContext, service: Service): boolean {
  const { state, nowMs, outageEndedAt, pausedAt } = context;
  if (isPreflightRunning(state, service)) return false;

  const migratedAt = (getVersion(service).hold?.migrations ?? []).map(
    ({ id }) => state.services.byId.get(id)?.lastMigration?.finishedAt ?? 0,
  );
  const probation = findCurrentProbation(service);
  const since = Math.max(
    service.rollout.progressAt,
    outageEndedAt,
    pausedAt,
    ...migratedAt,
    ...listPossibleSubmitters(state, service).map(({ rollout }) => rollout.progressAt),
    probation === null ? 0 : getLatestWaitEnd(probation),
  );
  if (!hasRolloutWork(service) || nowMs - since < service.update.progressDeadline) return false;
  // The time will start again when the leader stops a pruned service that is in the way.
  return listPrunedInTheWay(state, service, nowMs).length === 0;
}

/** Whether this service is overdue, leaving its update group aside. */
function isStalled(facts: ServiceFacts): boolean {
  if (!isPastDeadline(facts.context, facts.service)) return false;

  const busy = facts.instances.filter((observed) => isStartingOrStopping(facts, observed));
  const areAllDraining = busy.every((observed) => facts.draining.has(observed));
  return areAllDraining && !needsRoomOf(facts, busy);
}

/** Whether the desired version lacks room that it will get when these instances have ended. */
function needsRoomOf(facts: ServiceFacts, draining: readonly ObservedInstance[]): boolean {
  if (draining.length === 0) return false;

  const roomLater = new Room(facts.context.state, facts.service, facts.version);
  for (const observed of draining) roomLater.assumeEnded(observed);
  return facts.instances.some(({ state, nodeId }) => {
    if (state !== 'pending') return false;
    return nodeId === null ? roomLater.fitsAnywhere() : roomLater.fitsOn(nodeId);
  });
}

/** A stop that is stuck and a start in a crash loop do not count, because they may never end. */
function isStartingOrStopping(facts: ServiceFacts, observed: ObservedInstance): boolean {
  const { id, status, restarts } = observed.instance;
  if (observed.state === 'stopping') return facts.context.state.tasks.get(id)?.status.stuckAt === 0;

  const { context, service } = facts;
  const isWorkerStarting =
    observed.state === 'healthy' &&
    context.nowMs - (status?.since ?? 0) < service.update.healthyDeadline &&
    awaitsWorker(context.state, service, observed.instance);
  const isStarting =
    isWorkerStarting || (observed.state === 'starting' && status?.health !== 'waiting');
  return isStarting && facts.isCurrent(observed) && restarts <= facts.service.update.maxFailures;
}
