/*
 * The objects that represent tasks, nodes, queues and groups in memory. Such an *entry* has the
 * stored fields of its model type, plus the links and counters that make scheduling fast. Those
 * additions are not stored, and a restart derives them again. waiting-tasks.ts explains where tasks
 * wait.
 *
 * Tasks with the same requirements form a *scheduling class*. Users can also divide a queue into
 * *groups*, such as one for each tenant. The tasks of one group in one class form a *lane*. A
 * `heapIndex` is the object's position in the heap that holds it, or -1 if it is in none.
 */

import type { NodeId, Revision, Session, TaskId } from '../../model/ids.ts';
import { NODE_SPEC, type Node, type NodeState } from '../../model/node.ts';
import type {
  GroupRecord,
  Halt,
  QueuePatch,
  QueueRecord,
  QueueSettings,
  RateBucket,
} from '../../model/queue.ts';
import type { Amounts } from '../../model/services/replica-places.ts';
import type { PlacementOptions, Resources, SharedOptions, Task } from '../../model/task.ts';
import type { TaskKind } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { RunKind } from '../../model/worker-features.ts';
import type { StartShares } from './queues/start-shares.ts';
import type { WaitTimes } from './queues/wait-times.ts';
import type { Heap } from './util/heap.ts';
import type { StickyMap } from './util/sticky-map.ts';

/** Where a task waits. */
interface Position {
  readonly schedulingClass: SchedulingClass;
  /** Which list or heap holds the pending task. A `blocked` task is in none (unique-keys.ts). */
  queued: 'no' | 'listed' | 'requeued' | 'grouped' | 'delayed' | 'quarantined' | 'blocked';
  /** null if the task has no group. */
  lane: Lane | null;
  heapIndex: number;
}

/**
 * A task linked into the state. Never stringify it: the links lead through the whole queue.
 * PERF: each field takes 8 MB in a backlog of a million. So the `listed` tasks of a scheduling
 * class, which are in no lane and no heap, share one Position.
 */
export class TaskEntry implements Task, Position {
  readonly id: Task['id'];
  readonly run: Task['run'];
  readonly input: Task['input'];
  readonly options: Task['options'];
  /** The options that differ from task to task, such as labels. `options` is shared with others. */
  readonly own: Task['own'];
  readonly status: Task['status'];
  readonly submitted: Task['submitted'];
  /** The task's position in the order of submission. */
  readonly queuedSeq: number;
  /** The task's neighbours in its priority queue or, if it has a group, among the group's tasks. */
  previous: TaskEntry | null = null;
  next: TaskEntry | null = null;
  /** Private to TaskStore. */
  nextInPack: TaskEntry | null = null;
  #position: Position;

  constructor(
    task: Task,
    schedulingClass: SchedulingClass,
    options: SharedOptions,
    own: Task['own'],
  ) {
    this.id = task.id;
    this.run = schedulingClass.run.type === 'handler' ? schedulingClass.run : task.run;
    this.input = task.input;
    this.options = options;
    this.own = own;
    this.status = task.status;
    this.submitted = task.submitted;
    this.queuedSeq = task.queuedSeq;
    this.#position = { schedulingClass, queued: 'no', lane: null, heapIndex: -1 };
  }

  get schedulingClass(): SchedulingClass {
    return this.#position.schedulingClass;
  }

  get queued(): Position['queued'] {
    return this.#position.queued;
  }

  /** While this is `listed`, the position is shared, so `lane` and `heapIndex` must not be set. */
  set queued(queued: Position['queued']) {
    const { schedulingClass, queued: before } = this.#position;
    if (queued === 'listed') {
      schedulingClass.listedPosition ??= { schedulingClass, queued, lane: null, heapIndex: -1 };
      this.#position = schedulingClass.listedPosition;
    } else if (before === 'listed') {
      // The old position is shared with other tasks, so it must not be changed.
      this.#position = { schedulingClass, queued, lane: null, heapIndex: -1 };
    } else {
      this.#position.queued = queued;
    }
  }

  get lane(): Lane | null {
    return this.#position.lane;
  }

  set lane(lane: Lane | null) {
    this.#position.lane = lane;
  }

  get heapIndex(): number {
    return this.#position.heapIndex;
  }

  set heapIndex(index: number) {
    this.#position.heapIndex = index;
  }
}

