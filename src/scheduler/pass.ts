/*
 * A scheduling pass. Suppose that a GPU job is first in line and fits nowhere, and a thousand mails
 * are waiting behind it. The mails must start, but they must not starve the GPU job. The pass must
 * also avoid searching for a node for each of the other GPU jobs.
 *
 * A *class* consists of the tasks of one queue that have the same requirements. A class or task
 * that fits nowhere is *parked*: later passes try it only on nodes that have gained room. Classes
 * that differ only in size share a *bucket*, which sleeps while all of them are parked.
 *
 * The pass takes the next task from order.ts, which next-candidates.ts supplies from the buckets
 * that are awake. It then looks for a node (node-search.ts), with four possible results:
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
 * leave one start under the queue's limits for this *holder*. Otherwise they would reach the limit,
 * which ends the reservation, and the holder would starve.
 *
 * - A pass never changes the state. It yields pairs of a task and a node, which `assign` checks
 *   again.
 * - A pass stops early when it reaches `maxPairs`, when it has used up its budget, or when a
 *   reservation ends that earlier tasks may have been waiting for. `run` then returns false, and
 *   another pass follows.
 *
 * Rules: docs/guides/placement.md.
 */

import { isTooOldFor } from '../cluster/queries/nodes/avoidance.ts';
import { awaitsNewVersion } from '../cluster/queries/services/probation.ts';
import { getDeadline, isOnLastAttempt } from '../cluster/queries/tasks/last-attempts.ts';
import type {
  NodeEntry,
  QueueEntry,
  Requirements,
  SchedulingClass,
} from '../cluster/state/entries.ts';
import { haveSameLimit } from '../cluster/state/queues/shared-limits.ts';
import { findQueueBlocker } from '../cluster/state/queues/start-blockers.ts';
import { findQueue } from '../cluster/state/queues/table.ts';
import type { AssignedPair } from '../model/command.ts';
import type { NodeId, TaskId } from '../model/ids.ts';
import { schedulingQueueOf } from '../model/queue.ts';
import type { TaskSpec } from '../model/task.ts';
import type { FirmReservation } from './capacity/firm-reservations.ts';
import type { FirstWriter } from './capacity/new-volume-jobs.ts';
import type { Reservation } from './capacity/reservations.ts';
import type { WaitingTask } from './in-flight/new-tasks.ts';
import { hasAttempts, NodeSearch } from './node-search.ts';
import type { IndexedNode } from './nodes/node-group.ts';
import type { NodeQuery } from './nodes/node-index.ts';
import { takesOneSlot } from './nodes/packing.ts';
import type { Bucket } from './order/class-index.ts';
import { ClassFeed } from './order/next-candidates.ts';
import type { NextTask, TaskOrder } from './order/order.ts';
import type { PassContext } from './pass-context.ts';

/** In each pass, only this many blocked classes try to reserve a node. */
const MAX_RESERVING_CLASSES = 32;
/** A pass skips a class once this many of its tasks exclude all free nodes, to bound its work. */
const MAX_SKIPPED_TASKS = 512;
/**
 * Once a pass has skipped this many tasks of a class, it skips further tasks that are on their last
 * attempt, or that wait for a new version of their workers, without searching for a node.
 */
const MAX_SEARCHED_RETRIES = 256;
/**
 * To reach the tasks behind them, a pass skips at most this many tasks without a search.
 * Any further task gets an ordinary search, which can skip its whole class.
 */
const MAX_PASSED_RETRIES = 10_000;

export class Pass {
  readonly #context: PassContext;
  readonly #order: TaskOrder;
  readonly #feed: ClassFeed;
  readonly #search: NodeSearch;
  readonly #pairs: AssignedPair[];
  /** The classes with a task that found no node, in order. */
  readonly #waitingClasses = new Set<Requirements>();
  /** The classes of which no further task can start in this pass. */
  readonly #blockedClasses = new Set<Requirements>();
  /** How many retried tasks of each class were skipped because they exclude all free nodes. */
  readonly #skipCounts = new Map<Requirements, number>();
  /** The reservations for which one start under the queue's limits has been set aside. */
  readonly #withKeptStart = new Set<Reservation | FirmReservation>();
  /** The tasks that wait for preempted jobs to end, or null if there are none (preemptions.ts). */
  readonly #preemptors: ReadonlyMap<TaskId, FirmReservation> | null;
  /** The classes whose volumes do not exist yet, and that have had no turn in this pass. */
  #unservedWriters: Set<SchedulingClass> | null = null;
  #reservingClasses = 0;
  #passedRetries = 0;
  /** Set when a reservation ends that may have kept earlier tasks of this pass from starting. */
  #mustRestart = false;

