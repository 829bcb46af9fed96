/*
 * Plans one step for a global service, which runs one instance on each matching node. Each such
 * node is a *site*. Suppose that v1 must be replaced by v2 on ten sites. With `maxSurge` 1, one
 * site at a time runs both versions, and v1 is stopped there when v2 is available. With
 * `maxUnavailable` 1, one site at a time may stop v1 before v2 serves.
 *
 * An instance on a node that is not a site, such as a draining node, is a *stray*.
 *
 * facts.ts explains the other terms. Rules: docs/guides/services.md.
 */

import {
  awaitsAdoption,
  findEligibleNodes,
  hasWorked,
  isExempt,
  isLeaving,
  type ObservedInstance,
} from '../../cluster/queries/services/services.ts';
import { matches } from '../../cluster/state/nodes/placement.ts';
import type { NodeEntry, TaskEntry } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import type { ServiceVersion } from '../../model/service.ts';
import {
  findVersionToKeep,
  keepOldVersion,
  NO_OLD_REPLICAS,
  type OldReplicas,
} from './old-version.ts';
import { MAX_CHANGES, type Plan } from './plan.ts';

/** What an update has used of `maxSurge` and `maxUnavailable`, in nodes. */
interface UpdateUsage {
  surge: number;
  /** The sites that should serve but do not. This limits the stops of healthy instances. */
  unserved: number;
  /**
   * The sites that do not serve because they are between two instances. This limits the stops of
   * unhealthy instances, so that a service that is broken everywhere can still be updated.
   */
  inTransition: number;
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
  const byNode = Map.groupBy(plan.instances, (observed) => observed.nodeId);
  const fallbackNodeIds = fallback === null ? null : startFallback(plan, fallback, byNode);

  const sites = findEligibleNodes(state, plan.spec).map(
    ({ id }): Site => ({
      nodeId: id,
      instances: byNode.get(id) ?? [],
      isExempt: isExempt(state, service, id),
    }),
  );
  const usage = countUsage(plan, sites);
  const expectedToServe = sites.filter((site) => !site.isExempt || isServed(plan, site));
  plan.minHealthy = Math.max(0, expectedToServe.length - plan.update.maxUnavailable);

  const oldBySite = keepOldOnSites(plan, sites, usage, fallbackNodeIds);

  const updated = new Set<Site>();
  for (const site of sites) {
    const { kept, started, inBackoff } = oldBySite.get(site) ?? NO_OLD_REPLICAS;
    const current = stopDuplicates(plan, site);
    if (current !== undefined && plan.isAvailable(current)) {
      updated.add(site);
      for (const old of listOutdated(plan, site)) plan.stopOutdated(old);
    } else {
      const outdated = listOutdated(plan, site).filter((old) => !kept.includes(old));
      for (const old of outdated) stopEarlyIfAllowed(plan, site, old, usage);
    }

    const getsOldInstance = started + inBackoff > 0 || fallbackNodeIds?.has(site.nodeId);
    if (current !== undefined) forgetFailed(plan, site);
    else if (!getsOldInstance) startCurrent(plan, site, usage);
  }

  const isComplete = updated.size > 0 && sites.every((site) => site.isExempt || updated.has(site));
  const nodeIds = new Set<NodeId | null>(sites.map(({ nodeId }) => nodeId));
  for (const observed of plan.instances) {
    if (!nodeIds.has(observed.nodeId)) planStray(plan, observed, isComplete);
  }
  return isComplete && plan.counted().every((observed) => plan.isCurrent(observed));
}

const listOutdated = (plan: Plan, { instances }: Site): ObservedInstance[] =>
  plan.active(instances).filter((observed) => !plan.isCurrent(observed));

const isServed = (plan: Plan, { instances }: Site): boolean =>
  instances.some((observed) => plan.isServing(observed));

function countUsage(plan: Plan, sites: readonly Site[]): UpdateUsage {
  const usage = { surge: 0, unserved: 0, inTransition: 0 };
  const isReplacing = (observed: ObservedInstance): boolean =>
    observed.state === 'stopping' || (plan.isCurrent(observed) && observed.state !== 'unhealthy');

  for (const site of sites) {
    const instances = site.instances.filter((observed) => !plan.draining.has(observed));
    usage.surge += Math.max(0, plan.live(instances).length - 1);
    if (isServed(plan, site)) continue;
    if (!site.isExempt) usage.unserved++;
    if (instances.length === 0 || instances.some(isReplacing)) usage.inTransition++;
  }
  return usage;
}

