/*
 * Reservations. Suppose that a job needs 8 cores, and jobs that need 1 core keep arriving. Each
 * freed core would go to a small job, and the large job would never start. So the large job
 * reserves a node, and becomes the *holder* of that reservation. The holder's *claim* is what it
 * needs, minus what the next task to end is certain to free (reservation-size.ts). If all tasks
 * have the same size, the claim is zero, and nothing is reserved.
 *
 * - A reservation is made on the node, out of a sample of nodes, that timeouts will free first. If
 *   there is no such node, it is made on the node that lacks the least room.
 * - A reservation moves when another node gains room and promises an earlier start.
 * - A reservation ends when a task of the holder's class and priority starts on any node. It also
 *   ends when the holder is cancelled, changed, or held by a pause or limit; when the reserved node
 *   closes; or when a task that outranks the holder reserves a node that the holder could use.
 *
 * Another task that fits on the reserved node may still start there in any of these cases:
 *
 * - The task outranks the holder, or is a replica whose room is kept on that node.
 * - The task leaves enough room free for the claim.
 * - The task's timeout and stop timeout will end it before the timeouts of the running tasks make
 *   room for the holder. This is called *backfill*. Backfill trusts only timeouts, so both this
 *   task and the running tasks must have a timeout.
 *
 * A node has at most one reservation, and a task does not reserve a node that an earlier waiting
 * task could use. So a pool of equal nodes is drained one node at a time. Reservations are not
 * replicated, and a new leader makes its own choices.
 *
 * Source: EASY backfilling (Lifka, 1995).
 * Reasons: docs/decisions/tasks.md#packing-and-reservations.
 */

import { excludesNode } from '../../cluster/queries/nodes/avoidance.ts';
import { getInstanceLoad } from '../../cluster/queries/services/services.ts';
import { rankOf } from '../../cluster/queries/tasks/preemption.ts';
import type { NodeEntry, Requirements, TaskEntry } from '../../cluster/state/entries.ts';
import { canPlace, hasKeptRoom, NO_LOAD } from '../../cluster/state/nodes/placement.ts';
import { haveSameLimit } from '../../cluster/state/queues/shared-limits.ts';
import { findStartBlocker } from '../../cluster/state/queues/start-blockers.ts';
import { requirementsKey, sameRequirements } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import { schedulingQueueOf } from '../../model/queue.ts';
import type { TaskSpec } from '../../model/task.ts';
import { specOf } from '../../model/tasks/spec.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { InFlight } from '../in-flight/in-flight.ts';
import type { IndexedNode } from '../nodes/node-group.ts';
import type { NodeIndex, NodeQuery } from '../nodes/node-index.ts';
import type { FirmReservations } from './firm-reservations.ts';
import {
  computeClaim,
  computeFitTime,
  computeLack,
  computeLatestFit,
  latestEnd,
  leavesClaim,
  mustCollect,
  startOf,
} from './reservation-size.ts';

const MAX_RESERVATIONS = 64;
/**
 * To choose a node for a reservation, this many of the emptiest nodes of each group are compared.
 */
const SAMPLE_SIZE = 8;
/**
 * The sample is larger if the running tasks have timeouts, because a fuller node may then be free
 * first.
 */
const TIMED_SAMPLE_SIZE = 64;
/**
 * How many tasks one pass may skip while it looks for a task whose timeout is short enough to
 * backfill.
 */
const MAX_BACKFILL_SKIPS = 256;
/**
 * After this time, a reservation may leave a node on which no room is becoming free. The time
 * doubles with each such move.
 */
const PATIENCE_MS = 30_000;
/**
 * A node counts as stuck if it is expected to need this many times as long as another node to make
 * room, judging by the ages of their tasks.
 */
const STUCK_FACTOR = 16;

/** A node stays reserved while a shared rate limit is closed for at most this long. */
const MAX_RATE_WAIT_MS = 60_000;

