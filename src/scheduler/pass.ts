/*
 * A scheduling pass. Suppose that a GPU job is first in line and fits nowhere, and a thousand mails
 * are waiting behind it. The mails must start, but they must not starve the GPU job. The pass must
 * also avoid searching for a node for each of the other GPU jobs.
 *
 * A *class* consists of the tasks of one queue that have the same requirements. The pass takes the
 * next task from order.ts, and looks for a node. It tries the node that the task has reserved, then
 * the best unreserved node, and then a node that is reserved for another task but admits this task.
 * A task prefers nodes on which it has not failed. The search has four possible results:
 *
 * - A node is found. The task is placed, and its room counts as used for the rest of the pass.
 * - The task excludes every node on which it fits. If it is a retried task, it is parked alone, and
 *   the pass continues with the rest of its class.
 * - Only a reserved node fits. The pass tries the next task of the class, if a timeout could get
 *   that task admitted to the node.
 * - No node fits. The whole class is parked (class-index.ts).
 *
 * The first task of a class that finds no node may reserve a node (reservations.ts), unless the
 * task needs just one slot and no CPU, memory or device. Later tasks of the same queue must then
 * leave one start under the queue's limits for that task. Otherwise they would reach the limit,
 * which ends the reservation, and the task would starve.
 *
 * - A pass never changes the state. It yields pairs of a task and a node, which `assign` checks
 *   again.
 * - A pass stops early when it reaches `maxPairs`, when it has used up its budget, or when a
 *   reservation ends that earlier tasks may have been waiting for. `run` then returns false, and
 *   another pass follows.
 *
 * Rules: docs/reference/placement-rules.md.
 */

import {
  avoidsNode,
  excludesNode,
  findNodesToTry,
  hasBetterNode,
  isPaced,
} from '../cluster/queries/avoid.js';
import {
  getDeadline,
  getLastAttemptHold,
  isOnLastAttempt,
} from '../cluster/queries/last-attempts.js';
import type {
  NodeEntry,
  QueueEntry,
  Requirements,
  SchedulingClass,
} from '../cluster/state/entries.js';
import { findQueue } from '../cluster/state/queues/queue-table.js';
import { findQueueBlocker } from '../cluster/state/queues/start-blockers.js';
import type { ClusterState } from '../cluster/state/state.js';
import type { NodeId, TaskId } from '../model/ids.js';
import type { Task, TaskSpec } from '../model/model.js';
import { schedulingQueueOf } from '../model/queue.js';
import type { ClusterTime } from '../model/time.js';
import type { Chains } from './chains.js';
import type { InFlight } from './in-flight/in-flight.js';
import type { WaitingTask } from './in-flight/new-tasks.js';
import type { IndexedNode } from './nodes/node-group.js';
import type { NodeIndex, NodeQuery } from './nodes/node-index.js';
import { takesOneSlot } from './nodes/packing.js';
import { ClassFeed } from './order/class-feed.js';
import { type Bucket, type ClassIndex, parkedAt } from './order/class-index.js';
import type { NextTask, TaskOrder } from './order/order.js';
import type { FirmReservation } from './room/firm-reservations.js';
import type { FirstWriter, FirstWriters } from './room/first-writers.js';
import type { Reservation, Reservations } from './room/reservations.js';

export interface Placement {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
}

/** The parts of the scheduler that a pass uses, and that live longer than one pass. */
export interface PassContext {
  readonly state: ClusterState;
  readonly inFlight: InFlight;
  readonly nodes: NodeIndex;
  readonly classes: ClassIndex;
  readonly reservations: Reservations;
  readonly firstWriters: FirstWriters;
  readonly chains: Chains;
  /**
   * Tasks that exclude every node on which their class fits, each with the NodeIndex.clock at which
   * that was found.
   */
  readonly parkedTasks: WeakMap<WaitingTask, number>;
  /** The classes of tasks that exclude nodes. A change of any node can change what they exclude. */
  readonly excluding: Set<SchedulingClass>;
  /** Tasks that were parked before this clock must be checked against all nodes again. */
  readonly exclusionsChangedAt: number;
  /** The earliest time at which one of those exclusions ends by itself. */
  exclusionEndsAt: ClusterTime;
  readonly budget: number;
  isFeasible(schedulingClass: SchedulingClass): boolean;
}

