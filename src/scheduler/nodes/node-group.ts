/*
 * The groups in which node-index.ts keeps the nodes. Each node is reduced to an array of numbers,
 * such as its free CPU. A group sorts its nodes by those numbers in two trees (max-tree.ts): with
 * the fullest node first for tasks that are packed, and with the emptiest node first for tasks that
 * are spread.
 */

import type { NodeEntry, NodeLoad } from '../../cluster/state/entries.ts';
import { countDevices } from '../../cluster/state/nodes/placement.ts';
import { Branch, MaxTree } from './max-tree.ts';

/**
 * The numbers by which nodes are sorted and searched. The constants below are the indexes into this
 * tuple.
 */
export type NodeValues = [
  freeCpuMillis: number,
  freeMemoryMiB: number,
  freeSlots: number,
  minusFreeDevices: number,
  share: number,
  session: number,
  openedAt: number,
  cpuMillis: number,
  memoryMiB: number,
  slots: number,
  ...freeDevicesByKind: number[],
];
export const CPU = 0;
export const MEMORY = 1;
export const SLOTS = 2;
/** Negated, so that a subtree's maximum gives its fewest free devices. */
export const MINUS_DEVICES = 3;
/** The free share (0 .. 1) of the scarcest resource. */
export const SHARE = 4;
/**
 * The number of the node's registration. It breaks ties, so that no plan depends on a Map's order.
 */
const SESSION = 5;
/** The index of `openedAt`, which is stored as 0 while the node is closed or reserved. */
export const OPENED_AT = 6;
export const TOTAL_CPU = 7;
export const TOTAL_MEMORY = 8;
export const TOTAL_SLOTS = 9;
/** From this index on, there is a count of free devices for each of NodeGroup.kinds. */
export const FIRST_KIND = 10;

export type NodeBranch = Branch<IndexedNode, NodeValues>;

/** A ready node, as it will be once the batches in flight and the current plan are applied. */
export interface IndexedNode {
  readonly node: NodeEntry;
  /** A new registration makes a new IndexedNode. */
  readonly session: number;
  /**
   * A key `label=value` for each of the node's labels and handlers (state/nodes/label-index.ts),
   * and the key '', which all nodes have.
   */
  readonly keys: readonly string[];
  readonly values: NodeValues;
  group: NodeGroup;
  load: NodeLoad;
  /** The room that the node kept for replicas of services when it was last read. */
  kept: NodeEntry['kept'];
  /** The node's revision when it was last read. */
  revision: number;
  /** The value of NodeIndex.clock when the node last gained capacity. */
  openedAt: number;
  /** Whether the node takes no tasks at all, for example because its worker is not connected. */
  isClosed: boolean;
  isReserved: boolean;
}

/**
 * The order for best fit. The fuller node has fewer free devices. Ties are broken by free CPU, then
 * by free memory, and then by free slots.
 */
export const isFuller = (a: NodeValues, b: NodeValues): boolean =>
  (b[MINUS_DEVICES] - a[MINUS_DEVICES] ||
    a[CPU] - b[CPU] ||
    a[MEMORY] - b[MEMORY] ||
    a[SLOTS] - b[SLOTS] ||
    a[SESSION] - b[SESSION]) < 0;

export const isEmptier = (a: NodeValues, b: NodeValues): boolean =>
  (b[SHARE] - a[SHARE] || a[SESSION] - b[SESSION]) < 0;

/** Whether the branch has been taken out of its tree, and waits to be put back. */
const isStale = (branch: NodeBranch): boolean => branch.weight === 0;

/**
 * Keeps nodes sorted in one order. PERF: changed nodes are put back into the tree only when the
 * tree is read, because most clusters use only one of the two orders.
 */
class SortedNodes {
  readonly #tree: MaxTree<IndexedNode, NodeValues>;
  readonly #branches = new Map<IndexedNode, NodeBranch>();
  #stale: NodeBranch[] = [];

  constructor(before: (a: NodeValues, b: NodeValues) => boolean) {
    this.#tree = new MaxTree(before);
  }