export interface Reservation {
  /** The holder, as it was when the reservation was made. */
  readonly spec: TaskSpec;
  readonly requirements: Requirements;
  readonly classKey: string;
  /** Whether the holder may still use a node, beyond what its requirements say. */
  readonly accepts: NodeQuery['accepts'];
  readonly reservedAt: ClusterTime;
  /**
   * The value of InFlight.added when the reservation was made. It is needed because the holder may
   * be submitted by a batch that is not applied yet.
   */
  readonly batch: number;
  /** The reserved node. */
  indexed: IndexedNode;
  /** How long after `reservedAt` the reservation may leave a stuck node (PATIENCE_MS). */
  patienceMs: number;
  /**
   * Whether the holder has ever had to accumulate resources (`mustCollect`). If not, the holder
   * only needs the room of a single task, and will get that room in its normal turn.
   */
  hasCollected: boolean;
  /** The cached result of `termsOf`, which is dropped when the node changes. */
  terms: { readonly claim: readonly number[]; readonly fitsAt: ClusterTime } | null;
}

const holderRank = ({ spec }: Reservation): number => rankOf(spec.options);

/**
 * As `slotsBefore`, this is less than any task needs, so that all waiting tasks are tried again.
 */
export const ANY_GAIN = -1;

/** A node that has gained capacity. */
export interface Opening {
  readonly indexed: IndexedNode;
  /**
   * If the node has gained only slots, this is how many were free before. Only tasks that need more
   * than that can benefit. After any other gain, this is ANY_GAIN.
   */
  readonly slotsBefore: number;
}

export class Reservations {
  /**
   * The reservations that keep large tasks from starving. Unlike firm reservations, they can move
   * between nodes, and they admit some other tasks.
   */
  all: readonly Reservation[] = [];
  readonly firm: FirmReservations;
  /** What the current pass has placed. */
  planned: { readonly node: NodeEntry; readonly requirements: Requirements }[] = [];
  /** How many tasks the current pass has skipped in its search for a backfill. */
  backfillSkips = 0;
  readonly #state: ClusterState;
  readonly #nodes: NodeIndex;
  readonly #inFlight: InFlight;
  readonly #isConnected: (node: NodeId) => boolean;
  /** Called when a node is no longer reserved, so that waiting tasks are tried on it again. */
  readonly #onOpened: (indexed: IndexedNode) => void;
  #nowMs: ClusterTime = 0;

  constructor(
    state: ClusterState,
    nodes: NodeIndex,
    inFlight: InFlight,
    firm: FirmReservations,
    isConnected: (node: NodeId) => boolean,
    onOpened: (indexed: IndexedNode) => void,
  ) {
    this.#state = state;
    this.#nodes = nodes;
    this.firm = firm;
    this.#inFlight = inFlight;
    this.#isConnected = isConnected;
    this.#onOpened = onOpened;
  }

  /**
   * Ends the reservations that are no longer valid, and moves the other reservations if there are
   * better nodes among `opened`.
   */
  beginPass(nowMs: ClusterTime, opened: readonly Opening[]): void {
    this.#nowMs = nowMs;
    this.planned = [];
    this.backfillSkips = 0;
    for (const reservation of this.all) {
      if (!this.#isValid(reservation, reservation.indexed)) {
        this.release(reservation);
        continue;
      }
      for (const { indexed, slotsBefore } of opened) {
        if (reservation.requirements.options.resources.slots > slotsBefore)
          this.#moveIfBetter(reservation, indexed);
      }
    }
  }

  nodeChanged(indexed: IndexedNode): void {
    for (const reservation of this.all) {
      if (reservation.indexed === indexed) reservation.terms = null;
    }
  }

  /**
   * Tasks of one class and priority are interchangeable, so any of them may use the reservation.
   */
  findOwn(
    { options: { priority } }: TaskSpec,
    requirements: Requirements,
  ): Reservation | undefined {
    if (this.all.length === 0) return undefined;
    return this.all.find(
      (reservation) =>
        reservation.spec.options.priority === priority &&
        sameRequirements(reservation.requirements, requirements),
    );
  }

