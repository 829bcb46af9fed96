/**
 * Turns whatever a handler has thrown into the report that is stored with its task. The report has
 * a summary, and a *chain*: the thrown error, its `cause`, the cause of that, and so on. The errors
 * inside an AggregateError or a SuppressedError are called its *members*.
 */

import { types } from 'node:util';
import { deserializeError } from '../../client/errors.ts';
import type { AttemptResult, SerializedError, StackFrame } from '../../model/task.ts';
import {
  type ErrorReport,
  formatErrorChain,
  formatTitle,
  omitStacks,
} from '../../model/tasks/error-text.ts';
import { parseStack } from '../../shared/v8-stack.ts';
import { getLostClass } from '../steps/values/lost-error-fields.ts';
import { safeString } from './executor.ts';

/** How many errors are reported: the thrown one and its causes. */
export const MAX_CHAIN_LENGTH = 5;
/** How many errors of AggregateErrors are reported, in the whole chain. */
const MAX_MEMBERS = 3;
export const MAX_MESSAGE_CHARS = 4096;
const MAX_NAME_CHARS = 256;
const MAX_FRAMES = 32;
/** The names and files in one stack have at most this length together. */
const MAX_STACK_CHARS = 4096;
const MAX_FRAME_CHARS = 1000;

/** The stacks of errors from other languages. */
export const foreignFrames = new WeakMap<Error, readonly StackFrame[]>();

/** Under Jest, the errors of Node.js itself are not instances of the global Error. */
export const isError = (value: unknown): value is Error =>
  value instanceof Error || types.isNativeError(value);

/**
 * Maps each serialized error chain to the error that was thrown. Masking secrets or crossing a
 * thread copies the chain, so the original error is not exposed in those cases.
 */
const originals = new WeakMap<readonly SerializedError[], Error>();

/** The error of a failed attempt: the thrown one if possible. */
export function resultToError({ errors, error, exitCode, signal }: AttemptResult<unknown>): Error {
  if (errors.length === 0)
    return new Error(error ?? (signal === null ? `exit code ${exitCode}` : `signal ${signal}`));
  return (
    originals.get(errors) ??
    Object.assign(deserializeError(errors), { stack: formatErrorChain({ error, errors }) })
  );
}

/**
 * Describes a thrown value and its causes. The value can be anything, and even reading its
 * properties can throw. Long texts are cut only at their end, because the masking of secrets looks
 * for a partial secret only there.
 */
export function describeThrown(thrown: unknown): ErrorReport {
  const chain = readChain(thrown);
  if (chain.length === 0)
    return { error: 'the handler threw something that cannot be described', errors: [] };

  const errors = chain.map(shorten);
  if (isError(thrown)) originals.set(errors, thrown);
  return { error: summarize(chain), errors };
}

/** The HTTP library `got` gives its errors an empty object as their cause. */
const isEmptyCause = (cause: unknown, { message, status }: SerializedError): boolean =>
  !isError(cause) && message === PLAIN_OBJECT && status === undefined;

function readChain(thrown: unknown): SerializedError[] {
  const chain: SerializedError[] = [];
  let remainingMembers = MAX_MEMBERS;
  try {
    let next = thrown;
    do {
      const members = getMembers(next).slice(0, remainingMembers).map(serialize);
      remainingMembers -= members.length;

      const error = serialize(next);
      if (chain.length === 0 && !isError(next))
        chain.push({ ...error, message: `the handler threw ${error.message}` });
      else if (!isEmptyCause(next, error))
        chain.push(members.length === 0 ? error : { ...error, members });

      next = isError(next) ? next.cause : undefined;
    } while (next !== undefined && chain.length < MAX_CHAIN_LENGTH);
  } catch {
    // Keep the part of the chain that could be read.
  }
  return chain;
}

/**
 * Summarizes a chain as "A, caused by B, including C": the thrown error, its root cause, and the
 * root cause's first member. A part is left out if the text already contains its message.
 */
function summarize(chain: readonly SerializedError[]): string {
  const root = chain.at(-1) as SerializedError;
  let text = formatTitle(chain[0] as SerializedError);
  if (chain.length > 1) text = mention(text, 'caused by', root);

  const member = root.members?.[0];
  return member === undefined ? text : mention(text, 'including', member);
}

