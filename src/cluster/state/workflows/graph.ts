/*
 * The dependencies and workflows of unfinished tasks. Suppose that the task `build` fails, and
 * 20,000 tasks depend on it. Ending them all in one batch would block every manager, but none of
 * them may start in the meantime. So finding out what must happen to a task is separate from doing
 * it:
 *
 * 1. When a task ends or is retried, the counters of its direct dependents change immediately.
 *    `isHeld` reads those counters, so whether a task may start never depends on how far a cascade
 *    has come.
 * 2. A task for which something must be done enters `pendingWork`. Each batch does a bounded part
 *    of that work (commands/workflows/advance.ts). The work ends tasks, which leads to step 1
 *    again.
 *
 * The first of these cases that applies decides what happens to a pending task:
 *
 * - Broken: A dependency that had to succeed has failed or was cancelled. The task ends, even if
 *   its other dependencies are still running.
 * - Stale: The same has happened, but before this task was retried. The task ends after a grace
 *   period, unless that dependency is retried too.
 * - Open: A dependency is unfinished. The task waits.
 * - Skipped: A dependency was skipped, or the task needed a dependency to fail and it did not. The
 *   task is skipped.
 *
 * A task that ends before its own dependencies leaves an *early end*, and counts as open until
 * those dependencies have ended. This keeps a cleanup task that comes after it from starting while
 * earlier tasks are still running.
 *
 * A task has *links* if it has dependencies, is a workflow, or is a *member* of a workflow (its
 * `parent`). An *array* is a workflow whose members, the *elements*, are made from one template.
 *
 * This file keeps the graph up to date, and graph-node.ts has its types and the decisions above.
 * Only WorkflowRecords and EarlyEnds are stored. A restart derives the rest from the tasks.
 *
 * Rules: docs/guides/workflows.md. Reasons: docs/decisions/tasks.md#workflows.
 */

import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import type { Condition, Task, TaskLinks, TaskSpec, WorkflowSpec } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import { hasRule, type Versioned } from '../../../model/versions.ts';
import {
  conditionOf,
  dependencyId,
  getEnding,
  getSurvivedLevel,
  hasOwnEnding,
  NO_TALLY,
  needsFailure,
  RETRY_GRACE_MS,
  STOP_LEVELS,
  type Stop,
  type Tally,
  type WorkflowRecord,
  workflowSize,
} from '../../../model/workflow.ts';
import { pickFields } from '../../codec/fields.ts';
import { dueAt } from '../queues/waiting-tasks.ts';
import { earlyEndBytes, elementBytes, elementPayloadBytes } from '../sizes.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';
import {
  AT_ONCE,
  countEdge,
  createNode,
  type EarlyEnd,
  type Edge,
  type End,
  type GraphNode,
  getEndAt,
  hasMaxParallel,
  isDone,
  isHeld,
  isOpenEdge,
  mayStartMembers,
  NEVER,
  needsKeyCheck,
  type Target,
  toEarlyEnd,
  type WorkflowEntry,
} from './graph-node.ts';

/** Returns the task with this id if it has finished. A new target learns its end in this way. */
type FindEnded = (id: TaskId) => Task | null;
/** For changes that create no target, and for a restore, which calls `setEnd` later. */
const NO_LOOKUP: FindEnded = () => null;

/** An early end can share its queuedSeq with the task that replaced it. */
const olderFirst = (a: GraphNode, b: GraphNode): boolean =>
  a.queuedSeq === b.queuedSeq ? a.id < b.id : a.queuedSeq < b.queuedSeq;

export class TaskGraph {
  readonly nodes = new Map<TaskId, GraphNode>();
  readonly earlyEnds = new Map<TaskId, GraphNode>();
  /** The tasks on which some node depends, each with the edges that lead to it. */
  readonly targets = new Map<TaskId, Target>();
  readonly workflows = new Map<TaskId, WorkflowEntry>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<TaskId, WorkflowRecord | null>();
  readonly dirtyEarlyEnds = new Map<TaskId, EarlyEnd | null>();
  /**
   * The nodes that have work to do. Their order is total, so that all managers do the same work in
   * a batch.
   */
  readonly pendingWork = new Heap<GraphNode>(
    (a, b) => (a.workAt === b.workAt ? olderFirst(a, b) : a.workAt < b.workAt),
    setHeapIndex,
  );
  /** Tasks that may have to enter or leave their queue. This heap may differ between managers. */
  readonly unsettled = new Heap<GraphNode>(olderFirst);
  /** The space that is reserved for array elements that have not been created as tasks yet. */
  reservedBytes = 0;
  readonly reservedBytesByQueue = new Map<string, number>();
  reservedPayloadBytes = 0;
  earlyEndBytes = 0;