  /** The reservations whose holders go before the task under the limits of its queue. */
  findAhead(spec: TaskSpec): Reservation[] {
    return this.all.filter(
      ({ spec: holder }) =>
        holder.options.priority >= spec.options.priority &&
        holder.id !== spec.id &&
        haveSameLimit(this.#state.queues, schedulingQueueOf(holder), schedulingQueueOf(spec)),
    );
  }

  /** Whether another task than the holder may start on the reserved node, if it fits. */
  admits(reservation: Reservation, spec: TaskSpec, nowMs = this.#nowMs): boolean {
    if (this.#admitsAny(reservation, spec, spec.options.priority)) return true;
    const { fitsAt } = this.termsOf(reservation);
    return Number.isFinite(fitsAt) && latestEnd(spec.options, nowMs) <= fitsAt;
  }

  /** A reserved node on which the task may start now, or null. */
  findAdmitting(query: NodeQuery, spec: TaskSpec): IndexedNode | null {
    for (const reservation of this.all) {
      if (this.#nodes.fits(reservation.indexed, query) && this.admits(reservation, spec))
        return reservation.indexed;
    }
    return null;
  }

  /** Whether such a task could start on a reserved node, if its timeout was short enough. */
  mayAdmit(query: NodeQuery, priority: number): boolean {
    return this.all.some((reservation) => {
      if (!this.#nodes.fits(reservation.indexed, query)) return false;
      if (this.#admitsAny(reservation, query.requirements, priority)) return true;
      const { fitsAt } = this.termsOf(reservation);
      const hasTimeForBackfill = Number.isFinite(fitsAt) && fitsAt > this.#nowMs;
      return hasTimeForBackfill && this.backfillSkips < MAX_BACKFILL_SKIPS;
    });
  }

  /**
   * Returns the node that a blocked task should reserve, or null. A node is left out if an earlier
   * task is waiting for it. The earlier tasks are those in `ahead`, and the holders of reservations
   * with at least the same priority.
   */
  choose(query: NodeQuery, priority: number, ahead: readonly Requirements[]): IndexedNode | null {
    const { requirements } = query;
    const holders = this.all.filter(
      (reservation) =>
        holderRank(reservation) >= rankOf({ kind: requirements.options.kind, priority }),
    );
    if (holders.length >= MAX_RESERVATIONS) return null;

    const rivals = [...holders.map((reservation) => reservation.requirements), ...ahead];
    const isAwaitedByOthers = (indexed: IndexedNode): boolean =>
      holders.some((holder) => holder.indexed === indexed) ||
      rivals.some((rival) => this.#waitsFor(rival, indexed));

    // A reservation without a claim would keep nothing free.
    const best = this.#rankSample(query, isAwaitedByOthers).find(({ indexed }) =>
      this.#claimOn(indexed, requirements).some((amount) => amount > 0),
    );
    return best?.indexed ?? null;
  }

  /** Samples the nodes that a task could reserve. The node that promises room soonest is first. */
  #rankSample(query: NodeQuery, isAwaitedByOthers: (indexed: IndexedNode) => boolean) {
    const { requirements } = query;
    // Instances of services do not end, so even one of the emptiest nodes may never have enough
    // room. Leave such nodes out of the sample.
    const accepts = (node: NodeEntry): boolean =>
      (query.accepts?.(node) ?? true) && canPlace(node, requirements, getInstanceLoad(node));
    const sampleQuery = this.#state.services.instances.size > 0 ? { ...query, accepts } : query;

    const sample = (size: number) =>
      this.#nodes
        .findFeasible(sampleQuery, size)
        .filter((indexed) => !isAwaitedByOthers(indexed) && this.#waitsFor(requirements, indexed))
        .map((indexed) => ({
          indexed,
          fitsAt: computeLatestFit(indexed, requirements),
          lack: computeLack(indexed, requirements),
        }));

    const emptiest = sample(SAMPLE_SIZE);
    const hasTimeouts = emptiest.some(({ fitsAt }) => Number.isFinite(fitsAt));
    const candidates = hasTimeouts ? sample(TIMED_SAMPLE_SIZE) : emptiest;
    return candidates.sort(
      (a, b) => a.fitsAt - b.fitsAt || a.lack - b.lack || a.indexed.session - b.indexed.session,
    );
  }

  /**
   * Reserves a node that `choose` has returned. Returns whether that has displaced a reservation of
   * a lower priority.
   */
  reserve(
    spec: TaskSpec,
    requirements: Requirements,
    indexed: IndexedNode,
    accepts: NodeQuery['accepts'] = null,
  ): boolean {
    const displaced = this.all.filter(
      (reservation) =>
        reservation.indexed === indexed || this.#waitsFor(reservation.requirements, indexed),
    );
    if (displaced.length === 0 && this.all.length >= MAX_RESERVATIONS)
      displaced.push(this.all.reduce((a, b) => (holderRank(a) < holderRank(b) ? a : b)));
    for (const reservation of displaced) this.release(reservation);

    this.all = this.all.concat({
      // A copy, so that a later update of the task can be noticed.
      spec: specOf(spec),
      requirements,
      classKey: requirementsKey(requirements),
      accepts,
      reservedAt: this.#nowMs,
      batch: this.#inFlight.added,
      indexed,
      patienceMs: PATIENCE_MS,
      hasCollected: mustCollect(indexed, requirements, this.#claimOn(indexed, requirements)),
      terms: null,
    });
    this.#nodes.setReserved(indexed, true);
    return displaced.length > 0;
  }

  release(reservation: Reservation): void {
    this.all = this.all.filter((other) => other !== reservation);
    this.#open(reservation.indexed);
  }

  /**
   * Returns the holder's claim, and `fitsAt`, which is the time by which timeouts will have made
   * room for the holder. `fitsAt` is Infinity if that may never happen.
   */
  termsOf(reservation: Reservation): NonNullable<Reservation['terms']> {
    const { indexed, requirements } = reservation;
    if (reservation.terms !== null) return reservation.terms;

    const claim = this.#claimOn(indexed, requirements);
    const fitsAt = computeLatestFit(indexed, requirements);
    reservation.hasCollected ||= mustCollect(indexed, requirements, claim);
    // A holder that fits now, and never had to accumulate room, competes in its normal turn.
    const fitsNow = fitsAt === 0;
    if (fitsNow && !reservation.hasCollected) claim.fill(0);
    reservation.terms = { claim, fitsAt };
    return reservation.terms;
  }

  /** Whether the reserved node admits such a task whatever its timeout. */
  #admitsAny(reservation: Reservation, other: Requirements, priority: number): boolean {
    const { indexed, requirements } = reservation;
    return (
      rankOf({ kind: other.options.kind, priority }) > holderRank(reservation) ||
      hasKeptRoom(indexed.node, other) ||
      leavesClaim(indexed, requirements, this.termsOf(reservation).claim, other)
    );
  }

  #claimOn(indexed: IndexedNode, holder: Requirements): number[] {
    const running = new Set(this.#inFlight.assignedTo(indexed.node));
    for (const task of indexed.node.assigned.values()) running.add(task.schedulingClass);
    for (const { node, requirements } of this.planned) {
      if (node === indexed.node) running.add(requirements);
    }
    return computeClaim(indexed, holder, running);
  }

  /** Whether nothing but the resources of other tasks keeps such a task off the node. */
  #waitsFor(requirements: Requirements, { node, load, isClosed }: IndexedNode): boolean {
    if (isClosed || !this.#isConnected(node.id)) return false;
    if (this.#nodes.isQuarantinedFor(node, requirements)) return false;
    // Instances of services do not end.
    const { used, usedDevices } =
      this.#state.services.instances.size > 0 ? getInstanceLoad(node) : NO_LOAD;
    return canPlace(node, requirements, { ...load, used, usedDevices });
  }

  #isValid({ spec, requirements, batch, accepts }: Reservation, indexed: IndexedNode): boolean {
    if (accepts?.(indexed.node) === false) return false;
    if (this.#nodes.get(indexed.node) !== indexed || !this.#waitsFor(requirements, indexed))
      return false;

    const task = this.#state.tasks.get(spec.id);
    // The holder is not in the state yet if the batch that submits it is still in flight.
    if (task === undefined) return this.#inFlight.has(batch);
    return (
      task.status.state === 'pending' &&
      task.options.priority === spec.options.priority &&
      sameRequirements(task, spec) &&
      !this.#inFlight.assigns(task) &&
      !excludesNode(this.#state, task, indexed.node) &&
      this.#mayStartSoon(task)
    );
  }

  /**
   * Other queues keep closing a shared rate limit. If that ended the reservation, the holder would
   * never collect its room.
   */
  #mayStartSoon(task: TaskEntry): boolean {
    const blocker = findStartBlocker(this.#state, task, this.#nowMs);
    if (blocker === null) return true;

    const { limit, queue, until } = blocker;
    const isSharedRate = limit === 'rateLimit' && queue?.sharing != null;
    return isSharedRate && until !== null && until <= this.#nowMs + MAX_RATE_WAIT_MS;
  }

  #moveIfBetter(reservation: Reservation, other: IndexedNode): void {
    const { indexed } = reservation;
    if (other.isReserved || !this.#isValid(reservation, other)) return;
    if (!this.#hasRoomSooner(reservation, other)) return;

    reservation.indexed = other;
    reservation.terms = null;
    this.#nodes.setReserved(other, true);
    this.#open(indexed);
  }

  /** Timeouts decide if they will make room on both nodes. Otherwise the answer is a guess. */
  #hasRoomSooner(reservation: Reservation, other: IndexedNode): boolean {
    const { indexed, requirements } = reservation;
    const here = computeLatestFit(indexed, requirements);
    if (Number.isFinite(here)) {
      const there = computeLatestFit(other, requirements);
      if (Number.isFinite(there)) return there < here;
    }
    return this.#seemsBetter(reservation, other);
  }

  /**
   * Guesses whether `other` will have room sooner than the reserved node, for the case that
   * timeouts do not tell. If the reservation moves only because it has waited too long, its
   * patience is doubled.
   */
  #seemsBetter(reservation: Reservation, other: IndexedNode): boolean {
    const { indexed, requirements, reservedAt, patienceMs } = reservation;
    const lacksLess = computeLack(other, requirements) < computeLack(indexed, requirements);
    const waitedMs = this.#nowMs - reservedAt;
    if (!lacksLess && waitedMs < patienceMs) return false;

    const here = this.#guessDrainMs(indexed, requirements);
    const there = this.#guessDrainMs(other, requirements);
    const isOtherStuck = there > STUCK_FACTOR * here;
    if (lacksLess) return !isOtherStuck;

    const isReservedStuck = here > STUCK_FACTOR * there;
    if (isReservedStuck) reservation.patienceMs = 2 * waitedMs;
    return isReservedStuck;
  }

  /**
   * Guesses how long it will take until the holder fits. A task that has run for ten minutes is
   * assumed to run for another ten, unless its timeout ends it earlier.
   */
  #guessDrainMs(indexed: IndexedNode, holder: Requirements): number {
    const nowMs = this.#nowMs;
    const fitsAt = computeFitTime(indexed, holder, (task) => {
      if (task.options.kind === 'instance') return Number.POSITIVE_INFINITY;
      const endsAt = latestEnd(task.options, startOf(task));
      const guess = 2 * nowMs - startOf(task);
      return endsAt > nowMs ? Math.min(endsAt, guess) : guess;
    });
    return Math.max(0, fitsAt - nowMs);
  }

  #open(indexed: IndexedNode): void {
    this.#nodes.setReserved(indexed, false);
    this.#onOpened(indexed);
  }
}
