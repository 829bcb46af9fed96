/*
 * Questions about services that the commands and the scheduler share: the state of an instance, the
 * nodes that can run it, and whether two versions differ. A service whose `replicas` is null is
 * *global*, and has one instance on each eligible node.
 */

import type { NodeId } from '../../../model/ids.ts';
import { formatUserFlags } from '../../../model/options/run.ts';
import { findMissingUlimitFlag } from '../../../model/options/ulimits.ts';
import {
  asRunning,
  getVersion,
  type Instance,
  type InstanceState,
  isAdoptable,
  isSingleWriter,
  listPortKinds,
  parsePortKind,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../model/service.ts';
import { findLocalImage } from '../../../model/services/local-images.ts';
import type { Json, Task, TaskSpec } from '../../../model/task.ts';
import { getStopCause } from '../../../model/tasks/attempts.ts';
import { shell } from '../../../model/text/shell.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { volumesOf } from '../../../model/volume.ts';
import { sameJson } from '../../codec/json.ts';
import type { NodeLoad } from '../../state/entries.ts';
import {
  addUsage,
  canPlace,
  countDevices,
  createLoad,
  isOffApplicationNode,
  isSuitable,
  satisfiesAll,
} from '../../state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { awaitsWorker, expectsWorker } from './awaited-workers.ts';

/** An instance with what follows from its task. */
export interface ObservedInstance {
  readonly instance: Instance;
  readonly state: InstanceState;
  /** The node on which the instance runs or must run, or null if none is chosen yet. */
  readonly nodeId: NodeId | null;
}

export function observe({ tasks, nodes }: ClusterState, instance: Instance): ObservedInstance {
  if (instance.failedAt > 0) return { instance, state: 'failed', nodeId: instance.nodeId };
  const task = tasks.get(instance.id) as Task;
  const nodeId = task.status.nodeId ?? instance.nodeId;
  return { instance, state: getState(instance, task, nodes.get(nodeId as NodeId)), nodeId };
}

function getState({ status }: Instance, task: Task, node?: NodeEntry): InstanceState {
  if (task.status.state === 'pending') return 'pending';
  // A revoked attempt was taken off its node, but may still be running there.
  if (task.status.revocation !== null) return 'stopping';
  if (node?.state === 'lost') return 'unknown';
  if (getStopCause(task) !== null) return 'stopping';
  // A report with another epoch is about an earlier attempt.
  const health = status?.epoch === task.status.epoch ? status.health : 'starting';
  return health === 'waiting' || health === 'restarting' ? 'starting' : health;
}

/**
 * The instances that discovery lists. Instances on lost nodes are listed only if the service has no
 * healthy instance.
 */
export function selectListed(
  { tasks }: ClusterState,
  all: readonly ObservedInstance[],
): ObservedInstance[] {
  const healthy = all.filter(({ state }) => state === 'healthy');
  if (healthy.length > 0) return healthy;
  return all.filter(
    ({ state, instance: { id, status } }) =>
      state === 'unknown' &&
      status?.health === 'healthy' &&
      getStopCause(tasks.get(id) as Task) === null,
  );
}

/** Whether the task is an instance that its node's worker leaves running for the next process. */
export const awaitsAdoption = (node: NodeEntry, { run, options }: Task): boolean =>
  node.restarting && options.kind === 'instance' && isAdoptable(run, options.exclusive);

/**
 * Whether the task is an instance that probably still runs when its node has fallen silent. An
 * exclusive instance does not, because its worker stops it when its lease is not renewed.
 */
export const survivesSilence = ({ services }: ClusterState, node: NodeEntry, task: Task): boolean =>
  task.options.kind === 'instance' &&
  !task.options.exclusive &&
  task.status.state === 'running' &&
  getStopCause(task) === null &&
  services.instances.get(task.id)?.status?.health !== 'stopping' &&
  (!node.stopping || awaitsAdoption(node, task));

/** In no particular order. */
export const observeAll = (state: ClusterState, id: string): ObservedInstance[] =>
  Array.from(state.services.instancesOf(id).values(), (instance) => observe(state, instance));

/** Whether the node is gone, not ready or stopping, so that its instances must move. */
export const isLeaving = (node: NodeEntry | undefined): boolean =>
  node === undefined || node.state !== 'ready' || node.stopping;

/**
 * Whether the node's labels rule out the desired version of a replicated service. A container
 * outlives a restart of its worker, so the labels of its node can change while it runs.
 */
export function isRuledOutByLabels(state: ClusterState, service: Service, nodeId: NodeId | null) {
  if (service.replicas === null) return false;
  const node = nodeId === null ? undefined : state.nodes.get(nodeId);
  return node !== undefined && !suitsLabels(node, getVersion(service));
}

/**
 * Whether the instance runs on a node whose labels no longer suit it. If the labels suit either the
 * instance's own version or the desired version, an ordinary update will replace the instance.
 */
export function hasUnsuitableNode(
  state: ClusterState,
  service: Service,
  { instance, state: phase, nodeId }: ObservedInstance,
): boolean {
  // A drain stops a starting instance at once. But a container that a new worker has just adopted
  // can be `starting` too, and must keep running until it has a replacement.
  const hasStarted = phase === 'healthy' || phase === 'unhealthy';
  if (!hasStarted || !isRuledOutByLabels(state, service, nodeId)) return false;
  return isRuledOutByLabels(state, { ...service, version: instance.version }, nodeId);
}

const suitsLabels = (node: NodeEntry, { template }: ServiceVersion): boolean =>
  satisfiesAll(node, template.task.constraints ?? []);

/** Whether the instance cannot move, because it uses a volume or a mount of its node. */
export function hasDataOnNode(service: Service, { instance }: ObservedInstance): boolean {
  const version = getVersion(service, instance.version);
  const isReplicated = service.replicas !== null;
  return (isReplicated && isSingleWriter(version)) || volumesOf(version.template.task).length > 0;
}

/** The nodes that may get new instances, if they have room. */
export const findEligibleNodes = ({ nodes }: ClusterState, spec: TaskSpec): NodeEntry[] =>
  [...nodes.values()].filter(
    (node) =>
      !isLeaving(node) &&
      !isOffApplicationNode(node, spec) &&
      isSuitable(node, spec) &&
      findMissingFlag(node, spec) === null,
  );

/**
 * The flags without which the node's worker refuses the instance, such as `--allow-port 80`; or
 * null. The worker has the last word on mounts, because only it can follow links.
 */
export function findMissingFlag(node: NodeEntry, { run, options }: TaskSpec): string | null {
  const flags: string[] = [];
  // A static port is requested as a device, of which a node has one if its worker allows the port.
  for (const kind in options.devices) {
    if (parsePortKind(kind) !== null && countDevices(node, kind) === 0)
      flags.push(`--allow-port ${parsePortKind(kind)}`);
  }
  if (run.type === 'container') flags.push(...listMissingContainerFlags(node, run));
  return flags.join(' ') || null;
}

function listMissingContainerFlags(
  node: NodeEntry,
  run: Extract<TaskSpec['run'], { type: 'container' }>,
): string[] {
  const flags: string[] = [];
  // If the worker has not declared one of these lists, that permission is not checked here.
  const { mounts: directories, networks, users, ulimits } = node.capabilities?.allows ?? {};
  const { mounts = [], network, user } = run;
  const needsPermission = network && network !== 'none' && network !== 'bridge';
  if (needsPermission && networks?.includes(network) === false)
    flags.push(`--allow-network ${network}`);
  if (user && users?.includes(user) === false) flags.push(formatUserFlags(user, users));
  const ulimitFlag = ulimits && findMissingUlimitFlag(run.ulimits, ulimits);
  if (ulimitFlag) flags.push(ulimitFlag);
  for (const { source } of mounts) {
    if (directories?.every((directory) => !isWithin(source, directory)))
      flags.push(shell`--allow-mount ${source}`);
  }

  return flags;
}

/** Whether `path` is `directory` or lies below it. Symbolic links are not followed. */
export function isWithin(path: string, directory: string): boolean {
  const names = splitPath(path);
  return splitPath(directory).every((name, index) => names[index] === name);
}

function splitPath(path: string): string[] {
  const names: string[] = [];
  for (const name of path.split('/')) {
    if (name === '..') names.pop();
    else if (name !== '' && name !== '.') names.push(name);
  }
  return names;
}

/** How many instances the service should have. PERF: O(nodes) for a global one. */
export function countDesired(state: ClusterState, service: Service): number {
  if (service.isRemoving) return 0;
  const spec = toInstanceSpec(service, getVersion(service));
  if (service.replicas === null) return findEligibleNodes(state, spec).length;
  return spec.options.exclusive ? Math.min(1, service.replicas) : service.replicas;
}

/** The part of a node's load that stays when its jobs have ended. */
export function getInstanceLoad(node: NodeEntry, exceptService?: string): NodeLoad {
  const load = createLoad(node);
  for (const task of node.assigned.values()) {
    if (task.options.kind === 'instance' && task.options.serviceId !== exceptService)
      addUsage(load, task.schedulingClass, 1);
  }
  return load;
}

/**
 * Whether an instance fits once ordinary tasks, and the other instances of its service, have ended.
 */
export const fitsLater = (node: NodeEntry, { id }: Service, spec: TaskSpec): boolean =>
  canPlace(node, spec, getInstanceLoad(node, id));

/**
 * The eligible nodes for a version. With a static port, a node counts only if no other service
 * holds that port there, and the instance will fit.
 */
export function findOpenNodes(state: ClusterState, service: Service, version: ServiceVersion) {
  const spec = toInstanceSpec(service, version);
  const nodes = findEligibleNodes(state, spec);
  if (listPortKinds(version.template).length === 0) return nodes;
  return nodes.filter(
    (node) => !state.services.findPortHolder(node.id, spec) && fitsLater(node, service, spec),
  );
}

/** Whether instances run on the node, or will return to it. */
export const hasInstances = ({ services }: ClusterState, node: NodeEntry): boolean =>
  services.placesOn(node.id).size > 0 ||
  (services.instances.size > 0 &&
    [...node.assigned.values()].some((task) => task.options.kind === 'instance'));

/** Deep equality of JSON values. An undefined argument counts as null. */
export const isSame = (a: unknown, b: unknown): boolean =>
  sameJson((a ?? null) as Json, (b ?? null) as Json);

/** Whether two versions run the same program, whatever the values of their secrets. */
export const runsTheSame = (a: ServiceVersion, b: ServiceVersion): boolean =>
  isSame(a.template, b.template) &&
  mayBeSameImage(a.imageDigest, b.imageDigest) &&
  (a.localImages ?? []).every(({ nodeId, pin }) => mayBeSameImage(findLocalImage(b, nodeId), pin));

/**
 * Whether a version other than the stable version may have run. An instance that is on a node may
 * have started before its report arrives.
 */
export const mayHaveRunUnstable = (state: ClusterState, service: Service): boolean =>
  service.hasUnstableRun ||
  observeAll(state, service.id).some(
    ({ instance, state: phase }) =>
      instance.version !== service.stableVersion && phase !== 'pending' && phase !== 'failed',
  );

/** Two images differ only if both are known. */
const mayBeSameImage = (a: string | null, b: string | null): boolean =>
  a === null || b === null || a === b;

/**
 * The service's `servedVersions`, without those that have served since the stable version, and so
 * have not completed a rollout. Suppose that v1 is stable, and that v2 serves on one instance when a
 * user applies v3 to fix it. A rollback must then go to v1. A single writer's version stays in the
 * list, because it may have changed the data.
 */
export function listServedVersions(service: Service) {
  const { servedVersions, stableVersion } = service;
  const stableIndex = servedVersions.indexOf(stableVersion ?? 0);
  if (stableIndex < 0) return servedVersions;

  return servedVersions.filter(
    (number, index) => index <= stableIndex || isSingleWriter(getVersion(service, number)),
  );
}

/**
 * The last version that has served and differs from `from` by more than a restart, if any. New
 * values of secrets count as a difference only until `from` has served, because from then on a
 * rollback keeps those values.
 */
export const findRollbackTarget = (service: Service, from = getVersion(service)) =>
  listServedVersions(service)
    .map((number) => getVersion(service, number))
    .findLast(
      (served) =>
        !runsTheSame(served, from) ||
        !isSame(served.settings.route, from.settings.route) ||
        // `from` has only rotated the secrets of `served`.
        (served.number === from.rotationOf && !service.servedVersions.includes(from.number)),
    );

/**
 * Whether failures on this node do not count against a global service's rollout. That is so if the
 * service was already broken on the node, or the node registered after the rollout began.
 */
export const isExempt = ({ nodes }: ClusterState, service: Service, nodeId: NodeId | null) =>
  service.replicas === null &&
  service.servedVersions.length > 0 &&
  (service.rollout.brokenNodeIds.includes(nodeId as NodeId) ||
    (nodes.get(nodeId as NodeId)?.registeredAt ?? 0) > service.rollout.startedAt);

const MIN_BACKOFF_MS = 1000;
export const MAX_BACKOFF_MS = 60_000;
const MAX_DOUBLINGS = 16;

/** When a failed instance is replaced. */
export const getRestartTime = ({
  failedAt,
  restarts,
}: Pick<Instance, 'failedAt' | 'restarts'>): ClusterTime =>
  failedAt + Math.min(MIN_BACKOFF_MS * 2 ** Math.min(restarts, MAX_DOUBLINGS), MAX_BACKOFF_MS);

/**
 * Whether the instance has been healthy for the `minHealthyTime` of its service. If the rollout
 * expects a worker, that worker must have been registered for half of this time. The worker is thus
 * tried on some jobs even after a slow start, and an ordinary start adds no delay.
 */
export function isAvailable(
  state: ClusterState,
  service: Service,
  { state: phase, instance }: ObservedInstance,
  nowMs: number,
): boolean {
  const { minHealthyTime } = service.update;
  if (phase !== 'healthy' || nowMs - (instance.status?.since ?? 0) < minHealthyTime) return false;

  if (instance.registeredAt === undefined) return !awaitsWorker(state, service, instance);
  return !expectsWorker(service, instance) || nowMs - instance.registeredAt >= minHealthyTime / 2;
}

/** Whether the service has as many available instances as it should. */
export const isFullyAvailable = (state: ClusterState, service: Service, nowMs: number): boolean =>
  observeAll(state, service.id).filter((observed) => isAvailable(state, service, observed, nowMs))
    .length >= countDesired(state, asRunning(service));

/**
 * Whether the instance has really served on its node. An instance in a crash loop can be healthy
 * for a moment, so a restarted instance must have been healthy for `minHealthyTime`.
 */
export function hasWorked({ update }: Service, { instance }: ObservedInstance, nowMs: number) {
  const { status, restarts, createdAt, failedAt } = instance;
  if (!status?.wasHealthy) return false;
  if (restarts === 0) return true;

  // `since` is the last change of health. It is unknown when an unhealthy instance had become
  // healthy, so its creation stands in for that time.
  if (status.health === 'unhealthy') return status.since - createdAt >= update.minHealthyTime;
  const healthyUntil = failedAt > 0 ? failedAt : nowMs;
  return healthyUntil - status.since >= update.minHealthyTime;
}

/** An instance that fails after it was healthy for this long is no part of a crash loop. */
const STABLE_MS = 120_000;

/**
 * Whether the instance has been healthy for STABLE_MS. For one that is unhealthy now, the time
 * since its creation counts instead.
 */
export const wasStable = ({ status, createdAt }: Instance, nowMs: number): boolean =>
  status !== null &&
  status.health !== 'starting' &&
  nowMs - (status.health === 'unhealthy' ? createdAt : status.since) >= STABLE_MS;
