import { brotliCompressSync, brotliDecompressSync, constants, crc32 } from 'node:zlib';
import type { Payload, StoredInput, TaskSpec } from '../../model/model.js';
import { asBuffer, CodecError } from './bytes.js';

/** A longer input is a payload. Must never change: outcomes and record keys depend on it. */
export const MAX_INLINE_CHARS = 2048;

/** The first byte of a payload's record says how the text follows. */
const PLAIN = 1;
const BROTLI = 2;
/** PERF: as fast as JSON.stringify, also for data that does not shrink. */
const BROTLI_OPTIONS = { params: { [constants.BROTLI_PARAM_QUALITY]: 1 } };

export const isLargeInput = (input: StoredInput): boolean =>
  typeof input !== 'string' || input.length > MAX_INLINE_CHARS;

/** The size of the task's input if that is or will be a payload, else 0. */
export function payloadBytes({ input }: TaskSpec): number {
  if (!isLargeInput(input)) return 0;
  return typeof input === 'string' ? Buffer.byteLength(input) : input.bytes;
}

/**
 * Compresses a large input for a submit. Never call it in `apply`: the result depends on the
 * version of the library.
 */
export function withCompressedInput(spec: TaskSpec): TaskSpec {
  const { input } = spec;
  if (typeof input !== 'string' || !isLargeInput(input)) return spec;
  return { ...spec, input: encodePayload(input, BROTLI) };
}

/** A text becomes a payload without compression, so that all replicas get the same record. */
export const toPayload = (input: StoredInput): Payload =>
  typeof input === 'string' ? encodePayload(input, PLAIN) : input;

function encodePayload(text: string, encoding: typeof PLAIN | typeof BROTLI): Payload {
  const plain = Buffer.from(text);
  const body = encoding === PLAIN ? plain : brotliCompressSync(plain, BROTLI_OPTIONS);
  const record = Buffer.concat([Uint8Array.of(encoding), body]);
  return { id: 0, bytes: plain.length, checksum: crc32(plain), record };
}

/** Returns the text. Throws CodecError unless `record` has exactly the text that was submitted. */
export function decodePayload({ id, bytes, checksum }: Payload, record: Uint8Array): string {
  let cause: unknown;
  try {
    const body = asBuffer(record).subarray(1);
    // PERF: one chunk that has room to spare saves a copy.
    const plain =
      record[0] === BROTLI ? brotliDecompressSync(body, { chunkSize: bytes + 64 }) : body;
    if (plain.length === bytes && crc32(plain) === checksum) return plain.toString();
  } catch (error) {
    cause = error;
  }
  throw new CodecError(
    'damaged',
    `Payload ${id} is not the input that was submitted: the data is damaged`,
    { cause },
  );
}

/** No JSON text begins like this, so a reference can stand in place of an input. */
export const REFERENCE_MARK = '#';

export const formatInput = (input: StoredInput): string =>
  typeof input === 'string'
    ? input
    : `${REFERENCE_MARK}${input.id},${input.bytes},${input.checksum}`;

export function parseInput(text: string): StoredInput {
  if (text[0] !== REFERENCE_MARK) return text;
  const [id, bytes, checksum] = text.slice(1).split(',');
  return { id: Number(id), bytes: Number(bytes), checksum: Number(checksum) };
}