  /** The time at which the graph next has work for a batch, or Infinity if there is no work. */
  get dueAt(): ClusterTime {
    if (this.unsettled.first !== undefined) return AT_ONCE;
    return this.pendingWork.first?.workAt ?? NEVER;
  }

  /** Whether a dependency or its workflow keeps the task from starting. */
  holds(task: TaskSpec): boolean {
    return task.own.links !== null && isHeld(this.nodes.get(task.id) as GraphNode);
  }

  /** Called when a task with links becomes pending, or gets its unique key. */
  onPending({ id }: TaskSpec, waitsForKey: boolean): void {
    const node = this.nodes.get(id) as GraphNode;
    node.waitsForKey = waitsForKey;
    this.refresh(node);
  }

  /**
   * Called when an unfinished task is assigned, becomes pending again, or changes its LinkState.
   */
  onChanged(task: Task, findEnded: FindEnded = NO_LOOKUP): void {
    const node = this.nodes.get(task.id) as GraphNode;
    this.#copyFromTask(node, task, findEnded);

    const { parent } = node;
    if (parent === null) return;
    if (hasMaxParallel(parent)) this.#updateAdmission(parent, node);
    if (parent.record.retry !== null) this.refresh(parent.node as GraphNode);
    if (!node.isActive) this.refresh(node);
  }

  /**
   * The time since which no dependency or workflow has held the task back. For some elements of an
   * array with `maxParallel`, the result is only close to the true time.
   */
  getReadyAt(task: TaskSpec): ClusterTime {
    let at: ClusterTime = 0;
    let node = task.own.links === null ? null : this.nodes.get(task.id);
    for (; node != null; node = node.parent?.node) {
      at = Math.max(at, node.readyAt);
      const { parent } = node;
      if (parent !== null && hasMaxParallel(parent))
        at = Math.max(at, parent.record.lastFinishedAt);
    }
    return at;
  }

  /** The array that will create a task with this id, or null. */
  findReservation(id: string): WorkflowEntry | null {
    if (this.reservedBytes === 0) return null;

    // An element has the id ARRAY:INDEX, and the last `unexpanded` elements are not tasks yet.
    const colon = id.lastIndexOf(':');
    const entry = colon < 0 ? undefined : this.workflows.get(id.slice(0, colon) as TaskId);
    const array = entry?.spec?.array;
    if (entry === undefined || array === undefined) return null;

    const index = Number.parseInt(id.slice(colon + 1), 10);
    const isUnexpanded = index > array.to - entry.record.unexpanded && index <= array.to;
    return isUnexpanded && String(index) === id.slice(colon + 1) ? entry : null;
  }

  /**
   * Must be called before `add` if the task is a workflow. When a workflow is retried, `previous`
   * is the result of its last run.
   */
  openWorkflow(id: TaskId, spec: WorkflowSpec, previous: Tally | null): void {
    const record: WorkflowRecord = {
      id,
      ...pickFields(NO_TALLY, previous ?? NO_TALLY),
      unexpanded: previous === null && spec.array !== undefined ? workflowSize(spec) : 0,
      retry: null,
      stop: null,
      lastFinishedAt: 0,
    };
    this.restoreWorkflow(record);
    this.dirty.set(id, record);
  }

  restoreWorkflow(record: WorkflowRecord): void {
    this.workflows.set(record.id, {
      record,
      node: null,
      spec: null,
      members: new Set(),
      active: 0,
      waiting: new Heap<GraphNode>(olderFirst, (node, index) => {
        node.waitingIndex = index;
      }),
      admitted: new Heap<GraphNode>(
        (a, b) => olderFirst(b, a),
        (node, index) => {
          node.admittedIndex = index;
        },
      ),
      isOpen: false,
      elementBytes: 0,
      elementPayloadBytes: 0,
      queue: '',
    });
  }

  /** Changes the record of a workflow. */
  update(entry: WorkflowEntry, changes: Partial<WorkflowRecord>): void {
    const { record } = entry;
    const node = entry.node as GraphNode;
    const { stop, retry } = record;

    this.#reserve(entry, -1);
    Object.assign(record, changes);
    this.#reserve(entry, 1);
    this.dirty.set(record.id, record);

    const hasStopChanged = record.stop !== stop;
    const hasRetryEnded = retry !== null && record.retry === null;
    if (hasStopChanged || hasRetryEnded) {
      for (const member of entry.members) this.refresh(member);
    }
    this.refresh(node);
    // A retry of the enclosing workflow may be waiting for this array (`canContinue`).
    if (node.parent?.record.retry != null) this.refresh(node.parent.node as GraphNode);
  }

