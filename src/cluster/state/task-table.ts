import { idHash, shardIndex, SHARDS } from './id-hash.js';
import type { TaskId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';

const MIN_SLOTS = 16;

/** Whether a value belongs to an id. PERF: called only if the whole hash matches. */
type HasId<Value> = (value: Value, id: TaskId) => boolean;

/**
 * A map from task ids that does not store the ids. PERF: adding an id to a table of a million takes
 * one cache miss, where a Map of strings takes four or five. Growing reads no task, and the garbage
 * collector does not scan the slots.
 */
export class TaskTable<Value> {
  readonly #shards = Array.from({ length: SHARDS }, () => new Shard<Value>());
  readonly #hasId: HasId<Value>;
  #size = 0;

  constructor(hasId: HasId<Value>) {
    this.#hasId = hasId;
  }

  get size(): number {
    return this.#size;
  }

  /** Here and below, `hash` is idHash(id); callers that know it can pass it. */
  get(id: TaskId, hash = idHash(id)): Value | undefined {
    return this.#getShard(hash).get(id, hash, this.#hasId);
  }

  /** The table must not have a task with this id yet. */
  add(task: Value, hash: number): void {
    this.#getShard(hash).add(task, hash);
    this.#size++;
  }

  /** Replaces the entry `previous` of a task with this hash by `replacement`. */
  replace(previous: Value, replacement: Value, hash: number): void {
    this.#getShard(hash).replace(hash, previous, replacement);
  }

  /** Returns false if the task was not in the table. */
  delete(id: TaskId, hash = idHash(id)): boolean {
    if (!this.#getShard(hash).delete(id, hash, this.#hasId)) return false;
    this.#size--;
    return true;
  }

  /** One value for each id, unordered. The table must not change meanwhile. */
  *values(): Generator<Value, void, undefined> {
    for (const { values } of this.#shards) for (const item of values) if (item !== null) yield item;
  }

  #getShard(hash: number): Shard<Value> {
    return this.#shards[shardIndex(hash)] as Shard<Value>;
  }
}

/** Open addressing. A slot is a hash, then the index in `values` plus 1, or 0 if it is empty. */
class Shard<Value> {
  #slots = new Int32Array(2 * MIN_SLOTS);
  values: (Value | null)[] = [];
  /** Free indexes of `values`. */
  #free: number[] = [];
  #size = 0;

  get(id: TaskId, hash: number, hasId: HasId<Value>): Value | undefined {
    const slot = this.#find(id, hash, hasId);
    return slot < 0 ? undefined : (this.values[(this.#slots[slot + 1] as number) - 1] as Value);
  }

  replace(hash: number, previous: Value, replacement: Value): void {
    const slots = this.#slots;
    const mask = slots.length - 1;
    for (let slot = (hash << 1) & mask; ; slot = (slot + 2) & mask) {
      const index = slots[slot + 1] as number;
      invariant(index !== 0, 'what is replaced is in the table');
      // PERF: ids are not compared. If two ids share a value and a hash, their entries are
      // interchangeable.
      if (slots[slot] !== hash || this.values[index - 1] !== previous) continue;
      this.values[index - 1] = replacement;
      return;
    }
  }

  add(task: Value, hash: number): void {
    // At most half full, so that a search takes one or two slots.
    if (this.#size * 4 >= this.#slots.length) this.#grow();
    let index = this.#free.pop();
    if (index === undefined) index = this.values.push(task) - 1;
    else this.values[index] = task;
    insert(this.#slots, hash, index + 1);
    this.#size++;
  }

  delete(id: TaskId, hash: number, hasId: HasId<Value>): boolean {
    const slot = this.#find(id, hash, hasId);
    if (slot < 0) return false;
    const index = (this.#slots[slot + 1] as number) - 1;
    close(this.#slots, slot);
    this.values[index] = null;
    this.#free.push(index);
    this.#size--;
    if (this.#slots.length > 2 * MIN_SLOTS && this.#size * 16 < this.#slots.length) this.#shrink();
    return true;
  }

  /** The index of its slot, or -1. */
  #find(id: TaskId, hash: number, hasId: HasId<Value>): number {
    const slots = this.#slots;
    const mask = slots.length - 1;
    for (let slot = (hash << 1) & mask; ; slot = (slot + 2) & mask) {
      const index = slots[slot + 1] as number;
      if (index === 0) return -1;
      if (slots[slot] === hash && hasId(this.values[index - 1] as Value, id)) return slot;
    }
  }

  #grow(): void {
    const old = this.#slots;
    this.#slots = new Int32Array(old.length * 2);
    for (let slot = 0; slot < old.length; slot += 2)
      if (old[slot + 1] !== 0) insert(this.#slots, old[slot] as number, old[slot + 1] as number);
  }

  /** Frees memory after most tasks have left. */
  #shrink(): void {
    const old = this.#slots;
    const values: Value[] = [];
    this.#slots = new Int32Array(old.length / 4);
    for (let slot = 0; slot < old.length; slot += 2) {
      const index = old[slot + 1] as number;
      if (index !== 0)
        insert(this.#slots, old[slot] as number, values.push(this.values[index - 1] as Value));
    }
    this.values = values;
    this.#free = [];
  }
}

function insert(slots: Int32Array, hash: number, index: number): void {
  const mask = slots.length - 1;
  let slot = (hash << 1) & mask;
  while (slots[slot + 1] !== 0) slot = (slot + 2) & mask;
  slots[slot] = hash;
  slots[slot + 1] = index;
}

/** Moves later entries into the hole, so that no search ends at it too early. */
function close(slots: Int32Array, hole: number): void {
  const mask = slots.length - 1;
  let to = hole;
  for (let slot = (to + 2) & mask; slots[slot + 1] !== 0; slot = (slot + 2) & mask) {
    const home = ((slots[slot] as number) << 1) & mask;
    // An entry may not move to a slot before its home.
    if (((slot - home) & mask) < ((slot - to) & mask)) continue;
    slots[to] = slots[slot] as number;
    slots[to + 1] = slots[slot + 1] as number;
    to = slot;
  }
  slots[to + 1] = 0;
}
