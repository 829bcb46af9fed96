/*
 * How a service goes from one version to another. Suppose that v1 serves, and v2 crashes at every
 * start. The service must return to v1 by itself, unless v2 may have changed its data.
 *
 * `version` is the desired version, and `stableVersion` the last whose rollout was completed. This
 * file changes those and the state of the rollout. The leader's controller then replaces instances
 * (src/scheduler/services/).
 *
 *   any           -> progressing   a new version is desired
 *   progressing   -> complete      all replicas run it, and are available
 *   progressing   -> rollingBack   it fails, and the *fallback* becomes the desired version
 *   progressing   -> failed        it fails without a fallback, and stays the desired version
 *   rollingBack   -> rolledBack    all replicas run the fallback, and are available
 *   failed        -> complete      its instances become available after all
 *   complete      -> failed        it keeps crashing before its deployment has ended
 *
 * A rollout fails after more than `maxFailures` failures, at its progress deadline, or with its
 * `beforeRollout` task. A lost node is no failure. The fallback is the stable version, or else the
 * last that has served. There is no fallback if either version is a single writer and the new
 * version may have run, because the old code might not understand the data.
 *
 * The rotation of a secret is the exception. If the new version differs from the stable version
 * only in the values of its secrets (`rotationOf`), and has the same image digest, both run the
 * same code. So even a database that has started with a wrong password will be rolled back, and
 * will run with the previous values again.
 *
 * - A new version that runs the same as the current, stable one is complete at once.
 * - A version with a rollout gate (stored as `hold`) starts no instance until its dependencies and
 *   `beforeRollout` allow it. The previous version is kept running meanwhile.
 * - An automatic rollback also takes back the replicas that the update has added.
 * - At its deadline, a rollout that lacks only such added replicas is complete instead of failing.
 * - A rollback does not fail. After its deadline, one available replica is enough to end it, once
 *   no other version runs.
 *
 * Reasons: docs/decisions/services.md#instances-are-tasks.
 */

import type { NodeId, TaskId } from '../../../model/ids.ts';
import {
  findFallback,
  getMaxReplicas,
  getVersion,
  isBoundToData,
  isGoingBack,
  isSingleWriter,
  type Rollout,
  type RolloutFailure,
  type Service,
  type ServiceVersion,
} from '../../../model/service.ts';
import type { RolloutGate } from '../../../model/services/rollout-gate.ts';
import { must } from '../../../model/util/invariant.ts';
import { hasRule } from '../../../model/versions.ts';
import { followReferences } from '../../queries/services/addresses.ts';
import { listPreviousHandlers } from '../../queries/services/awaited-workers.ts';
import { isInOutage } from '../../queries/services/outages.ts';
import { findPlaces } from '../../queries/services/replica-places.ts';
import { withRouteClaims } from '../../queries/services/routes.ts';
import {
  hasWorked,
  isExempt,
  isSame,
  mayHaveRunUnstable,
  type ObservedInstance,
  observeAll,
  runsTheSame,
} from '../../queries/services/services.ts';
import { updateKeptRoom } from '../../state/services/reserved-room.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { onServiceChanged } from './probation.ts';

/**
 * Stores a change of a service, and records an event. With `isQuiet`, there is an event only if the
 * state of the rollout has changed.
 */
export function putService(
  context: ApplyContext,
  service: Service,
  { isQuiet = false } = {},
): void {
  const { state, index } = context;
  const before = state.services.byId.get(service.id)?.rollout.state ?? null;
  // Every change also updates what is derived: the service's claims to its route, the addresses of
  // other services that it uses, and its places.
  const claimed = withRouteClaims(state, service);
  const rollout = markStartFromZero(state, service);
  putWithPlaces(context, {
    ...followReferences(state, claimed, state.nowMs),
    ...(rollout !== service.rollout && { rollout }),
    revision: index,
  });
  onServiceChanged(context, service);
  if (!isQuiet || before !== service.rollout.state)
    state.recorder.record('service', service.id, before, service.rollout.state, service.queue);
}

/**
 * Suppose that a user scales a service to zero, applies a new version, and scales the service up
 * again. The rollout must remember this, or it would start the old version in the empty replicas.
 */
