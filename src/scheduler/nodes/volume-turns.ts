/**
 * Several processes can share one agent's data directory, each with a node of its own, but a volume
 * belongs to one node at a time. Suppose that two of these nodes have different handlers, and tasks
 * for both handlers mount the same volume. The nodes then take turns:
 *
 * 1. A node that can run a due task becomes the *keeper* of all volumes that the task mounts.
 * 2. The node's turn begins when the volume is ready on that node.
 * 3. The turn ends after `TURN_MS`, or when the node has no more due tasks for the volume.
 */
import { mounts } from '../../cluster/queries/volumes.js';
import type { SchedulingClass } from '../../cluster/state/entries.js';
import { isSuitable } from '../../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import type { NodeId, TaskId } from '../../model/ids.js';
import { NO_VOLUMES, type StoredRun } from '../../model/model.js';
import { createSpec, withOptions } from '../../model/spec.js';
import type { Volume } from '../../model/volume.js';

/** How long a node keeps a volume while another node also has tasks for that volume. */
export const TURN_MS = 5000;

function canRun(node: NodeEntry, { run, options }: SchedulingClass): boolean {
  const spec = withOptions(createSpec('' as TaskId, run as StoredRun), {
    ...options,
    volumes: NO_VOLUMES,
  });
  return !node.paused && node.capacity.slots > 0 && isSuitable(node, spec);
}

/** Whether tasks that use none of these volumes take all slots of the node. */
const isOccupied = ({ used, capacity, assigned }: NodeEntry, names: readonly string[]): boolean =>
  used.slots >= capacity.slots &&
  ![...assigned.values()].some(({ options }) => names.some((name) => mounts(options, name)));

/** The nodes of an agent's directory take turns at each of its volumes. */
export class VolumeTurns {
  /** By the name of the volume. A turn begins when the volume has arrived. */
  readonly #turns = new Map<string, { readonly nodeId: NodeId; endsAt: number }>();
  /** The scheduling classes with due tasks. The class whose last turn is the oldest comes first. */
  #due = new Set<SchedulingClass>();

  /**
   * Returns the keeper of each of `volumes`, which is the node among `nodes` that should have the
   * volume now. `own` is one of `nodes`, and inherits each volume whose node is not in that list.
   */
  choose(
    state: ClusterState,
    volumes: readonly Volume[],
    nodes: readonly NodeEntry[],
    own: NodeEntry,
    nowMs: number,
  ): Map<string, NodeEntry> {
    const findNode = (id: NodeId) => nodes.find((node) => node.id === id);
    const keepers = new Map(volumes.map(({ name, nodeId }) => [name, findNode(nodeId) ?? own]));

    const { byName } = state.volumes;
    const namesOf = ({ options }: SchedulingClass): string[] =>
      options.volumes.map(({ name }) => name).filter((name) => byName.has(name));
    const canMove = (name: string) => keepers.has(name) && byName.get(name)?.state === 'created';
    const due = [...new Set([...this.#due, ...state.queues.volumeClasses])].filter(
      (each) => each.placeable > 0 && namesOf(each).every(canMove),
    );
    const waited = this.#due;
    this.#due = new Set(due);

    for (const [name, turn] of this.#turns) {
      const node = findNode(turn.nodeId);
      if (node?.readyVolumes.includes(name)) turn.endsAt = Math.min(turn.endsAt, nowMs + TURN_MS);
      const isUsed = node && due.some((each) => namesOf(each).includes(name) && canRun(node, each));
      if (isUsed && nowMs < turn.endsAt) keepers.set(name, node);
      else this.#turns.delete(name);
    }

    const reserved = new Set<string>();
    for (const each of due) {
      const names = namesOf(each);
      const listLacking = (node: NodeEntry) => names.filter((name) => keepers.get(name) !== node);
      const isBusy = (node: NodeEntry) => Number(waited.has(each) && isOccupied(node, names));
      const [node] = nodes
        .filter((node) => canRun(node, each))
        .sort((a, b) => isBusy(a) - isBusy(b) || listLacking(a).length - listLacking(b).length);
      const lacking = node === undefined ? [] : listLacking(node);
      if (node === undefined || lacking.length === 0) continue;

      if (lacking.some((name) => this.#turns.has(name) || reserved.has(name))) {
        // Reserve the volumes, so that later classes cannot overtake this class. But not if a
        // volume has yet to reach its keeper, because a long-running task may be holding that
        // volume.
        if (names.every((name) => keepers.get(name)?.readyVolumes.includes(name)))
          for (const name of names) reserved.add(name);
        continue;
      }

      for (const name of names) {
        keepers.set(name, node);
        this.#turns.set(name, { nodeId: node.id, endsAt: Number.POSITIVE_INFINITY });
      }
      this.#due.delete(each);
      this.#due.add(each);
    }

    return keepers;
  }
}