function mention(text: string, relation: string, error: SerializedError): string {
  const isMentioned = text.includes(formatTitle({ ...error, name: '' }));
  if (isMentioned) return text;

  const comma = /[:.]$/.test(text) ? '' : ',';
  return `${text}${comma} ${relation} ${formatTitle(error)}`;
}

const shorten = (error: SerializedError): SerializedError => ({
  ...error,
  message: error.message.slice(0, MAX_MESSAGE_CHARS),
  ...(error.members && { members: error.members.map(shorten) }),
});

function serialize(value: unknown): SerializedError {
  const status = findStatus(value);
  const statusField = status === undefined ? null : { status };
  if (!isError(value)) return { name: '', message: formatValue(value), code: null, ...statusField };

  const message = safeString(value.message);
  const code = readProperty(value, 'code');
  const frames = limitFrames(
    foreignFrames.get(value) ?? readFrames(readProperty(value, 'stack'), message),
  );

  return {
    name: safeString(value.name).slice(0, MAX_NAME_CHARS),
    message,
    code: serializeCode(code),
    ...statusField,
    ...(frames.length > 0 && { frames }),
  };
}

function serializeCode(code: unknown): SerializedError['code'] {
  if (typeof code === 'string') return code.slice(0, MAX_NAME_CHARS);
  return Number.isFinite(code) ? (code as number) : null;
}

function readFrames(stack: unknown, message: string): StackFrame[] {
  if (typeof stack !== 'string') return [];
  // The stack begins with the message, whose lines may look like frames.
  const text = omitStacks(message) === message ? stack : stack.replace(message, '');
  const frames = parseStack(text);

  // The frames that have called the user's code are mostly the worker's own. They tell the user
  // nothing, but would make up most of the stored failure.
  const outermost = frames.findLastIndex(({ isUser }) => isUser);
  return outermost < 0 ? frames : frames.slice(0, outermost + 1);
}

/** A frame is kept or dropped as a whole, so that no part of a secret escapes the mask. */
function limitFrames(frames: readonly StackFrame[]): StackFrame[] {
  let remainingChars = MAX_STACK_CHARS;
  return frames.slice(0, MAX_FRAMES).filter(({ functionName, file }) => {
    const chars = functionName.length + file.length;
    if (chars > Math.min(remainingChars, MAX_FRAME_CHARS)) return false;
    remainingChars -= chars;
    return true;
  });
}

const PLAIN_OBJECT = '[object Object]';
/** The fields of a thrown plain object that are stored. Others may hold a request's credentials. */
const ERROR_FIELDS = ['name', 'type', 'code', 'error', 'reason', 'message'];

function formatValue(value: unknown): string {
  const text = safeString(value);
  if (text !== PLAIN_OBJECT) return text;
  try {
    const fields = JSON.stringify(value, ERROR_FIELDS);
    // JSON.stringify returns undefined if the value's toJSON does.
    return fields === undefined || fields === '{}' ? text : fields;
  } catch {
    return text;
  }
}

/** Where libraries put the status of an HTTP or SMTP response. */
const STATUS_PATHS = [
  ['status'],
  ['statusCode'],
  ['responseCode'],
  ['response', 'status'],
  ['response', 'statusCode'],
  ['$metadata', 'httpStatusCode'],
  ['output', 'statusCode'],
];

function findStatus(error: unknown): number | undefined {
  const candidates = STATUS_PATHS.map((path) => path.reduce(readProperty, error) as number);
  return candidates.find((status) => Number.isInteger(status) && status >= 300 && status <= 599);
}

/**
 * If a block throws, and the disposal of a `using` declaration throws too, JavaScript wraps both
 * errors in a SuppressedError. The block's error is the first member.
 */
export function readMembers(error: unknown): unknown {
  if (readProperty(error, 'name') !== 'SuppressedError') return readProperty(error, 'errors');
  return [readProperty(error, 'suppressed'), readProperty(error, 'error')];
}

function getMembers(error: unknown): unknown[] {
  const members = readMembers(error);
  if (!Array.isArray(members)) return [];
  // Validation errors have an `errors` field too, but it holds user data, which must not be stored.
  const isAggregate = readProperty(error, 'name') === 'AggregateError';
  return members.slice(0, MAX_MEMBERS).filter((member) => isAggregate || isError(member));
}

export function readProperty(value: unknown, name: PropertyKey): unknown {
  if (getLostClass(value, name) !== undefined) return undefined;
  try {
    return Reflect.get(Object(value), name);
  } catch {
    return undefined;
  }
}