  /** Adds a new or retried task with links. */
  add(task: Task, findEnded: FindEnded): void {
    const node = this.#addNode(task, findEnded);
    const { parent } = node;
    if (parent !== null && hasMaxParallel(parent)) this.#updateAdmission(parent, node);
  }

  /** Adds a stored task. After the last task, call `setEnd` and then `finishRestore`. */
  restore(task: Task): void {
    this.#addNode(task, NO_LOOKUP);
  }

  #addNode(task: Task, findEnded: FindEnded): GraphNode {
    const { id } = task;
    const links = task.own.links as TaskLinks;
    const parent = links.parent === undefined ? undefined : this.workflows.get(links.parent);
    const workflow = task.options.kind === 'workflow' ? this.workflows.get(id) : undefined;

    const node = createNode(id, task.queuedSeq, false);
    node.parent = parent ?? null;
    node.workflow = workflow ?? null;
    node.retriedSeq = links.retriedSeq ?? 0;
    node.graceUntil = task.status.retriedAt + RETRY_GRACE_MS;
    this.nodes.set(id, node);

    for (const dependency of links.skipsDependencies ? [] : links.dependsOn)
      this.#addDependency(node, dependencyId(dependency), conditionOf(dependency), findEnded);
    this.#copyFromTask(node, task, findEnded);

