/*
 * Chooses the node for a task that is placed by packing. Suppose that an ordinary job fits best on
 * the only node that has an SSD. Plain best fit would put the job there, and the next job that
 * needs the SSD would have to wait.
 *
 * The nodes on which the task fits are compared by these rules, and the first difference decides:
 *
 * 1. Prefer the node with fewer kinds of devices, so that ordinary work stays off the nodes with
 *    GPUs.
 * 2. Prefer a node on which nothing would be *stranded*. A device, CPU or memory is stranded if it
 *    stays free but cannot be used, because the node has run out of the other resources.
 * 3. Prefer the node with less *scarcity*, which is the recent demand for such nodes, divided by
 *    their free supply.
 * 4. Prefer the fuller node, so that whole nodes stay free.
 *
 * The demand and the usual size of a task are decaying sums over recent tasks, which a new leader
 * learns from scratch. They are used only to rank nodes, and never keep a task from a node on which
 * it fits.
 *
 * Rules: docs/guides/placement.md.
 */

import type { Requirements } from '../../cluster/state/entries.ts';
import { NO_DEVICES } from '../../model/task.ts';
import {
  CPU,
  type IndexedNode,
  isFuller,
  MEMORY,
  MINUS_DEVICES,
  type NodeGroup,
  type NodeValues,
} from './node-group.ts';

/** Whether the task declares CPU, memory or devices. */
const isSized = (task: Requirements): boolean =>
  task.options.resources.cpuMillis > 0 ||
  task.options.resources.memoryMiB > 0 ||
  task.options.devices !== NO_DEVICES;

/**
 * Whether the task needs one slot and no CPU, memory or device. Such a task never reserves a node.
 */
export const takesOneSlot = (requirements: Requirements): boolean =>
  requirements.options.resources.slots === 1 && !isSized(requirements);

export const isPacked = (requirements: Requirements): boolean =>
  requirements.options.placement === 'auto'
    ? isSized(requirements)
    : requirements.options.placement === 'pack';

type Amounts = NodeGroup['free'];
const RESOURCES = ['cpuMillis', 'memoryMiB', 'slots', 'devices'] as const;
const createAmounts = (): Amounts => ({ cpuMillis: 0, memoryMiB: 0, slots: 0, devices: 0 });

/**
 * For each free device, a node should keep free this share of the CPU and memory that tasks usually
 * request per device.
 */
const GUARD_SHARE = 2 / 3;
/**
 * A node's free CPU and free memory count as balanced if the numbers of usual tasks that each could
 * serve differ by at most this factor. For example, CPU for 4 tasks and memory for 6 are balanced.
 */
const MAX_IMBALANCE = 1.5;
/**
 * With each new task, the weight of earlier tasks is multiplied by this factor. As a result, about
 * the last 2,000 tasks matter.
 */
const DECAY = 0.9995;
/** Scarcity is computed again after this many starts. */
const REFRESH_STARTS = 16;
const MAX_TRACKED_SCOPES = 128;
/** An imbalance of up to this many usual tasks is always tolerated. */
const IMBALANCE_SLACK = 0.5;
/**
 * How far a task's ratio of CPU to memory may be from the usual ratio, and still count as usual.
 */
const RATIO_TOLERANCE = 0.05;
/** Differs from every version of the nodes, so the next `refresh` computes the scarcity again. */
const OUTDATED = -1;

/** A *scope* stands for the tasks that suit the same groups of nodes, and is only a key here. */
export class Packing<Scope> {
  readonly #groupsOf: (scope: Scope) => readonly NodeGroup[];
  /** The recent demand of each scope, with the least recently used scope first. */
  readonly #demand = new Map<Scope, Amounts>();
  /** The decaying sums of the resources of the started tasks that use devices. */
  readonly #withDevices = createAmounts();
  /** The mean request of started tasks with CPU or memory, but no devices. */
  readonly #usual = { cpuMillis: 0, memoryMiB: 0, weight: 0 };
  /** How many packed tasks have started since the scarcity was computed. */
  #starts = 0;
  /** The NodeIndex.version for which the scarcity was computed. */
  #version = OUTDATED;

  constructor(groupsOf: (scope: Scope) => readonly NodeGroup[]) {
    this.#groupsOf = groupsOf;
  }

