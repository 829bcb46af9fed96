/*
 * The search tree behind the scheduler's indexes. Each item has an array of values, such as a
 * node's free CPU and memory. If the most free CPU in a subtree is 2 cores, a search for 4 cores
 * skips that subtree. The tree stays balanced because each branch has a random weight, and is never
 * heavier than its parent.
 */

import type { TurnRank } from '../../cluster/state/entries.ts';
import { ranksFirst } from '../../cluster/state/queues/groups.ts';

/** An item of a MaxTree, and the subtree below it. */
export class Branch<Item, Values extends number[]> {
  readonly item: Item;
  readonly values: Values;
  /** For each of `values`, an upper bound over the subtree. */
  readonly max: Values;
  /**
   * The item's rank in the order of tasks, and the earliest rank in the subtree. Both are null in a
   * tree that does not use ranks.
   */
  rank: TurnRank | null = null;
  firstRank: TurnRank | null = null;
  parent: Branch<Item, Values> | null = null;
  left: Branch<Item, Values> | null = null;
  right: Branch<Item, Values> | null = null;
  /** The branch's random priority in the treap, or 0 while the branch is not in a tree. */
  weight = 0;

  constructor(item: Item, values: Values, max = values.slice() as Values) {
    this.item = item;
    this.values = values;
    this.max = max;
  }
}

/**
 * A sorted tree in which each subtree knows the maxima of its values, so that a search can rule out
 * a subtree with one comparison. A treap (Seidel and Aragon, 1996): changes take O(log n).
 */
export class MaxTree<Item, Values extends number[]> {
  root: Branch<Item, Values> | null = null;
  readonly #before: (a: Values, b: Values) => boolean;
  #seed = 1;

  constructor(before: (a: Values, b: Values) => boolean) {
    this.#before = before;
  }

  insert(branch: Branch<Item, Values>): void {
    // A linear congruential generator keeps the shape of the tree the same in every run.
    this.#seed = (Math.imul(this.#seed, 1_664_525) + 1_013_904_223) & 0x3fff_ffff;
    // The lowest bit is set because a weight of 0 means that the branch is in no tree.
    branch.weight = this.#seed | 1;
    this.root = this.#insert(this.root, branch);
    this.root.parent = null;
  }

  /** Does nothing if the branch is in no tree. */
  remove(branch: Branch<Item, Values>): void {
    if (branch.weight === 0) return;
    branch.weight = 0;

    const { parent } = branch;
    const rest = merge(branch.left, branch.right);
    if (rest !== null) rest.parent = parent;
    if (parent === null) this.root = rest;
    else if (parent.left === branch) parent.left = rest;
    else parent.right = rest;
    refresh(parent);
  }

  /** Returns the new top of the subtree. A child that is heavier than `top` is rotated above it. */
  #insert(top: Branch<Item, Values> | null, added: Branch<Item, Values>): Branch<Item, Values> {
    if (top === null) return link(null, added, null);
    if (this.#before(added.values, top.values)) {
      const left = this.#insert(top.left, added);
      return left.weight > top.weight
        ? link(left.left, left, link(left.right, top, top.right))
        : link(left, top, top.right);
    }
    const right = this.#insert(top.right, added);
    return right.weight > top.weight
      ? link(link(top.left, top, right.left), right, right.right)
      : link(top.left, top, right);
  }
}

/** Updates the maxima after a change of values that does not affect the order. */
export function refresh<Item, Values extends number[]>(from: Branch<Item, Values> | null): void {
  for (let branch = from; branch !== null; branch = branch.parent)
    link(branch.left, branch, branch.right);
}

/** Joins two subtrees. All items of `a` must come before those of `b`. */
function merge<Item, Values extends number[]>(
  a: Branch<Item, Values> | null,
  b: Branch<Item, Values> | null,
): Branch<Item, Values> | null {
  if (a === null || b === null) return a ?? b;
  return a.weight > b.weight
    ? link(a.left, a, merge(a.right, b))
    : link(merge(a, b.left), b, b.right);
}

/** Makes `left` and `right` the children of `top`, computes its maxima again, and returns it. */
function link<Item, Values extends number[]>(
  left: Branch<Item, Values> | null,
  top: Branch<Item, Values>,
  right: Branch<Item, Values> | null,
): Branch<Item, Values> {
  top.left = left;
  top.right = right;
  if (left !== null) left.parent = top;
  if (right !== null) right.parent = top;

  top.firstRank = earlier(top.rank, earlier(left?.firstRank ?? null, right?.firstRank ?? null));
  const { values, max } = top;
  // For a missing child, the branch's own values stand in, which cannot change the maximum.
  const a = left === null ? values : left.max;
  const b = right === null ? values : right.max;
  for (let i = 0; i < values.length; i++) {
    const below = ((a[i] as number) > (b[i] as number) ? a[i] : b[i]) as number;
    max[i] = below > (values[i] as number) ? below : (values[i] as number);
  }
  return top;
}

const earlier = (a: TurnRank | null, b: TurnRank | null): TurnRank | null =>
  a === null || (b !== null && ranksFirst(b, a)) ? b : a;