/** What the tasks of a node use. */
export interface NodeLoad {
  /** The resources in use. They can exceed the capacity if the node registers again with less. */
  readonly used: { -readonly [Name in keyof Resources]: number };
  /** The devices in use, by kind, without zeros. They too can exceed what the node offers. */
  usedDevices: Map<string, number>;
  /** The writers of each volume, weighted as in nodes/placement.ts, without zeros. */
  usedVolumes: Map<string, number>;
  /** How many of the node's tasks each handler has; null if the node limits no handler. */
  usedHandlers: Map<string, number> | null;
}

/**
 * Room on a node that belongs to a service's places, but that no instance of the service uses now.
 */
export interface KeptRoom {
  readonly serviceId: string;
  readonly room: Amounts;
  /** The part of `room` for which the service need not wait. */
  readonly free: Amounts;
}

export interface NodeEntry extends Node, NodeLoad {
  /**
   * Sorted by service, or null if no room is kept. Each change replaces the array
   * (reserved-room.ts).
   */
  kept: readonly KeptRoom[] | null;
  /**
   * A reference to the state's `Services.applicationNodes`, for the checks of nodes/placement.ts.
   */
  applicationNodes: ReadonlyMap<string, NodeId | null>;
  /** A reference to the state's `Secrets.available`, for the checks of nodes/placement.ts. */
  availableSecrets: ReadonlySet<string>;
  /** Its assigned and running tasks, in order of epoch. */
  readonly assigned: Map<TaskId, TaskEntry>;
  /** The names of the volumes that its worker has declared, and that the state has on this node. */
  readyVolumes: readonly string[];
  /** The node's state in its last event (events/recorder.ts), or null if it has no event yet. */
  recordedState: NodeState | null;
}

/** label -> value -> nodes. */
export type LabelIndex = Map<string, Map<string, Set<NodeEntry>>>;

/** All queues, and the indexes of their pending tasks (waiting-tasks.ts). */
export interface Queues {
  /** The queues that have settings, sharers, a hold (see `heldUntil`) or unfinished jobs. */
  readonly byName: Map<string, QueueEntry>;
  /** The queues of unfinished workflows and instances, by `schedulingQueueOf` (model/queue.ts). */
  readonly internal: Map<string, QueueEntry>;
  /** The size of all queues, scheduling classes, groups and lanes (sizes.ts). */
  bytes: number;
  /** The round-robin counter, increased by each start. Not stored, as no outcome depends on it. */
  turn: number;
  /** Whether the rule `sharedGroups` is in effect (queues/shared-groups.ts). */
  sharesGroups: boolean;
  /** The queues and groups that the current batch has changed. Empty between batches. */
  readonly touched: Set<QueueEntry>;
  readonly touchedGroups: GroupEntry[];
  /** The queues and groups that a rate limit or a postponement closes until their `wakeAt`. */
  readonly throttled: Heap<QueueEntry>;
  readonly throttledGroups: Heap<GroupEntry>;
  /** Groups without tasks. Each is dropped at `wakeAt`, when its hold and rate limit are over. */
  readonly idleGroups: Heap<GroupEntry>;
  /** Records to write or, with null, to delete: queues by name, groups by record key. */
  readonly dirty: Map<string, QueueRecord | null>;
  readonly dirtyGroups: Map<string, GroupRecord | null>;
  readonly dirtyHalts: Map<TaskId, Halt | null>;
  /** The failed tasks that keep the later tasks of their ordered groups from starting. */
  readonly halts: Map<TaskId, HaltEntry>;
  /** The tasks that must not be purged, each with the number of halts that need it. */
  readonly keptByHalts: Map<TaskId, number>;
  readonly classes: StickyMap<string, SchedulingClass>;
  /** The scheduling class of the last submitted task. PERF: the next one usually has the same. */
  latest: SchedulingClass | null;
  /** Scheduling classes with a task that may be placed now. */
  readonly active: Set<SchedulingClass>;
  /** The scheduling classes whose tasks mount volumes. */
  readonly volumeClasses: Set<SchedulingClass>;
  /** Tasks with a delay or in backoff, the earliest end first. */
  readonly delayed: TaskHeap;
  /** When the queued tasks with links were released. Only for metrics: replicas may differ. */
  readonly releasedAt: Map<TaskId, ClusterTime>;
  /** Whether some delayed tasks are already due, because one batch moves only a limited number. */
  hasDueBacklog: boolean;
  /** Tasks that may be placed now, but only on an empty node (commands/tasks/quarantine.ts). */
  readonly quarantined: TaskHeap;
  /** The leader's scheduler; null on other managers. */
  observer: PlacementObserver | null;
}

/**
 * Is notified of changes that affect placement. It is called in the middle of a change, so it must
 * not read the state.
 */
