/*
 * Decides whether a task fits onto a node. The list NODE_CHECKS has all the rules, and `canPlace`
 * applies them. The rest of this file has what those checks need:
 *
 * - A *load* is what the tasks of a node use: CPU, memory, slots, devices, volumes and handlers.
 *   The scheduler checks against a copy, to which it adds the tasks that it plans to assign.
 * - *Kept room* is capacity that is reserved for a replica of a service, although no instance is
 *   using it at the moment (reserved-room.ts).
 */

import { findOutOfScope, scopeOf, toScope } from '../../../model/access/scope.ts';
import { NODE_ID_LABEL } from '../../../model/ids.ts';
import { findMissingGrantFlags } from '../../../model/options/engine.ts';
import { isSecretId, listSecretIds } from '../../../model/secret.ts';
import { FIRST_UNPRIVILEGED_PORT, parsePortKind } from '../../../model/service.ts';
import {
  type Amounts,
  DEVICE_PREFIX,
  VOLUME_PREFIX,
} from '../../../model/services/replica-places.ts';
import {
  type Constraint,
  type DeviceCounts,
  NO_DEVICES,
  NO_SECRETS,
  type Resources,
  type Task,
} from '../../../model/task.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import type { VolumeUse } from '../../../model/volume.ts';
import {
  canMoveFiles,
  findGrants,
  findOwnWorkerNeed,
  isOwnWorker,
  movesFiles,
  type RunKind,
} from '../../../model/worker-features.ts';
import type { NodeEntry, NodeLoad, Requirements, TaskEntry } from '../entries.ts';

type Labelled = Pick<NodeEntry, 'id' | 'labels'>;

export function getLabel({ id, labels }: Labelled, label: string): string | undefined {
  if (label === NODE_ID_LABEL) return id;
  // A label may be called `constructor`.
  return Object.hasOwn(labels, label) ? labels[label] : undefined;
}

/**
 * Whether a node satisfies a constraint. A missing label is in no set: `in` fails, `notIn` holds.
 */
export function satisfies(node: Labelled, { label, operator, values }: Constraint): boolean {
  const value = getLabel(node, label);
  const has = value !== undefined;
  switch (operator) {
    case 'in':
      return has && values.includes(value);
    case 'notIn':
      return !has || !values.includes(value);
    case 'exists':
      return has;
    case 'notExists':
      return !has;
  }
}

export function satisfiesAll(node: Labelled, constraints: readonly Constraint[]): boolean {
  for (const constraint of constraints) {
    if (!satisfies(node, constraint)) return false;
  }
  return true;
}

/** How many devices of this kind the node offers. A kind may be called `constructor`. */
export function countDevices(
  { devices, capabilities }: Pick<NodeEntry, 'devices'> & Partial<Pick<NodeEntry, 'capabilities'>>,
  kind: string,
): number {
  if (Object.hasOwn(devices, kind)) return (devices[kind] as readonly string[]).length;
  const port = parsePortKind(kind);
  if (port === null) return 0;

  // A static port counts as a device of which the node has one, if the worker allows that port.
  if (port >= FIRST_UNPRIVILEGED_PORT) return 1;
  const isAllowed = capabilities?.allows?.ports?.includes(port) ?? true;
  return isAllowed ? 1 : 0;
}

/** PERF: all loads share this empty map until they count a device or volume. Never change it. */
const NO_COUNTS = new Map<string, number>();

/** PERF: if `node` is given, the load counts handlers only if that node limits them. */
export const createLoad = (node?: NodeEntry): NodeLoad => ({
  used: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
  usedDevices: NO_COUNTS,
  usedVolumes: NO_COUNTS,
  usedHandlers: node?.usedHandlers === null ? null : new Map(),
});
/** The load of an empty node. This object must never be changed. */
export const NO_LOAD = createLoad();

/** Adds the requirements of a task to a load, or subtracts them. */
export function addUsage(load: NodeLoad, task: Requirements, sign: 1 | -1): void {
  const { resources, devices } = task.options;
  const { run } = task;
  const { used, usedHandlers } = load;

  used.cpuMillis += sign * resources.cpuMillis;
  used.memoryMiB += sign * resources.memoryMiB;
  used.slots += sign * resources.slots;

  if (devices !== NO_DEVICES) addDevices(writableDevices(load), devices, sign);
  if (task.options.volumes.length > 0) addWriters(load, task.options.volumes, sign);
  if (usedHandlers !== null && run.type === 'handler')
    usedHandlers.set(run.name, (usedHandlers.get(run.name) ?? 0) + sign);
}

