import type { Needs } from '../cluster/state/entries.js';
import { aloneOn, devicesOf, hasRoom, canRun, satisfies } from '../cluster/state/fit.js';
import type { ClusterTime } from '../model/time.js';
import type { Constraint, DeviceCounts, Resources, Task } from '../model/model.js';
import type { NodeEntry } from '../cluster/state/state.js';
import type { AlonePlan } from './quarantine.js';

/**
 * Reasons with `Busy` end when other tasks end. The others stay until the node or the task changes.
 */
export type ReasonCode =
  | 'nodeLost'
  | 'nodeNotConnected'
  | 'nodeDraining'
  | 'nodeOffersNothing'
  | 'labelMismatch'
  | 'handlerMissing'
  | 'programsNotAllowed'
  | 'noContainers'
  | 'secretMissing'
  | 'devicesInsufficient'
  | 'cpuInsufficient'
  | 'memoryInsufficient'
  | 'slotsInsufficient'
  | 'cpuBusy'
  | 'memoryBusy'
  | 'slotsBusy'
  | 'devicesBusy'
  | 'othersRunThere'
  | 'keptForOne';
export interface Reason {
  readonly code: ReasonCode;
  readonly detail: string;
}

/**
 * Why a node cannot run a task. Empty if and only if mayRun (src/cluster/state/fit.ts) is true,
 * which a test checks.
 */
export function whyNot(
  node: NodeEntry,
  { resources, constraints, devices, secrets, run }: Needs,
): Reason[] {
  const reasons: Reason[] = [];
  if (node.state === 'lost')
    reasons.push({ code: 'nodeLost', detail: 'the node is lost: its worker does not answer' });
  if (node.state === 'draining')
    reasons.push({ code: 'nodeDraining', detail: 'the node is draining: it gets no new tasks' });
  if (!canRun(node, run)) reasons.push(missingAbility(run));
  for (const constraint of constraints) {
    if (!satisfies(node.labels, constraint))
      reasons.push({
        code: 'labelMismatch',
        detail: `wanted ${constraintText(constraint)}, ${labelText(node, constraint.label)}`,
      });
  }
  for (const name of secrets)
    if (!node.secrets.includes(name))
      reasons.push({ code: 'secretMissing', detail: `its worker has no secret ${name}` });
  for (const kind in devices) addDeviceReason(reasons, node, kind, devices[kind] as number);
  if (!hasNoCapacity(node))
    for (const name of NAMES) addResourceReason(reasons, node, resources, name);
  // A worker that is stopped registers without capacity. That says nothing about the next worker of
  // a lost node.
  else if (node.state !== 'lost' && !hasRoom(node, resources))
    reasons.push({
      code: 'nodeOffersNothing',
      detail:
        'the node offers nothing at the moment: its worker is being stopped, or was started without capacity',
    });
  return reasons;
}

function missingAbility(run: Needs['run']): Reason {
  switch (run.type) {
    case 'exec':
      return {
        code: 'programsNotAllowed',
        detail: 'its worker runs no programs of the machine: they need --allow exec there',
      };
    case 'container':
      return {
        code: 'noContainers',
        detail:
          'its worker runs no containers: they need --allow container there, and a container engine that answers',
      };
    case 'handler':
      return { code: 'handlerMissing', detail: `its worker has no handler ${run.name}` };
  }
}

/** A worker that is being stopped registers without capacity (src/worker/connection/session.ts). */
export const hasNoCapacity = ({ capacity }: NodeEntry): boolean =>
  capacity.cpuMillis === 0 && capacity.memoryMiB === 0 && capacity.slots === 0;

const NAMES = ['cpuMillis', 'memoryMiB', 'slots'] as const;
const CODES = {
  cpuMillis: ['cpuInsufficient', 'cpuBusy'],
  memoryMiB: ['memoryInsufficient', 'memoryBusy'],
  slots: ['slotsInsufficient', 'slotsBusy'],
} as const;
const UNITS = {
  cpuMillis: ['core', 'cores'],
  memoryMiB: ['MiB of memory', 'MiB of memory'],
  slots: ['slot', 'slots'],
} as const;
/** In cores rather than millicores. */
const amountOf = (resources: Resources, name: keyof Resources): number =>
  name === 'cpuMillis' ? resources.cpuMillis / 1000 : resources[name];
/** `0.5 cores`, `512 MiB of memory`, `1 slot` */
export const amountText = (resources: Resources, name: keyof Resources): string => {
  const amount = amountOf(resources, name);
  return `${amount} ${UNITS[name][amount === 1 ? 0 : 1]}`;
};

function addResourceReason(
  reasons: Reason[],
  { capacity, used }: NodeEntry,
  needed: Resources,
  name: keyof Resources,
): void {
  if (needed[name] === 0 || needed[name] <= capacity[name] - used[name]) return;
  const [never, busy] = CODES[name];
  const free = Math.max(0, capacity[name] - used[name]);
  const numbers = `needs ${amountText(needed, name)}, ${amountOf({ ...capacity, [name]: free }, name)} free of ${amountOf(capacity, name)}`;
  if (needed[name] > capacity[name])
    reasons.push({ code: never, detail: `${numbers}: can never fit here` });
  else reasons.push({ code: busy, detail: `${numbers}: busy with other tasks` });
}

function addDeviceReason(reasons: Reason[], node: NodeEntry, kind: string, needed: number): void {
  const offered = devicesOf(node, kind);
  const free = Math.max(0, offered - (node.usedDevices.get(kind) ?? 0));
  if (needed > offered)
    reasons.push({
      code: 'devicesInsufficient',
      detail:
        offered === 0 ? `it offers no ${kind}` : `needs ${needed} ${kind}, it offers ${offered}`,
    });
  else if (needed > free)
    reasons.push({
      code: 'devicesBusy',
      detail: `needs ${needed} ${kind}, ${free} free of ${offered}: busy with other tasks`,
    });
}

/** `2 gpu and 1 fpga` */
export const devicesText = (devices: DeviceCounts): string =>
  Object.entries(devices)
    .map(([kind, count]) => `${count} ${kind}`)
    .join(' and ');

export function constraintText({ label, operator, values }: Constraint): string {
  switch (operator) {
    case 'in':
      return `${label} in [${values.join(', ')}]`;
    case 'notIn':
      return `${label} not in [${values.join(', ')}]`;
    case 'exists':
      return `a label ${label}`;
    case 'notExists':
      return `no label ${label}`;
  }
}

const labelText = ({ labels }: NodeEntry, label: string): string =>
  Object.hasOwn(labels, label) ? `has ${label}=${labels[label]}` : `has no label ${label}`;

/**
 * Why a task may not run beside the tasks of the node, or null. Checks mayJoin, and whether the
 * node is reserved for another task.
 */
export function whyNotBeside(
  node: NodeEntry,
  task: Task,
  nowMs: ClusterTime,
  reserved: AlonePlan['reserved'],
): Reason | null {
  const tasks = node.assigned.size;
  if (task.quarantinedUntil > nowMs)
    return tasks === 0
      ? null
      : {
          code: 'othersRunThere',
          detail: `the task must run alone, and ${tasks === 1 ? 'another one runs' : `${tasks} others run`} there`,
        };
  const other = aloneOn(node, nowMs);
  if (other !== null)
    return {
      code: 'keptForOne',
      detail: `task ${other.spec.id} runs there alone, because the worker process ended under it`,
    };
  if (reserved?.node !== node) return null;
  return {
    code: 'keptForOne',
    detail: `it gets nothing new, so that task ${reserved.task.spec.id} can run there alone: the worker process ended under it`,
  };
}
