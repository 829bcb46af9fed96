import type { Random } from '../../../src/shared/random.ts';

/** 32-bit FNV-1a. Derives seeds from labels and feeds the trace hash. */
export function hashText(text: string, from = 0x811c9dc5): number {
  let hash = from | 0;
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  return hash >>> 0;
}

/**
 * A seeded random generator (sfc32). Each part of the simulation has its own fork, so an extra draw
 * in one part does not affect the others.
 */
export class SimRandom implements Random {
  #a: number;
  #b: number;
  #c: number;
  #counter = 1;

  constructor(seed: number, label = 'root') {
    this.#a = seed >>> 0;
    this.#b = Math.floor(seed / 0x1_0000_0000) >>> 0;
    this.#c = hashText(label);
    for (let round = 0; round < 12; round++) this.uint32();
  }

  uint32(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = (this.#c + (this.#c << 3)) | 0;
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0;
    return sum >>> 0;
  }

  /** Returns a new stream, derived from this stream's position and the label. */
  fork(label: string): SimRandom {
    return new SimRandom(this.uint32() + (this.uint32() % 0x20_0000) * 0x1_0000_0000, label);
  }

  /** 0 <= x < 1 */
  fraction(): number {
    return this.uint32() / 0x1_0000_0000;
  }

  chance(probability: number): boolean {
    return this.fraction() < probability;
  }

  /** An integer, both ends included. */
  between(low: number, high: number): number {
    return low + (this.uint32() % (high - low + 1));
  }

  real(low: number, high: number): number {
    return low + this.fraction() * (high - low);
  }

  exponential(mean: number): number {
    return -Math.log(1 - this.fraction()) * mean;
  }

  pick<Item>(items: readonly Item[]): Item {
    if (items.length === 0) throw new Error('cannot pick from an empty list');
    return items[this.uint32() % items.length] as Item;
  }

  shuffled<Item>(items: readonly Item[]): Item[] {
    const out = [...items];
    for (let at = out.length - 1; at > 0; at--) {
      const other = this.uint32() % (at + 1);
      [out[at], out[other]] = [out[other] as Item, out[at] as Item];
    }
    return out;
  }

  /** A key of `weights`, by weight. */
  weighted<Key extends string>(weights: Readonly<Partial<Record<Key, number>>>): Key {
    const keys = Object.keys(weights) as Key[];
    let total = 0;
    for (const key of keys) total += weights[key] ?? 0;

    let left = this.fraction() * total;
    for (const key of keys) {
      left -= weights[key] ?? 0;
      if (left < 0) return key;
    }
    return keys[keys.length - 1] as Key;
  }
}
