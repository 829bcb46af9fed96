import type { Outcome, CommandOf } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import type { Json } from '../../model/model.js';
import {
  getVersion,
  type InstancePlacement,
  type InstanceTemplate,
  MAX_SERVICES,
  type Rollout,
  type Service,
  type ServiceSettings,
  type ServiceStep,
  toInstanceSpec,
} from '../../model/service.js';
import { sameJson } from '../codec/json.js';
import { observe, observeAll } from '../queries/services.js';
import { findFinished, findSlot } from '../state/finished.js';
import { serviceBytes } from '../state/services/services.js';
import { specBytes } from '../state/sizes.js';
import type { ApplyContext, ClusterState } from '../state/state.js';
import { checkSpace, hasRoomForInstance } from '../state/usage.js';
import { MAX_FAILURES, putService } from './instances.js';
import { deleteTask } from './purge.js';
import { addTask, cancel } from './tasks.js';

type Upsert = CommandOf<'upsertService'>;

/** Versions that are in use, or to which the service may return, are kept beyond this. */
const MAX_VERSIONS = 10;
const MAX_REQUEST_IDS = 8;

const isSame = (a: object, b: object): boolean => sameJson(a as Json, b as Json);
const conflict = (id: string, reason: string): Outcome => ({ code: 'serviceConflict', id, reason });

const pickSettings = (service: ServiceSettings): ServiceSettings => {
  const { id, queue, replicas, spreadBy, update, route } = service;
  return { id, queue, replicas, spreadBy, update, route };
};

/** Returns why the service cannot be stored, or null. */
export function checkService(state: ClusterState, { settings, template }: Upsert): Outcome | null {
  const { id, queue, replicas } = settings;
  const existing = state.services.byId.get(id);
  if (existing === undefined && state.services.byId.size >= MAX_SERVICES)
    return conflict(id, `the cluster has ${MAX_SERVICES} services, which is the limit: remove one`);
  if (existing !== undefined && existing.queue !== queue)
    return conflict(id, `its queue ${existing.queue} cannot change: remove the service first`);
  // Only added replicas and new services need space, so that updates work in a full state too.
  const added = (replicas ?? 1) - (existing === undefined ? 0 : (existing.replicas ?? 1));
  const bytes = added * specBytes(toInstanceSpec(settings, { template, tokenId: '' }));
  return checkSpace(state, bytes + (existing === undefined ? serviceBytes(template) : 0));
}

/** Creates or changes a service. Only another template starts a rollout. */
export function upsertService(context: ApplyContext, command: Upsert, isScale = false): Outcome {
  const { state, index } = context;
  const { settings, template, tokenId } = command;
  const existing = state.services.byId.get(settings.id);
  const isCurrent = existing !== undefined && isSame(getVersion(existing).template, template);
  // The user now asks for the version that the rollback restored, so the rollout counts as
  // complete.
  const acceptsRollback = isCurrent && !isScale && existing.rollout.state === 'rolledBack';
  if (
    isCurrent &&
    !acceptsRollback &&
    !existing.isRemoving &&
    isSame(pickSettings(existing), settings)
  )
    return { code: 'ok', revision: existing.revision };
  const error = checkService(state, command);
  if (error !== null) return error;
  const service: Service = {
    ...(existing ?? createService(context)),
    ...pickSettings(settings),
    ...(acceptsRollback && { rollout: { ...beginRollout(context), state: 'complete' } }),
    // Scaling to zero clears a failed rollout, so that later instances get a new chance.
    ...(existing?.rollout.state === 'failed' &&
      settings.replicas === 0 && { rollout: beginRollout(context) }),
    // A service that is recreated during its removal must not roll back to its old versions.
    ...(existing?.isRemoving && !isCurrent && { stableVersion: null, previousVersion: null }),
    isRemoving: false,
  };
  const { stableVersion } = service;
  if (isCurrent) putService(context, service);
  // Reuse the stable version if it has this template, so that its instances need not be replaced.
  else if (stableVersion !== null && isSame(getVersion(service, stableVersion).template, template))
    putService(context, { ...service, version: stableVersion, rollout: beginRollout(context) });
  else addVersion(context, service, template, tokenId);
  return { code: 'ok', revision: index };
}

const beginRollout = ({ state }: ApplyContext): Rollout => ({
  state: 'progressing',
  startedAt: state.nowMs,
  failures: 0,
  failure: null,
});

const createService = (context: ApplyContext): Omit<Service, keyof ServiceSettings> => ({
  version: 0,
  stableVersion: null,
  previousVersion: null,
  versions: [],
  rollout: beginRollout(context),
  failures: [],
  failureCount: 0,
  requestIds: [],
  isRemoving: false,
  createdAt: context.state.nowMs,
  revision: context.index,
});

function addVersion(
  context: ApplyContext,
  service: Service,
  template: InstanceTemplate,
  tokenId: string,
): void {
  const { services, nowMs } = context.state;
  const number = (service.versions.at(-1)?.number ?? 0) + 1;
  const needed = new Set([service.stableVersion, service.previousVersion]);
  for (const { version } of services.instancesOf(service.id).values()) needed.add(version);
  const versions = [...service.versions, { number, template, tokenId, createdAt: nowMs }].filter(
    (each) => each.number > number - MAX_VERSIONS || needed.has(each.number),
  );
  putService(context, { ...service, version: number, versions, rollout: beginRollout(context) });
}

