/*
 * Updates a service when one of its tasks reports or ends: an instance, a preflight
 * (queries/services/preflights.ts) or the `beforeRollout` task. A success is progress of the
 * rollout, and too many failures end the rollout (rollouts.ts). The record of a failed instance
 * outlives its task, so that the leader can replace the instance after a backoff.
 */

import type { NodeId } from '../../../model/ids.ts';
import {
  type FailureCause,
  findSingleWriterMount,
  getVersion,
  type Instance,
  type InstanceFailure,
  type InstanceStatus,
  isRollingOut,
  isSingleWriter,
  type Preflight,
  type Service,
} from '../../../model/service.ts';
import { IMAGE_PIN_PATTERN, toDigest, withImage } from '../../../model/services/local-images.ts';
import type { Task } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { isLateCrash } from '../../queries/deployments/deployments.ts';
import { isExempt, wasStable } from '../../queries/services/services.ts';
import type { ApplyContext } from '../../state/state.ts';
import { failRollout, passMigration, withVersion } from './rollouts.ts';

/** A service keeps this many failures. `reconcileService` deletes the tasks of older failures. */
export const MAX_FAILURES = 10;
const MAX_REASON_CHARS = 512;
const MAX_OUTPUT_CHARS = 4096;

/** Stores the health that a worker reports for an instance, and what that means for its service. */
export function reportInstance({ state }: ApplyContext, task: Task, status: InstanceStatus): void {
  const { services, recorder, nowMs } = state;
  const instance = services.instances.get(task.id);
  if (instance === undefined || instance.failedAt > 0) return;

  const { epoch, nodeId } = task.status;
  // The status of an earlier attempt (another epoch) says nothing about this attempt.
  const last = instance.status?.epoch === epoch ? instance.status : null;
  const { health, message, host, ports, restarts = 0, imageDigest = null } = status;
  const hasRestarted = restarts > (last?.restarts ?? 0);
  // An instance that is stopping or restarting keeps `since`, which tells how long it was healthy.
  const isGoingDown = health === 'stopping' || health === 'restarting';
  const keepsSince = !hasRestarted && (health === last?.health || isGoingDown);
  const since = last !== null && keepsSince ? last.since : nowMs;
  const wasHealthy = health === 'healthy' || last?.wasHealthy === true;

  services.putInstance({
    ...instance,
    imageDigest: toDigest(imageDigest) ?? instance.imageDigest,
    status: { health, message, host, ports, restarts, epoch, since, wasHealthy },
  });

  const before = services.byId.get(instance.serviceId) as Service;
  let service = health === 'waiting' ? before : withRun(before, instance, nodeId as NodeId);
  service = withReportedImage(service, instance, nodeId as NodeId, status);

  const wasStarting = !last?.wasHealthy;
  if (wasStarting && health === 'healthy' && instance.version === service.version)
    service = withProgress(service, nowMs + service.update.minHealthyTime);
  if (wasStarting && last?.health !== health)
    service = withStartResult(service, instance, health, nowMs);
  if (hasRestarted) {
    const reason = 'it has exited, and its worker has restarted it in place';
    service = withFailure(service, toFailure(state, instance, nodeId, 'crash', reason));
  }

  if (service !== before) services.put(service);
  if (last?.health !== health)
    recorder.record('instance', instance.id, last?.health ?? null, health, service.queue, nodeId);
}

/** Stores in the instance's version which image its worker has found, and that image's volumes. */
function withReportedImage(
  service: Service,
  instance: Instance,
  nodeId: NodeId,
  { imageDigest, imageVolumes }: InstanceStatus,
): Service {
  const before = getVersion(service, instance.version);
  let version = withImage(before, nodeId, imageDigest ?? null);
  if (imageVolumes !== undefined && imageVolumes.join() !== before.imageVolumes?.join())
    version = { ...version, imageVolumes };
  return version === before ? service : { ...service, versions: withVersion(service, version) };
}

/**
 * Counts how often a version has failed to become healthy in time. Replicas that were starting at
 * the same time count once, and a healthy instance clears the count.
 */
function withStartResult(
  service: Service,
  instance: Instance,
  health: InstanceStatus['health'],
  at: ClusterTime,
): Service {
  const { lateStarts: before, ...version } = getVersion(service, instance.version);
  if (health === 'healthy' && before)
    return { ...service, versions: withVersion(service, version) };

  if (health !== 'unhealthy' || instance.createdAt < (before?.at ?? 0)) return service;
  const lateStarts = { count: (before?.count ?? 0) + 1, at };
  return { ...service, versions: withVersion(service, { ...version, lateStarts }) };
}

