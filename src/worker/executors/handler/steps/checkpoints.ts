import { isDeepStrictEqual } from 'node:util';
import type { SerializedValue } from '../../../../model/payload.js';
import type { CheckpointValue } from '../../../../model/history.js';
import type { Replay } from './replay.js';

type Payload = SerializedValue | null;

/**
 * The checkpoints as one run sees them. Only the latest value of each is stored, so what the handler
 * reads outside its steps is recorded, and later runs get the same answers. `seen` is the handler's
 * place in the history.
 */
export class Checkpoints {
  readonly #stored: Map<string, CheckpointValue>;
  readonly #reads: Replay['reads'];
  readonly #record: (name: string, payload: Payload) => void;
  readonly #readCounts = new Map<string, number>();
  /** What the handler has last read or set outside its steps. */
  readonly #known = new Map<string, { readonly payload: Payload; readonly seen: number }>();
  /** The names that this run has written. */
  readonly #written = new Set<string>();

  constructor(
    values: readonly CheckpointValue[],
    reads: Replay['reads'],
    record: (name: string, payload: Payload) => void,
  ) {
    this.#stored = new Map(values.map((value) => [value.name, value]));
    this.#reads = reads;
    this.#record = record;
  }

  get wasRead(): boolean {
    return this.#readCounts.size > 0;
  }

  getInStep(name: string): Payload {
    return this.#stored.get(name)?.payload ?? null;
  }

  /** Returns the value to write. Its place is behind all that the handler has done so far. */
  setInStep(name: string, payload: SerializedValue, seen: number): CheckpointValue {
    return this.#store({ name, payload, seen: seen + 1 });
  }

  get(name: string, seen: number): Payload {
    const known = this.#known.get(name);
    if (known?.seen === seen) return known.payload;
    const count = this.#readCounts.get(name) ?? 0;
    this.#readCounts.set(name, count + 1);
    let payload = this.#reads.get(name)?.[count];
    if (payload === undefined) {
      payload = known && this.#isAhead(name, seen) ? known.payload : this.getInStep(name);
      this.#record(name, payload);
    }
    this.#known.set(name, { payload, seen });
    return payload;
  }

  /** Returns the value to write, or null if an earlier run has written this or a later one. */
  set(name: string, payload: SerializedValue, seen: number): CheckpointValue | null {
    this.#known.set(name, { payload, seen });
    const value = { name, payload, seen };
    const isRepeat = !this.#written.has(name) && isDeepStrictEqual(this.#stored.get(name), value);
    return isRepeat || this.#isAhead(name, seen) ? null : this.#store(value);
  }

  #isAhead(name: string, seen: number): boolean {
    return !this.#written.has(name) && (this.#stored.get(name)?.seen ?? 0) > seen;
  }

  #store(value: CheckpointValue): CheckpointValue {
    this.#written.add(value.name);
    this.#stored.set(value.name, value);
    return value;
  }
}
