/*
 * How far a deployment has come (model/deployment.ts). Everything follows from the rollouts of its
 * services. So code that wants to fail a deployment only has to call `failRollout` for one service.
 */

import type { Deployment, DeploymentFailure, DeploymentPlan } from '../../model/deployment.js';
import type { ScheduleSpec } from '../../model/schedule.js';
import {
  getVersion,
  type InstanceTemplate,
  isRollingOut,
  needsMigration,
  type Service,
} from '../../model/service.js';
import { areRivals, volumesOf } from '../../model/volume.js';
import type { ClusterState } from '../state/state.js';
import { isWithin, observeAll } from './services.js';

/** The plan of the application's deployment, if that deployment can still succeed. */
export const findPlan = ({ deployments }: ClusterState, application = ''): DeploymentPlan | null =>
  deployments.open.get(application)?.plan ?? null;

/** A service that exists and is not being removed, or null. */
export function findLiveService({ services }: ClusterState, id: string): Service | null {
  const service = services.byId.get(id);
  return service === undefined || service.isRemoving ? null : service;
}

/** The schedules that deployments will store when they succeed. */
export const listPendingSchedules = ({ deployments }: ClusterState): ScheduleSpec[] =>
  [...deployments.open.values()].flatMap(
    ({ plan }) => plan?.schedules.map(({ schedule }) => schedule) ?? [],
  );

/** A schedule that waits for its deployment already belongs to its application. */
export const findPendingSchedule = (state: ClusterState, id: string): ScheduleSpec | undefined =>
  listPendingSchedules(state).find((schedule) => schedule.id === id);

/** The versions to which services will return if their deployments fail. */
export const listFormerVersions = ({ deployments }: ClusterState) =>
  [...deployments.open.values()].flatMap(
    ({ plan }) => plan?.former.flatMap(({ before }) => before ?? []) ?? [],
  );

/** Whether a deployment has nothing more to wait for in this service. */
export function isRolledOut({ services }: ClusterState, service: Service): boolean {
  const { id, rollout, replicas } = service;
  if (rollout.state !== 'progressing') return rollout.state !== 'failed';
  if (replicas !== 0) return false;

  // The rollout of a service without replicas stays open until the service gets an instance.
  const version = getVersion(service);
  const keepsOldInstances = version.hold !== undefined && services.instancesOf(id).size > 0;
  return !needsMigration(version) && !keepsOldInstances;
}

export const hasSucceeded = (state: ClusterState, { rollouts }: DeploymentPlan): boolean =>
  rollouts.every(({ id, version }) => {
    const service = findLiveService(state, id);
    return service?.version === version && isRolledOut(state, service);
  });

/**
 * Why the deployment has failed, or null. One failure can cause others, so this returns what a user
 * has done, or else the earliest failure.
 */
export function findFailure(state: ClusterState, plan: DeploymentPlan): DeploymentFailure | null {
  const failures = plan.rollouts.flatMap(
    ({ id, version }) => checkRollout(state, id, version) ?? [],
  );
  const byUser = failures.find(({ cause }) => cause !== 'rolloutFailed');
  return byUser ?? failures.sort((a, b) => a.at - b.at)[0] ?? null;
}

function checkRollout(
  state: ClusterState,
  serviceId: string,
  version: number,
): DeploymentFailure | null {
  const service = findLiveService(state, serviceId);
  const failure = service?.rollout.failure;
  if (failure?.version === version) return { ...failure, cause: 'rolloutFailed', serviceId };
  if (service?.version === version) return null;

  const details = {
    serviceId,
    version,
    instanceId: null,
    nodeId: null,
    at: state.nowMs,
    output: '',
  };
  return service === null
    ? { ...details, cause: 'serviceRemoved', reason: 'it was removed' }
    : { ...details, cause: 'serviceRolledBack', reason: 'it was rolled back by hand' };
}

/** Whether the service's deployment has failed, and the leader has yet to take it back. */
export function isAboutToReturn(state: ClusterState, { application }: Service): boolean {
  const plan = findPlan(state, application);
  return plan !== null && !plan.isFirst && findFailure(state, plan) !== null;
}

/**
 * Whether the services of a failed deployment have returned. The cluster never gives up on a
 * rollback, so a service that is in trouble with its old version is not waited for.
 */
export const hasReturned = (state: ClusterState, { changes }: Deployment, nowMs: number): boolean =>
  changes.every(({ kind, id, kept }) => {
    const service = kind === 'service' && kept === null ? findLiveService(state, id) : null;
    if (service === null || !isRollingOut(service) || service.replicas === 0) return true;

    const isOverdue = nowMs - service.rollout.progressAt >= service.update.progressDeadline;
    const keepsFailing = observeAll(state, id).some(
      ({ state: phase, instance: { version, restarts } }) =>
        phase === 'failed' && version === service.version && restarts > 0,
    );
    return isOverdue || keepsFailing;
  });

const listUnsharedMounts = ({ task: { run } }: InstanceTemplate): string[] =>
  (run.type === 'container' ? (run.mounts ?? []) : []).flatMap(({ source, readOnly, shared }) =>
    readOnly || shared ? [] : source,
  );

/** Whether both templates write to a volume or directory that can have only one writer. */
export function writeSameData(a: InstanceTemplate, b: InstanceTemplate): boolean {
  const shareVolume = volumesOf(a.task).some((use) =>
    volumesOf(b.task).some((other) => areRivals(use, other)),
  );
  const shareMount = listUnsharedMounts(a).some((path) =>
    listUnsharedMounts(b).some((other) => isWithin(path, other) || isWithin(other, path)),
  );
  return shareVolume || shareMount;
}
