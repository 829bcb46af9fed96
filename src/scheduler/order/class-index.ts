/*
 * Parks the tasks that fit nowhere. Suppose that 10,000 jobs of different sizes are waiting in a
 * full cluster, and one task ends. If the scheduler compared every job with every node again, each
 * pass would have to go through the whole backlog.
 *
 * NodeIndex.clock rises whenever a node gains capacity. When a class of equal tasks fits nowhere,
 * the class is *parked*: it remembers the clock, and will later be compared only with the nodes
 * that have gained capacity since then. Classes that differ only in CPU and memory share a
 * *bucket*, which is a tree. A whole subtree is parked if even its smallest request fits nowhere.
 *
 * A bucket is in one of four states:
 *
 * - Awake: Scheduling passes read the bucket.
 * - Asleep: Nothing in the bucket fits. It sleeps until a class changes, or until one of the
 *   bucket's nodes gains room.
 * - Held: The bucket's queue is closed. It is held until the pause or the limit ends.
 * - Unmatched: No node was suitable. It stays unmatched until the nodes change (NodeIndex.version).
 *
 * Only awake buckets cost a pass anything. Waking a bucket needlessly only costs time, but failing
 * to wake it leaves a task waiting beside a free node. So a bucket's `wakeKeys` must cover every
 * node that the bucket could use.
 *
 * Reasons: docs/decisions/tasks.md#the-incremental-scheduler.
 */

import type { SchedulingClass, TurnRank } from '../../cluster/state/entries.ts';
import { narrowestSelector, selectNode } from '../../cluster/state/nodes/label-index.ts';
import { firstUngrouped } from '../../cluster/state/queues/start-order.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { StickyMap } from '../../cluster/state/util/sticky-map.ts';
import { placeOf } from '../../model/task.ts';
import { addTo, deleteFrom } from '../../model/util/multimap.ts';
import { Branch, MaxTree, refresh } from '../nodes/max-tree.ts';
import type { IndexedNode } from '../nodes/node-group.ts';
import { NO_VERSION, type NodeIndex, type Scope } from '../nodes/node-index.ts';
import { takesOneSlot } from '../nodes/packing.ts';

/** Values are negated, so a subtree's maxima give its smallest request and earliest parking. */
type ClassValues = [minusCpuMillis: number, minusMemoryMiB: number, minusParkedAt: number];
export const MINUS_CPU = 0;
export const MINUS_MEMORY = 1;
const PARKED_AT = 2;

/** The indexes into IndexedClass.branches. */
const UNGROUPED = 0;
const GROUPED = 1;

export type ClassBranch = Branch<
  { readonly schedulingClass: SchedulingClass; readonly bucket: Bucket },
  ClassValues
>;

/**
 * The classes of one scope. Tasks with and without a group rank differently, so a scope has one
 * bucket for each kind.
 */
export interface Bucket {
  readonly key: string;
  readonly queue: string;
  readonly isGrouped: boolean;
  readonly scope: Scope;
  readonly tree: MaxTree<ClassBranch['item'], ClassValues>;
  /** Every node that this bucket could use has at least one of these keys (IndexedNode.keys). */
  readonly wakeKeys: readonly string[];
}

export interface IndexedClass {
  readonly scope: Scope;
  /**
   * The branch for the class's tasks without a group, and the branch for its tasks with a group.
   */
  readonly branches: [ClassBranch | null, ClassBranch | null];
  /** How many tasks were waiting when the class was last read. */
  placeable: number;
  /**
   * Whether any node could run the class. This cached value is valid while NodeIndex.version equals
   * `checkedAt`.
   */
  isFeasible: boolean;
  checkedAt: number;
}

/** Z-order (Morton, 1966) keeps requests together that are similar in both CPU and memory. */
function isBeforeInZOrder(a: ClassValues, b: ClassValues): boolean {
  // Compare by the resource whose two values differ in the higher bit.
  const equalCpuBits = Math.clz32(-a[MINUS_CPU] ^ -b[MINUS_CPU]);
  const equalMemoryBits = Math.clz32(-a[MINUS_MEMORY] ^ -b[MINUS_MEMORY]);
  const axis = equalCpuBits <= equalMemoryBits ? MINUS_CPU : MINUS_MEMORY;
  return a[axis] > b[axis];
}

/** Records that the class, or its whole subtree, fits on no unreserved node at this clock. */
export function park(branch: ClassBranch, clock: number, isSubtree: boolean): void {
  branch.values[PARKED_AT] = -clock;
  if (isSubtree) branch.max[PARKED_AT] = -clock;
  refresh(isSubtree ? branch.parent : branch);
}

/** The NodeIndex.clock at which these classes were parked; 0 if one of them never was. */
export const parkedAt = (values: ClassValues): number => -values[PARKED_AT];

