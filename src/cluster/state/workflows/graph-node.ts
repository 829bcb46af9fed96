/*
 * The nodes and edges of the graph of dependencies (graph.ts). A node here is a task, not a
 * machine.
 *
 * If `deploy` depends on `build`, then the node of `deploy` has an *edge* to the *target* `build`.
 * Each node counts its edges by their state, such as `open` while `build` runs, or `broken` after
 * `build` has failed. The functions in this file decide from those counters whether the task must
 * wait (`isHeld`), or must be ended without running (`getEndAt`).
 */

import type { TaskId } from '../../../model/ids.ts';
import type { Condition, WorkflowSpec } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import {
  type Ending,
  isMet,
  needsFailure,
  STOP_LEVELS,
  type Stop,
  type WorkflowRecord,
} from '../../../model/workflow.ts';
import type { Heap } from '../util/heap.ts';

/**
 * A node of the graph. It represents an EarlyEnd, or an unfinished task that has *links*: a task
 * that has dependencies, is a workflow, or is a member of a workflow.
 */
export interface GraphNode {
  readonly id: TaskId;
  readonly queuedSeq: number;
  readonly isEarlyEnd: boolean;
  readonly edges: Edge[];
  /** The workflow that this task is a member of. */
  parent: WorkflowEntry | null;
  /** Set if this task is itself a workflow. */
  workflow: WorkflowEntry | null;
  /**
   * After this task has been retried, the dependencies that had failed up to `retriedSeq` (a
   * `finishedSeq`) do not end it at once. The user has until `graceUntil` to retry them too.
   */
  retriedSeq: number;
  graceUntil: ClusterTime;
  /** How many dependencies are unfinished, or have ended early. */
  open: number;
  /** The number of edges in each of the states that `getEdgeState` returns. */
  broken: number;
  stale: number;
  skipped: number;
  fired: number;
  aborted: number;
  interrupted: number;
  /** Whether one of the task's conditions requires a dependency to fail. */
  needsFailure: boolean;
  /**
   * The task keeps going if its workflow is stopped at this level or a lower level. The levels
   * (STOP_LEVELS) rise from `failFast` through `cancel` and `all` to `force`.
   */
  survivedStopLevel: number;
  /** When the last of the task's dependencies finished. */
  readyAt: ClusterTime;
  /**
   * The task has a current attempt, or is in progress between two attempts. The graph never holds
   * back an active task.
   */
  isActive: boolean;
  /** Another task holds this task's unique key, and must finish first. */
  waitsForKey: boolean;
  /** The task has the option `unique`, but neither holds its key nor waits for it. */
  lacksKey: boolean;
  /**
   * The edge to the holder of the task's unique key, if this task will share the holder's outcome.
   */
  joined: Edge | null;
  /**
   * When a delayed element of an array becomes due, or NEVER if the task is not such an element.
   */
  delayedUntil: ClusterTime;
  /** The node's positions in its parent's heaps `waiting` and `admitted`, or -1. */
  waitingIndex: number;
  admittedIndex: number;
  /**
   * When commands/workflows/advance.ts has work to do for this node, or Infinity if there is no
   * work.
   */
  workAt: ClusterTime;
  heapIndex: number;
  /** Whether the task may have to enter or leave its queue (`TaskGraph.unsettled`). */
  isUnsettled: boolean;
}

/** Says that `node` depends on `target`, which must end in the way that `on` demands. */
export interface Edge {
  readonly node: GraphNode;
  readonly target: Target;
  readonly on: Condition;
}

/** A task on which at least one unfinished task depends. */
export interface Target {
  readonly id: TaskId;
  readonly edges: Set<Edge>;
  /** How the task has ended, or null while it is unfinished. */
  end: End | null;
}

export interface End extends Ending {
  /** The task's finishedSeq, which is its number in the order in which tasks have finished. */
  readonly seq: number;
  readonly at: ClusterTime;
  readonly isEarly: boolean;
}

