import type { AttemptResult, Json } from '../../model/model.js';
import type { AttemptResources } from '../resources/attempt-resources.js';

/** Replaces a secret. */
const MASK = '***';
/** Shorter values are not masked: a secret like `1` or `yes` would garble the output. */
const MIN_SECRET_LENGTH = 4;

/**
 * Replaces secrets in the output and result of an attempt before they leave the worker. Finds a
 * value as a whole, and each of its lines. Does not find a value in another form, such as base64.
 */
export class SecretMask {
  /** Longest first. */
  readonly #values: readonly string[];

  constructor(secrets: AttemptResources['secrets']) {
    const values = Object.values(secrets).flatMap((value) => [value, ...value.split(/\r?\n/)]);
    this.#values = [...new Set(values)]
      .filter((value) => value.length >= MIN_SECRET_LENGTH)
      .sort((a, b) => b.length - a.length);
  }

  get isEmpty(): boolean {
    return this.#values.length === 0;
  }

  text(text: string): string {
    let masked = text;
    for (const value of this.#values) masked = masked.replaceAll(value, MASK);
    return masked;
  }

  json(value: Json): Json {
    if (typeof value === 'string') return this.text(value);
    if (typeof value === 'number')
      return this.#values.some((secret) => String(value).includes(secret)) ? MASK : value;
    if (typeof value !== 'object' || value === null) return value;
    if (Array.isArray(value)) return value.map((item: Json) => this.json(item));
    return Object.fromEntries(
      Object.entries(value).map(([key, item]) => [this.text(key), this.json(item as Json)]),
    );
  }

  /** The output in the result is masked already, as a stream. */
  result(result: AttemptResult): AttemptResult {
    const { value, error, errors } = result;
    return {
      ...result,
      value: this.json(value),
      error: error === null ? null : this.text(error),
      errors: this.json(errors as unknown as Json) as unknown as typeof errors,
    };
  }

  /** For one stream of bytes. */
  stream(): MaskedStream {
    return new MaskedStream(this.#values.map((value) => Buffer.from(value).toString('latin1')));
  }
}

/** Holds back the end of a chunk while it could be the prefix of a secret. */
export class MaskedStream {
  /** As latin1, one character per byte, longest first. */
  readonly #values: readonly string[];
  #held = '';

  constructor(values: readonly string[]) {
    this.#values = values;
  }

  write(chunk: Uint8Array): Uint8Array {
    const text =
      this.#held + Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length).toString('latin1');
    return this.#redact(text, true);
  }

  /** Returns the bytes that were held back. */
  end(): Uint8Array {
    return this.#redact(this.#held, false);
  }

  #redact(text: string, hasMore: boolean): Uint8Array {
    let redacted = '';
    let offset = 0;
    for (;;) {
      const match = this.#findMatch(text, offset);
      const partialStart = hasMore ? this.#findPartialMatch(text, offset) : text.length;
      // A value that begins here or earlier, and is not complete yet, may be longer than this one.
      if (match === null || partialStart <= match.offset) {
        this.#held = text.slice(partialStart);
        return Buffer.from(redacted + text.slice(offset, partialStart), 'latin1');
      }
      redacted += text.slice(offset, match.offset) + MASK;
      offset = match.offset + match.length;
    }
  }

  /** Finds the first value in the text, and the longest of those that begin there. */
  #findMatch(
    text: string,
    from: number,
  ): { readonly offset: number; readonly length: number } | null {
    let first: { readonly offset: number; readonly length: number } | null = null;
    for (const value of this.#values) {
      const offset = text.indexOf(value, from);
      if (offset >= 0 && (first === null || offset < first.offset))
        first = { offset, length: value.length };
    }
    return first;
  }

  /** Returns the offset of a partial secret at the end of the text, or the text's length. */
  #findPartialMatch(text: string, from: number): number {
    let first = text.length;
    for (const value of this.#values) {
      const start = value.charAt(0);
      for (
        let offset = text.indexOf(start, Math.max(from, text.length - value.length + 1));
        offset >= 0 && offset < first;
        offset = text.indexOf(start, offset + 1)
      )
        if (value.startsWith(text.slice(offset))) first = offset;
    }
    return first;
  }
}
