import type { TaskId } from '../../model/ids.js';
import { hashString, SHARDS, shardIndex } from './id-hash.js';

const MIN_SLOTS = 16;
/** The load at which a shard doubles. */
const MAX_LOAD = 0.6;

/**
 * Maps the hash of a finished task's id to the first finishedSeq of its pack. Ids may share a hash,
 * so the caller must check the pack itself.
 * PERF: open addressing in typed arrays. A million tasks take 25 MB, which the garbage collector
 * does not have to scan.
 */
export class FinishedIndex {
  readonly #shards: Shard[] = Array.from({ length: SHARDS }, () => new Shard());
  #size = 0;

  get size(): number {
    return this.#size;
  }

  add(id: TaskId, first: number): void {
    const hash = hashString(id);
    this.#getShard(hash).add(hash, first);
    this.#size++;
  }

  /** Returns false if there is no such entry. */
  remove(id: TaskId, first: number): boolean {
    const hash = hashString(id);
    if (!this.#getShard(hash).remove(hash, first)) return false;
    this.#size--;
    return true;
  }

  /** The first non-null result of `search` over the packs that may hold the task, newest first. */
  find<Found>(id: TaskId, search: (first: number) => Found | null): Found | null {
    const hash = hashString(id);
    return this.#getShard(hash).find(hash, search);
  }

  #getShard(hash: number): Shard {
    return this.#shards[shardIndex(hash)] as Shard;
  }
}

class Shard {
  #hashes = new Uint32Array(MIN_SLOTS);
  /** 0 marks an empty slot: finishedSeq begins at 1. */
  #firsts = new Float64Array(MIN_SLOTS);
  #size = 0;

  add(hash: number, first: number): void {
    if (this.#size >= this.#hashes.length * MAX_LOAD) this.#grow();
    this.#insert(hash, first);
    this.#size++;
  }

  remove(hash: number, first: number): boolean {
    const mask = this.#hashes.length - 1;
    for (let slot = hash & mask; this.#firsts[slot] !== 0; slot = (slot + 1) & mask) {
      if (this.#hashes[slot] !== hash || this.#firsts[slot] !== first) continue;
      this.#close(slot, mask);
      this.#size--;
      return true;
    }
    return false;
  }

  find<Found>(hash: number, search: (first: number) => Found | null): Found | null {
    const mask = this.#hashes.length - 1;
    // PERF: each round finds the next older entry. Usually the first one is right.
    for (let before = Number.POSITIVE_INFINITY; ; ) {
      let newest = 0;
      for (let slot = hash & mask; this.#firsts[slot] !== 0; slot = (slot + 1) & mask) {
        const first = this.#firsts[slot] as number;
        if (this.#hashes[slot] === hash && first > newest && first < before) newest = first;
      }
      if (newest === 0) return null;

      const found = search(newest);
      if (found !== null) return found;
      before = newest;
    }
  }

  #insert(hash: number, first: number): void {
    const mask = this.#hashes.length - 1;
    let slot = hash & mask;
    while (this.#firsts[slot] !== 0) slot = (slot + 1) & mask;
    this.#hashes[slot] = hash;
    this.#firsts[slot] = first;
  }

  /** Moves later entries into the hole, so that no search ends at it too early. */
  #close(hole: number, mask: number): void {
    for (let slot = (hole + 1) & mask; this.#firsts[slot] !== 0; slot = (slot + 1) & mask) {
      const home = (this.#hashes[slot] as number) & mask;
      // An entry may not move to a slot before its home.
      if (((slot - home) & mask) < ((slot - hole) & mask)) continue;
      this.#hashes[hole] = this.#hashes[slot] as number;
      this.#firsts[hole] = this.#firsts[slot] as number;
      hole = slot;
    }
    this.#firsts[hole] = 0;
  }

  #grow(): void {
    const hashes = this.#hashes;
    const firsts = this.#firsts;
    this.#hashes = new Uint32Array(hashes.length * 2);
    this.#firsts = new Float64Array(hashes.length * 2);
    for (let slot = 0; slot < hashes.length; slot++)
      if (firsts[slot] !== 0) this.#insert(hashes[slot] as number, firsts[slot] as number);
  }
}