  /** Placements are appended to `pairs`. */
  constructor(context: PassContext, order: TaskOrder, pairs: AssignedPair[]) {
    this.#context = context;
    this.#order = order;
    this.#pairs = pairs;
    this.#search = new NodeSearch(context);
    this.#feed = new ClassFeed(order, context.nodes, context.reservations, context.budget);

    const preemptions = context.reservations.firm.list('preemption');
    this.#preemptors =
      preemptions.length === 0
        ? null
        : new Map(preemptions.map((reservation) => [reservation.holder.id, reservation]));
  }

  /**
   * Returns false if the pass stopped before it had looked at every task that could start.
   * `arrivals` are the tasks that batches in flight submit or release.
   */
  run(maxPairs: number, arrivals: WaitingTask[]): boolean {
    const order = this.#order;
    order.addFreed();
    order.addArrivals(arrivals);
    this.#addFirstWriters();
    this.#addAwakeBuckets();

    let next = order.peek();
    while (next !== null && this.#pairs.length < maxPairs && this.#mayContinue) {
      this.#step(next);
      this.#feed.fill(schedulingQueueOf(next.requirements));
      while (order.changedQueues.length > 0) this.#feed.fill(order.changedQueues.pop() as string);
      next = order.peek();
    }

    const isComplete = next === null && this.#mayContinue;
    if (isComplete) this.#blockWaitingClasses();
    for (const bucket of this.#feed.exhausted(this.#blockedClasses))
      this.#context.classes.sleep(bucket);
    return isComplete && !this.#feed.hasLeftOut;
  }

  get #mayContinue(): boolean {
    return !this.#mustRestart && !this.#feed.isOverBudget;
  }

  /** Places or skips the next task, or changes the order so that another task may be next. */
  #step(next: NextTask): void {
    const { task, schedulingClass } = next;
    if (this.#waitsForBetterNode(next) && this.#passedRetries < MAX_PASSED_RETRIES) {
      this.#passedRetries++;
      this.#order.skipTask();
      return;
    }

    // Setting a start aside may close the queue or group, so the order must be asked again.
    const hasKeptStart = this.#keepStartForHolder(next);
    if (hasKeptStart) return;

