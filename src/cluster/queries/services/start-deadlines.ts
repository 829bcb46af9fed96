/* How long an instance has to become healthy, and how long a stopping worker waits for that. */
import {
  asRunning,
  getVersion,
  isSingleWriter,
  PROVEN_START_MS,
  type Service,
  type ServiceVersion,
} from '../../../model/service.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { isLeaving, observeAll, runsTheSame } from './services.ts';

/** Keeps the deadline a safe integer. */
const MAX_DOUBLINGS = 16;

/** Whether the version is known to work, so that a slow start is no reason to give it up. */
function isProven(service: Service, version: ServiceVersion): boolean {
  const { stableVersion, servedVersions, versions, rollout } = service;
  if (version.number === stableVersion) return true;
  // A restart may have had to kill a database, which then needs extra time for its recovery.
  if (stableVersion !== null && isSingleWriter(version)) {
    if (runsTheSame(version, getVersion(service, stableVersion))) return true;
  }

  // A rollback by hand is judged like an update, because the old code may no longer work, and the
  // stable version can take over again. A single writer has no such way back.
  const isRolledOut = version.number === service.version && rollout.state === 'progressing';
  const isWriterRollback = isSingleWriter(version) && version !== versions.at(-1);
  const isBeingJudged = isRolledOut && !isWriterRollback;
  return servedVersions.includes(version.number) && !isBeingJudged;
}

/**
 * How many milliseconds an instance has to become healthy. Only a version that is being rolled
 * out is held to exactly `healthyDeadline`. Otherwise the time doubles with each late start.
 */
export function getStartDeadline(service: Service, version: ServiceVersion): number {
  const { healthyDeadline } = service.update;
  const factor = 2 ** Math.min(version.lateStarts?.count ?? 0, MAX_DOUBLINGS);
  if (isProven(service, version)) return Math.max(healthyDeadline, PROVEN_START_MS) * factor;
  return service.rollout.state === 'progressing' ? healthyDeadline : healthyDeadline * factor;
}

/**
 * The longest `healthyDeadline` of the services whose healthy instance on this stopping node has a
 * replacement under way on another node; or 0. PERF: O(instances of the node's services).
 */
export function getReplacementWait(state: ClusterState, node: NodeEntry): number {
  let longest = 0;
  for (const id of new Set(Array.from(node.assigned.values(), (task) => task.options.serviceId))) {
    const desired = state.services.byId.get(id ?? '');
    // Skip tasks without a service, and global services, whose instances never move.
    if (desired?.replicas == null) continue;
    // While a new version waits for its rollout, the previous version's settings apply.
    const service = asRunning(desired);
    const all = observeAll(state, service.id);

    // A single writer must stop before its replacement can start, so waiting would not help.
    const isMovable = all.some(
      ({ nodeId, state: phase, instance }) =>
        nodeId === node.id &&
        phase === 'healthy' &&
        !isSingleWriter(getVersion(service, instance.version)),
    );
    const isStarting = all.some(
      ({ nodeId, state: phase }) =>
        phase === 'starting' && nodeId !== null && !isLeaving(state.nodes.get(nodeId)),
    );
    if (isMovable && isStarting) longest = Math.max(longest, service.update.healthyDeadline);
  }
  return longest;
}