/** Called when the node's capabilities have changed. */
export function recountHandlers(node: NodeEntry): void {
  const load = createLoad();
  for (const task of node.assigned.values()) addUsage(load, task.schedulingClass, 1);
  node.usedHandlers = node.capabilities?.concurrency === undefined ? null : load.usedHandlers;
}

/** Adds `other` to `load`. */
export function addLoad(load: NodeLoad, other: NodeLoad): void {
  load.used.cpuMillis += other.used.cpuMillis;
  load.used.memoryMiB += other.used.memoryMiB;
  load.used.slots += other.used.slots;
  if (other.usedDevices.size > 0) addCounts(writableDevices(load), other.usedDevices);
  if (other.usedVolumes.size > 0) addCounts(writableVolumes(load), other.usedVolumes);
  if (load.usedHandlers !== null && other.usedHandlers !== null)
    addCounts(load.usedHandlers, other.usedHandlers);
}

/** Adds only the positive amounts of `other` to `load`. */
export function addExcess(load: NodeLoad, other: NodeLoad): void {
  const { cpuMillis, memoryMiB, slots } = other.used;
  const positive = (counts: Map<string, number>) =>
    new Map([...counts].filter(([, count]) => count > 0));
  addLoad(load, {
    used: {
      cpuMillis: Math.max(0, cpuMillis),
      memoryMiB: Math.max(0, memoryMiB),
      slots: Math.max(0, slots),
    },
    usedDevices: positive(other.usedDevices),
    usedVolumes: positive(other.usedVolumes),
    usedHandlers: other.usedHandlers && positive(other.usedHandlers),
  });
}

/** A copy of the node's current load, or of the load that a plan has given the node. */
export function copyLoad(node: NodeEntry, planned: NodeLoad = node): NodeLoad {
  const load = createLoad(node);
  addLoad(load, planned);
  return load;
}

export const isIdle = ({ used, usedDevices, usedVolumes, usedHandlers }: NodeLoad): boolean =>
  used.cpuMillis === 0 &&
  used.memoryMiB === 0 &&
  used.slots === 0 &&
  usedDevices.size === 0 &&
  usedVolumes.size === 0 &&
  (usedHandlers === null || [...usedHandlers.values()].every((count) => count === 0));

/** Whether anything other than slots was freed between two loads of a node. */
export const hasReleased = (before: NodeLoad, after: NodeLoad): boolean =>
  after.used.cpuMillis < before.used.cpuMillis ||
  after.used.memoryMiB < before.used.memoryMiB ||
  hasFewer(after.usedDevices, before.usedDevices) ||
  hasFewer(after.usedVolumes, before.usedVolumes) ||
  (after.usedHandlers !== null &&
    before.usedHandlers !== null &&
    hasFewer(after.usedHandlers, before.usedHandlers));

function writableDevices(load: NodeLoad): Map<string, number> {
  if (load.usedDevices === NO_COUNTS) load.usedDevices = new Map();
  return load.usedDevices;
}

function writableVolumes(load: NodeLoad): Map<string, number> {
  if (load.usedVolumes === NO_COUNTS) load.usedVolumes = new Map();
  return load.usedVolumes;
}

/** A writer that shares its volume uses 1 of this capacity, and a sole writer uses all. */
const VOLUME_CAPACITY = 2 ** 24;
const getWeight = ({ shared }: VolumeUse): number => (shared ? 1 : VOLUME_CAPACITY);

function addWriters(load: NodeLoad, volumes: readonly VolumeUse[], sign: 1 | -1): void {
  for (const use of volumes) {
    if (!use.readOnly) addToSum(writableVolumes(load), use.name, sign * getWeight(use));
  }
}

export const isVolumeBusy = ({ usedVolumes }: NodeLoad, use: VolumeUse): boolean =>
  !use.readOnly && (usedVolumes.get(use.name) ?? 0) + getWeight(use) > VOLUME_CAPACITY;

function addCounts(counts: Map<string, number>, other: ReadonlyMap<string, number>): void {
  if (other.size === 0) return;
  for (const [key, count] of other) counts.set(key, (counts.get(key) ?? 0) + count);
}

