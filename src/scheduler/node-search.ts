/*
 * Finds the node for one task during a scheduling pass (pass.ts). Most tasks can use any node on
 * which their requirements fit. But failures make tasks selective
 * (cluster/queries/nodes/avoidance.ts):
 *
 * - A retried task prefers the nodes on which it has not failed, and may *exclude* some nodes.
 * - An *outlier* is a node on which a kind of task fails more often than elsewhere, for example
 *   because its disk is full. Such tasks prefer other nodes. An outlier still gets one of them now
 *   and then, so that the cluster notices when the node has recovered.
 * - During a rollout of workers, each task prefers one of the versions, and some exclude the new
 *   version (cluster/queries/services/probation.ts).
 *
 * A woken handler with a long history prefers its last node, where it may not need a replay.
 *
 * A *class* consists of the tasks of one queue with the same requirements. A class or task that has
 * found no node is *parked*: it remembers the value of a clock that rises whenever a node gains
 * room. A query with that value as `since` skips the nodes that have gained nothing. A query with
 * `since: 0` covers all nodes.
 */

import {
  avoidsNode,
  excludesNode,
  findNodesToTry,
  hasBetterNode,
  isPaced,
} from '../cluster/queries/nodes/avoidance.ts';
import { mayBeKept } from '../cluster/queries/steps/history.ts';
import { getLastAttemptHold } from '../cluster/queries/tasks/last-attempts.ts';
import type { NodeEntry, Requirements, SchedulingClass } from '../cluster/state/entries.ts';
import type { Task, TaskSpec } from '../model/task.ts';
import type { WaitingTask } from './in-flight/new-tasks.ts';
import { type IndexedNode, SHARE } from './nodes/node-group.ts';
import type { NodeQuery } from './nodes/node-index.ts';
import { isPacked } from './nodes/packing.ts';
import { parkedAt } from './order/class-index.ts';
import type { PassContext } from './pass-context.ts';
import { RolloutSearch } from './rollout-search.ts';

/**
 * A woken task returns to its last node while that node uses at most this much more of its capacity
 * than the emptiest node. Without a limit, a new worker would never get the tasks that poll.
 */
const MAX_EXTRA_LOAD = 1 / 4;

export const hasAttempts = (task: WaitingTask): task is Task =>
  ((task as Partial<Task>).status?.attempts.length ?? 0) > 0;

export class NodeSearch {
  readonly #context: PassContext;
  readonly #classQueries = new Map<Requirements, NodeQuery>();
  /** The tasks that this pass has placed on nodes that are outliers for them. */
  readonly #placedOnOutliers = new Map<NodeEntry, TaskSpec[]>();
  /** Null unless some service is on probation, or may have a worker on standby. */
  readonly #rollouts: RolloutSearch | null;

  constructor(context: PassContext) {
    this.#context = context;
    const { onProbation, returningWorkers } = context.state.services;
    this.#rollouts =
      onProbation.size + returningWorkers.size > 0 ? new RolloutSearch(context) : null;
  }

  /**
   * The query that all tasks with these requirements share. If such tasks have fitted nowhere
   * before, it covers only the nodes that have gained capacity since (class-index.ts).
   * `schedulingClass` is null for a task whose submit has not been applied yet.
   */
  getClassQuery(requirements: Requirements, schedulingClass: SchedulingClass | null): NodeQuery {
    const cached = this.#classQueries.get(requirements);
    if (cached !== undefined) return cached;

    const { state, nodes, classes } = this.#context;
    const known = schedulingClass === null ? undefined : classes.get(schedulingClass);
    const scope = known?.scope ?? nodes.scopeOf(requirements);

    // For a new task, use the class with the same requirements but no CPU and memory. Where that
    // class does not fit, the new task does not either.
    const parkedClass = schedulingClass ?? state.queues.classes.get(scope.key);
    const parked =
      parkedClass && classes.get(parkedClass)?.branches.find((branch) => branch !== null);
    const since = parked ? parkedAt(parked.values) : 0;

    const query = { scope, requirements, since, accepts: null };
    this.#classQueries.set(requirements, query);
    return query;
  }

