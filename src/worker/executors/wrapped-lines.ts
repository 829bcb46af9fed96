/*
 * Programs such as `base64` and `openssl` break their output into lines of 60 to 76 characters, so a
 * line break can fall anywhere within an encoded secret. The mask searches a text without such breaks.
 */

const WRAP = /[\r\n](?<=[\w+/-]{60}\r?[\r\n])/g;
/** How much of the preceding text decides whether a line break is a wrap. */
export const WRAP_CONTEXT_CHARS = 61;

export const unwrap = (text: string): string => text.replace(WRAP, '');

/** A part of a stream without its wraps. `before` is the end of the preceding part. */
export class UnwrappedText {
  readonly text: string;
  /** For each removed character, the offset in `text` of the character that has followed it. */
  readonly #wraps: number[] = [];

  constructor(original: string, before: string) {
    const joined = (before + original).replace(WRAP, (wrap, offset: number) => {
      if (offset < before.length) return wrap;
      this.#wraps.push(offset - before.length - this.#wraps.length);
      return '';
    });
    this.text = joined.slice(before.length);
  }

  /** Where the character at this offset of `text` is in the original. */
  toOriginal(offset: number): number {
    return offset + this.#wraps.findLastIndex((wrap) => wrap <= offset) + 1;
  }
}
