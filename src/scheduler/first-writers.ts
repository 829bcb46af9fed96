/* Jobs whose volumes do not exist yet (docs/decisions/services.md#places). */
import type {
  NodeEntry,
  NodeLoad,
  Requirements,
  SchedulingClass,
} from '../cluster/state/entries.js';
import { addUsage, copyLoad, NO_LOAD } from '../cluster/state/fit.js';
import type { NodeId } from '../model/ids.js';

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
  /** Those of them that have had their turn, and the node that keeps room for each. */
  readonly turns = new Map<SchedulingClass, NodeEntry>();
  readonly #onChange: (node: NodeEntry) => void;

  constructor(onChange: (node: NodeEntry) => void) {
    this.#onChange = onChange;
  }

  waitsFor(writer: SchedulingClass, node: NodeEntry): boolean {
    return this.waiting.get(writer)?.nodes.has(node) === true;
  }

  /** Ends its wait, and frees its room. */
  delete(writer: SchedulingClass): void {
    const node = this.turns.get(writer);
    if (node !== undefined) this.#onChange(node);
    this.turns.delete(writer);
    this.waiting.delete(writer);
  }

  /** Frees the room of each writer that can start. A worker reconnects after it creates a volume. */
  deleteReady(isConnected: (node: NodeId) => boolean): void {
    for (const [writer, { id, readyVolumes }] of this.turns)
      if (
        isConnected(id) &&
        writer.options.volumes.every(({ name }) => readyVolumes.includes(name))
      )
        this.delete(writer);
  }

  /** Returns `load` with the room that the node keeps. */
  withKeptRoom(node: NodeEntry, load: NodeLoad | null): NodeLoad | null {
    if (this.turns.size === 0) return load;
    const sum = copyLoad(node, load ?? NO_LOAD);
    for (const [writer, chosen] of this.turns) if (chosen === node) addUsage(sum, writer, 1);
    return sum;
  }

  /** Gives the writer its turn on one of `nodes`. Writers that come together are spread. */
  choose(writer: SchedulingClass, nodes: readonly NodeEntry[]): NodeEntry {
    const counts = new Map<NodeEntry, number>();
    const count = (node: NodeEntry): number => counts.get(node) ?? 0;
    for (const node of this.turns.values()) counts.set(node, count(node) + 1);
    const best = nodes.reduce((a, b) => (count(b) < count(a) ? b : a));
    this.turns.set(writer, best);
    return best;
  }
}
