import type { MonotonicTime } from '../../../model/time.ts';

/** Holds a cache that only grows, and therefore drops it when it has reached an age. */
export class Expiring<Value> {
  readonly #maxAgeMs: number;
  #held: { readonly value: Value; readonly createdAt: MonotonicTime } | null = null;

  constructor(maxAgeMs: number) {
    this.#maxAgeMs = maxAgeMs;
  }

  getOrCreate(nowMs: MonotonicTime, create: () => Value): Value {
    this.#held ??= { value: create(), createdAt: nowMs };
    return this.#held.value;
  }

  evict(nowMs: MonotonicTime): void {
    if (this.#held !== null && nowMs - this.#held.createdAt >= this.#maxAgeMs) this.#held = null;
  }
}