  /** Whether the task may avoid some of the nodes on which its class fits. */
  isSelective(task: WaitingTask): boolean {
    if (this.#rollouts?.concerns(task)) return true;
    return hasAttempts(task) || this.#context.state.health.outliers.size > 0;
  }

  /** Narrows the query of a class to the nodes that a selective task accepts. */
  narrowQuery(task: WaitingTask, classQuery: NodeQuery): NodeQuery {
    const accepts = (node: NodeEntry): boolean => this.#accepts(task, node);
    if (!hasAttempts(task)) return { ...classQuery, accepts };

    const { parkedTasks, exclusionsChangedAt } = this.#context;
    const taskParkedAt = parkedTasks.get(task) ?? 0;
    // If exclusions have changed, a node that the task refused may be acceptable without more room.
    const since = taskParkedAt < exclusionsChangedAt ? 0 : taskParkedAt;
    return { ...classQuery, since: Math.max(classQuery.since, since), accepts };
  }

  /**
   * Tries the node that the task has reserved, then the best unreserved node, and then a node that
   * is reserved for another task but admits this task.
   */
  find(task: TaskSpec, query: NodeQuery): IndexedNode | null {
    const { nodes, reservations } = this.#context;
    const own = reservations.findOwn(task, query.requirements);
    if (own !== undefined && nodes.fits(own.indexed, query)) return own.indexed;
    return nodes.findBest(query) ?? reservations.findAdmitting(query, task);
  }

  /** Like `find`, but first tries the nodes that a selective task prefers. */
  findPreferred(task: WaitingTask, query: NodeQuery): IndexedNode | null {
    const prefers = (node: NodeEntry): boolean => this.#prefers(task, node);
    const inRollout = this.#rollouts?.findPreferred(task, query, prefers);
    if (inRollout) return inRollout;

    const outlier = hasAttempts(task) ? null : this.#findOutlierToTry(task, query);
    if (outlier !== null) return outlier;

    const preferredQuery = { ...query, accepts: prefers };
    const best = this.find(task, preferredQuery);
    if (best === null) return this.find(task, query);
    return this.#findLastNode(task, preferredQuery, best) ?? best;
  }

  /** The node that may have kept the task's run, unless that node is much busier than `best`. */
  #findLastNode(task: WaitingTask, query: NodeQuery, best: IndexedNode): IndexedNode | null {
    // Packing and reservations keep room free for large tasks, which matters more than a replay.
    if (!hasAttempts(task) || isPacked(query.requirements) || best.isReserved) return null;
    const attempt = task.status.attempts.at(-1);
    if (!mayBeKept(task, attempt)) return null;

    const { state, nodes } = this.#context;
    const node = state.nodes.get(attempt.nodeId);
    const last = node && nodes.get(node);
    if (last === undefined || last.isReserved || !nodes.fits(last, query)) return null;
    return best.values[SHARE] - last.values[SHARE] <= MAX_EXTRA_LOAD ? last : null;
  }

  /**
   * Remembers a placement on an outlier, which is the only case in which `hasBetterNode` is true.
   */
  onPlaced(task: WaitingTask, node: NodeEntry): void {
    this.#rollouts?.onPlaced(task, node);
    if (!hasBetterNode(this.#context.state, task, node)) return;
    const earlier = this.#placedOnOutliers.get(node) ?? [];
    this.#placedOnOutliers.set(node, [...earlier, task]);
  }

  /**
   * A task may stay off a node in order to save its last attempt for a better node. If this task
   * does, records when the scheduler must look at the task again, and returns true.
   */
  watchLastAttempt(task: Task, node: NodeEntry): boolean {
    const context = this.#context;
    const until = getLastAttemptHold(context.state, task, node);
    if (until <= context.state.nowMs) return false;
    context.exclusionEndsAt = Math.min(context.exclusionEndsAt, until);
    return true;
  }

  #accepts(task: WaitingTask, node: NodeEntry): boolean {
    const { state } = this.#context;
    if (this.#rollouts?.excludes(task, node)) return false;
    if (excludesNode(state, task, node)) {
      if (hasAttempts(task)) this.watchLastAttempt(task, node);
      return false;
    }

    // A *paced* outlier starts such tasks one by one, at intervals.
    const isIntervalTaken = isPaced(state, task, node) && this.#hasUnappliedStart(node, isPaced);
    return !isIntervalTaken;
  }

  #prefers(task: WaitingTask, node: NodeEntry): boolean {
    if (hasBetterNode(this.#context.state, task, node)) return false;
    if (!this.#accepts(task, node)) return false;
    const hasFailedThere = hasAttempts(task) && avoidsNode(task, node);
    return !hasFailedThere;
  }

  /** An outlier that is due for a trial, has room for the task, and is not being tried already. */
  #findOutlierToTry(task: TaskSpec, query: NodeQuery): IndexedNode | null {
    const { state, nodes } = this.#context;
    for (const node of findNodesToTry(state, task)) {
      const indexed = nodes.get(node);
      if (indexed === undefined || indexed.isReserved) continue;
      if (!hasBetterNode(state, task, node)) continue;

      const isBeingTried = this.#hasUnappliedStart(node, hasBetterNode);
      if (!isBeingTried && nodes.fits(indexed, query)) return indexed;
    }
    return null;
  }

  /** Whether this pass, or a batch in flight, gives the outlier a task that passes the test. */
  #hasUnappliedStart(outlier: NodeEntry, test: typeof isPaced): boolean {
    const { state, inFlight } = this.#context;
    const starts = [
      ...(this.#placedOnOutliers.get(outlier) ?? []),
      ...inFlight.assignedTo(outlier),
    ];
    return starts.some((task) => test(state, task, outlier));
  }
}