    if (workflow !== undefined) this.#attachWorkflow(workflow, node, task);
    if (parent !== undefined) this.#addMember(parent, node);
    return node;
  }

  /** Completes the entry of a workflow from the task that stands for that workflow. */
  #attachWorkflow(workflow: WorkflowEntry, node: GraphNode, task: Task): void {
    workflow.node = node;
    workflow.spec = task.own.links?.workflow as WorkflowSpec;
    workflow.elementBytes = elementBytes(task);
    workflow.elementPayloadBytes = elementPayloadBytes(task);
    workflow.queue = queueOf(task);
    this.#reserve(workflow, 1);
  }

  #addMember(parent: WorkflowEntry, node: GraphNode): void {
    parent.members.add(node);
    // Without any member, the workflow may have counted as done.
    if (parent.node !== null && parent.members.size === 1) this.refresh(parent.node);
  }

  /** Called after all tasks were added and their dependencies' ends were set. */
  finishRestore(): void {
    for (const entry of this.workflows.values()) {
      if (!hasMaxParallel(entry)) continue;
      for (const member of entry.members) this.#updateAdmission(entry, member);
    }
    for (const node of this.nodes.values()) this.refresh(node);
  }

  /** Called whenever a task finishes. PERF: without any links, this costs only two comparisons. */
  onFinished(task: Task, state: Versioned): void {
    if (task.own.links !== null) this.#remove(task, state);
    if (this.targets.size > 0) this.setEnd(task.id, task);
  }

  /** Called for every finished task that is about to run again, after its workflow was reopened. */
  onRetried(task: Task): void {
    this.setEnd(task.id, null);
    this.removeEarlyEnd(task.id);

    const parent = this.workflows.get(task.own.links?.parent as TaskId);
    if (parent === undefined) return;

    const { record } = parent;
    const { outcome, cause, hasRun, isAllowed } = getEnding(task);
    record[outcome]--;
    if (hasRun) record.ran--;
    if (isAllowed) record.allowed--;
    this.update(parent, { causedBy: record.causedBy === cause ? null : record.causedBy });
  }

  /** Tells a task's dependents that the task has finished or, if `finished` is null, runs again. */
  setEnd(id: TaskId, finished: Task | null): void {
    const target = this.targets.get(id);
    if (target !== undefined) this.#changeEnd(target, finished && this.#toEnd(finished));
  }

  /**
   * Adds an early end. Without `findEnded`, each dependency must already be in `targets`, except
   * during a restore.
   */
  addEarlyEnd(earlyEnd: EarlyEnd, findEnded: FindEnded = NO_LOOKUP): void {
    const { id, queuedSeq, waitsFor } = earlyEnd;
    const node = createNode(id, queuedSeq, true);
    for (const dependency of waitsFor) this.#addDependency(node, dependency, 'finished', findEnded);
    this.earlyEnds.set(id, node);
    this.dirtyEarlyEnds.set(id, earlyEnd);
    this.earlyEndBytes += earlyEndBytes(waitsFor.length);
  }

  /** Does nothing unless the task has ended early. */
  removeEarlyEnd(id: TaskId): void {
    const node = this.earlyEnds.get(id);
    if (node === undefined) return;

    this.#detach(node);
    this.earlyEnds.delete(id);
    this.dirtyEarlyEnds.set(id, null);
    this.earlyEndBytes -= earlyEndBytes(node.edges.length);

    const target = this.targets.get(id);
    if (target?.end != null) this.#changeEnd(target, { ...target.end, isEarly: false });
  }

  /**
   * Must follow each change of a node. It updates the node's entry in `pendingWork`. A plain task
   * then becomes `unsettled`, and a workflow that has opened or closed refreshes its members.
   */
  refresh(node: GraphNode): void {
    const { workflow } = node;
    const workAt = this.#getWorkAt(node);
    if (workAt !== node.workAt) this.setWorkAt(node, workAt);
    if (node.isEarlyEnd) return;

    if (workflow === null) {
      if (!node.isUnsettled) this.unsettled.push(node);
      node.isUnsettled = true;
      return;
    }

    const isOpen = mayStartMembers(node);
    if (isOpen === workflow.isOpen) return;
    workflow.isOpen = isOpen;
    for (const member of workflow.members) this.refresh(member);
  }

  setWorkAt(node: GraphNode, workAt: ClusterTime): void {
    node.workAt = workAt;
    if (workAt === NEVER) this.pendingWork.delete(node.heapIndex);
    else this.pendingWork.upsert(node, node.heapIndex);
  }

  /** Whether the retry of a workflow can visit its next member. */
  canContinue({ retry }: WorkflowRecord): boolean {
    if (retry === null) return false;
    const member = retry.waitsFor === null ? undefined : this.nodes.get(retry.waitsFor);
    if (member === undefined) return true;

    const array = member.workflow?.record;
    const isArrayChanging = array?.retry != null || array?.stop != null;
    return !member.isActive && !isArrayChanging;
  }

  #getWorkAt(node: GraphNode): ClusterTime {
    if (node.isEarlyEnd) return node.open === 0 ? AT_ONCE : NEVER;
    if (needsKeyCheck(node)) return AT_ONCE;
    if (node.workflow === null) return Math.min(getEndAt(node), node.delayedUntil);
    const { record } = node.workflow;
    if (record.unexpanded > 0 || this.canContinue(record) || isDone(node)) return AT_ONCE;
    return getEndAt(node);
  }

  /** Reserves (1) or releases (-1) the space for the elements that are not tasks yet. */
  #reserve(entry: WorkflowEntry, sign: 1 | -1): void {
    const bytes = sign * entry.record.unexpanded * entry.elementBytes;
    this.reservedBytes += bytes;
    addToSum(this.reservedBytesByQueue, entry.queue, bytes);
    this.reservedPayloadBytes += sign * entry.record.unexpanded * entry.elementPayloadBytes;
  }

  /** Copies the fields that can change from a task to its node. */
  #copyFromTask(node: GraphNode, task: Task, findEnded: FindEnded): void {
    const { lacksKey = false, joined, isDelayed } = task.own.links as TaskLinks;
    const isActive = task.status.state !== 'pending' || task.status.inProgress;
    if (node.parent !== null) node.parent.active += Number(isActive) - Number(node.isActive);
    node.isActive = isActive;
    node.lacksKey = lacksKey;
    node.delayedUntil = isDelayed ? dueAt(task) : NEVER;

    if (node.joined?.target.id === joined) return;
    if (node.joined !== null) this.#removeEdge(node.joined);
    node.joined = joined === undefined ? null : this.#addEdge(node, joined, 'finished', findEnded);
  }

  #addDependency(node: GraphNode, id: TaskId, on: Condition, findEnded: FindEnded): void {
    const edge = this.#addEdge(node, id, on, findEnded);
    node.edges.push(edge);
    node.needsFailure ||= needsFailure(on);
    node.survivedStopLevel = Math.max(node.survivedStopLevel, getSurvivedLevel(on));
    countEdge(edge, 1);
  }

  #addEdge(node: GraphNode, id: TaskId, on: Condition, findEnded: FindEnded): Edge {
    const target = this.targets.getOrInsertComputed(id, () => {
      const ended = findEnded(id);
      return { id, edges: new Set<Edge>(), end: ended && this.#toEnd(ended) };
    });

    const edge: Edge = { node, target, on };
    target.edges.add(edge);
    return edge;
  }

  #removeEdge(edge: Edge): void {
    const { target } = edge;
    target.edges.delete(edge);
    if (target.edges.size === 0) this.targets.delete(target.id);
  }

  #toEnd(task: Task): End {
    const { outcome, cause, hasRun, isAllowed } = getEnding(task);
    const { finishedSeq: seq, finishedAt } = task.status;
    const isEarly = this.earlyEnds.has(task.id);
    return { outcome, cause, hasRun, isAllowed, seq, at: finishedAt as ClusterTime, isEarly };
  }

  #changeEnd(target: Target, end: End | null): void {
    for (const edge of target.edges) countEdge(edge, -1);
    target.end = end;
    for (const edge of target.edges) countEdge(edge, 1);
    // A node can have two edges to the same task, so update all counters before any refresh.
    for (const edge of target.edges) this.refresh(edge.node);
  }

  #detach(node: GraphNode): void {
    this.pendingWork.delete(node.heapIndex);
    for (const edge of node.edges) this.#removeEdge(edge);
    if (node.joined !== null) this.#removeEdge(node.joined);
  }

  #remove(task: Task, state: Versioned): void {
    const { id } = task;
    const node = this.nodes.get(id) as GraphNode;
    if (node.open > 0) this.addEarlyEnd(toEarlyEnd(node, node.edges.filter(isOpenEdge)));

    this.nodes.delete(id);
    this.#detach(node);
    if (node.workflow !== null) {
      this.workflows.delete(id);
      this.dirty.set(id, null);
    }

    const { parent } = node;
    if (parent === null) return;
    parent.members.delete(node);
    if (node.isActive) parent.active--;
    if (hasMaxParallel(parent)) this.#updateAdmission(parent, node);
    this.#countEndedMember(parent, task, state);
  }

  /** Adds a member's outcome to its workflow, and stops the workflow if `failFast` demands that. */
  #countEndedMember(parent: WorkflowEntry, task: Task, state: Versioned): void {
    const { record } = parent;
    const { outcome, cause, hasRun, isAllowed } = getEnding(task);
    record[outcome]++;
    if (hasRun) record.ran++;
    if (isAllowed) record.allowed++;

    const failures = record.failed - record.allowed;
    const isFailure = outcome === 'failed' && !isAllowed;
    // The workflow names the cause of its first failure or, without failures, of its first cancel.
    const lacksCause = record.causedBy === null;
    const isFirstFailure = isFailure && (failures === 1 || lacksCause);
    const isFirstCancel = outcome === 'cancelled' && failures === 0 && lacksCause;
    if (isFirstFailure || isFirstCancel) record.causedBy = cause;
    this.update(parent, { lastFinishedAt: task.status.finishedAt as ClusterTime });

    const hasFailedByItself = isFailure && (hasRun || hasOwnEnding(task));
    if (hasFailedByItself && parent.spec?.failFast && record.stop === null) {
      const reason = `task ${cause} has failed, and ${record.id} has failFast`;
      const stop: Stop = { outcome: 'cancelled', cause, reason, level: STOP_LEVELS.failFast };
      const rollbacks = hasRule(state, 'rollbacksAfterFailFast') && {
        runsRollbacks: true as const,
      };
      this.update(parent, { stop: { ...stop, ...rollbacks }, retry: null });
    }
  }

  /**
   * For an array with `maxParallel`: called when an element is added, changed or removed. Only
   * the elements that are *admitted* may start.
   */
  #updateAdmission(entry: WorkflowEntry, node: GraphNode): void {
    const { members, waiting, admitted } = entry;
    waiting.delete(node.waitingIndex);
    admitted.delete(node.admittedIndex);
    const wantsToStart = members.has(node) && !node.isActive && node.delayedUntil === NEVER;
    if (wantsToStart) waiting.push(node);
    this.#admitOldest(entry);
  }

  #admitOldest(entry: WorkflowEntry): void {
    const { waiting, admitted } = entry;
    const free = (entry.spec?.array?.maxParallel as number) - entry.active;
    const move = (from: Heap<GraphNode>, to: Heap<GraphNode>): void => {
      const moved = from.remove() as GraphNode;
      to.push(moved);
      this.refresh(moved);
    };

    while (waiting.first !== undefined && admitted.items.length < free) move(waiting, admitted);
    // An older element takes the place of a newer element that has not started yet.
    while (waiting.first && admitted.first && olderFirst(waiting.first, admitted.first)) {
      move(waiting, admitted);
      move(admitted, waiting);
    }
  }
}
