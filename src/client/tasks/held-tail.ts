/*
 * Finds out whether the beginning of a tail is lost.
 *
 * A reader asks for the last 500 KiB of a log, and the first page begins at the offset 1,000 KiB.
 * If 500 KiB follow, that is where the tail begins. If only 64 KiB follow, the other 436 KiB have
 * been dropped. A page does not say how long the log is, so the chunks are held back until either
 * enough bytes or the end of the log have arrived. Then the first chunk can report the gap.
 */

/** A tail is this much shorter at most, if it would begin or end inside a UTF-8 character. */
export const MAX_SPLIT_CHARACTER_BYTES = 3;

export class HeldTail<Chunk extends { readonly bytes: Buffer; readonly skipped: number }> {
  readonly #chunks: Chunk[] = [];
  readonly #earlierBytes: number;
  /** The wanted bytes that have neither arrived nor been reported as a later gap. */
  #outstandingBytes: number;

  /** `earlierBytes` were written before the first page, and are not too old for the reader. */
  constructor(wantedBytes: number, earlierBytes: number) {
    this.#outstandingBytes = wantedBytes;
    this.#earlierBytes = earlierBytes;
  }

  get mayHaveGap(): boolean {
    return this.#earlierBytes > 0 && this.#outstandingBytes > MAX_SPLIT_CHARACTER_BYTES;
  }

  hold(chunks: readonly Chunk[]): void {
    for (const chunk of chunks) {
      this.#chunks.push(chunk);
      this.#outstandingBytes -= chunk.skipped + chunk.bytes.length;
    }
  }

  /** Outstanding bytes count as lost only if the log has been read to its current end. */
  release({ isAtEnd }: { readonly isAtEnd: boolean }): readonly Chunk[] {
    if (!isAtEnd || !this.mayHaveGap) return this.#chunks;

    const lostBytes = Math.min(this.#earlierBytes, this.#outstandingBytes);
    const first = this.#chunks.find(({ bytes }) => bytes.length > 0);
    return this.#chunks.map((chunk) =>
      chunk === first ? { ...chunk, skipped: chunk.skipped + lostBytes } : chunk,
    );
  }
}
