const NEWLINE = 0x0a;
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

export interface NdjsonLine {
  /** Null if the line is too long. */
  readonly text: string | null;
  /** Starts at 1, and counts blank lines too. */
  readonly number: number;
}

/**
 * Splits a byte stream into its non-blank lines. A line is reported as too long as soon as it
 * exceeds `maxLineBytes`, and its rest is skipped.
 */
export class LineSplitter {
  readonly #maxLineBytes: number;
  #parts: Uint8Array[] = [];
  #bytes = 0;
  #number = 1;

  constructor(maxLineBytes = Number.POSITIVE_INFINITY) {
    this.#maxLineBytes = maxLineBytes;
  }

  get #isTooLong(): boolean {
    return this.#bytes > this.#maxLineBytes;
  }

  push(chunk: Uint8Array): NdjsonLine[] {
    const lines: NdjsonLine[] = [];
    for (let start = 0; start < chunk.length;) {
      const end = chunk.indexOf(NEWLINE, start);
      if (!this.#isTooLong) {
        const part = chunk.subarray(start, end < 0 ? chunk.length : end);
        this.#parts.push(part);
        this.#bytes += part.length;
        if (this.#isTooLong) lines.push({ text: null, number: this.#number });
      }

      if (end < 0) break;
      lines.push(...this.end());
      start = end + 1;
    }
    return lines;
  }

  /** Ends the current line. Call it at the end of a stream whose last line may lack a newline. */
  end(): NdjsonLine[] {
    // `push` has already reported a line that is too long, so it is dropped like a blank line.
    const text = this.#isTooLong ? '' : decoder.decode(concat(this.#parts, this.#bytes));
    const number = this.#number++;
    this.#parts = [];
    this.#bytes = 0;

    if (text.trim() === '') return [];
    // A file may begin with a byte order mark (RFC 8259, section 8.1), and files may be joined.
    return [{ text: text.startsWith('\ufeff') ? text.slice(1) : text, number }];
  }
}

/** Replaces Buffer.concat, because the dashboard runs this code in a browser. */
function concat(parts: readonly Uint8Array[], bytes: number): Uint8Array {
  if (parts.length === 1) return parts[0] as Uint8Array;

  const all = new Uint8Array(bytes);
  let offset = 0;
  for (const part of parts) {
    all.set(part, offset);
    offset += part.length;
  }
  return all;
}
