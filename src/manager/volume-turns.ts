import { mounts } from '../cluster/queries/volumes.js';
import type { SchedulingClass } from '../cluster/state/entries.js';
import { isSuitable } from '../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { NodeId, TaskId } from '../model/ids.js';
import { NO_VOLUMES, type StoredRun } from '../model/model.js';
import { createSpec, withOptions } from '../model/spec.js';
import type { Volume } from '../model/volume.js';

/** How long a node keeps a volume while it and another both have tasks for it. */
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
  /** The classes of due tasks. The one whose last turn is the oldest comes first. */
  #due = new Set<SchedulingClass>();

  /**
   * Returns the keeper of each of `volumes`: the one of `nodes` that must have it. `own` is among
   * these, and inherits from all others.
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
        // Later tasks must not pass it, unless it waits for a task that may run for long.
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
