import type { NodeId } from '../model/ids.js';
import { type DeviceCounts, NO_DEVICES, type Resources } from '../model/model.js';
import type { Needs } from '../cluster/state/entries.js';
import { addDevices, devicesOf } from '../cluster/state/fit.js';
import { Heap } from '../cluster/state/heap.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { InFlight } from './in-flight.js';

/** The free resources of a node during one plan. */
export interface Room {
  readonly node: NodeEntry;
  /** Devices taken by blocks in flight and by this plan, by kind; null if none. */
  devices: Map<string, number> | null;
  cpuMillis: number;
  memoryMiB: number;
  slots: number;
  /** The free share (0 .. 1) of the scarcest resource. Never increases during a plan. */
  share: number;
}

export interface Rooms {
  /** Ready nodes with enough free resources for the smallest task. */
  readonly list: readonly Room[];
  /** PERF: created only when it is needed. */
  byNode(): ReadonlyMap<NodeEntry, Room>;
  /**
   * The largest free amount of each resource on any node. A task that does not fit into this fits
   * nowhere.
   */
  readonly most: Resources;
}

/**
 * Computes the free resources at the start of a plan. PERF: allocates only for nodes with enough of
 * them.
 */
export function openRooms(
  state: ClusterState,
  wanting: Iterable<{ readonly resources: Resources }>,
  inFlight: InFlight,
  reaches: (node: NodeId) => boolean,
  closed: (node: NodeEntry) => boolean,
): Rooms {
  const least = { cpuMillis: Infinity, memoryMiB: Infinity, slots: Infinity };
  for (const { resources } of wanting) {
    if (resources.cpuMillis < least.cpuMillis) least.cpuMillis = resources.cpuMillis;
    if (resources.memoryMiB < least.memoryMiB) least.memoryMiB = resources.memoryMiB;
    if (resources.slots < least.slots) least.slots = resources.slots;
  }
  const list: Room[] = [];
  let byNode: ReadonlyMap<NodeEntry, Room> | null = null;
  const most = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  for (const node of state.nodes.values()) {
    if (node.state !== 'ready') continue;
    const room = roomOf(node, inFlight.usedBy(node), inFlight.devicesOf(node), least);
    if (room === null || !reaches(node.id) || closed(node)) continue;
    list.push(room);
    if (room.cpuMillis > most.cpuMillis) most.cpuMillis = room.cpuMillis;
    if (room.memoryMiB > most.memoryMiB) most.memoryMiB = room.memoryMiB;
    if (room.slots > most.slots) most.slots = room.slots;
  }
  return {
    list,
    byNode: () => {
      byNode ??= new Map(list.map((room) => [room.node, room]));
      return byNode;
    },
    most,
  };
}

/** Returns null if the node has less than `least`. */
function roomOf(
  node: NodeEntry,
  inFlight: Resources | null,
  devices: ReadonlyMap<string, number> | null,
  least: Resources,
): Room | null {
  const { capacity, used } = node;
  const cpuMillis = capacity.cpuMillis - used.cpuMillis - (inFlight?.cpuMillis ?? 0);
  const memoryMiB = capacity.memoryMiB - used.memoryMiB - (inFlight?.memoryMiB ?? 0);
  const slots = capacity.slots - used.slots - (inFlight?.slots ?? 0);
  if (
    !(
      enough(cpuMillis, least.cpuMillis) &&
      enough(memoryMiB, least.memoryMiB) &&
      enough(slots, least.slots)
    )
  )
    return null;
  const room: Room = {
    node,
    devices: devices === null ? null : new Map(devices),
    cpuMillis,
    memoryMiB,
    slots,
    share: 0,
  };
  room.share = shareOf(room);
  return room;
}

/** A need of 0 fits even if the node is overcommitted. */
const enough = (left: number, needed: number): boolean => needed === 0 || needed <= left;

export const fits = (room: Resources, needed: Resources): boolean =>
  enough(room.cpuMillis, needed.cpuMillis) &&
  enough(room.memoryMiB, needed.memoryMiB) &&
  enough(room.slots, needed.slots);

export const fitsNeeds = (
  room: Room,
  { resources, devices }: Pick<Needs, 'resources' | 'devices'>,
): boolean => fits(room, resources) && (devices === NO_DEVICES || devicesLeft(room, devices));

function devicesLeft({ node, devices }: Room, needed: DeviceCounts): boolean {
  for (const kind in needed)
    if (
      (needed[kind] as number) >
      devicesOf(node, kind) - (node.usedDevices.get(kind) ?? 0) - (devices?.get(kind) ?? 0)
    )
      return false;
  return true;
}

export function takeFrom(
  room: Room,
  { resources: needed, devices }: Pick<Needs, 'resources' | 'devices'>,
): void {
  if (devices !== NO_DEVICES) {
    room.devices ??= new Map();
    addDevices(room.devices, devices, 1);
  }
  room.cpuMillis -= needed.cpuMillis;
  room.memoryMiB -= needed.memoryMiB;
  room.slots -= needed.slots;
  room.share = shareOf(room);
}

function shareOf({ node, cpuMillis, memoryMiB, slots }: Room): number {
  const { capacity } = node;
  let share = 1;
  if (capacity.cpuMillis > 0) share = Math.min(share, cpuMillis / capacity.cpuMillis);
  if (capacity.memoryMiB > 0) share = Math.min(share, memoryMiB / capacity.memoryMiB);
  if (capacity.slots > 0) share = Math.min(share, slots / capacity.slots);
  return share;
}

/**
 * Prefers the larger free share; among equals the node that registered first, so that the plan does
 * not depend on the order of a Map.
 */
export const isBetter = (a: Room, b: Room): boolean =>
  a.share > b.share || (a.share === b.share && a.node.session < b.node.session);

/** A room with its share when it was last sorted. */
interface Place {
  readonly room: Room;
  share: number;
}

const placeBefore = (a: Place, b: Place): boolean =>
  a.share > b.share || (a.share === b.share && a.room.node.session < b.room.node.session);

/**
 * The rooms that tasks with the same needs may use, the best first. Other tasks take from the same
 * rooms, so their order may be outdated. As rooms only shrink, it is enough to check the first one,
 * and to sort it again or remove it.
 */
export class RoomHeap {
  readonly #needed: Needs;
  readonly #places = new Heap<Place>(placeBefore);

  constructor(needed: Needs) {
    this.#needed = needed;
  }

  add(room: Room): void {
    this.#places.push({ room, share: room.share });
  }

  /** The room with the most left that the need fits into, or null. */
  best(): Room | null {
    for (let top = this.#places.first; top !== undefined; top = this.#places.first) {
      const { room } = top;
      if (!fitsNeeds(room, this.#needed)) this.#places.remove();
      else if (room.share === top.share) return room;
      else {
        top.share = room.share;
        this.#places.firstChanged();
      }
    }
    return null;
  }
}