/** Keeps the old version on the sites on which it has worked, and counts the surge that this takes. */
function keepOldOnSites(
  plan: Plan,
  sites: readonly Site[],
  usage: UpdateUsage,
  fallbackNodeIds: ReadonlySet<NodeId> | null,
): Map<Site, OldReplicas> {
  const bySite = new Map<Site, OldReplicas>();
  const version = findVersionToKeep(plan);
  if (version === null) return bySite;

  for (const site of sites) {
    const { nodeId, instances } = site;
    if (site.isExempt || fallbackNodeIds?.has(nodeId)) continue;

    const isSurge = plan.counted(instances).length > 0;
    const allowed = isSurge ? plan.update.maxSurge - usage.surge : 1;
    const old = keepOldVersion(plan, version, { instances, wanted: 1, allowed, nodeId });
    if (isSurge) usage.surge += old.started + old.inBackoff;
    bySite.set(site, old);
  }
  return bySite;
}

/**
 * Stops surplus instances, so that the node keeps one current instance and one healthy old
 * instance. Returns the current instance, if there is any.
 */
function stopDuplicates(plan: Plan, { instances }: Site): ObservedInstance | undefined {
  const active = plan.active(instances);
  const [current, ...extra] = active
    .filter((observed) => plan.isCurrent(observed))
    .sort((a, b) => Number(plan.isAvailable(b)) - Number(plan.isAvailable(a)));
  // An update that was interrupted leaves two old instances, which use up the surge.
  const [, ...extraOld] = active
    .filter((observed) => !plan.isCurrent(observed) && observed.state === 'healthy')
    .sort((a, b) => a.instance.createdAt - b.instance.createdAt);

  const replaceable = extraOld.filter((old) => plan.room().fitsReplacementOf(old));
  for (const observed of [...extra, ...replaceable])
    plan.stop(observed, 'its node has another instance');
  return current;
}

/**
 * Stops an old instance before its replacement serves, if `maxUnavailable` and the room allow that.
 * If the instance was healthy or unhealthy, its node is then counted as unavailable in `usage`.
 */
function stopEarlyIfAllowed(
  plan: Plan,
  site: Site,
  old: ObservedInstance,
  usage: UpdateUsage,
): void {
  const { state } = old;
  if (state !== 'healthy' && state !== 'unhealthy') {
    if (!isNeededAsFallback(plan, site, old)) plan.stopOutdated(old);
    return;
  }

  const counter = state === 'healthy' ? 'unserved' : 'inTransition';
  if (usage[counter] >= plan.update.maxUnavailable) return;
  // On a node where the service did not work, a healthy instance may still be in a crash loop. Wait
  // until it has proved itself, so that its node will count as unavailable once it stops.
  const isInDoubt = state === 'healthy' && site.isExempt;
  if (isInDoubt && !hasWorked(plan.service, old, plan.context.nowMs)) return;
  if (!plan.room().fitsReplacementOf(old)) return;
  if (site.instances.some((observed) => plan.delaysStarts(observed))) return;

  usage[counter]++;
  plan.stopOutdated(old);
}

/** Whether this instance of the old version can run on a site where the new version has no room. */
function isNeededAsFallback(plan: Plan, site: Site, old: ObservedInstance): boolean {
  if (!plan.isFallback(old)) return false;
  const canRun = old.state !== 'pending' || plan.room(plan.versionOf(old)).fitsOn(site.nodeId);
  return canRun && !plan.room().fitsReplacementOf(old);
}

const findFailed = (plan: Plan, { instances }: Site): ObservedInstance | undefined =>
  instances.find((observed) => observed.state === 'failed' && plan.isCurrent(observed));

function forgetFailed(plan: Plan, site: Site): void {
  const failed = findFailed(plan, site);
  if (failed !== undefined) plan.forgotten.add(failed.instance.id);
}

