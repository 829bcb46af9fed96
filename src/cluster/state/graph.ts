import type { TaskId } from '../../model/ids.js';
import type { Condition, Task, TaskLinks, TaskSpec, WorkflowSpec } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';
import {
  conditionOf,
  dependencyId,
  type Ending,
  getEnding,
  isMet,
  NO_TALLY,
  RETRY_GRACE_MS,
  type Tally,
  type WorkflowRecord,
  workflowSize,
} from '../../model/workflow.js';
import { pickFields } from '../codec/fields.js';
import { Heap, setHeapIndex } from './heap.js';
import { elementBytes, elementPayloadBytes } from './sizes.js';

/** An unfinished task with links. */
export interface GraphNode {
  readonly id: TaskId;
  readonly queuedSeq: number;
  readonly edges: Edge[];
  /** The workflow of which it is a member. */
  readonly parent: WorkflowEntry | null;
  /** The workflow for which it stands. */
  readonly workflow: WorkflowEntry | null;
  /** Dependencies that finished up to this finishedSeq may be retried until `graceUntil`. */
  readonly retriedSeq: number;
  readonly graceUntil: ClusterTime;
  /** How many edges are not met. Of those, `broken` never will be, and `stale` need a retry. */
  unmet: number;
  broken: number;
  stale: number;
  /** When the last of its dependencies finished. */
  readyAt: ClusterTime;
  waitsForKey: boolean;
  /** Its index in its parent's `waiting`, or -1. */
  waitingIndex: number;
  /** When it needs a step (commands/workflows.ts); Infinity if it needs none. */
  stepAt: ClusterTime;
  heapIndex: number;
  isUnsettled: boolean;
}

export interface Edge {
  readonly node: GraphNode;
  readonly target: Target;
  readonly on: Condition;
}

/** A task on which an unfinished one depends. */
export interface Target {
  readonly id: TaskId;
  readonly edges: Set<Edge>;
  /** null while it is unfinished. */
  end: (Ending & { readonly seq: number; readonly at: ClusterTime }) | null;
}

export interface WorkflowEntry {
  readonly record: WorkflowRecord;
  /** `node` and `spec` are null only during a restore. */
  node: GraphNode | null;
  spec: WorkflowSpec | null;
  /** Its unfinished members. */
  readonly members: Set<GraphNode>;
  /** The elements of an array that must wait, because `maxParallel` older ones are unfinished. */
  readonly waiting: Heap<GraphNode>;
  /** Whether its members may start. */
  isOpen: boolean;
  /** The size of one element, and of its payload (sizes.ts). */
  elementBytes: number;
  elementPayloadBytes: number;
}

const olderFirst = (a: GraphNode, b: GraphNode): boolean => a.queuedSeq < b.queuedSeq;
const NEVER = Number.POSITIVE_INFINITY;

/**
 * The dependencies and workflows of unfinished tasks. Only the WorkflowRecords are stored; the rest
 * follows from the tasks. Its counters are exact after every change, so whether a task may start
 * never depends on how far a cascade has come (docs/decisions/workflows.md).
 */
export class TaskGraph {
  readonly nodes = new Map<TaskId, GraphNode>();
  readonly targets = new Map<TaskId, Target>();
  readonly workflows = new Map<TaskId, WorkflowEntry>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<TaskId, WorkflowRecord | null>();
  /** In a total order, so that all replicas take the same steps in a batch. */
  readonly steps = new Heap<GraphNode>(
    (a, b) => (a.stepAt === b.stepAt ? olderFirst(a, b) : a.stepAt < b.stepAt),
    setHeapIndex,
  );
  /** Tasks that may have to enter or leave their queue. The content may differ between replicas. */
  readonly unsettled = new Heap<GraphNode>(olderFirst);
  /** The size of the elements that are not tasks yet, and of their payloads. */
  reservedBytes = 0;
  reservedPayloadBytes = 0;

  /** When the next batch has work to do here; Infinity if never. */
  get dueAt(): ClusterTime {
    return this.unsettled.first === undefined ? (this.steps.first?.stepAt ?? NEVER) : 0;
  }

  /** Whether a dependency or its workflow keeps the task from starting. */
  holds(task: TaskSpec): boolean {
    const { id } = task;
    const { links } = task.own;
    return links !== null && isHeld(this.nodes.get(id) as GraphNode);
  }

  /** Called when a task with links becomes pending, or gets its unique key. */
  onPending({ id }: TaskSpec, waitsForKey: boolean): void {
    const node = this.nodes.get(id) as GraphNode;
    node.waitsForKey = waitsForKey;
    this.refresh(node);
  }

  /**
   * The time since which no dependency or workflow has held the task back. For some elements of an
   * array with `maxParallel`, the result is later than the true time.
   */
  getReadyAt(task: TaskSpec): ClusterTime {
    const { id } = task;
    const { links } = task.own;
    let at: ClusterTime = 0;
    let node = links === null ? null : this.nodes.get(id);
    for (; node != null; node = node.parent?.node) {
      at = Math.max(at, node.readyAt);
      const { parent } = node;
      if (parent?.spec?.array?.maxParallel != null) at = Math.max(at, parent.record.lastFinishedAt);
    }
    return at;
  }

