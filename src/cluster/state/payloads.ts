import { invariant } from '../../model/invariant.js';
import type { AttemptResult, Task, TaskSpec } from '../../model/model.js';
import type { EncodedPayload, Payload } from '../../model/payload.js';
import { toBytes, toEncodedPayload, toReference } from '../codec/payload.js';
import { payloadKey, type RecordChange } from '../codec/records.js';
import type { RecordLookup } from './finished.js';

/** The part of the state that these functions use. */
interface PayloadState {
  readonly payloads: PayloadStore;
  payloadSeq: number;
}

/**
 * The records of payloads. Each belongs to one task until that is purged, and is written
 * once. Memory holds a record only until it can be read on disk.
 */
export class PayloadStore {
  /** The size of the records in memory. */
  unflushedBytes = 0;
  /** Records to write or, with null, to delete, by id. */
  readonly #dirty = new Map<number, Uint8Array | null>();
  /** In order of id. `writeSeq` is Infinity until the record is taken. */
  readonly #unflushed = new Map<number, { readonly record: Uint8Array; writeSeq: number }>();

  add(id: number, record: Uint8Array): void {
    this.#dirty.set(id, record);
    this.#unflushed.set(id, { record, writeSeq: Number.POSITIVE_INFINITY });
    this.unflushedBytes += record.length;
  }

  get(id: number, lookup: RecordLookup): Uint8Array | undefined {
    return this.#unflushed.get(id)?.record ?? lookup(payloadKey(id));
  }

  delete(id: number): void {
    const isUnwritten = this.#dirty.delete(id);
    if (!isUnwritten) this.#dirty.set(id, null);
    this.#release(id);
  }

  takeDirty(writeSeq: number): RecordChange[] {
    const changes = Array.from(this.#dirty, ([id, value]) => ({ key: payloadKey(id), value }));
    this.#dirty.clear();
    for (const entry of this.#unflushed.values())
      entry.writeSeq = Math.min(entry.writeSeq, writeSeq);
    return changes;
  }

  /** Called when the writes up to `writeSeq` can be read on disk. */
  markDurable(writeSeq: number): void {
    for (const [id, entry] of this.#unflushed) if (entry.writeSeq <= writeSeq) this.#release(id);
  }

  #release(id: number): void {
    this.unflushedBytes -= this.#unflushed.get(id)?.record.length ?? 0;
    this.#unflushed.delete(id);
  }
}

/** Moves the data into a record. A payload that has one, as that of a retried task, keeps it. */
function store(state: PayloadState, payload: Payload): Payload {
  if (payload.data === undefined) return payload;
  state.payloads.add(++state.payloadSeq, toBytes(payload.data));
  return toReference(payload, state.payloadSeq);
}

export const storeInput = (state: PayloadState, spec: TaskSpec): TaskSpec =>
  typeof spec.input === 'string' ? spec : { ...spec, input: store(state, spec.input) };

export const storeResult = (state: PayloadState, result: AttemptResult | null) =>
  typeof result?.payload !== 'object'
    ? result
    : { ...result, payload: store(state, result.payload) };

/** A result for another task, whose payload will get a record of its own. */
export function copyResult(
  { payloads }: PayloadState,
  result: AttemptResult | null,
  lookup: RecordLookup,
): AttemptResult | null {
  if (typeof result?.payload !== 'object') return result;
  const data = payloads.get(result.payload.id, lookup);
  invariant(data !== undefined, 'the payload of a task has a record', result.payload.id);
  return { ...result, payload: { ...result.payload, id: 0, data } };
}

/** The input and the result of a task, if they have records of their own. */
export const payloadsOf = ({ input, status: { result } }: Task): Payload[] =>
  [input, result?.payload].filter((value) => typeof value === 'object');

/** Reads a payload that is in the state, or has its data. Throws on damage. */
export function readPayload(
  { payloads }: PayloadState,
  payload: Payload,
  lookup: RecordLookup,
): EncodedPayload {
  const data = payload.data ?? payloads.get(payload.id, lookup);
  invariant(data !== undefined, 'the payload of a task has a record', payload.id);
  return toEncodedPayload(payload, toBytes(data));
}
