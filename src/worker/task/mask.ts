import type { AttemptResult, Json } from '../../model/model.js';
import type { Given } from '../resources/attempt-resources.js';

/** Replaces a secret. */
const MASK = '***';
/**
 * Shorter values are not masked: with `1` or `yes` as a secret, half of the output would be gone.
 */
const LENGTH_MIN = 4;

/**
 * Replaces secrets in the output and result of an attempt before they leave the worker. Finds a
 * value as a whole, and each of its lines. Does not find a value in another form, such as base64.
 */
export class Mask {
  /** Longest first. */
  readonly #values: readonly string[];

  constructor(secrets: Given['secrets']) {
    const values = Object.values(secrets).flatMap((value) => [value, ...value.split(/\r?\n/)]);
    this.#values = [...new Set(values)]
      .filter((value) => value.length >= LENGTH_MIN)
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
    if (Array.isArray(value)) return value.map((each: Json) => this.json(each));
    return Object.fromEntries(
      Object.entries(value).map(([key, each]) => [this.text(key), this.json(each as Json)]),
    );
  }

  /** The output in the result is masked already, as a stream. */
  result(result: AttemptResult): AttemptResult {
    const { value, error, thrown } = result;
    return {
      ...result,
      value: this.json(value),
      error: error === null ? null : this.text(error),
      thrown: this.json(thrown as unknown as Json) as unknown as typeof thrown,
    };
  }

  /** For one stream of bytes. */
  stream(): MaskedStream {
    return new MaskedStream(this.#values.map((value) => Buffer.from(value).toString('latin1')));
  }
}

/**
 * A secret can be split between two chunks. So the end of a chunk is held back while it could be
 * the beginning of a secret.
 */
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
    return this.#pass(text, true);
  }

  /** Returns the bytes that were held back. */
  end(): Uint8Array {
    return this.#pass(this.#held, false);
  }

  #pass(text: string, more: boolean): Uint8Array {
    let passed = '';
    let at = 0;
    for (;;) {
      const whole = this.#next(text, at);
      const begun = more ? this.#begun(text, at) : text.length;
      // A value that begins here or earlier, and is not complete yet, may be longer than this one.
      if (whole === null || begun <= whole.at) {
        this.#held = text.slice(begun);
        return Buffer.from(passed + text.slice(at, begun), 'latin1');
      }
      passed += text.slice(at, whole.at) + MASK;
      at = whole.at + whole.length;
    }
  }

  /** Finds the first value in the text, and the longest of those that begin there. */
  #next(text: string, from: number): { readonly at: number; readonly length: number } | null {
    let first: { readonly at: number; readonly length: number } | null = null;
    for (const value of this.#values) {
      const at = text.indexOf(value, from);
      if (at >= 0 && (first === null || at < first.at)) first = { at, length: value.length };
    }
    return first;
  }

  /**
   * Returns where an incomplete value at the end of the text begins, or the length of the text if
   * there is none.
   */
  #begun(text: string, from: number): number {
    let first = text.length;
    for (const value of this.#values) {
      const start = value.charAt(0);
      for (
        let at = text.indexOf(start, Math.max(from, text.length - value.length + 1));
        at >= 0 && at < first;
        at = text.indexOf(start, at + 1)
      )
        if (value.startsWith(text.slice(at))) first = at;
    }
    return first;
  }
}