  /** The array that will create a task with this id, or null. */
  findReservation(id: string): WorkflowEntry | null {
    if (this.reservedBytes === 0) return null;
    const colon = id.lastIndexOf(':');
    const entry = colon < 0 ? undefined : this.workflows.get(id.slice(0, colon) as TaskId);
    const array = entry?.spec?.array;
    if (entry === undefined || array === undefined) return null;
    const index = Number.parseInt(id.slice(colon + 1), 10);
    const isUnexpanded = index > array.to - entry.record.unexpanded && index <= array.to;
    return isUnexpanded && String(index) === id.slice(colon + 1) ? entry : null;
  }

  /** Called before `add` for the task of a workflow. `previous` is its last result, if retried. */
  openWorkflow(id: TaskId, spec: WorkflowSpec, previous: Tally | null): void {
    const record: WorkflowRecord = {
      id,
      ...pickFields(NO_TALLY, previous ?? NO_TALLY),
      unexpanded: previous === null && spec.array !== undefined ? workflowSize(spec) : 0,
      retryFrom: null,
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
      waiting: new Heap<GraphNode>(olderFirst, (node, index) => {
        node.waitingIndex = index;
      }),
      isOpen: false,
      elementBytes: 0,
      elementPayloadBytes: 0,
    });
  }

  /** Changes the record of a workflow. */
  update(entry: WorkflowEntry, changes: Partial<WorkflowRecord>): void {
    const { record } = entry;
    const wasStopping = record.stop;
    this.#reserve(entry, -1);
    Object.assign(record, changes);
    this.#reserve(entry, 1);
    this.dirty.set(record.id, record);
    if (record.stop !== wasStopping) {
      entry.isOpen = false;
      for (const member of entry.members) this.refresh(member);
    }
    this.refresh(entry.node as GraphNode);
  }

  /**
   * Adds an unfinished task with links. `findEnded` returns a dependency if that has finished. It
   * is null during a restore, which calls `setEnd` and then `finishRestore` instead.
   */
  add(task: Task, findEnded: ((id: TaskId) => Task | null) | null): void {
    const { id } = task;
    const links = task.own.links as TaskLinks;
    const parent = links.parent === undefined ? undefined : this.workflows.get(links.parent);
    const workflow = task.options.kind === 'workflow' ? this.workflows.get(id) : undefined;
    const node: GraphNode = {
      id,
      queuedSeq: task.queuedSeq,
      edges: [],
      parent: parent ?? null,
      workflow: workflow ?? null,
      retriedSeq: links.retriedSeq ?? 0,
      graceUntil: task.status.retriedAt + RETRY_GRACE_MS,
      unmet: 0,
      broken: 0,
      stale: 0,
      readyAt: 0,
      waitsForKey: false,
      waitingIndex: -1,
      stepAt: NEVER,
      heapIndex: -1,
      isUnsettled: false,
    };
    this.nodes.set(id, node);
    for (const dependency of links.dependsOn) {
      const target = this.#getTarget(dependencyId(dependency), findEnded);
      const edge: Edge = { node, target, on: conditionOf(dependency) };
      target.edges.add(edge);
      node.edges.push(edge);
      count(edge, 1);
    }
    if (workflow !== undefined) {
      workflow.node = node;
      workflow.spec = links.workflow as WorkflowSpec;
      workflow.elementBytes = elementBytes(task);
      workflow.elementPayloadBytes = elementPayloadBytes(task);
      this.#reserve(workflow, 1);
    }
    if (parent === undefined) return;
    parent.members.add(node);
    if (parent.node !== null && parent.members.size === 1) this.refresh(parent.node);
    if (links.isElement !== true) return;
    const maxParallel = findEnded === null ? 0 : getMaxParallel(parent);
    if (parent.members.size > maxParallel) parent.waiting.push(node);
  }

  /** Called after all tasks were added and their dependencies' ends were set. */
  finishRestore(): void {
    for (const entry of this.workflows.values()) this.#admit(entry);
    for (const node of this.nodes.values()) this.refresh(node);
  }

  /** Called for every task that finishes. PERF: two comparisons if nothing here concerns it. */
  onFinished(task: Task): void {
    if (task.own.links !== null) this.#remove(task);
    if (this.targets.size > 0) this.setEnd(task.id, task);
  }

  /** Called for every finished task that is about to run again, after its workflow was reopened. */
  onRetried(task: Task): void {
    this.setEnd(task.id, null);
    const parent = this.workflows.get(task.own.links?.parent as TaskId);
    if (parent === undefined) return;
    const { record } = parent;
    const { outcome, cause } = getEnding(task);
    record[outcome]--;
    this.update(parent, { causedBy: record.causedBy === cause ? null : record.causedBy });
  }

  /** Tells the dependents of a task, if it has any, that it has finished or, with null, runs again. */
  setEnd(id: TaskId, finished: Task | null): void {
    const target = this.targets.get(id);
    if (target === undefined) return;
    for (const edge of target.edges) count(edge, -1);
    target.end = finished && toEnd(finished);
    for (const edge of target.edges) {
      count(edge, 1);
      this.refresh(edge.node);
    }
  }

  /** Updates what follows from the counters of a node. */
  refresh(node: GraphNode): void {
    const { workflow } = node;
    const stepAt = getStepAt(node);
    if (stepAt !== node.stepAt) this.setStepAt(node, stepAt);
    if (workflow === null) {
      if (!node.isUnsettled) this.unsettled.push(node);
      node.isUnsettled = true;
      return;
    }
    const isOpen = workflow.record.stop === null && !node.waitsForKey && !mustWait(node);
    if (isOpen === workflow.isOpen) return;
    workflow.isOpen = isOpen;
    for (const member of workflow.members) this.refresh(member);
  }

  setStepAt(node: GraphNode, stepAt: ClusterTime): void {
    node.stepAt = stepAt;
    if (stepAt === NEVER) this.steps.delete(node.heapIndex);
    else this.steps.upsert(node, node.heapIndex);
  }

  #reserve(entry: WorkflowEntry, sign: 1 | -1): void {
    this.reservedBytes += sign * entry.record.unexpanded * entry.elementBytes;
    this.reservedPayloadBytes += sign * entry.record.unexpanded * entry.elementPayloadBytes;
  }

  #getTarget(id: TaskId, findEnded: ((id: TaskId) => Task | null) | null): Target {
    let target = this.targets.get(id);
    if (target === undefined) {
      const ended = findEnded?.(id) ?? null;
      target = { id, edges: new Set(), end: ended && toEnd(ended) };
      this.targets.set(id, target);
    }
    return target;
  }

  #remove(task: Task): void {
    const { id } = task;
    const node = this.nodes.get(id) as GraphNode;
    this.nodes.delete(id);
    this.steps.delete(node.heapIndex);
    for (const edge of node.edges) {
      const { target } = edge;
      target.edges.delete(edge);
      if (target.edges.size === 0) this.targets.delete(target.id);
    }
    if (node.workflow !== null) {
      this.workflows.delete(id);
      this.dirty.set(id, null);
    }
    const { parent } = node;
    if (parent === null) return;
    parent.members.delete(node);
    parent.waiting.delete(node.waitingIndex);
    this.#admit(parent);
    const { record } = parent;
    const { outcome, cause } = getEnding(task);
    record[outcome]++;
    const isCause =
      (outcome === 'failed' && (record.failed === 1 || record.causedBy === null)) ||
      (outcome === 'cancelled' && record.failed === 0 && record.causedBy === null);
    if (isCause) record.causedBy = cause;
    this.update(parent, { lastFinishedAt: task.status.finishedAt as ClusterTime });
  }

  /** Lets the oldest `maxParallel` elements start. */
  #admit(entry: WorkflowEntry): void {
    const { members, waiting } = entry;
    while (
      waiting.first !== undefined &&
      members.size - waiting.items.length < getMaxParallel(entry)
    )
      this.refresh(waiting.remove() as GraphNode);
  }
}