/** In each pass, only this many blocked classes try to reserve a node. */
const MAX_RESERVING_CLASSES = 32;

/** A pass skips a class once this many of its tasks exclude all free nodes, to bound its work. */
const MAX_SKIPPED_TASKS = 512;
/**
 * Once a pass has skipped this many tasks of a class, it skips further tasks that are on their last
 * attempt without searching for a node.
 */
const MAX_SEARCHED_LAST_ATTEMPTS = 256;
/**
 * To reach the tasks behind them, a pass skips at most this many last attempts without a search.
 */
const MAX_PASSED_LAST_ATTEMPTS = 10_000;

export class Pass {
  readonly #context: PassContext;
  readonly #order: TaskOrder;
  readonly #feed: ClassFeed;
  readonly #pairs: Placement[];
  readonly #queries = new Map<Requirements, NodeQuery>();
  /** The classes with a task that found no node, in order. */
  readonly #waiting = new Set<Requirements>();
  /** The classes of which no further task can start in this pass. */
  readonly #blocked = new Set<Requirements>();
  readonly #skipped = new Map<Requirements, number>();
  /** The reservations for which one start under the queue's limits has been set aside. */
  readonly #kept = new Set<Reservation | FirmReservation>();
  /** The reservations of the tasks that wait for their victims, or null if there are none. */
  readonly #urgent: ReadonlyMap<TaskId, FirmReservation> | null;
  /** The tasks that this pass has placed on nodes that are outliers for them. */
  readonly #onOutliers = new Map<NodeEntry, TaskSpec[]>();
  /** The first writers that this pass has yet to look at, or null if there were none. */
  #writers: Set<SchedulingClass> | null = null;
  #reserving = 0;
  #passedLastAttempts = 0;
  /** A reservation has ended that may have kept earlier tasks of this pass from starting. */
  #isOutdated = false;

  /** Placements are appended to `pairs`. */
  constructor(context: PassContext, order: TaskOrder, pairs: Placement[]) {
    this.#context = context;
    this.#order = order;
    this.#pairs = pairs;
    const urgent = context.reservations.firm.list('preemption');
    this.#urgent =
      urgent.length === 0 ? null : new Map(urgent.map((each) => [each.holder.id, each]));
    this.#feed = new ClassFeed(order, context.nodes, context.reservations, context.budget);
  }