function hasFewer(a: ReadonlyMap<string, number>, b: ReadonlyMap<string, number>): boolean {
  if (b.size === 0) return false;
  for (const [key, count] of b) {
    if ((a.get(key) ?? 0) < count) return true;
  }
  return false;
}

/** Adds devices to the counts, or subtracts them. A kind is deleted when its count becomes 0. */
export function addDevices(counts: Map<string, number>, devices: DeviceCounts, sign: 1 | -1): void {
  for (const kind in devices) addToSum(counts, kind, sign * (devices[kind] as number));
}

/** Whether the worker can run this. A worker that declared no capabilities runs everything. */
function hasCapability({ capabilities }: NodeEntry, run: RunKind): boolean {
  if (run.type === 'workflow') return false;
  if (capabilities === null) return true;
  switch (run.type) {
    case 'exec':
      return capabilities.programs;
    case 'container':
      return capabilities.containers === true;
    case 'handler':
      return capabilities.handlers.includes(run.name);
  }
}

/** The flags `--grant` that the worker lacks for a container, or null. */
export function findMissingGrants({ capabilities }: NodeEntry, run: RunKind): string | null {
  const needed = findGrants(run);
  return needed && findMissingGrantFlags(needed, capabilities?.allows?.grants);
}

function lacksDevices(
  node: NodeEntry,
  { options: { devices } }: Requirements,
  load: NodeLoad,
): boolean {
  if (devices === NO_DEVICES) return false;
  for (const kind in devices) {
    const free = countDevices(node, kind) - (load.usedDevices.get(kind) ?? 0);
    if ((devices[kind] as number) > free) return true;
  }
  return false;
}

export function isHandlerBusy(
  { capabilities }: NodeEntry,
  { run }: Requirements,
  load: NodeLoad,
): boolean {
  if (run.type !== 'handler') return false;
  const max = capabilities?.concurrency?.[run.name];
  if (typeof max !== 'number') return false;

  const running = load.usedHandlers?.get(run.name) ?? 0;
  return running >= max;
}

/** A request of 0 fits even an overcommitted node. */
const exceeds = (needed: number, free: number): boolean => needed > 0 && needed > free;

/** What a single task with these requirements uses. */
export function toAmounts({ options: { resources, devices, volumes } }: Requirements): Amounts {
  const amounts: Record<string, number> = {};
  for (const [key, amount] of Object.entries(resources)) {
    if (amount > 0) amounts[key] = amount;
  }
  for (const kind in devices) amounts[DEVICE_PREFIX + kind] = devices[kind] as number;
  for (const use of volumes) {
    if (!use.readOnly) amounts[VOLUME_PREFIX + use.name] = getWeight(use);
  }
  return amounts;
}

/** The node's capacity for one key of Amounts, such as `memoryMiB`. */
export function getCapacity(node: NodeEntry, key: string): number {
  if (key.startsWith(DEVICE_PREFIX)) return countDevices(node, key.slice(DEVICE_PREFIX.length));
  return key.startsWith(VOLUME_PREFIX) ? VOLUME_CAPACITY : node.capacity[key as keyof Resources];
}

export function getUsed({ used, usedDevices, usedVolumes }: NodeLoad, key: string): number {
  if (key.startsWith(DEVICE_PREFIX)) return usedDevices.get(key.slice(DEVICE_PREFIX.length)) ?? 0;
  if (key.startsWith(VOLUME_PREFIX)) return usedVolumes.get(key.slice(VOLUME_PREFIX.length)) ?? 0;
  return used[key as keyof Resources];
}

/**
 * How much of a resource (`key`) the node keeps for all services other than `except`. The part
 * `room` is all that is kept, and `free` is what other tasks have already vacated of it.
 */
export function sumKept(
  { kept }: NodeEntry,
  key: string,
  part: 'room' | 'free',
  except: string | null,
): number {
  if (kept === null) return 0;

  let sum = 0;
  for (const ofService of kept) {
    if (ofService.serviceId !== except) sum += ofService[part][key] ?? 0;
  }
  return sum;
}

/**
 * How much of a resource (`key`) a task that needs `amount` must leave free for the replicas of
 * other services:
 *
 * - An instance whose own kept room is already free leaves nothing.
 * - An instance that still waits for its room leaves the room that other services already have.
 * - Any other task also leaves the room that services are still waiting for.
 *
 * This way, two places never block each other.
 */