/**
 * What is left of a task that has ended before its own dependencies. The task's dependents keep
 * waiting until the tasks in `waitsFor` have ended too.
 */
export interface EarlyEnd {
  readonly id: TaskId;
  readonly queuedSeq: number;
  readonly waitsFor: readonly TaskId[];
}

export interface WorkflowEntry {
  readonly record: WorkflowRecord;
  /** `node` and `spec` are null only during a restore. */
  node: GraphNode | null;
  spec: WorkflowSpec | null;
  /** The workflow's unfinished members. `active` counts the members that are active. */
  readonly members: Set<GraphNode>;
  active: number;
  /**
   * For an array with `maxParallel`, these heaps hold the pending elements that are not delayed.
   * The oldest elements are `admitted`, as many as may start now, and the others are `waiting`. The
   * newest admitted element is at the top of its heap.
   */
  readonly waiting: Heap<GraphNode>;
  readonly admitted: Heap<GraphNode>;
  /** Whether the workflow's own dependencies and unique key allow its members to start. */
  isOpen: boolean;
  /** The size of one array element, and the size of that element's payload (sizes.ts). */
  elementBytes: number;
  elementPayloadBytes: number;
  /** The queue of the array's elements. */
  queue: string;
}

export const AT_ONCE = 0;
export const NEVER = Number.POSITIVE_INFINITY;

export const createNode = (id: TaskId, queuedSeq: number, isEarlyEnd: boolean): GraphNode => ({
  id,
  queuedSeq,
  isEarlyEnd,
  edges: [],
  parent: null,
  workflow: null,
  retriedSeq: 0,
  graceUntil: 0,
  open: 0,
  broken: 0,
  stale: 0,
  skipped: 0,
  fired: 0,
  aborted: 0,
  interrupted: 0,
  needsFailure: false,
  survivedStopLevel: 0,
  readyAt: 0,
  isActive: false,
  waitsForKey: false,
  lacksKey: false,
  joined: null,
  delayedUntil: NEVER,
  waitingIndex: -1,
  admittedIndex: -1,
  workAt: NEVER,
  heapIndex: -1,
  isUnsettled: false,
});

export const hasMaxParallel = ({ spec }: WorkflowEntry): boolean =>
  spec?.array?.maxParallel != null;

export const toEarlyEnd = ({ id, queuedSeq }: GraphNode, edges: readonly Edge[]): EarlyEnd => ({
  id,
  queuedSeq,
  waitsFor: edges.map(({ target }) => target.id),
});

export const isOpenEdge = ({ target: { end } }: Edge): boolean => end === null || end.isEarly;

/**
 * Returns what the end of a dependency means for the dependent task, or null if it has no effect.
 *
 * - broken: The dependent task ends.
 * - stale: The dependent task ends, unless the dependency is retried in time.
 * - skipped: The dependency was skipped, so the dependent task will be skipped too.
 * - fired: The task needs the dependency to fail, and the dependency has failed.
 * - aborted: The task needs the dependency to fail, but the dependency was cancelled.
 * - interrupted: The same for `ranAndFailed`, if the dependency had begun its work.
 */
export function getEdgeState({ node, target: { end }, on }: Edge) {
  if (end === null) return null;
  if (isMet(on, end)) return needsFailure(on) ? 'fired' : null;
  if (on === 'failed' && end.outcome === 'cancelled') return 'aborted';
  if (on === 'ranAndFailed' && end.outcome === 'cancelled' && end.hasRun) return 'interrupted';
  // A failure that has not happened breaks nothing, because another edge may still fire.
  if (needsFailure(on)) return null;
  if (end.outcome === 'skipped') return 'skipped';
  return end.seq > node.retriedSeq ? 'broken' : 'stale';
}

