import type { NodeEntry, NodeLoad } from '../../cluster/state/entries.ts';
import {
  addExcess,
  addUsage,
  copyLoad,
  createLoad,
  NO_LOAD,
} from '../../cluster/state/nodes/placement.ts';
import type { TaskSpec } from '../../model/task.ts';
import { getOpenPreemption } from '../../model/tasks/attempts.ts';

/**
 * Room on a node that is reserved for one task, the *holder*. Unlike with an ordinary reservation
 * (reservations.ts), no other task may use that room, whatever its priority or timeout.
 */
export interface FirmReservation {
  /**
   * - quarantine: The whole node is reserved for a task that must run alone (quarantine.ts).
   * - offer: A replica's room is reserved until its place has moved to this node
   *   (room-for-replicas.ts).
   * - newVolume: A job's room is reserved until its volumes exist here (new-volume-jobs.ts).
   * - preemption: An urgent task's room is reserved until its victims have ended (preemptions.ts).
   */
  readonly reason: 'quarantine' | 'offer' | 'newVolume' | 'preemption';
  readonly node: NodeEntry;
  readonly holder: TaskSpec;
}

const NONE: readonly FirmReservation[] = [];

/** The firm reservations of all nodes. The code that adds a reservation must also release it. */
export class FirmReservations {
  readonly #byNode = new Map<NodeEntry, readonly FirmReservation[]>();
  readonly #onChange: (node: NodeEntry) => void;

  constructor(onChange: (node: NodeEntry) => void) {
    this.#onChange = onChange;
  }

  get isEmpty(): boolean {
    return this.#byNode.size === 0;
  }

  on(node: NodeEntry): readonly FirmReservation[] {
    return this.#byNode.get(node) ?? NONE;
  }

  list(reason: FirmReservation['reason']): readonly FirmReservation[] {
    if (this.isEmpty) return NONE;
    return [...this.#byNode.values()].flat().filter((reservation) => reservation.reason === reason);
  }

  add(reason: FirmReservation['reason'], node: NodeEntry, holder: TaskSpec): FirmReservation {
    const reservation = { reason, node, holder };
    this.#byNode.set(node, [...this.on(node), reservation]);
    this.#onChange(node);
    return reservation;
  }

  release(reservation: FirmReservation): void {
    const { node } = reservation;
    const rest = this.on(node).filter((other) => other !== reservation);
    if (rest.length === 0) this.#byNode.delete(node);
    else this.#byNode.set(node, rest);
    this.#onChange(node);
  }
}

/**
 * Returns `load` plus the room that these reservations hold, all of which must be on one node. That
 * room is what the holders need, minus what their victims are still using. A `load` of null stands
 * for an empty load.
 */
export function withReserved<Load extends NodeLoad | null>(
  load: Load,
  reservations: readonly FirmReservation[],
): Load | NodeLoad {
  const [first] = reservations;
  if (first === undefined) return load;

  const { node } = first;
  const needed = createLoad(node);
  const urgent = new Set<string | undefined>();
  for (const { reason, holder } of reservations) {
    // A quarantine keeps all other jobs off the node, so it needs no amount of room.
    if (reason !== 'quarantine') addUsage(needed, holder, 1);
    if (reason === 'preemption') urgent.add(holder.id);
  }

  if (urgent.size > 0) {
    for (const task of node.assigned.values()) {
      const isVictim = urgent.has(getOpenPreemption(task)?.by.taskId);
      // A stuck victim has ignored its stop, so the holder cannot count on its room.
      const isStuck = task.status.stuckAt !== 0;
      if (isVictim && !isStuck) addUsage(needed, task, -1);
    }
  }

  const sum = copyLoad(node, load ?? NO_LOAD);
  // The victims may use more than the holders need. Such negative amounts are left out.
  addExcess(sum, needed);
  return sum;
}