  get root(): NodeBranch | null {
    while (this.#stale.length > 0) this.#tree.insert(this.#stale.pop() as NodeBranch);
    return this.#tree.root;
  }

  update(indexed: IndexedNode): void {
    let branch = this.#branches.get(indexed);
    if (branch === undefined) {
      branch = new Branch(indexed, indexed.values);
      this.#branches.set(indexed, branch);
    } else if (isStale(branch)) return;
    this.#tree.remove(branch);
    this.#stale.push(branch);
  }

  delete(indexed: IndexedNode): void {
    const branch = this.#branches.get(indexed) as NodeBranch;
    this.#branches.delete(indexed);
    if (isStale(branch)) this.#stale.splice(this.#stale.indexOf(branch), 1);
    else this.#tree.remove(branch);
  }
}

/** Nodes that are suitable for the same tasks, apart from their size. */
export class NodeGroup {
  readonly key: string;
  /** A copy of the group's first node, which stands for all its nodes in checks of suitability. */
  readonly sample: NodeEntry;
  /** The kinds of devices that the group's nodes have. */
  readonly kinds: readonly string[];
  readonly fullestFirst = new SortedNodes(isFuller);
  readonly emptiestFirst = new SortedNodes(isEmptier);
  /** The free resources of all nodes in the group together. */
  readonly free = { cpuMillis: 0, memoryMiB: 0, slots: 0, devices: 0 };
  size = 0;
  /** How much tasks depend on these nodes (packing.ts). */
  scarcity = 0;

  constructor(key: string, node: NodeEntry) {
    this.key = key;
    this.sample = { ...node };
    this.kinds = Object.keys(node.devices).filter((kind) => countDevices(node, kind) > 0);
  }

  add(indexed: IndexedNode): void {
    this.size++;
    indexed.group = this;
    this.#count(indexed.values, 1);
    this.update(indexed);
  }

  delete(indexed: IndexedNode): void {
    this.size--;
    this.#count(indexed.values, -1);
    this.fullestFirst.delete(indexed);
    this.emptiestFirst.delete(indexed);
  }

  /** Computes the node's values again. */
  update(indexed: IndexedNode): void {
    const { node, values, load } = indexed;
    const { cpuMillis, memoryMiB, slots } = node.capacity;
    this.#count(values, -1);

    values[CPU] = Math.max(0, cpuMillis - load.used.cpuMillis);
    values[MEMORY] = Math.max(0, memoryMiB - load.used.memoryMiB);
    values[SLOTS] = Math.max(0, slots - load.used.slots);
    values[SHARE] = Math.min(
      cpuMillis > 0 ? values[CPU] / cpuMillis : 1,
      memoryMiB > 0 ? values[MEMORY] / memoryMiB : 1,
      slots > 0 ? values[SLOTS] / slots : 1,
    );

    values[MINUS_DEVICES] = 0;
    for (let i = 0; i < this.kinds.length; i++) {
      const kind = this.kinds[i] as string;
      const free = Math.max(0, countDevices(node, kind) - (load.usedDevices.get(kind) ?? 0));
      values[FIRST_KIND + i] = free;
      values[MINUS_DEVICES] -= free;
    }

    values[OPENED_AT] = indexed.isClosed || indexed.isReserved ? 0 : indexed.openedAt;
    this.#count(values, 1);
    this.fullestFirst.update(indexed);
    this.emptiestFirst.update(indexed);
  }

  /** Adds a node's free resources to those of the group, or subtracts them. */
  #count(values: NodeValues, sign: 1 | -1): void {
    this.free.cpuMillis += sign * values[CPU];
    this.free.memoryMiB += sign * values[MEMORY];
    this.free.slots += sign * values[SLOTS];
    this.free.devices -= sign * values[MINUS_DEVICES];
  }
}

/**
 * The initial values of a node, whose free amounts `NodeGroup.update` fills in. PERF: the 0.5 is a
 * placeholder that makes V8 store doubles from the start, so that all arrays have one shape.
 */
export function createValues({ session, capacity }: NodeEntry): NodeValues {
  return [0, 0, 0, 0, 0.5, session, 0, capacity.cpuMillis, capacity.memoryMiB, capacity.slots];
}
