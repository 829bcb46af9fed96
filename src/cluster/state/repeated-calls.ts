/* The recent calls that must not take effect a second time (model/repeated-call.ts). */

import type { RecordedCall } from '../../model/repeated-call.ts';

/** A client gives up after 30 s by default, but its `requestTimeout` can be raised. */
export const CALL_MEMORY_MS = 3_600_000;
/** The limit for the sum of `weigh`, which keeps the records within a few megabytes. */
export const MAX_CALL_WEIGHT = 20_000;

const weigh = ({ changes = [] }: RecordedCall): number => 1 + changes.length;

export class Calls {
  /** The oldest call comes first. */
  readonly byKey = new Map<string, RecordedCall>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<number, RecordedCall | null>();
  /** The newest call is never forgotten, so a restart finds this number again. */
  #lastSeq = 0;
  #weight = 0;

  /** Records a call, and forgets the calls that are too old or no longer fit. */
  add(call: Omit<RecordedCall, 'seq'>): void {
    const newest = { ...call, seq: this.#lastSeq + 1 };
    this.put(newest);

    for (const oldest of this.byKey.values()) {
      const mayStay = this.#weight <= MAX_CALL_WEIGHT && newest.at - oldest.at <= CALL_MEMORY_MS;
      if (mayStay || oldest === newest) return;
      this.byKey.delete(oldest.key);
      this.dirty.set(oldest.seq, null);
      this.#weight -= weigh(oldest);
    }
  }

  /** The calls must be put in the order of their `seq`. */
  put(call: RecordedCall): void {
    this.byKey.set(call.key, call);
    this.dirty.set(call.seq, call);
    this.#lastSeq = call.seq;
    this.#weight += weigh(call);
  }
}
