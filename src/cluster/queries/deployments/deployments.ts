/*
 * How far a deployment has come (model/deployment.ts). Everything follows from the rollouts of its
 * services. So code that wants to fail a deployment only has to call `failRollout` for one service.
 */

import { partsOf } from '../../../model/access/scope.ts';
import {
  type Deployment,
  type DeploymentFailure,
  type DeploymentHistory,
  type DeploymentPlan,
  getLatest,
} from '../../../model/deployment.ts';
import type { ScheduleId } from '../../../model/ids.ts';
import type { ScheduleSpec } from '../../../model/schedule.ts';
import {
  getVersion,
  type Instance,
  type InstanceTemplate,
  isRollingOut,
  isSingleWriter,
  needsMigration,
  type Service,
} from '../../../model/service.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { areRivals, volumesOf } from '../../../model/volume.ts';
import type { ClusterState } from '../../state/state.ts';
import { findCrashLoop } from '../services/crash-loops.ts';
import { isAvailable, isSame, isWithin, observeAll, runsTheSame } from '../services/services.ts';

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

/**
 * Whether a deployment that stores this schedule must hold back the runs of the old schedule. If
 * the old schedule submitted a run after the last worker with its handler had gone, that run would
 * wait forever. With `overlap: skip`, it would also block every later run.
 */
export function dropsHandler(state: ClusterState, { id, task }: ScheduleSpec): boolean {
  const old = state.schedules.get(id)?.task;
  if (old === undefined) return false;

  const kept = new Set(partsOf(task).map(({ run }) => run.name));
  return partsOf(old).some(({ run }) => run.type === 'handler' && !kept.has(run.name));
}

/** The schedules that must start no run until the latest deployment has succeeded or failed. */
export function listHeldSchedules(state: ClusterState, history: DeploymentHistory): ScheduleId[] {
  const { plan } = history;
  // A failed first deployment keeps its plan, and may never succeed.
  if (plan === null || getLatest(history).state === 'failed') return [];

  const changed = plan.schedules.filter(({ schedule }) => dropsHandler(state, schedule));
  return [...plan.prunedSchedules, ...changed.map(({ schedule }) => schedule.id)];
}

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

/**
 * Whether the failure of this instance counts although its rollout is complete. Suppose that a web
 * server crashes every 25 s. It passes its own rollout, but keeps crashing while the workers are
 * being replaced, and so the deployment must not succeed.
 */
export function isLateCrash(state: ClusterState, service: Service, instance: Instance): boolean {
  const history = state.deployments.open.get(service.application ?? '');
  if (!history?.plan || history.plan.isFirst || getLatest(history).rollbackTo !== null)
    return false;
  if (service.rollout.state !== 'complete') return false;

  const { rollouts, former } = history.plan;
  if (!rollouts.some(({ id }) => id === service.id)) return false;
  // If the file has only scaled the service, for example, the crashes are not the release's fault.
  const before = former.find(({ id }) => id === service.id)?.before;
  const version = getVersion(service);
  if (before && runsTheSame(before, version) && isSame(before.secrets, version.secrets))
    return false;
  // If the old version kept crashing too, going back would only keep every release from deploying.
  if (before && findCrashLoop(service, before.number, getLatest(history).startedAt)) return false;

  // An unhealthy instance ends some time after its trouble has begun.
  const troubleAt = instance.failure === null ? state.nowMs : (instance.status?.since ?? 0);
  const writers = [...state.services.byId.values()].filter(
    (other) => other.application === service.application && isOtherWriter(other, service),
  );
  return !writers.some((writer) => wasAway(state, writer, troubleAt));
}

const isOtherWriter = (other: Service, { id }: Service): boolean =>
  other.id !== id && !other.isRemoving && isSingleWriter(getVersion(other));

/** A database that is being replaced, or that has crashed, can make even a good client crash. */
function wasAway(state: ClusterState, writer: Service, at: ClusterTime): boolean {
  const isAtGate = getVersion(writer).hold !== undefined;
  const wasBeingReplaced = !isRolledOut(state, writer) || at <= writer.rollout.progressAt;
  if (wasBeingReplaced && !isAtGate) return true;

  const shouldServe = writer.servedVersions.length > 0 && writer.replicas !== 0;
  const instances = observeAll(state, writer.id);
  return shouldServe && !instances.some((observed) => isAvailable(state, writer, observed, at));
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
