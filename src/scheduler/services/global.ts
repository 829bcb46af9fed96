/*
 * Plans one step for a global service, which runs one instance on each matching node. Each such
 * node is a *site*. Suppose that v1 must be replaced by v2 on ten sites. With `maxSurge` 1, one
 * site at a time runs both versions, and v1 is stopped there when v2 is available. With
 * `maxUnavailable` 1, one site at a time may stop v1 before v2 serves.
 *
 * An instance on a node that is not a site, such as a draining node, is a *stray*.
 *
 * Rules: docs/reference/service-rules.md.
 */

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
import { groupBy } from '../../model/multimap.js';
import type { ServiceVersion } from '../../model/service.js';
import { MAX_CHANGES, type Plan } from './plan.js';

/** What an update has used of `maxSurge` and `maxUnavailable`, in nodes. */
interface UpdateUsage {
  surge: number;
  /**
   * How many nodes count as unavailable when deciding whether to stop a healthy instance, and how
   * many when deciding about an unhealthy instance. Unhealthy instances are replaced at the same
   * pace as if they were serving, but their nodes count as unavailable before a healthy instance is
   * stopped.
   */
  readonly lacking: { healthy: number; unhealthy: number };
}

/** A matching node and its instances. */
interface Site {
  readonly nodeId: NodeId;
  readonly instances: readonly ObservedInstance[];
  /**
   * Whether the rollout can complete without this node, because the service did not work there
   * before, or the node registered after the rollout began.
   */
  readonly isExempt: boolean;
}

/** Keeps one instance on each matching node. Returns whether the service is as it should be. */
export function planGlobal(plan: Plan): boolean {
  const { service, fallback } = plan;
  const { state } = plan.context;
  const byNode = groupBy(plan.all, (each) => each.nodeId);
  const restored = fallback === null ? null : startFallback(plan, fallback, byNode);

  const sites = findEligibleNodes(state, plan.spec).map(
    ({ id }): Site => ({
      nodeId: id,
      instances: byNode.get(id) ?? [],
      isExempt: isExempt(state, service, id),
    }),
  );
  const usage = countUsage(plan, sites);
  const counted = sites.filter((site) => !site.isExempt || isServed(plan, site));
  plan.minHealthy = Math.max(0, counted.length - plan.update.maxUnavailable);

  const updated = new Set<Site>();
  for (const site of sites) {
    const current = stopDuplicates(plan, site);
    if (current !== undefined && plan.isAvailable(current)) updated.add(site);
    for (const each of plan.active(site.instances))
      if (!plan.isCurrent(each) && (updated.has(site) || allowEarlyStop(plan, site, each, usage)))
        plan.stopOutdated(each);
    if (current !== undefined) forgetFailed(plan, site);
    else if (!restored?.has(site.nodeId)) startCurrent(plan, site, usage);
  }

  const isComplete = updated.size > 0 && sites.every((site) => site.isExempt || updated.has(site));
  const nodeIds = new Set<NodeId | null>(sites.map(({ nodeId }) => nodeId));
  for (const each of plan.all) if (!nodeIds.has(each.nodeId)) planStray(plan, each, isComplete);
  return isComplete && plan.live().every((each) => plan.isCurrent(each));
}

const isServed = (plan: Plan, { instances }: Site): boolean =>
  instances.some((each) => plan.isServing(each));

function countUsage(plan: Plan, sites: readonly Site[]): UpdateUsage {
  const usage = { surge: 0, lacking: { healthy: 0, unhealthy: 0 } };
  const isReplacing = (each: ObservedInstance): boolean =>
    each.state === 'stopping' || (plan.isCurrent(each) && each.state !== 'unhealthy');

  for (const site of sites) {
    const { instances } = site;
    usage.surge += Math.max(0, plan.live(instances).length - 1);
    if (isServed(plan, site)) continue;
    if (!site.isExempt) usage.lacking.healthy++;
    if (instances.length === 0 || instances.some(isReplacing)) usage.lacking.unhealthy++;
  }
  return usage;
}

