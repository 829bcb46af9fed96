import { invariant } from '../../model/invariant.js';
import type { StoredInput, TaskSpec } from '../../model/model.js';
import { decodePayload, isLargeInput, toPayload } from '../codec/payload.js';
import { payloadKey, type RecordChange } from '../codec/records.js';
import type { RecordLookup } from './finished.js';

/** The part of the state that these functions use. */
interface PayloadState {
  readonly payloads: PayloadStore;
  payloadSeq: number;
}

/**
 * The records of large inputs. Each belongs to one task, from its submit until it is purged, and
 * is written once. Memory holds a record only until it can be read on disk.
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

/** Moves a new task's large input into a record. A retried task keeps the one that it has. */
export function storeInput(state: PayloadState, spec: TaskSpec): TaskSpec {
  if (!isLargeInput(spec.input)) return spec;
  const { bytes, checksum, record } = toPayload(spec.input);
  if (record === undefined) return spec;
  const id = ++state.payloadSeq;
  state.payloads.add(id, record);
  return { ...spec, input: { id, bytes, checksum } };
}

/** Called when a finished task is purged or deleted. */
export function deleteInput({ payloads }: PayloadState, { input }: TaskSpec): void {
  if (typeof input !== 'string') payloads.delete(input.id);
}

/** The JSON text of the input of a task that is in the state, or in a submit. Throws on damage. */
export function readInput(
  { payloads }: PayloadState,
  input: StoredInput,
  lookup: RecordLookup,
): string {
  if (typeof input === 'string') return input;
  const record = input.record ?? payloads.get(input.id, lookup);
  invariant(record !== undefined, 'the payload of a task has a record', input.id);
  return decodePayload(input, record);
}
