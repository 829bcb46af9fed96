/*
 * A service that a deployment prunes keeps running until the deployment has succeeded, unless it is
 * in the way. Suppose that a file renames `proxy` to `edge`, and both use port 80. Then `proxy`
 * must stop first. It stops as late as possible, so that a failed migration causes no outage.
 */

import type { DeploymentPlan } from '../../../model/deployment.ts';
import {
  getVersion,
  listPortKinds,
  mustRunAlone,
  needsMigration,
  type Service,
  toInstanceSpec,
} from '../../../model/service.ts';
import { joinsNetwork } from '../../../model/services/addresses.ts';
import { addUsage, canPlace, fitsLoad } from '../../state/nodes/placement.ts';
import { ALL_SERVICES } from '../../state/queues/paused.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { isSlowToStop } from '../services/draining.ts';
import { findFittingNodes, isPreflightRunning } from '../services/preflights.ts';
import {
  findAwaitedDependency,
  findAwaitedMigration,
  findBeforeRollout,
} from '../services/rollout-gates.ts';
import { findEligibleNodes, getInstanceLoad, observeAll } from '../services/services.ts';
import { findLiveService, findPlan, isRolledOut, writeSameData } from './deployments.ts';

/** A rollout that has stood still for this long on full nodes is assumed to lack room. */
const PATIENCE_MS = 5000;

/** The pruned services that must stop now, so that the rollout of `service` can go on. */
export function listPrunedInTheWay(state: ClusterState, service: Service, nowMs: number): string[] {
  const plan = findPlan(state, service.application);
  if (plan === null || plan.prunedServices.length === 0) return [];
  if (state.paused.has(ALL_SERVICES) || !isReadyToStart(state, service)) return [];
  if (!plan.rollouts.some(({ id }) => id === service.id)) return [];

  const pruned = plan.prunedServices.flatMap((id) => findLiveService(state, id) ?? []);
  const rivals = pruned.filter(
    (other) =>
      sharesPortOrData(service, other) ||
      mayShareUndeclaredPort(service, other) ||
      mustNotOverlap(state, plan, service, other),
  );
  if (rivals.length > 0) return rivals.map(({ id }) => id);

  // The room of one service may be enough, so they are stopped one at a time.
  const isRoomComing = plan.prunedServices.some((id) => state.services.byId.get(id)?.isRemoving);
  if (isRoomComing || !isStandingStill(state, service, nowMs)) return [];
  return listRoomHolders(state, service, pruned).slice(0, 1);
}

/** Whether the service's next step is to start its own migration or an instance. */
function isReadyToStart(state: ClusterState, service: Service): boolean {
  const version = getVersion(service);
  if (isRolledOut(state, service)) return false;
  if (version.hold === undefined) return true;

  // A missing address does not count, because it may be the address of this very service.
  if (findAwaitedDependency(state, service) !== null) return false;
  return needsMigration(version) || findAwaitedMigration(state, service) === null;
}

function sharesPortOrData(service: Service, pruned: Service): boolean {
  const { template } = getVersion(service);
  const other = getVersion(pruned).template;
  const sharesPort = listPortKinds(template).some((kind) => listPortKinds(other).includes(kind));
  return sharesPort || writeSameData(template, other);
}

/**
 * A program can listen on a fixed port without declaring the port, if it has `maxSurge: 0`. When
 * such a program is renamed, the new service cannot start beside the pruned service.
 */
function mayShareUndeclaredPort(service: Service, pruned: Service): boolean {
  const isNewAndMigrated = service.stableVersion === null && getVersion(service).hold === undefined;
  return isNewAndMigrated && mayHaveUndeclaredPort(service) && mayHaveUndeclaredPort(pruned);
}

function mayHaveUndeclaredPort(service: Service): boolean {
  const version = getVersion(service);
  const { task, ports } = version.template;
  const hasOtherReason = ports.length > 0 || mustRunAlone(version);
  return service.update.maxSurge === 0 && !hasOtherReason && !joinsNetwork(task.run);
}

/** Any changed service may take over the work of an exclusive service, once it has been migrated. */
function mustNotOverlap(
  state: ClusterState,
  { rollouts }: DeploymentPlan,
  service: Service,
  pruned: Service,
): boolean {
  const version = getVersion(service);
  if (!getVersion(pruned).template.task.exclusive || needsMigration(version)) return false;
  if (version.hold?.removals?.includes(pruned.id)) return true;

  const services = rollouts.flatMap(({ id }) => findLiveService(state, id) ?? []);
  return !services.some((member) => needsMigration(getVersion(member)));
}

function isStandingStill(state: ClusterState, service: Service, nowMs: number): boolean {
  const patienceMs = Math.min(PATIENCE_MS, service.update.progressDeadline / 2);
  if (nowMs - service.rollout.progressAt < patienceMs) return false;
  if (isPreflightRunning(state, service)) return false;

  if (getVersion(service).hold !== undefined) {
    const migration = findBeforeRollout(state, service);
    if (migration !== null) return migration.status.state === 'pending';
    return findFittingNodes(state, service).length === 0;
  }

  return observeAll(state, service.id).every((observed) => {
    const { state: phase, instance } = observed;
    if (isSlowToStop(service, observed, nowMs)) return true;
    if (instance.version !== service.version) return phase !== 'stopping';
    return phase === 'pending' || phase === 'healthy';
  });
}

/** The pruned services on the nodes that are full, and that would have room without them. */
function listRoomHolders(state: ClusterState, service: Service, pruned: Service[]): string[] {
  const spec = toInstanceSpec(service, getVersion(service));
  const ids = pruned.map(({ id }) => id);
  const fitsWithoutPruned = (node: NodeEntry): boolean => {
    const load = getInstanceLoad(node, service.id);
    for (const { options, schedulingClass } of node.assigned.values()) {
      const isPruned = options.kind === 'instance' && ids.includes(options.serviceId ?? '');
      if (isPruned) addUsage(load, schedulingClass, -1);
    }
    return fitsLoad(node, spec, load);
  };

  const nodes = findEligibleNodes(state, spec).filter(
    (node) => !canPlace(node, spec) && fitsWithoutPruned(node),
  );
  return ids.filter((id) => nodes.some((node) => state.services.placesOn(node.id).has(id)));
}
