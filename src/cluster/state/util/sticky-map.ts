const MAX_VACANT_KEYS = 256;

/**
 * A large map in which the same few keys come and go, such as that of the scheduling classes.
 *
 * PERF: a deleted key stays for a while, without a value. V8 leaves a deleted entry in its hash
 * chain until it rebuilds the table, which is rare if that is large. Beside 100,000 other keys, one
 * key would soon have a chain of tens of thousands.
 */
export class StickyMap<Key, Value extends object> {
  readonly #map = new Map<Key, Value | undefined>();
  readonly #vacant = new Set<Key>();

  get size(): number {
    return this.#map.size - this.#vacant.size;
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  set(key: Key, value: Value): void {
    this.#vacant.delete(key);
    this.#map.set(key, value);
  }

  delete(key: Key): void {
    if (this.#map.get(key) === undefined) return;
    if (this.#vacant.size >= MAX_VACANT_KEYS) {
      for (const vacantKey of this.#vacant) this.#map.delete(vacantKey);
      this.#vacant.clear();
    }
    this.#map.set(key, undefined);
    this.#vacant.add(key);
  }

  *values(): Generator<Value, void, undefined> {
    for (const value of this.#map.values()) {
      if (value !== undefined) yield value;
    }
  }
}
