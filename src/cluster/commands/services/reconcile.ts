/*
 * Starts and stops the instances of a service, as the leader has planned (src/scheduler/services/).
 * The state can change between the plan and its commit. For example, the plan stops one of three
 * healthy instances, and another instance crashes in the meantime. So each stop and start is
 * checked again here, and is left to the next plan if it is no longer safe.
 *
 * A *place* is room that a node keeps for a replica (queries/services/replica-places.ts). A new
 * version may be held at a *gate* until its dependencies, preflights and `beforeRollout` task allow
 * it to start.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import type { NodeId, TaskId } from '../../../model/ids.ts';
import {
  asRunning,
  findCurrentProbation,
  getDataNodeIds,
  getVersion,
  type InstancePlacement,
  type Service,
  type ServiceChange,
  toBeforeRolloutSpec,
  toInstanceSpec,
} from '../../../model/service.ts';
import { findVerdict } from '../../../model/services/probation.ts';
import { findApplicationMove } from '../../queries/deployments/single-node.ts';
import { findGateAction } from '../../queries/services/rollout-gates.ts';
import {
  hasWorked,
  listServedVersions,
  observe,
  observeAll,
} from '../../queries/services/services.ts';
import { findAwaitedMember } from '../../queries/services/update-groups.ts';
import { canPlace } from '../../state/nodes/placement.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { findFinished } from '../../state/tasks/finished.ts';
import { hasRoomForInstance } from '../../state/usage.ts';
import { completeIfReady } from '../deployments/advance.ts';
import { setApplicationNode } from '../deployments/single-node.ts';
import { addTask, findFreeId } from '../tasks/create.ts';
import { abandonAttempt, cancel } from '../tasks/finish.ts';
import { deleteTask } from '../tasks/purge.ts';
import { MAX_FAILURES } from './instances.ts';
import { updatePreflights } from './preflights.ts';
import {
  completeRollout,
  failRollout,
  putService,
  putWithPlaces,
  releaseVersion,
  withAwaitedTask,
} from './rollouts.ts';
import { dropUnusedValues } from './secrets.ts';

/**
 * Applies a change that the service controller has planned. If the service has changed since the
 * plan was made, the command is stale and does nothing.
 */
export function reconcileService(
  context: ApplyContext,
  { id, revision, change }: CommandOf<'reconcileService'>,
): Outcome {
  const { state, index } = context;
  const service = state.services.byId.get(id);
  if (service?.revision !== revision) return { code: 'stale', reason: `service ${id} has changed` };
  const assigned = change.stop.find((stop) => stop.isPending && isOnNode(state, stop.id));
  if (assigned !== undefined)
    return { code: 'stale', reason: `instance ${assigned.id} has been assigned` };

  if (change.applicationNodeId === undefined) applyChange(context, service, change);
  else moveApplication(context, service, change.applicationNodeId);
  if (change.isDone) completeIfReady(context, service.application);
  return { code: 'ok', revision: index };
}

function isOnNode({ tasks }: ClusterState, id: TaskId): boolean {
  const task = tasks.get(id);
  return task !== undefined && task.status.state !== 'pending';
}

/** Moves the service's `singleNode` application, if the application still has to move. */
function moveApplication(context: ApplyContext, service: Service, plannedNodeId: NodeId): void {
  const nodeId = findApplicationMove(context.state, service, (id) => id === plannedNodeId);
  if (nodeId !== null) setApplicationNode(context, service.application as string, nodeId);
}

