/*
 * The rules for the values of a task that began its steps or checkpoints under 0.13.0
 * (executors/value-rule.ts). Its replay must see what its first run saw, so these rules never
 * change. No other task reaches this file.
 */
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../../model/task.ts';
import { hasToJson } from '../../../model/util/class-members.ts';
import { toPrintedNumber } from '../../../model/util/json-numbers.ts';
import { type Decoder, decodeValue, encodeValue, isBytes } from '../../../shared/payload.ts';
import { isError } from '../../executors/describe-thrown.ts';
import type { SecretMask } from '../../executors/secret-mask.ts';
import { describeLostPart, isCollection, isIterator, toLossError } from './json-loss.ts';
import { isOpaque } from './lost-members.ts';
import { SYMBOLS } from './restored-values.ts';
import { type SplitValue, ValueSplitter } from './stored-values.ts';

type Filter = (part: unknown) => boolean;

export const decodeLoosely: Decoder = (payload) => {
  const value = decodeValue(payload, toPrintedNumber);
  return isBytes(payload) ? new Uint8Array(value as Buffer) : value;
};

/** Encodes the result of a handler. */
export function encodeLoosely(value: unknown): ReturnType<typeof encodeValue> {
  const encoded = encodeValue(value);

  let hasEmptyTypedArray = false;
  checkJsonLoss(value, (part) => {
    hasEmptyTypedArray ||= types.isTypedArray(part) && part.length === 0;
    return isCollection(part);
  });
  return hasEmptyTypedArray ? encodeValue(value, { hasTypedArray: true }) : encoded;
}

/** Returns the JSON of a checkpoint, in which an error becomes a plain object. */
export function toLooseCheckpoint(name: string, value: unknown, mask: SecretMask): unknown {
  let hasError = false;
  // The callback says which losses matter. It excuses errors, and notes that there is one.
  checkJsonLoss(value, (part) => {
    hasError ||= isError(part);
    return !isError(part);
  });
  return hasError ? splitLoosely(name, value, mask).json : value;
}

/** Throws a TypeError if JSON would lose a part of `value`. `matters` can excuse some losses. */
export function checkJsonLoss(value: unknown, matters: Filter = () => true): void {
  const loss = types.isUint8Array(value) ? null : findLoss(value, MAX_JSON_DEPTH, matters);
  if (loss !== null) throw toLossError(loss);
}

/** Describes the first part whose content JSON drops, such as `.ids is an instance of Set`. */
function findLoss(value: unknown, levels: number, matters: Filter): string | null {
  if (typeof value === 'number' && !Number.isFinite(value))
    return matters(value) ? ` is ${value}` : null;
  if (typeof value !== 'object' || value === null || 'toJSON' in value) return null;
  if (levels === 0) return ` nests deeper than ${MAX_JSON_DEPTH} levels`;

  const isArray = Array.isArray(value);
  const hasHiddenContent = !isArray && Object.prototype.toString.call(value) !== '[object Object]';
  if (hasHiddenContent || isIterator(value)) return matters(value) ? describeLostPart(value) : null;

  for (const key of isArray ? value.keys() : Object.keys(value)) {
    const loss = findLoss((value as Record<string, unknown>)[key], levels - 1, matters);
    if (loss !== null) return `.${key}${loss}`;
  }
  return null;
}

/** Like `splitValue`, but gives only the parts that 0.13.0 can read. */
export function splitLoosely(step: string, value: unknown, mask: SecretMask): SplitValue {
  if (types.isUint8Array(value)) return { json: value, parts: [], buffers: [] };
  return new LooseSplitter(step, mask).split(value);
}

class LooseSplitter extends ValueSplitter {
  /** -0 and undefined get no part. */
  protected override copyPrimitive(value: unknown): unknown {
    return value === 0 || value === undefined ? value : super.copyPrimitive(value);
  }

  /** The encoder writes a large bigint as digits. A small one would come back as a number. */
  protected override copyBigInt(value: bigint): unknown {
    if (!Number.isSafeInteger(Number(value)) || hasToJson(value)) return value;
    this.addPart({ bigint: String(value) });
    return null;
  }

  /** A date becomes a string, and a typed array becomes an array of numbers. */
  protected override copyObject(object: object): unknown {
    if (hasToJson(object)) return this.#copyByToJson(object);
    if (types.isTypedArray(object)) return this.copy([...object]);
    this.refuseCollection(object);

    const hasHiddenState = isOpaque(object);
    const inherited = this.listInherited(object, hasHiddenState ? 'all' : 'getters');
    const symbols = [...SYMBOLS].flatMap(([name, symbol]) =>
      hasHiddenState && symbol in object ? name : [],
    );
    return this.copyFields(object, object, [...inherited, ...symbols]);
  }

  #copyByToJson(object: { toJSON(key: string): unknown }): unknown {
    // A Buffer gets no markers. `Buffer.from` accepts the JSON form of a Buffer, but first reads
    // `buffer` and `length` to find out what it was given.
    const getters = ArrayBuffer.isView(object) ? [] : this.listInherited(object, 'getters');
    if (getters.length === 0) return object;

    // The result is returned in a wrapper, so that the encoder does not call `toJSON` a second
    // time.
    const result = object.toJSON(String(this.path.at(-1) ?? ''));
    const hasFields = typeof result === 'object' && result !== null && !isOpaque(result);
    if (!hasFields || result === object) return { toJSON: () => result };

    const json = this.withId(object, result);
    this.addLoss(object, this.listLostGetters(object, json));
    return { toJSON: () => json };
  }

  protected override hasRelations(): boolean {
    return false;
  }

  protected override copySymbolFields(): void {}
}
