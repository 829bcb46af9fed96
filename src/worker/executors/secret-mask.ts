import { encodeForUrl, isSecretId } from '../../model/secret.ts';
import type { SerializedError } from '../../model/task.ts';
import type { ErrorReport } from '../../model/tasks/error-text.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { stringifyJson } from '../../model/util/json-numbers.ts';
import { expand } from '../../shared/payload.ts';
import type { AttemptResources } from '../resources/attempt-resources.ts';
import { codedFailure, type ExecutionOutcome } from './executor.ts';
import { UnwrappedText, unwrap, WRAP_CONTEXT_CHARS } from './wrapped-lines.ts';

/** Replaces a secret. */
const MASK = '***';
/** Shorter values are not masked: a secret like `1` or `yes` would garble the output. */
const MIN_SECRET_LENGTH = 4;
/** A secret this long cannot appear in a result by chance, unlike `5432` or `postgres`. */
const MIN_UNIQUE_LENGTH = 12;
/** Messages are cut at this length or later, possibly within a secret. */
const MIN_CUT_CHARS = 1000;
/** Lines that only give a secret its structure: `},`, `"scopes": [`, `-----BEGIN KEY-----`. */
const STRUCTURE_LINE = /^(?:[\s{}[\](),;]*|"[^"]*":\s*[{[]|-----[A-Z0-9 ]+-----)$/;
/** The confidential fields of a JSON secret. Others, such as a project's name, are often public. */
const CONFIDENTIAL_FIELD =
  /(?:pass|passwd|password|passphrase|pwd|secret|token|key|auth|authorization|credentials?|dsn|connection_?string)$/i;
