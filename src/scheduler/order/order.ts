/*
 * Decides which waiting task the scheduler places next. Suppose that 250 video tasks fill all
 * slots, and then a mail task arrives in another queue. If tasks were placed by age, the mail would
 * come last. Instead, the mail gets the next free slot, because its queue is not using any slots.
 *
 * Two tasks are compared by these rules, and the first rule that tells them apart decides:
 *
 * 1. Instances of services go before jobs, so that a backlog of jobs cannot starve a service.
 * 2. The task with the higher priority goes first, whichever queue it is in.
 * 3. The queue that uses the fewest slots in proportion to its weight goes first. Queues that are
 *    equal in this respect take turns. Queues that share a rate limit may be compared by their
 *    starts instead (shared-limits.ts), and so may queues that share a group's limit
 *    (shared-groups.ts).
 * 4. Within that queue, the group whose turn it is goes first (cluster/state/queues/groups.ts).
 * 5. Within that group, the older task goes first.
 *
 * To find the next task, we keep a heap of queues. Each queue has a heap of groups, and each group
 * has a heap of *streams*. A stream holds the tasks of one group that belong to one class, which
 * means that they have the same requirements. The state keeps those tasks in a *lane*, and the
 * order turns a lane into a stream only when the lane could have the next task.
 *
 * When a task is placed, `take` charges its queue and group for the task's slots, for one turn, and
 * for one start under their limits. The order therefore changes during a scheduling pass. Skipping
 * a task charges nothing.
 *
 * - A task that is held back by a pause or a limit is never offered, whatever its priority.
 * - Batches that are proposed but not yet applied count as far as in-flight.ts can predict their
 *   effects.
 * - An order works on its own copies of all counters, so the cluster's state must not change while
 *   the order is in use.
 *
 * Rule 3 is known as weighted max-min fairness, applied to slots. docs/guides/queues.md#fairness
 * explains these rules for users.
 */

import type {
  GroupEntry,
  GroupTurn,
  Lane,
  QueueEntry,
  Requirements,
  SchedulingClass,
  TaskEntry,
  TurnRank,
} from '../../cluster/state/entries.ts';
import {
  findHalt,
  newcomerTurn,
  ranksFirst,
  TURN_INCREMENT,
  urgentFirst,
} from '../../cluster/state/queues/groups.ts';
import { isPaused } from '../../cluster/state/queues/paused.ts';
import {
  findSharedGroup,
  findSharedLimit,
  listLinkedGroups,
  sharesGroup,
} from '../../cluster/state/queues/shared-limits.ts';
import { ungroupedTasks } from '../../cluster/state/queues/start-order.ts';
import { fairSlots, findQueue, isInOrderedGroup } from '../../cluster/state/queues/table.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { Heap, setHeapIndex } from '../../cluster/state/util/heap.ts';
import type { TaskId } from '../../model/ids.ts';
import {
  getGroupLimits,
  hasGroupLimits,
  QUEUE_SETTINGS,
  type QueueSettings,
  schedulingQueueOf,
} from '../../model/queue.ts';
import { countAllowed } from '../../model/queues/rate-limit.ts';
import { placeOf, type TaskSpec } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { InFlight } from '../in-flight/in-flight.ts';
import { groupByRequirements, inOrder, type WaitingTask } from '../in-flight/new-tasks.ts';
import {
  foreseeTurns,
  type QueueChanges,
  sumChanges,
  type UsageChange,
} from '../in-flight/queue-changes.ts';
import type { NodeIndex } from '../nodes/node-index.ts';
import { copyGroupLimit, type SharedGroupLimit } from './shared-groups.ts';
import { type LimiterChange, SharedLimit, sumSharedChanges } from './shared-limits.ts';

/** The task to place next. Valid until the order changes. */
export interface NextTask {
  readonly task: WaitingTask;
  /** The same object for all tasks of a class: the class itself, or a spec for new tasks. */
  readonly requirements: Requirements;
  /** null for a task from `addArrivals`. */
  readonly schedulingClass: SchedulingClass | null;
}

