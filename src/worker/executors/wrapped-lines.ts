/*
 * Programs such as `base64` and `openssl` break their output into lines of 60 to 76 characters, so a
 * line break can fall anywhere within an encoded secret. YAML indents the next line, and JSON writes
 * the break as `\n`. The mask searches a text without such *wraps*.
 */

const FULL_LINE = String.raw`[\w+/-]{60}`;
/** JSON within JSON has several backslashes. */
const ESCAPE = String.raw`\\{1,4}`;
const LINE_BREAK = String.raw`\r\n?|\n|(?:${ESCAPE}r)?${ESCAPE}n`;
/** A part of a stream can end within an escaped line break. */
const CUT_BREAK = String.raw`${ESCAPE}(?:r\\{0,4})?$`;
/** PERF: the lookahead keeps the lookbehind from running at each character of a long line. */
const WRAP = new RegExp(
  String.raw`(?=[\r\n\\])(?<=${FULL_LINE})(?:(?:${LINE_BREAK})[ \t]{0,64}|${CUT_BREAK})`,
  'g',
);

/** How much of the preceding text decides whether a character belongs to a wrap. */
export const WRAP_CONTEXT_CHARS = 60 + 10 + 64;

export const unwrap = (text: string): string => text.replace(WRAP, '');

/** A part of a stream without its wraps. `before` is the end of the preceding part. */
export class UnwrappedText {
  readonly text: string;
  /** For each wrap, the offset in `text` that has followed it, and all that is removed up to there. */
  readonly #wraps: { readonly offset: number; readonly removedChars: number }[] = [];

  constructor(original: string, before: string) {
    let removedChars = 0;
    const joined = (before + original).replace(WRAP, (wrap, start: number) => {
      const partInBefore = wrap.slice(0, Math.max(0, before.length - start));
      removedChars += wrap.length - partInBefore.length;
      const offset = start + wrap.length - before.length - removedChars;
      this.#wraps.push({ offset, removedChars });
      return partInBefore;
    });
    this.text = joined.slice(before.length);
  }

  /** Where the character at this offset of `text` is in the original. */
  toOriginal(offset: number): number {
    return offset + (this.#wraps.findLast((wrap) => wrap.offset <= offset)?.removedChars ?? 0);
  }
}
