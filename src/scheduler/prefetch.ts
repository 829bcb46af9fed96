/*
 * Prefetching. Suppose that a worker with one slot runs mails that take a millisecond each, and a
 * commit takes four. If the worker got each mail only after it had reported the one before, the
 * slot would idle most of the time. So the leader assigns it some more mails than it has slots.
 *
 * A prefetched task is an ordinary assignment with a mark. It counts in its node's load, so the
 * node has no free slot until all its prefetched tasks have started. The worker starts them in
 * order as slots become free, and hands back those that wait too long (worker/tasks/prefetched.ts).
 *
 * The plan follows a complete scheduling pass, so no task that is left has a free slot anywhere. It
 * considers only the nodes that report a success in this very batch. It takes the next task from
 * the usual order (order.ts):
 *
 *   one of the nodes can prefetch it     it is assigned there
 *   none can                             every node that could run it gets no more tasks
 *
 * - The second rule prevents starvation. A task is never prefetched ahead of an earlier task that
 *   could use the same slot. Instead, the node's prefetched tasks run out, and an ordinary pass
 *   gives the slot to whichever task is next. A node also gets no more tasks if it could run a
 *   backlog that is waiting for a limit, a device, memory, or a handler's own concurrency.
 * - No task is prefetched while a less urgent task is due that could use one of the same nodes
 *   (prefetch-priority.ts).
 * - If a chain of tasks has just overtaken a task, that task is not prefetched on the nodes that
 *   the chain may need next (prefetch-chains.ts).
 * - A node gets nothing while it has a job that would fail permanently if the worker crashed. A
 *   prefetched task starts before the previous task's result is stored, so if the prefetched task
 *   crashed the worker, that result would be lost.
 * - A node whose handler has become slow reports no success, and so gets nothing more.
 * - Run times are in the leader's memory only. `assign` checks everything else again.
 *
 * A batch of commands is *in flight* from its proposal until it is applied. A *class* consists of
 * the tasks of one queue with the same requirements. A handler is *quick* on a node if its latest
 * reported run time there is at most TARGET_WAIT_MS.
 *
 * Rules: docs/guides/placement.md#prefetching. Reasons:
 * docs/decisions/tasks.md#prefetching.
 *
 * Without prefetching, a backlog on one slot takes five times as long (bench/lifecycle.ts).
 */

import { isTooOldFor } from '../cluster/queries/nodes/avoidance.ts';
import { isUnprovenFor } from '../cluster/queries/services/probation.ts';
import {
  acceptsPrefetched,
  canPrefetchOn,
  isPrefetchable,
  lacksOnlySlots,
  survivesLoss,
} from '../cluster/queries/tasks/prefetch.ts';
import type {
  NodeEntry,
  NodeLoad,
  Requirements,
  SchedulingClass,
} from '../cluster/state/entries.ts';
import { addLoad, addUsage, canEverFit, copyLoad } from '../cluster/state/nodes/placement.ts';
import { countActive, isQueuePaused } from '../cluster/state/queues/shared-limits.ts';
import { nextLimitOpensAt } from '../cluster/state/queues/table.ts';
import type { AssignedPair, Command } from '../model/command.ts';
import { schedulingQueueOf } from '../model/queue.ts';
import { handlerOf } from '../model/task.ts';
import {
  MAX_PREFETCH_WAIT_MS,
  MAX_PREFETCHED_TASKS,
  type RunTime,
} from '../model/tasks/prefetch.ts';
import type { ClusterTime } from '../model/time.ts';
import { addToSum } from '../model/util/multimap.ts';
import { listReservedCapacity } from './capacity/reserved-capacity.ts';
import type { Offers } from './capacity/room-for-replicas.ts';
import { groupByRequirements } from './in-flight/new-tasks.ts';
import { type NextTask, TaskOrder } from './order/order.ts';
import type { PassContext } from './pass-context.ts';
import { LessUrgentWork } from './prefetch-priority.ts';

/**
 * A node gets only as many tasks as it is expected to start within this time, so that few tasks are
 * handed back.
 */
