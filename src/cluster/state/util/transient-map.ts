/** Shared by all empty maps, and never changed. */
const EMPTY = new Map<never, never>();

/**
 * A long-lived map whose entries are short-lived, such as the attempts of a worker.
 *
 * PERF: it drops its Map whenever it becomes empty. V8 reallocates a Map's table as entries come
 * and go. Once a table is in the old generation, so are all later ones, and the discarded tables
 * keep their values alive until the next major collection.
 *
 * An iteration ends when the map becomes empty, even if entries are added afterwards.
 */
export class TransientMap<Key, Value> {
  #map: Map<Key, Value> = EMPTY;

  get size(): number {
    return this.#map.size;
  }

  has(key: Key): boolean {
    return this.#map.has(key);
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  set(key: Key, value: Value): void {
    if (this.#map === EMPTY) this.#map = new Map();
    this.#map.set(key, value);
  }

  delete(key: Key): void {
    if (this.#map.delete(key) && this.#map.size === 0) this.clear();
  }

  clear(): void {
    this.#map = EMPTY;
  }

  keys(): IterableIterator<Key> {
    return this.#map.keys();
  }

  values(): IterableIterator<Value> {
    return this.#map.values();
  }

  [Symbol.iterator](): IterableIterator<[Key, Value]> {
    return this.#map.entries();
  }
}
