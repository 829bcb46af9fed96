/*
 * A new version of a service can be *held* at a *gate* (the version's `hold`), while the previous
 * version keeps running. The held version waits for these things in turn, and is then released:
 *
 * 1. The services in its `dependsOn`, and the addresses that it refers to.
 * 2. Its preflights (preflights.ts).
 * 3. Its `beforeRollout` task, such as a migration. `hold.taskId` is null until that is submitted.
 * 4. In a deployment, the migrations of the other services, and the end of the exclusive services
 *    that the deployment prunes. A version without a migration has its preflights after this wait.
 */

import { getVersion, needsMigration, type Service } from '../../../model/service.ts';
import { shell } from '../../../model/text/shell.ts';
import type { ClusterState, TaskEntry } from '../../state/state.ts';
import { findLiveService, findPlan, isAboutToReturn } from '../deployments/deployments.ts';
import { findUnresolved } from './addresses.ts';
import {
  describePreflight,
  findFittingNodes,
  listUncheckedNodes,
  planPreflights,
} from './preflights.ts';
import { observe } from './services.ts';

/** The service's `beforeRollout` task if it is unfinished. It may be that of an earlier version. */
export function findBeforeRollout({ tasks }: ClusterState, service: Service): TaskEntry | null {
  const task = service.beforeRolloutTaskId && tasks.get(service.beforeRolloutTaskId);
  // After a purge, another task may have taken the id.
  return task && task.options.serviceId === service.id ? task : null;
}

/** Whether the desired version's rollout has failed at its gate, before it had any instance. */
export const hasFailedAtGate = (service: Service): boolean =>
  service.rollout.state === 'failed' && getVersion(service).hold !== undefined;

/**
 * Why the rollout must fail because its `beforeRollout` task has vanished without a result, or
 * null. That can happen when the state is salvaged from a damaged disk.
 */
export function findLostBeforeRollout(state: ClusterState, service: Service): string | null {
  const taskId = getVersion(service).hold?.taskId;
  if (!taskId || service.rollout.state !== 'progressing') return null;
  return findBeforeRollout(state, service) === null
    ? `no result of its beforeRollout task ${taskId}, whose record was lost: check what it has done, then apply the service again to retry it`
    : null;
}

type DependencyProblem = 'does not exist' | 'is being rolled out' | 'has no healthy instance';

function checkDependency(state: ClusterState, id: string): DependencyProblem | null {
  const service = state.services.byId.get(id);
  if (service === undefined || service.isRemoving) return 'does not exist';
  for (const instance of state.services.instancesOf(id).values()) {
    if (observe(state, instance).state === 'healthy') return null;
  }
  const isComing = service.rollout.state === 'progressing' && service.replicas !== 0;
  return isComing ? 'is being rolled out' : 'has no healthy instance';
}

/**
 * Why the rollout of a dependency's version has not succeeded, or null if there is nothing to wait
 * for. If a newer version has replaced the unfinished version, the newer version's rollout counts.
 */
function findRolloutProblem(service: Service | undefined, version: number) {
  if (service === undefined || service.isRemoving) return 'was removed';
  const { state, failure } = service.rollout;
  // A rollback makes an older version the desired one again.
  if (service.version < version) return failure === null ? 'was rolled back' : 'has failed';
  if (service.version > version && (service.stableVersion ?? 0) >= version) return null;
  if (state === 'failed') return 'has failed';
  const hasWork = service.replicas !== 0 || getVersion(service).hold !== undefined;
  return state === 'progressing' && hasWork ? 'is being rolled out' : null;
}

/**
 * Looks at the rollouts of the dependencies that were applied together with the desired version.
 * Returns the first that went wrong, or else the first that is still in progress, or null.
 */
function findAwaitedRollout({ services }: ClusterState, service: Service) {
  const open = (getVersion(service).hold?.appliedWith ?? []).flatMap(({ id, version }) => {
    const problem = findRolloutProblem(services.byId.get(id), version);
    return problem === null ? [] : { id, problem };
  });
  return open.find(({ problem }) => problem !== 'is being rolled out') ?? open[0] ?? null;
}

/** A migration of another service that has failed, or else one that has yet to succeed, or null. */
export function findAwaitedMigration(state: ClusterState, service: Service) {
  const open = (getVersion(service).hold?.migrations ?? []).flatMap(({ id, version }) => {
    const other = findLiveService(state, id);
    const awaited = other?.versions.find(({ number }) => number === version);
    if (awaited !== undefined && !needsMigration(awaited)) return [];
    return { id, hasFailed: other?.version !== version || other.rollout.state === 'failed' };
  });
  return open.find(({ hasFailed }) => hasFailed) ?? open[0] ?? null;
}

/** An exclusive service that must end before the desired version starts, if there is one. */
export const findAwaitedRemoval = (state: ClusterState, service: Service): string | undefined =>
  getVersion(service).hold?.removals?.find((id) => {
    const other = state.services.byId.get(id);
    if (other === undefined) return false;
    return other.isRemoving || findPlan(state, service.application)?.prunedServices.includes(id);
  });

/** Whether the version has no migration left to run, but waits for the rest of its deployment. */
export const waitsForDeployment = (state: ClusterState, service: Service): boolean =>
  !needsMigration(getVersion(service)) &&
  (findAwaitedMigration(state, service) !== null ||
    findAwaitedRemoval(state, service) !== undefined);