/** The password in `postgres://user:password@host`. Programs also use it alone. */
const URL_PASSWORD = /:\/\/[^\s:/@]*:([^\s/@"]+)@/g;

/**
 * Keeps an attempt's secrets from leaving the worker. In text for people, such as logs and error
 * messages, a secret is masked. Data for programs, such as a result, is never altered: if it
 * contains a secret, the attempt fails instead. A secret is also masked if it is percent-encoded
 * or in base64, but not in other encodings.
 */
export class SecretMask {
  /** The texts to mask, longest first, as latin1 with one character per byte. */
  readonly maskedTexts: readonly string[];
  /** The texts that data must not contain, each with the name of its secret. */
  readonly #forbidden = new Map<string, string>();

  /** The new mask also hides the texts of `outer`, but allows them in data. */
  constructor(
    secrets: AttemptResources['secrets'],
    outer: Pick<SecretMask, 'maskedTexts'> | null = null,
  ) {
    const maskedTexts = new Set(outer === null ? [] : outer.maskedTexts);
    for (const [name, value] of Object.entries(secrets)) {
      const lines = listContentLines(value);
      const parts = listConfidentialParts(name, value, lines);

      // Masking too much does little harm, so more is masked than is forbidden.
      for (const text of [...parts, ...lines, ...listUrlForms(value.trim())]) {
        if (text.length >= MIN_SECRET_LENGTH)
          maskedTexts.add(unwrap(toLatin1(text))).add(unwrap(toLatin1(escapeJson(text))));
      }

      const encodable = [value.trim(), ...(findJsonParts(value) ?? []), ...findUrlPasswords(value)];
      for (const text of encodable.flatMap(listBase64Forms)) maskedTexts.add(text);

      for (const part of parts) {
        if (part.length < MIN_UNIQUE_LENGTH) continue;
        // A JSON result can contain a string that is itself JSON, which escapes the secret twice.
        const forms = [part, escapeJson(part), escapeJson(escapeJson(part))];
        for (const form of forms) this.#forbidden.set(form, name);
      }
    }

    this.maskedTexts = [...maskedTexts].sort((a, b) => b.length - a.length);
  }

  /** The texts for which `findLeak` searches. */
  get forbiddenTexts(): string[] {
    return [...this.#forbidden.keys()];
  }

  get isEmpty(): boolean {
    return this.maskedTexts.length === 0;
  }

  /**
   * Masks the secrets in a text. A long text may have been cut in the middle of a secret, as in
   * `password: hunt...`, so the beginning of a secret is masked too if it ends such a text.
   */
  text(text: string): string {
    const stream = this.stream();
    const mayBeCut = text.length >= MIN_CUT_CHARS;
    const body = mayBeCut ? text.replace(/\.{3}$/, '') : text;

    const head = stream.write(Buffer.from(body));
    const rest = stream.end();
    const tail = mayBeCut && rest.length >= MIN_SECRET_LENGTH ? Buffer.from(MASK) : rest;
    return Buffer.concat([head, tail]).toString() + text.slice(body.length);
  }

  /** Returns the outcome to report. Its output is masked already, as a stream. */
  outcome(outcome: ExecutionOutcome): ExecutionOutcome {
    const { payload, ...result } = outcome.result;
    const leaked = payload === undefined ? null : this.findLeak(payload);
    if (leaked !== null)
      return codedFailure(
        'secretInResult',
        `the result contains the secret ${leaked}, so it was not stored: remove the secret from its value`,
        { ...result, nonRetryable: true },
      );
    return { ...outcome, result: { ...outcome.result, ...this.error(result) } };
  }

  /** Returns the name of a secret in this value, or null. */
  findLeak(payload: SerializedValue): string | null {
    return this.#forbidden.size === 0 ? null : this.#findLeakInText(expand(payload));
  }

  error({ error, errors }: ErrorReport): ErrorReport {
    const mask = (original: SerializedError): SerializedError => ({
      ...original,
      // Programs compare an error's name and code, so these are replaced only if they leak a
      // secret.
      name: this.#findLeakInJson(original.name) === null ? original.name : MASK,
      code: this.#findLeakInJson(original.code) === null ? original.code : MASK,
      message: this.text(original.message),
      ...(original.details && { details: this.#maskDetails(original.details) }),
      ...(original.members && { members: original.members.map(mask) }),
      ...(original.frames && {
        frames: original.frames.map((frame) => ({
          ...frame,
          functionName: this.text(frame.functionName),
          file: this.text(frame.file),
        })),
      }),
    });
    return { error: error === null ? null : this.text(error), errors: errors.map(mask) };
  }

  /** Masks a field of an error. Programs compare such fields, so short secrets stay there. */
  field(text: string): string {
    return this.#hasUniqueText(text) ? this.text(text) : text;
  }

  #hasUniqueText(text: string): boolean {
    if (this.isEmpty) return false;
    const latin1 = unwrap(toLatin1(text));
    return this.maskedTexts.some(
      (secret) => secret.length >= MIN_UNIQUE_LENGTH && latin1.includes(secret),
    );
  }

  #maskDetails(json: string): string {
    if (!this.#hasUniqueText(json)) return json;

    try {
      return JSON.stringify(JSON.parse(json), (_, value) =>
        typeof value === 'string' ? this.field(value) : value,
      );
    } catch {
      // Details that are not JSON are of no use to the parent.
      return '{}';
    }
  }

  /** Returns the name of a secret in this JSON value, or null. */
  #findLeakInJson(value: unknown): string | null {
    return this.#findLeakInText(stringifyJson(value));
  }

  #findLeakInText(text: string | Buffer): string | null {
    for (const [form, name] of this.#forbidden) {
      if (text.includes(form)) return name;
    }
    return null;
  }

  /** Returns a filter that masks one stream of bytes. */
  stream(): MaskedStream {
    return new MaskedStream(this.maskedTexts);
  }
}

const toLatin1 = (text: string): string => Buffer.from(text).toString('latin1');

const listContentLines = (secret: string): string[] =>
  secret
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => !STRUCTURE_LINE.test(line));

/** Lists a secret, and the parts that a program may print alone, such as the password in a URL. */
function listConfidentialParts(name: string, secret: string, lines: readonly string[]): string[] {
  const parts = [secret.trim(), ...(findJsonParts(secret) ?? lines), ...findUrlPasswords(secret)];
  // A secret that the cluster stores can also reach its task percent-encoded, through `.url`.
  if (isSecretId(name)) parts.push(encodeForUrl(secret.trim()));
  return parts;
}

const escapeJson = (text: string): string => JSON.stringify(text).slice(1, -1);

/**
 * Lists the percent-encoded forms of a secret: that of a `.url` reference, and that of a handler
 * which calls `encodeURIComponent` itself. Both encoders would throw for a lone surrogate.
 */
const listUrlForms = (secret: string): string[] =>
  /\p{Surrogate}/u.test(secret) ? [] : [encodeForUrl(secret), encodeURIComponent(secret)];

/**
 * Base64 encodes three bytes at a time, so a secret has three forms, depending on what precedes it,
 * such as `user:` in a header for basic authentication. Each form leaves out the characters at its
 * ends that also depend on the neighbouring bytes.
 */
function listBase64Forms(secret: string): string[] {
  if (secret.length < MIN_UNIQUE_LENGTH) return [];

  return [0, 1, 2].flatMap((bytesBefore) => {
    const bytes = Buffer.concat([Buffer.alloc(bytesBefore), Buffer.from(secret)]);
    const [from, to] = [Math.ceil((bytesBefore * 4) / 3), Math.floor((bytes.length * 4) / 3)];
    return [bytes.toString('base64').slice(from, to), bytes.toString('base64url').slice(from, to)];
  });
}

const findUrlPasswords = (secret: string): string[] =>
  Array.from(secret.matchAll(URL_PASSWORD), ([, password]) => password as string);

/** The compact form and the confidential fields of a JSON object, or null for another secret. */
function findJsonParts(secret: string): string[] | null {
  if (!/^\s*[{[]/.test(secret)) return null;

  const fields: string[] = [];
  try {
    const parsed: unknown = JSON.parse(secret, (key, value) => {
      if (typeof value === 'string' && CONFIDENTIAL_FIELD.test(key)) fields.push(value.trim());
      return value;
    });
    return [JSON.stringify(parsed), ...fields];
  } catch {
    return null;
  }
}

/** Holds back the end of a chunk while it could be the prefix of a secret. */
export class MaskedStream {
  /** Whether a secret was replaced. The output cannot show that, because programs print stars too. */
  hasMasked = false;
  /** As latin1, one character per byte, longest first. */
  readonly #maskedTexts: readonly string[];
  #held = '';
  /** The end of the text that precedes `#held`. */
  #before = '';

  constructor(values: readonly string[]) {
    this.#maskedTexts = values;
  }

  write(chunk: Uint8Array): Uint8Array {
    const text =
      this.#held + Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length).toString('latin1');
    return this.#redact(text, 'partial');
  }

  /** Returns the bytes that were held back. */
  end(): Uint8Array {
    return this.#redact(this.#held, 'final');
  }

  #redact(text: string, extent: 'partial' | 'final'): Uint8Array {
    if (this.#maskedTexts.length === 0) return Buffer.from(text, 'latin1');

    const hasMore = extent === 'partial';
    const unwrapped = new UnwrappedText(text, this.#before);
    const searched = unwrapped.text;
    let redacted = '';
    let copiedTo = 0;
    let offset = 0;
    for (;;) {
      const match = this.#findMatch(searched, offset);
      const partialStart = hasMore ? this.#findPartialMatch(searched, offset) : searched.length;
      // Hold back a partial secret that starts at or before the match: it may turn out to be
      // longer.
      if (match === null || partialStart <= match.offset) {
        const heldFrom = unwrapped.toOriginal(partialStart);
        this.#held = text.slice(heldFrom);
        this.#before = (this.#before + text.slice(0, heldFrom)).slice(-WRAP_CONTEXT_CHARS);
        return Buffer.from(redacted + text.slice(copiedTo, heldFrom), 'latin1');
      }

      redacted += text.slice(copiedTo, unwrapped.toOriginal(match.offset)) + MASK;
      offset = match.offset + match.length;
      copiedTo = unwrapped.toOriginal(offset - 1) + 1;
      this.hasMasked = true;
    }
  }

  /** Finds the first value in the text, and the longest of those that begin there. */
  #findMatch(
    text: string,
    from: number,
  ): { readonly offset: number; readonly length: number } | null {
    let first: { readonly offset: number; readonly length: number } | null = null;
    for (const value of this.#maskedTexts) {
      const offset = text.indexOf(value, from);
      if (offset >= 0 && (first === null || offset < first.offset))
        first = { offset, length: value.length };
    }
    return first;
  }

  /** Returns the offset of a partial secret at the end of the text, or the text's length. */
  #findPartialMatch(text: string, from: number): number {
    let first = text.length;
    for (const value of this.#maskedTexts) {
      const start = value.charAt(0);
      const earliest = Math.max(from, text.length - value.length + 1);
      let offset = text.indexOf(start, earliest);
      while (offset >= 0 && offset < first) {
        if (value.startsWith(text.slice(offset))) first = offset;
        offset = text.indexOf(start, offset + 1);
      }
    }
    return first;
  }
}
