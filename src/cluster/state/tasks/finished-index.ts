/*
 * Finished tasks are stored on disk, in records called *packs* (finished.ts). This index finds the
 * pack that holds an id. A pack is identified by `first`, the finishedSeq of its first task.
 *
 * A task's finishedSeq is its number in the order in which tasks have finished.
 */

import type { TaskId } from '../../../model/ids.ts';
import { hashString, SHARDS, shardIndex } from '../util/id-hash.ts';

/** Marks an empty slot. No pack has this number, because finishedSeq begins at 1. */
const EMPTY = 0;
const MIN_SLOTS = 16;
/** The load at which a shard doubles. */
const MAX_LOAD = 0.6;

/**
 * The index stores only the hashes of ids. Ids may share a hash, so the caller must check the pack.
 * PERF: a million tasks take 25 MB in typed arrays, which the garbage collector does not scan.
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

  /** All packs that may hold the task, newest first. */
  listPacks(id: TaskId): number[] {
    const packs: number[] = [];
    this.find(id, (first) => {
      packs.push(first);
      return null;
    });
    return packs;
  }

  #getShard(hash: number): Shard {
    return this.#shards[shardIndex(hash)] as Shard;
  }
}

/**
 * A hash table with linear probing. An entry's *home* is the slot `hash & mask`. If that slot is
 * taken, the entry goes into the next free slot, so a search ends at the first empty slot.
 */
class Shard {
  #hashes = new Uint32Array(MIN_SLOTS);
  #firsts = new Float64Array(MIN_SLOTS);
  #size = 0;

  add(hash: number, first: number): void {
    if (this.#size >= this.#hashes.length * MAX_LOAD) this.#grow();
    this.#insert(hash, first);
    this.#size++;
  }

  remove(hash: number, first: number): boolean {
    const mask = this.#hashes.length - 1;
    for (let slot = hash & mask; this.#firsts[slot] !== EMPTY; slot = (slot + 1) & mask) {
      if (this.#hashes[slot] !== hash || this.#firsts[slot] !== first) continue;
      this.#closeHole(slot, mask);
      this.#size--;
      return true;
    }
    return false;
  }

  find<Found>(hash: number, search: (first: number) => Found | null): Found | null {
    // PERF: the newest pack is usually the right one, so the others are not collected in advance.
    let first = this.#findNewest(hash, Number.POSITIVE_INFINITY);
    while (first !== EMPTY) {
      const found = search(first);
      if (found !== null) return found;
      first = this.#findNewest(hash, first);
    }
    return null;
  }

  /** The newest pack that has this hash and is older than `before`, or EMPTY. */
  #findNewest(hash: number, before: number): number {
    const mask = this.#hashes.length - 1;
    let newest = EMPTY;
    for (let slot = hash & mask; this.#firsts[slot] !== EMPTY; slot = (slot + 1) & mask) {
      const first = this.#firsts[slot] as number;
      if (this.#hashes[slot] === hash && first > newest && first < before) newest = first;
    }
    return newest;
  }

  #insert(hash: number, first: number): void {
    const mask = this.#hashes.length - 1;
    let slot = hash & mask;
    while (this.#firsts[slot] !== EMPTY) slot = (slot + 1) & mask;
    this.#hashes[slot] = hash;
    this.#firsts[slot] = first;
  }

  /** Moves later entries into the hole, so that no search ends at it too early. */
  #closeHole(hole: number, mask: number): void {
    for (let slot = (hole + 1) & mask; this.#firsts[slot] !== EMPTY; slot = (slot + 1) & mask) {
      const home = (this.#hashes[slot] as number) & mask;
      const distanceFromHome = (slot - home) & mask;
      const distanceFromHole = (slot - hole) & mask;
      // An entry may not move to a slot before its home.
      if (distanceFromHome < distanceFromHole) continue;

      this.#hashes[hole] = this.#hashes[slot] as number;
      this.#firsts[hole] = this.#firsts[slot] as number;
      hole = slot;
    }
    this.#firsts[hole] = EMPTY;
  }

  #grow(): void {
    const hashes = this.#hashes;
    const firsts = this.#firsts;
    this.#hashes = new Uint32Array(hashes.length * 2);
    this.#firsts = new Float64Array(hashes.length * 2);
    for (let slot = 0; slot < hashes.length; slot++) {
      if (firsts[slot] !== EMPTY) this.#insert(hashes[slot] as number, firsts[slot] as number);
    }
  }
}
