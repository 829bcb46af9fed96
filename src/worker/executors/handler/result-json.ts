/*
 * A result must be JSON, like an input. But the handler has done its work by then, so the result is
 * converted where its meaning is clear. For example, `return row` sends what the row's `toJSON`
 * returns. Whatever is left over is refused by the check that inputs have.
 */
import { types } from 'node:util';
import { isFields } from '../../../client/short-forms.ts';
import {
  explainNonJson,
  findLostGetter,
  findLostPrivateField,
} from '../../../client/tasks/check-input.ts';
import { MAX_JSON_DEPTH } from '../../../model/task.ts';
import { getTag, hasToJson, isInstance } from '../../../model/util/class-members.ts';
import {
  describeLostPart,
  isCollection,
  isThenable,
  toLossError,
} from '../../steps/values/json-loss.ts';
import { instances } from '../../steps/values/restored-values.ts';
import { toErrorJson } from '../../steps/values/stored-errors.ts';
import { isError, readProperty } from '../describe-thrown.ts';
import { DateRuns, isTimestamp } from '../result-dates.ts';
import type { SecretMask } from '../secret-mask.ts';

type Fields = Record<string, unknown>;

interface ResultJson {
  /** JSON or bytes. */
  readonly json: unknown;
  readonly dateRuns?: string | undefined;
}

/** Throws a TypeError that names the part which cannot travel. */
export function toResultJson(value: unknown, getMask: () => SecretMask): ResultJson {
  // PERF: most results need no copy.
  if (types.isUint8Array(value) || explainNonJson('value', value) === null) return { json: value };
  if (isCode(value)) return { json: value };

  const converter = new ResultConverter(value, getMask);
  const json = converter.convertPart(value) ?? null;
  const problem = explainNonJson('value', json);
  if (problem !== null) throw new TypeError(problem);
  return { json, dateRuns: converter.dateRuns.format() };
}

class ResultConverter {
  readonly dateRuns = new DateRuns();
  readonly #root: unknown;
  readonly #getMask: () => SecretMask;
  /** The keys, and the objects, that lead from the root to the part that is being converted. */
  readonly #path: string[] = [];
  readonly #parents: unknown[] = [];

  constructor(root: unknown, getMask: () => SecretMask) {
    this.#root = root;
    this.#getMask = getMask;
  }

  /** Converts the part at the current path. Call this once for each part, in the order of the JSON. */
  convertPart(part: unknown): unknown {
    const json = this.#convert(part);
    const isRaw = typeof json === 'object' && JSON.isRawJSON(json);
    const read = isRaw ? JSON.parse(json.rawJSON) : json;
    if (isTimestamp(read)) this.dateRuns.add(isDateOf(read, part) || this.#hasDateAtPath(read));
    return json;
  }

  /** The `toJSON` of a row may have turned the row's date into a string already. */
  #hasDateAtPath(timestamp: string): boolean {
    if (!this.#parents.some(hasToJson)) return false;
    return isDateOf(timestamp, this.#path.reduce<unknown>(readProperty, this.#root));
  }

  /** Returns a part unchanged if there is no conversion for it. */
  #convert(part: unknown): unknown {
    // Applications give bigints a `toJSON` in order to send them as strings.
    if (typeof part === 'bigint' && hasToJson(part)) return part.toJSON('');
    if (typeof part !== 'object' || part === null) return part;
    if (types.isBoxedPrimitive(part)) return part.valueOf();
    if (JSON.isRawJSON(part)) return part;

    if (Buffer.isBuffer(part))
      throw this.#refuse('is a Buffer: convert it to base64, or return only the Buffer');
    if (types.isDate(part) && Number.isNaN(+part)) throw this.#refuse('is an invalid Date');
    if (isError(part)) return this.#convertError(part);
    if (types.isTypedArray(part)) return [...part];
    // `() => fetch(url)` returns a Response that nobody wants.
    if (getTag(part) === 'Response') return {};
    if (!hasToJson(part)) return this.#convertObject(part);

    const json = part.toJSON(this.#path.at(-1) ?? '');
    const isInnerValue = json !== part && hasToJson(json);
    if (typeof json !== 'object' || json === null) return json;
    return isInnerValue ? this.#convert(json) : this.#copyFields(json, part);
  }

  #convertError(error: Error): unknown {
    const json = toErrorJson(error, this.#getMask());
    if (!isFields(json)) return this.#convert(json);

    // The JSON has gaps in place of the members of an AggregateError.
    const [copies, members] = [json['errors'], readProperty(error, 'errors')];
    if (!Array.isArray(copies) || !Array.isArray(members)) return this.#copyFields(json, error);
    const errors = copies.map(
      (copy, index) => copy ?? (isError(members[index]) ? members[index] : null),
    );
    return this.#copyFields({ ...json, errors }, error);
  }

  #convertObject(object: object): unknown {
    if (isThenable(object)) throw this.#refuse('is a promise: await it');
    if (isCollection(object)) throw toLossError(this.#formatPath() + describeLostPart(object));
    if (Array.isArray(object)) return this.#copyFields(object, object);

    const hasFields = Object.keys(object).length > 0;
    // A step has reduced its instance to data already, and a handler may pass that data on.
    if (hasFields && instances.has(object)) return this.#copyFields(object, object);

    const hasOnlyHiddenData =
      !hasFields && (getTag(object) !== 'Object' || findLostPrivateField(object) !== undefined);
    if (hasOnlyHiddenData || findLostGetter(object) !== undefined) return object;
    return this.#copyFields(object, object);
  }

  /** `owner` is `object` itself, or else the instance whose `toJSON` has returned `object`. */
  #copyFields(object: object, owner: object): unknown {
    if (this.#parents.includes(owner)) throw this.#refuse('is circular: leave it out');
    if (this.#parents.length === MAX_JSON_DEPTH)
      throw this.#refuse(`nests deeper than ${MAX_JSON_DEPTH} levels: flatten it`);
    if (object !== owner && (isCollection(object) || isThenable(object)))
      return this.#convertObject(object);

    this.#parents.push(owner);
    const copy = Array.isArray(object)
      ? Array.from(object, (item, index) => this.#convertField(String(index), item) ?? null)
      : Object.fromEntries(
          listSentFields(object as Fields, owner).map(([key, field]) => [
            key,
            this.#convertField(key, field),
          ]),
        );
    this.#parents.pop();
    return copy;
  }

  #convertField(key: string, field: unknown): unknown {
    if (isCode(field)) return undefined;
    this.#path.push(key);
    const converted = this.convertPart(field);
    this.#path.pop();
    return converted;
  }

  #formatPath(): string {
    return this.#path.map((key) => `.${key}`).join('');
  }

  #refuse(reason: string): TypeError {
    return new TypeError(`value${this.#formatPath().slice(0, 120)} ${reason}`);
  }
}

/** A step's copy of an instance, such as a date of dayjs, is a `Date` only for the sake of libraries. */
const isDateOf = (timestamp: string, part: unknown): boolean =>
  types.isDate(part) && !instances.has(part) && +part === Date.parse(timestamp);

/** Functions and symbols hold no data, so a result leaves them out. */
const isCode = (part: unknown): boolean => typeof part === 'function' || typeof part === 'symbol';

/** A promise in a field of an instance is an ORM's lazy relation, and not a forgotten `await`. */
function listSentFields(object: Fields, owner: object): [string, unknown][] {
  const fields = Object.entries(object);
  return isInstance(owner) ? fields.filter(([, field]) => !isThenable(field)) : fields;
}