function startCurrent(plan: Plan, site: Site, usage: UpdateUsage): void {
  const { nodeId } = site;
  const counted = plan.counted(site.instances);
  const failed = findFailed(plan, site);
  if (!plan.room().nodes.has(nodeId) || isInBackoff(plan, failed)) return;
  if (counted.some((observed) => plan.isCurrent(observed))) return;
  // The backoff of a failing instance begins only when that instance has ended.
  const isFailing = (observed: ObservedInstance): boolean =>
    plan.isCurrent(observed) && observed.instance.failure !== null;
  if (plan.live(site.instances).some(isFailing)) return;

  const isSurge = counted.length > 0;
  if (isSurge && usage.surge >= plan.update.maxSurge) return;
  // These starts need no search for a node, so the size of the cluster does not limit them.
  const isStateFull = plan.maxStarts === 0;
  if (isStateFull || plan.starts.length >= MAX_CHANGES) return;

  if (isSurge) usage.surge++;
  forgetFailed(plan, site);
  const restarts = countRestartsAfter(failed);
  plan.starts.push({ version: plan.service.version, nodeId, zone: null, restarts });
}

const isInBackoff = (plan: Plan, failed: ObservedInstance | undefined): boolean =>
  failed !== undefined && !plan.isBackoffOver(failed);

const countRestartsAfter = (failed: ObservedInstance | undefined): number =>
  failed === undefined ? 0 : failed.instance.restarts + 1;

/**
 * Starts the old version on the nodes that have lost their instance and have no room for the new
 * version. Returns those nodes.
 */
function startFallback(
  plan: Plan,
  fallback: ServiceVersion,
  byNode: ReadonlyMap<NodeId | null, readonly ObservedInstance[]>,
): Set<NodeId> {
  const fallbackNodeIds = new Set<NodeId>();
  // An old version with a number of replicas was not global, so it does not belong on every node.
  if (fallback.settings.replicas !== null) return fallbackNodeIds;

  for (const { id: nodeId } of plan.room(fallback).nodes.values()) {
    const instances = byNode.get(nodeId) ?? [];
    const live = plan.counted(instances);
    const failed = instances.find(
      (observed) => observed.state === 'failed' && plan.isFallback(observed),
    );
    const isOnlyWaiting = live.every(
      (observed) => observed.state === 'pending' && plan.isCurrent(observed),
    );
    if (!isOnlyWaiting) continue;
    const fitsOnlyFallback = !plan.room().fitsOn(nodeId) && plan.room(fallback).fitsOn(nodeId);
    if (!fitsOnlyFallback || isInBackoff(plan, failed) || fallbackNodeIds.size >= plan.maxStarts)
      continue;

    for (const observed of live)
      plan.stop(observed, `version ${fallback.number} runs until there is room for it`);
    const restarts = countRestartsAfter(failed);
    plan.starts.push({ version: fallback.number, nodeId, zone: null, restarts });
    fallbackNodeIds.add(nodeId);
  }
  return fallbackNodeIds;
}

/** Decides what happens to an instance whose node is not eligible for a new instance. */
function planStray(plan: Plan, stray: ObservedInstance, isUpdateComplete: boolean): void {
  const node = plan.context.state.nodes.get(stray.nodeId as NodeId);
  const reason = 'its node does not match any more';

  if (stray.state === 'stopping') return;
  if (stray.state === 'failed') {
    if (plan.isCurrent(stray)) plan.forgotten.add(stray.instance.id);
    return;
  }
  if (node === undefined || stray.state === 'pending') {
    if (isLeaving(node) || !plan.isFallback(stray)) plan.stop(stray, reason);
    return;
  }

  if (plan.mustLeaveNode(stray)) {
    // On a draining node, stop the instance last, because it may serve the other tasks there, as a
    // log shipper does.
    if (!isLeaving(node) || isOtherwiseDrained(plan, node)) plan.stopOutdated(stray);
    return;
  }
  if (isLeaving(node)) return;

  // If an update selects other nodes, the old instances keep serving until it is complete.
  const isObsolete = plan.isCurrent(stray) ? !matches(node, plan.spec) : isUpdateComplete;
  if (isObsolete) plan.stop(stray, reason);
}

/** Whether the node runs only global services, and tasks that its next worker will take over. */
function isOtherwiseDrained(plan: Plan, node: NodeEntry): boolean {
  const { services } = plan.context.state;
  const isGlobal = ({ options }: TaskEntry): boolean =>
    services.byId.get(options.serviceId ?? '')?.replicas === null;
  return [...node.assigned.values()].every((task) => awaitsAdoption(node, task) || isGlobal(task));
}
