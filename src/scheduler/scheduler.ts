/*
 * Chooses nodes for pending tasks (docs/guides/placement.md). Suppose that a million tasks wait in
 * a full cluster, and one task ends. To refill that slot cheaply, the scheduler keeps indexes of
 * the nodes and of the *classes*, which are the tasks of one queue with the same requirements. The
 * state tells the scheduler which nodes and classes have changed. Each call of `plan` then takes
 * these steps:
 *
 * 1. If preempted jobs have made room for urgent tasks, place only those tasks.
 * 2. Read the changed nodes and classes into the indexes.
 * 3. Place the *quarantined* tasks, which must run alone because a worker crashed while running
 *    them.
 * 4. Wake the classes that may fit on the nodes that have *opened*, which means gained room.
 * 5. Run a pass over the classes that are awake (pass.ts).
 *
 * The scheduler never changes the state. It plans as if the batches *in flight*, which are proposed
 * but not yet applied, had already taken effect.
 *
 * A class that fits nowhere is *parked*, and passes skip it until it is woken. A retried task may
 * *exclude* nodes, such as a node that has rejected it.
 */

import type { PlacementObserver, SchedulingClass } from '../cluster/state/entries.ts';
import type { ClusterState, NodeEntry } from '../cluster/state/state.ts';
import type { AssignedPair } from '../model/command.ts';
import type { NodeId } from '../model/ids.ts';
import type { ClusterTime } from '../model/time.ts';
import { FirmReservations, withReserved } from './capacity/firm-reservations.ts';
import { FirstWriters } from './capacity/new-volume-jobs.ts';
import { Preemptions } from './capacity/preemptions.ts';
import { planQuarantined } from './capacity/quarantine.ts';
import { ANY_GAIN, type Opening, Reservations } from './capacity/reservations.ts';
import { canExpire, isWholeNode, listReservedCapacity } from './capacity/reserved-capacity.ts';
import { Offers } from './capacity/room-for-replicas.ts';
import { InFlight } from './in-flight/in-flight.ts';
import type { WaitingTask } from './in-flight/new-tasks.ts';
import { type IndexedNode, SLOTS } from './nodes/node-group.ts';
import { NO_VERSION, NodeIndex } from './nodes/node-index.ts';
import { takesOneSlot } from './nodes/packing.ts';
import { ClassIndex } from './order/class-index.ts';
import { TaskOrder } from './order/order.ts';
import { Pass } from './pass.ts';
import type { PassContext } from './pass-context.ts';
import { Prefetcher } from './prefetch.ts';
import { Chains } from './prefetch-chains.ts';

export interface SchedulerOptions {
  readonly inFlight?: InFlight | undefined;
  /** Nodes whose worker is not connected get no tasks. Call `reopen` when one connects. */
  readonly isConnected?: ((node: NodeId) => boolean) | undefined;
  /**
   * Limits the work of one pass: how many new nodes and classes it reads, and how many classes and
   * tasks it parks.
   */
  readonly budget?: number;
}

const DEFAULT_BUDGET = 1024;
const MAX_QUARANTINED_PAIRS = 256;
const QUARANTINE_SAMPLE_SIZE = 16;

export class Scheduler implements PlacementObserver, PassContext {
  readonly state: ClusterState;
  readonly inFlight: InFlight;
  readonly nodes: NodeIndex;
  readonly classes: ClassIndex;
  readonly reservations: Reservations;
  readonly preemptions: Preemptions;
  /** Sends tasks to full nodes ahead of time, so that a freed slot is refilled at once. */
  readonly prefetcher: Prefetcher;
  /** Keeps prefetched tasks out of the way of callers who await one task after another. */
  readonly chains: Chains;
  /** Reserves freed room for replicas that are waiting for room on another node. */
  readonly #offers: Offers;
  /** The jobs that need a node for volumes which do not exist yet. */
  readonly firstWriters: FirstWriters;
  /** The tasks that exclude every node with room, and the NodeIndex.clock when that was found. */
  readonly parkedTasks = new WeakMap<WaitingTask, number>();
  /** The classes of the tasks that exclude nodes. */
  readonly excluding = new Set<SchedulingClass>();
  /** Tasks that were parked before this NodeIndex.clock must be checked against all nodes again. */
  exclusionsChangedAt = 0;
  /** The earliest cluster time at which an exclusion expires. */
  exclusionEndsAt = Number.POSITIVE_INFINITY;
  /** The NodeIndex.version at which the tasks that exclude nodes were last reviewed. */
  #exclusionsVersion = 0;
  readonly budget: number;
  readonly isConnected: (node: NodeId) => boolean;
  /** The last pass was cut short, so another one should follow without any event. */
  hasMore = false;
  readonly #changedClasses: Set<SchedulingClass>;
  readonly #changedNodes: Set<NodeEntry>;
  /** The changed nodes that will count as opened even if their load is the same. */
  readonly #reopened = new Set<NodeEntry>();
  /** Nodes with held room that can become free without an event. */
  readonly #expiring = new Set<NodeEntry>();
  /** The nodes that a quarantine has closed to jobs. */
  readonly #quarantined = new Set<NodeEntry>();