  /** Called when `count` such tasks arrive. */
  recordDemand(scope: Scope, requirements: Requirements, count: number): void {
    if (!isSized(requirements) && requirements.options.constraints.length === 0) return;

    const demand = this.#demand.get(scope) ?? createAmounts();
    const wasTracked = this.#demand.delete(scope);
    if (!wasTracked) this.#version = OUTDATED;
    this.#demand.set(scope, demand);
    add(demand, requirements, count);
    if (this.#demand.size > MAX_TRACKED_SCOPES)
      this.#demand.delete(this.#demand.keys().next().value as Scope);
  }

  recordStart(requirements: Requirements): void {
    if (isPacked(requirements)) this.#starts++;
    const { cpuMillis, memoryMiB } = requirements.options.resources;
    if (requirements.options.devices !== NO_DEVICES) {
      scale(this.#withDevices, DECAY);
      add(this.#withDevices, requirements, 1);
    } else if (cpuMillis > 0 || memoryMiB > 0) {
      const usual = this.#usual;
      usual.weight = usual.weight * DECAY + 1;
      usual.cpuMillis += (cpuMillis - usual.cpuMillis) / usual.weight;
      usual.memoryMiB += (memoryMiB - usual.memoryMiB) / usual.weight;
    }
  }

  /**
   * Computes the scarcity of all node groups again, if that is due. The pressure of a scope is its
   * demand divided by its free supply, and a group's scarcity is the sum of the pressures of all
   * scopes that the group can serve.
   */
  refresh(all: ReadonlyMap<string, NodeGroup>, version: number): void {
    if (this.#version === version && this.#starts < REFRESH_STARTS) return;

    for (const group of all.values()) group.scarcity = 0;
    for (const [scope, demand] of this.#demand) {
      const groups = this.#groupsOf(scope);
      let pressure = 0;
      for (const name of RESOURCES) {
        // Starting at 1 avoids a division by zero.
        let supply = 1;
        for (const { free } of groups) supply += free[name];
        pressure = Math.max(pressure, demand[name] / supply);
      }
      for (const group of groups) group.scarcity += pressure;
      scale(demand, DECAY ** this.#starts);
    }

    this.#starts = 0;
    this.#version = version;
  }

  /** Whether the task would leave free devices with too little CPU or memory to be used. */
  strandsDevices(free: NodeValues, requirements: Requirements): boolean {
    const usual = this.#withDevices;
    const devicesLeft = -free[MINUS_DEVICES] - sumDevices(requirements);
    if (devicesLeft <= 0 || usual.devices === 0) return false;
    // `usual` holds sums, so dividing by its devices gives the CPU and memory for each device.
    const factor = (GUARD_SHARE * devicesLeft) / usual.devices;
    return (
      free[CPU] - requirements.options.resources.cpuMillis < factor * usual.cpuMillis ||
      free[MEMORY] - requirements.options.resources.memoryMiB < factor * usual.memoryMiB
    );
  }

  /** Whether the task would leave one resource free but unusable for lack of the others. */
  strands({ values, group }: IndexedNode, requirements: Requirements): boolean {
    if (group.kinds.length > 0) return this.strandsDevices(values, requirements);
    const { cpuMillis, memoryMiB } = this.#usual;
    // There is no usual ratio unless recent tasks have requested both resources.
    if (cpuMillis < 1 || memoryMiB < 1) return false;

    // All four are in units of the usual task.
    const cpu = requirements.options.resources.cpuMillis / cpuMillis;
    const memory = requirements.options.resources.memoryMiB / memoryMiB;
    const cpuLeft = values[CPU] / cpuMillis - cpu;
    const memoryLeft = values[MEMORY] / memoryMiB - memory;
    const outlasts = (a: number, b: number): boolean => a > MAX_IMBALANCE * b + IMBALANCE_SLACK;

    // A task with about the usual ratio of CPU to memory does not make the imbalance worse.
    if (Math.abs(cpu - memory) <= RATIO_TOLERANCE * (cpu + memory)) return false;
    return cpu > memory ? outlasts(memoryLeft, cpuLeft) : outlasts(cpuLeft, memoryLeft);
  }

  /** Compares two nodes on which the task fits. The first difference decides. */
  isBetter(a: IndexedNode, b: IndexedNode, requirements: Requirements): boolean {
    const difference =
      a.group.kinds.length - b.group.kinds.length ||
      Number(this.strands(a, requirements)) - Number(this.strands(b, requirements)) ||
      scarcityOf(a) - scarcityOf(b);
    return difference === 0 ? isFuller(a.values, b.values) : difference < 0;
  }
}

/** A node whose devices are all in use is not scarce: only ordinary CPU and memory are left. */
const scarcityOf = ({ group, values }: IndexedNode): number =>
  group.kinds.length > 0 && values[MINUS_DEVICES] === 0 ? 0 : group.scarcity;

function sumDevices({ options: { devices } }: Requirements): number {
  let sum = 0;
  for (const kind in devices) sum += devices[kind] as number;
  return sum;
}

function add(sum: Amounts, requirements: Requirements, count: number): void {
  sum.cpuMillis += count * requirements.options.resources.cpuMillis;
  sum.memoryMiB += count * requirements.options.resources.memoryMiB;
  sum.slots += count * requirements.options.resources.slots;
  sum.devices += count * sumDevices(requirements);
}

function scale(amounts: Amounts, factor: number): void {
  for (const name of RESOURCES) amounts[name] *= factor;
}
