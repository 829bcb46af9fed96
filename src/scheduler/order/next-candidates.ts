/*
 * Supplies the order of tasks (order.ts) during one pass. Suppose that 10,000 jobs wait, each with
 * a different size, and so each in a *class* of its own. Adding all classes to the order would make
 * every pass slow, so the feed adds a class only when it could contain the next task.
 *
 * Classes that differ only in size form a tree, called a *bucket* (class-index.ts). The feed keeps
 * a heap of subtrees, sorted by their first task, and splits the first subtree until it reaches a
 * single class. If even the smallest request in a subtree fits nowhere, the feed *parks* the whole
 * subtree: later passes will try it only on nodes that have gained room.
 */

import type { Requirements, SchedulingClass, TurnRank } from '../../cluster/state/entries.ts';
import { ranksFirst } from '../../cluster/state/queues/groups.ts';
import { Heap } from '../../cluster/state/util/heap.ts';
import { schedulingQueueOf } from '../../model/queue.ts';
import type { Reservations } from '../capacity/reservations.ts';
import { type NodeIndex, withResources } from '../nodes/node-index.ts';
import {
  type Bucket,
  type ClassBranch,
  MINUS_CPU,
  MINUS_MEMORY,
  park,
  parkedAt,
} from './class-index.ts';
import type { TaskOrder } from './order.ts';

/** A bucket during one pass. */
interface BucketSearch {
  readonly bucket: Bucket;
  /**
   * Whether one of the bucket's classes has failed to find a node. Until then, even classes that do
   * not fit now are offered to the order, because they may reserve a node.
   */
  isBlocked: boolean;
  /** How many of the bucket's candidates have not been examined yet. */
  unread: number;
  /** The bucket's classes that have been added to the order. */
  readonly offered: SchedulingClass[];
}

/** One class, or all classes of a subtree. */
interface Candidate {
  readonly search: BucketSearch;
  readonly branch: ClassBranch;
  readonly isSubtree: boolean;
  /** The priority, turn and age of the candidate's first task. */
  readonly rank: TurnRank;
}

/** Buckets per unit of budget. By default that allows one bucket for each of MAX_QUEUES queues. */
const BUCKETS_PER_BUDGET = 10;

const candidateFirst = (a: Candidate, b: Candidate): boolean => ranksFirst(a.rank, b.rank);

export class ClassFeed {
  /** How many classes, subtrees and tasks this pass has parked. Later passes keep that progress. */
  parked = 0;
  /** Whether more buckets were awake than one pass can take. */
  hasLeftOut = false;
  readonly #order: TaskOrder;
  readonly #nodes: NodeIndex;
  readonly #reservations: Reservations;
  readonly #searches = new Map<Bucket, BucketSearch>();
  /**
   * Two heaps of candidates for each queue: the first for tasks without a group, and the second for
   * tasks with a group.
   */
  readonly #candidates = new Map<string, readonly [Heap<Candidate>, Heap<Candidate>]>();
  /** How much one pass may park, beyond one item for each bucket (SchedulerOptions.budget). */
  readonly #budget: number;
  #countedBuckets = 0;

  constructor(order: TaskOrder, nodes: NodeIndex, reservations: Reservations, budget: number) {
    this.#order = order;
    this.#nodes = nodes;
    this.#reservations = reservations;
    this.#budget = budget;
  }

  /** Whether the pass has parked too much to continue. The order may then lack its next task. */
  get isOverBudget(): boolean {
    return this.parked > this.#budget + this.#searches.size;
  }