  /**
   * Unless `attach` is called, the scheduler does not notice changes, and is valid for only one
   * pass.
   */
  constructor(state: ClusterState, options: SchedulerOptions = {}) {
    const { inFlight = new InFlight(), isConnected = () => true } = options;
    this.state = state;
    this.inFlight = inFlight;
    this.isConnected = isConnected;
    this.budget = options.budget ?? DEFAULT_BUDGET;

    this.nodes = new NodeIndex(state, isConnected, this.#quarantined);
    const firm = new FirmReservations((node) => this.nodeChanged(node));
    this.#offers = new Offers(state, firm);
    this.firstWriters = new FirstWriters(firm);
    this.classes = new ClassIndex(state, this.nodes);
    this.reservations = new Reservations(
      state,
      this.nodes,
      inFlight,
      firm,
      isConnected,
      (indexed) => this.classes.nodeOpened(indexed, ANY_GAIN),
    );

    this.#changedClasses = new Set(state.queues.active);
    this.#changedNodes = new Set(state.nodes.values());
    this.preemptions = new Preemptions(this);
    this.chains = new Chains(state);
    this.prefetcher = new Prefetcher(this, this.#offers);
  }

  /** Follows the changes of the state from now on. A state has at most one such scheduler. */
  attach(): this {
    this.state.queues.observer = this;
    this.inFlight.observer = this;
    return this;
  }

  detach(): void {
    if (this.state.queues.observer === this) this.state.queues.observer = null;
  }

  classChanged(schedulingClass: SchedulingClass): void {
    this.#changedClasses.add(schedulingClass);
  }

  nodeChanged(node: NodeEntry): void {
    this.#changedNodes.add(node);
  }

  /** A single-node application has moved, which changes the nodes that its tasks may use. */
  applicationMoved(): void {
    this.nodes.version++;
    for (const node of this.state.nodes.values()) this.reopen(node);
  }

  exclusionsChanged(): void {
    this.#exclusionsVersion = NO_VERSION;
    this.#offers.placesChanged();
  }

  /** A pause or a limit has ended for this queue, or for all queues if `name` is null. */
  queueOpened(name: string | null): void {
    this.classes.unhold(name);
  }

  /**
   * Whether any node could run a task of the class if that node were empty, as of the last pass.
   */
  isFeasible(schedulingClass: SchedulingClass): boolean {
    if (this.firstWriters.waiting.has(schedulingClass)) return true;

    const { nodes } = this;
    const known = this.classes.get(schedulingClass);
    if (known === undefined)
      return nodes.isFeasible(nodes.scopeOf(schedulingClass), schedulingClass);
    if (known.checkedAt !== nodes.version)
      known.isFeasible = nodes.isFeasible(known.scope, schedulingClass);
    known.checkedAt = nodes.version;
    return known.isFeasible;
  }

  /** Tries parked tasks on the node again, although its load has not changed. */
  reopen(node: NodeEntry): void {
    this.#changedNodes.add(node);
    this.#reopened.add(node);
  }

  /**
   * Chooses nodes for up to `maxPairs` tasks. `nowMs` is the cluster time, which may be later than
   * the time of the state. The result must be applied or in flight before the next pass, or the
   * next pass will plan the same tasks again.
   */
  plan(maxPairs: number, nowMs = this.state.nowMs): AssignedPair[] {
    const { state, classes, reservations } = this;
    const opened: Opening[] = [];
    // Each return before the classes are woken leaves work for another call.
    this.hasMore = true;

    if (!reservations.firm.isEmpty) {
      const urgent = this.preemptions.placeHolders(maxPairs, nowMs);
      if (urgent.length > 0) return urgent;
    }

    for (const node of this.#expiring) this.#changedNodes.add(node);
    const hasWriters = this.firstWriters.waiting.size > 0;
    if (hasWriters) this.firstWriters.deleteReady(this.isConnected);
    // Place nothing until all changed nodes and classes have been read. Otherwise a task could go
    // before an unread task with a higher priority.
    if (!this.#readNodes(nowMs, opened)) return [];
    this.#reviewExclusions(nowMs, opened);
    if (!this.#readClasses()) return [];

    const pairs = this.#planQuarantined(maxPairs, nowMs, opened);
    reservations.beginPass(nowMs, opened);
    this.hasMore = !classes.wakeOpened(this.budget);
    this.#openThrottled(nowMs);

    const arrivals = this.inFlight.arrivals();
    // PERF: most passes of a full cluster end here.
    const hasWaitingWork = classes.awake.size > 0 || hasWriters || this.inFlight.opensGroups;
    if (!hasWaitingWork && !this.#mayStartOrReserve(arrivals)) return pairs;

    const order = new TaskOrder(
      state,
      this.inFlight,
      nowMs,
      this.prefetcher.countWaiting(),
      this.nodes,
    );
    const isComplete = new Pass(this, order, pairs).run(maxPairs, arrivals);
    if (!isComplete) this.hasMore = true;

    // Read these nodes again in the next pass, because the plan may be rejected.
    for (const { node } of reservations.planned) this.#changedNodes.add(node);
    return pairs;
  }

  /** Without a free slot, new tasks matter only if they are large enough to reserve a node. */
  #mayStartOrReserve(arrivals: readonly WaitingTask[]): boolean {
    if (arrivals.length === 0) return false;
    return this.nodes.hasFreeSlots || !arrivals.every(takesOneSlot);
  }

  /**
   * Releases the queues whose rate limit has opened by `nowMs`. The state itself learns of that
   * only with the next batch.
   */
  #openThrottled(nowMs: ClusterTime): void {
    const { throttled } = this.state.queues;
    if (throttled.first === undefined || throttled.first.wakeAt > nowMs) return;
    for (const { name, wakeAt } of throttled.sorted()) {
      if (wakeAt > nowMs) break;
      this.classes.unhold(name);
    }
  }

  /**
   * Updates the index with the changed nodes, and adds those that have gained room to `opened`.
   * Returns false if the budget did not suffice for all new nodes.
   */
  #readNodes(nowMs: ClusterTime, opened: Opening[]): boolean {
    let added = 0;
    for (const node of this.#changedNodes) {
      if (this.nodes.get(node) === undefined) added++;
      if (added > this.budget) return false;

      const opening = this.#readNode(node, nowMs);
      if (opening === null) continue;
      this.classes.nodeOpened(opening.indexed, opening.slotsBefore);
      opened.push(opening);
    }
    return true;
  }

  /** Updates the index with one changed node. Returns null unless the node has gained room. */
  #readNode(node: NodeEntry, nowMs: ClusterTime): Opening | null {
    const inFlight = this.inFlight.usedBy(node);
    // Updating the offers can mark the node as changed, so the mark is removed afterwards.
    this.#offers.update(node, inFlight, nowMs);
    this.#changedNodes.delete(node);
    this.#trackReservedRoom(node, nowMs);

    const freeSlots = this.nodes.get(node)?.values[SLOTS] ?? 0;
    const load = withReserved(inFlight, this.reservations.firm.on(node));
    const isClosed = !this.isConnected(node.id);
    const isReopened = this.#reopened.delete(node);
    const gain = this.nodes.update(node, load, isClosed, isReopened);

    const indexed = this.nodes.get(node);
    if (indexed === undefined || isClosed) return null;
    if (indexed.isReserved) {
      // Any change of a reserved node counts as a gain, because it may change which other tasks the
      // reservation admits.
      this.reservations.nodeChanged(indexed);
      return { indexed, slotsBefore: ANY_GAIN };
    }
    if (gain === 'nothing') return null;
    return { indexed, slotsBefore: gain === 'slots' ? freeSlots : ANY_GAIN };
  }

  /** Updates `#expiring` and `#quarantined`, and reopens a node whose quarantine has ended. */
  #trackReservedRoom(node: NodeEntry, nowMs: ClusterTime): void {
    const reserved = listReservedCapacity(node, this.reservations, nowMs);
    if (reserved.some(canExpire)) this.#expiring.add(node);
    else this.#expiring.delete(node);

    const isQuarantined = reserved.some(isWholeNode);
    if (isQuarantined) this.#quarantined.add(node);
    else if (this.#quarantined.delete(node)) this.#reopened.add(node);
  }

  /**
   * Makes the next pass check again the tasks that exclude nodes, if the nodes have changed or an
   * exclusion has expired. A task avoids a node only while a better node exists, so a change of any
   * node may make the avoided node acceptable.
   */
  #reviewExclusions(nowMs: ClusterTime, opened: Opening[]): void {
    const hasExpired = this.exclusionEndsAt <= this.state.nowMs;
    const haveNodesChanged = this.#exclusionsVersion !== this.nodes.version;
    if (!hasExpired && !haveNodesChanged) return;
    if (hasExpired) this.exclusionEndsAt = Number.POSITIVE_INFINITY;

    // An outlier is a node that keeps failing some kind of task. Its pause is an exclusion too.
    for (const [{ pausedUntil }, node] of this.state.health.outliers) {
      if (pausedUntil > 0) this.reopen(node);
    }
    this.#readNodes(nowMs, opened);

    this.#exclusionsVersion = this.nodes.version;
    this.nodes.clock++;
    this.exclusionsChangedAt = this.nodes.clock;
    for (const schedulingClass of this.excluding) this.#changedClasses.add(schedulingClass);
  }

  /** Updates the index with the changed classes. Returns false if the budget did not suffice. */
  #readClasses(): boolean {
    let added = 0;
    for (const schedulingClass of this.#changedClasses) {
      if (added >= this.budget) return false;
      this.#changedClasses.delete(schedulingClass);
      this.excluding.delete(schedulingClass);
      const hasReservations = this.reservations.all.length > 0;
      const isNew = this.classes.update(schedulingClass, hasReservations);
      if (isNew) added++;
    }
    return true;
  }

