/* Jobs whose volumes do not exist yet (docs/decisions/services.md#places). */
import type { NodeEntry, Requirements, SchedulingClass } from '../../cluster/state/entries.js';
import type { NodeId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import type { FirmReservation, FirmReservations } from './firm-reservations.js';

/** A class of jobs that waits for its turn on any of several nodes. */
export interface FirstWriter {
  /** Without its volumes. */
  readonly requirements: Requirements;
  /** The nodes that could get its volumes, the best first. */
  readonly nodes: ReadonlySet<NodeEntry>;
}

/**
 * `planVolumes` lists the writers, a pass gives each a turn like any task, and `planVolumes` then
 * creates the volumes on that node. Lives in the leader's memory only.
 */
export class FirstWriters {
  readonly waiting = new Map<SchedulingClass, FirstWriter>();
  /** Those of them that have had their turn. */
  readonly turns = new Map<SchedulingClass, FirmReservation>();
  readonly #firm: FirmReservations;

  constructor(firm: FirmReservations) {
    this.#firm = firm;
  }

  waitsFor(writer: SchedulingClass, node: NodeEntry): boolean {
    return this.waiting.get(writer)?.nodes.has(node) === true;
  }

  /** Ends its wait, and frees its room. */
  delete(writer: SchedulingClass): void {
    const turn = this.turns.get(writer);
    if (turn !== undefined) this.#firm.release(turn);
    this.turns.delete(writer);
    this.waiting.delete(writer);
  }

  /** Frees the room of each writer that can start. A worker reconnects after it creates a volume. */
  deleteReady(isConnected: (node: NodeId) => boolean): void {
    for (const [writer, { node }] of this.turns)
      if (
        isConnected(node.id) &&
        writer.options.volumes.every(({ name }) => node.readyVolumes.includes(name))
      )
        this.delete(writer);
  }

  /** Gives the writer its turn on one of `nodes`. Writers that come together are spread. */
  choose(writer: SchedulingClass, task: TaskSpec, nodes: readonly NodeEntry[]): NodeEntry {
    const count = (node: NodeEntry): number => this.#firm.on(node).length;
    const best = nodes.reduce((a, b) => (count(b) < count(a) ? b : a));
    this.turns.set(writer, this.#firm.add('newVolume', best, task));
    return best;
  }
}
