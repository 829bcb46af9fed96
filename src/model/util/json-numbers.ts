/*
 * JSON in which the numbers of inputs and results keep their value
 * (docs/decisions/code.md#the-sdk).
 *
 * Suppose that an input contains the 64-bit id 9007199254740993. JSON.parse would round that id to
 * 9007199254740992. Such numbers are rare, so the native functions always run first, and a second
 * pass follows only if it is needed:
 *
 * - Reading puts the long numbers in quotes, parses the text again, and keeps their digits.
 * - Writing lets JSON.stringify write placeholders, and replaces those by the digits.
 *
 * An integer beyond 2 ** 53 is a bigint if it is written in digits, and a double if it is written
 * with an exponent. So both arrive with their value, and Python gets an `int` or a `float`.
 */
import { findClosingQuote } from './json-text.ts';
import { isPlainJson } from './plain-json.ts';

/**
 * Counts how often any RawJson has been serialized. If the count rises during JSON.stringify,
 * `stringifyJson` knows that the value contains a RawJson.
 */
let rawTextsWritten = 0;
/** Set while `stringifyJson` runs, so that `RawJson.toJSON` can skip parsing its text. */
let isWritingRawTexts = false;

/** A valid JSON text without line breaks, which `stringifyJson` writes as it is. */
export class RawJson {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }

  /** Rounds numbers. Use `stringifyJson` for the exact text. */
  toJSON(): unknown {
    rawTextsWritten++;
    return isWritingRawTexts ? null : JSON.parse(this.text);
  }
}

/** The original text of a number that a double would change, such as 9007199254740993. */
export class RawNumber extends RawJson {}

/** A RawJson whose sender has parsed it already, so that a check need not parse it again. */
export class ParsedJson extends RawJson {
  readonly value: unknown;

  constructor(text: string, value: unknown) {
    super(text);
    this.value = value;
  }
}

/** Converts the text of a number that a double would change. */
export type NumberParser = (text: string) => unknown;
/** For code that passes values on. */
export const toRawNumber: NumberParser = (text) => new RawNumber(text);
/** For applications: a bigint for an integer, otherwise the nearest double. */
export const toBigInt: NumberParser = (text) => (INTEGER.test(text) ? BigInt(text) : Number(text));
/** The rule of 0.13.0: an integer is a double if that double is printed with the same digits. */
export const toPrintedNumber: NumberParser = (text) =>
  String(Number(text)) === text ? Number(text) : toBigInt(text);

/** These parsers differ from JSON.parse only for numbers beyond the range of the safe integers. */
const ROUNDING_PARSERS: ReadonlySet<NumberParser> = new Set([toBigInt, toPrintedNumber, Number]);

const INTEGER = /^-?\d+$/;
/**
 * Sixteen digits or points in a row. PERF: V8 skips through a text much faster if the first eight
 * characters are spelled out.
 */
