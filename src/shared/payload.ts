/**
 * Turns inputs and results into payloads, and back (docs/decisions/cluster.md#state). Normally only
 * the sender and the reader of a value do this. The API also does it for callers that use plain
 * JSON, for searches and for error groups. `apply` never does.
 *
 * A payload has one of two forms. A short JSON text is *inline*, and stays a string. Longer JSON
 * and bytes become an EncodedPayload, which has the base64 of the (perhaps compressed) data, its
 * length and its hash.
 */

import { isUtf8 } from 'node:buffer';
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../model/task.ts';
import {
  type Compression,
  type EncodedPayload,
  MAX_INLINE_CHARS,
  MAX_PAYLOAD_LENGTH,
  type SerializedValue,
} from '../model/tasks/payload.ts';
import { shareAcrossCopies } from '../model/util/instanceof.ts';
import {
  type NumberParser,
  parsePayload,
  RawJson,
  RawNumber,
  stringifyJson,
  stringifyPayload,
  toBigInt,
} from '../model/util/json-numbers.ts';
import { isPlainJson } from '../model/util/plain-json.ts';
import { COMPRESSION_NAMES, compress, decompress } from './compression.ts';

/** An input or result cannot be read, because it is not what its sender declared. */
export class InvalidPayloadError extends Error {
  /** The same as in the error of a task that fails for this reason. */
  readonly code = 'invalidPayload';
  /** The name of the class. */
  override readonly name = 'InvalidPayloadError';
}
shareAcrossCopies(InvalidPayloadError, 'InvalidPayloadError');

export const hash = (bytes: Uint8Array): string =>
  process.getBuiltinModule('node:crypto').hash('sha256', bytes, 'base64');

/** PERF: zstd takes longer to set up, which makes Brotli the cheaper one for less than this. */
const MIN_ZSTD_BYTES = 4 << 10;

function encodeBytes(
  type: EncodedPayload['type'],
  plain: Buffer,
  preferred: Compression,
): EncodedPayload {
  const compression = plain.length < MIN_ZSTD_BYTES ? 'br' : preferred;
  const compressed = plain.length > MAX_INLINE_CHARS ? compress(compression, plain) : plain;
  const isSmaller = compressed.length < plain.length;
  return {
    type,
    encoding: isSmaller ? compression : 'identity',
    length: plain.length,
    sha256: hash(plain),
    data: (isSmaller ? compressed : plain).toString('base64'),
  };
}

/**
 * Matches texts that the log and the records cannot hold verbatim: those that are empty, begin with
 * `#` (the mark of a reference), or contain a control character (used as delimiters) or half of a
 * surrogate pair. JSON.stringify never writes such a text, but other senders can.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what it looks for
const NOT_VERBATIM = /^#|^$|[\0-\x1f\ud800-\udfff]/u;

/** Whether the payload is stored directly in the record of its task. */
export const isInline = (payload: SerializedValue): boolean =>
  typeof payload === 'string' && payload.length <= MAX_INLINE_CHARS && !NOT_VERBATIM.test(payload);

/** Returns a short text as it is, and any other as an EncodedPayload. It need not be valid JSON. */
export const encodeText = (text: string, compression: Compression = 'br'): SerializedValue =>
  isInline(text) ? text : encodeBytes('json', Buffer.from(text), compression);

/**
 * Returns the form in which the API stores `payload`, or the `plain` JSON if there is no payload.
 */
export const acceptValue = (
  payload: SerializedValue | undefined,
  plain?: unknown,
): SerializedValue =>
  typeof payload === 'object' ? payload : encodeText(payload ?? stringifyJson(plain ?? null));

interface EncodeOptions {
  readonly hasTypedArray?: boolean;
  readonly compression?: Compression;
}

/**
 * Like `encodeText`, for a value or bytes. Returns or throws what JSON.stringify does if it fails.
 * Any other typed array becomes an array of numbers. An empty typed array leaves no trace in the
 * text, so it is converted only if the caller passes `hasTypedArray`.
 */
export function encodeValue(
  value: unknown,
  { hasTypedArray = false, compression = 'br' }: EncodeOptions = {},
): SerializedValue | undefined {
  if (types.isUint8Array(value)) {
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.length);
    return encodeBytes('bytes', bytes, compression);
  }
  if (isPlainJson(value)) return encodeText(JSON.stringify(value), compression);

  const text: string | undefined = stringifyPayload(value);
  if (text === undefined) return text;

  // PERF: a converter makes JSON.stringify much slower, so first look for what a typed array becomes.
  const needsConversion = hasTypedArray || text.includes('{"0":');
  return encodeText(needsConversion ? stringifyPayload(value, toPlainArray) : text, compression);
}

