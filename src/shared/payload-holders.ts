/**
 * Finds and decodes the payloads in a response. A *holder* is an object that has a payload: either
 * a result, or a task's `run`, which names the handler and its input.
 */

import type { SerializedValue } from '../model/tasks/payload.ts';
import { RawJson, stringifyJson, toRawNumber } from '../model/util/json-numbers.ts';
import { compactJson } from '../model/util/json-text.ts';
import {
  checkDepth,
  type Decoder,
  decodeValue,
  expand,
  InvalidPayloadError,
  isBytes,
  parseText,
  toText,
} from './payload.ts';

/** A handler's run, which has a `type` and an `input`, or a result, which has a `value`. */
export interface Holder {
  readonly type?: string;
  input?: unknown;
  value?: unknown;
  payload?: SerializedValue;
  payloadError?: string;
}

/** The fields of responses that lead to runs and results. None leads into the data of users. */
const PATH_FIELDS = [
  'run',
  'result',
  'results',
  'checkpoints',
  'stream',
  'task',
  'tasks',
  'schedules',
  'assignments',
  'start',
];

/** The runs and results with a payload in a response, or in a part of one. */
export function findHolders(part: unknown, found: Holder[] = []): Holder[] {
  if (typeof part !== 'object' || part === null) return found;
  if (Array.isArray(part)) {
    for (const item of part) findHolders(item, found);
  } else if ((part as Holder).payload !== undefined) {
    found.push(part);
  } else {
    for (const name of PATH_FIELDS) findHolders(part[name as keyof object], found);
  }
  return found;
}

/**
 * Calls `decode` for each payload. An invalid payload stays, and its holder gets `payloadError`.
 */
function decodeAll(
  response: unknown,
  decode: (holder: Holder, payload: SerializedValue, field: 'input' | 'value') => void,
  onInvalid?: (holder: Holder, field: 'input' | 'value') => void,
): void {
  for (const holder of findHolders(response)) {
    const field = holder.type === undefined ? 'value' : 'input';
    try {
      decode(holder, holder.payload as SerializedValue, field);
    } catch (error) {
      if (!(error instanceof InvalidPayloadError)) throw error;
      holder.payloadError = `the ${field} cannot be read: ${error.message}`;
      onInvalid?.(holder, field);
    }
  }
}

/**
 * Replaces the payloads of a response with their values, for applications. An invalid payload
 * throws InvalidPayloadError only when its field is read, so the other tasks in the response remain
 * usable.
 */
export function decodeToValues(response: unknown, decode: Decoder = decodeValue): void {
  decodeAll(
    response,
    (holder, payload, field) => {
      holder[field] = decode(payload);
      delete holder.payload;
    },
    (holder, field) =>
      Object.defineProperty(holder, field, {
        enumerable: false,
        get: () => {
          throw new InvalidPayloadError(holder.payloadError);
        },
      }),
  );
}

/**
 * Like `decodeToValues`, for readers of JSON. Bytes remain a payload, without compression. With
 * `keepsText`, a value becomes a RawJson if JavaScript would reorder its keys or rewrite its floats.
 */
export function decodeToJson(response: unknown, { keepsText = false } = {}): void {
  decodeAll(response, (holder, payload, field) => {
    if (isBytes(payload)) {
      const data = expand(payload).toString('base64');
      holder.payload = { ...payload, encoding: 'identity', data };
      return;
    }

    const text = toText(payload);
    const value = parseText(text, toRawNumber);
    checkDepth(value);
    // PERF: a single RawJson makes the whole response slower to write.
    const needsText = keepsText && stringifyJson(value) !== text;
    holder[field] = needsText ? new RawJson(compactJson(text)) : value;
    delete holder.payload;
  });
}