/** The classes with due tasks. */
export class ClassIndex {
  /** The buckets that are awake, by the name of their queue. */
  readonly awake = new Map<string, Set<Bucket>>();
  /** Like `awake`, for the queues that a limit or pause holds back. */
  readonly #held = new Map<string, Set<Bucket>>();
  /** The held queues that share a limit, by the queue that has the limit. */
  readonly #heldSharers = new Map<string, Set<string>>();
  /** An upper bound on the slots that a task of any bucket needs. */
  #maxSlots = 0;
  readonly #state: ClusterState;
  readonly #nodes: NodeIndex;
  readonly #classes = new Map<SchedulingClass, IndexedClass>();
  readonly #buckets = new StickyMap<string, Bucket>();
  readonly #byWakeKey = new Map<string, Set<Bucket>>();
  /**
   * The buckets for which no node was suitable, each with the NodeIndex.version of that check. The
   * oldest check comes first.
   */
  readonly #unmatched = new Map<Bucket, number>();
  /**
   * Sets of buckets to wake, each with the number of slots that were already free on the opened
   * nodes. Only the buckets whose tasks need more slots than that are woken.
   */
  readonly #toWake = new Map<Set<Bucket>, number>();

  constructor(state: ClusterState, nodes: NodeIndex) {
    this.#state = state;
    this.#nodes = nodes;
  }

  get(schedulingClass: SchedulingClass): IndexedClass | undefined {
    return this.#classes.get(schedulingClass);
  }

  /** Reads a class again after it has changed. Returns whether the class is new to the index. */
  update(schedulingClass: SchedulingClass, hasReservations: boolean): boolean {
    const { placeable, openLanes } = schedulingClass;
    const known = this.#classes.get(schedulingClass);
    if (placeable === 0) {
      for (const branch of known?.branches ?? []) {
        if (branch !== null) this.#remove(branch);
      }
      this.#classes.delete(schedulingClass);
      return false;
    }

    const indexed: IndexedClass = known ?? {
      scope: this.#nodes.scopeOf(schedulingClass),
      branches: [null, null],
      placeable: 0,
      isFeasible: false,
      checkedAt: NO_VERSION,
    };
    this.#classes.set(schedulingClass, indexed);

    const arrived = placeable - indexed.placeable;
    if (arrived > 0) this.#nodes.packing.recordDemand(indexed.scope, schedulingClass, arrived);
    indexed.placeable = placeable;

    // Each of the two branches is ranked by its next task. For tasks with a group, that task is in
    // the first open *lane*, which holds the tasks of one group.
    const task = firstUngrouped(schedulingClass);
    const lane = openLanes.first ?? null;
    const taskRank = task && { priority: task.options.priority, turn: 0, queuedSeq: placeOf(task) };
    const laneRank = lane && {
      priority: lane.priority,
      turn: lane.turn,
      queuedSeq: lane.queuedSeq,
    };

    const ungrouped = this.#rankBranch(schedulingClass, indexed, UNGROUPED, taskRank);
    if (ungrouped !== null) this.#wakeAfterChange(ungrouped, hasReservations);
    const grouped = this.#rankBranch(schedulingClass, indexed, GROUPED, laneRank);
    if (grouped !== null) this.#wakeAfterChange(grouped, hasReservations);
    return known === undefined;
  }