function applyChange(context: ApplyContext, before: Service, change: ServiceChange): void {
  const { state } = context;
  const { services } = state;
  const { id } = before;
  const brokenNodeIds = listStillBrokenNodes(state, before);

  // The scheduler may just have assigned an instance to a node. Record that place before any
  // instance is stopped, so that the place is not forgotten.
  if (change.newPlaces || change.stop.length > 0) putWithPlaces(context, before, change.newPlaces);
  stopInstances(context, id, change);

  // Read the service again, because stopping an instance can replace the service's record.
  const service = services.byId.get(id) as Service;
  for (const instanceId of change.forget) {
    const instance = services.instances.get(instanceId);
    if (instance !== undefined) services.removeInstance(instance);
  }
  // While the desired version is held at its gate, `asRunning` gives the previous settings.
  for (const placement of change.start) startInstance(context, asRunning(service), placement);

  deleteOldFailures(context, service);
  storeProgress(context, service, change, brokenNodeIds);
  // The rollout is over, so old values of the service's secrets may no longer be needed.
  if (change.isDone && !service.isRemoving) dropUnusedValues(state, service);

  if (change.hasHoldAction && services.byId.has(id)) {
    takeGateAction(context, services.byId.get(id) as Service);
    const createId = () => findFreeId(context, `${id}:preflight`);
    updatePreflights(context, services.byId.get(id) as Service, createId);
  }
}

/**
 * A node on which the service was already broken cannot fail the rollout. If the old instance on
 * such a node has recovered, failures on that node count again.
 */
function listStillBrokenNodes(state: ClusterState, service: Service): NodeId[] {
  const nodeIds = new Set(service.rollout.brokenNodeIds);
  if (nodeIds.size === 0) return [];

  for (const observed of observeAll(state, service.id)) {
    const isOld = observed.instance.version !== service.version;
    if (isOld && hasWorked(service, observed, state.nowMs))
      nodeIds.delete(observed.nodeId as NodeId);
  }
  return [...nodeIds];
}

/** Carries out those of the planned stops that are still safe. */
function stopInstances(
  context: ApplyContext,
  id: string,
  { stop, minHealthy }: ServiceChange,
): void {
  if (stop.length === 0) return;

  const { state } = context;
  // Another service of the same `updateGroup` may have to become available first.
  const waitsForGroup = findAwaitedMember(state, id, state.nowMs) !== undefined;
  const nextNodeIds: NodeId[] = [];
  let healthy = observeAll(state, id).filter((observed) => observed.state === 'healthy').length;

  const mayStopHealthy = (planned: ServiceChange['stop'][number]): boolean => {
    const hasRecoveredSincePlan = !planned.isHealthy;
    if (healthy <= minHealthy || hasRecoveredSincePlan) return false;
    if (planned.needsGroup && waitsForGroup) return false;
    // If the replica is stopped in order to move, its next node must still have room.
    return planned.nextNodeId === undefined || hasRoomOn(state, id, planned.nextNodeId);
  };

  for (const planned of stop) {
    const { id: instanceId, reason, isFailure, isHealthy: wasHealthy, nextNodeId } = planned;
    const instance = state.services.instances.get(instanceId);
    if (instance === undefined) continue;
    const current = observe(state, instance).state;
    if (current === 'failed') continue;
    // If the instance's node was lost after the plan was made, the instance may still be serving.
    // Leave the decision to the next plan.
    if (current === 'unknown' && wasHealthy) continue;

    if (current === 'healthy') {
      if (!mayStopHealthy(planned)) continue;
      if (nextNodeId !== undefined) nextNodeIds.push(nextNodeId);
      healthy--;
    }

    state.services.putInstance({
      ...instance,
      ...(isFailure && { failure: reason }),
      stopRequestedAt: state.nowMs,
    });
    if (current === 'unknown')
      abandonAttempt(context, state.tasks.get(instanceId) as TaskEntry, 'lost', reason);
    else cancel(context, instanceId, reason);
  }

  if (nextNodeIds.length > 0)
    putWithPlaces(context, state.services.byId.get(id) as Service, nextNodeIds);
}

function hasRoomOn({ services, nodes }: ClusterState, id: string, nodeId: NodeId): boolean {
  const service = asRunning(services.byId.get(id) as Service);
  const node = nodes.get(nodeId);
  return node !== undefined && canPlace(node, toInstanceSpec(service, getVersion(service)));
}

