/*
 * Where services are reached, and what follows when that changes (docs/guides/networks.md).
 *
 * Suppose that `web` and `api` each have a variable with the address of `db`. That is a
 * *reference*, and each version stores the text to which the reference has last resolved. If `db`
 * moves to another node, the text changes, and the instances with the old text must be replaced.
 * `web` and `api` take *turns* at that, so that they do not restart together. A service's
 * `referenceUpdate` records its latest turn.
 */

import { toLocalName } from '../../../model/application.ts';
import type { NodeId } from '../../../model/ids.ts';
import {
  asRunning,
  getVersion,
  type Instance,
  type InstanceTemplate,
  isReachable,
  type Service,
  type ServiceVersion,
} from '../../../model/service.ts';
import {
  formatReference,
  type HostEntry,
  isLoopbackHost,
  joinsNetwork,
  type ReferenceUpdate,
  type ServiceReference,
} from '../../../model/services/addresses.ts';
import type { ClusterState } from '../../state/state.ts';
import { findReplicaNode } from './replica-places.ts';
import { isFullyAvailable, observeAll } from './services.ts';

interface Location {
  readonly nodeId: NodeId;
  readonly host: string;
  readonly template: InstanceTemplate;
}

/** Where the service serves, or else where it is placed; or null. */
function findLocation(state: ClusterState, service: Service): Location | null {
  const nodeId = findReplicaNode(state, service);
  if (nodeId === null) return null;

  const [serving] = observeAll(state, service.id)
    .filter((observed) => observed.state === 'healthy' && observed.nodeId === nodeId)
    .sort((a, b) => (a.instance.id < b.instance.id ? -1 : 1));
  // An adopted container keeps the address that its node had when it started.
  const host = serving?.instance.status?.host ?? state.nodes.get(nodeId)?.address;
  const { template } = getVersion(asRunning(service), serving?.instance.version);
  return host ? { nodeId, host, template } : null;
}

/** The host names of an application that work on every node. PERF: O(services). */
export function listHosts(state: ClusterState, application: string): HostEntry[] {
  const entries: HostEntry[] = [];
  for (const service of state.services.byId.values()) {
    if (service.application !== application || asRunning(service).replicas !== 1) continue;
    const location = findLocation(state, service);
    if (location === null) continue;
    const hasFixedAddress = location.template.ports.some(
      (port) => port.static && isReachable(port),
    );
    if (!hasFixedAddress) continue;

    // On the service's own node, the application's container network already resolves the name.
    const aliasNodeId = joinsNetwork(location.template.task.run) ? location.nodeId : null;
    entries.push({ name: toLocalName(application, service.id), host: location.host, aliasNodeId });
  }
  return entries;
}

/**
 * Resolves a reference that a version of the service `user` has to a service's port. Returns null
 * if the target has no such address now. With `ownNodeId`, a service's reference to itself resolves
 * to that node.
 */
export function resolveReference(
  state: ClusterState,
  { settings: user, template }: Pick<ServiceVersion, 'settings' | 'template'>,
  reference: ServiceReference,
  ownNodeId: NodeId | null = null,
): string | null {
  const target = state.services.byId.get(reference.service);
  // The target must exist, and still be in the queue that the reference has recorded.
  if (target?.queue !== reference.queue) return null;

  const isOwn = target.id === user.id;
  const location = findLocation(state, target);
  const ownHost = isOwn && ownNodeId ? state.nodes.get(ownNodeId)?.address : undefined;
  const host = ownHost || location?.host;

  const findPort = (candidate?: InstanceTemplate) =>
    candidate?.ports.find((port) => port.name === reference.port && port.static);
  // A port that an update adds is known before that update starts.
  const templateInUse = isOwn ? template : location?.template;
  const targetTemplate = findPort(templateInUse) ? templateInUse : getVersion(target).template;
  const port = findPort(targetTemplate);
  if (!host || !targetTemplate || !port?.static) return null;

  const { application } = target;
  const sharesNetwork =
    application !== undefined &&
    application === user.application &&
    [targetTemplate, template].every(({ task }) => joinsNetwork(task.run));
  // A container cannot reach the loopback address of its node.
  if (sharesNetwork && isLoopbackHost(host)) {
    const alias = toLocalName(application, target.id);
    return formatReference(reference, alias, port.containerPort ?? port.static);
  }
  return formatReference(reference, host, port.static);
}

/** The version's first reference that has never been resolved, and cannot be resolved now. */
export const findUnresolved = (
  state: ClusterState,
  version: Pick<ServiceVersion, 'settings' | 'template' | 'references'>,
): ServiceReference | undefined =>
  version.template.addresses?.find(
    (reference) =>
      !version.references?.[reference.name] && resolveReference(state, version, reference) === null,
  );