  /** `rank` is null if there is no next task. A missing branch is not created in that case. */
  #rankBranch(
    schedulingClass: SchedulingClass,
    { branches, scope }: IndexedClass,
    kind: typeof UNGROUPED | typeof GROUPED,
    rank: TurnRank | null,
  ): ClassBranch | null {
    if (rank === null && branches[kind] === null) return null;
    const branch = branches[kind] ?? this.#insert(schedulingClass, scope, kind === GROUPED);
    branches[kind] = branch;
    branch.rank = rank;
    refresh(branch);
    return branch;
  }

  /**
   * PERF: a backlog of one-slot tasks changes in every batch, but that cannot make it fit, so its
   * bucket stays asleep while no node has gained capacity.
   */
  #wakeAfterChange(branch: ClassBranch, hasReservations: boolean): void {
    const { schedulingClass } = branch.item;
    const isStillParked = parkedAt(branch.values) === this.#nodes.clock && !hasReservations;
    if (!isStillParked || !takesOneSlot(schedulingClass)) this.wake(branch.item.bucket);
  }

  /** The buckets that may use the node. */
  *bucketsOf({ keys }: IndexedNode): Iterable<Bucket> {
    for (const key of keys) yield* this.#byWakeKey.get(key) ?? [];
  }

  /**
   * Notes which buckets `wakeOpened` must wake, because this node has gained capacity. If it has
   * gained only slots, `slotsBefore` is how many were free before. Otherwise it is negative.
   */
  nodeOpened({ keys }: IndexedNode, slotsBefore: number): void {
    if (this.#byWakeKey.size === 0 || slotsBefore >= this.#maxSlots) return;
    for (const key of keys) {
      const buckets = this.#byWakeKey.get(key);
      if (buckets !== undefined)
        this.#toWake.set(buckets, Math.min(slotsBefore, this.#toWake.get(buckets) ?? slotsBefore));
    }
  }

  /**
   * Wakes the buckets that may use the nodes that have gained capacity, and checks up to `max`
   * unmatched buckets again. Returns false if more unmatched buckets still need a check.
   */
  wakeOpened(max: number): boolean {
    if (this.#toWake.size > 0) {
      for (const [buckets, slots] of this.#toWake) {
        for (const bucket of buckets) {
          if (bucket.scope.requirements.options.resources.slots > slots) this.wake(bucket);
        }
      }
      this.#toWake.clear();
    }

    let checked = 0;
    for (const [bucket, version] of this.#unmatched) {
      if (version === this.#nodes.version) break;
      checked++;
      if (checked > max) return false;
      this.#match(bucket);
    }
    return true;
  }

  wake(bucket: Bucket): void {
    if (this.#unmatched.has(bucket)) return;
    const buckets = this.#held.has(bucket.queue) ? this.#held : this.awake;
    addTo(buckets, bucket.queue, bucket);
  }

  sleep(bucket: Bucket): void {
    deleteFrom(this.awake, bucket.queue, bucket);
  }

  /** Keeps the queue out of all passes until `unhold` is called for the queue or its limiter. */
  hold(queue: string, limiter: string | null): void {
    move(this.awake, this.#held, queue);
    if (limiter !== null) addTo(this.#heldSharers, limiter, queue);
  }

  /** Lets passes read the queue and its sharers again, or all queues if `queue` is null. */
  unhold(queue: string | null): void {
    if (this.#held.size + this.#heldSharers.size === 0) return;
    if (queue === null) {
      for (const name of this.#held.keys()) move(this.#held, this.awake, name);
      this.#heldSharers.clear();
      return;
    }

    move(this.#held, this.awake, queue);
    for (const name of this.#heldSharers.get(queue) ?? []) move(this.#held, this.awake, name);
    this.#heldSharers.delete(queue);
  }

  /** Wakes the bucket if any node is suitable for it, and otherwise lists it as unmatched. */
  #match(bucket: Bucket): void {
    this.#unmatched.delete(bucket);
    if (this.#nodes.isFeasible(bucket.scope, bucket.scope.requirements)) {
      for (const key of bucket.wakeKeys) addTo(this.#byWakeKey, key, bucket);
      this.wake(bucket);
    } else this.#unmatched.set(bucket, this.#nodes.version);
  }

  #insert(schedulingClass: SchedulingClass, scope: Scope, isGrouped: boolean): ClassBranch {
    const { queueEntry, run } = schedulingClass;
    const { constraints, resources, pinnedNodeId } = schedulingClass.options;

    // The leading space only tells the scope's two buckets apart.
    const key = isGrouped ? ` ${scope.key}` : scope.key;
    let bucket = this.#buckets.get(key);
    if (bucket === undefined) {
      const { labels } = this.#state;
      const selector =
        pinnedNodeId === null
          ? narrowestSelector(labels, constraints, run)
          : selectNode(labels, pinnedNodeId);
      bucket = {
        key,
        queue: queueEntry.name,
        isGrouped,
        scope,
        tree: new MaxTree(isBeforeInZOrder),
        // Without a selector any node may suit, and every node has the key ''.
        wakeKeys: selector?.values.map((value) => `${selector.label}=${value}`) ?? [''],
      };
      this.#buckets.set(key, bucket);
      this.#maxSlots = Math.max(this.#maxSlots, resources.slots);
      this.#match(bucket);
    }

    // A new class has never been parked, which is a clock of 0, negated like the other values.
    const values: ClassValues = [-resources.cpuMillis, -resources.memoryMiB, -0];
    const branch = new Branch({ schedulingClass, bucket }, values);
    bucket.tree.insert(branch);
    return branch;
  }

  #remove(branch: ClassBranch): void {
    const { bucket } = branch.item;
    bucket.tree.remove(branch);
    if (bucket.tree.root !== null) {
      // Another class is now the first, and may need a reservation.
      this.wake(bucket);
      return;
    }

    this.sleep(bucket);
    deleteFrom(this.#held, bucket.queue, bucket);
    this.#buckets.delete(bucket.key);
    if (this.#buckets.size === 0) this.#maxSlots = 0;
    this.#unmatched.delete(bucket);
    for (const key of bucket.wakeKeys) deleteFrom(this.#byWakeKey, key, bucket);
  }
}

function move(from: Map<string, Set<Bucket>>, to: Map<string, Set<Bucket>>, key: string): void {
  const buckets = from.get(key);
  if (buckets !== undefined) to.set(key, buckets);
  from.delete(key);
}