const toPlainArray = (part: unknown): unknown => (types.isTypedArray(part) ? [...part] : part);

/** Returns the plain bytes, and never allocates more than `length`. Throws InvalidPayloadError. */
export function expand(payload: SerializedValue): Buffer {
  if (typeof payload === 'string') return Buffer.from(payload);
  const { encoding, length, sha256, data } = payload;
  // The negation also rejects a length that is NaN or missing.
  if (!(length <= MAX_PAYLOAD_LENGTH))
    throw new InvalidPayloadError(`it declares more than ${MAX_PAYLOAD_LENGTH} bytes`);

  let plain: Buffer = Buffer.from(data, 'base64');
  if (encoding !== 'identity') {
    try {
      plain = decompress(encoding, plain, length);
    } catch {
      const name = COMPRESSION_NAMES[encoding];
      throw new InvalidPayloadError(`its data is not ${name} of ${length} bytes`);
    }
  }

  if (plain.length !== length)
    throw new InvalidPayloadError(`it has ${plain.length} bytes, and declares ${length}`);
  if (hash(plain) !== sha256) throw new InvalidPayloadError('its data has another SHA-256');
  return plain;
}

/** The same value for a peer that does not know zstd. An invalid payload stays invalid. */
export function toBrotli(payload: EncodedPayload): EncodedPayload {
  const plain = nullIfInvalid(() => expand(payload));
  const data = plain === null ? '' : compress('br', plain).toString('base64');
  return { ...payload, encoding: 'br', data };
}

export const isBytes = (
  payload: SerializedValue | undefined,
): payload is EncodedPayload & { type: 'bytes' } =>
  typeof payload === 'object' && payload.type === 'bytes';

const NOT_JSON = 'its data is not JSON in UTF-8';

/** Turns a payload into what its reader gets. Throws InvalidPayloadError. */
export type Decoder = (payload: SerializedValue) => unknown;

/** Returns a JSON value or a Buffer. Throws InvalidPayloadError. */
export function decodeValue(payload: SerializedValue, parseNumber = toBigInt): unknown {
  // Copied, because a Buffer may share its memory with others.
  if (isBytes(payload)) return Buffer.from(new Uint8Array(expand(payload)).buffer);
  return parseText(toText(payload), parseNumber);
}

/** Like `decodeValue`, for a reader in another language. JSON is checked, but stays text. */
export const decodeText: Decoder = (payload) => {
  if (isBytes(payload)) return expand(payload);
  const text = toText(payload);
  // Python's parser is recursive, and would take its process down.
  checkDepth(parseText(text, Number));
  // In valid JSON, a line break can only be white space.
  return new RawJson(text.replace(/[\r\n]/g, ' '));
};

export function toText(payload: SerializedValue): string {
  if (typeof payload === 'string') return payload;
  const plain = expand(payload);
  if (!isUtf8(plain)) throw new InvalidPayloadError(NOT_JSON);
  return plain.toString();
}

export function parseText(text: string, parseNumber: NumberParser): unknown {
  try {
    return parsePayload(text, parseNumber, requireFinite);
  } catch (error) {
    // Leave out the parser's message, which quotes the data.
    throw error instanceof InvalidPayloadError ? error : new InvalidPayloadError(NOT_JSON);
  }
}

export function checkDepth(value: unknown): void {
  if (nestsDeeper(value, MAX_JSON_DEPTH))
    throw new InvalidPayloadError(`it nests deeper than ${MAX_JSON_DEPTH} levels`);
}

function requireFinite(number: string): void {
  if (!Number.isFinite(Number(number)))
    throw new InvalidPayloadError('it has too large a number, like 1e999');
}

/** Returns null for an invalid payload. */
export function nullIfInvalid<Value>(read: () => Value): Value | null {
  try {
    return read();
  } catch (error) {
    if (error instanceof InvalidPayloadError) return null;
    throw error;
  }
}

/** Whether `value`, which must be parsed JSON, is nested more than `levels` deep. */
export function nestsDeeper(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null || value instanceof RawNumber) return false;
  if (levels === 0) return true;
  for (const part of Array.isArray(value) ? value : Object.values(value)) {
    if (nestsDeeper(part, levels - 1)) return true;
  }
  return false;
}