  /** Tasks that must run alone come first, because others would fill the nodes. */
  #planQuarantined(maxPairs: number, nowMs: ClusterTime, opened: Opening[]): AssignedPair[] {
    const { state, nodes } = this;
    const { firm } = this.reservations;
    const before = firm.list('quarantine');
    if (state.queues.quarantined.first === undefined && before.length === 0) return [];

    const max = Math.min(maxPairs, MAX_QUARANTINED_PAIRS);
    const plan = planQuarantined(state, max, this.inFlight, nowMs, (requirements, taken) => {
      const accepts = (node: NodeEntry): boolean => !taken.has(node) && this.isConnected(node.id);
      const query = { scope: nodes.scopeOf(requirements), requirements, since: 0, accepts };
      return [
        ...nodes.findFeasible(query, QUARANTINE_SAMPLE_SIZE).map(({ node }) => node),
        ...[...this.#expiring].filter((node) => nodes.get(node) !== undefined && accepts(node)),
      ];
    });

    // Replace the last plan's reservations, and read their nodes again, so that the pass which
    // follows puts no other jobs there.
    const { pairs, reserved } = plan;
    for (const reservation of before) firm.release(reservation);
    for (const { task, node } of pairs.concat(reserved ?? [])) firm.add('quarantine', node, task);
    this.#readNodes(nowMs, opened);
    for (const { task, node } of pairs) nodes.allocate(nodes.get(node) as IndexedNode, task);
    return pairs.map(({ task, node }) => ({ taskId: task.id, nodeId: node.id }));
  }
}
