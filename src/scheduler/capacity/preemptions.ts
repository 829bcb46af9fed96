/*
 * Preemption. Suppose that an urgent job needs 4 cores, and every node is filled with preemptible
 * jobs of a lower priority. Those jobs take seconds to stop, and the backlog must not take their
 * room in the meantime.
 *
 * 1. `plan` goes through the waiting tasks in their ordinary order. If a node has room for a task,
 *    nothing is stopped. Otherwise preemption-search.ts chooses a node, and the *victims* to stop
 *    on that node.
 * 2. The waiting task becomes the *holder* of a firm reservation on that node, which counts towards
 *    the node's load. A `preempt` command asks the victims to stop. If enough tasks are ending
 *    anyway, no such command is needed.
 * 3. When the room is free, `placeHolders` starts the holder, before any ordinary pass.
 *
 * The reservation also ends if the holder starts elsewhere, ends or is held back. It ends, too, if
 * the room is not going to become free, for example because a victim is stuck. The task may then
 * choose victims a second time, but it may not choose a third time while the victims of its second
 * choice remain.
 *
 * The only thing that is stored is, in each victim, the task for which the victim is stopping. A
 * new leader rebuilds the reservations from the victims that have not ended yet. If all of them
 * have ended, the waiting task competes for their room by its priority.
 *
 * A *class* is the tasks of one queue with the same requirements. A task's *rank* is its priority,
 * except that the instances of services outrank all jobs. A reservation is *firm* if no other task
 * may use its room.
 */

import { excludesNode } from '../../cluster/queries/nodes/avoidance.ts';
import {
  isEnding,
  isSurge,
  needsOnlyRoom,
  rankOf,
} from '../../cluster/queries/tasks/preemption.ts';
import type {
  NodeEntry,
  NodeLoad,
  Requirements,
  SchedulingClass,
  TaskEntry,
} from '../../cluster/state/entries.ts';
import {
  addLoad,
  addUsage,
  canColocate,
  canPlace,
  copyLoad,
  hasKeptRoom,
  NO_LOAD,
} from '../../cluster/state/nodes/placement.ts';
import { firstUngrouped } from '../../cluster/state/queues/start-order.ts';
import type { AssignedPair, CommandOf } from '../../model/command.ts';
import type { NodeId, TaskId } from '../../model/ids.ts';
import type { TaskSpec } from '../../model/task.ts';
import { getOpenPreemption } from '../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../model/time.ts';
import { TaskOrder } from '../order/order.ts';
import { type FirmReservation, withReserved } from './firm-reservations.ts';
import {
  type Finding,
  type RoomChoice,
  type RoomContext,
  RoomSearch,
} from './preemption-search.ts';

/**
 * At most this many tasks wait for victims at once, because each holder adds a few checks to every
 * pass.
 */
const MAX_HOLDERS = 256;
/** A plan takes no further task once it has looked at this many nodes and tasks. */
const MAX_VISITS = 20_000;
/**
 * A retried task may find no room although other tasks of its class would. A plan skips this many
 * such tasks one by one, and after that it skips their whole classes.
 */
const MAX_SKIPPED_TASKS = 512;

export class Preemptions {
  /** The last plan was cut short, so another one should follow without any event. */
  hasMore = false;
  /** How many classes, nodes and tasks the last plan has looked at. */
  visits = 0;
  readonly #context: RoomContext;
  /**
   * The reservations for which jobs were stopped. The other reservations only wait for tasks that
   * were ending anyway.
   */
  readonly #withVictims = new WeakSet<FirmReservation>();
  /**
   * The classes and tasks that found no room. They are skipped until a plan has reached its end.
   */
  readonly #hopeless = new Set<Requirements>();

  /** Restores the reservations of an earlier leader from their victims. */
  constructor(context: RoomContext) {
    this.#context = context;
    const { tasks, nodes } = context.state;
    for (const [id, victims] of this.#listVictims()) {
      const holder = tasks.get(id as TaskId);
      const ending = victims.filter(isEnding);
      // If the holder has chosen twice, its reservation was on the node of its second choice.
      const latest = ending.find(isSecondChoice) ?? ending[0];
      const node = nodes.get(latest?.status.nodeId as NodeId);
      if (holder?.status.state === 'pending' && node !== undefined)
        this.#withVictims.add(context.reservations.firm.add('preemption', node, holder));
    }
  }

  /** Places the holders whose room is free now. Nothing else may be placed in the same pass. */
  placeHolders(maxPairs: number, nowMs: ClusterTime): AssignedPair[] {
    const { inFlight, reservations, isConnected } = this.#context;
    const { firm } = reservations;
    const pairs: AssignedPair[] = [];
    const loads = new Map<NodeEntry, NodeLoad>();

    for (const { reservation, task } of this.#releaseBlocked(nowMs)) {
      const { node } = reservation;
      const load = copyLoad(node, loads.get(node));
      if (!loads.has(node)) addLoad(load, inFlight.usedBy(node) ?? NO_LOAD);
      if (pairs.length >= maxPairs || !isConnected(node.id) || !canPlace(node, task, load))
        continue;

      // The holder must not take the room that the victims of other holders have freed.
      const others = this.#listOthersWithVictims(reservation);
      if (!canPlace(node, task, withReserved(load, others))) continue;

      addUsage(load, task, 1);
      loads.set(node, load);
      firm.release(reservation);
      pairs.push({ taskId: task.id, nodeId: node.id });
    }
    return pairs;
  }

