/*
 * Puts into words why one node cannot run a task, as in "needs 4 cores, 1 free of 8: busy with
 * other tasks". The checks themselves are NODE_CHECKS in cluster/state/nodes/placement.ts. This
 * file has a text for each check, and for each kind of reserved room.
 */

import type { Requirements } from '../../cluster/state/entries.ts';
import {
  type CheckCode,
  countDevices,
  findMissingGrants,
  getLabel,
  isVolumeBusy,
  listKeptKeys,
  listMissingFiles,
  listUnsetSecrets,
  NODE_CHECKS,
  satisfies,
} from '../../cluster/state/nodes/placement.ts';
import type { NodeEntry } from '../../cluster/state/state.ts';
import { findOutOfScope, toScope } from '../../model/access/scope.ts';
import { queueOf } from '../../model/queue.ts';
import { describeUnset } from '../../model/secret.ts';
import { parsePortKind } from '../../model/service.ts';
import { DEVICE_PREFIX } from '../../model/services/replica-places.ts';
import type { Constraint, DeviceCounts, Resources, Task, TaskSpec } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import { invariant } from '../../model/util/invariant.ts';
import { FILES_RELEASE, findOwnWorkerNeed } from '../../model/worker-features.ts';
import type { ReservedCapacity } from '../capacity/reserved-capacity.ts';

/**
 * Why a node cannot run a task. A reason whose name ends in `Busy` goes away when other tasks end.
 */
export type ReasonCode =
  | 'nodeLost'
  | 'nodeNotConnected'
  | 'nodeDraining'
  | 'nodePaused'
  | 'nodeSlowed'
  | 'nodeAvoided'
  | 'rolloutInProgress'
  | 'handlerBusy'
  | 'noCapacity'
  | 'labelMismatch'
  | 'outOfScope'
  | 'handlerMissing'
  | 'programsNotAllowed'
  | 'noContainers'
  | 'thirdPartyWorker'
  | 'filesUnsupported'
  | 'workerOutdated'
  | 'grantMissing'
  | 'otherNode'
  | 'secretMissing'
  | 'secretUnset'
  | 'volumeMissing'
  | 'volumeBusy'
  | 'devicesInsufficient'
  | 'cpuInsufficient'
  | 'memoryInsufficient'
  | 'slotsInsufficient'
  | 'cpuBusy'
  | 'memoryBusy'
  | 'slotsBusy'
  | 'devicesBusy'
  | 'roomKept'
  | 'nodeNotEmpty'
  | 'nodeReserved';
export interface Reason {
  readonly code: ReasonCode;
  readonly detail: string;
}

type CanSeeService = (id: string) => boolean;

/** Describes a check that has failed. */
const DETAILS: Record<CheckCode, (node: NodeEntry, needed: Requirements) => Reason | Reason[]> = {
  nodeNotReady: ({ state }) =>
    state === 'lost'
      ? { code: 'nodeLost', detail: 'the node is lost: its worker does not respond' }
      : { code: 'nodeDraining', detail: 'the node is draining: it gets no new tasks' },
  nodePaused: () => ({ code: 'nodePaused', detail: 'its worker is paused: it gets no new tasks' }),
  outOfScope: ({ queues }, needed) => ({
    code: 'outOfScope',
    detail: `its join token does not cover ${findOutOfScope(toScope(queues), needed)}`,
  }),
  capabilityMissing: (_, { run }) => missingCapability(run),
  thirdPartyWorker: (_, task) => ({
    code: 'thirdPartyWorker',
    detail: `its worker is a third party's, and only Quorate's own workers support ${findOwnWorkerNeed(task)}`,
  }),
  filesUnsupported: () => ({
    code: 'filesUnsupported',
    detail: `its worker cannot move a task's files: that needs Quorate's own worker of ${FILES_RELEASE} or later`,
  }),
  grantMissing: (node, { run }) => ({
    code: 'grantMissing',
    detail: `its worker needs ${findMissingGrants(node, run)}`,
  }),
  otherNode: (_, task) => ({
    code: 'otherNode',
    detail: `the instance belongs on node ${task.options.pinnedNodeId}`,
  }),
  applicationElsewhere: ({ applicationNodes }, { options: { application } }) => ({
    code: 'otherNode',
    detail: `application ${application} runs on a single node, which is ${applicationNodes.get(application) ?? 'not chosen yet'}`,
  }),
  labelMismatch: (node, task) =>
    task.options.constraints
      .filter((constraint) => !satisfies(node, constraint))
      .map((constraint) => ({
        code: 'labelMismatch',
        detail: `wanted ${formatConstraint(constraint)}, ${formatLabel(node, constraint.label)}`,
      })),
  secretMissing: (node, task) =>
    listMissingFiles(node, task).map((name) => ({
      code: 'secretMissing',
      detail: `its worker has no secret ${name} (a file in its --secrets)`,
    })),
  secretUnset: (node, task) =>
    listUnsetSecrets(node, task).map((id) => ({ code: 'secretUnset', detail: describeUnset(id) })),
  volumeMissing: (node, task) =>
    task.options.volumes
      .filter(({ name }) => !node.readyVolumes.includes(name))
      .map(({ name }) => ({ code: 'volumeMissing', detail: `it does not have volume ${name}` })),
  volumeBusy: (node, task) =>
    task.options.volumes
      .filter((use) => isVolumeBusy(node, use))
      .map(({ name }) => ({ code: 'volumeBusy', detail: `volume ${name} has another writer` })),
  handlerBusy: () => ({
    code: 'handlerBusy',
    detail: 'the handler has reached its concurrency on this worker',
  }),
  devicesBusy: (node, task) =>
    Object.entries(task.options.devices).flatMap(
      ([kind, count]) => findDeviceShortage(node, kind, count) ?? [],
    ),
  cpuBusy: (node, task) => describeResource(node, task.options.resources, 'cpuMillis'),
  memoryBusy: (node, task) => describeResource(node, task.options.resources, 'memoryMiB'),
  slotsBusy: (node, task) => describeResource(node, task.options.resources, 'slots'),
  // The reader is unknown here, so no service is named. `describeReservedCapacity` names them.
  roomKept: (node, task) => describePlaces(node, task, () => false),
};

