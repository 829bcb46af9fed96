import type { CommandOf, Outcome } from '../../model/command.js';
import type { NodeId, TaskId } from '../../model/ids.js';
import { listSecretIds } from '../../model/secret.js';
import {
  asRunning,
  getDataNodeIds,
  getMaxReplicas,
  getVersion,
  type InstancePlacement,
  MAX_SERVICES,
  type Service,
  type ServiceChange,
  type ServiceSettings,
  type ServiceVersion,
  stopsFirst,
  toBeforeRolloutSpec,
  toInstanceSpec,
} from '../../model/service.js';
import { getStateLimit } from '../../model/settings.js';
import { volumesOf } from '../../model/volume.js';
import { findUnresolved } from '../queries/addresses.js';
import { findApplicationMove } from '../queries/application-node.js';
import { findBeforeRollout, findGateAction, hasFailedAtGate } from '../queries/rollout-gates.js';
import { getServingPins, isUpToDate, pinSecrets } from '../queries/secrets.js';
import {
  findRollbackTarget,
  hasWorked,
  isSame,
  observe,
  observeAll,
  runsTheSame,
} from '../queries/services.js';
import { findAwaitedMember } from '../queries/update-groups.js';
import { findFinished, findSlot } from '../state/finished.js';
import { canPlace } from '../state/fit.js';
import { serviceBytes } from '../state/services.js';
import { specBytes } from '../state/sizes.js';
import type { ApplyContext, ClusterState, TaskEntry } from '../state/state.js';
import { type CheckContext, checkSpace, hasRoomForInstance, mayOverdraw } from '../state/usage.js';
import { setApplicationNode } from './application-node.js';
import { MAX_FAILURES } from './instances.js';
import { updatePreflights } from './preflights.js';
import { deleteTask } from './purge.js';
import {
  beginRollout,
  completeRollout,
  failRollout,
  putService,
  putWithPlaces,
  releaseVersion,
  restoreVersion,
  switchVersion,
  withAwaitedTask,
} from './rollouts.js';
import { checkSecrets, dropUnusedValues } from './secrets.js';
import { abandonAttempt, addTask, cancel } from './tasks.js';

type Upsert = CommandOf<'upsertService'>;

/**
 * How many versions a service keeps. Older ones stay if they are in use or a rollback needs them.
 */
const MAX_VERSIONS = 10;
/**
 * A version is kept for as long as it has instances. This limit bounds the size of the service's
 * record, which holds all versions.
 */
const MAX_VERSIONS_IN_USE = 64;
const MAX_REQUEST_IDS = 8;
/**
 * Updates of services may exceed the state's size limit by this share. The state may exceed its
 * limit by a tenth in all, and the remainder of that tenth is left for instances.
 */
const RESERVED_SHARE = 0.05;
const MIN_RESERVED_BYTES = 32 << 10;

const conflict = (id: string, reason: string): Outcome => ({ code: 'serviceConflict', id, reason });

/**
 * Refuses a restart of, or a rollback to, a version that is still held at its rollout gate. Either
 * command would bypass the version's `dependsOn` and `beforeRollout`.
 */
const neverStarted = (id: string, { number }: ServiceVersion): Outcome =>
  conflict(
    id,
    `version ${number} has not passed its dependsOn and beforeRollout: apply it instead`,
  );

/**
 * Returns the settings as a service's record stores them. If a field is added to `ServiceSettings`,
 * this function will not compile until it handles that field.
 *
 * Managers of the previous release apply the same command, and must write the same record. So keep
 * the order of the fields, and leave a new field out while it is not set, as with `application`.
 */
export function pickSettings(service: ServiceSettings): ServiceSettings {
  const { application, ...alwaysStored } = {
    id: service.id,
    queue: service.queue,
    replicas: service.replicas,
    spreadBy: service.spreadBy,
    update: service.update,
    updateGroup: service.updateGroup ?? null,
    route: service.route,
    dependsOn: service.dependsOn ?? [],
    application: service.application,
  } satisfies Record<keyof ServiceSettings, unknown>;
  return { ...alwaysStored, ...(application && { application }) };
}

