import { idHash, partOf, PARTS } from './id-hash.js';
import type { TaskId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';

const SLOTS_MIN = 16;

/** Whether a value belongs to an id. PERF: called only if the whole hash matches. */
type HasId<Value> = (value: Value, id: TaskId) => boolean;

/**
 * A map from task ids that does not store the ids. PERF: adding an id to a table of a million takes
 * one cache miss, where a Map of strings takes four or five. Growing reads no task, and the garbage
 * collector does not scan the slots.
 */
export class TaskTable<Value> {
  readonly #parts = Array.from({ length: PARTS }, () => new Part<Value>());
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
    return this.#partOf(hash).get(id, hash, this.#hasId);
  }

  /** The table must not have a task with this id yet. */
  add(task: Value, hash: number): void {
    this.#partOf(hash).add(task, hash);
    this.#size++;
  }

  /** Replaces the entry `was` of a task with this hash by `now`. */
  replace(was: Value, now: Value, hash: number): void {
    this.#partOf(hash).replace(hash, was, now);
  }

  /** Returns false if the task was not in the table. */
  delete(id: TaskId, hash = idHash(id)): boolean {
    if (!this.#partOf(hash).delete(id, hash, this.#hasId)) return false;
    this.#size--;
    return true;
  }

  /**
   * One value for each id, in no particular order. The table must not change during the iteration.
   */
  *values(): Generator<Value, void, undefined> {
    for (const { held } of this.#parts) for (const one of held) if (one !== null) yield one;
  }

  #partOf(hash: number): Part<Value> {
    return this.#parts[partOf(hash)] as Part<Value>;
  }
}

/**
 * A hash table with open addressing. A slot is two numbers: a hash, and the index in `held` plus 1,
 * or 0 if the slot is empty.
 */
class Part<Value> {
  #slots = new Int32Array(2 * SLOTS_MIN);
  held: (Value | null)[] = [];
  /** Free indexes of `held`. */
  #free: number[] = [];
  #size = 0;

  get(id: TaskId, hash: number, hasId: HasId<Value>): Value | undefined {
    const at = this.#find(id, hash, hasId);
    return at < 0 ? undefined : (this.held[(this.#slots[at + 1] as number) - 1] as Value);
  }

  replace(hash: number, was: Value, now: Value): void {
    const slots = this.#slots;
    const mask = slots.length - 1;
    for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
      const place = slots[at + 1] as number;
      invariant(place !== 0, 'what is replaced is in the table');
      // PERF: ids are not compared. If two ids share a value and a hash, their entries are
      // interchangeable.
      if (slots[at] !== hash || this.held[place - 1] !== was) continue;
      this.held[place - 1] = now;
      return;
    }
  }

  add(task: Value, hash: number): void {
    // At most half full, so that a search takes one or two slots.
    if (this.#size * 4 >= this.#slots.length) this.#grow();
    let place = this.#free.pop();
    if (place === undefined) place = this.held.push(task) - 1;
    else this.held[place] = task;
    insert(this.#slots, hash, place + 1);
    this.#size++;
  }

  delete(id: TaskId, hash: number, hasId: HasId<Value>): boolean {
    const at = this.#find(id, hash, hasId);
    if (at < 0) return false;
    const place = (this.#slots[at + 1] as number) - 1;
    close(this.#slots, at);
    this.held[place] = null;
    this.#free.push(place);
    this.#size--;
    if (this.#slots.length > 2 * SLOTS_MIN && this.#size * 16 < this.#slots.length) this.#shrink();
    return true;
  }

  /** The index of its slot, or -1. */
  #find(id: TaskId, hash: number, hasId: HasId<Value>): number {
    const slots = this.#slots;
    const mask = slots.length - 1;
    for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
      const place = slots[at + 1] as number;
      if (place === 0) return -1;
      if (slots[at] === hash && hasId(this.held[place - 1] as Value, id)) return at;
    }
  }

  #grow(): void {
    const old = this.#slots;
    this.#slots = new Int32Array(old.length * 2);
    for (let at = 0; at < old.length; at += 2)
      if (old[at + 1] !== 0) insert(this.#slots, old[at] as number, old[at + 1] as number);
  }

  /** Frees memory after most tasks have left. */
  #shrink(): void {
    const old = this.#slots;
    const held: Value[] = [];
    this.#slots = new Int32Array(old.length / 4);
    for (let at = 0; at < old.length; at += 2) {
      const place = old[at + 1] as number;
      if (place !== 0)
        insert(this.#slots, old[at] as number, held.push(this.held[place - 1] as Value));
    }
    this.held = held;
    this.#free = [];
  }
}

function insert(slots: Int32Array, hash: number, place: number): void {
  const mask = slots.length - 1;
  let at = (hash << 1) & mask;
  while (slots[at + 1] !== 0) at = (at + 2) & mask;
  slots[at] = hash;
  slots[at + 1] = place;
}

/** Moves later entries into the hole, so that no search ends at it too early. */
function close(slots: Int32Array, hole: number): void {
  const mask = slots.length - 1;
  let to = hole;
  for (let at = (to + 2) & mask; slots[at + 1] !== 0; at = (at + 2) & mask) {
    const home = ((slots[at] as number) << 1) & mask;
    // An entry may not move to a slot before its home.
    if (((at - home) & mask) < ((at - to) & mask)) continue;
    slots[to] = slots[at] as number;
    slots[to + 1] = slots[at + 1] as number;
    to = at;
  }
  slots[to + 1] = 0;
}
