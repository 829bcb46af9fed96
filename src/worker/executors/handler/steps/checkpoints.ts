import { isDeepStrictEqual } from 'node:util';
import type { CheckpointValue } from '../../../../model/history.js';
import type { SerializedValue } from '../../../../model/payload.js';
import type { Note, Replay } from './replay.js';

type Payload = SerializedValue | null;

/**
 * The checkpoints as one run sees them. Only the latest value of each checkpoint is stored, but a
 * replay must take the same path as the first run. So each read outside a step is recorded in the
 * history, and later runs get the recorded answer. `seen` is the handler's place in the history.
 *
 * A *cursor* is the exception. Suppose that a handler reads the checkpoint `page`, and then fetches
 * pages in a loop without steps, setting `page` after each fetch. No step records that work, so a
 * later run must read the latest value to continue where the loop was. A checkpoint becomes a
 * cursor when it is read, and then set repeatedly at the same place, with other awaits in between.
 */
export class Checkpoints {
  readonly #stored: Map<string, CheckpointValue>;
  readonly #reads: Replay['reads'];
  readonly #record: (name: string, note: Note) => void;
  readonly #readCounts = new Map<string, number>();
  /** What the handler has last read or set outside its steps. */
  readonly #known = new Map<string, { readonly payload: Payload; readonly seen: number }>();
  /** The names that this run has written. */
  readonly #written = new Set<string>();
  readonly #cursors: Replay['cursors'];
  /**
   * For each checkpoint, the place of its last read, and how often the handler has set it at that
   * place after awaiting something outside its steps.
   */
  readonly #moves = new Map<string, { readonly seen: number; count: number }>();

  constructor(
    values: readonly CheckpointValue[],
    { reads, cursors }: Replay,
    record: (name: string, note: Note) => void,
  ) {
    this.#stored = new Map(values.map((value) => [value.name, value]));
    this.#reads = reads;
    this.#cursors = new Map(cursors);
    this.#record = record;
  }

  get wasRead(): boolean {
    return this.#readCounts.size > 0;
  }

  getInStep(name: string): Payload {
    return this.#stored.get(name)?.payload ?? null;
  }

  /** Returns the value to write, with a place after everything that the handler has done so far. */
  setInStep(name: string, payload: SerializedValue, seen: number): CheckpointValue {
    return this.#store({ name, payload, seen: seen + 1 });
  }

  get(name: string, seen: number): Payload {
    const known = this.#known.get(name);
    if (known?.seen === seen) return known.payload;

    const count = this.#readCounts.get(name) ?? 0;
    this.#readCounts.set(name, count + 1);
    this.#moves.set(name, { seen, count: 0 });

    let payload =
      this.#cursors.get(name) === count ? this.getInStep(name) : this.#reads.get(name)?.[count];
    if (payload === undefined) {
      payload = known && this.#isAhead(name, seen) ? known.payload : this.getInStep(name);
      this.#record(name, { type: 'read', payload });
    }

    this.#known.set(name, { payload, seen });
    return payload;
  }

  /**
   * Returns the value to write, or null if an earlier run has written this value or a later one.
   */
  set(name: string, payload: SerializedValue, seen: number): CheckpointValue | null {
    this.#known.set(name, { payload, seen });
    const value = { name, payload, seen };
    const isRepeat = !this.#written.has(name) && isDeepStrictEqual(this.#stored.get(name), value);
    return isRepeat || this.#isAhead(name, seen) ? null : this.#store(value);
  }

  /** The handler has set this checkpoint after it has awaited something other than its context. */
  onMoved(name: string, seen: number): void {
    const moves = this.#moves.get(name);
    if (moves?.seen !== seen || ++moves.count < 2 || this.#cursors.has(name)) return;
    const read = (this.#readCounts.get(name) as number) - 1;
    this.#cursors.set(name, read);
    this.#record(name, { type: 'cursor', read });
  }

  /** Records where a cursor's loop has ended, before its value is replaced from another place. */
  #endCursor({ name, seen }: CheckpointValue): void {
    const read = this.#cursors.get(name);
    if (read === undefined || this.#stored.get(name)?.seen === seen) return;
    this.#cursors.delete(name);
    this.#record(name, { type: 'cursor', read, payload: this.getInStep(name) });
  }

  #isAhead(name: string, seen: number): boolean {
    return !this.#written.has(name) && (this.#stored.get(name)?.seen ?? 0) > seen;
  }

  #store(value: CheckpointValue): CheckpointValue {
    this.#endCursor(value);
    this.#written.add(value.name);
    this.#stored.set(value.name, value);
    return value;
  }
}