function startInstance(
  context: ApplyContext,
  service: Service,
  placement: InstancePlacement,
): void {
  const { state } = context;
  const id = findFreeId(context, service.id);
  const version = getVersion(service, placement.version);
  const spec = toInstanceSpec(service, version, placement, id);

  // If two services have planned to use the same port, the command that is first in the log wins.
  if (placement.nodeId !== null && state.services.findPortHolder(placement.nodeId, spec)) return;
  if (!hasRoomForInstance(state, spec)) return;

  addTask(context, spec, null);
  state.services.putInstance({
    id,
    serviceId: service.id,
    version: placement.version,
    imageDigest: version.imageDigest,
    nodeId: placement.nodeId,
    zone: placement.zone,
    restarts: placement.restarts,
    createdAt: state.nowMs,
    status: null,
    failure: null,
    failedAt: 0,
  });
}

/** Deletes the tasks of all failed instances but the newest MAX_FAILURES. */
function deleteOldFailures(context: ApplyContext, { id, failures }: Service): void {
  const retryWindowMs = 0;
  for (const { instanceId } of failures.slice(0, -MAX_FAILURES)) {
    const task = findFinished(context.state.finished, instanceId, context.lookup);
    if (task?.options.serviceId === id)
      deleteTask(context, instanceId, { retryWindowMs, byUser: false });
  }
}

/** Stores whether the service's rollout or removal has failed, goes on, or is done. */
function storeProgress(
  context: ApplyContext,
  service: Service,
  change: ServiceChange,
  brokenNodeIds: NodeId[],
): void {
  const { state } = context;
  const { version, servedVersions } = service;
  const updated = {
    ...service,
    rollout: { ...service.rollout, brokenNodeIds },
    failures: service.failures.slice(-MAX_FAILURES),
    servedVersions: change.hasServed
      ? [...listServedVersions(service).filter((number) => number !== version), version]
      : servedVersions,
  };

  if (change.failure !== null) {
    const failure = { instanceId: null, version, nodeId: null, at: state.nowMs, output: '' };
    const probation = findCurrentProbation(service);
    const verdict = probation && findVerdict(probation);
    const quoted = verdict && { queues: [verdict.queue] };
    failRollout(context, updated, { ...failure, reason: change.failure, ...quoted });
  } else if (!change.isDone) putService(context, updated, { isQuiet: true });
  else if (service.isRemoving) finishRemoval(state, service);
  else putService(context, completeRollout(updated));
}

function finishRemoval(state: ClusterState, service: Service): void {
  state.services.remove(service.id);
  // When the last service of a single-node application is removed, the application is no longer
  // tied to its node.
  if (service.applicationNodeId !== undefined) state.queues.observer?.applicationMoved();
  state.recorder.record('service', service.id, service.rollout.state, null, service.queue);
}

function takeGateAction(context: ApplyContext, service: Service): void {
  const { state } = context;
  const action = findGateAction(state, service);
  if (action === 'release') releaseVersion(context, service);
  else if (action === 'cancelTask')
    cancel(context, service.beforeRolloutTaskId as TaskId, 'its service does not need it any more');
  else if (action === 'submitTask') {
    const id = findFreeId(context, `${service.id}:before-rollout`);
    // The directory of a writable mount may exist only where a replica has run.
    const dataNodeId = getDataNodeIds(service, getVersion(service)).find(
      (nodeId) => state.nodes.get(nodeId)?.state === 'ready',
    );
    addTask(context, toBeforeRolloutSpec(service, id, dataNodeId), null);

    const rollout = { ...service.rollout, progressAt: state.nowMs };
    const changed = { ...withAwaitedTask(service, id), rollout, beforeRolloutTaskId: id };
    putService(context, changed, { isQuiet: true });
  }
}
