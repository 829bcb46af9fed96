/*
 * Chooses the node on which an urgent task preempts other jobs (preemptions.ts). For each node,
 * preemption-victims.ts finds the jobs that would have to stop, the *victims*, and how much work
 * they would lose. The node with the least loss wins. If any node has free room, nothing is
 * stopped.
 */

import {
  excludesNode,
  hasBetterNode,
  isPaced,
  isPausedFor,
} from '../../cluster/queries/nodes/avoidance.ts';
import {
  type FutureNode,
  foreseeNode,
  mayBeVictim,
  rankOf,
} from '../../cluster/queries/tasks/preemption.ts';
import type { NodeEntry, Requirements, TaskEntry } from '../../cluster/state/entries.ts';
import {
  addLoad,
  addUsage,
  canEverFit,
  canPlace,
  copyLoad,
  hasKeptRoom,
  NO_LOAD,
} from '../../cluster/state/nodes/placement.ts';
import { sameRequirements } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import type { TaskSpec } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { InFlight } from '../in-flight/in-flight.ts';
import { withReserved } from './firm-reservations.ts';
import { type Candidate, chooseVictims, createLossMeter, sumLoss } from './preemption-victims.ts';
import type { Reservations } from './reservations.ts';
import { isWholeNode, listReservedCapacity } from './reserved-capacity.ts';

export interface RoomContext {
  readonly state: ClusterState;
  readonly inFlight: InFlight;
  readonly reservations: Reservations;
  isConnected(node: NodeId): boolean;
}

/** How a task can get room on one node. */
export interface RoomChoice {
  readonly node: NodeEntry;
  /** Empty if enough room is being freed already. */
  readonly victims: readonly Candidate[];
  readonly loss: number;
  /** Whether a preemptible job that ranks below the task is on the node. */
  readonly hasLowerJobs: boolean;
}

/**
 * 'free' means that ordinary placement can start the task, so nothing needs to be stopped. null
 * means that stopping jobs would not help.
 */
export type Finding = RoomChoice | 'free' | null;

const isAlike = (a: TaskSpec, b: TaskSpec): boolean =>
  a.options.priority === b.options.priority && sameRequirements(a, b);

/**
 * Finds the room that preemption could make. The state must not change while a search is in use.
 */
export class RoomSearch {
  /** How many nodes and tasks the search has looked at. */
  visits = 0;
  readonly #context: RoomContext;
  readonly #nowMs: ClusterTime;
  readonly #measureLoss: (task: TaskEntry) => number;
  /** The victims of the choices that `take` has recorded. */
  readonly #chosenVictims = new Set<TaskEntry>();
  /**
   * PERF: the findings are reused for the next task if it is alike. Urgent tasks often come in
   * bursts, and each task changes only one node.
   */
  readonly #findings = new Map<NodeEntry, Finding>();
  /** The task for which `#findings` were last used. */
  #last: TaskSpec | null = null;

  constructor(context: RoomContext, nowMs: ClusterTime) {
    this.#context = context;
    this.#nowMs = nowMs;
    this.#measureLoss = createLossMeter(context.state, nowMs);
  }