  /**
   * The other reservations on the same node for which jobs were stopped. Replicas for which the
   * node keeps room are left out, because `canPlace` respects that room anyway.
   */
  #listOthersWithVictims(reservation: FirmReservation): FirmReservation[] {
    const { node } = reservation;
    const onNode = this.#context.reservations.firm.on(node);
    return onNode.filter(
      (other) =>
        other !== reservation && this.#withVictims.has(other) && !hasKeptRoom(node, other.holder),
    );
  }

  /**
   * Reserves room for urgent tasks, in their ordinary order, and returns the commands that stop
   * their victims. Those commands must be applied or rejected before the next call.
   */
  plan(nowMs = this.#context.state.nowMs): CommandOf<'preempt'>[] {
    const { state, inFlight, reservations } = this.#context;
    if (!this.hasMore) this.#hopeless.clear();
    this.hasMore = false;
    this.visits = 0;
    if (state.preemptible.size === 0 && reservations.firm.list('preemption').length === 0)
      return [];

    const search = new RoomSearch(this.#context, nowMs);
    const order = new TaskOrder(state, inFlight, nowMs);
    const holders = this.#releaseFutile(search, nowMs);
    // A queue's limits allow only so many starts, and each holder will need one of them.
    for (const task of holders.values()) order.keepStart(task, 'preemption');

    const lowest = this.#lowestPriority;
    for (const schedulingClass of state.queues.active) {
      if (getTopRank(schedulingClass) > lowest && !this.#hopeless.has(schedulingClass))
        order.add(schedulingClass);
    }

    const commands = order.peek() === null ? [] : this.#reserveInOrder(order, search, holders);
    this.visits += search.visits + state.queues.active.size;
    return commands;
  }

  /**
   * Chooses the node for the new volumes of a task that will have to preempt other jobs. Returns
   * null if the task need not or cannot preempt.
   */
  findNode(task: TaskSpec, nodes: readonly NodeEntry[], nowMs: ClusterTime): NodeEntry | null {
    if (rankOf(task.options) <= this.#lowestPriority || isSurge(this.#context.state, task))
      return null;
    const found = new RoomSearch(this.#context, nowMs).find(task, nodes);
    return found === 'free' ? null : (found?.node ?? null);
  }

  /** The lowest priority among the running preemptible jobs, or Infinity if there are none. */
  get #lowestPriority(): number {
    return Math.min(...this.#context.state.preemptible.keys());
  }

  /**
   * Finds room for the tasks in `order`, and adds each task that gets a reservation to `holders`.
   */
  #reserveInOrder(
    order: TaskOrder,
    search: RoomSearch,
    holders: Map<TaskId, TaskEntry>,
  ): CommandOf<'preempt'>[] {
    const commands: CommandOf<'preempt'>[] = [];
    const earlierVictims = this.#listVictims();
    const lowest = this.#lowestPriority;
    const withKeptStart = new Set<TaskId>();

    let skipped = 0;
    while (holders.size < MAX_HOLDERS) {
      const next = order.peek();
      if (next === null) break;
      const task = next.task as TaskEntry;
      if (rankOf(task.options) <= lowest) break;
      this.hasMore = search.visits >= MAX_VISITS;
      if (this.hasMore) break;

      const hasChosenTwice = earlierVictims.get(task.id)?.some(isSecondChoice);
      if (holders.has(task.id) || this.#hopeless.has(task) || hasChosenTwice) {
        order.skipTask();
        continue;
      }
      const hasOrderChanged = this.#keepStartAhead(order, task, withKeptStart);
      if (hasOrderChanged) continue;

      const found = this.#findRoom(task, search, holders);
      if (found === 'free') {
        // An ordinary pass will start the task.
        order.skipClass();
        order.keepStart(task, 'preemption');
      } else if (found !== null) {
        order.take();
        search.take(found);
        holders.set(task.id, task);
        commands.push(...this.#reserve(task, found, earlierVictims.has(task.id)));
      } else if (task.status.attempts.length > 0 && skipped + 1 < MAX_SKIPPED_TASKS) {
        // A retried task may exclude nodes that the next task of its class accepts. So only this
        // task is hopeless, and the next iteration will skip it.
        this.#hopeless.add(task);
        skipped++;
      } else {
        this.#hopeless.add(next.requirements);
        order.skipClass();
      }
    }
    return commands;
  }

  #findRoom(task: TaskEntry, search: RoomSearch, holders: ReadonlyMap<TaskId, TaskEntry>): Finding {
    const { state, inFlight } = this.#context;
    const { serviceId } = task.options;
    const hasRoom = (instance: Pick<TaskSpec, 'id'>): boolean =>
      holders.has(instance.id) || inFlight.assigns(instance);

    // `isSurge` goes through the service's instances, so count them as work of this plan.
    if (serviceId !== null) search.visits += state.services.instancesOf(serviceId).size;
    // An extra instance during an update does not preempt, because no replica is missing.
    return isSurge(state, task, hasRoom) ? null : search.find(task, state.nodes.values());
  }

  /**
   * If a large task with a reservation is ahead of this task, sets aside one of the starts that the
   * queue's limits allow for the large task. Returns whether a start was set aside.
   */
  #keepStartAhead(order: TaskOrder, task: TaskEntry, withKeptStart: Set<TaskId>): boolean {
    const { reservations } = this.#context;
    const ahead = reservations.findAhead(task).find(({ spec }) => !withKeptStart.has(spec.id));
    if (ahead === undefined || reservations.findOwn(task, task) !== undefined) return false;
    withKeptStart.add(ahead.spec.id);
    order.keepStart(ahead.spec, 'largeTask');
    return true;
  }

  /**
   * Replaces the task's ordinary reservation, if it has any, with a firm reservation on the chosen
   * node. Returns the command that stops the victims, if there are any.
   */
  #reserve(task: TaskEntry, choice: RoomChoice, isSecondChoice: boolean): CommandOf<'preempt'>[] {
    const { reservations } = this.#context;
    const own = reservations.findOwn(task, task);
    if (own !== undefined) reservations.release(own);

    const reservation = reservations.firm.add('preemption', choice.node, task);
    if (choice.victims.length === 0) return [];

    this.#withVictims.add(reservation);
    const victims = choice.victims.map(({ task: { id, status } }) => ({
      taskId: id,
      epoch: status.epoch,
    }));
    return [{ type: 'preempt', taskId: task.id, nodeId: choice.node.id, victims, isSecondChoice }];
  }

  /**
   * Ends the reservations of tasks that have started, have ended or are blocked. Returns the
   * remaining reservations.
   */
  #releaseBlocked(nowMs: ClusterTime): { reservation: FirmReservation; task: TaskEntry }[] {
    const { state, inFlight, reservations } = this.#context;
    const remaining: { reservation: FirmReservation; task: TaskEntry }[] = [];
    for (const reservation of reservations.firm.list('preemption')) {
      const { node, holder } = reservation;
      const task = state.tasks.get(holder.id);
      const isWaiting =
        task === holder &&
        state.nodes.get(node.id) === node &&
        needsOnlyRoom(state, task, nowMs) &&
        !inFlight.assigns(task) &&
        !excludesNode(state, task, node) &&
        canColocate(state, node, task);
      if (isWaiting) remaining.push({ reservation, task });
      else reservations.firm.release(reservation);
    }
    return remaining;
  }

  /**
   * Like `#releaseBlocked`, but also ends the reservations whose room will not become free, for
   * example because a victim hangs. Returns the remaining holders.
   */
  #releaseFutile(search: RoomSearch, nowMs: ClusterTime): Map<TaskId, TaskEntry> {
    const holders = new Map<TaskId, TaskEntry>();
    const all = this.#releaseBlocked(nowMs).reverse();

    // If a node cannot serve all its holders, the holders with a stuck victim lose their
    // reservations first, followed by the newest holders.
    const nodes = new Set(all.map(({ reservation }) => reservation.node));
    const stuck = findHoldersWithStuckVictims(nodes);
    all.sort((a, b) => Number(stuck.has(b.task.id)) - Number(stuck.has(a.task.id)));

    for (const { reservation, task } of all) {
      const { node, load } = search.foresee(task, reservation.node);
      this.visits += node.assigned.size;
      if (canPlace(node, task, load)) holders.set(task.id, task);
      else this.#context.reservations.firm.release(reservation);
    }
    return holders;
  }

  /** The victims that have not ended, by the task for which they are stopped. */
  #listVictims(): Map<string | undefined, TaskEntry[]> {
    const victims: TaskEntry[] = [];
    for (const tasks of this.#context.state.preemptible.values()) {
      this.visits += tasks.size;
      for (const task of tasks) {
        if (getOpenPreemption(task) !== null) victims.push(task);
      }
    }
    return Map.groupBy(victims, ({ status }) => status.preemption?.by.taskId);
  }
}

/** A victim is *stuck* if it has ignored its stop. Returns the ids of such victims' holders. */
function findHoldersWithStuckVictims(nodes: Iterable<NodeEntry>): Set<string | undefined> {
  const holderIds = new Set<string | undefined>();
  for (const { assigned } of nodes) {
    for (const task of assigned.values()) {
      if (task.status.stuckAt > 0) holderIds.add(getOpenPreemption(task)?.by.taskId);
    }
  }
  return holderIds;
}

const isSecondChoice = ({ status }: TaskEntry): boolean =>
  status.preemption?.isSecondChoice === true;

/** The rank of the most urgent due task of the class. */
function getTopRank(schedulingClass: SchedulingClass): number {
  const none = Number.NEGATIVE_INFINITY;
  const priority = Math.max(
    firstUngrouped(schedulingClass)?.options.priority ?? none,
    schedulingClass.openLanes.first?.priority ?? none,
  );
  return rankOf({ kind: schedulingClass.options.kind, priority });
}
