/* Jobs whose volumes do not exist yet (docs/decisions/services.md#places). */
import type { NodeEntry, Requirements, SchedulingClass } from '../../cluster/state/entries.ts';
import type { NodeId } from '../../model/ids.ts';
import type { TaskSpec } from '../../model/task.ts';
import type { FirmReservation, FirmReservations } from './firm-reservations.ts';

/** A class of jobs that waits for its turn on any of several nodes. */
export interface FirstWriter {
  /** The requirements of the class, without its volumes. */
  readonly requirements: Requirements;
  /** The nodes on which the class's volumes could be created, the best node first. */
  readonly nodes: ReadonlySet<NodeEntry>;
}

/**
 * Tracks the *first writers*, which are jobs that write to volumes that do not exist yet. First,
 * `planVolumes` lists a writer here. Then a scheduling pass gives the writer its turn like any
 * other task, but reserves room on a node instead of starting the job. Finally, `planVolumes`
 * creates the volumes on that node. All of this is kept only in the leader's memory.
 */
export class FirstWriters {
  readonly waiting = new Map<SchedulingClass, FirstWriter>();
  /** The waiting writers that have had their turn, each with the reservation of its room. */
  readonly turns = new Map<SchedulingClass, FirmReservation>();
  readonly #firm: FirmReservations;

  constructor(firm: FirmReservations) {
    this.#firm = firm;
  }

  waitsFor(writer: SchedulingClass, node: NodeEntry): boolean {
    return this.waiting.get(writer)?.nodes.has(node) === true;
  }

  /** Forgets the writer, and releases the room that is reserved for it. */
  delete(writer: SchedulingClass): void {
    const turn = this.turns.get(writer);
    if (turn !== undefined) this.#firm.release(turn);
    this.turns.delete(writer);
    this.waiting.delete(writer);
  }

  /**
   * Releases the room of each writer that can start now. That needs both the volumes and a
   * connection, because a worker reconnects after it has created a volume.
   */
  deleteReady(isConnected: (node: NodeId) => boolean): void {
    for (const [writer, { node }] of this.turns) {
      if (
        isConnected(node.id) &&
        writer.options.volumes.every(({ name }) => node.readyVolumes.includes(name))
      )
        this.delete(writer);
    }
  }

  /**
   * Gives the writer its turn on one of `nodes`. It picks the node with the fewest firm
   * reservations, so that writers that arrive together are spread over the nodes.
   */
  grantTurn(writer: SchedulingClass, task: TaskSpec, nodes: readonly NodeEntry[]): NodeEntry {
    const count = (node: NodeEntry): number => this.#firm.on(node).length;
    const best = nodes.reduce((a, b) => (count(b) < count(a) ? b : a));
    this.turns.set(writer, this.#firm.add('newVolume', best, task));
    return best;
  }
}