export function getKeptFrom(
  node: NodeEntry,
  { options }: Requirements,
  key: string,
  amount: number,
): number {
  const serviceId = options.kind === 'instance' ? options.serviceId : null;
  const own = node.kept?.find((kept) => kept.serviceId === serviceId);
  const isOwnRoomFree = amount <= (own?.free[key] ?? 0);
  if (isOwnRoomFree) return 0;

  const waitsForOwnRoom = amount <= (own?.room[key] ?? 0);
  return sumKept(node, key, waitsForOwnRoom ? 'free' : 'room', serviceId);
}

/** The resources that the task lacks only because the node keeps them for replicas. */
export const listKeptKeys = (node: NodeEntry, task: Requirements, load: NodeLoad): string[] =>
  Object.entries(toAmounts(task)).flatMap(([key, amount]) => {
    const left = getCapacity(node, key) - getUsed(load, key) - amount;
    return left >= 0 && left < getKeptFrom(node, task, key, amount) ? key : [];
  });

/** Whether the task is an instance that fits into the room which the node keeps for its service. */
export function hasKeptRoom({ kept }: NodeEntry, task: Requirements): boolean {
  const own = kept?.find(({ serviceId }) => serviceId === task.options.serviceId);
  if (own === undefined || task.options.kind !== 'instance') return false;
  return Object.entries(toAmounts(task)).every(([key, amount]) => amount <= (own.room[key] ?? 0));
}

/** Whether `singleNode` keeps the task off this node. A handler runs where its workers are. */
export function isOffApplicationNode(node: NodeEntry, { run, options }: Requirements): boolean {
  if (options.application === '' || run.type === 'handler') return false;
  const nodeId = node.applicationNodes.get(options.application);
  return nodeId !== undefined && nodeId !== node.id;
}

/** The secrets that the task needs as files of the worker, and the node lacks. */
export const listMissingFiles = (node: NodeEntry, { options }: Requirements): string[] =>
  options.secrets.filter((name) => !isSecretId(name) && !node.secrets.includes(name));

/** The secrets of the task's application that have no value, which keep it off every node. */
export const listUnsetSecrets = (node: NodeEntry, { options }: Requirements): string[] =>
  listSecretIds(options).filter((id) => !node.availableSecrets.has(id));

interface NodeCheck {
  readonly code: string;
  /**
   * What the check depends on:
   *
   * - spec: Only the node's id, labels, capabilities, secrets and volumes.
   * - load: The tasks on the node.
   * - state: Anything else about the node.
   */
  readonly kind: 'spec' | 'state' | 'load';
  fails(node: NodeEntry, requirements: Requirements, load: NodeLoad): boolean;
}

/**
 * Everything that keeps tasks with given requirements off a node. Planning, `assign` and `explain`
 * all use this list; scheduler/explain/filters.ts has the texts. A check that fails must also fail
 * for more CPU or memory, because the scheduler rules out many requests by their minimum.
 */
