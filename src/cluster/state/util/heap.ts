/** A binary heap. `before(a, b)` says whether `a` must leave the heap before `b`. */
export class Heap<Item> {
  readonly before: (a: Item, b: Item) => boolean;
  readonly #moved: ((item: Item, index: number) => void) | null;
  /** The children of item n are items 2n + 1 and 2n + 2. Read only. */
  readonly items: Item[] = [];

  /** `moved` receives an item's new index, or -1 on removal, for use with `remove(index)`. */
  constructor(
    before: (a: Item, b: Item) => boolean,
    moved: ((item: Item, index: number) => void) | null = null,
  ) {
    this.before = before;
    this.#moved = moved;
  }

  get first(): Item | undefined {
    return this.items[0];
  }

  push(item: Item): void {
    this.items.push(item);
    this.#siftUp(item, this.items.length - 1);
  }

  /** Removes the item at `index`, by default the first. */
  remove(index = 0): Item | undefined {
    const { items } = this;
    const removed = items[index];
    const last = items.pop();
    if (removed === undefined || last === undefined) return undefined;
    this.#moved?.(removed, -1);
    if (last !== removed) this.#sift(last, index);
    return removed;
  }

  /** Restores the order after the first item has changed so that it belongs further back. */
  firstChanged(): void {
    if (this.items.length > 1) this.#siftDown(this.items[0] as Item, 0);
  }

  /** Adds an item whose index is -1, or restores the order after the item at `index` changed. */
  upsert(item: Item, index: number): void {
    if (index < 0) this.push(item);
    else if (this.items.length > 1) this.#sift(item, index);
  }

  /** Like `remove`, for an item that may be outside the heap, and then has the index -1. */
  delete(index: number): void {
    if (index >= 0) this.remove(index);
  }

  /**
   * The items in order, at O(log n) each. The heap must not change meanwhile. If `before` is not
   * the heap's own order, the result is only roughly sorted, as no item can precede its parent.
   */
  *sorted(before = this.before): Generator<Item, void, undefined> {
    const { items } = this;
    // The indexes of the items whose parents have been yielded. One of these items is next.
    let candidates: Heap<number> | undefined;
    let index = items.length > 0 ? 0 : undefined;
    while (index !== undefined) {
      yield items[index] as Item;
      for (let child = 2 * index + 1; child <= 2 * index + 2 && child < items.length; child++) {
        candidates ??= new Heap((a, b) => before(items[a] as Item, items[b] as Item));
        candidates.push(child);
      }
      index = candidates?.remove();
    }
  }

  /** Moves an item up or down from this index, to where the item belongs. */
  #sift(item: Item, from: number): void {
    const index = this.#siftUp(item, from);
    if (index === from) this.#siftDown(item, from);
  }

  /** Returns the item's new index. */
  #siftUp(item: Item, from: number): number {
    const { items, before } = this;
    let index = from;
    while (index > 0) {
      const parentIndex = (index - 1) >> 1;
      const parent = items[parentIndex] as Item;
      if (!before(item, parent)) break;
      this.#put(parent, index);
      index = parentIndex;
    }
    this.#put(item, index);
    return index;
  }

  #siftDown(item: Item, from: number): void {
    const { items, before } = this;
    let index = from;
    for (let child = 2 * index + 1; child < items.length; child = 2 * index + 1) {
      if (child + 1 < items.length && before(items[child + 1] as Item, items[child] as Item))
        child++;
      const below = items[child] as Item;
      if (!before(below, item)) break;
      this.#put(below, index);
      index = child;
    }
    this.#put(item, index);
  }

  #put(item: Item, index: number): void {
    this.items[index] = item;
    this.#moved?.(item, index);
  }
}

/** The `moved` of a heap whose items keep their index. */
export function setHeapIndex(item: { heapIndex: number }, index: number): void {
  item.heapIndex = index;
}