const TARGET_WAIT_MS = MAX_PREFETCH_WAIT_MS / 2;
/** A run time says nothing about a handler after this long. */
const RUN_TIME_TTL_MS = 1000;
/** A rate limit that opens later than this does not keep a node from prefetching. */
const LIMIT_HORIZON_MS = 1000;
/** A plan costs O(classes x nodes). With more waiting classes than this, nothing is prefetched. */
const MAX_CLASSES = 256;
/** One plan considers at most this many nodes. */
const MAX_NODES = 256;

/** A node during one plan. */
interface Candidate {
  readonly node: NodeEntry;
  /** The node's load, including the batches in flight and this plan. */
  readonly load: NodeLoad;
  /** An estimate of how many of its slots run quick tasks. Long tasks may occupy the others. */
  readonly quickSlots: number;
}

export class Prefetcher {
  readonly #context: PassContext;
  readonly #offers: Offers;
  /** The quick handlers of each node. */
  readonly #runTimes = new WeakMap<NodeEntry, Map<string, { ms: number; at: ClusterTime }>>();
  /** The queues of each node's latest prefetched tasks, oldest first. */
  readonly #latestQueues = new Map<NodeEntry, string[]>();

  constructor(context: PassContext, offers: Offers) {
    this.#context = context;
    this.#offers = offers;
  }

  /** Called with the run times in a worker's report, before that report is proposed. */
  record(node: NodeEntry, runTimes: readonly RunTime[], nowMs: ClusterTime): void {
    const known = this.#runTimes.getOrInsertComputed(node, () => new Map());
    for (const [handler, { at }] of known) {
      if (at < nowMs - RUN_TIME_TTL_MS) known.delete(handler);
    }
    for (const { handler, ms } of runTimes) {
      if (ms > TARGET_WAIT_MS) known.delete(handler);
      else if (node.capabilities?.handlers.includes(handler)) known.set(handler, { ms, at: nowMs });
    }
  }

  /**
   * Chooses the tasks to prefetch with the last batch in flight, which has these commands. Call it
   * only after a complete pass for that batch, whose assignments `placed` must be in flight too.
   */
  plan(
    commands: readonly Command[],
    placed: readonly AssignedPair[],
    maxPairs: number,
    nowMs: ClusterTime,
  ): AssignedPair[] {
    const { state, inFlight, firstWriters, chains } = this.#context;
    const { active } = state.queues;
    // Jobs whose volumes do not exist yet (new-volume-jobs.ts) and replicas that could change nodes
    // (room-for-replicas.ts) wait for a free slot too, but the order does not list them.
    const hasUnlistedWork = firstWriters.waiting.size > 0 || this.#offers.hasReplicas;
    if (active.size > MAX_CLASSES || hasUnlistedWork) return [];

    const candidates = new Set(this.#findCandidates(commands, placed, nowMs));
    if (candidates.size === 0) return [];

    chains.watch(candidates, nowMs);
    const order = new TaskOrder(state, inFlight, nowMs);
    const lessUrgent = this.#prepareOrderAndCandidates(order, candidates, nowMs);

    const pairs: AssignedPair[] = [];
    while (candidates.size > 0 && pairs.length < maxPairs) {
      const next = order.peek();
      if (next === null) break;

      const mayPrefetch = isPrefetchable(state, next.task, nowMs) && !lessUrgent.blocks(next);
      const accepts = mayPrefetch ? this.#createCandidateTest(next, nowMs) : () => false;
      const chosen = takeCandidate(candidates, next, accepts);
      if (chosen === null) {
        order.skipClass();
        continue;
      }

      const { node, load } = chosen;
      addUsage(load, next.requirements, 1);
      pairs.push({ taskId: next.task.id, nodeId: node.id, prefetched: true });
      this.#rememberQueue(node, schedulingQueueOf(next.requirements));
      chains.onPlaced(next, node, nowMs);
      order.take();
    }
    return pairs;
  }

  #rememberQueue(node: NodeEntry, queue: string): void {
    const queues = this.#latestQueues.getOrInsertComputed(node, () => []);
    queues.push(queue);
    if (queues.length > MAX_PREFETCHED_TASKS) queues.shift();
  }

