import type { Heap } from './heap.js';
import type { NodeId, Revision, Session, TaskId } from '../../model/ids.js';
import type { ClusterTime } from '../../model/time.js';
import {
  BLANK_TASK,
  type Node,
  NODE_SPEC,
  type NodeState,
  PLACEMENT_OPTIONS,
  type PlacementOptions,
  type Resources,
  type Task,
  type TaskSpec,
  type TaskState,
} from '../../model/model.js';
import { idHash } from './id-hash.js';
import { assignFields, compileComparison } from '../codec/fields.js';

/** A task linked into the state. Never stringify it: the links lead through the whole queue. */
export interface TaskEntry extends Task {
  /** The hash of its id (id-hash.ts). */
  readonly idHash: number;
  readonly schedulingClass: SchedulingClass;
  /** The list or heap that holds it while it is pending. blocked: none (unique-keys.ts). */
  queued: 'no' | 'listed' | 'requeued' | 'delayed' | 'quarantined' | 'blocked';
  previous: QueueItem | null;
  next: QueueItem | null;
  heapIndex: number;
  /** Private to TaskStore. */
  pack: unknown;
  /** Its state in its last entry of the event log (event-recorder.ts); null if it has none. */
  recordedState: TaskState | null;
}

/** What the tasks of a node use. */
export interface NodeLoad {
  /** Resources of its tasks. May exceed the capacity after a registration with less. */
  readonly used: { -readonly [Name in keyof Resources]: number };
  /** Devices that those tasks use, by kind, without zeros. May exceed the node's spec, too. */
  readonly usedDevices: Map<string, number>;
}

export interface NodeEntry extends Node, NodeLoad {
  /** Its assigned and running tasks, in order of epoch. */
  assigned: Map<TaskId, TaskEntry>;
  /** Its state in its last entry of the event log (event-recorder.ts); null if it has none. */
  recordedState: NodeState | null;
}

/** label -> value -> nodes. */
export type LabelIndex = Map<string, Map<string, Set<NodeEntry>>>;

/**
 * Pending tasks, arranged so that a backlog of a million needs no scan. Tasks with the same
 * requirements share a scheduling class, so whether a node fits is checked once for all of them. A
 * scheduling class has a PriorityQueue for each priority. A priority queue holds its tasks in order
 * of queuedSeq: a linked list, and a heap for tasks that return after the list has grown beyond
 * them. Delayed tasks are in one heap for the whole cluster, and so are tasks that must run alone.
 */
export interface Queues {
  readonly classes: Map<string, SchedulingClass>;
  /** The scheduling class of the last submitted task. PERF: the next one usually has the same. */
  latest: SchedulingClass | null;
  /** Scheduling classes with a task that may be placed now. */
  readonly active: Set<SchedulingClass>;
  /** Tasks with a delay or in backoff, the earliest end first. */
  readonly delayed: TaskHeap;
  /** Whether some delayed tasks are already due, because one batch moves only a limited number. */
  hasDueBacklog: boolean;
  /** Tasks that may be placed now, but only on an empty node (commands/quarantine.ts). */
  readonly quarantined: TaskHeap;
  /** The leader's scheduler; null on other managers. */
  observer: PlacementObserver | null;
}

/** Is told what to read again. Called in the middle of a change, so it must not read the state. */
export interface PlacementObserver {
  classChanged(schedulingClass: SchedulingClass): void;
  nodeChanged(node: NodeEntry): void;
}

/** The part of a task's `run` that matters for placement. */
export type RunKind =
  | { readonly type: 'exec' }
  | { readonly type: 'container' }
  | { readonly type: 'handler'; readonly name: string };

/** What a task needs of its node. */
export interface Requirements extends PlacementOptions {
  readonly run: RunKind;
}

export interface SchedulingClass extends Requirements {
  readonly key: string;
  /** The number of unfinished tasks with this scheduling class. It is deleted with the last one. */
  tasks: number;
  /** The number of tasks in `priorityQueues`. */
  placeable: number;
  /** The highest priority first. A priority queue is empty only if it is the only one. */
  readonly priorityQueues: PriorityQueue[];
}

export interface PriorityQueue {
  priority: number;
  first: QueueItem | null;
  last: QueueItem | null;
  readonly requeued: TaskHeap;
}

/** An element in the list of a priority queue. */
export type QueueItem = TaskEntry | TaskRange;

/** Consecutive tasks of a priority queue, as one element. Only TaskStore links or unlinks it. */
export interface TaskRange {
  readonly queued: 'range';
  readonly schedulingClass: SchedulingClass;
  /** Returns copies. */
  tasks(): Task[];
  count: number;
  /** The queuedSeq of the last of them. */
  queuedSeq: number;
  previous: QueueItem | null;
  next: QueueItem | null;
}

/** Keeps `heapIndex` of its tasks up to date. */
export type TaskHeap = Heap<TaskEntry>;

const sharesPlacementOptions = compileComparison(PLACEMENT_OPTIONS);

/** The spec with the scheduling class's own objects as its placement options, to save memory. */
export const shareOptions = (spec: TaskSpec, schedulingClass: SchedulingClass): TaskSpec =>
  sharesPlacementOptions(spec, schedulingClass)
    ? spec
    : assignFields<PlacementOptions, TaskSpec>({ ...spec }, PLACEMENT_OPTIONS, schedulingClass);

export function createTaskEntry(
  spec: TaskSpec,
  idHash: number,
  schedulingClass: SchedulingClass,
  queuedSeq: number,
  at: ClusterTime,
  index: Revision,
): TaskEntry {
  return {
    ...BLANK_ENTRY,
    spec,
    submittedAt: at,
    submittedRevision: index,
    revision: index,
    queuedSeq,
    idHash,
    schedulingClass,
  };
}

/** Makes an entry from a stored task, as it was submitted. It is in no queue or store yet. */
export function toTaskEntry(stored: Task, schedulingClass: SchedulingClass): TaskEntry {
  const spec = shareOptions(stored.spec, schedulingClass);
  const task = createTaskEntry(
    spec,
    idHash(spec.id),
    schedulingClass,
    stored.queuedSeq,
    stored.submittedAt,
    stored.submittedRevision,
  );
  task.recordedState = stored.state;
  return task;
}

const NO_CLASS: SchedulingClass = {
  key: '',
  ...PLACEMENT_OPTIONS,
  run: { type: 'exec' },
  tasks: 0,
  placeable: 0,
  priorityQueues: [],
};
const BLANK_ENTRY: TaskEntry = {
  ...BLANK_TASK,
  idHash: 0,
  schedulingClass: NO_CLASS,
  queued: 'no',
  previous: null,
  next: null,
  heapIndex: -1,
  pack: null,
  recordedState: null,
};

export const createNodeEntry = (node: Node, recordedState: NodeState | null): NodeEntry => ({
  ...BLANK_NODE,
  ...node,
  used: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
  usedDevices: new Map(),
  assigned: new Map(),
  recordedState,
});
const BLANK_NODE: NodeEntry = {
  ...NODE_SPEC,
  id: '' as NodeId,
  state: 'ready',
  draining: false,
  incarnation: '',
  session: 0 as Session,
  registeredAt: 0,
  updatedAt: 0,
  revision: 0 as Revision,
  used: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
  usedDevices: new Map(),
  assigned: new Map(),
  recordedState: null,
};