/**
 * The service with the current texts of its references, or the same object if nothing has changed.
 */
export function followReferences(state: ClusterState, given: Service, nowMs: number): Service {
  const service = withCurrentTexts(state, given, nowMs);
  const referenceUpdate = findNextUpdate(state, service, nowMs);
  return referenceUpdate === null ? service : { ...service, referenceUpdate };
}

function withCurrentTexts(state: ClusterState, service: Service, nowMs: number): Service {
  const { version: desired, stableVersion, servedVersions } = service;
  const startable = [
    desired,
    stableVersion,
    servedVersions.at(-1),
    getVersion(service).hold?.previous,
  ];

  const versions = service.versions.map((version) => {
    if (!startable.includes(version.number)) return version;
    const references = resolveTexts(state, service, version, nowMs);
    return references && references !== version.references ? { ...version, references } : version;
  });

  const isSame = versions.every((version, index) => version === service.versions[index]);
  return isSame ? service : { ...service, versions };
}

/** The version's `references` with their current texts, or the same object if none has changed. */
function resolveTexts(
  state: ClusterState,
  service: Service,
  version: ServiceVersion,
  nowMs: number,
): ServiceVersion['references'] {
  let { references } = version;
  for (const reference of version.template.addresses ?? []) {
    const text = resolveReference(state, version, reference);
    const last = references?.[reference.name];
    if (text === null || text === last?.text) continue;
    // For its service's own address, each instance gets the address of its own node.
    const outdatesInstances = last !== undefined && reference.service !== service.id;
    const changedAt = outdatesInstances ? nowMs : 0;
    references = { ...references, [reference.name]: { text, changedAt } };
  }
  return references;
}

/** When a reference has last changed since the instance was created, or null if none has. */
function findChangeTime(service: Service, { version, createdAt }: Instance): number | null {
  const { references } = getVersion(service, version);
  if (references === undefined) return null;
  const changedAt = Math.max(...Object.values(references).map((reference) => reference.changedAt));
  return changedAt > createdAt ? changedAt : null;
}

/**
 * Whether the instance must be replaced now because an address that it uses has changed. An
 * instance that has been healthy is replaced only once its service's turn has begun.
 */
export function hasOutdatedReference(service: Service, instance: Instance): boolean {
  const changedAt = findChangeTime(service, instance);
  if (changedAt === null) return false;
  return !instance.status?.wasHealthy || changedAt <= (service.referenceUpdate?.startedAt ?? 0);
}

const awaitsTurn = ({ services }: ClusterState, service: Service): boolean =>
  service.versions.some(({ references }) => references !== undefined) &&
  [...services.instancesOf(service.id).values()].some(
    (instance) =>
      findChangeTime(service, instance) !== null && !hasOutdatedReference(service, instance),
  );

/** Begins or ends the service's turn to replace instances. Returns null if neither is due. */
function findNextUpdate(
  state: ClusterState,
  service: Service,
  nowMs: number,
): ReferenceUpdate | null {
  const last = service.referenceUpdate;
  const hasTurn = last !== undefined && !last.isDone;
  if (awaitsTurn(state, service) && (hasTurn || isNext(state, service, nowMs)))
    return { startedAt: nowMs, isDone: false };
  if (!hasTurn) return null;

  const instances = [...state.services.instancesOf(service.id).values()];
  const isReplaced =
    !instances.some((instance) => hasOutdatedReference(service, instance)) &&
    isFullyAvailable(state, service, nowMs);

  // The turn also ends at the progress deadline. Otherwise a service that does not recover would
  // leave the services after it with a wrong address forever.
  const progressAt = instances
    .filter(({ restarts, status }) => restarts === 0 && status?.wasHealthy)
    .reduce((latest, { createdAt }) => Math.max(latest, createdAt), last.startedAt);
  const isStuck = nowMs - progressAt >= service.update.progressDeadline;
  return isReplaced || isStuck ? { ...last, isDone: true } : null;
}

/**
 * Whether the service's turn may begin. Services that refer to the same target take turns, and each
 * goes after the services in its `dependsOn`. PERF: O(services).
 */
function isNext(state: ClusterState, service: Service, nowMs: number): boolean {
  const { byId } = state.services;
  const listTargets = ({ versions }: Service): string[] =>
    versions.flatMap(
      ({ template }) => template.addresses?.map((reference) => reference.service) ?? [],
    );
  const own = new Set(listTargets(service));
  for (const other of byId.values()) {
    if (other.referenceUpdate?.isDone === false && listTargets(other).some((id) => own.has(id)))
      return false;
  }

  return !service.dependsOn?.some((id) => {
    const other = byId.get(id);
    return other && awaitsTurn(state, withCurrentTexts(state, other, nowMs));
  });
}