  /**
   * Adds the waiting tasks to the order, and removes the candidates that must stay free of
   * prefetched tasks for their sake. Returns the index of their priorities.
   */
  #prepareOrderAndCandidates(
    order: TaskOrder,
    candidates: Set<Candidate>,
    nowMs: ClusterTime,
  ): LessUrgentWork {
    const { state, inFlight } = this.#context;
    const arrivals = inFlight.arrivals();
    order.addFreed();
    order.addArrivals(arrivals);

    const arriving = groupByRequirements(arrivals).filter(
      ({ requirements }) => !isQueuePaused(state, schedulingQueueOf(requirements)),
    );
    for (const { requirements } of arriving) dropContestedNodes(candidates, requirements);

    const startable: SchedulingClass[] = [];
    for (const schedulingClass of state.queues.active) {
      const { name } = schedulingClass.queueEntry;
      if (isQueuePaused(state, name)) continue;
      order.add(schedulingClass);
      const waitsForLimit = this.#waitsForLimit(schedulingClass, order, nowMs);
      dropContestedNodes(candidates, schedulingClass, waitsForLimit);
      const hasUnheldTasks = schedulingClass.placeable > schedulingClass.heldByGroup;
      if (waitsForLimit || (order.isOpen(name) && hasUnheldTasks)) startable.push(schedulingClass);
    }

    return new LessUrgentWork(this.#context, startable, arriving);
  }

  /**
   * Counts, for each queue, the prefetched tasks that will be waiting on nodes once the batches in
   * flight are applied. Those tasks use no slot, so they must not reduce their queue's share of
   * other nodes. PERF: O(16 x nodes that have prefetched tasks).
   */
  countWaiting(): ReadonlyMap<string, number> {
    const counts = new Map<string, number>();
    for (const [node, queues] of this.#latestQueues) {
      const change = this.#context.inFlight.usedBy(node)?.used.slots ?? 0;
      // Each task beyond the node's slots is waiting, and those are the latest prefetched tasks.
      const excess = node.used.slots + change - node.capacity.slots;
      if (excess <= 0) this.#latestQueues.delete(node);
      else {
        for (const queue of queues.slice(-excess)) addToSum(counts, queue, 1);
      }
    }
    return counts;
  }

  /**
   * Whether a limit or an ordered group holds tasks of the class back, and may release a task at
   * any moment. Each released task would have to wait for the prefetched tasks, and over a whole
   * backlog those waits would add up.
   */
  #waitsForLimit(
    { queueEntry, heldByGroup }: SchedulingClass,
    order: TaskOrder,
    nowMs: ClusterTime,
  ): boolean {
    const { name, limiter } = queueEntry;
    if (!order.isLimited(name)) return false;
    const isHeldBack = heldByGroup > 0 || !order.isOpen(name);
    if (!isHeldBack) return false;

    // The limit opens when an active task ends, or when enough time has passed.
    const active = countActive(limiter ?? queueEntry);
    return active > 0 || nextLimitOpensAt(this.#context.state.queues) <= nowMs + LIMIT_HORIZON_MS;
  }

  /** Returns a test of whether a candidate can prefetch this task. */
  #createCandidateTest(next: NextTask, nowMs: ClusterTime): (candidate: Candidate) => boolean {
    const isKeptForChain = this.#context.chains.createKeepFreeTest(next, nowMs);
    return (candidate) =>
      this.#hasRoom(candidate, next, nowMs) &&
      !isKeptForChain(candidate.node) &&
      !isTooOldFor(this.#context.state, candidate.node, next.task);
  }

  /**
   * Counts, for each node, the slots in which these commands report the success of a quick task.
   */
  #countQuickSlots(
    commands: readonly Command[],
    placed: readonly AssignedPair[],
    nowMs: ClusterTime,
  ): Map<NodeEntry, number> {
    const { state } = this.#context;
    const slotsByNode = new Map<NodeEntry, number>();
    for (const command of commands) {
      if (command.type !== 'report' || slotsByNode.size >= MAX_NODES) continue;
      const node = state.nodes.get(command.nodeId);
      if (node?.session !== command.session || !this.#runTimes.get(node)?.size) continue;
      const count = command.items.filter((item) => item.state === 'succeeded').length;
      if (count > 0) slotsByNode.set(node, Math.min(count, node.capacity.slots));
    }
    if (slotsByNode.size === 0) return slotsByNode;

    // A freed slot that has just gone to other work will not take a prefetched task soon.
    for (const { taskId, nodeId } of placed) {
      const node = state.nodes.get(nodeId) as NodeEntry;
      const count = slotsByNode.get(node);
      const task = state.tasks.get(taskId);
      if (count === undefined || task === undefined) continue;
      const isQuick = this.#getRunMs(node, handlerOf(task.run), nowMs) !== null;
      if (!isQuick) slotsByNode.set(node, count - 1);
    }
    return slotsByNode;
  }

  /** The full nodes that report a quick success in these commands, and are allowed to prefetch. */
  #findCandidates(
    commands: readonly Command[],
    placed: readonly AssignedPair[],
    nowMs: ClusterTime,
  ): Candidate[] {
    const { state, inFlight, nodes, reservations } = this.#context;
    const slotsByNode = this.#countQuickSlots(commands, placed, nowMs);
    if (slotsByNode.size === 0) return [];

    for (const { node, task } of inFlight.listAssigned()) {
      if (!survivesLoss(task)) slotsByNode.delete(node);
    }

    const candidates: Candidate[] = [];
    for (const [node, quickSlots] of slotsByNode) {
      const takesTasks = nodes.get(node)?.isClosed === false;
      if (quickSlots <= 0 || !takesTasks) continue;

      const load = copyLoad(node);
      const change = inFlight.usedBy(node);
      if (change !== null) addLoad(load, change);

      const isFull = load.used.slots >= node.capacity.slots;
      if (!isFull || !acceptsPrefetched(state, node)) continue;
      const hasReservedRoom = listReservedCapacity(node, reservations, nowMs).length > 0;
      if (!hasReservedRoom && !hasFragileJob(node)) candidates.push({ node, load, quickSlots });
    }
    return candidates;
  }

  #hasRoom({ node, load, quickSlots }: Candidate, next: NextTask, nowMs: ClusterTime): boolean {
    const runMs = this.#getRunMs(node, handlerOf(next.task.run), nowMs);
    // The task's position among those that wait on the node, which `quickSlots` work off together.
    const position = load.used.slots - node.capacity.slots + 1;
    const wouldStartInTime = runMs !== null && position * runMs <= TARGET_WAIT_MS * quickSlots;
    if (!wouldStartInTime || isUnprovenFor(this.#context.state, next.task, node)) return false;
    return canPrefetchOn(node, next.requirements, load);
  }

  /** Returns null unless the handler has recently succeeded quickly on the node. */
  #getRunMs(node: NodeEntry, handler: string | null, nowMs: ClusterTime): number | null {
    const known = handler === null ? undefined : this.#runTimes.get(node)?.get(handler);
    return known !== undefined && known.at >= nowMs - RUN_TIME_TTL_MS ? known.ms : null;
  }
}