const getMaxParallel = ({ spec }: WorkflowEntry): number => spec?.array?.maxParallel ?? NEVER;

const toEnd = (task: Task): Target['end'] => ({
  ...getEnding(task),
  seq: task.status.finishedSeq,
  at: task.status.finishedAt as ClusterTime,
});

export function getEdgeState({ node, target: { end }, on }: Edge) {
  if (end === null) return 'waiting';
  if (isMet(on, end.outcome)) return 'met';
  const isFinal = end.outcome === 'succeeded' || end.outcome === 'skipped';
  return isFinal || end.seq > node.retriedSeq ? 'broken' : 'stale';
}

function count(edge: Edge, sign: 1 | -1): void {
  const state = getEdgeState(edge);
  edge.node.readyAt = Math.max(edge.node.readyAt, edge.target.end?.at ?? 0);
  if (state === 'met') return;
  edge.node.unmet += sign;
  if (state !== 'waiting') edge.node[state] += sign;
}

const mustWait = ({ unmet, waitingIndex, parent }: GraphNode): boolean =>
  unmet > 0 || waitingIndex >= 0 || parent?.isOpen === false;

export const isHeld = (node: GraphNode): boolean => node.workflow !== null || mustWait(node);

/** When a dependency or its workflow ends the task; Infinity if neither does. */
export function getEndAt({ broken, stale, graceUntil, parent }: GraphNode): ClusterTime {
  if (broken > 0 || parent?.record.stop != null) return 0;
  return stale > 0 ? graceUntil : NEVER;
}

function getStepAt(node: GraphNode): ClusterTime {
  if (node.workflow === null) return getEndAt(node);
  const { record, members } = node.workflow;
  const { stop } = record;
  const isDone = members.size === 0 && (stop !== null || !(mustWait(node) || node.waitsForKey));
  if (isDone || record.unexpanded > 0 || record.retryFrom !== null) return 0;
  if (stop === null) return getEndAt(node);
  return node.parent?.record.stop?.force === true && stop.force !== true ? 0 : NEVER;
}
