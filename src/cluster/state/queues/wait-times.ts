import type { ClusterTime } from '../../../model/time.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';

interface Second {
  earliestAt: ClusterTime;
  count: number;
  heapIndex: number;
}

const earlierFirst = (a: Second, b: Second): boolean => a.earliestAt < b.earliestAt;

/**
 * Counts waiting tasks by the second in which they became due, to find the oldest. The tasks of
 * paused groups wait on purpose, so they are counted, but their waits are not. Otherwise one paused
 * tenant would make the queue look late for days, and would hide the waits of all other tenants.
 */
export class WaitTimes {
  size = 0;
  /** The part of `size` that is in paused groups. */
  paused = 0;
  readonly #seconds = new Map<number, Second>();
  readonly #heap = new Heap(earlierFirst, setHeapIndex);

  /** When the longest wait began, up to a second too early; null if no task waits. */
  get oldestAt(): ClusterTime | null {
    return this.#heap.first?.earliestAt ?? null;
  }

  add(at: ClusterTime, isPaused = false): void {
    this.size++;
    if (isPaused) {
      this.paused++;
      return;
    }

    const key = Math.floor(at / 1000);
    const second = this.#seconds.get(key);
    if (second === undefined) {
      const added = { earliestAt: at, count: 1, heapIndex: -1 };
      this.#seconds.set(key, added);
      this.#heap.push(added);
    } else {
      second.count++;
      if (at < second.earliestAt) second.earliestAt = at;
    }
  }

  /** The same arguments must have been added. */
  remove(at: ClusterTime, isPaused = false): void {
    this.size--;
    if (isPaused) {
      this.paused--;
      return;
    }

    const key = Math.floor(at / 1000);
    const second = this.#seconds.get(key) as Second;
    second.count--;
    if (second.count > 0) return;

    this.#seconds.delete(key);
    this.#heap.remove(second.heapIndex);
  }
}