/** Returns the image digest to reuse when a version restarts, or null to resolve the tag again. */
const getKeptDigest = ({ template: { task }, imageDigest }: ServiceVersion): string | null =>
  task.run.type === 'container' && task.run.pull === 'always' ? null : imageDigest;

/** Returns a conflict if too many versions are in use to add another, and otherwise null. */
function checkVersionCount({ state }: CheckContext, id: string): Outcome | null {
  const instances = state.services.instancesOf(id).values();
  return new Set(Array.from(instances, ({ version }) => version)).size < MAX_VERSIONS_IN_USE
    ? null
    : conflict(
        id,
        `${MAX_VERSIONS_IN_USE} of its versions have instances: wait until the old ones have stopped`,
      );
}

/** Returns why the service cannot be stored, or null. */
export function checkService(context: CheckContext, command: Upsert): Outcome | null {
  const { settings, template } = command;
  const { state, planned = { bytes: 0, services: 0 } } = context;
  const { id, queue, replicas } = settings;
  const existing = state.services.byId.get(id);

  if (existing === undefined && state.services.byId.size + planned.services >= MAX_SERVICES)
    return conflict(id, `the cluster has ${MAX_SERVICES} services, which is the limit: remove one`);
  if (existing !== undefined && existing.queue !== queue)
    return conflict(id, `its queue ${existing.queue} cannot change: remove the service first`);

  const isChanged = existing !== undefined && !isUpToDate(state, getVersion(existing), template);
  const tooMany = isChanged ? checkVersionCount(context, id) : null;
  if (tooMany !== null) return tooMany;

  const added = (replicas ?? 1) - (existing === undefined ? 0 : (existing.replicas ?? 1));
  const instanceBytes = added * specBytes(toInstanceSpec(settings, { template, tokenId: '' }));
  const recordBytes = getRecordGrowth(existing, command);

  // Users must be able to update a service even if a backlog of tasks has filled the state, so some
  // space is reserved for services.
  const reserveBytes = Math.max(MIN_RESERVED_BYTES, RESERVED_SHARE * getStateLimit(state.settings));
  const isReserved =
    existing !== undefined &&
    (state.services.bytes + planned.bytes + recordBytes <= reserveBytes ||
      mayOverdraw(state, planned.bytes + recordBytes, RESERVED_SHARE));
  const bytes = Math.max(0, instanceBytes) + (isReserved ? 0 : recordBytes);
  const error = checkSpace(state, bytes, planned.bytes);

  if (existing === undefined) planned.services++;
  planned.bytes += Math.max(0, instanceBytes) + recordBytes;
  return error;
}

/** An upper bound on the bytes that a new version adds to the record of a service. */
function getRecordGrowth(existing: Service | undefined, command: Upsert): number {
  const { template, settings, origin, managers } = command;
  const versionBytes = serviceBytes([template, settings, origin, ...(managers ? [managers] : [])]);
  if (existing === undefined) return versionBytes + serviceBytes(settings);
  const current = getVersion(existing);
  return isSame([current.template, existing.route], [template, settings.route]) ? 0 : versionBytes;
}

/** Whether the command would change nothing. */
export function isServiceStored(state: ClusterState, command: Upsert): boolean {
  const existing = state.services.byId.get(command.settings.id);
  return (
    existing !== undefined &&
    isUpToDate(state, getVersion(existing), command.template) &&
    isSame(getVersion(existing).managers, command.managers) &&
    existing.rollout.state !== 'rolledBack' &&
    existing.rollout.state !== 'failed' &&
    !existing.isRemoving &&
    isSame(pickSettings(existing), pickSettings(command.settings))
  );
}

/**
 * Creates or changes a service. A change of the template, the route or the value of a secret
 * creates a new version.
 */
export function upsertService(context: ApplyContext, command: Upsert): Outcome {
  const existing = context.state.services.byId.get(command.settings.id);
  if (existing !== undefined && isServiceStored(context.state, command))
    return { code: 'ok', revision: existing.revision };
  return checkService(context, command) ?? storeService(context, command);
}

/**
 * Stores a service. The command must change something, and must have passed `checkService`. This
 * function never refuses a command.
 */