export interface PlacementObserver {
  /**
   * A task may keep its last attempt away from a failing node for some time. This is when the next
   * such exclusion ends, or Infinity if there is none.
   */
  readonly exclusionEndsAt: ClusterTime;
  classChanged(schedulingClass: SchedulingClass): void;
  nodeChanged(node: NodeEntry): void;
  /** An application's tasks may run on other nodes than before, although no node has changed. */
  applicationMoved(): void;
  /** Tasks may exclude other nodes than before, because an instance has begun. */
  exclusionsChanged(): void;
  /** A limit or pause of the queue may have ended; null stands for all queues. */
  queueOpened(name: string | null): void;
}

/** What queues and groups have in common. */
interface LimitedEntry {
  readonly name: string;
  /** How many attempts of the queue or group are on nodes. */
  active: number;
  /** The state of the rate limit, or null if no start has been charged to it. */
  bucket: RateBucket | null;
  /** No task starts before this time; 0 if it is not postponed. */
  heldUntil: ClusterTime;
  /** When the entry is due in `throttled`, `throttledGroups` or `idleGroups`. */
  wakeAt: ClusterTime;
  heapIndex: number;
}

export interface QueueEntry extends LimitedEntry {
  /** The kind of all its tasks. */
  readonly kind: TaskKind;
  /** The object QUEUE_SETTINGS itself if the queue has none of its own. */
  settings: QueueSettings;
  /** The queue that `settings.limitedBy` names, or null (queues/shared-limits.ts). */
  limiter: QueueEntry | null;
  /** null unless other queues name this queue in `limitedBy`. */
  sharing: Sharing | null;
  /** The settings that an update has set last (model/queues/updated-settings.ts), or null. */
  updates: QueuePatch | null;
  /** The slots of its active attempts. */
  slots: number;
  /** The value of `Queues.turn` when the queue last started a task. The lowest turn goes first. */
  turn: number;
  /**
   * The round robin of the queue's groups. `turn` is the turn of the last start. `newTurn` is the
   * turn that a group gets when a task becomes due after the group had none.
   */
  readonly round: { turn: number; newTurn: number; busyGroups: number };
  /** Tasks without a group take their turns as one group. */
  readonly ungrouped: GroupTurn;
  /** The halts of each halted group, in the group's order. Halts outlast the group's GroupEntry. */
  readonly halts: Map<string, Heap<HaltEntry>>;
  /**
   * `scheduled`, `backoff` and `suspended` are part of `pending`. `retryBackoff` is the part of
   * `backoff` that follows a failure, and not a postponement.
   */
  readonly counts: Record<
    'pending' | 'assigned' | 'running' | 'scheduled' | 'backoff' | 'suspended' | 'retryBackoff',
    number
  >;
  /** Its jobs that wait for a retry (queues/retrying.ts), and how many of them each group has. */
  readonly retrying: Set<TaskEntry>;
  readonly retryingByGroup: Map<string, number>;
  /** The pending tasks that wait neither for a time nor for another task. */
  readonly due: WaitTimes;
  readonly classes: Set<SchedulingClass>;
  readonly groups: Map<string, GroupEntry>;
  /** The groups whose limits or order hold back due tasks, in the order in which that began. */
  readonly heldGroups: Set<GroupEntry>;
  /** The groups that have a `pausedAt`, or whose limiter has one. */
  readonly pausedGroups: Set<GroupEntry>;
}

/** What a queue knows about the queues that share its limit. Not stored. */
export interface Sharing {
  /** Never empty. The order differs after a restart. */
  readonly sharers: Set<QueueEntry>;
  /** How many attempts of the sharers are on nodes. */
  active: number;
  readonly shares: StartShares;
}

/** What a group knows about the groups that share its limits. Not stored. */
export interface GroupSharing {
  /** Never empty. The order differs after a restart. */
  readonly sharers: GroupEntry[];
  /** How many attempts of the sharers are on nodes. */
  active: number;
  /** null until several queues have competed for the group's starts. */
  shares: StartShares | null;
  /** The value of `Queues.turn` when the group's limit opened, or null while it is closed. */
  openedAtTurn: number | null;
}

/** The place of a group in the round of its queue (queues/groups.ts). Not stored. */
export interface GroupTurn {
  /** The lowest goes first. */
  turn: number;
  /** The number of its tasks that wait only for a node or a limit. */
  due: number;
  /** Whether the group has started a task, and has had due tasks ever since. */
  isBusy: boolean;
}

