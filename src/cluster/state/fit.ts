import type { RunKind, Requirements, NodeEntry, TaskEntry } from './entries.js';
import type { ClusterTime } from '../../model/time.js';
import {
  type Constraint,
  type DeviceCounts,
  NO_DEVICES,
  NO_SECRETS,
  type Resources,
  type Task,
} from '../../model/model.js';

/** Whether labels satisfy a constraint. A missing label is in no set: `in` fails, `notIn` holds. */
export function satisfies(
  labels: { readonly [label: string]: string },
  { label, operator, values }: Constraint,
): boolean {
  // A label may be called `constructor`.
  const has = Object.hasOwn(labels, label);
  switch (operator) {
    case 'in':
      return has && values.includes(labels[label] as string);
    case 'notIn':
      return !has || !values.includes(labels[label] as string);
    case 'exists':
      return has;
    case 'notExists':
      return !has;
  }
}

export function satisfiesAll(
  labels: { readonly [label: string]: string },
  constraints: readonly Constraint[],
): boolean {
  for (const constraint of constraints) if (!satisfies(labels, constraint)) return false;
  return true;
}

/** Whether the resources are free. A request of 0 fits even an overcommitted node. */
export function hasCapacity({ capacity, used }: NodeEntry, needed: Resources): boolean {
  return (
    (needed.cpuMillis === 0 || needed.cpuMillis <= capacity.cpuMillis - used.cpuMillis) &&
    (needed.memoryMiB === 0 || needed.memoryMiB <= capacity.memoryMiB - used.memoryMiB) &&
    (needed.slots === 0 || needed.slots <= capacity.slots - used.slots)
  );
}

/** How many devices of this kind the node offers. A kind may be called `constructor`. */
export const countDevices = ({ devices }: Pick<NodeEntry, 'devices'>, kind: string): number =>
  Object.hasOwn(devices, kind) ? (devices[kind] as readonly string[]).length : 0;

/** Whether the node has enough free devices. PERF: most tasks need none. */
export function hasDevices(node: NodeEntry, needed: DeviceCounts): boolean {
  if (needed === NO_DEVICES) return true;
  for (const kind in needed)
    if ((needed[kind] as number) > countDevices(node, kind) - (node.usedDevices.get(kind) ?? 0))
      return false;
  return true;
}

export function hasSecrets({ secrets }: NodeEntry, needed: readonly string[]): boolean {
  if (needed === NO_SECRETS) return true;
  for (const name of needed) if (!secrets.includes(name)) return false;
  return true;
}

/** Adds the requirements of a task to the node's usage, or subtracts them. */
export function addUsage(
  { used, usedDevices }: NodeEntry,
  { resources, devices }: Requirements,
  sign: 1 | -1,
): void {
  used.cpuMillis += sign * resources.cpuMillis;
  used.memoryMiB += sign * resources.memoryMiB;
  used.slots += sign * resources.slots;
  if (devices !== NO_DEVICES) addDevices(usedDevices, devices, sign);
}

/** Deletes kinds whose count becomes 0. */
export function addDevices(counts: Map<string, number>, devices: DeviceCounts, sign: 1 | -1): void {
  for (const kind in devices) {
    const count = (counts.get(kind) ?? 0) + sign * (devices[kind] as number);
    if (count === 0) counts.delete(kind);
    else counts.set(kind, count);
  }
}

/** Whether the worker can run this. One that declared no capabilities runs everything. */
export function hasCapability({ capabilities }: NodeEntry, run: RunKind): boolean {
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

/** The conditions that do not depend on other tasks: labels, capabilities and secrets. */
export const isSuitable = (node: NodeEntry, { constraints, run, secrets }: Requirements): boolean =>
  satisfiesAll(node.labels, constraints) && hasCapability(node, run) && hasSecrets(node, secrets);

/** All conditions except canColocate. `assign` checks again, as plans may be stale. */
export function canPlace(node: NodeEntry, requirements: Requirements): boolean {
  return (
    node.state === 'ready' &&
    hasCapacity(node, requirements.resources) &&
    hasDevices(node, requirements.devices) &&
    isSuitable(node, requirements)
  );
}

/** The task that must run alone on the node at this cluster time, or null. */
export function findQuarantinedTask({ assigned }: NodeEntry, nowMs: ClusterTime): TaskEntry | null {
  if (assigned.size !== 1) return null;
  const task = assigned.values().next().value as TaskEntry;
  return task.quarantinedUntil > nowMs ? task : null;
}

/** Whether the task may run beside the tasks of the node. */
export const canColocate = (
  node: NodeEntry,
  { quarantinedUntil }: Task,
  nowMs: ClusterTime,
): boolean =>
  quarantinedUntil > nowMs ? node.assigned.size === 0 : findQuarantinedTask(node, nowMs) === null;