/** The tasks of one class and one group. */
interface Stream extends NextTask {
  task: WaitingTask;
  readonly rest: Iterator<WaitingTask, unknown>;
}

/**
 * Goes through the open lanes of a class that have not been turned into streams yet. `lane` is the
 * first of those lanes by rank.
 */
interface LaneCursor {
  lane: Lane;
  readonly rest: Iterator<Lane, void>;
}

/**
 * A group or queue during the pass. `priority` and `queuedSeq` are the priority and the place in
 * line of its next task. The lower `turn` goes first, and each start gives it the highest turn.
 */
interface Contender extends TurnRank {
  /** How many more starts the limits of the group or queue allow. */
  allowed: number;
  /** The position in the heap of ready groups or queues, or -1 while it has nothing to start. */
  heapIndex: number;
}

interface PassGroup extends Contender {
  readonly queue: PassQueue;
  /** null unless the group shares a limit with the groups of its name in other queues. */
  readonly rivals: GroupRivals | null;
  readonly streams: Heap<Stream>;
  /** A task whose success is in flight. In an ordered group, the task behind it may start. */
  readonly succeeded: TaskId | null;
}

interface PassQueue extends Contender {
  readonly name: string;
  /** Undefined if the submit of the queue's first task has not been applied yet. */
  readonly entry: QueueEntry | undefined;
  readonly hasInstances: boolean;
  readonly settings: QueueSettings;
  /** The slots that the queue uses, for rule 3. */
  slots: number;
  /** The groups that the pass has looked at. Tasks without a group count as the group ''. */
  readonly groups: Map<string, PassGroup>;
  /** The predicted turns of the groups that batches in flight change. */
  readonly turns: ReadonlyMap<string, GroupTurn>;
  /** The groups that have a task, and may start it. */
  readonly ready: Heap<PassGroup>;
  readonly cursors: Heap<LaneCursor>;
  /** null unless the queue shares a limit with other queues. */
  readonly rivals: Rivals | null;
  /** The index in `rivals.ready`, or -1. */
  rivalIndex: number;
  /** Where the queue's next start is among the starts of its rivals (start-shares.ts). */
  position: number;
}

/** The queues that share one limit. Only the first of them is in the heap of all ready queues. */
interface Rivals {
  readonly limiter: QueueEntry;
  readonly limit: SharedLimit;
  readonly ready: Heap<PassQueue>;
  readonly groups: Map<string, GroupRivals>;
}

/** The groups of one name that share a limit, as far as the pass has looked at them. */
interface GroupRivals {
  readonly limit: SharedGroupLimit;
  readonly groups: PassGroup[];
  /** Whether the lanes of all of the limit's contenders have been turned into streams. */
  areLanesRead: boolean;
}

/**
 * An order considers at most this many groups whose rate limit has opened since the last batch.
 * Further such groups wait until the next batch has indexed them.
 */
const MAX_EARLY_GROUPS = 64;

const hasLimits = (settings: QueueSettings): boolean =>
  (settings.concurrency ?? settings.rateLimit) !== null || hasGroupLimits(settings);

const streamFirst = (a: Stream, b: Stream): boolean => urgentFirst(a.task, b.task);
const cursorFirst = (a: LaneCursor, b: LaneCursor): boolean => ranksFirst(a.lane, b.lane);

function queueFirst(a: PassQueue, b: PassQueue): boolean {
  if (a.hasInstances !== b.hasInstances) return a.hasInstances;
  if (a.priority !== b.priority) return a.priority > b.priority;

  // This compares the slots per weight, without a division.
  const usageDifference = a.slots * b.settings.weight - b.slots * a.settings.weight;
  return usageDifference === 0 ? ranksFirst(a, b) : usageDifference < 0;
}

function fewestStartsFirst(a: PassQueue, b: PassQueue): boolean {
  const positionDecides = a.priority === b.priority && a.position !== b.position;
  return positionDecides ? a.position < b.position : ranksFirst(a, b);
}

function setRivalIndex(queue: PassQueue, index: number): void {
  queue.rivalIndex = index;
}