export interface GroupEntry extends LimitedEntry, GroupTurn {
  readonly queue: QueueEntry;
  /** When a user paused the group, or null. A paused group is kept even if it has no tasks. */
  pausedAt: ClusterTime | null;
  /** The group whose limits and pause apply to this group too (queues/shared-groups.ts), or null. */
  limiter: GroupEntry | null;
  /** null unless this group is the limiter of other groups. */
  sharing: GroupSharing | null;
  /** The list of its unfinished tasks, in order of `groupSeqOf`. */
  first: TaskEntry | null;
  last: TaskEntry | null;
  /**
   * The task that a retry last returned to its old place in the list. PERF: the next retried task
   * usually belongs nearby, so the search starts here.
   */
  returned: TaskEntry | null;
  readonly lanes: Map<SchedulingClass, Lane>;
  /** Whether the group is in `Queues.touchedGroups`. */
  touched: boolean;
  /** The heap of timers that holds this group, if any. */
  timers: Heap<GroupEntry> | null;
}

export interface HaltEntry {
  readonly halt: Halt;
  readonly queue: QueueEntry;
  heapIndex: number;
}

/** The priority and age of the next task, and the turn of its group or queue. */
export interface TurnRank {
  priority: number;
  turn: number;
  /** The next task's position in the queue, which a postponement can move (`placeOf`). */
  queuedSeq: number;
}

/** The unfinished tasks of one group in one scheduling class. It is deleted with the last one. */
export interface Lane extends TurnRank {
  readonly group: GroupEntry;
  readonly schedulingClass: SchedulingClass;
  tasks: number;
  readonly due: TaskHeap;
  /** How many tasks in `due` are held back by the group's limits or ordering. */
  held: number;
  /** Its index in `openLanes`, or -1. */
  heapIndex: number;
}

/** What a task needs of its node. Every TaskSpec is one. */
export interface Requirements {
  readonly run: RunKind;
  readonly options: PlacementOptions &
    Pick<SharedOptions, 'queue' | 'kind' | 'pinnedNodeId' | 'serviceId' | 'application'>;
}

/** The unfinished tasks that have the same requirements, and so fit onto the same nodes. */
export interface SchedulingClass extends Requirements {
  readonly key: string;
  /** The name of the queue. A spec may leave it empty (`queueOf`), but a class never does. */
  readonly queue: string;
  /**
   * The queue in which the tasks wait. For jobs it is named `queue`, and otherwise it is internal.
   */
  readonly queueEntry: QueueEntry;
  /** The lanes whose group may start a task. */
  readonly openLanes: Heap<Lane>;
  /** How many of the `placeable` tasks are held back by the limits or ordering of their groups. */
  heldByGroup: number;
  /** The number of unfinished tasks with this scheduling class. It is deleted with the last one. */
  tasks: number;
  /** The number of due tasks in `priorityQueues` and lanes, even if a limit holds them back. */
  placeable: number;
  /**
   * The highest priority comes first. An empty priority queue is kept only if there is no other.
   */
  readonly priorityQueues: PriorityQueue[];
  /** Private to TaskEntry. */
  listedPosition: Position | null;
}

/** The due tasks of one scheduling class that have the same priority, and no group. */
export interface PriorityQueue {
  priority: number;
  first: TaskEntry | null;
  last: TaskEntry | null;
  /** The tasks that did not belong at the end of the list, such as old tasks that are retried. */
  readonly requeued: TaskHeap;
}

/** Keeps `heapIndex` of its tasks up to date. */
export type TaskHeap = Heap<TaskEntry>;

/** Makes the entry of a node. The fields that `node` lacks get the values of a new, ready node. */
export const createNodeEntry = (
  node: Partial<Node>,
  recordedState: NodeState | null,
): NodeEntry => ({
  ...BLANK_NODE,
  ...node,
  used: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
  usedDevices: new Map(),
  usedVolumes: new Map(),
  assigned: new Map(),
  usedHandlers: node.capabilities?.concurrency === undefined ? null : new Map(),
  recordedState,
});
const BLANK_NODE: NodeEntry = {
  ...NODE_SPEC,
  id: '' as NodeId,
  state: 'ready',
  queues: undefined,
  draining: false,
  drainDeadline: 0,
  failureRates: [],
  recoveries: undefined,
  crashes: undefined,
  usedHandlers: null,
  incarnation: '',
  session: 0 as Session,
  registeredAt: 0,
  updatedAt: 0,
  revision: 0 as Revision,
  used: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
  usedDevices: new Map(),
  usedVolumes: new Map(),
  readyVolumes: [],
  kept: null,
  applicationNodes: new Map(),
  availableSecrets: new Set(),
  assigned: new Map(),
  recordedState: null,
};