/**
 * Stops surplus instances, so that the node keeps one current instance and one healthy old
 * instance. Returns the current instance, if there is any.
 */
function stopDuplicates(plan: Plan, { instances }: Site): ObservedInstance | undefined {
  const active = plan.active(instances);
  const [current, ...extra] = active
    .filter((each) => plan.isCurrent(each))
    .sort((a, b) => Number(plan.isAvailable(b)) - Number(plan.isAvailable(a)));
  // An update that was interrupted leaves two old instances, which use up the surge.
  const [, ...doubles] = active
    .filter((each) => !plan.isCurrent(each) && each.state === 'healthy')
    .sort((a, b) => a.instance.createdAt - b.instance.createdAt);

  for (const each of [...extra, ...doubles.filter((one) => plan.room().fitsInstead(one))])
    plan.stop(each, 'its node has another instance');
  return current;
}

/**
 * Returns whether an old instance may stop before its replacement serves. If a healthy or unhealthy
 * instance may, its node is counted as unavailable in `usage`.
 */
function allowEarlyStop(
  plan: Plan,
  site: Site,
  old: ObservedInstance,
  usage: UpdateUsage,
): boolean {
  const { state } = old;
  if (state !== 'healthy' && state !== 'unhealthy') {
    const isStandIn =
      plan.isFallback(old) &&
      (state !== 'pending' || plan.room(plan.versionOf(old)).fits(site.nodeId));
    return !isStandIn || plan.room().fitsInstead(old);
  }

  if (usage.lacking[state] >= plan.update.maxUnavailable) return false;
  // On a node where the service did not work, a healthy instance may still be in a crash loop. Wait
  // until it has proved itself, so that its node will count as unavailable once it stops.
  const isInDoubt = state === 'healthy' && site.isExempt;
  if (isInDoubt && !hasWorked(plan.service, old, plan.context.nowMs)) return false;
  if (!plan.room().fitsInstead(old)) return false;

  usage.lacking[state]++;
  return true;
}

const findFailed = (plan: Plan, { instances }: Site): ObservedInstance | undefined =>
  instances.find((each) => each.state === 'failed' && plan.isCurrent(each));

function forgetFailed(plan: Plan, site: Site): void {
  const failed = findFailed(plan, site);
  if (failed !== undefined) plan.forgotten.add(failed.instance.id);
}

function startCurrent(plan: Plan, site: Site, usage: UpdateUsage): void {
  const { nodeId } = site;
  const live = plan.live(site.instances);
  const failed = findFailed(plan, site);
  const mustWait =
    !plan.room().nodes.has(nodeId) ||
    (failed !== undefined && !plan.isDue(failed)) ||
    live.some((each) => plan.isCurrent(each)) ||
    (live.length > 0 && usage.surge >= plan.update.maxSurge) ||
    plan.starts.length >= (plan.maxStarts && MAX_CHANGES);
  if (mustWait) return;

  if (live.length > 0) usage.surge++;
  forgetFailed(plan, site);
  const restarts = (failed?.instance.restarts ?? -1) + 1;
  plan.starts.push({ version: plan.service.version, nodeId, zone: null, restarts });
}

/**
 * Starts the old version on the nodes that have lost their instance and have no room for the new
 * version. Returns those nodes.
 */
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

/** Decides what happens to an instance whose node is not eligible for a new instance. */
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
    // On a draining node, stop the instance last, because it may serve the other tasks there, as a
    // log shipper does.
    const stays = (task: TaskEntry): boolean =>
      awaitsAdoption(node, task) ||
      services.byId.get(task.options.serviceId ?? '')?.replicas === null;
    if (!isLeaving(node) || [...node.assigned.values()].every(stays)) plan.stopOutdated(each);
  } else if (isLeaving(node)) return;
  else if (plan.isCurrent(each) ? !matches(node, plan.spec) : isComplete) plan.stop(each, reason);
}