/** Whether the queue's own limits and its shared limit allow another start. */
const mayStart = ({ allowed, rivals }: PassQueue): boolean =>
  allowed > 0 && (rivals === null || rivals.limit.isOpen);

/**
 * PERF: the cost is O(classes added + tasks in flight + log n for each task), no matter how many
 * tasks are held back.
 */
export class TaskOrder {
  readonly #state: ClusterState;
  readonly #inFlight: InFlight;
  readonly #changes: readonly QueueChanges[];
  readonly nowMs: ClusterTime;
  readonly #queues = new Map<string, PassQueue>();
  readonly #ready = new Heap<PassQueue>(queueFirst, setHeapIndex);
  /** The added classes, and whether each was skipped. */
  readonly #isSkippedByClass = new Map<Requirements, boolean>();
  /** Closed lanes that reports in flight, or the time since the last batch, may open. */
  readonly #freedLanes: ReadonlyMap<SchedulingClass, readonly Lane[]>;
  readonly #prefetched: ReadonlyMap<string, number> | null;
  readonly #nodes: NodeIndex | null;
  /** By the queue that has the limit. PERF: both maps stay null unless a queue shares a limit. */
  #rivals: Map<QueueEntry, Rivals> | null = null;
  #sharedChanges: ReadonlyMap<QueueEntry, LimiterChange> | null = null;
  /** The lanes of shared groups that have a stream, which a cursor must not add again. */
  #sharedLanes: Set<Lane> | null = null;
  /**
   * The queues whose next task has changed because another queue has used up a shared group's limit.
   * Whoever feeds the order empties this list.
   */
  readonly changedQueues: string[] = [];
  /** The highest turn so far. It begins beyond the turns of the starts in flight. */
  #turn: number;

  /**
   * `prefetched` says, for each queue, how many of its tasks are waiting on nodes and use no slot
   * yet. Without `nodes`, the order assumes that the cluster is full, so that no shared rate binds.
   */
  constructor(
    state: ClusterState,
    inFlight: InFlight,
    nowMs: ClusterTime,
    prefetched: ReadonlyMap<string, number> | null = null,
    nodes: NodeIndex | null = null,
  ) {
    this.#nodes = nodes;
    this.#prefetched = prefetched;
    this.#state = state;
    this.#inFlight = inFlight;
    this.#changes = inFlight.queueChanges();
    this.nowMs = nowMs;
    this.#freedLanes = this.#findFreedLanes();
    const starts = this.#changes.reduce((sum, batch) => sum + batch.starts, 0);
    this.#turn = state.queues.turn + TURN_INCREMENT * starts;
  }

