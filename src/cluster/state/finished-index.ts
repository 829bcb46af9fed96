import { hashOf, partOf, PARTS } from './id-hash.js';
import type { TaskId } from '../../model/ids.js';

const SLOTS_MIN = 16;
/** The load at which a part doubles. */
const LOAD_MAX = 0.6;

/**
 * Maps the hash of a finished task's id to the first finishedSeq of its pack. Ids may share a hash,
 * so the caller must check the pack itself.
 * PERF: open addressing in typed arrays. A million tasks take 25 MB, which the garbage collector
 * does not have to scan.
 */
export class FinishedIndex {
  readonly #parts: Part[] = Array.from({ length: PARTS }, () => new Part());
  #size = 0;

  get size(): number {
    return this.#size;
  }

  add(id: TaskId, first: number): void {
    const hash = hashOf(id);
    this.#partOf(hash).add(hash, first);
    this.#size++;
  }

  /** Returns false if there is no such entry. */
  remove(id: TaskId, first: number): boolean {
    const hash = hashOf(id);
    if (!this.#partOf(hash).remove(hash, first)) return false;
    this.#size--;
    return true;
  }

  /** The newest pack that may hold the task, or 0. */
  newest(id: TaskId): number {
    return this.find(id, (first) => first) ?? 0;
  }

  /**
   * Calls `holds` with the packs that may hold the task, the newest first, until it returns a
   * result. Returns that result or null.
   */
  find<Found>(id: TaskId, holds: (first: number) => Found | null): Found | null {
    const hash = hashOf(id);
    return this.#partOf(hash).find(hash, holds);
  }

  #partOf(hash: number): Part {
    return this.#parts[partOf(hash)] as Part;
  }
}

class Part {
  #hashes = new Uint32Array(SLOTS_MIN);
  /** 0 marks an empty slot: finishedSeq begins at 1. */
  #firsts = new Float64Array(SLOTS_MIN);
  #size = 0;

  add(hash: number, first: number): void {
    if (this.#size >= this.#hashes.length * LOAD_MAX) this.#grow();
    this.#insert(hash, first);
    this.#size++;
  }

  remove(hash: number, first: number): boolean {
    const mask = this.#hashes.length - 1;
    for (let at = hash & mask; this.#firsts[at] !== 0; at = (at + 1) & mask) {
      if (this.#hashes[at] !== hash || this.#firsts[at] !== first) continue;
      this.#close(at, mask);
      this.#size--;
      return true;
    }
    return false;
  }

  find<Found>(hash: number, holds: (first: number) => Found | null): Found | null {
    const mask = this.#hashes.length - 1;
    // PERF: each round finds the next older entry. Usually the first one is right.
    for (let before = Number.POSITIVE_INFINITY; ; ) {
      let newest = 0;
      for (let at = hash & mask; this.#firsts[at] !== 0; at = (at + 1) & mask) {
        const first = this.#firsts[at] as number;
        if (this.#hashes[at] === hash && first > newest && first < before) newest = first;
      }
      if (newest === 0) return null;
      const found = holds(newest);
      if (found !== null) return found;
      before = newest;
    }
  }

  #insert(hash: number, first: number): void {
    const mask = this.#hashes.length - 1;
    let at = hash & mask;
    while (this.#firsts[at] !== 0) at = (at + 1) & mask;
    this.#hashes[at] = hash;
    this.#firsts[at] = first;
  }

  /** Moves later entries into the hole, so that no search ends at it too early. */
  #close(hole: number, mask: number): void {
    for (let at = (hole + 1) & mask; this.#firsts[at] !== 0; at = (at + 1) & mask) {
      const home = (this.#hashes[at] as number) & mask;
      // An entry may not move to a slot before its home.
      if (((at - home) & mask) < ((at - hole) & mask)) continue;
      this.#hashes[hole] = this.#hashes[at] as number;
      this.#firsts[hole] = this.#firsts[at] as number;
      hole = at;
    }
    this.#firsts[hole] = 0;
  }

  #grow(): void {
    const hashes = this.#hashes;
    const firsts = this.#firsts;
    this.#hashes = new Uint32Array(hashes.length * 2);
    this.#firsts = new Float64Array(hashes.length * 2);
    for (let at = 0; at < hashes.length; at++)
      if (firsts[at] !== 0) this.#insert(hashes[at] as number, firsts[at] as number);
  }
}