/** Called when a worker gives an instance back, which may have run there without a report. */
export function onInstanceReleased({ state }: ApplyContext, task: Task): void {
  const { services } = state;
  const instance = services.instances.get(task.id) as Instance;
  const service = services.byId.get(instance.serviceId) as Service;
  services.put(withRun(service, instance, task.status.nodeId as NodeId));
}

/** Records that the instance has run on this node, or may have. */
function withRun(service: Service, { version }: Instance, nodeId: NodeId): Service {
  const { dataNodeIds, replicas, stableVersion } = service;
  // A draining instance outlives the rollout that has replaced it, and writes no data of its own.
  const isLeftOver =
    service.version === stableVersion && !isSingleWriter(getVersion(service, version));
  const hasUnstableRun = service.hasUnstableRun || (version !== stableVersion && !isLeftOver);
  // Replicas must return to the nodes with their data. A global service (null) runs everywhere.
  const leavesData =
    replicas !== null && findSingleWriterMount(getVersion(service, version).template.task);
  if (leavesData && !dataNodeIds.includes(nodeId))
    return { ...service, hasUnstableRun, dataNodeIds: [...dataNodeIds, nodeId] };
  return hasUnstableRun === service.hasUnstableRun ? service : { ...service, hasUnstableRun };
}

/** Notes progress of a running rollout, from which its progress deadline counts anew. */
export const withProgress = (service: Service, progressAt: ClusterTime): Service =>
  isRollingOut(service) && progressAt > service.rollout.progressAt
    ? { ...service, rollout: { ...service.rollout, progressAt } }
    : service;

const toFailure = (
  state: ApplyContext['state'],
  { id: instanceId, version }: Pick<Instance, 'id' | 'version'>,
  nodeId: NodeId | null,
  cause: FailureCause,
  reason: string,
): InstanceFailure => ({
  instanceId,
  version,
  nodeId,
  at: state.nowMs,
  reason: reason.slice(0, MAX_REASON_CHARS),
  cause,
});

const withFailure = (service: Service, failure: InstanceFailure): Service => ({
  ...service,
  // Keep more than MAX_FAILURES, so that `reconcileService` still finds the tasks to delete.
  failures: [...service.failures, failure].slice(-2 * MAX_FAILURES),
  failureCount: service.failureCount + 1,
});

/** Whether nothing of a finished task's last attempt has run, as its worker has reported. */
function hasNeverRun({ status: { attempts, result, state } }: Task): boolean {
  const attempt = attempts.at(-1);
  if (attempt === undefined) return true;
  const hasExited = state === 'succeeded' || result?.exitCode != null || result?.signal != null;
  return !hasExited && attempt.outcome !== 'lost';
}

/** A program that exits sooner than this after it became healthy has probably done no work. */
const MIN_RECYCLE_MS = 10_000;

/**
 * Many queue workers exit with the code 0 after a number of jobs, in order to free their memory.
 * Such an instance is replaced without a growing backoff, and its exit does not count as a failure.
 */
function hasRecycledItself(
  service: Service,
  { failure, status, version }: Instance,
  task: Task,
  nowMs: ClusterTime,
): boolean {
  if (failure !== null || task.status.state !== 'succeeded') return false;
  if (status === null || !status.wasHealthy || status.health === 'unhealthy') return false;
  // A database never recycles itself, but PostgreSQL exits with 0 even after an emergency shutdown.
  if (isSingleWriter(getVersion(service, version))) return false;

  return nowMs - status.since >= Math.max(MIN_RECYCLE_MS, service.update.minHealthyTime);
}

/** Called when the task of an instance finishes. */
export function onInstanceFinished(context: ApplyContext, task: Task): void {
  const { state } = context;
  const { services, nowMs } = state;
  const instance = services.instances.get(task.id);
  if (instance === undefined) return;
  // The record is put back below, with `failedAt`, if its replacement must wait for a backoff.
  services.removeInstance(instance);

  const nodeId = task.status.attempts.at(-1)?.nodeId ?? null;
  const before = services.byId.get(instance.serviceId) as Service;
  const isCurrent = instance.version === before.version;
  let service = hasNeverRun(task) ? before : withRun(before, instance, nodeId as NodeId);

  const wasCancelled = task.status.cancelRequested || task.status.state === 'cancelled';
  const wasStoppedAsPlanned = wasCancelled && instance.failure === null;
  if (wasStoppedAsPlanned) {
    if (!isCurrent && instance.status?.wasHealthy) service = withProgress(service, nowMs);
    if (service !== before) services.put(service);
    return;
  }

  if (hasRecycledItself(service, instance, task, nowMs)) {
    if (service !== before) services.put(service);
    services.putInstance({ ...instance, nodeId, restarts: 0, failedAt: nowMs });
    return;
  }

  onInstanceFailed(context, service, instance, task);
}