function markStartFromZero(state: ClusterState, { id, rollout }: Service): Rollout {
  const before = state.services.byId.get(id);
  if (before === undefined) return rollout;

  const wasMarked = before.rollout.state === 'progressing' && before.rollout.startsFromZero;
  const startsFromZero = rollout.state === 'progressing' && (before.replicas === 0 || wasMarked);
  return startsFromZero ? { ...rollout, startsFromZero } : rollout;
}

/**
 * Stores a service with the places that it should have now, plus a place on each node of `added`. A
 * *place* is room that a node keeps for a replica.
 */
export function putWithPlaces(
  context: ApplyContext,
  service: Service,
  added: readonly NodeId[] = [],
): void {
  const { state } = context;
  const before = state.services.byId.get(service.id)?.places ?? [];
  const places = findPlaces(state, { ...service, places: before }, added);

  // The former nodes count as changed, unless their places turn out to be the same.
  const changed = new Set(before.map(({ nodeId }) => nodeId));
  for (const onNode of places) {
    if (isSame(onNode, state.services.placesOn(onNode.nodeId).get(service.id)))
      changed.delete(onNode.nodeId);
    else changed.add(onNode.nodeId);
  }

  state.services.put({ ...service, places });
  for (const nodeId of changed) updateKeptRoom(state, nodeId);
  if (changed.size > 0) context.placeable = true;
}

export function beginRollout({ state }: ApplyContext, id: string): Rollout {
  const previousHandlers = listPreviousHandlers(state, id);
  return {
    state: 'progressing',
    startedAt: state.nowMs,
    failures: 0,
    failure: null,
    progressAt: state.nowMs,
    brokenNodeIds: listBrokenNodes(state, id),
    ...(previousHandlers.length > 0 && { previousHandlers }),
    ...(isInOutage(state, id) && { beganInOutage: true }),
  };
}

/** The nodes on which a global service does not work now. They cannot fail its next rollout. */
function listBrokenNodes(state: ClusterState, id: string): NodeId[] {
  const service = state.services.byId.get(id);
  if (service === undefined || service.replicas !== null) return [];

  const all = observeAll(state, id);
  const broken = new Set(all.map(({ nodeId }) => nodeId as NodeId));
  for (const observed of all) {
    if (hasWorked(service, observed, state.nowMs)) broken.delete(observed.nodeId as NodeId);
  }

  // If an unfinished update has broken the service on a node, the node does not count as broken.
  const isUpdating = service.stableVersion !== null && service.stableVersion !== service.version;
  return [...broken].filter((nodeId) => !isUpdating || isExempt(state, service, nodeId)).sort();
}

/**
 * The nodes that have the service's data under the version `target`. If a mount stops being shared,
 * its data is on the nodes whose instances have written to it. Nodes with a healthy instance of the
 * stable version come first.
 */
function findDataNodes(service: Service, target: ServiceVersion, all: ObservedInstance[]) {
  if (!isBoundToData(target)) return service.dataNodeIds;

  const users = all.filter(({ instance, state, nodeId }) => {
    const version = getVersion(service, instance.version);
    if (state === 'pending' || nodeId === null || isBoundToData(version)) return false;
    return getWrittenSources(version).some((source) => getWrittenSources(target).includes(source));
  });

  const stable = users.filter(({ instance }) => instance.version === service.stableVersion);
  const rank = (id: NodeId): number => {
    const there = stable.filter(({ nodeId }) => nodeId === id);
    if (there.some(({ state }) => state === 'healthy')) return 2;
    return there.length > 0 ? 1 : 0;
  };
  const nodeIds = new Set([...service.dataNodeIds, ...users.map(({ nodeId }) => nodeId as NodeId)]);
  return [...nodeIds].sort((a, b) => rank(b) - rank(a));
}

const getWrittenSources = ({ template: { task } }: ServiceVersion): string[] =>
  (task.run.type === 'container' ? (task.run.mounts ?? []) : [])
    .filter(({ readOnly }) => !readOnly)
    .map(({ source }) => source);

/**
 * Makes `target` the desired version. `twin` is a version that runs exactly the same, so its
 * instances are handed over to `target` instead of being replaced.
 */
