/**
 * Several processes can share one agent's data directory, each with a node of its own, but a volume
 * belongs to one node at a time. Suppose that two of these nodes have different handlers, and tasks
 * for both handlers mount the same volume. The nodes then take turns:
 *
 * 1. A node that can run a due task becomes the *keeper* of all volumes that the task mounts.
 * 2. The node's turn begins when the volume is ready on that node.
 * 3. The turn ends after `TURN_MS`, or when the node has no more due tasks for the volume.
 *
 * Tasks with the same handler and options form a *scheduling class*, and the classes are served in
 * rotation. src/agent/inherit-volumes.ts moves the volumes to their keepers.
 */
import { mounts } from '../../cluster/queries/volumes.ts';
import type { SchedulingClass } from '../../cluster/state/entries.ts';
import { isSuitable } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import type { Volume } from '../../model/volume.ts';
import { withoutVolumes } from './volume-nodes.ts';

/** How long a node keeps a volume while another node also has tasks for that volume. */
export const TURN_MS = 5000;

/** The end of a turn that has not begun, because the volume has not reached its keeper yet. */
const NOT_BEGUN = Number.POSITIVE_INFINITY;

/** The keeper of each volume, by the volume's name. */
type Keepers = Map<string, NodeEntry>;

/** A scheduling class whose tasks are due, and mount volumes. */
interface Demand {
  readonly taskClass: SchedulingClass;
  /** The names of the existing volumes that the tasks mount. */
  readonly names: readonly string[];
  /** Whether the class was already due in the previous call of `choose`. */
  readonly hasWaited: boolean;
}

/** Whether the node could run the tasks of the class if it had their volumes. */
function canRun(node: NodeEntry, taskClass: SchedulingClass): boolean {
  const spec = withoutVolumes(taskClass);
  return !node.paused && node.capacity.slots > 0 && isSuitable(node, spec);
}

/** Whether tasks that use none of these volumes take all slots of the node. */
function isOccupied({ used, capacity, assigned }: NodeEntry, names: readonly string[]): boolean {
  if (used.slots < capacity.slots) return false;
  return ![...assigned.values()].some(({ options }) => names.some((name) => mounts(options, name)));
}

/** The volumes that would have to move to this node. */
const listLacking = (node: NodeEntry, names: readonly string[], keepers: Keepers): string[] =>
  names.filter((name) => keepers.get(name) !== node);

/**
 * Prefers the node that needs the fewest moves, unless other work there keeps the class waiting.
 */
function chooseNode(
  { taskClass, names, hasWaited }: Demand,
  nodes: readonly NodeEntry[],
  keepers: Keepers,
): NodeEntry | undefined {
  const candidates = nodes
    .filter((node) => canRun(node, taskClass))
    .map((node) => ({
      node,
      isBusy: hasWaited && isOccupied(node, names),
      moves: listLacking(node, names, keepers).length,
    }));
  candidates.sort((a, b) => Number(a.isBusy) - Number(b.isBusy) || a.moves - b.moves);
  return candidates[0]?.node;
}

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
  ): Keepers {
    const keepers: Keepers = new Map();
    for (const { name, nodeId } of volumes)
      keepers.set(name, nodes.find(({ id }) => id === nodeId) ?? own);

    const demands = this.#listDemands(state, keepers);
    this.#due = new Set(demands.map(({ taskClass }) => taskClass));

    this.#continueTurns(demands, nodes, keepers, nowMs);
    this.#grantTurns(demands, nodes, keepers);
    return keepers;
  }

  /** The due classes whose volumes can all move. A class that has just become due comes last. */
  #listDemands(state: ClusterState, keepers: Keepers): Demand[] {
    const { byName } = state.volumes;
    const canMove = (name: string) => keepers.has(name) && byName.get(name)?.state === 'created';

    const demands: Demand[] = [];
    for (const taskClass of new Set([...this.#due, ...state.queues.volumeClasses])) {
      const isDue = taskClass.placeable > 0;
      if (!isDue) continue;

      const mounted = taskClass.options.volumes.map(({ name }) => name);
      const names = mounted.filter((name) => byName.has(name));
      if (names.every(canMove))
        demands.push({ taskClass, names, hasWaited: this.#due.has(taskClass) });
    }
    return demands;
  }

  /** Ends the turns that are over, and enters the nodes of the other turns in `keepers`. */
  #continueTurns(
    demands: readonly Demand[],
    nodes: readonly NodeEntry[],
    keepers: Keepers,
    nowMs: number,
  ): void {
    for (const [name, turn] of this.#turns) {
      const node = nodes.find(({ id }) => id === turn.nodeId);
      const hasArrived = node?.readyVolumes.includes(name);
      if (hasArrived) turn.endsAt = Math.min(turn.endsAt, nowMs + TURN_MS);

      const hasWork =
        node !== undefined &&
        demands.some(({ taskClass, names }) => names.includes(name) && canRun(node, taskClass));
      if (hasWork && nowMs < turn.endsAt) keepers.set(name, node);
      else this.#turns.delete(name);
    }
  }

  /** Gives a turn to each class whose volumes are on the wrong node, and are free to move. */
  #grantTurns(demands: readonly Demand[], nodes: readonly NodeEntry[], keepers: Keepers): void {
    const reserved = new Set<string>();
    const isTaken = (name: string) => this.#turns.has(name) || reserved.has(name);
    const hasArrived = (name: string) => keepers.get(name)?.readyVolumes.includes(name);

    for (const demand of demands) {
      const { taskClass, names } = demand;
      const node = chooseNode(demand, nodes, keepers);
      if (node === undefined) continue;
      const lacking = listLacking(node, names, keepers);
      if (lacking.length === 0) continue;

      if (lacking.some(isTaken)) {
        // The class must wait, and reserves its volumes so that later classes cannot overtake it.
        // If a volume has not reached its keeper, a long task may be holding that volume. Nothing
        // is reserved then, because the other volumes would stay unused for as long.
        if (names.every(hasArrived)) {
          for (const name of names) reserved.add(name);
        }
        continue;
      }

      for (const name of names) {
        keepers.set(name, node);
        this.#turns.set(name, { nodeId: node.id, endsAt: NOT_BEGUN });
      }
      // Move the class to the end of the rotation.
      this.#due.delete(taskClass);
      this.#due.add(taskClass);
    }
  }
}