  /**
   * Runs the pass. Returns false if the pass stopped before it had looked at every task that could
   * start.
   */
  run(maxPairs: number, arrivals: WaitingTask[]): boolean {
    const { state, classes } = this.#context;
    const order = this.#order;

    order.addFreed();
    order.addArrivals(arrivals);
    const { waiting } = this.#context.firstWriters;
    if (waiting.size > 0) {
      this.#writers = new Set(waiting.keys());
      for (const each of this.#writers) if (each.placeable > 0) order.add(each);
    }

    for (const [queue, buckets] of classes.awake) {
      if (order.isOpen(queue)) this.#include(queue, buckets);
      // Hold the queue only if the applied state closes it: a batch in flight may yet be rejected.
      else if (findQueueBlocker(state, findQueue(state.queues, queue) as QueueEntry, state.nowMs))
        classes.hold(queue);
    }

    const mayContinue = (): boolean => !this.#isOutdated && !this.#feed.isOverBudget;
    let next = order.peek();
    for (; next !== null && this.#pairs.length < maxPairs && mayContinue(); next = order.peek()) {
      if (this.#waitsLikeEarlierTasks(next)) order.skipTask();
      else if (!this.#keepStart(next)) this.#decide(next);
      this.#feed.fill(schedulingQueueOf(next.requirements));
    }

    const isComplete = next === null && mayContinue();
    if (isComplete)
      for (const each of this.#waiting)
        if (order.isOpen(schedulingQueueOf(each))) this.#blocked.add(each);
    for (const bucket of this.#feed.exhausted(this.#blocked)) classes.sleep(bucket);
    return isComplete && !this.#feed.hasLeftOut;
  }

  /**
   * Adds buckets of a queue to this pass. Returns whether any of the buckets is new to the pass.
   */
  #include(queue: string, buckets: Iterable<Bucket>): boolean {
    if (!this.#order.isOpen(queue)) return false;

    const { state, reservations } = this.#context;
    let isNew = false;
    for (const bucket of buckets) isNew = this.#feed.include(bucket) || isNew;
    if (!isNew) return false;

    // Add the holders' classes directly: the feed does not know that they may use their reserved
    // nodes.
    for (const { classKey } of reservations.all) {
      const holder = state.queues.classes.get(classKey);
      if (holder?.queueEntry.name === queue) this.#order.add(holder);
    }
    this.#feed.fill(queue);
    return true;
  }

  #includeAllFor(indexed: IndexedNode): boolean {
    let isNew = false;
    for (const bucket of this.#context.classes.bucketsOf(indexed))
      isNew = this.#include(bucket.queue, [bucket]) || isNew;
    return isNew;
  }

  /**
   * If the holder of a reservation is ahead of this task, sets aside one of the starts that the
   * queue's limits allow for that holder. Returns whether a start was set aside, in which case
   * another task may be next.
   */
  #keepStart({ task, requirements, schedulingClass }: NextTask): boolean {
    const { reservations } = this.#context;
    if (reservations.all.length === 0 && this.#urgent === null) return false;
    const queue = schedulingQueueOf(task);
    if (!this.#order.isLimited(queue) || this.#urgent?.has(task.id)) return false;

    for (const each of this.#urgent?.values() ?? []) {
      if (this.#kept.has(each) || schedulingQueueOf(each.holder) !== queue) continue;
      this.#kept.add(each);
      this.#order.keepStart(each.holder);
      return true;
    }

    const writer = schedulingClass && this.#context.firstWriters.waiting.get(schedulingClass);
    if (reservations.findOwn(task, writer?.requirements ?? requirements) !== undefined)
      return false;
    for (const each of reservations.findAhead(task)) {
      if (this.#kept.has(each)) continue;
      if (this.#findNode(each.spec, this.#queryOf(each.requirements, null)) !== null) continue;
      this.#kept.add(each);
      this.#order.keepStart(each.spec);
      return true;
    }
    return false;
  }

  /**
   * Whether the task can be skipped without a search for a node. That is the case if the task is on
   * its last attempt, many tasks of its class have already been skipped because they wait for a
   * better node, and no deadline makes the task urgent.
   */
  #waitsLikeEarlierTasks({ task, requirements }: NextTask): boolean {
    if (this.#skipped.size === 0 || !hasAttempts(task)) return false;
    const skipped = this.#skipped.get(requirements) ?? 0;
    if (skipped < MAX_SEARCHED_LAST_ATTEMPTS || !isOnLastAttempt(task)) return false;

    const { state } = this.#context;
    if (Number.isFinite(getDeadline(state, task))) {
      const node = state.nodes.get(task.status.attempts.at(-1)?.nodeId as NodeId);
      if (node === undefined || !this.#watchHold(task, node)) return false;
    }
    return this.#passedLastAttempts++ < MAX_PASSED_LAST_ATTEMPTS;
  }

  #excludes(task: WaitingTask, node: NodeEntry): boolean {
    if (!excludesNode(this.#context.state, task, node)) return false;
    if (hasAttempts(task)) this.#watchHold(task, node);
    return true;
  }

  /**
   * Returns whether the task stays off this node in order to save its last attempt for a better
   * node. If so, this also records when that exclusion ends.
   */
  #watchHold(task: Task, node: NodeEntry): boolean {
    const context = this.#context;
    const until = getLastAttemptHold(context.state, task, node);
    if (until <= context.state.nowMs) return false;
    context.exclusionEndsAt = Math.min(context.exclusionEndsAt, until);
    return true;
  }

  #decide(next: NextTask): void {
    const { task, requirements, schedulingClass } = next;
    const { state, nodes, classes, reservations, parkedTasks } = this.#context;
    if (
      schedulingClass &&
      this.#writers?.has(schedulingClass) &&
      this.#giveTurn(task, schedulingClass)
    )
      return;

    const ofClass = this.#queryOf(requirements, schedulingClass);
    let query = ofClass;
    let found: IndexedNode | null = null;
    const accepts = (node: NodeEntry): boolean =>
      !this.#excludes(task, node) && !(isPaced(state, task, node) && this.#hasStart(node, isPaced));
    const prefers = (node: NodeEntry): boolean =>
      !hasBetterNode(state, task, node) &&
      accepts(node) &&
      !(hasAttempts(task) && avoidsNode(task, node));

    if (hasAttempts(task)) {
      const parked = parkedTasks.get(task) ?? 0;
      const since = parked < this.#context.exclusionsChangedAt ? 0 : parked;
      query = { ...ofClass, since: Math.max(ofClass.since, since), accepts };
      found = this.#findNode(task, { ...query, accepts: prefers });
    } else if (state.health.outliers.size > 0) {
      query = { ...ofClass, accepts };
      found =
        this.#findOutlierToTry(task, query) ?? this.#findNode(task, { ...query, accepts: prefers });
    }
    found ??= this.#findNode(task, query);

    if (found !== null) {
      this.#place(next, found);
      return;
    }

    if (query !== ofClass && schedulingClass !== null) this.#context.excluding.add(schedulingClass);
    if (this.#urgent?.has(task.id)) {
      // This task already has a reservation. Skip only the task, because the next task of its class
      // may need a reservation too.
      this.#order.skipTask();
      return;
    }

    if (!this.#waiting.has(requirements) && !this.#reserve(task, query)) return;
    this.#waiting.add(requirements);

    if (query !== ofClass && nodes.findBest(ofClass) !== null) {
      // The class fits somewhere, but this task excludes those nodes. If this is a first attempt,
      // the first attempts behind it would exclude the same nodes, but they may be able to backfill
      // a reserved node.
      if (!hasAttempts(task)) {
        if (reservations.mayAdmit(query, task.options.priority)) this.#skipToBackfill();
        else this.#order.skipClass();
        return;
      }

      if (!parkedTasks.has(task)) this.#feed.parked++;
      parkedTasks.set(task, nodes.clock);
      const skipped = (this.#skipped.get(requirements) ?? 0) + 1;
      this.#skipped.set(requirements, skipped);
      if (skipped < MAX_SKIPPED_TASKS) this.#order.skipTask();
      else this.#order.skipClass();
      return;
    }

    for (const branch of (schedulingClass && classes.get(schedulingClass))?.branches ?? [])
      if (branch !== null) this.#feed.block(branch);
    const own = reservations.findOwn(task, requirements);
    if (
      own ? nodes.fits(own.indexed, ofClass) : reservations.mayAdmit(ofClass, task.options.priority)
    ) {
      this.#skipToBackfill();
    } else {
      this.#blocked.add(requirements);
      this.#order.skipClass();
    }
  }

  /**
   * Gives a first writer its turn, by reserving the room that the job would get now if its volumes
   * existed. Returns false if there is no such room, and the job's class must be parked.
   */
  #giveTurn(task: TaskSpec, writer: SchedulingClass): boolean {
    const { nodes, reservations, firstWriters } = this.#context;
    if (!firstWriters.turns.has(writer)) {
      const { requirements, nodes: allowed } = firstWriters.waiting.get(writer) as FirstWriter;
      const accepts = (node: NodeEntry): boolean => firstWriters.waitsFor(writer, node);
      const query = { scope: nodes.scopeOf(requirements), requirements, since: 0, accepts };
      const found = this.#findNode(task, query);
      if (found === null) return !this.#reserve(task, query, accepts);

      const fits = (node: NodeEntry): boolean => {
        const indexed = nodes.get(node);
        return indexed === found || (indexed?.isReserved === false && nodes.fits(indexed, query));
      };
      const node = firstWriters.choose(writer, task, [...allowed].filter(fits));

      const indexed = nodes.get(node) as IndexedNode;
      nodes.allocate(indexed, requirements);
      reservations.nodeChanged(indexed);

      const own = reservations.findOwn(task, requirements);
      if (own !== undefined) {
        reservations.release(own);
        this.#isOutdated = true;
      }
    }

    this.#writers?.delete(writer);
    // The job counts towards the limits and the fair share of its queue, although it has not
    // started yet.
    this.#order.take();
    return true;
  }

  /**
   * Skips only this task, because a later task of its class may have a timeout that is short enough
   * to backfill a reserved node.
   */
  #skipToBackfill(): void {
    this.#context.reservations.backfillSkips++;
    this.#order.skipTask();
  }

  #findOutlierToTry(spec: TaskSpec, query: NodeQuery): IndexedNode | null {
    const { state, nodes } = this.#context;
    for (const node of findNodesToTry(state, spec)) {
      const indexed = nodes.get(node);
      if (indexed?.isReserved !== false || !hasBetterNode(state, spec, node)) continue;
      if (!this.#hasStart(node, hasBetterNode) && nodes.fits(indexed, query)) return indexed;
    }
    return null;
  }

  /** Whether the outlier has an assignment that passes the test and is not applied yet. */
  #hasStart(node: NodeEntry, test: typeof isPaced): boolean {
    const { state, inFlight } = this.#context;
    const starts = [...(this.#onOutliers.get(node) ?? []), ...inFlight.assignedTo(node)];
    return starts.some((task) => test(state, task, node));
  }

  #findNode(spec: TaskSpec, query: NodeQuery): IndexedNode | null {
    const { nodes, reservations } = this.#context;
    const own = reservations.findOwn(spec, query.requirements);
    if (own !== undefined && nodes.fits(own.indexed, query)) return own.indexed;
    return nodes.findBest(query) ?? reservations.findAdmitting(query, spec);
  }

  #place(next: NextTask, indexed: IndexedNode): void {
    const { task, requirements, schedulingClass } = next;
    const { nodes, reservations, chains } = this.#context;
    const { node } = indexed;

    this.#pairs.push({ taskId: task.id, nodeId: node.id });
    chains.onPlaced(next, node, this.#order.nowMs);
    this.#order.take();
    if (hasBetterNode(this.#context.state, task, node))
      this.#onOutliers.set(node, [...(this.#onOutliers.get(node) ?? []), task]);

    nodes.allocate(indexed, requirements);
    if (schedulingClass === null)
      nodes.packing.recordDemand(this.#queryOf(requirements, null).scope, requirements, 1);
    reservations.planned.push({ node, requirements });
    if (indexed.isReserved) reservations.nodeChanged(indexed);

    const firm = this.#urgent?.get(task.id);
    if (firm !== undefined) {
      reservations.firm.release(firm);
      this.#isOutdated = true;
    }

    const own = reservations.findOwn(task, requirements);
    if (own === undefined) return;
    reservations.release(own);
    if (this.#waiting.size > 0) this.#isOutdated = true;
    else this.#includeAllFor(own.indexed);
  }

  /** Reserves a node if the task needs one. Returns false if other tasks must be decided first. */
  #reserve(spec: TaskSpec, query: NodeQuery, accepts: NodeQuery['accepts'] = null): boolean {
    const { reservations } = this.#context;
    const { requirements } = query;
    if (
      takesOneSlot(requirements) ||
      reservations.findOwn(spec, requirements) !== undefined ||
      !this.#context.nodes.isFeasible(query.scope, requirements) ||
      this.#reserving++ >= MAX_RESERVING_CLASSES
    )
      return true;

    const indexed = reservations.choose(query, spec.options.priority, [...this.#waiting]);
    if (indexed === null) return true;

    // A sleeping class that could use this node may be ahead of this task's class.
    if (this.#includeAllFor(indexed)) return false;
    if (reservations.reserve(spec, requirements, indexed, accepts)) this.#isOutdated = true;
    return true;
  }

  #queryOf(requirements: Requirements, schedulingClass: SchedulingClass | null): NodeQuery {
    let query = this.#queries.get(requirements);
    if (query === undefined) {
      const { state, nodes, classes } = this.#context;
      const known = schedulingClass === null ? undefined : classes.get(schedulingClass);
      const scope = known?.scope ?? nodes.scopeOf(requirements);
      // For a new task, use the parking time of the class with the same requirements but no CPU and
      // memory: where that does not fit, the new task does not either.
      const smaller = schedulingClass ?? state.queues.classes.get(scope.key);
      const branch = smaller && classes.get(smaller)?.branches.find((each) => each !== null);
      query = { scope, requirements, since: branch ? parkedAt(branch.values) : 0, accepts: null };
      this.#queries.set(requirements, query);
    }
    return query;
  }
}

const hasAttempts = (task: WaitingTask): task is Task =>
  ((task as Partial<Task>).status?.attempts.length ?? 0) > 0;
