/**
 * Reads and writes the lines of docs/reference/handler-protocol.md. A process can send anything.
 */

import { types } from 'node:util';
import { isFields } from '../../../../client/short-forms.ts';
import { isId } from '../../../../model/ids.ts';
import type { StackFrame } from '../../../../model/task.ts';
import { formatStack } from '../../../../model/tasks/error-text.ts';
import { must } from '../../../../model/util/invariant.ts';
import { ParsedJson, toPrintedNumber } from '../../../../model/util/json-numbers.ts';
import { compactJson, readFieldText } from '../../../../model/util/json-text.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import { decodeValue } from '../../../../shared/payload.ts';
import { foreignFrames } from '../../describe-thrown.ts';
import { PostponeError, RetryAfterError } from '../../errors.ts';
import { hasExactValues } from '../../value-rule.ts';
import { parseBatchLimits } from '../batches/batched.ts';
import type { BatchLimits } from '../batches/collector.ts';
import type { HandlerInfo } from '../describe.ts';

export const MAX_LINE_BYTES = 8 << 20;
const MAX_HANDLERS = 10_000;
const MAX_SLOTS = 10_000;
const MAX_CAUSES = 5;
const NEWLINE = 0x0a;
/** A character that is neither white space nor part of standard or URL-safe base64. */
const NOT_BASE64 = /[^\w\s+/=-]/;

const LINE = Symbol('the text of a message that was received');

export type Message = { readonly [field: string]: unknown; readonly [LINE]?: string };

/** An error about a process. It has no stack, which would show only the worker's code. */
export const processError = (code: string, message: string): Error =>
  Object.assign(new Error(message), { code, stack: '' });

/** `what` must not quote the line, because a cut could hide a secret from the mask. */
export const protocolError = (what: string): Error =>
  processError(
    'protocolError',
    `the handler's process sent ${what}: see docs/reference/handler-protocol.md`,
  );

/** Splits bytes into messages, and holds at most one line. */
export class MessageReader {
  #parts: Uint8Array[] = [];
  #length = 0;