/** The commands of users for a service that exists. */
export function changeService(
  context: ApplyContext,
  command: CommandOf<'scaleService' | 'restartService' | 'rollbackService' | 'removeService'>,
): Outcome {
  const { state, index } = context;
  const { id } = command;
  const ok: Outcome = { code: 'ok', revision: index };
  const existing = state.services.byId.get(id);
  if (existing === undefined) return { code: 'serviceNotFound', id };
  if (command.type === 'removeService') {
    if (!existing.isRemoving) putService(context, { ...existing, isRemoving: true });
    return ok;
  }
  if (existing.isRemoving) return conflict(id, 'it is being removed: apply it again to keep it');
  const { template, tokenId } = getVersion(existing);
  if (command.type === 'scaleService') {
    const { replicas } = command;
    if (existing.replicas === null)
      return conflict(id, 'it is global, with one instance on each matching node: add nodes');
    if (replicas > 1 && template.task.exclusive === true)
      return conflict(id, 'it is exclusive, and can have at most one replica');
    const settings = { ...pickSettings(existing), replicas };
    return upsertService(context, { type: 'upsertService', settings, template, tokenId }, true);
  }
  if (existing.requestIds.includes(command.requestId)) return ok;
  const requestIds = [...existing.requestIds, command.requestId].slice(-MAX_REQUEST_IDS);
  const service = { ...existing, requestIds };
  if (command.type === 'restartService') {
    addVersion(context, service, template, tokenId);
    return ok;
  }
  const { stableVersion, previousVersion, versions } = service;
  const version =
    command.version ?? (stableVersion === service.version ? previousVersion : stableVersion);
  if (command.version === null && ['rollingBack', 'rolledBack'].includes(service.rollout.state))
    return conflict(
      id,
      `it was already rolled back to version ${service.version}: name a version to go further back`,
    );
  if (version === null) return conflict(id, 'no earlier version has completed: apply one');
  if (!versions.some(({ number }) => number === version))
    return conflict(
      id,
      `it has no version ${version}: choose one of ${versions.map(({ number }) => number).join(', ')}`,
    );
  if (version !== service.version)
    putService(context, { ...service, version, rollout: beginRollout(context) });
  return ok;
}

/** Takes a step of the controller, unless the service has changed since it was planned. */
export function reconcileService(
  context: ApplyContext,
  { id, revision, step }: CommandOf<'reconcileService'>,
): Outcome {
  const { state, index } = context;
  const { services } = state;
  if (services.byId.get(id)?.revision !== revision)
    return { code: 'stale', reason: `service ${id} has changed` };
  const assigned = step.stop.find(
    (each) => each.isPending && (state.tasks.get(each.id)?.status.state ?? 'pending') !== 'pending',
  );
  if (assigned !== undefined)
    return { code: 'stale', reason: `instance ${assigned.id} has been assigned` };
  stopInstances(context, id, step);
  const service = services.byId.get(id) as Service;
  for (const failed of step.forget) {
    const instance = services.instances.get(failed);
    if (instance !== undefined) services.removeInstance(instance);
  }
  for (const placement of step.start) startInstance(context, service, placement);
  for (const { instanceId } of service.failures.slice(0, -MAX_FAILURES)) {
    const task = findFinished(state.finished, instanceId, context.lookup);
    if (task?.options.serviceId === id) deleteTask(context, instanceId, 0);
  }
  const trimmed = { ...service, failures: service.failures.slice(-MAX_FAILURES) };
  if (!step.isDone) putService(context, trimmed, false);
  else if (!service.isRemoving) putService(context, completeRollout(trimmed));
  else {
    services.remove(id);
    state.recorder.record('service', id, service.rollout.state, null, service.queue);
  }
  return { code: 'ok', revision: index };
}

function completeRollout(service: Service): Service {
  const { rollout, version, stableVersion, previousVersion } = service;
  const isRollback = rollout.state === 'rollingBack';
  return {
    ...service,
    rollout: isRollback
      ? { ...rollout, state: 'rolledBack' }
      : { ...rollout, state: 'complete', failure: null },
    stableVersion: version,
    previousVersion: version === stableVersion ? previousVersion : stableVersion,
  };
}

function stopInstances(context: ApplyContext, id: string, { stop, minHealthy }: ServiceStep): void {
  if (stop.length === 0) return;
  const { state } = context;
  let healthy = observeAll(state, id).filter((each) => each.state === 'healthy').length;
  for (const { id: instanceId, reason, isFailure } of stop) {
    const instance = state.services.instances.get(instanceId);
    if (instance === undefined) continue;
    const current = observe(state, instance).state;
    if (current === 'failed') continue;
    if (current === 'healthy') {
      // Keep it if other instances have failed since the plan, or if this one has recovered.
      if (healthy <= minHealthy || isFailure) continue;
      healthy--;
    }
    if (isFailure) state.services.putInstance({ ...instance, failure: reason });
    cancel(context, instanceId, reason);
  }
}

function startInstance(
  context: ApplyContext,
  service: Service,
  placement: InstancePlacement,
): void {
  const { state, lookup } = context;
  const isTaken = (id: TaskId): boolean =>
    state.tasks.has(id) ||
    state.services.instances.has(id) ||
    state.graph.findReservation(id) !== null ||
    findSlot(state.finished, id, lookup) !== null;
  const name = `${service.id}:${state.queuedSeq + 1}`;
  let id = name as TaskId;
  for (let suffix = 2; isTaken(id); suffix++) id = `${name}-${suffix}` as TaskId;
  const spec = toInstanceSpec(service, getVersion(service), placement, id);
  if (!hasRoomForInstance(state, spec)) return;
  addTask(context, spec, null);
  state.services.putInstance({
    id,
    serviceId: service.id,
    version: service.version,
    nodeId: placement.nodeId,
    zone: placement.zone,
    restarts: placement.restarts,
    createdAt: state.nowMs,
    status: null,
    failure: null,
    failedAt: 0,
  });
}