function onInstanceFailed(
  context: ApplyContext,
  before: Service,
  instance: Instance,
  task: Task,
): void {
  const { services, nowMs } = context.state;
  const attempt = task.status.attempts.at(-1);
  const nodeId = attempt?.nodeId ?? null;
  const reason = instance.failure ?? attempt?.reason ?? 'it ended with exit code 0';
  const cause = instance.failure === null && attempt?.outcome === 'lost' ? 'lost' : 'crash';
  const failure = toFailure(context.state, instance, nodeId, cause, reason);
  const service = withFailure(before, failure);
  services.put(service);

  // A lost node says nothing about the version, so the instance is replaced without a backoff.
  if (cause === 'lost') return;
  const restarts = wasStable(instance, nowMs) ? 0 : instance.restarts;
  services.putInstance({ ...instance, nodeId, restarts, failedAt: nowMs });

  const { rollout, isRemoving } = service;
  const isCurrent = instance.version === service.version;
  if (!isCurrent || isRemoving) return;
  if (rollout.state !== 'progressing' && !isLateCrash(context.state, service, instance)) return;
  // A global service's rollout ignores nodes that were broken before it, or have joined since.
  if (isExempt(context.state, service, nodeId)) return;

  const output = (task.status.result?.output ?? '').slice(-MAX_OUTPUT_CHARS);
  countRolloutFailure(context, service, failure, output);
}

/** Stores the service with one more failure of its rollout. Too many failures end the rollout. */
function countRolloutFailure(
  context: ApplyContext,
  before: Service,
  failure: InstanceFailure,
  output: string,
): void {
  const failures = before.rollout.failures + 1;
  const service = { ...before, rollout: { ...before.rollout, failures } };
  if (failures > service.update.maxFailures) failRollout(context, service, { ...failure, output });
  else context.state.services.put(service);
}

/**
 * Called when a `beforeRollout` task finishes. The outcome affects the rollout only if the desired
 * version is waiting for this task.
 */
export function onBeforeRolloutFinished(
  context: ApplyContext,
  { id, options, status }: Task,
): void {
  const { services, nowMs } = context.state;
  let service = services.byId.get(options.serviceId as string) as Service;

  if (status.state === 'succeeded') {
    service = { ...service, lastMigration: { finishedAt: nowMs, revision: context.index } };
    services.put(service);
  }

  if (service.isRemoving || getVersion(service).hold?.taskId !== id) return;
  if (status.state === 'succeeded') passMigration(context, service);
  else
    failRollout(context, service, {
      instanceId: id,
      version: service.version,
      nodeId: status.attempts.at(-1)?.nodeId ?? null,
      at: nowMs,
      reason: `beforeRollout ${status.state}: ${status.result?.error}`.slice(0, MAX_REASON_CHARS),
      output: (status.result?.output ?? '').slice(-MAX_OUTPUT_CHARS),
    });
}

/** Called when a preflight finishes. The first to pass pins the image of its version. */
export function onPreflightFinished(context: ApplyContext, { id, options, status }: Task): void {
  const { services, nowMs } = context.state;
  let service = services.byId.get(options.serviceId as string) as Service;
  const { preflights = [], rollout } = service;
  const own = preflights.find(({ taskId }) => taskId === id) as Preflight;
  const others = preflights.filter((preflight) => preflight !== own);

  const attempt = status.attempts.at(-1);
  const isVoid =
    status.state === 'cancelled' || status.cancelRequested || attempt?.outcome === 'lost';
  if (isVoid || own.version !== service.version || service.isRemoving) {
    services.put({ ...service, preflights: others });
    return;
  }

  if (status.state === 'succeeded') {
    const version = getVersion(service);
    // A preflight's output names the image that it has found.
    const found = status.result?.output?.match(IMAGE_PIN_PATTERN)?.[0] ?? null;
    const imageDigest = toDigest(found) ?? own.imageDigest;
    services.put({
      ...withProgress(service, nowMs),
      versions: withVersion(service, withImage(version, own.nodeId, found)),
      preflights: [...others, { ...own, state: 'passed', imageDigest, finishedAt: nowMs }],
    });
    return;
  }

  const reason = `${status.result?.error ?? attempt?.reason}`;
  const failure = toFailure(context.state, { ...own, id }, own.nodeId, 'crash', reason);
  service = {
    ...withFailure(service, failure),
    preflights: [...others, { ...own, state: 'failed', finishedAt: nowMs }],
  };
  if (rollout.state === 'progressing') countRolloutFailure(context, service, failure, '');
  else services.put(service);
}
