/*
 * A large input or result is a *payload*. Its data is stored in a record of its own, and its task
 * holds only a reference, so that the data need not stay in memory.
 */

import type { AttemptResult, FullSpec, Task } from '../../../model/task.ts';
import type { EncodedPayload, Payload } from '../../../model/tasks/payload.ts';
import { InvariantError } from '../../../model/util/invariant.ts';
import { toBytes, toEncodedPayload, toReference } from '../../codec/payload.ts';
import { encodeRecord, payloadKey, type RecordChange } from '../../codec/records.ts';
import type { RecordLookup } from './finished.ts';

const NOT_TAKEN = Number.POSITIVE_INFINITY;
/** The id of a payload that still carries its own data. */
const NO_RECORD = 0;

/** The part of the state that these functions use. */
interface PayloadState {
  readonly payloads: PayloadStore;
  payloadSeq: number;
}

/** The value of a record that has not been encoded. `bytes` is roughly the size of the record. */
export interface Decoded<Value = unknown> {
  readonly value: Value;
  readonly bytes: number;
}

/**
 * The records of payloads and histories. Each record belongs to one task, until the task is purged.
 * A record stays in memory only until it can be read from disk. A deleted record must not be read.
 */
export class PayloadStore {
  /** The size of the records in memory. */
  unflushedBytes = 0;
  /** Records to write or, with null, to delete, by key. */
  readonly #dirty = new Map<string, Uint8Array | null>();
  /**
   * The keys in `#dirty` that have never been written, so that deleting them needs no write either.
   */
  readonly #unwritten = new Set<string>();
  /**
   * The records that may not be on disk yet. `writeSeq` is the number of the write that stores the
   * record, and is NOT_TAKEN until `takeDirty` passes the record to a write.
   */
  readonly #unflushed = new Map<string, { readonly record: Uint8Array; writeSeq: number }>();
  /** The values from `putDecoded` that the next write will encode. They hide any older record. */
  readonly #decoded = new Map<string, Decoded>();
  /** The values that the last write has encoded. Most of them are about to change again. */
  #lastDecoded = new Map<string, Decoded>();

  /** Like `put`, for a key that has never been used. */
  add(key: string, record: Uint8Array): void {
    this.#unwritten.add(key);
    this.put(key, record);
  }

  put(key: string, record: Uint8Array): void {
    this.#forgetDecoded(key);
    this.#release(key);
    this.#dirty.set(key, record);
    this.#unflushed.set(key, { record, writeSeq: NOT_TAKEN });
    this.unflushedBytes += record.length;
  }

  /**
   * Like `put`, for a record that changes many times between two writes, such as the end of a
   * stream. The value must be plain JSON, and nobody may modify it afterwards.
   */
  putDecoded(key: string, decoded: Decoded): void {
    this.unflushedBytes += decoded.bytes - (this.#decoded.get(key)?.bytes ?? 0);
    this.#decoded.set(key, decoded);
  }

  /** Returns what `putDecoded` was given, if that is still in memory. Otherwise, use `get`. */
  getDecoded(key: string): Decoded | undefined {
    return this.#decoded.get(key) ?? this.#lastDecoded.get(key);
  }

  get(key: string, lookup: RecordLookup): Uint8Array | undefined {
    const decoded = this.#decoded.get(key);
    if (decoded !== undefined) return encodeRecord(decoded.value);
    return this.#unflushed.get(key)?.record ?? lookup(key);
  }

  delete(key: string): void {
    if (this.#unwritten.delete(key)) this.#dirty.delete(key);
    else this.#dirty.set(key, null);
    this.#forgetDecoded(key);
    this.#release(key);
  }

  /** The number of records in the next write. */
  get dirtyCount(): number {
    return this.#dirty.size + this.#decoded.size;
  }

  takeDirty(writeSeq: number): RecordChange[] {
    const decoded = new Map(this.#decoded);
    for (const [key, { value }] of decoded) this.put(key, encodeRecord(value));
    this.#lastDecoded = decoded;

    const changes = Array.from(this.#dirty, ([key, value]) => ({ key, value }));
    this.#dirty.clear();
    this.#unwritten.clear();
    for (const entry of this.#unflushed.values()) {
      if (entry.writeSeq === NOT_TAKEN) entry.writeSeq = writeSeq;
    }
    return changes;
  }

  /** Called when the writes up to `writeSeq` can be read on disk. */
  markDurable(writeSeq: number): void {
    for (const [key, entry] of this.#unflushed) {
      if (entry.writeSeq <= writeSeq) this.#release(key);
    }
  }

  #forgetDecoded(key: string): void {
    this.unflushedBytes -= this.#decoded.get(key)?.bytes ?? 0;
    this.#decoded.delete(key);
    this.#lastDecoded.delete(key);
  }

  #release(key: string): void {
    this.unflushedBytes -= this.#unflushed.get(key)?.record.length ?? 0;
    this.#unflushed.delete(key);
  }
}

/** A start cannot notice that such a record is missing, so a restart does not help. */
export function throwMissingRecord(key: string): never {
  throw new InvariantError(
    `The record ${key} of a step, input or result is missing, so the disk has probably lost data. If there are other managers, let this one rejoin with \`quorate join ADDRESS --rejoin\`. Otherwise, run \`quorate recover --data-dir DIRECTORY --salvage-to NEW_DIRECTORY\`.`,
    [],
  );
}

export const deletePayload = ({ payloads }: PayloadState, id: number): void =>
  payloads.delete(payloadKey(id));

/**
 * Moves a payload's data into a record. A payload that already has a record, as after a retry,
 * stays as it is.
 */
export function storePayload(state: PayloadState, payload: Payload): Payload {
  if (payload.data === undefined) return payload;
  state.payloadSeq++;
  state.payloads.add(payloadKey(state.payloadSeq), toBytes(payload.data));
  return toReference(payload, state.payloadSeq);
}

export const storeInput = (state: PayloadState, spec: FullSpec): FullSpec =>
  typeof spec.input === 'string' ? spec : { ...spec, input: storePayload(state, spec.input) };

export const storeResult = (state: PayloadState, result: AttemptResult | null) =>
  typeof result?.payload !== 'object'
    ? result
    : { ...result, payload: storePayload(state, result.payload) };

/** Copies a result for another task. The copy's payload will get a record of its own. */
export function copyResult(
  { payloads }: PayloadState,
  result: AttemptResult | null,
  lookup: RecordLookup,
): AttemptResult | null {
  if (typeof result?.payload !== 'object') return result;
  const key = payloadKey(result.payload.id);
  const data = payloads.get(key, lookup) ?? throwMissingRecord(key);
  return { ...result, payload: { ...result.payload, id: NO_RECORD, data } };
}

/** The input and the result of a task, if they have records of their own. */
export const payloadsOf = ({ input, status: { result } }: Task): Payload[] =>
  [input, result?.payload].filter((value) => typeof value === 'object');

/** Reads a payload that is stored in the state or carries its own data. Throws on damage. */
export function readPayload(
  { payloads }: PayloadState,
  payload: Payload,
  lookup: RecordLookup,
): EncodedPayload {
  const key = payloadKey(payload.id);
  const data = payload.data ?? payloads.get(key, lookup) ?? throwMissingRecord(key);
  return toEncodedPayload(payload, toBytes(data));
}
