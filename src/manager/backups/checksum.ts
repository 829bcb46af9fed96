import { createHash, type Hash } from 'node:crypto';
import { crc32 } from 'node:zlib';

/**
 * The end of a backup file: a gzip member (RFC 1952) with the SHA-256 of all bytes before it, as
 * text. The digest determines every byte of the trailer, so a flipped bit is found anywhere in the
 * file, even where gzip does not check.
 */

/** The magic number, the method deflate, no flags, no time, and an unknown operating system. */
const GZIP_HEADER = Buffer.from([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff]);
/** The length of `sha256 `, 64 hexadecimal digits and a newline. */
const TEXT_BYTES = 72;
const BLOCK_HEADER_BYTES = 5;
/** A gzip member ends with the CRC-32 and the length of its content. */
const GZIP_END_BYTES = 8;
export const TRAILER_BYTES = GZIP_HEADER.length + BLOCK_HEADER_BYTES + TEXT_BYTES + GZIP_END_BYTES;

/**
 * Encodes the trailer. `hash` must cover all bytes before the trailer. The trailer is not
 * compressed, so its bytes do not depend on the version of zlib.
 */
export function encodeTrailer(hash: Hash): Buffer {
  const text = Buffer.from(`sha256 ${hash.digest('hex')}\n`);

  // RFC 1951, section 3.2.4: a final stored block, with its length and the complement of that.
  const block = Buffer.from([1, 0, 0, 0, 0]);
  block.writeUInt16LE(text.length, 1);
  block.writeUInt16LE(~text.length & 0xffff, 3);

  const end = Buffer.alloc(GZIP_END_BYTES);
  end.writeUInt32LE(crc32(text), 0);
  end.writeUInt32LE(text.length, 4);
  return Buffer.concat([GZIP_HEADER, block, text, end]);
}

/** Checks a whole file, whose bytes are added in order. */
export class ChecksumVerifier {
  readonly #hash = createHash('sha256');
  /** The last bytes so far. They are not hashed yet, because they may be the trailer. */
  #tail: Buffer = Buffer.alloc(0);

  add(bytes: Uint8Array): void {
    const seen = Buffer.concat([this.#tail, bytes]);
    const hashedBytes = Math.max(0, seen.length - TRAILER_BYTES);
    this.#hash.update(seen.subarray(0, hashedBytes));
    this.#tail = seen.subarray(hashedBytes);
  }

  /** Must be called once, after the last byte. */
  isValid(): boolean {
    return this.#tail.equals(encodeTrailer(this.#hash));
  }
}