export function storeService(context: ApplyContext, command: Upsert): Outcome {
  const { state, index } = context;
  const { template, tokenId, origin } = command;
  const settings = pickSettings(command.settings);
  const { id } = settings;
  const existing = state.services.byId.get(id);

  const isCurrent = existing !== undefined && isUpToDate(state, getVersion(existing), template);
  // The user now asks for the version that the rollback restored, so the rollout counts as
  // complete.
  const acceptsRollback = isCurrent && existing.rollout.state === 'rolledBack';
  const isRetry = isCurrent && existing.rollout.state === 'failed';

  let service: Service = {
    ...(existing ?? createService(context, settings)),
    ...(acceptsRollback && { rollout: { ...beginRollout(context, id), state: 'complete' } }),
    ...(isRetry && { rollout: beginRollout(context, id) }),
    // A service that is recreated during its removal must not return to its old versions or nodes.
    ...(existing?.isRemoving && !isCurrent && NO_HISTORY),
    ...(origin && template.task.volumes && !settings.application && { origin }),
    isRemoving: false,
  };
  if (isCurrent && getVersion(existing).hold && (isRetry || existing.isRemoving))
    service = retryGate(context, service);

  // If the current or the stable version already has this template, its instances keep running.
  const alike = [service.version, service.stableVersion]
    .flatMap((number) => service.versions.find((each) => each.number === number) ?? [])
    .filter((each) => isSame(each.template, template));
  const twin = alike.find((each) => isUpToDate(state, each, template));
  if (twin === undefined || !isSame(twin.settings.route, settings.route)) {
    // If only the values of secrets have changed, the new version keeps the same image.
    const source = twin ?? alike[0];
    const imageDigest = twin?.imageDigest ?? (source ? getKeptDigest(source) : null);
    const gate = twin ? twin.hold : createGate(context, command, existing);
    const contents = {
      template,
      settings,
      imageDigest,
      tokenId,
      ...(gate && { hold: gate }),
      ...pinSecrets(state, template),
      ...(source?.localImages && { localImages: source.localImages }),
      ...(twin?.references && { references: twin.references }),
    };
    service = addVersion(context, service, contents, twin);
  } else if (!isCurrent) service = switchVersion(context, service, twin, undefined);

  const isScale = isCurrent && settings.replicas !== existing.replicas;
  putService(context, withSettings(context, withManagersUse(service, command), settings, isScale));
  return { code: 'ok', revision: index };
}

/**
 * Records where the template has the managers' addresses. Earlier versions with the same template
 * get the record too, because a rollback may return to them.
 */
function withManagersUse(service: Service, { template, managers }: Upsert): Service {
  const versions = service.versions.map((version) => {
    if (isSame(version.managers, managers) || !isSame(version.template, template)) return version;
    const { managers: _, ...rest } = version;
    return { ...rest, ...(managers && { managers }) };
  });
  return { ...service, versions };
}

/**
 * Creates the rollout gate for a version with a new template. Returns undefined if the version has
 * nothing to wait for.
 */
function createGate(
  { state }: ApplyContext,
  { settings, template }: Upsert,
  existing: Service | undefined,
): ServiceVersion['hold'] {
  const isMigrating = existing !== undefined && findBeforeRollout(state, existing) !== null;
  const mustWait = settings.dependsOn?.length || findUnresolved(state, { settings, template });
  const needsPreflight =
    existing !== undefined &&
    observeAll(state, existing.id).some(
      ({ instance, state: phase }) =>
        phase !== 'pending' &&
        phase !== 'failed' &&
        stopsFirst({ settings, template }, getVersion(existing, instance.version)),
    );

  if (!mustWait && !template.beforeRollout && !isMigrating && !needsPreflight) return undefined;
  if (existing === undefined || existing.isRemoving) return { previous: null, taskId: null };
  const { hold: gate } = getVersion(existing);
  return { previous: gate ? gate.previous : existing.version, taskId: null };
}

/**
 * Restarts the rollout of a version that is held at its gate. If the `beforeRollout` task is still
 * under way, the rollout waits for that task instead of submitting another.
 */
function retryGate(context: ApplyContext, service: Service): Service {
  const isUnderWay = findBeforeRollout(context.state, service)?.status.cancelRequested === false;
  const rollout = beginRollout(context, service.id);
  return { ...(isUnderWay ? service : withAwaitedTask(service, null)), rollout };
}