  /**
   * Adds a bucket to the pass. Returns false if the pass has the bucket already, or cannot take
   * more buckets. Call `fill` afterwards.
   */
  include(bucket: Bucket): boolean {
    if (this.#searches.has(bucket)) return false;
    // Buckets of a queue that keeps a start for a reservation do not count towards the limit: they
    // cannot sleep, so they would fill every pass.
    if (!this.#mayKeepStart(bucket.queue)) {
      this.#countedBuckets++;
      if (this.#countedBuckets > BUCKETS_PER_BUDGET * this.#budget) {
        this.hasLeftOut = true;
        return false;
      }
    }

    const search: BucketSearch = { bucket, isBlocked: false, unread: 0, offered: [] };
    this.#searches.set(bucket, search);
    if (!this.#candidates.has(bucket.queue))
      this.#candidates.set(bucket.queue, [new Heap(candidateFirst), new Heap(candidateFirst)]);
    this.#push(search, bucket.tree.root, 'subtree');
    return true;
  }

  /**
   * Adds classes to the order until no remaining candidate could have the queue's next task. Must
   * be called whenever that task has changed.
   */
  fill(queue: string): void {
    for (const heap of this.#candidates.get(queue) ?? []) {
      for (let next = heap.first; next !== undefined && !this.isOverBudget; next = heap.first) {
        const { search, branch, isSubtree, rank } = next;
        if (!this.#order.wouldLead(queue, rank, search.bucket.isGrouped)) break;

        heap.remove();
        search.unread--;
        if (!this.#admitOrPark(next)) continue;
        if (isSubtree) {
          this.#push(search, branch.left, 'subtree');
          this.#push(search, branch, 'class');
          this.#push(search, branch.right, 'subtree');
        } else {
          search.offered.push(branch.item.schedulingClass);
          this.#order.add(branch.item.schedulingClass);
        }
      }
    }
  }

  /** Parks a class that fits on no unreserved node, and marks its bucket as blocked. */
  block(branch: ClassBranch): void {
    const search = this.#searches.get(branch.item.bucket);
    if (search !== undefined) search.isBlocked = true;
    this.#park(branch, 'class');
  }

  /** The buckets that were searched to the end, and whose offered classes are all `blocked`. */
  *exhausted(blocked: ReadonlySet<Requirements>): Iterable<Bucket> {
    for (const { bucket, unread, offered } of this.#searches.values()) {
      if (unread === 0 && offered.every((schedulingClass) => blocked.has(schedulingClass)))
        yield bucket;
    }
  }

  /**
   * Whether the queue has a limit, and one of its tasks has reserved a node. The pass then sets one
   * of the allowed starts aside for that task.
   */
  #mayKeepStart(queue: string): boolean {
    return (
      this.#order.isLimited(queue) &&
      this.#reservations.all.some(({ spec }) => schedulingQueueOf(spec) === queue)
    );
  }

  /**
   * Whether the candidate may have a task that can start or reserve a node. Parks what cannot fit.
   */
  #admitOrPark({ search, branch, isSubtree, rank }: Candidate): boolean {
    const { scope, tree } = search.bucket;
    // PERF: most buckets have one class, and the pass checks that anyway.
    if (branch === tree.root && isLeaf(branch)) return true;

    // The tree stores negated CPU and memory, so a subtree's maxima are its smallest request. `| 0`
    // turns the stored doubles, including -0, back into plain integers.
    const least = isSubtree ? branch.max : branch.values;
    const requirements = withResources(scope.requirements, {
      cpuMillis: -least[MINUS_CPU] | 0,
      memoryMiB: -least[MINUS_MEMORY] | 0,
      slots: scope.requirements.options.resources.slots,
    });
    if (!search.isBlocked) return this.#nodes.isFeasible(scope, requirements);

    const query = { scope, requirements, since: parkedAt(least), accepts: null };
    if (this.#nodes.findBest(query) !== null) return true;
    this.#park(branch, isSubtree ? 'subtree' : 'class');
    return this.#reservations.mayAdmit(query, rank.priority);
  }

  #park(branch: ClassBranch, extent: 'class' | 'subtree'): void {
    // The clock rises when a node gains room. Parking again at the same clock is no progress.
    if (parkedAt(branch.values) < this.#nodes.clock) this.parked++;
    park(branch, this.#nodes.clock, extent === 'subtree');
  }

  #push(search: BucketSearch, branch: ClassBranch | null, extent: 'class' | 'subtree'): void {
    if (branch === null) return;
    const isSubtree = extent === 'subtree';
    const rank = isSubtree ? branch.firstRank : branch.rank;
    if (rank === null) return;

    const { queue, isGrouped } = search.bucket;
    const heap = this.#candidates.get(queue)?.[isGrouped ? 1 : 0];
    heap?.push({ search, branch, isSubtree: isSubtree && !isLeaf(branch), rank });
    search.unread++;
  }
}

const isLeaf = ({ left, right }: ClassBranch): boolean => left === null && right === null;