export function switchVersion(
  context: ApplyContext,
  service: Service,
  target: ServiceVersion,
  twin?: ServiceVersion,
): Service {
  const { state } = context;
  const version = target.number;
  const all = observeAll(state, service.id).sort((a, b) =>
    a.instance.id < b.instance.id ? -1 : 1,
  );
  for (const { instance } of all) {
    if (instance.version === twin?.number) state.services.putInstance({ ...instance, version });
  }

  // The twin of the stable version is stable too. If it was also desired, nothing needs a rollout.
  const isProven = twin?.number === service.stableVersion;
  const isAtRest = isProven && twin.number === service.version;
  return {
    ...service,
    version,
    stableVersion: isProven ? version : service.stableVersion,
    dataNodeIds: findDataNodes(service, target, all),
    rollout: { ...beginRollout(context, service.id), ...(isAtRest && { state: 'complete' }) },
  };
}

/**
 * Returns to an earlier version and its settings. The service gets the larger of its current number
 * of replicas and that version's number, as far as the version allows.
 */
export function restoreVersion(
  context: ApplyContext,
  service: Service,
  target: ServiceVersion,
): Service {
  const { settings, template, number } = target;
  const limit = getMaxReplicas(template);
  const replicas =
    settings.replicas === null
      ? null
      : Math.min(Math.max(settings.replicas, service.replicas ?? 0), limit);

  const current = getVersion(service);
  const twin =
    runsTheSame(current, target) && isSame(current.secrets, target.secrets) ? current : undefined;
  const { servedVersions } = service;
  return {
    ...switchVersion(context, service, target, twin),
    ...settings,
    replicas,
    versions: withVersion(service, { ...target, settings: { ...settings, replicas } }),
    // A later rollback must not return to the versions that this rollback leaves behind.
    servedVersions: servedVersions.includes(number)
      ? servedVersions.slice(0, servedVersions.indexOf(number) + 1)
      : servedVersions.filter((served) => served !== service.version),
  };
}

/** Marks the rollout that has just begun as a rollback, which probation does not judge. */
export const asRollback = (service: Service): Service => ({
  ...service,
  rollout: { ...service.rollout, isRollback: true },
});

/**
 * Call this function before a new version interrupts a rollout. Suppose that a user rolls back from
 * v2 to v1, and applies a fix before the last instance of v2 has stopped. If v1 is already serving
 * again, v1 becomes the stable version. The fix is then compared with v1, and cannot fall back to v2.
 */
export function settleRollback(state: ClusterState, service: Service): Service {
  if (!isGoingBack(service)) return service;
  // For a single writer, the stable version also tells which code may have changed the data.
  if (service.versions.some(isSingleWriter)) return service;

  const isServing = observeAll(state, service.id).some(
    (observed) => observed.state === 'healthy' && observed.instance.version === service.version,
  );
  return isServing ? { ...service, stableVersion: service.version } : service;
}

export const withVersion = ({ versions }: Service, changed: ServiceVersion): ServiceVersion[] =>
  versions.map((version) => (version.number === changed.number ? changed : version));

/** Records which `beforeRollout` task the desired version, which must be held, waits for. */
export function withAwaitedTask(service: Service, taskId: TaskId | null): Service {
  const version = getVersion(service);
  const { previous = null, migrations, removals = [], scalesToZero } = version.hold ?? {};
  const gate = {
    previous,
    taskId,
    ...(migrations && { migrations, removals }),
    ...(scalesToZero && { scalesToZero }),
  };
  return { ...service, versions: withVersion(service, { ...version, hold: gate }) };
}

/** Changes the gate of the desired version, which must be held. */
export function withGate(service: Service, changes: Partial<RolloutGate>): Service {
  const version = getVersion(service);
  const hold = { ...must(version.hold, 'the version is held'), ...changes };
  return { ...service, versions: withVersion(service, { ...version, hold }) };
}