/**
 * Returns the service with new settings. With `isScale`, the new number of replicas is written to
 * all versions, so that a rollback does not undo the scaling.
 */
function withSettings(
  context: ApplyContext,
  service: Service,
  settings: ServiceSettings,
  isScale: boolean,
): Service {
  const { state } = context;
  const { id, replicas } = settings;
  const { rollout, dataNodeIds } = service;
  const versions = service.versions.map((each) => {
    if (each.number === service.version) return { ...each, settings };
    const isScaled = isScale && replicas !== null && each.settings.replicas !== null;
    return isScaled ? { ...each, settings: { ...each.settings, replicas } } : each;
  });

  // When a single-writer service is scaled down, it keeps the nodes whose instances are healthy.
  const isShrinking = (replicas ?? 0) < (service.replicas ?? 0);
  const healthy = observeAll(state, id).filter((each) => isShrinking && each.state === 'healthy');
  const serving = new Set(healthy.map(({ nodeId }) => nodeId));

  return {
    ...service,
    ...settings,
    versions,
    dataNodeIds: dataNodeIds.toSorted((a, b) => Number(serving.has(b)) - Number(serving.has(a))),
    // Scaling to zero clears a failed rollout, so that later instances get a new chance.
    rollout:
      rollout.state === 'failed' && replicas === 0 && !hasFailedAtGate(service)
        ? beginRollout(context, id)
        : { ...rollout, progressAt: Math.max(rollout.progressAt, state.nowMs) },
  };
}

const NO_HISTORY = {
  stableVersion: null,
  servedVersions: [],
  hasUnstableRun: false,
  dataNodeIds: [],
} satisfies Partial<Service>;

const createService = (context: ApplyContext, settings: ServiceSettings): Service => ({
  ...settings,
  ...NO_HISTORY,
  version: 0,
  versions: [],
  rollout: beginRollout(context, settings.id),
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
  { rotationOf: _, ...contents }: Omit<ServiceVersion, 'number' | 'createdAt'>,
  twin?: ServiceVersion,
): Service {
  const { services, nowMs } = context.state;
  const number = (service.versions.at(-1)?.number ?? 0) + 1;
  const { stableVersion, servedVersions } = service;

  const stable = stableVersion !== null && getVersion(service, stableVersion);
  const isRotation =
    stable &&
    !isSame(stable.secrets, contents.secrets) &&
    isSame(stable.template, contents.template);
  const added = {
    ...contents,
    number,
    createdAt: nowMs,
    ...(isRotation && { rotationOf: stable.number }),
  };

  const needed = new Set([stableVersion, servedVersions.at(-1), contents.hold?.previous]);
  needed.add(findRollbackTarget(service, added)?.number);
  if (service.version > 0) needed.add(findRollbackTarget(service)?.number);
  for (const { version } of services.instancesOf(service.id).values()) needed.add(version);
  for (const { version } of service.preflights ?? []) needed.add(version);
  const isKept = (each: number): boolean => each > number - MAX_VERSIONS || needed.has(each);

  return {
    ...switchVersion(context, service, added, twin),
    versions: [...service.versions.filter((each) => isKept(each.number)), added],
    servedVersions: servedVersions.filter(isKept),
  };
}

/** Applies a user's command to scale, restart, roll back or remove an existing service. */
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
  const current = getVersion(existing);
  const { template, tokenId } = current;
  if (command.type === 'scaleService') {
    const { replicas } = command;
    if (existing.replicas === null)
      return conflict(id, 'it is global, with one instance on each matching node: add nodes');
    if (replicas > 1 && template.task.exclusive === true)
      return conflict(id, 'it is exclusive, and can have at most one replica');
    if (replicas > getMaxReplicas(template))
      return conflict(id, 'its volume has one writer, so it can have at most one replica');

    if (existing.versions.every(({ settings }) => (settings.replicas ?? replicas) === replicas))
      return { code: 'ok', revision: existing.revision };
    const settings = { ...pickSettings(existing), replicas };
    const error = checkService(context, { type: 'upsertService', settings, template, tokenId });
    if (error === null) putService(context, withSettings(context, existing, settings, true));
    return error ?? ok;
  }

  if (existing.requestIds.includes(command.requestId)) return ok;
  const tooMany = checkVersionCount(context, id);
  if (tooMany !== null) return tooMany;
  const requestIds = [...existing.requestIds, command.requestId].slice(-MAX_REQUEST_IDS);
  const service = { ...existing, requestIds };

  if (command.type === 'restartService') {
    if (current.hold) return neverStarted(id, current);
    if (command.migrate && template.beforeRollout === undefined)
      return conflict(id, 'it has no beforeRollout, so there is no migration to run');
    const unset = checkSecrets(state, listSecretIds(template.task));
    if (unset !== null) return unset;

    const gate = command.migrate && { hold: { previous: current.number, taskId: null } };
    const renewed = { imageDigest: getKeptDigest(current), ...pinSecrets(state, template) };
    putService(context, addVersion(context, service, { ...current, ...renewed, ...gate }));
    return ok;
  }

  const target = service.versions.find(({ number }) => number === command.version);
  if (target === undefined)
    return conflict(
      id,
      `it has no version ${command.version}: choose one of ${service.versions.map(({ number }) => number).join(', ')}`,
    );
  if (target.hold) return neverStarted(id, target);
  if (target === current) return ok;

  const deleted = volumesOf(target.template.task).find(
    ({ name }) => !state.volumes.byName.has(name),
  );
  if (deleted !== undefined)
    return conflict(
      id,
      `version ${target.number} uses volume ${deleted.name}, which does not exist: to start with an empty one, run quorate volumes create ${deleted.name} NODE`,
    );
  const unset = checkSecrets(state, listSecretIds(target.template.task));
  if (unset !== null) return unset;

  putService(context, rollBack(context, service, target));
  return ok;
}