  /** Throws `protocolError`. */
  *read(chunk: Uint8Array): Generator<Message> {
    for (let start = 0; start < chunk.length;) {
      const end = chunk.indexOf(NEWLINE, start);
      const part = chunk.subarray(start, end < 0 ? chunk.length : end);
      this.#parts.push(part);
      this.#length += part.length;
      if (this.#length > MAX_LINE_BYTES)
        throw protocolError(`a line of more than ${MAX_LINE_BYTES} bytes`);
      if (end < 0) return;

      const line = Buffer.concat(this.#parts);
      this.#parts = [];
      this.#length = 0;
      start = end + 1;
      yield parseLine(line);
    }
  }
}

const utf8 = new TextDecoder('utf-8', { fatal: true });

function parseLine(line: Buffer): Message {
  let text: string;
  let message: unknown;
  try {
    text = utf8.decode(line);
    // A task with exact values uses the text of its `value` instead (`unpackJson`).
    message = decodeValue(text, toPrintedNumber);
  } catch {
    throw protocolError(`a line of ${line.length} bytes that is not JSON in UTF-8`);
  }
  if (isFields(message) && typeof message['type'] === 'string')
    return Object.defineProperty(message, LINE, { value: text });
  throw protocolError('a line that is not an object with a "type"');
}

/** The field `value` or `bytes` of a message. */
export const packValue = (value: unknown): Message =>
  types.isUint8Array(value) ? { bytes: Buffer.from(value).toString('base64') } : { value };

/** The field `value` of a message, with the order of its keys and the spelling of its numbers. */
export function unpackJson({ value = null, [LINE]: line }: Message, task: Assignment): unknown {
  if (value === null || line === undefined || !hasExactValues(task)) return value;
  const text = must(readFieldText(line, 'value'), 'a parsed field is in its line');
  return new ParsedJson(compactJson(text), value);
}

export function unpackValue(message: Message, task: Assignment): unknown {
  const { bytes } = message;
  if (bytes == null) return unpackJson(message, task);
  if (typeof bytes === 'string' && !NOT_BASE64.test(bytes)) return Buffer.from(bytes, 'base64');
  throw protocolError('"bytes" that are not base64');
}

export interface Ready extends HandlerInfo {
  /** How many attempts the process runs at once. */
  readonly slots: number;
  /** The batched handlers, by name. */
  readonly batches: ReadonlyMap<string, BatchLimits>;
}

/** Parses the first message of a process. Throws unless that message is a valid `ready`. */
export function parseReady({ type, handlers, concurrency, batches, slots = 1 }: Message): Ready {
  if (type !== 'ready') throw protocolError('another message before "ready"');

  if (!Array.isArray(handlers) || handlers.length === 0 || handlers.length > MAX_HANDLERS)
    throw protocolError(`a "ready" without a list of 1 to ${MAX_HANDLERS} "handlers"`);
  for (const name of handlers) {
    if (typeof name !== 'string' || !isId(name))
      throw new Error(
        `'${name}' cannot be the name of a handler: begin with a letter or digit, and use only ASCII letters, digits and ._:-`,
      );
  }

  const isWholeNumber = typeof slots === 'number' && Number.isInteger(slots);
  if (!isWholeNumber || slots < 1 || slots > MAX_SLOTS)
    throw protocolError(`a "ready" whose "slots" are not a whole number from 1 to ${MAX_SLOTS}`);

  const limits = isFields(concurrency) ? concurrency : {};
  for (const [name, max] of Object.entries(limits)) {
    if (!Number.isInteger(max) || (max as number) < 1)
      throw new Error(
        `concurrency of handler '${name}': expected a whole number from 1, got ${max}`,
      );
  }

  return {
    names: [...new Set(handlers)],
    concurrency: limits as never,
    schemas: {},
    slots,
    batches: parseBatches(isFields(batches) ? batches : {}),
  };
}

function parseBatches(batches: Message): Ready['batches'] {
  const parsed = new Map<string, BatchLimits>();
  for (const [name, options] of Object.entries(batches)) {
    try {
      parsed.set(name, parseBatchLimits(Object(options)));
    } catch (cause) {
      throw new Error(`handler '${name}': ${(cause as Error).message}`, { cause });
    }
  }
  return parsed;
}

/** What a handler in TypeScript would have thrown, for an `error` or a `postpone`. */
export function parseFailure({ type, error, nonRetryable, delay, queue, group }: Message): unknown {
  const hasMessage = isFields(error) && typeof error['message'] === 'string';
  if (type === 'error' && !hasMessage)
    throw protocolError('an "error" whose field "error" is not an object with a "message"');

  const scope = { queue: queue === true, group: group === true };
  try {
    if (type === 'postpone') return new PostponeError(delay as string, scope);
    const blank = delay == null ? new Error() : new RetryAfterError('', delay as string, scope);
    return Object.assign(toError(error as Message, MAX_CAUSES, blank), { nonRetryable });
  } catch (invalidDelay) {
    return Object.assign(invalidDelay as Error, { stack: '' });
  }
}

const listObjects = (list: unknown): Message[] =>
  Array.isArray(list) ? list.filter(isFields) : [];

/** Fills `error` with the fields that a process has sent, and with up to `causes` nested causes. */
function toError(fields: Message, causes: number, error = new Error()): Error {
  const { name, message, code, status, frames, cause, members } = fields;
  foreignFrames.set(error, listObjects(frames).map(toFrame));
  Object.assign(error, { name: name ?? 'Error', message: message ?? '', code, status });
  error.stack = formatStack(`${error.name}: ${error.message}`, foreignFrames.get(error));

  if (causes === 0) return error;
  if (isFields(cause)) error.cause = toError(cause, causes - 1);
  // `members` are the errors in a group, such as Python's ExceptionGroup. Their causes are dropped.
  const keptMembers = listObjects(members).slice(0, MAX_CAUSES);
  if (keptMembers.length === 0) return error;
  return Object.assign(error, { errors: keptMembers.map((member) => toError(member, 0)) });
}

const toFrame = ({ functionName, file, line, isUser }: Message): StackFrame => ({
  functionName: typeof functionName === 'string' ? functionName : '',
  file: typeof file === 'string' ? file : '',
  line: typeof line === 'number' && line >= 0 && line < 2 ** 31 ? Math.floor(line) : null,
  column: null,
  isUser: isUser !== false,
});
