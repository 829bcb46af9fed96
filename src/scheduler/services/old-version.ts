/*
 * Keeps the old version running until the new version has served. Suppose that a service with one
 * replica is being updated to v2, which will never become healthy, and the instance of v1 crashes.
 * If v2 took over that replica, nothing would serve until the update has failed. So v1 is started
 * again, and the same happens if its node is lost or drained.
 *
 * A broken worker can be available while it is still on probation. For as long as probation needs
 * the old version, a replicated service therefore keeps one old instance.
 *
 * The old version is not kept in these cases:
 *
 * - The update may stop instances first. The user may rely on the old code having ended.
 * - The service was scaled to zero, so there is no old instance to succeed.
 * - The old version keeps crashing. The update is probably its repair, and gets all replicas at once.
 * - The new version has no instance on a node, and no room for one. It could then never prove itself.
 *
 * The planner counts the missing old instances, and does not look for those that have ended. A
 * cancelled instance leaves no record, so its successor would depend on whether the leader had
 * looked in time. Counting alone would start old code when a user scales to zero, applies a new
 * version and scales up again. The rollout therefore stores `startsFromZero`.
 *
 * Reasons: docs/decisions/services.md#old-successors.
 */

import { findCrashLoop } from '../../cluster/queries/services/crash-loops.ts';
import { isKeptForProbation } from '../../cluster/queries/services/probation.ts';
import { keepsFailing } from '../../cluster/queries/services/replica-places.ts';
import type { ObservedInstance } from '../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../cluster/state/entries.ts';
import { fitsLoad } from '../../cluster/state/nodes/placement.ts';
import type { NodeEntry } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import {
  type Destination,
  mustRunAlone,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.ts';
import { must } from '../../model/util/invariant.ts';
import { createSpread } from './placer.ts';
import type { Plan } from './plan.ts';
import { fitInstances } from './spread.ts';

type Loads = Map<NodeEntry, NodeLoad>;

/** All replicas of a replicated service, or the replica of a global service on one node. */
interface Replicas {
  readonly instances: readonly ObservedInstance[];
  /** How many of these replicas the old version should have. */
  readonly wanted: number;
  /** How many more instances `maxSurge` allows. */
  readonly allowed: number;
  /** For a global service, the node. */
  readonly nodeId?: NodeId;
}

export interface OldReplicas {
  /** The outdated instances that the update must not stop yet. */
  readonly kept: readonly ObservedInstance[];
  /** How many successors have just been added to the plan. */
  readonly started: number;
  /** How many successors will start after their backoff. They count towards `maxSurge`. */
  readonly inBackoff: number;
}

export const NO_OLD_REPLICAS: OldReplicas = { kept: [], started: 0, inBackoff: 0 };

/** Whether the desired version has had an available instance. */
export const hasServed = ({ servedVersions, version }: Service): boolean =>
  servedVersions.includes(version);

/** The version that succeeds an old instance now, or null if the desired version does. */
export function findVersionToKeep(plan: Plan): ServiceVersion | null {
  const { service, fallback, instances, context } = plan;
  if (fallback === null) return null;

  const isNeededForProbation =
    service.replicas !== null && isKeptForProbation(service, fallback.number, context.nowMs);
  const isProven = hasServed(service) && !isNeededForProbation;
  const hasOtherMode = (fallback.settings.replicas === null) !== (service.replicas === null);
  if (isProven || hasOtherMode || service.rollout.startsFromZero) return null;

  const versions = [plan.version, fallback, ...instances.map((each) => plan.versionOf(each))];
  if (plan.update.maxUnavailable > 0 || versions.some(mustRunAlone)) return null;

  // If many replicas crash together, the service's short list of failures shows a single crash.
  const hasFailingReplica = instances.some(
    (each) => plan.isFallback(each) && each.state !== 'healthy' && keepsFailing(each),
  );
  const keepsCrashing =
    hasFailingReplica || findCrashLoop(service, fallback.number, context.nowMs) !== null;
  return keepsCrashing ? null : fallback;
}

/** Adds successors of the missing old instances to the plan. `old` is from `findVersionToKeep`. */
export function keepOldVersion(plan: Plan, old: ServiceVersion, replicas: Replicas): OldReplicas {
  const { instances, wanted, allowed } = replicas;
  const staying = plan
    .active(instances)
    .filter((each) => !plan.isCurrent(each) && !plan.mustLeaveNode(each));
  const running = staying.filter(({ state }) => state === 'healthy' || state === 'unhealthy');
  // If a lost node has returned, the usual rules choose which of the surplus instances to stop.
  if (running.length > wanted) return NO_OLD_REPLICAS;

  const loads = running.length < wanted ? reserveRoomForUpdate(plan, replicas) : null;
  if (loads === null) return { ...NO_OLD_REPLICAS, kept: running };

  const starting = staying.filter((each) => plan.isFallback(each) && !running.includes(each));
  const kept = [...running, ...starting].slice(0, wanted);
  const missing = Math.max(0, Math.min(wanted - kept.length, allowed));

  const failed = instances.filter((each) => each.state === 'failed' && plan.isFallback(each));
  const restartable = failed.filter((each) => plan.isBackoffOver(each));
  const inBackoff = Math.min(failed.length - restartable.length, missing);

  const count = Math.min(missing - inBackoff, plan.maxStarts - plan.starts.length);
  const destinations = count > 0 ? placeSuccessors(plan, old, replicas, loads, count) : [];
  const restartCounts = restartable.map(({ instance }) => instance.restarts + 1);
  for (const destination of destinations)
    plan.starts.push({ ...destination, version: old.number, restarts: restartCounts.pop() ?? 0 });

  return { kept, started: destinations.length, inBackoff };
}

/**
 * The loads of the nodes once their jobs have ended, and the desired version has an instance.
 * Returns null if that instance would not fit.
 */
function reserveRoomForUpdate(plan: Plan, replicas: Replicas): Loads | null {
  const loads: Loads = new Map();
  const isPlaced = plan
    .live(replicas.instances)
    .some((each) => plan.isCurrent(each) && each.state !== 'pending');
  if (isPlaced) return loads;

  const nodes = listNodes(plan, plan.version, replicas);
  return fitInstances(nodes, plan.spec, loads, 1) === 1 ? loads : null;
}

/** Places up to `count` instances in the room that `loads` leaves. They may have to wait for jobs. */
function placeSuccessors(
  plan: Plan,
  old: ServiceVersion,
  replicas: Replicas,
  loads: Loads,
  count: number,
): Destination[] {
  const spec = toInstanceSpec(plan.service, old);
  const nodes = listNodes(plan, old, replicas);
  const active = plan.active(replicas.instances);
  const pending = active.filter((each) => each.state === 'pending' && plan.isFallback(each));
  fitInstances(nodes, spec, loads, pending.length);

  const spread = createSpread(plan, active, old);
  const destinations: Destination[] = [];
  while (destinations.length < count) {
    spread.nodes = nodes.filter((node) =>
      fitsLoad(node, spec, must(loads.get(node), 'fitInstances has measured each node')),
    );
    if (spread.nodes.length === 0) break;

    const destination =
      replicas.nodeId === undefined ? spread.place(new Set()) : spread.pin(new Set());
    const possible = spread.nodes.filter(
      ({ id }) => destination.nodeId === null || id === destination.nodeId,
    );
    fitInstances(possible, spec, loads, 1);
    destinations.push(destination);
  }
  return destinations;
}

function listNodes(plan: Plan, version: ServiceVersion, { nodeId }: Replicas): NodeEntry[] {
  const { nodes } = plan.room(version);
  if (nodeId === undefined) return [...nodes.values()];
  const node = nodes.get(nodeId);
  return node === undefined ? [] : [node];
}