/**
 * Rolls a service back to `target`. The secrets that `target` used may have been revoked since. If
 * the service now runs with other values, it gets a copy of `target` that uses those values.
 */
function rollBack(context: ApplyContext, service: Service, target: ServiceVersion): Service {
  const pins = pinSecrets(context.state, target.template, getServingPins(service));
  const restored = restoreVersion(context, service, target);
  if (isSame(pins.secrets, target.secrets)) return restored;

  const current = getVersion(service);
  const isTwin = runsTheSame(current, target) && isSame(current.secrets, pins.secrets);
  return addVersion(
    context,
    restored,
    { ...getVersion(restored), ...pins },
    isTwin ? current : undefined,
  );
}

/**
 * Applies a change that the service controller has planned. If the service has changed since the
 * plan was made, the command is stale and does nothing.
 */
export function reconcileService(
  context: ApplyContext,
  { id, revision, change }: CommandOf<'reconcileService'>,
): Outcome {
  const { state, index } = context;
  const { services } = state;
  if (services.byId.get(id)?.revision !== revision)
    return { code: 'stale', reason: `service ${id} has changed` };
  const assigned = change.stop.find(
    (each) => each.isPending && (state.tasks.get(each.id)?.status.state ?? 'pending') !== 'pending',
  );
  if (assigned !== undefined)
    return { code: 'stale', reason: `instance ${assigned.id} has been assigned` };

  if (change.applicationNodeId !== undefined) {
    const member = services.byId.get(id) as Service;
    const nodeId = findApplicationMove(state, member, (each) => each === change.applicationNodeId);
    if (nodeId !== null) setApplicationNode(context, member.application as string, nodeId);
    return { code: 'ok', revision: index };
  }

  // A node on which the service was already broken cannot fail the rollout. If the old instance on
  // such a node has recovered, failures on that node count again.
  const before = services.byId.get(id) as Service;
  const brokenNodeIds = new Set(before.rollout.brokenNodeIds);
  for (const each of brokenNodeIds.size > 0 ? observeAll(state, id) : [])
    if (each.instance.version !== before.version && hasWorked(before, each, state.nowMs))
      brokenNodeIds.delete(each.nodeId as NodeId);

  // The scheduler may just have assigned an instance to a node. Record that place before any
  // instance is stopped, so that the place is not forgotten.
  if (change.newPlaces || change.stop.length > 0) putWithPlaces(context, before, change.newPlaces);
  stopInstances(context, id, change);
  const service = services.byId.get(id) as Service;
  for (const failed of change.forget) {
    const instance = services.instances.get(failed);
    if (instance !== undefined) services.removeInstance(instance);
  }
  for (const placement of change.start) startInstance(context, asRunning(service), placement);

  for (const { instanceId } of service.failures.slice(0, -MAX_FAILURES)) {
    const task = findFinished(state.finished, instanceId, context.lookup);
    if (task?.options.serviceId === id) deleteTask(context, instanceId, 0);
  }

  const { version, servedVersions } = service;
  const changed = {
    ...service,
    rollout: { ...service.rollout, brokenNodeIds: [...brokenNodeIds] },
    failures: service.failures.slice(-MAX_FAILURES),
    servedVersions: change.hasServed
      ? [...servedVersions.filter((each) => each !== version), version]
      : servedVersions,
  };

  if (change.failure !== null) {
    const failure = { instanceId: null, version, nodeId: null, at: state.nowMs, output: '' };
    failRollout(context, changed, { ...failure, reason: change.failure });
  } else if (!change.isDone) putService(context, changed, false);
  else if (!service.isRemoving) putService(context, completeRollout(changed));
  else {
    services.remove(id);
    // When the last service of a single-node application is removed, the application is no longer
    // tied to its node.
    if (service.applicationNodeId !== undefined) state.queues.observer?.applicationMoved();
    state.recorder.record('service', id, service.rollout.state, null, service.queue);
  }
  if (change.isDone && !service.isRemoving) dropUnusedValues(state, service);

  if (change.hasHoldAction && services.byId.has(id)) {
    takeGateAction(context, services.byId.get(id) as Service);
    const createId = () => findFreeId(context, `${id}:preflight`);
    updatePreflights(context, services.byId.get(id) as Service, createId);
  }
  return { code: 'ok', revision: index };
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
      (each) => state.nodes.get(each)?.state === 'ready',
    );
    addTask(context, toBeforeRolloutSpec(service, id, dataNodeId), null);

    const rollout = { ...service.rollout, progressAt: state.nowMs };
    const changed = { ...withAwaitedTask(service, id), rollout, beforeRolloutTaskId: id };
    putService(context, changed, false);
  }
}

