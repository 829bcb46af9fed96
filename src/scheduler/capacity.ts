import type { NodeId } from '../model/ids.js';
import { type DeviceCounts, NO_DEVICES, type Resources } from '../model/model.js';
import type { Requirements } from '../cluster/state/entries.js';
import { addDevices, countDevices } from '../cluster/state/fit.js';
import { Heap } from '../cluster/state/heap.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { InFlight } from './in-flight.js';

/** The free resources of a node during one plan. */
export interface NodeCapacity {
  readonly node: NodeEntry;
  /** Devices taken by batches in flight and by this plan, by kind; null if none. */
  devices: Map<string, number> | null;
  cpuMillis: number;
  memoryMiB: number;
  slots: number;
  /** The free share (0 .. 1) of the scarcest resource. Never increases during a plan. */
  share: number;
}

export interface ClusterCapacity {
  /** Ready nodes with enough free resources for the smallest task. */
  readonly list: readonly NodeCapacity[];
  /** PERF: created only when it is needed. */
  byNode(): ReadonlyMap<NodeEntry, NodeCapacity>;
  /** The largest free amount of each resource on any node. A larger task fits nowhere. */
  readonly max: Resources;
}

/** The free capacity at the start of a plan. PERF: allocates only for usable nodes. */
export function computeCapacity(
  state: ClusterState,
  demands: Iterable<{ readonly resources: Resources }>,
  inFlight: InFlight,
  isConnected: (node: NodeId) => boolean,
  isExcluded: (node: NodeEntry) => boolean,
): ClusterCapacity {
  const min = { cpuMillis: Infinity, memoryMiB: Infinity, slots: Infinity };
  for (const { resources } of demands) {
    if (resources.cpuMillis < min.cpuMillis) min.cpuMillis = resources.cpuMillis;
    if (resources.memoryMiB < min.memoryMiB) min.memoryMiB = resources.memoryMiB;
    if (resources.slots < min.slots) min.slots = resources.slots;
  }
  const list: NodeCapacity[] = [];
  let byNode: ReadonlyMap<NodeEntry, NodeCapacity> | null = null;
  const max = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  for (const node of state.nodes.values()) {
    if (node.state !== 'ready') continue;
    const free = computeNodeCapacity(
      node,
      inFlight.usedBy(node)?.used ?? null,
      inFlight.usedBy(node)?.usedDevices ?? null,
      min,
    );
    if (free === null || !isConnected(node.id) || isExcluded(node)) continue;
    list.push(free);
    if (free.cpuMillis > max.cpuMillis) max.cpuMillis = free.cpuMillis;
    if (free.memoryMiB > max.memoryMiB) max.memoryMiB = free.memoryMiB;
    if (free.slots > max.slots) max.slots = free.slots;
  }
  return {
    list,
    byNode: () => {
      byNode ??= new Map(list.map((free) => [free.node, free]));
      return byNode;
    },
    max,
  };
}

/** Returns null if the node has less than `min`. */
function computeNodeCapacity(
  node: NodeEntry,
  inFlight: Resources | null,
  devices: ReadonlyMap<string, number> | null,
  min: Resources,
): NodeCapacity | null {
  const { capacity, used } = node;
  const cpuMillis = capacity.cpuMillis - used.cpuMillis - (inFlight?.cpuMillis ?? 0);
  const memoryMiB = capacity.memoryMiB - used.memoryMiB - (inFlight?.memoryMiB ?? 0);
  const slots = capacity.slots - used.slots - (inFlight?.slots ?? 0);
  if (
    !(
      enough(cpuMillis, min.cpuMillis) &&
      enough(memoryMiB, min.memoryMiB) &&
      enough(slots, min.slots)
    )
  )
    return null;
  const free: NodeCapacity = {
    node,
    devices: devices === null ? null : new Map(devices),
    cpuMillis,
    memoryMiB,
    slots,
    share: 0,
  };
  free.share = computeShare(free);
  return free;
}

/** A request of 0 fits even if the node is overcommitted. */
const enough = (remaining: number, needed: number): boolean => needed === 0 || needed <= remaining;

export const fits = (free: Resources, needed: Resources): boolean =>
  enough(free.cpuMillis, needed.cpuMillis) &&
  enough(free.memoryMiB, needed.memoryMiB) &&
  enough(free.slots, needed.slots);

export const fitsRequirements = (
  free: NodeCapacity,
  { resources, devices }: Pick<Requirements, 'resources' | 'devices'>,
): boolean => fits(free, resources) && (devices === NO_DEVICES || hasFreeDevices(free, devices));

function hasFreeDevices({ node, devices }: NodeCapacity, needed: DeviceCounts): boolean {
  for (const kind in needed)
    if (
      (needed[kind] as number) >
      countDevices(node, kind) - (node.usedDevices.get(kind) ?? 0) - (devices?.get(kind) ?? 0)
    )
      return false;
  return true;
}

export function allocate(
  free: NodeCapacity,
  { resources: needed, devices }: Pick<Requirements, 'resources' | 'devices'>,
): void {
  if (devices !== NO_DEVICES) {
    free.devices ??= new Map();
    addDevices(free.devices, devices, 1);
  }
  free.cpuMillis -= needed.cpuMillis;
  free.memoryMiB -= needed.memoryMiB;
  free.slots -= needed.slots;
  free.share = computeShare(free);
}

function computeShare({ node, cpuMillis, memoryMiB, slots }: NodeCapacity): number {
  const { capacity } = node;
  let share = 1;
  if (capacity.cpuMillis > 0) share = Math.min(share, cpuMillis / capacity.cpuMillis);
  if (capacity.memoryMiB > 0) share = Math.min(share, memoryMiB / capacity.memoryMiB);
  if (capacity.slots > 0) share = Math.min(share, slots / capacity.slots);
  return share;
}

/** Prefers the larger free share, then the older session, so that Map order does not matter. */
export const isBetter = (a: NodeCapacity, b: NodeCapacity): boolean =>
  a.share > b.share || (a.share === b.share && a.node.session < b.node.session);

/** A node with its share when it was last sorted. */
interface HeapEntry {
  readonly free: NodeCapacity;
  share: number;
}

const entryBefore = (a: HeapEntry, b: HeapEntry): boolean =>
  a.share > b.share || (a.share === b.share && a.free.node.session < b.free.node.session);

/**
 * The nodes that tasks with the same requirements may use, the best first. Other tasks take from
 * the same nodes, so their order may be outdated. As free capacity only shrinks, it is enough to
 * check the first one, and to sort it again or remove it.
 */
export class CapacityHeap {
  readonly #needed: Requirements;
  readonly #entries = new Heap<HeapEntry>(entryBefore);

  constructor(needed: Requirements) {
    this.#needed = needed;
  }

  add(free: NodeCapacity): void {
    this.#entries.push({ free, share: free.share });
  }

  /** The node with the most free capacity that meets the requirements, or null. */
  best(): NodeCapacity | null {
    for (let top = this.#entries.first; top !== undefined; top = this.#entries.first) {
      const { free } = top;
      if (!fitsRequirements(free, this.#needed)) this.#entries.remove();
      else if (free.share === top.share) return free;
      else {
        top.share = free.share;
        this.#entries.firstChanged();
      }
    }
    return null;
  }
}