/** Names each resource that the task needs, but that the node keeps for replicas of services. */
const describePlaces = (node: NodeEntry, task: Requirements, canSee: CanSeeService): Reason[] =>
  listKeptKeys(node, task, node).map((key) => {
    const owners = (node.kept ?? [])
      .filter(({ serviceId, room }) => key in room && serviceId !== task.options.serviceId)
      .map(({ serviceId }) => (canSee(serviceId) ? `service ${serviceId}` : 'another service'));
    const what = KEPT_SUBJECTS[key] ?? `${key.replace(DEVICE_PREFIX, '')} is`;
    return { code: 'roomKept', detail: `${what} kept for ${[...new Set(owners)].join(' and ')}` };
  });

const KEPT_SUBJECTS: Record<string, string> = {
  cpuMillis: 'its free cores are',
  memoryMiB: 'its free memory is',
  slots: 'its free slots are',
};

/**
 * The reasons of all checks that fail with the node's current load. Up to three checks return the
 * same NO_CAPACITY, so duplicates are removed.
 */
export const findObstacles = (node: NodeEntry, requirements: Requirements): Reason[] => [
  ...new Set(
    NODE_CHECKS.flatMap(({ code, fails }) =>
      // A node is also a NodeLoad, which is the third argument.
      fails(node, requirements, node) ? DETAILS[code](node, requirements) : [],
    ),
  ),
];

