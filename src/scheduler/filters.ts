import type { Requirements } from '../cluster/state/entries.js';
import {
  findQuarantinedTask,
  countDevices,
  hasCapacity,
  hasCapability,
  satisfies,
} from '../cluster/state/fit.js';
import type { ClusterTime } from '../model/time.js';
import type { Constraint, DeviceCounts, Resources, Task } from '../model/model.js';
import type { NodeEntry } from '../cluster/state/state.js';
import type { QuarantinePlan } from './quarantine.js';

/** `Busy` reasons end with other tasks; the rest last until the node or task changes. */
export type ReasonCode =
  | 'nodeLost'
  | 'nodeNotConnected'
  | 'nodeDraining'
  | 'noCapacity'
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
  | 'nodeNotEmpty'
  | 'nodeReserved';
export interface Reason {
  readonly code: ReasonCode;
  readonly detail: string;
}

/** Why a node cannot run a task. Empty if and only if canPlace is true, which a test checks. */
export function findObstacles(
  node: NodeEntry,
  { resources, constraints, devices, secrets, run }: Requirements,
): Reason[] {
  const reasons: Reason[] = [];
  if (node.state === 'lost')
    reasons.push({ code: 'nodeLost', detail: 'the node is lost: its worker does not respond' });
  if (node.state === 'draining')
    reasons.push({ code: 'nodeDraining', detail: 'the node is draining: it gets no new tasks' });
  if (!hasCapability(node, run)) reasons.push(missingCapability(run));
  for (const constraint of constraints) {
    if (!satisfies(node.labels, constraint))
      reasons.push({
        code: 'labelMismatch',
        detail: `wanted ${formatConstraint(constraint)}, ${formatLabel(node, constraint.label)}`,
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
  else if (node.state !== 'lost' && !hasCapacity(node, resources))
    reasons.push({
      code: 'noCapacity',
      detail:
        'the node has no capacity: its worker is being stopped, or was started without capacity',
    });
  return reasons;
}

function missingCapability(run: Requirements['run']): Reason {
  switch (run.type) {
    case 'exec':
      return {
        code: 'programsNotAllowed',
        detail: 'its worker does not run programs: they need --allow exec there',
      };
    case 'container':
      return {
        code: 'noContainers',
        detail:
          'its worker runs no containers: they need --allow container there, and a container engine that responds',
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
const getAmount = (resources: Resources, name: keyof Resources): number =>
  name === 'cpuMillis' ? resources.cpuMillis / 1000 : resources[name];
/** `0.5 cores`, `512 MiB of memory`, `1 slot` */
export const formatAmount = (resources: Resources, name: keyof Resources): string => {
  const amount = getAmount(resources, name);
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
  const numbers = `needs ${formatAmount(needed, name)}, ${getAmount({ ...capacity, [name]: free }, name)} free of ${getAmount(capacity, name)}`;
  if (needed[name] > capacity[name])
    reasons.push({ code: never, detail: `${numbers}: can never fit here` });
  else reasons.push({ code: busy, detail: `${numbers}: busy with other tasks` });
}

function addDeviceReason(reasons: Reason[], node: NodeEntry, kind: string, needed: number): void {
  const offered = countDevices(node, kind);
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
export const formatDevices = (devices: DeviceCounts): string =>
  Object.entries(devices)
    .map(([kind, count]) => `${count} ${kind}`)
    .join(' and ');

export function formatConstraint({ label, operator, values }: Constraint): string {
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

const formatLabel = ({ labels }: NodeEntry, label: string): string =>
  Object.hasOwn(labels, label) ? `has ${label}=${labels[label]}` : `has no label ${label}`;

/** Why a quarantine, or a reservation for one, keeps the task off the node; or null. */
export function findQuarantineObstacle(
  node: NodeEntry,
  task: Task,
  nowMs: ClusterTime,
  reserved: QuarantinePlan['reserved'],
): Reason | null {
  const tasks = node.assigned.size;
  if (task.quarantinedUntil > nowMs)
    return tasks === 0
      ? null
      : {
          code: 'nodeNotEmpty',
          detail: `the task must run alone, and ${tasks === 1 ? 'another one runs' : `${tasks} others run`} there`,
        };
  const other = findQuarantinedTask(node, nowMs);
  if (other !== null)
    return {
      code: 'nodeReserved',
      detail: `task ${other.spec.id} runs there alone, because the worker process died while running it`,
    };
  if (reserved?.node !== node) return null;
  return {
    code: 'nodeReserved',
    detail: `it gets nothing new, so that task ${reserved.task.spec.id} can run there alone: the worker process died while running it`,
  };
}