export const NODE_CHECKS = [
  { code: 'nodeNotReady', kind: 'state', fails: (node) => node.state !== 'ready' },
  { code: 'nodePaused', kind: 'state', fails: (node) => node.paused },
  { code: 'applicationElsewhere', kind: 'state', fails: isOffApplicationNode },
  {
    code: 'outOfScope',
    kind: 'spec',
    fails: ({ queues }, needed) => findOutOfScope(toScope(queues), needed) !== null,
  },
  {
    code: 'capabilityMissing',
    kind: 'spec',
    // The worker makes a backup by itself, so it needs no handler, program or container for that.
    fails: (node, { run, options }) => options.kind !== 'backup' && !hasCapability(node, run),
  },
  {
    code: 'thirdPartyWorker',
    kind: 'spec',
    fails: ({ capabilities }, task) =>
      findOwnWorkerNeed(task) !== null && !isOwnWorker(capabilities?.features),
  },
  {
    code: 'filesUnsupported',
    kind: 'spec',
    fails: (node, { run }) => movesFiles(run) && !canMoveFiles(node),
  },
  {
    code: 'grantMissing',
    kind: 'spec',
    fails: (node, { run }) => findMissingGrants(node, run) !== null,
  },
  {
    code: 'otherNode',
    kind: 'spec',
    fails: ({ id }, task) => task.options.pinnedNodeId !== null && task.options.pinnedNodeId !== id,
  },
  {
    code: 'labelMismatch',
    kind: 'spec',
    fails: (node, task) => !satisfiesAll(node, task.options.constraints),
  },
  {
    code: 'secretMissing',
    kind: 'spec',
    fails: (node, task) =>
      task.options.secrets !== NO_SECRETS && listMissingFiles(node, task).length > 0,
  },
  {
    code: 'secretUnset',
    kind: 'state',
    fails: (node, task) =>
      task.options.secrets !== NO_SECRETS && listUnsetSecrets(node, task).length > 0,
  },
  {
    code: 'volumeMissing',
    kind: 'spec',
    fails: (node, { options: { volumes } }) =>
      volumes.length > 0 && volumes.some(({ name }) => !node.readyVolumes.includes(name)),
  },
  {
    code: 'volumeBusy',
    kind: 'load',
    fails: (_, { options: { volumes } }, load) =>
      volumes.length > 0 && volumes.some((use) => isVolumeBusy(load, use)),
  },
  { code: 'handlerBusy', kind: 'load', fails: isHandlerBusy },
  { code: 'devicesBusy', kind: 'load', fails: lacksDevices },
  {
    code: 'cpuBusy',
    kind: 'load',
    fails: ({ capacity }, task, { used }) =>
      exceeds(task.options.resources.cpuMillis, capacity.cpuMillis - used.cpuMillis),
  },
  {
    code: 'memoryBusy',
    kind: 'load',
    fails: ({ capacity }, task, { used }) =>
      exceeds(task.options.resources.memoryMiB, capacity.memoryMiB - used.memoryMiB),
  },
  {
    code: 'slotsBusy',
    kind: 'load',
    fails: ({ capacity }, task, { used }) =>
      exceeds(task.options.resources.slots, capacity.slots - used.slots),
  },
  {
    code: 'roomKept',
    kind: 'load',
    fails: (node, task, load) => node.kept !== null && listKeptKeys(node, task, load).length > 0,
  },
] as const satisfies readonly NodeCheck[];
export type CheckCode = (typeof NODE_CHECKS)[number]['code'];

/** Whether all checks pass. A plan passes the load that the node will have. */
export function canPlace(
  node: NodeEntry,
  requirements: Requirements,
  load: NodeLoad = node,
): boolean {
  for (const check of NODE_CHECKS) {
    if (check.fails(node, requirements, load)) return false;
  }
  return true;
}

/** Like `canPlace`, as if the node kept no room for replicas. */
export const fitsLoad = (node: NodeEntry, requirements: Requirements, load: NodeLoad): boolean =>
  canPlace(node.kept === null ? node : { ...node, kept: null }, requirements, load);

/** Whether the node could run such a task once its other tasks have ended. */
export const canEverFit = (node: NodeEntry, requirements: Requirements): boolean =>
  fitsLoad(node, requirements, NO_LOAD);

/** Whether the node has the labels, capabilities and secrets. */
export const isSuitable = (node: NodeEntry, requirements: Requirements): boolean =>
  NODE_CHECKS.every(
    ({ kind, fails }: NodeCheck) => kind !== 'spec' || !fails(node, requirements, NO_LOAD),
  );

/**
 * Whether a service's instances belong on this node. This is weaker than `isSuitable`, so that a
 * node that has only lost a secret or its container engine keeps its instances and ports.
 */
export const matches = (node: NodeEntry, needed: Requirements): boolean =>
  !isOffApplicationNode(node, needed) &&
  satisfiesAll(node, needed.options.constraints) &&
  findOutOfScope(scopeOf(node), needed) === null;

/** One of the node's jobs, or null if it has none. PERF: O(instances of the node). */
export function findJob({ assigned }: NodeEntry): TaskEntry | null {
  for (const task of assigned.values()) {
    if (isJob(task.options)) return task;
  }
  return null;
}

/** The quarantined job that must run alone on the node at this cluster time, or null. */
export function findQuarantinedTask(node: NodeEntry, nowMs: ClusterTime): TaskEntry | null {
  const job = findJob(node);
  return job !== null && job.status.quarantinedUntil > nowMs ? job : null;
}

/** Whether the task may run beside the tasks of the node. Only jobs count. */
export function canColocate(
  state: { readonly nowMs: ClusterTime },
  node: NodeEntry,
  task: Task,
): boolean {
  if (!isJob(task.options)) return true;
  if (task.status.quarantinedUntil <= state.nowMs)
    return findQuarantinedTask(node, state.nowMs) === null;
  return findJob(node) === null;
}