/**
 * Returns the first candidate that accepts the task, and moves that candidate to the end so that
 * nodes take turns. A candidate that is passed over is removed if it could run the task, so that no
 * later task is prefetched there first. Returns null if all candidates were passed over.
 */
function takeCandidate(
  candidates: Set<Candidate>,
  next: NextTask,
  accepts: (candidate: Candidate) => boolean,
): Candidate | null {
  for (const candidate of candidates) {
    if (accepts(candidate)) {
      candidates.delete(candidate);
      candidates.add(candidate);
      return candidate;
    }
    if (lacksOnlySlots(candidate.node, next.requirements, candidate.load))
      candidates.delete(candidate);
  }
  return null;
}

/**
 * Removes the candidates on which such a task waits for more than a free slot: either for a limit,
 * or for a resource that a running task holds there. When that wait ends, prefetched tasks would be
 * in the task's way.
 */
function dropContestedNodes(
  candidates: Set<Candidate>,
  task: Requirements,
  waitsForLimit = false,
): void {
  for (const candidate of candidates) {
    const { node, load } = candidate;
    if (!canEverFit(node, task)) continue;
    if (waitsForLimit || !lacksOnlySlots(node, task, load)) candidates.delete(candidate);
  }
}

/** Whether the node has a job that would fail permanently if the worker crashed. */
function hasFragileJob({ assigned }: NodeEntry): boolean {
  for (const task of assigned.values()) {
    if (!survivesLoss(task)) return true;
  }
  return false;
}
