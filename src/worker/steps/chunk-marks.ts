/*
 * Suppose that a try reads a checkpoint, emits a page, sets the checkpoint without `keepChunks`, and
 * throws. Its retry may skip that page. So the checkpoint gets a *chunk mark*, from which the retry
 * can tell whether it has emitted the page again (try-stream.ts).
 *
 * A mark covers only the chunks that follow the first read of a checkpoint. An earlier chunk, such as
 * a greeting, cannot depend on a checkpoint, and may well have another text in each try.
 */
import { createHash, hash } from 'node:crypto';
import type { ChunkMark } from '../../model/steps/history.ts';

/** The name of a step can be long, and every checkpoint of the step would repeat that name. */
export const hashEmitter = (step: string): string => hash('sha256', step, 'base64url');

/** Hashes the first `maxLength` characters of some chunks. */
export class ChunkDigest {
  readonly #hash = createHash('sha256');
  readonly #maxLength: number;
  #length = 0;

  constructor(maxLength = Number.POSITIVE_INFINITY) {
    this.#maxLength = maxLength;
  }

  /** Strings are joined, because a retry may emit a saved answer in one piece. */
  add(json: string): void {
    const text = json.startsWith('"') ? json.slice(1, -1) : `${json}\n`;
    const counted = text.slice(0, this.#maxLength - this.#length);
    this.#hash.update(counted, 'utf16le');
    this.#length += counted.length;
  }

  read(): Required<Pick<ChunkMark, 'length' | 'digest'>> {
    return { length: this.#length, digest: this.#hash.copy().digest('base64url') };
  }
}