  /** The choice that loses the least work. PERF: O(nodes + their tasks). */
  find(task: TaskSpec, nodes: Iterable<NodeEntry>): Finding {
    const { state } = this.#context;
    if (this.#last === null || !isAlike(this.#last, task)) this.#findings.clear();
    this.#last = task;

    const choices: RoomChoice[] = [];
    for (const node of nodes) {
      this.visits++;
      if (!this.#findings.has(node)) this.#findings.set(node, this.#examine(task, node));
      const finding = this.#findings.get(node);
      if (!finding || excludesNode(state, task, node)) continue;
      if (finding === 'free') return finding;
      choices.push(finding);
    }

    // Work that could not preempt anything waits for its ordinary turn.
    if (!choices.some(({ hasLowerJobs }) => hasLowerJobs)) return null;

    // Avoid stopping work on a node where the task is likely to fail.
    const isRisky = ({ node, loss }: RoomChoice): boolean =>
      loss > 0 && hasBetterNode(state, task, node);
    const compare = (a: RoomChoice, b: RoomChoice): number =>
      Number(isRisky(a)) - Number(isRisky(b)) || a.loss - b.loss || a.node.session - b.node.session;
    return choices.reduce((best, choice) => (compare(best, choice) < 0 ? best : choice));
  }

  /** Records a choice, so that later searches assume that its victims will end. */
  take({ node, victims }: RoomChoice): void {
    for (const { task } of victims) this.#chosenVictims.add(task);
    this.#findings.delete(node);
  }

  /**
   * Predicts the node at the time when its ending tasks are gone, and all other holders of firm
   * reservations are running there.
   */
  foresee(task: TaskSpec, node: NodeEntry): FutureNode {
    const { state, inFlight, reservations } = this.#context;
    const future = foreseeNode(state, node, this.#chosenVictims);
    addLoad(future.load, inFlight.usedBy(node) ?? NO_LOAD);

    // If the node keeps room for a replica, `canPlace` already leaves that room free. So the
    // replica must not be counted in the load as well.
    const usesKeptRoom = (other: Requirements): boolean =>
      hasKeptRoom(future.node, other) && !hasKeptRoom(future.node, task);
    for (const other of inFlight.assignedTo(node)) {
      if (usesKeptRoom(other)) addUsage(future.load, other, -1);
    }
    for (const { reason, holder } of reservations.firm.on(node)) {
      if (reason !== 'quarantine' && holder.id !== task.id && !usesKeptRoom(holder))
        addUsage(future.load, holder, 1);
    }
    return future;
  }

  #examine(task: TaskSpec, node: NodeEntry): Finding {
    const { state, inFlight, reservations } = this.#context;
    // A node is *paced* if it keeps failing such tasks, and so gets them only one at a time.
    if (!canEverFit(node, task) || isPausedFor(state, task, node) || isPaced(state, task, node))
      return null;

    const reserved = listReservedCapacity(node, reservations, this.#nowMs);
    const isKeptForLargeTask = reserved.some(
      (capacity) =>
        capacity.reason === 'largeTask' &&
        !isAlike(capacity.holder, task) &&
        !reservations.admits(capacity.reservation, task, this.#nowMs),
    );
    // A job must respect the reservation of a large task. An instance need not, because a missing
    // replica goes first even if the extra instance of an update has reserved the node.
    if (isKeptForLargeTask && task.options.kind !== 'instance') return null;
    if (reserved.some(isWholeNode) && task.options.kind === 'job') return null;

    const load = copyLoad(node);
    addLoad(load, inFlight.usedBy(node) ?? NO_LOAD);
    // A node with room counts as free even if it is not connected. It is expected to return within
    // its lease, as it does after a failover.
    if (!isKeptForLargeTask && canPlace(node, task, withReserved(load, reservations.firm.on(node))))
      return 'free';

    return this.#findVictims(task, node);
  }

  #findVictims(task: TaskSpec, node: NodeEntry): RoomChoice | null {
    const { isConnected } = this.#context;
    this.visits += node.assigned.size;

    const candidates: Candidate[] = [];
    let hasLowerJobs = false;
    for (const other of node.assigned.values()) {
      if (!other.options.preemptible || other.options.priority >= rankOf(task.options)) continue;
      hasLowerJobs = true;
      if (mayBeVictim(other, task) && !this.#chosenVictims.has(other) && isConnected(node.id))
        candidates.push({ task: other, loss: this.#measureLoss(other) });
    }

    const victims = chooseVictims(this.foresee(task, node), task, candidates);
    if (victims === null) return null;
    return { node, victims, loss: sumLoss(victims), hasLowerJobs };
  }
}