const MANY_DIGITS = /\d[\d.][\d.][\d.][\d.][\d.][\d.][\d.][\d.]{8}/g;
/** An exponent with two or more digits, unless what follows shows that it is part of a string. */
const LONG_EXPONENT = /[eE][+-]?\d\d+(?![\w"-])/g;
const NUMBER_CHARACTERS = '0123456789.eE+-';
const WHITESPACE = ' \n\r\t';
/** Deeper values are rejected by every caller. */
const MAX_DEPTH = 256;

/**
 * Whether the text may contain a number that a double would change. A double preserves up to 15
 * digits, unless the exponent is extreme. This check never misses a longer number, but it can
 * mistake a part of a string for a number, as in "[1234567890123456]".
 */
const hasLongNumber = (text: string): boolean =>
  matchesAtNumberPosition(MANY_DIGITS, text) || matchesAtNumberPosition(LONG_EXPONENT, text);

/** Whether compact JSON may contain an integer of 16 or more digits. */
export const hasLongInteger = (text: string): boolean => /(?:^|[[,:])-?\d{16}/.test(text);

/**
 * Whether `pattern` matches in a place where JSON could have a number. PERF: hashes and ids in
 * strings often contain 16 digits, and would otherwise start the slow search for long numbers.
 */
function matchesAtNumberPosition(pattern: RegExp, text: string): boolean {
  pattern.lastIndex = 0;
  for (let match = pattern.exec(text); match !== null; match = pattern.exec(text)) {
    const start = skip(text, match.index, -1, NUMBER_CHARACTERS);
    const end = skip(text, match.index, 1, NUMBER_CHARACTERS);
    // A number may be the whole text, so the two ends of the text count as brackets.
    const before = text[skip(text, start, -1, WHITESPACE)] ?? '[';
    const after = text[skip(text, end, 1, WHITESPACE)] ?? ']';
    if ('[,:'.includes(before) && ',]}'.includes(after)) return true;

    pattern.lastIndex = end;
  }
  return false;
}

/** Moves from `index` in the direction of `step` to the first character that is not listed. */
function skip(text: string, index: number, step: 1 | -1, characters: string): number {
  let at = index;
  while (at >= 0 && at < text.length && characters.includes(text[at] as string)) at += step;
  return at;
}

/**
 * May throw to reject the text of a number. The check is called for every number of the value that
 * is too large for a double, and possibly for other numbers too.
 */
type NumberCheck = (text: string) => void;

/** Like JSON.parse, for an input or a result. */
export const parsePayload = (
  text: string,
  parseNumber = toRawNumber,
  check?: NumberCheck,
): unknown => parse(text, parseNumber, 'payload', check);

/**
 * Like JSON.parse, for a whole document that holds its payloads as plain JSON. Numbers stay exact
 * only within the fields `input`, `inputs` and `value`.
 */
export const parseDocument = (text: string): unknown => parse(text, toRawNumber, 'document');

function isPayloadField(fields: object, key: string | number): boolean {
  // In a worker's call, `input` is a whole request rather than a task's input.
  if (key === 'input') return !('call' in fields);
  return key === 'value' || key === 'inputs';
}

function parse(
  text: string,
  parseNumber: NumberParser,
  content: 'payload' | 'document',
  check?: NumberCheck,
): unknown {
  const rounded: unknown = JSON.parse(text);
  if (ROUNDING_PARSERS.has(parseNumber) && isPlainJson(rounded)) return rounded;
  if (!hasLongNumber(text)) return rounded;
  // PERF: floats are long, but usually have the very digits that JavaScript would write.
  if (isPlainJson(rounded) && JSON.stringify(rounded) === text) return rounded;

  const quoted = replaceNumbers(text, (number) => {
    check?.(number);
    return wouldChange(number) ? `"${number}"` : null;
  });
  if (quoted === text) return rounded;

  return restoreDigits(rounded, JSON.parse(quoted), parseNumber, content);
}

/**
 * `quoted` is a twin of `rounded`, in which each long number is a string with the original digits.
 * Walks through both values together, and puts those digits into the payloads of `rounded`.
 */
function restoreDigits(
  rounded: unknown,
  quoted: unknown,
  parseNumber: NumberParser,
  content: 'payload' | 'document',
): unknown {
  const merge = (value: unknown, twin: unknown, isInPayload: boolean, depth: number): unknown => {
    if (typeof value === 'number')
      return isInPayload && typeof twin === 'string' ? parseNumber(twin) : value;
    if (typeof value !== 'object' || value === null || depth > MAX_DEPTH) return value;

    const fields = value as Record<string, unknown>;
    for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
      const isFieldInPayload = isInPayload || isPayloadField(fields, key);
      fields[key] = merge(fields[key], (twin as typeof fields)[key], isFieldInPayload, depth + 1);
    }
    return value;
  };

  return merge(rounded, quoted, content === 'payload', 0);
}

/**
 * Whether parsing the text as a double would change the number. Returns false for numbers beyond
 * the range of a double, because validation rejects those.
 */
function wouldChange(text: string): boolean {
  if (!hasLongNumber(text)) return false;
  const number = Number(text);
  if (!Number.isFinite(number)) return false;
  // The text of a large integer says whether the integer is a bigint or a double.
  if (isLargeDouble(number) || (INTEGER.test(text) && !Number.isSafeInteger(number))) return true;

  const written = String(number);
  return written !== text && toDigits(written) !== toDigits(text);
}

/** Whether JavaScript prints the double like a bigint. From 1e21 on, it prints an exponent. */
const isLargeDouble = (value: unknown): value is number =>
  typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) < 1e21;

/** The significant digits of a number, such as `125` for `0.01250e3`. */
const toDigits = (number: string): string =>
  /[1-9](?:\d*[1-9])?/.exec(number.replace(/\.|[eE].*/g, ''))?.[0] ?? '';

/**
 * Replaces the numbers of a valid JSON text, outside its strings. `replace` returns null to keep a
 * number.
 */
function replaceNumbers(text: string, replace: (number: string) => string | null): string {
  const quoteOrNumber = /"|-?\d[\d.eE+-]*/g;
  let result = '';
  let copied = 0;

  for (let match = quoteOrNumber.exec(text); match !== null; match = quoteOrNumber.exec(text)) {
    if (match[0] === '"') {
      quoteOrNumber.lastIndex = findClosingQuote(text, quoteOrNumber.lastIndex) + 1;
      continue;
    }

    const replacement = replace(match[0]);
    if (replacement === null) continue;
    result += text.slice(copied, match.index) + replacement;
    copied = quoteOrNumber.lastIndex;
  }

  return result + text.slice(copied);
}

/**
 * Stands for an exact number in the output of JSON.stringify. If the data contains this very
 * number, it is treated as an exact number too, so that the placeholders stay in order.
 */
const PLACEHOLDER = Number.MIN_VALUE;

/**
 * Like JSON.stringify, but writes a RawJson exactly, and also a bigint beyond the safe integers.
 * A smaller bigint throws as usual, because it would be read as a number. `convert` can replace
 * each part of the value before that part is written.
 */
export function stringifyJson(value: unknown, indent?: number, convert?: Converter): string {
  const wasWriting = isWritingRawTexts;
  isWritingRawTexts = true;
  try {
    return stringifyExactly(value, indent, convert);
  } finally {
    isWritingRawTexts = wasWriting;
  }
}

type Converter = (part: unknown) => unknown;

/** Like `stringifyJson`, for a user's value, whose large doubles must not arrive as bigints. */
export function stringifyPayload(value: unknown, convert?: Converter): string {
  const text = stringifyJson(value, undefined, convert);
  if (value instanceof RawJson || !hasLongInteger(text)) return text;

  return stringifyJson(value, undefined, (given) => {
    const part = convert ? convert(given) : given;
    return isLargeDouble(part) ? new RawNumber(part.toExponential()) : part;
  });
}

function stringifyExactly(value: unknown, indent?: number, convert?: Converter): string {
  const before = rawTextsWritten;
  try {
    // PERF: a converter is slow in any case, so it goes straight to the second pass.
    // V8 takes twice as long if the replacer is null instead of undefined.
    const text = convert ? null : JSON.stringify(value, undefined, indent);
    if (text !== null && rawTextsWritten === before) return text;
  } catch {
    // Perhaps a bigint. Any other error is thrown again below.
  }

  // JSON.stringify cannot write raw text. So let it write a placeholder for each exact number, and
  // then replace the placeholders in the same order.
  const texts: string[] = [];
  function toPlaceholder(this: Record<string, unknown>, key: string, item: unknown): unknown {
    const original = this[key];
    const converted = convert ? convert(item) : item;
    const part = original instanceof RawJson ? original : converted;
    if (part instanceof RawJson) texts.push(part.text);
    else if (part === PLACEHOLDER || isLargeBigInt(part)) texts.push(String(part));
    else return part;
    return PLACEHOLDER;
  }

  let index = 0;
  const withPlaceholders = JSON.stringify(value, toPlaceholder, indent);
  if (texts.length === 0) return withPlaceholders;
  return replaceNumbers(withPlaceholders, (number) => {
    if (Number(number) !== PLACEHOLDER) return null;
    return texts[index++] ?? null;
  });
}

export const isLargeBigInt = (value: unknown): boolean =>
  typeof value === 'bigint' &&
  Number.isFinite(Number(value)) &&
  !Number.isSafeInteger(Number(value));