/** Why the desired version must fail together with a dependency or a migration, or null. */
export function findFailedDependency(state: ClusterState, service: Service): string | null {
  if (service.rollout.state !== 'progressing') return null;
  const awaited = findAwaitedRollout(state, service);
  if (awaited !== null && awaited.problem !== 'is being rolled out')
    return `no successful rollout of its dependency ${awaited.id}, which was applied with it and ${awaited.problem}: apply the file again to retry both`;

  const migration = findAwaitedMigration(state, service);
  return migration?.hasFailed
    ? `no successful migration of ${migration.id}, which was applied with it: apply the file again to retry both`
    : null;
}

/** The first service in `dependsOn` that is not ready, or null. */
export function findAwaitedDependency(state: ClusterState, service: Service) {
  const rollout = findAwaitedRollout(state, service);
  if (rollout !== null) return rollout;

  for (const id of service.dependsOn ?? []) {
    const problem = checkDependency(state, id);
    if (problem !== null) return { id, problem };
  }
  return null;
}

/** The first dependency that is not ready or has no address, or null. */
export function findAwaitedService(state: ClusterState, service: Service) {
  const dependency = findAwaitedDependency(state, service);
  if (dependency !== null) return dependency;

  const unknown = findUnresolved(state, getVersion(service));
  return unknown
    ? { id: unknown.service, problem: 'has no address yet, because it is not placed on a node' }
    : null;
}

/**
 * Whether a held service waits for itself through its dependencies. Applying a file rejects a
 * cycle, but two files that are applied at the same time can still form one.
 */
export function isInCycle(state: ClusterState, service: Service): boolean {
  const seen = new Set<Service>();
  let current: Service | undefined = service;
  while (current !== undefined && getVersion(current).hold && !seen.has(current)) {
    seen.add(current);
    current = state.services.byId.get(findAwaitedService(state, current)?.id ?? '');
  }
  return current === service;
}

/**
 * What to do now about the gate of the desired version or about a `beforeRollout` task, or null.
 */
export function findGateAction(
  state: ClusterState,
  service: Service,
): 'cancelTask' | 'submitTask' | 'release' | null {
  const version = getVersion(service);
  const { hold: gate } = version;
  const task = findBeforeRollout(state, service);
  if (task !== null) {
    // A migration that has begun is not interrupted for another version.
    const isObsolete = task.id !== gate?.taskId && task.status.state === 'pending';
    return (isObsolete || service.isRemoving) && !task.status.cancelRequested ? 'cancelTask' : null;
  }

  const isHeldWithoutTask = gate !== undefined && gate.taskId === null;
  if (service.isRemoving || !isHeldWithoutTask || gate.isClosed) return null;
  if (findAwaitedService(state, service) !== null || waitsForDeployment(state, service))
    return null;
  if (listUncheckedNodes(state, service).length > 0 || lacksNode(state, service)) return null;
  if (isAboutToReturn(state, service)) return null;
  return needsMigration(version) ? 'submitTask' : 'release';
}

/** Nothing is migrated for a version that no node can run. */
const lacksNode = (state: ClusterState, service: Service): boolean =>
  needsMigration(getVersion(service)) &&
  service.replicas !== 0 &&
  findFittingNodes(state, service).length === 0;

/** What to do now about the service's preflights, or null. */
export function findPreflightChange(state: ClusterState, service: Service, nowMs: number) {
  const { hold: gate } = getVersion(service);
  const isWaiting =
    gate !== undefined &&
    (gate.taskId !== null ||
      gate.isClosed === true ||
      findAwaitedService(state, service) !== null ||
      waitsForDeployment(state, service));
  return planPreflights(state, service, nowMs, isWaiting);
}

/** What the desired version waits for, and what to do about it; or null if only a node can help. */
export function describeRolloutGate(state: ClusterState, service: Service): string | null {
  const { hold: gate } = getVersion(service);
  if (gate === undefined) return describePreflight(state, service);

  const waits = `version ${service.version} waits for`;
  const task = findBeforeRollout(state, service);
  if (task !== null) {
    const whose = task.id === gate.taskId ? 'its' : 'an earlier';
    const advice = task.status.state === 'pending' ? 'explain' : 'logs';
    const wayOut =
      task.id === gate.taskId ? '' : shell`. If it hangs, run quorate cancel ${task.id}`;
    return `${waits} ${whose} beforeRollout task, which is ${task.status.state}: ${shell`quorate ${advice} ${task.id}`}${wayOut}`;
  }

  if (gate.taskId !== null)
    return `the beforeRollout task ${gate.taskId} has not succeeded: apply the service again to retry it`;
  if (gate.isClosed)
    return `the deployment of version ${service.version} has failed: apply the file again to retry it`;
  const awaited = findAwaitedService(state, service);
  if (awaited !== null) return `${waits} service ${awaited.id}, which ${awaited.problem}`;
  if (waitsForDeployment(state, service)) {
    const migration = findAwaitedMigration(state, service);
    return migration === null
      ? `${waits} the end of the exclusive service ${findAwaitedRemoval(state, service)}`
      : `${waits} the migration of service ${migration.id}`;
  }
  if (lacksNode(state, service)) return null;
  return describePreflight(state, service) ?? `version ${service.version} is about to start`;
}
