import {
  awaitsAdoption,
  findEligibleNodes,
  hasWorked,
  isExempt,
  isLeaving,
  type ObservedInstance,
} from '../../cluster/queries/services.js';
import { matches } from '../../cluster/state/fit.js';
import type { TaskEntry } from '../../cluster/state/state.js';
import type { NodeId } from '../../model/ids.js';
import type { ServiceVersion } from '../../model/service.js';
import { MAX_CHANGES, type Plan } from './plan.js';
import { groupBy } from '../../model/multimap.js';

/** Keeps one instance on each matching node. Returns whether the service is as it should be. */
export function planGlobal(plan: Plan): boolean {
  const { service, fallback } = plan;
  const { state } = plan.context;
  const { maxSurge, maxUnavailable } = plan.update;
  const byNode = groupBy(plan.all, (each) => each.nodeId);
  const restored = fallback === null ? null : startFallback(plan, fallback, byNode);
  const nodeIds = new Set(findEligibleNodes(state, plan.spec).map(({ id }) => id));
  let surge = 0;
  // An unhealthy instance is replaced like one that serves, but no healthy one is stopped meanwhile.
  const lacking = { healthy: 0, unhealthy: 0 };
  let exempt = 0;
  for (const nodeId of nodeIds) {
    const instances = byNode.get(nodeId) ?? [];
    surge += Math.max(0, plan.live(instances).length - 1);
    if (instances.some((each) => plan.isServing(each))) continue;
    if (isExempt(state, service, nodeId)) exempt++;
    else lacking.healthy++;
    const isReplacing = (each: ObservedInstance): boolean =>
      each.state === 'stopping' || (plan.isCurrent(each) && each.state !== 'unhealthy');
    if (instances.length === 0 || instances.some(isReplacing)) lacking.unhealthy++;
  }
  plan.minHealthy = Math.max(0, nodeIds.size - exempt - maxUnavailable);
  let updated = 0;
  let isComplete = true;
  for (const nodeId of nodeIds) {
    const instances = byNode.get(nodeId) ?? [];
    const [current, ...extra] = plan
      .active(instances)
      .filter((each) => plan.isCurrent(each))
      .sort((a, b) => Number(plan.isAvailable(b)) - Number(plan.isAvailable(a)));
    const isUpdated = current !== undefined && plan.isAvailable(current);
    const failed = instances.find((each) => each.state === 'failed' && plan.isCurrent(each));
    if (isUpdated) updated++;
    else if (!isExempt(state, service, nodeId)) isComplete = false;
    // An update that was interrupted leaves two old instances, which use up the surge.
    const [, ...doubles] = plan
      .active(instances)
      .filter((each) => !plan.isCurrent(each) && each.state === 'healthy')
      .sort((a, b) => a.instance.createdAt - b.instance.createdAt);
    for (const each of [...extra, ...doubles.filter((one) => plan.room().fitsInstead(one))])
      plan.stop(each, 'its node has another instance');
    for (const each of plan.active(instances)) {
      if (plan.isCurrent(each)) continue;
      const kind = each.state === 'healthy' || each.state === 'unhealthy' ? each.state : null;
      const isStandIn =
        plan.isFallback(each) &&
        (each.state !== 'pending' || plan.room(plan.versionOf(each)).fits(nodeId));
      if (!isUpdated && (kind !== null || isStandIn)) {
        if (kind !== null && lacking[kind] >= maxUnavailable) continue;
        // Only time shows whether it has recovered. Then its node counts as lacking once it stops.
        const isInDoubt = kind === 'healthy' && isExempt(state, service, nodeId);
        if (isInDoubt && !hasWorked(service, each, plan.context.nowMs)) continue;
        if (!plan.room().fitsInstead(each)) continue;
        if (kind !== null) lacking[kind]++;
      }
      plan.stopOutdated(each);
    }
    if (current !== undefined) {
      if (failed !== undefined) plan.forgotten.add(failed.instance.id);
      continue;
    }
    const live = plan.live(instances);
    const mustWait =
      restored?.has(nodeId) ||
      !plan.room().nodes.has(nodeId) ||
      (failed !== undefined && !plan.isDue(failed)) ||
      live.some((each) => plan.isCurrent(each)) ||
      (live.length > 0 && surge >= maxSurge) ||
      plan.starts.length >= (plan.maxStarts && MAX_CHANGES);
    if (mustWait) continue;
    if (live.length > 0) surge++;
    if (failed !== undefined) plan.forgotten.add(failed.instance.id);
    const restarts = (failed?.instance.restarts ?? -1) + 1;
    plan.starts.push({ version: service.version, nodeId, zone: null, restarts });
  }
  isComplete &&= updated > 0;
  for (const each of plan.all)
    if (!nodeIds.has(each.nodeId as NodeId)) planStray(plan, each, isComplete);
  return isComplete && plan.live().every((each) => plan.isCurrent(each));
}

/** Starts the old version on nodes that have lost it and cannot run the new one. Returns those. */
function startFallback(
  plan: Plan,
  fallback: ServiceVersion,
  byNode: ReadonlyMap<NodeId | null, readonly ObservedInstance[]>,
): Set<NodeId> {
  const restored = new Set<NodeId>();
  if (fallback.settings.replicas !== null) return restored;
  for (const { id: nodeId } of plan.room(fallback).nodes.values()) {
    const instances = byNode.get(nodeId) ?? [];
    const live = plan.live(instances);
    const failed = instances.find((each) => each.state === 'failed' && plan.isFallback(each));
    if (live.some((each) => each.state !== 'pending' || !plan.isCurrent(each))) continue;
    if (plan.room().fits(nodeId) || !plan.room(fallback).fits(nodeId)) continue;
    if ((failed && !plan.isDue(failed)) || restored.size >= plan.maxStarts) continue;
    for (const each of live)
      plan.stop(each, `version ${fallback.number} runs until there is room for it`);
    const restarts = (failed?.instance.restarts ?? -1) + 1;
    plan.starts.push({ version: fallback.number, nodeId, zone: null, restarts });
    restored.add(nodeId);
  }
  return restored;
}

/** An instance on a node that could get no new one. */
function planStray(plan: Plan, each: ObservedInstance, isComplete: boolean): void {
  const { nodes, services } = plan.context.state;
  const node = nodes.get(each.nodeId as NodeId);
  const reason = 'its node does not match any more';
  if (each.state === 'failed') {
    if (plan.isCurrent(each)) plan.forgotten.add(each.instance.id);
  } else if (each.state === 'stopping') return;
  else if (node === undefined || each.state === 'pending') {
    if (isLeaving(node) || !plan.isFallback(each)) plan.stop(each, reason);
  } else if (plan.isMoving(each)) {
    // Stop it last on a draining node, because it may serve the other tasks there, like a log
    // shipper.
    const stays = (task: TaskEntry): boolean =>
      awaitsAdoption(node, task) ||
      services.byId.get(task.options.serviceId ?? '')?.replicas === null;
    if (!isLeaving(node) || [...node.assigned.values()].every(stays)) plan.stopOutdated(each);
  } else if (isLeaving(node)) return;
  else if (plan.isCurrent(each) ? !matches(node, plan.spec) : isComplete) plan.stop(each, reason);
}