  /** Whether the queue may start another task in this pass. */
  isOpen(queueName: string): boolean {
    return mayStart(this.#getQueue(queueName));
  }

  /**
   * Adds the due tasks of a class. They come from three sources: the tasks without a group, the
   * *open* lanes, whose groups may start a task, and the lanes that are about to open. A class may
   * be added at any time during a pass, and adding it again does nothing.
   */
  add(schedulingClass: SchedulingClass): void {
    const queue = this.#getQueue(schedulingClass.queueEntry.name);
    if (!mayStart(queue) || this.#isSkippedByClass.has(schedulingClass)) return;
    this.#isSkippedByClass.set(schedulingClass, false);

    const { priorityQueues, openLanes } = schedulingClass;
    const freed = this.#freedLanes.get(schedulingClass) ?? [];
    if (priorityQueues.length > 0)
      this.#addStream(queue, ungroupedTasks(schedulingClass), schedulingClass, schedulingClass);
    if (openLanes.first !== undefined) {
      const rest = openLanes.sorted();
      queue.cursors.push({ lane: rest.next().value as Lane, rest });
    }
    for (const lane of freed) this.#addLane(queue, lane);

    this.#rankQueue(queue);
  }

  /** Adds the classes with a lane that is about to open. */
  addFreed(): void {
    for (const schedulingClass of this.#freedLanes.keys()) this.add(schedulingClass);
  }

  /**
   * Whether a task of this rank would be the queue's next task. For a task without a group,
   * `rank.turn` is ignored.
   */
  wouldLead(queueName: string, rank: TurnRank, isGrouped: boolean): boolean {
    const queue = this.#getQueue(queueName);
    const next = queue.ready.first;
    if (!mayStart(queue)) return false;
    if (next === undefined) return true;
    return ranksFirst(isGrouped ? rank : { ...rank, turn: this.#getGroup(queue, '').turn }, next);
  }

  /** Adds the tasks that batches in flight submit or release. Call once. */
  addArrivals(arrivals: WaitingTask[]): void {
    for (const { requirements, tasks } of groupByRequirements(this.#selectStartable(arrivals))) {
      const queue = this.#getQueue(schedulingQueueOf(requirements));
      if (!mayStart(queue)) continue;
      for (const members of Map.groupBy(tasks, (task) => task.own.group).values())
        this.#addStream(queue, inOrder(this.#state, members), requirements, null);
      this.#rankQueue(queue);
    }
  }

  /** In an ordered group, only the first arrival can start, and only if no older task remains. */
  #selectStartable(arrivals: readonly WaitingTask[]): WaitingTask[] {
    const seen = new Set<PassGroup>();
    return arrivals.filter((task) => {
      if (!isInOrderedGroup(this.#state.queues, task)) return true;

      const queue = this.#getQueue(schedulingQueueOf(task));
      const group = this.#getGroup(queue, task.own.group);
      if (seen.has(group)) return false;
      seen.add(group);

      // A *halt* is a failed task that blocks the rest of its ordered group.
      if (queue.entry?.halts.has(task.own.group)) return false;
      const last = queue.entry?.groups.get(task.own.group)?.last;
      return last == null || last.id === group.succeeded;
    });
  }

  /** The next task, or null. `take`, `skipTask` and `skipClass` refer to it. */
  peek(): NextTask | null {
    return this.#findNextGroup()?.streams.first ?? null;
  }

  #findNextGroup(): PassGroup | undefined {
    const leader = this.#ready.first?.ready.first;
    // Without nodes, the order assumes that slots are scarce, so no group's limit binds.
    if (leader?.rivals == null || this.#nodes === null) return leader;
    const { rivals } = leader;
    if (rivals.limit.contenders.length === 0) return leader;
    if (rivals.areLanesRead) return this.#chooseRival(leader, rivals);

    rivals.areLanesRead = true;
    for (const { queue: entry, lanes } of rivals.limit.contenders) {
      const queue = this.#getQueue(entry.name);
      for (const lane of lanes.values()) this.#addLane(queue, lane);
      this.#rankQueue(queue);
    }
    return this.#findNextGroup();
  }

  /** Of the groups that share the leader's limit and could start instead, the one whose turn it is. */
  #chooseRival(leader: PassGroup, { limit, groups }: GroupRivals): PassGroup {
    const getPosition = ({ queue }: PassGroup): number =>
      limit.shares.getPosition(queue, leader.priority);

    let chosen = leader;
    for (const group of groups) {
      while (this.#dropSkippedStream(group));
      const canStart = group.heapIndex >= 0 && mayStart(group.queue);
      const isRival = canStart && group.priority === leader.priority;
      if (isRival && getPosition(group) < getPosition(chosen)) chosen = group;
    }
    return chosen;
  }

  /** Removes the group's first stream if its class was skipped, and returns whether it was. */
  #dropSkippedStream(group: PassGroup): boolean {
    const stream = group.streams.first;
    if (stream === undefined || !this.#isSkippedByClass.get(stream.requirements)) return false;
    group.streams.remove();
    rankGroup(group);
    return true;
  }

  /** Uses up one start of the group's shared limit. The last start closes the group in all queues. */
  #chargeRivals({ rivals }: PassGroup): void {
    if (rivals === null) return;
    rivals.limit.allowed--;
    if (rivals.limit.allowed !== 0) return;

    for (const group of rivals.groups) {
      group.allowed = 0;
      rankGroup(group);
      this.#rankQueue(group.queue);
      this.changedQueues.push(group.queue.name);
    }
  }

  /** Records that the next task was placed: charges its queue and group, and moves on. */
  take(): void {
    const group = this.#findNextGroup() as PassGroup;
    const { queue } = group;
    queue.slots += fairSlots((group.streams.first as Stream).requirements.options.resources);
    queue.allowed--;
    group.allowed--;
    queue.rivals?.limit.charge();
    queue.rivals?.limit.shares.recordStart(queue, group.priority);
    group.rivals?.limit.shares.recordStart(queue, group.priority);
    this.#turn++;
    queue.turn = this.#turn;
    group.turn = this.#turn;
    this.#moveOn(group);
    this.#chargeRivals(group);
  }

  /** Whether the limits allow such a task another start in this pass. */
  allows(spec: TaskSpec): boolean {
    const queue = this.#getQueue(schedulingQueueOf(spec));
    return mayStart(queue) && this.#getGroup(queue, spec.own.group).allowed > 0;
  }

  /** Whether the queue shares a limit, or it or its groups have a concurrency or a rate limit. */
  isLimited(queueName: string): boolean {
    const { settings, rivals } = this.#getQueue(queueName);
    return rivals !== null || hasLimits(settings);
  }

  /**
   * Sets aside one of the starts that the limits allow, for a task that is waiting for its reserved
   * node. A `largeTask` may wait for hours, so it must not keep a shared rate from the other queues.
   */
  keepStart(spec: TaskSpec, reason: 'preemption' | 'largeTask'): void {
    const queue = this.#getQueue(schedulingQueueOf(spec));
    const group = this.#getGroup(queue, spec.own.group);
    const { entry } = queue;
    queue.allowed--;
    group.allowed--;
    if (reason === 'largeTask') queue.rivals?.limit.setOneAside();
    else queue.rivals?.limit.charge();

    // If groups compete for the queue's limit, another start in this group would use up the turn
    // that the reserved task needs. `entry.groups` includes the task's own group, except that tasks
    // without a group have an entry only in an ordered queue.
    const ownGroups = spec.own.group === '' && !entry?.settings.ordered ? 0 : 1;
    const hasRivals = entry !== undefined && entry.groups.size > ownGroups;
    if (hasRivals && entry.due.size > queue.allowed) group.allowed = 0;

    rankGroup(group);
    this.#rankQueue(queue);
    this.#chargeRivals(group);
  }

  /** Skips only the next task, without charging its queue or group for a turn or a start. */
  skipTask(): void {
    this.#moveOn(this.#findNextGroup() as PassGroup);
  }

  #moveOn(group: PassGroup): void {
    const { queue } = group;
    const stream = group.streams.first as Stream;

    const next = group.allowed > 0 ? this.#nextTask(stream.rest) : null;
    if (next === null) group.streams.remove();
    else {
      stream.task = next;
      group.streams.firstChanged();
    }

    rankGroup(group);
    this.#rankQueue(queue);
  }

  /** Passes over all tasks of this class, because they fit on no node. */
  skipClass(): void {
    const { streams, queue } = this.#findNextGroup() as PassGroup;
    this.#isSkippedByClass.set((streams.first as Stream).requirements, true);
    this.#rankQueue(queue);
  }

  /** Finds the queue's next task, reading only the lanes that could have it. */
  #rankQueue(queue: PassQueue): void {
    while (mayStart(queue)) {
      const group = queue.ready.first;
      const cursor = queue.cursors.first;
      const isUnreadLaneFirst =
        cursor !== undefined && (group === undefined || ranksFirst(cursor.lane, group));
      if (isUnreadLaneFirst) {
        this.#advance(queue, cursor);
        continue;
      }
      if (group === undefined) break;
      if (this.#dropSkippedStream(group)) continue;

      queue.priority = group.priority;
      queue.queuedSeq = group.queuedSeq;
      this.#setReady(queue, true);
      return;
    }
    this.#setReady(queue, false);
  }

  /** Moves the queue to its position among the ready queues, or takes it out. */
  #setReady(queue: PassQueue, isReady: boolean): void {
    if (queue.rivals === null) {
      if (isReady) this.#ready.upsert(queue, queue.heapIndex);
      else this.#ready.delete(queue.heapIndex);
      return;
    }

    const { limit, ready } = queue.rivals;
    this.#ready.delete(ready.first?.heapIndex ?? -1);
    queue.position = limit.shares.getPosition(queue, queue.priority);
    if (isReady) ready.upsert(queue, queue.rivalIndex);
    else ready.delete(queue.rivalIndex);
    if (limit.isOpen && ready.first !== undefined) this.#ready.push(ready.first);
  }

  /** Turns the cursor's lane into a stream, and moves the cursor to the next lane of its class. */
  #advance(queue: PassQueue, cursor: LaneCursor): void {
    if (this.#isSkippedByClass.get(cursor.lane.schedulingClass)) {
      queue.cursors.remove();
      return;
    }

    this.#addLane(queue, cursor.lane);
    const next = cursor.rest.next().value;
    if (next) {
      cursor.lane = next;
      queue.cursors.firstChanged();
    } else queue.cursors.remove();
  }

  #addLane(queue: PassQueue, lane: Lane): void {
    const { schedulingClass, group, due } = lane;
    if (findSharedGroup(group) !== null) {
      this.#sharedLanes ??= new Set();
      if (this.#sharedLanes.has(lane)) return;
      this.#sharedLanes.add(lane);
    }

    if (!queue.settings.ordered) {
      this.#addStream(queue, due.sorted(), schedulingClass, schedulingClass);
      return;
    }

    // An ordered group offers only its first unfinished task, which may be in another lane.
    let { first } = group;
    if (first?.id === this.#getGroup(queue, group.name).succeeded)
      first = first.next as TaskEntry | null;
    if (findHalt(group, first) !== null) return;
    // 'grouped' means that the task is due, and not, for example, delayed or running.
    if (first?.lane === lane && first.queued === 'grouped')
      this.#addStream(queue, [first].values(), schedulingClass, schedulingClass);
  }

  /** Adds tasks of one group and class, unless none of them is left to place. */
  #addStream(
    queue: PassQueue,
    rest: Stream['rest'],
    requirements: Requirements,
    schedulingClass: SchedulingClass | null,
  ): void {
    const task = this.#nextTask(rest);
    if (task === null) return;
    const group = this.#getGroup(queue, task.own.group, (task as TaskEntry).lane?.group);
    group.streams.push({ task, requirements, schedulingClass, rest });
    rankGroup(group);
  }

  /** The next task that no batch in flight assigns, or null. */
  #nextTask(tasks: Stream['rest']): WaitingTask | null {
    for (let next = tasks.next(); next.done !== true; next = tasks.next()) {
      if (!this.#inFlight.assigns(next.value)) return next.value;
    }
    return null;
  }

  /** The pass's copy of a queue, made on first use from the state and the batches in flight. */
  #getQueue(name: string): PassQueue {
    let queue = this.#queues.get(name);
    if (queue !== undefined) return queue;

    const { queues } = this.#state;
    const entry = findQueue(queues, name);
    const settings = entry?.settings ?? QUEUE_SETTINGS;
    const change = sumChanges(this.#changes, name, null);
    const isHeld = isPaused(this.#state.paused, name) || (entry?.heldUntil ?? 0) > this.nowMs;

    queue = {
      priority: 0,
      turn: this.#getTurn(change) ?? (entry?.classes.size ? entry.turn : newcomerTurn(queues)),
      queuedSeq: 0,
      allowed: isHeld ? 0 : countAllowed(settings, entry, change, this.nowMs),
      heapIndex: -1,
      name,
      entry,
      hasInstances: entry?.kind === 'instance',
      settings,
      slots: (entry?.slots ?? 0) + change.slots - (this.#prefetched?.get(name) ?? 0),
      groups: new Map(),
      turns: foreseeTurns(this.#changes, name, entry),
      ready: new Heap<PassGroup>(ranksFirst, setHeapIndex),
      cursors: new Heap(cursorFirst),
      rivals: entry === undefined ? null : this.#getRivals(entry),
      rivalIndex: -1,
      position: 0,
    };
    this.#queues.set(name, queue);
    return queue;
  }

  #getRivals(entry: QueueEntry): Rivals | null {
    const limiter = findSharedLimit(entry);
    if (limiter === null) return null;

    this.#rivals ??= new Map();
    return this.#rivals.getOrInsertComputed(limiter, () => {
      this.#sharedChanges ??= sumSharedChanges(this.#state, this.#changes);
      const change = this.#sharedChanges.get(limiter);
      const limit = new SharedLimit(this.#state, limiter, this.nowMs, change);
      const isBoundByRate = this.#nodes !== null && limit.isBoundByRate(this.#nodes);
      const before = isBoundByRate ? fewestStartsFirst : queueFirst;
      return { limiter, limit, ready: new Heap(before, setRivalIndex), groups: new Map() };
    });
  }

  #getGroupRivals({ limiter, groups }: Rivals, name: string): GroupRivals | null {
    const { queues } = this.#state;
    if (!sharesGroup(queues, limiter, name)) return null;

    return groups.getOrInsertComputed(name, () => {
      const change = this.#sharedChanges?.get(limiter)?.groups.get(name);
      const limit = copyGroupLimit(queues, limiter, name, this.nowMs, change);
      return { limit, groups: [], areLanesRead: false };
    });
  }

  #findFreedLanes(): Map<SchedulingClass, Lane[]> {
    const { throttledGroups } = this.#state.queues;
    const lanes = new Set<Lane>();
    const addClosed = (freed: GroupEntry): void => {
      for (const group of listLinkedGroups(freed)) {
        for (const lane of group.lanes.values()) {
          const isClosed = lane.heapIndex < 0;
          if (isClosed && lane.held > 0) lanes.add(lane);
        }
      }
    };

    for (const { endedGroups } of this.#changes) {
      for (const group of endedGroups) addClosed(group);
    }

    let remaining = MAX_EARLY_GROUPS;
    for (const group of throttledGroups.sorted()) {
      if (group.wakeAt > this.nowMs || remaining === 0) break;
      remaining--;
      addClosed(group);
    }
    return Map.groupBy(lanes, (lane) => lane.schedulingClass);
  }

  /** Like `#getQueue`, for a group. A caller that has the group's entry passes it as `known`. */
  #getGroup(queue: PassQueue, name: string, known?: GroupEntry): PassGroup {
    let group = queue.groups.get(name);
    if (group !== undefined) return group;

    const configured = getGroupLimits(queue.settings, name);
    const entry = known ?? queue.entry?.groups.get(name);
    const change = sumChanges(this.#changes, queue.name, name);
    const appliedTurn = entry ?? (name === '' ? queue.entry?.ungrouped : undefined);
    const limits = queue.settings.ordered ? { ...configured, concurrency: 1 } : configured;
    const isHeld = entry !== undefined && (entry.pausedAt !== null || entry.heldUntil > this.nowMs);
    const rivals = queue.rivals && this.#getGroupRivals(queue.rivals, name);
    const isClosed = isHeld || (rivals !== null && rivals.limit.allowed <= 0);

    group = {
      queue,
      rivals,
      priority: 0,
      turn: (queue.turns.get(name) ?? appliedTurn)?.turn ?? 0,
      queuedSeq: 0,
      allowed: isClosed ? 0 : countAllowed(limits, entry, change, this.nowMs),
      heapIndex: -1,
      streams: new Heap(streamFirst),
      succeeded: change.succeeded,
    };
    queue.groups.set(name, group);
    rivals?.groups.push(group);
    return group;
  }

  /** The turn after the last start in flight, or null if there is none. */
  #getTurn({ lastStart }: UsageChange): number | null {
    return lastStart > 0 ? this.#state.queues.turn + lastStart : null;
  }
}

/** Moves the group to its position in the queue's heap, or removes it if it can start nothing. */
function rankGroup(group: PassGroup): void {
  const { ready } = group.queue;
  const task = group.streams.first?.task;
  if (task === undefined || group.allowed <= 0) {
    ready.delete(group.heapIndex);
    return;
  }
  group.priority = task.options.priority;
  group.queuedSeq = placeOf(task);
  ready.upsert(group, group.heapIndex);
}