function missingCapability(run: Requirements['run']): Reason {
  invariant(run.type !== 'workflow', 'no node is sought for a workflow');
  switch (run.type) {
    case 'exec':
      return {
        code: 'programsNotAllowed',
        detail:
          'its worker does not run programs: they need --allow exec there, and cannot run on an embedded agent',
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

/** A worker that is being stopped registers without capacity (src/worker/session.ts). */
export const hasNoCapacity = ({ capacity }: NodeEntry): boolean =>
  capacity.cpuMillis === 0 && capacity.memoryMiB === 0 && capacity.slots === 0;

const NO_CAPACITY: Reason = {
  code: 'noCapacity',
  detail: 'the node has no capacity: its worker is being stopped, or was started without capacity',
};
/** For each resource: the code if the node is too small, and the code if it is merely full. */
const SHORTAGE_CODES = {
  cpuMillis: ['cpuInsufficient', 'cpuBusy'],
  memoryMiB: ['memoryInsufficient', 'memoryBusy'],
  slots: ['slotsInsufficient', 'slotsBusy'],
} as const;
const UNITS = {
  cpuMillis: ['core', 'cores'],
  memoryMiB: ['MiB of memory', 'MiB of memory'],
  slots: ['slot', 'slots'],
} as const;
/** Returns the amount of a resource for display, with CPU in cores rather than millicores. */
const getAmount = (resources: Resources, name: keyof Resources): number =>
  name === 'cpuMillis' ? resources.cpuMillis / 1000 : resources[name];
/** `0.5 cores`, `512 MiB of memory`, `1 slot` */
export const formatAmount = (resources: Resources, name: keyof Resources): string => {
  const amount = getAmount(resources, name);
  return `${amount} ${UNITS[name][amount === 1 ? 0 : 1]}`;
};

function describeResource(node: NodeEntry, needed: Resources, name: keyof Resources): Reason[] {
  // The capacity of a stopped worker says nothing about the next worker of a lost node.
  if (hasNoCapacity(node)) return node.state === 'lost' ? [] : [NO_CAPACITY];

  const { capacity, used } = node;
  const [tooSmall, busy] = SHORTAGE_CODES[name];
  const free = Math.max(0, capacity[name] - used[name]);
  const freeAmount = getAmount({ ...capacity, [name]: free }, name);
  const numbers = `needs ${formatAmount(needed, name)}, ${freeAmount} free of ${getAmount(capacity, name)}`;
  return needed[name] > capacity[name]
    ? [{ code: tooSmall, detail: `${numbers}: can never fit here` }]
    : [{ code: busy, detail: `${numbers}: busy with other tasks` }];
}

function findDeviceShortage(node: NodeEntry, kind: string, needed: number): Reason | null {
  const offered = countDevices(node, kind);
  const free = Math.max(0, offered - (node.usedDevices.get(kind) ?? 0));
  if (needed <= free) return null;

  // A fixed port is modelled as a kind of device, of which a node has at most one.
  const port = parsePortKind(kind);
  if (port !== null)
    return offered === 0
      ? { code: 'devicesInsufficient', detail: `its worker needs --allow-port ${port}` }
      : { code: 'devicesBusy', detail: `another instance has the port ${kind}` };

  if (needed > offered)
    return {
      code: 'devicesInsufficient',
      detail:
        offered === 0 ? `it offers no ${kind}` : `needs ${needed} ${kind}, it offers ${offered}`,
    };
  return {
    code: 'devicesBusy',
    detail: `needs ${needed} ${kind}, ${free} free of ${offered}: busy with other tasks`,
  };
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

function formatLabel(node: NodeEntry, label: string): string {
  const value = getLabel(node, label);
  return value === undefined ? `has no label ${label}` : `has ${label}=${value}`;
}

/** Why a task that must run alone cannot start on the node, or null. */
export function findQuarantineObstacle(
  node: NodeEntry,
  task: Task,
  nowMs: ClusterTime,
): Reason | null {
  if (task.status.quarantinedUntil <= nowMs) return null;

  const tasks = [...node.assigned.values()].filter(({ options }) => isJob(options)).length;
  if (tasks === 0) return null;
  const others = tasks === 1 ? 'another one runs' : `${tasks} others run`;
  return { code: 'nodeNotEmpty', detail: `the task must run alone, and ${others} there` };
}

/** `taskId` is null if the reader may not see the task. */
export function formatHolder(
  taskId: string | null,
  { kind, priority }: Pick<TaskSpec['options'], 'kind' | 'priority'>,
): string {
  if (kind === 'instance') return `instance ${taskId ?? 'of another team'}`;
  const name = taskId === null ? 'another task' : `task ${taskId}`;
  return `${name} (priority ${priority})`;
}

/**
 * Explains for which other work, and why, the room that the task needs on this node is reserved.
 */
export function describeReservedCapacity(
  reserved: ReservedCapacity,
  node: NodeEntry,
  task: Task,
  canSee: { queue(name: string): boolean; service: CanSeeService },
): Reason[] {
  if (reserved.reason === 'places') return describePlaces(node, task, canSee.service);

  const { options } = reserved.holder;
  const id = canSee.queue(queueOf(reserved.holder)) ? reserved.holder.id : null;
  const name = id === null ? 'another task' : `task ${id}`;
  const service = id === null ? 'another service' : `service ${options.serviceId}`;

  const details: Record<typeof reserved.reason, string> = {
    runsAlone: `${name} runs there alone, because the worker process died while running it`,
    quarantine: `it gets nothing new, so that ${name} can run there alone: the worker process died while running it`,
    largeTask: `it is reserved for ${formatHolder(id, options)}`,
    preemption: `the room that is being freed there is reserved for ${formatHolder(id, options)}`,
    offer: `its free room is reserved for a waiting replica of ${service}`,
    newVolume: `its free room is reserved for ${name}, whose volume is being created there`,
  };
  return [{ code: 'nodeReserved', detail: details[reserved.reason] }];
}
