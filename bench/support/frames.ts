/** Minimal framing: a four-byte length, then the text. */
export function frame(text: string): Buffer {
  const bytes = Buffer.byteLength(text);
  const buffer = Buffer.allocUnsafe(4 + bytes);
  buffer.writeUInt32BE(bytes, 0);
  buffer.write(text, 4, 'utf8');
  return buffer;
}

export class FrameReader {
  readonly #take: (text: string) => void;
  #rest: Buffer = Buffer.alloc(0);

  constructor(take: (text: string) => void) {
    this.#take = take;
  }

  push(chunk: Buffer): void {
    let buffer = this.#rest.length === 0 ? chunk : Buffer.concat([this.#rest, chunk]);
    while (buffer.length >= 4) {
      const end = 4 + buffer.readUInt32BE(0);
      if (buffer.length < end) break;
      this.#take(buffer.toString('utf8', 4, end));
      buffer = buffer.subarray(end);
    }
    this.#rest = buffer;
  }
}
