/*
 * Converts large inputs and results between their forms (model/tasks/payload.ts). In a request, the
 * data is in base64. In the log, the data is bytes with a checksum. In the state, the data has a
 * record of its own, and the task keeps only a *reference* to that record.
 */

import { crc32 } from 'node:zlib';
import type { TaskSpec } from '../../model/task.ts';
import {
  ENCODINGS,
  type EncodedPayload,
  type Payload,
  type SerializedValue,
  type StoredValue,
} from '../../model/tasks/payload.ts';
import { asBuffer, CodecError } from './bytes.ts';

/** The size of the value's own record, or 0 if it has none. */
export const recordBytes = (value: TaskSpec['input'] | undefined): number =>
  typeof value === 'object' ? value.storedBytes : 0;
/** `recordBytes` of a task's input. */
export const payloadBytes = ({ input }: TaskSpec): number => recordBytes(input);

export const toBytes = (data: Uint8Array | string): Uint8Array =>
  typeof data === 'string' ? Buffer.from(data, 'base64') : data;

const toBase64 = (data: Uint8Array | string): string =>
  typeof data === 'string' ? data : asBuffer(data).toString('base64');

/** Prepares a payload for the log. It does not look into the data. */
export function toStoredPayload(encoded: EncodedPayload): Payload {
  const { type, encoding, length, sha256 } = encoded;
  const data = toBytes(encoded.data);
  const checksum = crc32(data);
  // The payload gets its real id when it is stored in the state.
  return { id: 0, storedBytes: data.length, checksum, type, encoding, length, sha256, data };
}

/** A text must come from `acceptValue` or `encodeText` (src/shared/payload.ts). */
export const toStoredValue = (value: SerializedValue): StoredValue =>
  typeof value === 'string' ? value : toStoredPayload(value);

/** Throws CodecError unless `data` is what the leader received. */
export function toEncodedPayload(payload: Payload, data: Uint8Array): EncodedPayload {
  const { id, storedBytes, checksum, type, encoding, length, sha256 } = payload;
  if (data.length !== storedBytes || crc32(data) !== checksum)
    throw new CodecError('damaged', `Payload ${id} has another checksum: the data is damaged`);
  return { type, encoding, length, sha256, data: toBase64(data) };
}

/** The input in a form that can be written as JSON, for a schedule or workflow. */
export const toTemplateInput = (input: StoredValue): StoredValue =>
  typeof input === 'string' || input.data === undefined
    ? input
    : { ...input, data: toBase64(input.data) };

/** No stored text begins like this, so a reference can stand in place of an input. */
export const REFERENCE_MARK = '#';

/**
 * Returns a text unchanged. A payload becomes a reference, which has all its fields but the data.
 */
export function formatValue(value: StoredValue): string {
  if (typeof value === 'string') return value;
  const { id, storedBytes, checksum, type, encoding, length, sha256 } = value;
  return `${REFERENCE_MARK}${id},${storedBytes},${checksum},${type},${encoding},${length},${sha256}`;
}

export function parseValue(text: string): StoredValue {
  if (text[0] !== REFERENCE_MARK) return text;
  const [id, storedBytes, checksum, type, encoding, length, sha256] = text.slice(1).split(',');
  return toReference({
    id: Number(id),
    storedBytes: Number(storedBytes),
    checksum: Number(checksum),
    type: type as Payload['type'],
    encoding: encoding as Payload['encoding'],
    length: Number(length),
    sha256: sha256 as string,
  });
}

/**
 * A payload without its data. PERF: a backlog holds a reference for each task. So the type and the
 * encoding are shared literals, and the hash is copied, because a slice of a string would keep the
 * whole string alive.
 */
export const toReference = (payload: Payload, id = payload.id): Payload => ({
  id,
  storedBytes: payload.storedBytes,
  checksum: payload.checksum,
  type: payload.type === 'bytes' ? 'bytes' : 'json',
  encoding: ENCODINGS.find((name) => name === payload.encoding) ?? 'identity',
  length: payload.length,
  sha256: Buffer.from(payload.sha256).toString(),
});
