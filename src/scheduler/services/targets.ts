/*
 * How many instances a plan for a replicated service aims at. Usually that is simply `replicas`.
 * There are two exceptions:
 *
 * - An *exclusive* version never runs beside another instance. If either the old or the new version
 *   is exclusive, the target is one instance.
 * - Suppose that an update goes from five small replicas to two that are too large for every node.
 *   The new version is then *hopeless*, and all five old instances are kept.
 */

import { findOpenNodes, fitsLater } from '../../cluster/queries/services/services.ts';
import { isSingleWriter, type ServiceVersion } from '../../model/service.ts';
import { isExclusive } from './facts.ts';
import type { Plan } from './plan.ts';

export interface Targets {
  /** How many instances of the desired version should run. */
  readonly desired: number;
  /** How many instances of any version to keep. It exceeds `desired` only if `isHopeless`. */
  readonly total: number;
  /** How many extra instances may exist during an update. */
  readonly maxSurge: number;
  /** How many instances must keep serving during an update. */
  readonly minHealthy: number;
  /** The old version to start because the desired version has no room now, or null. */
  readonly fallback: ServiceVersion | null;
  readonly isExclusive: boolean;
  readonly isHopeless: boolean;
  /** Whether an instance must always end before its replacement starts, even in a drain. */
  readonly stopsFirst: boolean;
}

export function computeTargets(plan: Plan, replicas: number): Targets {
  const fallback = findNeededFallback(plan);
  const hasExclusiveVersion =
    plan.spec.options.exclusive ||
    (fallback !== null && isExclusive(fallback)) ||
    plan.live().some((observed) => isExclusive(plan.versionOf(observed)));
  const desired = hasExclusiveVersion ? Math.min(1, replicas) : replicas;

  const isHopeless = fallback !== null && replicas > 0 && !fitsOnceOthersEnd(plan);
  let total = desired;
  if (isHopeless && !isExclusive(fallback)) {
    // If the old version was global, it had one instance on each node.
    const oldReplicas = fallback.settings.replicas ?? listUsableNodes(plan, fallback).length;
    total = Math.max(desired, oldReplicas);
  }

  return {
    desired,
    total,
    maxSurge: hasExclusiveVersion ? 0 : plan.update.maxSurge,
    minHealthy: hasExclusiveVersion ? 0 : computeMinHealthy(plan, desired),
    fallback,
    isExclusive: hasExclusiveVersion,
    isHopeless,
    stopsFirst: hasExclusiveVersion || plan.hasSingleWriter,
  };
}

const listUsableNodes = (plan: Plan, version = plan.version) =>
  findOpenNodes(plan.context.state, plan.service, version);

/** Whether some node could run the desired version if it had no jobs and no old instances. */
const fitsOnceOthersEnd = (plan: Plan): boolean =>
  listUsableNodes(plan).some((node) => fitsLater(node, plan.service, plan.spec));

function findNeededFallback(plan: Plan): ServiceVersion | null {
  const { fallback } = plan;
  if (fallback === null || plan.room().fitsAnywhere()) return null;
  if (!isExclusive(fallback)) return fallback;

  const isDesiredVersionRunning = plan
    .live()
    .some((observed) => observed.state !== 'pending' && plan.isCurrent(observed));
  return isDesiredVersionRunning ? null : fallback;
}

function computeMinHealthy(plan: Plan, desired: number): number {
  let reachable = desired;

  // Suppose that an update removes a single-writer mount, and asks for three replicas on one node.
  // Nothing can start beside the old writer, so the update must not wait for three instances.
  const removesSingleWriter = plan.hasSingleWriter && !isSingleWriter(plan.version);
  if (removesSingleWriter) {
    const occupied = new Set(plan.live().map(({ nodeId }) => nodeId));
    const areAllOccupied = listUsableNodes(plan).every(({ id }) => occupied.has(id));
    if (areAllOccupied) reachable = Math.min(desired, occupied.size);
  }

  return Math.max(0, reachable - plan.update.maxUnavailable);
}