/** Adds an edge to the counters of its dependent task, or subtracts the edge. */
export function countEdge(edge: Edge, sign: 1 | -1): void {
  const { node } = edge;
  if (edge === node.joined) return;
  node.readyAt = Math.max(node.readyAt, edge.target.end?.at ?? 0);
  if (isOpenEdge(edge)) node.open += sign;
  const state = getEdgeState(edge);
  if (state !== null) node[state] += sign;
}

/** Returns the stop of the node's workflow, or null if there is none or the node survives it. */
export function getStop({ parent, survivedStopLevel }: GraphNode): Stop | null {
  const stop = parent?.record.stop ?? null;
  return stop !== null && stop.level > survivedStopLevel ? stop : null;
}

/**
 * Whether the node will be skipped once its dependencies have ended. A dependency that `failFast`
 * has cancelled counts as a failure.
 */
function isSkipped(node: GraphNode): boolean {
  const { skipped, needsFailure, fired, aborted, interrupted, parent } = node;
  const stop = parent?.record.stop;
  const cancelled = aborted + (stop?.runsRollbacks ? interrupted : 0);
  const isAborted = cancelled > 0 && stop?.level === STOP_LEVELS.failFast;
  return skipped > 0 || (needsFailure && fired === 0 && !isAborted);
}

/**
 * A workflow is retried member by member. A member that has been reopened must wait until the retry
 * has also visited all the members that come after it.
 */
export const waitsForRetry = ({ parent, queuedSeq }: GraphNode): boolean =>
  parent?.record.retry != null &&
  parent.spec?.array === undefined &&
  queuedSeq > parent.record.retry.afterSeq;

/** Whether the node's workflow keeps it from starting, regardless of its dependencies and key. */
export const isHeldByWorkflow = (node: GraphNode): boolean =>
  node.waitingIndex >= 0 ||
  node.parent?.isOpen === false ||
  getStop(node) !== null ||
  waitsForRetry(node);

const mustWait = (node: GraphNode): boolean =>
  node.open + node.broken + node.stale > 0 || isSkipped(node) || isHeldByWorkflow(node);

/** Whether a workflow's own unique key and dependencies allow its members to start. */
export const mayStartMembers = (node: GraphNode): boolean =>
  !node.waitsForKey && !node.lacksKey && !mustWait(node);

/** Whether the task must not start. A workflow is always held, because it runs nothing itself. */
export const isHeld = (node: GraphNode): boolean =>
  !node.isActive && (node.workflow !== null || node.lacksKey || mustWait(node));

/**
 * Whether a member is now ready to claim its unique key, or to take over the outcome of the task
 * that it has joined.
 */
export function needsKeyCheck(node: GraphNode): boolean {
  if (!node.lacksKey) return false;
  const waitsForJoinedTask = node.joined !== null && node.joined.target.end === null;
  const isStopping = node.workflow?.record.stop != null;
  return !waitsForJoinedTask && !isStopping && !mustWait(node);
}

/** Whether the node is a workflow that can finish. */
export function isDone(node: GraphNode): boolean {
  const { record, members } = node.workflow as WorkflowEntry;
  if (members.size > 0 || record.retry !== null) return false;
  return record.stop !== null || mayStartMembers(node);
}

/**
 * Returns when the node must be ended because of a dependency or because its workflow has stopped.
 * Returns Infinity if there is no reason to end it.
 */
export function getEndAt(node: GraphNode): ClusterTime {
  const stop = getStop(node);
  const ownLevel = node.workflow?.record.stop?.level ?? 0;
  const isEndingAllMembers = ownLevel >= STOP_LEVELS.all;
  if (isEndingAllMembers) {
    const hasStrongerStop = stop !== null && stop.level > ownLevel;
    return hasStrongerStop ? AT_ONCE : NEVER;
  }

  if (stop !== null || node.broken > 0) return AT_ONCE;
  if (node.stale > 0) return node.graceUntil;
  return node.open === 0 && isSkipped(node) ? AT_ONCE : NEVER;
}
