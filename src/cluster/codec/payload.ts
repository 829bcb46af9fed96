import { crc32 } from 'node:zlib';
import type { StoredInput, TaskSpec } from '../../model/model.js';
import type { EncodedPayload, Payload } from '../../model/payload.js';
import { asBuffer, CodecError } from './bytes.js';

/** The stored size of the task's input if that is a payload, else 0. */
export const payloadBytes = ({ input }: TaskSpec): number =>
  typeof input === 'string' ? 0 : input.storedBytes;

export const toBytes = (data: Uint8Array | string): Uint8Array =>
  typeof data === 'string' ? Buffer.from(data, 'base64') : data;

const toBase64 = (data: Uint8Array | string): string =>
  typeof data === 'string' ? data : asBuffer(data).toString('base64');

/** Prepares a payload for the log. It does not look into the data. */
export function toStoredPayload(encoded: EncodedPayload): Payload {
  const { type, encoding, length, sha256 } = encoded;
  const data = toBytes(encoded.data);
  const checksum = crc32(data);
  return { id: 0, storedBytes: data.length, checksum, type, encoding, length, sha256, data };
}

/** Throws CodecError unless `data` is what the leader received. */
export function toEncodedPayload(payload: Payload, data: Uint8Array): EncodedPayload {
  const { id, storedBytes, checksum, type, encoding, length, sha256 } = payload;
  if (data.length !== storedBytes || crc32(data) !== checksum)
    throw new CodecError('damaged', `Payload ${id} has another checksum: the data is damaged`);
  return { type, encoding, length, sha256, data: toBase64(data) };
}

/** The input in a form that can be written as JSON, for a schedule or workflow. */
export const toTemplateInput = (input: StoredInput): StoredInput =>
  typeof input === 'string' || input.data === undefined
    ? input
    : { ...input, data: toBase64(input.data) };

/** No JSON text begins like this, so a reference can stand in place of an input. */
export const REFERENCE_MARK = '#';

/** Everything but the data. */
export const formatReference = (payload: Payload): string =>
  `${REFERENCE_MARK}${payload.id},${payload.storedBytes},${payload.checksum},${payload.type},${payload.encoding},${payload.length},${payload.sha256}`;

export function parseReference(text: string): Payload {
  const [id, storedBytes, checksum, type, encoding, length, sha256] = text.slice(1).split(',');
  return {
    id: Number(id),
    storedBytes: Number(storedBytes),
    checksum: Number(checksum),
    type: type as Payload['type'],
    encoding: encoding as Payload['encoding'],
    length: Number(length),
    sha256: sha256 as string,
  };
}

export const formatInput = (input: StoredInput): string =>
  typeof input === 'string' ? input : formatReference(input);

export const parseInput = (text: string): StoredInput =>
  text[0] === REFERENCE_MARK ? parseReference(text) : text;