    if (schedulingClass !== null && this.#unservedWriters?.has(schedulingClass)) {
      const outcome = this.#serveFirstWriter(task, schedulingClass);
      // Without room, the job goes on to be set aside like any other task that finds no node.
      if (outcome !== 'noRoom') return;
    }
    this.#placeOrSetAside(next);
  }

  #placeOrSetAside(next: NextTask): void {
    const { task, requirements, schedulingClass } = next;
    const search = this.#search;
    const classQuery = search.getClassQuery(requirements, schedulingClass);
    // A *selective* task avoids some nodes, because it or similar tasks have failed there.
    const avoidsSome = search.isSelective(task);
    const best = avoidsSome ? null : search.find(task, classQuery);
    // PERF: a child avoids outdated workers too, but those are rare.
    const avoidsBest = best !== null && isTooOldFor(this.#context.state, best.node, task);
    const isSelective = avoidsSome || avoidsBest;
    const query = isSelective ? search.narrowQuery(task, classQuery) : classQuery;

    const found = isSelective ? search.findPreferred(task, query) : best;
    if (found !== null) {
      this.#place(next, found);
      return;
    }

    if (isSelective && schedulingClass !== null) this.#context.excluding.add(schedulingClass);
    if (this.#preemptors?.has(task.id)) {
      // This task already has a reservation. Skip only the task, because the next task of its class
      // may need a reservation too.
      this.#order.skipTask();
      return;
    }

    if (!this.#waitingClasses.has(requirements)) {
      const outcome = this.#reserveIfNeeded(task, query);
      if (outcome === 'orderChanged') return;
      this.#waitingClasses.add(requirements);
    }

    const excludesFreeNodes = isSelective && this.#context.nodes.findBest(classQuery) !== null;
    if (!excludesFreeNodes) this.#parkClass(next, classQuery);
    else if (hasAttempts(task) || avoidsBest) this.#parkRetriedTask(next);
    else this.#skipFirstAttempts(task, query);
  }

  #place(next: NextTask, indexed: IndexedNode): void {
    const { task, requirements, schedulingClass } = next;
    const { nodes, reservations, chains } = this.#context;
    const { node } = indexed;

    this.#pairs.push({ taskId: task.id, nodeId: node.id });
    chains.onPlaced(next, node, this.#order.nowMs);
    this.#order.take();
    this.#search.onPlaced(task, node);

    nodes.allocate(indexed, requirements);
    // The class index records the demand of other tasks, but it will never see this new task.
    if (schedulingClass === null) {
      const { scope } = this.#search.getClassQuery(requirements, null);
      nodes.packing.recordDemand(scope, requirements, 1);
    }

    reservations.planned.push({ node, requirements });
    if (indexed.isReserved) reservations.nodeChanged(indexed);
    this.#releaseReservationsOf(task, requirements);
  }

  #releaseReservationsOf(task: TaskSpec, requirements: Requirements): void {
    const { reservations } = this.#context;
    const preemption = this.#preemptors?.get(task.id);
    if (preemption !== undefined) {
      reservations.firm.release(preemption);
      this.#mustRestart = true;
    }

    const own = reservations.findOwn(task, requirements);
    if (own === undefined) return;
    reservations.release(own);
    // The rest of the node is free for others now. Classes that were passed over must get it first.
    if (this.#waitingClasses.size > 0) this.#mustRestart = true;
    else this.#addBucketsFor(own.indexed);
  }

  /** Handles a task whose class fits on no unreserved node. */
  #parkClass({ task, requirements, schedulingClass }: NextTask, classQuery: NodeQuery): void {
    const { nodes, classes, reservations } = this.#context;
    const indexedClass = schedulingClass === null ? undefined : classes.get(schedulingClass);
    for (const branch of indexedClass?.branches ?? []) {
      if (branch !== null) this.#feed.block(branch);
    }

    const own = reservations.findOwn(task, requirements);
    const mayUseReservedNode = own
      ? nodes.fits(own.indexed, classQuery)
      : reservations.mayAdmit(classQuery, task.options.priority);
    if (mayUseReservedNode) {
      this.#skipToBackfill();
    } else {
      this.#blockedClasses.add(requirements);
      this.#order.skipClass();
    }
  }

  /** Handles a retried task or a child that excludes all free nodes, which its class may still use. */
  #parkRetriedTask({ task, requirements }: NextTask): void {
    const { nodes, parkedTasks } = this.#context;
    if (!parkedTasks.has(task)) this.#feed.parked++;
    parkedTasks.set(task, nodes.clock);

    const skipCount = (this.#skipCounts.get(requirements) ?? 0) + 1;
    this.#skipCounts.set(requirements, skipCount);
    if (skipCount < MAX_SKIPPED_TASKS) this.#order.skipTask();
    else this.#order.skipClass();
  }

  /**
   * Handles a first attempt that excludes all free nodes. The first attempts behind it would
   * exclude the same nodes, so their only chance is a reserved node.
   */
  #skipFirstAttempts(task: TaskSpec, query: NodeQuery): void {
    if (this.#context.reservations.mayAdmit(query, task.options.priority)) this.#skipToBackfill();
    else this.#order.skipClass();
  }

  /**
   * Skips only this task. A later task of its class may have such a short timeout that it can run
   * on a reserved node without delaying the holder, which is called *backfill*.
   */
  #skipToBackfill(): void {
    this.#context.reservations.backfillSkips++;
    this.#order.skipTask();
  }

  /** After a complete pass, a class that is still waiting in an open queue can only lack a node. */
  #blockWaitingClasses(): void {
    for (const waiting of this.#waitingClasses) {
      if (this.#order.isOpen(schedulingQueueOf(waiting))) this.#blockedClasses.add(waiting);
    }
  }

  /**
   * Guesses, without a search, that the task will wait for a better node, because many tasks of its
   * class have already been skipped. The task either needs a version that is being rolled out, or
   * saves its last attempt and has no deadline that makes it urgent.
   */
  #waitsForBetterNode({ task, requirements }: NextTask): boolean {
    if (this.#skipCounts.size === 0 || !hasAttempts(task)) return false;
    const skipCount = this.#skipCounts.get(requirements) ?? 0;
    if (skipCount < MAX_SEARCHED_RETRIES) return false;

    const { state } = this.#context;
    const lastNode = state.nodes.get(task.status.attempts.at(-1)?.nodeId as NodeId);
    if (lastNode !== undefined && awaitsNewVersion(state, task, lastNode)) return true;

    if (!isOnLastAttempt(task)) return false;
    if (!Number.isFinite(getDeadline(state, task))) return true;
    return lastNode !== undefined && this.#search.watchLastAttempt(task, lastNode);
  }

  /**
   * Reserves a node for a task that has found none, if smaller tasks could starve it. The result
   * 'orderChanged' means that nothing was reserved, because other tasks may have to go first.
   */
  #reserveIfNeeded(
    task: TaskSpec,
    query: NodeQuery,
    accepts: NodeQuery['accepts'] = null,
  ): 'done' | 'orderChanged' {
    const { nodes, reservations } = this.#context;
    const { scope, requirements } = query;
    if (takesOneSlot(requirements)) return 'done';
    if (reservations.findOwn(task, requirements) !== undefined) return 'done';
    if (!nodes.isFeasible(scope, requirements)) return 'done';
    if (this.#reservingClasses >= MAX_RESERVING_CLASSES) return 'done';
    this.#reservingClasses++;

    const indexed = reservations.choose(query, task.options.priority, [...this.#waitingClasses]);
    if (indexed === null) return 'done';

    // A sleeping class that could use this node may be ahead of this task's class.
    const hasAddedBuckets = this.#addBucketsFor(indexed);
    if (hasAddedBuckets) return 'orderChanged';

    const hasDisplacedOthers = reservations.reserve(task, requirements, indexed, accepts);
    if (hasDisplacedOthers) this.#mustRestart = true;
    return 'done';
  }

  /**
   * If the holder of a reservation is ahead of this task, sets aside one of the starts that the
   * queue's limits allow for that holder. Returns whether a start was set aside.
   */
  #keepStartForHolder(next: NextTask): boolean {
    const { task } = next;
    const { reservations } = this.#context;
    if (reservations.all.length === 0 && this.#preemptors === null) return false;
    const queue = schedulingQueueOf(task);
    if (!this.#order.isLimited(queue) || this.#preemptors?.has(task.id)) return false;

    return this.#keepStartForPreemptor(queue) || this.#keepStartForLargeTask(next);
  }

  #keepStartForPreemptor(queue: string): boolean {
    const { queues } = this.#context.state;
    for (const preemption of this.#preemptors?.values() ?? []) {
      if (this.#withKeptStart.has(preemption)) continue;
      if (!haveSameLimit(queues, schedulingQueueOf(preemption.holder), queue)) continue;
      this.#withKeptStart.add(preemption);
      this.#keepStart(preemption.holder, 'preemption');
      return true;
    }
    return false;
  }

  #keepStartForLargeTask({ task, requirements, schedulingClass }: NextTask): boolean {
    const { reservations, firstWriters } = this.#context;
    // A job whose volumes do not exist yet reserves under its requirements without the volumes.
    const writer = schedulingClass && firstWriters.waiting.get(schedulingClass);
    const isHolder = reservations.findOwn(task, writer?.requirements ?? requirements) !== undefined;
    if (isHolder) return false;

    for (const reservation of reservations.findAhead(task)) {
      if (this.#withKeptStart.has(reservation)) continue;
      const query = this.#search.getClassQuery(reservation.requirements, null);
      const canHolderStart = this.#search.find(reservation.spec, query) !== null;
      if (canHolderStart) continue;
      this.#withKeptStart.add(reservation);
      this.#keepStart(reservation.spec, 'largeTask');
      return true;
    }
    return false;
  }

  #keepStart(holder: TaskSpec, reason: 'preemption' | 'largeTask'): void {
    this.#order.keepStart(holder, reason);
    // Under a shared limit, the holder's queue need not be the queue that `run` fills next.
    this.#feed.fill(schedulingQueueOf(holder));
  }

  /**
   * A *first writer* is a job that cannot start because its volumes do not exist yet. When its turn
   * comes, the room that it would get is reserved, and the volumes are then created on that node.
   */
  #serveFirstWriter(task: TaskSpec, writer: SchedulingClass): 'served' | 'orderChanged' | 'noRoom' {
    const { nodes, firstWriters } = this.#context;
    if (!firstWriters.turns.has(writer)) {
      const { requirements } = firstWriters.waiting.get(writer) as FirstWriter;
      const accepts = (node: NodeEntry): boolean => firstWriters.waitsFor(writer, node);
      const query = { scope: nodes.scopeOf(requirements), requirements, since: 0, accepts };
      const found = this.#search.find(task, query);
      if (found === null) {
        const outcome = this.#reserveIfNeeded(task, query, accepts);
        return outcome === 'orderChanged' ? outcome : 'noRoom';
      }
      this.#allocateForFirstWriter(task, writer, query, found);
    }

    this.#unservedWriters?.delete(writer);
    // The job counts towards the limits and the fair share of its queue, although it has not
    // started yet.
    this.#order.take();
    return 'served';
  }

  /** `found` has room for the job, but another node with room may be better for the volumes. */
  #allocateForFirstWriter(
    task: TaskSpec,
    writer: SchedulingClass,
    query: NodeQuery,
    found: IndexedNode,
  ): void {
    const { nodes, reservations, firstWriters } = this.#context;
    const { requirements, nodes: allowed } = firstWriters.waiting.get(writer) as FirstWriter;
    const fits = (node: NodeEntry): boolean => {
      const indexed = nodes.get(node);
      if (indexed === found) return true;
      return indexed !== undefined && !indexed.isReserved && nodes.fits(indexed, query);
    };
    const node = firstWriters.grantTurn(writer, task, [...allowed].filter(fits));

    const indexed = nodes.get(node) as IndexedNode;
    nodes.allocate(indexed, requirements);
    reservations.nodeChanged(indexed);

    const own = reservations.findOwn(task, requirements);
    if (own !== undefined) {
      reservations.release(own);
      this.#mustRestart = true;
    }
  }

  #addFirstWriters(): void {
    const { waiting } = this.#context.firstWriters;
    if (waiting.size === 0) return;

    this.#unservedWriters = new Set(waiting.keys());
    for (const writer of this.#unservedWriters) {
      if (writer.placeable > 0) this.#order.add(writer);
    }
  }

  #addAwakeBuckets(): void {
    const { state, classes } = this.#context;
    for (const [queue, buckets] of classes.awake) {
      if (this.#order.isOpen(queue)) {
        this.#addBuckets(queue, buckets);
        continue;
      }

      // Hold the queue only if the applied state closes it: a batch in flight may yet be rejected.
      const entry = findQueue(state.queues, queue) as QueueEntry;
      if (findQueueBlocker(state, entry, state.nowMs))
        classes.hold(queue, entry.settings.limitedBy);
    }
  }

  /** Adds all buckets that may use this node. Returns whether any of them is new to the pass. */
  #addBucketsFor(indexed: IndexedNode): boolean {
    let hasAdded = false;
    for (const bucket of this.#context.classes.bucketsOf(indexed)) {
      if (this.#addBuckets(bucket.queue, [bucket])) hasAdded = true;
    }
    return hasAdded;
  }

  /** Adds buckets of one queue. Returns whether any of them is new to the pass. */
  #addBuckets(queue: string, buckets: Iterable<Bucket>): boolean {
    if (!this.#order.isOpen(queue)) return false;

    let hasAdded = false;
    for (const bucket of buckets) {
      if (this.#feed.include(bucket)) hasAdded = true;
    }
    if (!hasAdded) return false;

    // Add the holders' classes directly: the feed does not know that they may use their reserved
    // nodes.
    const { state, reservations } = this.#context;
    for (const { classKey } of reservations.all) {
      const holder = state.queues.classes.get(classKey);
      if (holder?.queueEntry.name === queue) this.#order.add(holder);
    }
    this.#feed.fill(queue);
    return true;
  }
}