/** Makes the held versions of a file wait for the rollouts of their dependencies in that file. */
export function linkVersions(context: ApplyContext, ids: readonly string[]): void {
  const { byId } = context.state.services;
  const inFile = new Set(ids);
  for (const id of ids) {
    const service = byId.get(id);
    const gate = service && getVersion(service).hold;
    // Skip a version without a gate, and a version whose `beforeRollout` task was already
    // submitted.
    if (service === undefined || gate?.taskId !== null) continue;

    const appliedWith = listAwaitedRollouts(context.state, service, inFile);
    if (isSame(appliedWith, gate.appliedWith ?? [])) continue;
    const versions = withVersion(service, {
      ...getVersion(service),
      hold: { ...gate, appliedWith },
    });
    putService(context, { ...service, versions }, { isQuiet: true });
  }
}

/** The unfinished rollouts in the file on which the service depends, directly or indirectly. */
function listAwaitedRollouts(
  { services }: ClusterState,
  service: Service,
  inFile: ReadonlySet<string>,
) {
  const awaited: { id: string; version: number }[] = [];
  const reached = new Set(service.dependsOn);
  // The loop also visits the ids that it adds.
  for (const id of reached) {
    const dependency = services.byId.get(id);
    if (dependency === undefined || dependency === service) continue;

    if (inFile.has(id) && ['progressing', 'failed'].includes(dependency.rollout.state)) {
      awaited.push({ id, version: dependency.version });
      const awaitsOwnDependencies = getVersion(dependency).hold?.taskId === null;
      if (awaitsOwnDependencies) continue;
    }
    for (const next of dependency.dependsOn ?? []) reached.add(next);
  }
  return awaited;
}

/** Lets the instances of the desired version start. */
export function releaseVersion(context: ApplyContext, service: Service): void {
  const { hold: _, ...version } = getVersion(service);
  const rollout = { ...service.rollout, progressAt: context.state.nowMs };
  putService(
    context,
    { ...service, rollout, versions: withVersion(service, version) },
    { isQuiet: true },
  );
}

/** Called when the `beforeRollout` task of the desired version has succeeded. */
export function passMigration(context: ApplyContext, service: Service): void {
  const isInDeployment = getVersion(service).hold?.migrations !== undefined;
  if (!isInDeployment) {
    releaseVersion(context, service);
    return;
  }

  // The version stays at its gate, because other services may have migrations too.
  const rollout = { ...service.rollout, progressAt: context.state.nowMs };
  const migrated = withGate({ ...service, rollout }, { taskId: null, hasMigrated: true });
  putService(context, migrated, { isQuiet: true });
}

/**
 * Ends the rollout, and begins its rollback if that is safe. Every rollout fails here. If it is part
 * of a deployment, the leader will then fail that deployment with the same cause.
 */
export function failRollout(
  context: ApplyContext,
  failing: Service,
  failure: RolloutFailure,
): void {
  const service = withFailedVersion(context.state, failing);
  const hasUnstableRun = mayHaveRunUnstable(context.state, service);
  const target = findFallback({ ...service, hasUnstableRun });

  const rollout = { ...service.rollout, failure, progressAt: context.state.nowMs };
  if (target === null) {
    putService(context, { ...service, rollout: { ...rollout, state: 'failed' } });
    return;
  }

  // The rollback also removes the replicas that the update has added, because the rollout may have
  // failed for lack of room for them. But it never scales the service back to zero.
  const replicas = target.settings.replicas || service.replicas;
  const restored = restoreVersion(context, { ...service, replicas }, target);
  putService(context, { ...restored, rollout: { ...rollout, state: 'rollingBack' } });
}

/** The next rollout forgets this one's failure, but users must still be warned of its version. */
function withFailedVersion(state: ClusterState, service: Service): Service {
  const { version, failedVersions = [] } = service;
  if (!hasRule(state, 'failedVersions') || failedVersions.includes(version)) return service;
  return { ...service, failedVersions: [...failedVersions, version] };
}

export function completeRollout(service: Service): Service {
  const { rollout, version, failedVersions } = service;
  return {
    ...service,
    ...(failedVersions && {
      failedVersions: failedVersions.filter((failed) => failed !== version),
    }),
    rollout:
      rollout.state === 'rollingBack'
        ? { ...rollout, state: 'rolledBack' }
        : { ...rollout, state: 'complete', failure: null },
    stableVersion: version,
    hasUnstableRun: false,
  };
}