function stopInstances(
  context: ApplyContext,
  id: string,
  { stop, minHealthy }: ServiceChange,
): void {
  if (stop.length === 0) return;

  const { state } = context;
  const awaitedMember = findAwaitedMember(state, id, state.nowMs);
  const nextNodeIds: NodeId[] = [];
  let healthy = observeAll(state, id).filter((each) => each.state === 'healthy').length;

  for (const { id: instanceId, reason, isFailure, isHealthy, needsGroup, nextNodeId } of stop) {
    const instance = state.services.instances.get(instanceId);
    if (instance === undefined) continue;
    const current = observe(state, instance).state;
    // If the instance's node was lost after the plan was made, the instance may still be serving.
    // Leave the decision to the next plan.
    if (current === 'failed' || (current === 'unknown' && isHealthy)) continue;

    if (current === 'healthy') {
      // Keep the instance if others have failed since the plan was made, or if this instance has
      // become healthy since then.
      if (healthy <= minHealthy || !isHealthy) continue;
      if (needsGroup && awaitedMember !== undefined) continue;
      if (nextNodeId !== undefined) {
        if (!hasRoomOn(state, id, nextNodeId)) continue;
        nextNodeIds.push(nextNodeId);
      }
      healthy--;
    }

    if (isFailure) state.services.putInstance({ ...instance, failure: reason });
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

export function findFreeId({ state, lookup }: ApplyContext, prefix: string): TaskId {
  const isTaken = (id: TaskId): boolean =>
    state.tasks.has(id) ||
    state.services.instances.has(id) ||
    state.graph.findReservation(id) !== null ||
    findSlot(state.finished, id, lookup) !== null;

  const name = `${prefix}:${state.queuedSeq + 1}`;
  let id = name as TaskId;
  for (let suffix = 2; isTaken(id); suffix++) id = `${name}-${suffix}` as TaskId;
  return id;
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
