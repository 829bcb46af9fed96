/*
 * A *scalar* is an instance whose `toJSON` returns no object, such as an ObjectId, a decimal or a date
 * of dayjs. A step stores that JSON, and none of the instance's fields, because `toJSON` may hide a
 * secret. The handler gets a copy that prints and compares like the original.
 *
 * Programs turn such a copy into an instance again, as in `new Decimal(price)`, `new ObjectId(id)`
 * and `moment(at)`. So a copy also has what those constructors read.
 */
import { defineHidden } from '../../../model/util/class-members.ts';

/**
 * `text` is the instance in a template, and `value` is the instance in a comparison. Each is missing
 * if it equals the JSON, and null if the instance has none.
 */
export interface Scalar {
  readonly text?: string | null;
  readonly value?: string | number | null;
  /** The sign, exponent and digits of a number of decimal.js. */
  readonly fields?: object;
}

/**
 * A restored scalar keeps its content in ordinary fields. Otherwise a log would show `{}`, a clone
 * would be empty, and a deep comparison would find all ids equal.
 */
interface RestoredScalar {
  readonly storedJson: unknown;
  readonly storedText?: string | null;
  readonly storedValue?: string | number | null;
}

export function describeScalar(instance: object, json: unknown): Scalar {
  const text = tryConversion(() => `${instance}`);
  const value = tryConversion(() => {
    const toPrimitive = Reflect.get(instance, Symbol.toPrimitive);
    return typeof toPrimitive === 'function'
      ? toPrimitive.call(instance, 'number')
      : instance.valueOf();
  });
  const fields = readDecimal(instance);

  return {
    ...(text !== String(json) && { text: text as string | null }),
    ...(value !== json && { value }),
    ...(fields && { fields }),
  };
}

/** Returns null unless the result fits into JSON. A Temporal object throws in a comparison. */
function tryConversion(convert: () => unknown): string | number | null {
  try {
    const result = convert();
    return typeof result === 'string' || Number.isFinite(result)
      ? (result as string | number)
      : null;
  } catch {
    return null;
  }
}

/** decimal.js recognizes the numbers of its other copies by these documented fields. */
function readDecimal(instance: object): object | null {
  if (Reflect.get(instance, 'toStringTag') !== '[object Decimal]') return null;
  const { toStringTag, s, e, d } = instance as Record<string, unknown>;
  return { toStringTag, s, e, d };
}

/** The scalars of restored instances, until their shapes are restored. */
export const scalars = new WeakMap<object, Scalar>();

export function restoreScalar(json: unknown, scalar: Scalar): RestoredScalar {
  // moment would take any other object for the current time.
  const isTime = typeof json === 'string' && Date.parse(json) === scalar.value;
  const instance = Object.assign(isTime ? new Date(json) : {}, {
    storedJson: json,
    ...(scalar.text !== undefined && { storedText: scalar.text }),
    ...(scalar.value !== undefined && { storedValue: scalar.value }),
    ...scalar.fields,
  });
  scalars.set(instance, scalar);
  return instance;
}

/** A conversion that the original lacked is left to `markers`, the prototype of its shape. */
export function createScalarPrototype(markers: object, form: 'scalar' | 'time'): object {
  const prototype = Object.create(markers);
  defineHidden(prototype, 'toJSON', function (this: RestoredScalar) {
    return this.storedJson;
  });
  defineHidden(prototype, 'toString', function (this: RestoredScalar) {
    const { storedText = String(this.storedJson) } = this;
    return storedText ?? markers.toString.call(this);
  });
  defineHidden(prototype, 'valueOf', function (this: RestoredScalar) {
    const { storedValue = this.storedJson } = this;
    return storedValue ?? markers.valueOf.call(this);
  });
  defineHidden(prototype, Symbol.toPrimitive, undefined);
  // Without this method, pg would send a query's parameter as JSON, with its quotation marks.
  if (!('toPostgres' in markers)) defineHidden(prototype, 'toPostgres', prototype.toJSON);

  if (form === 'time') addDateMembers(prototype, markers);
  if ('toHexString' in markers && 'getTimestamp' in markers) addObjectIdMembers(prototype);
  return prototype;
}

function addDateMembers(prototype: object, markers: object): void {
  Object.setPrototypeOf(markers, Date.prototype);
  // Libraries clone a date with its constructor.
  defineHidden(prototype, 'constructor', Date);
  defineHidden(prototype, 'toISOString', Date.prototype.toISOString);
}

/** These members make up the interface `ObjectIdLike` of bson. */
function addObjectIdMembers(prototype: object): void {
  defineHidden(prototype, 'toHexString', function (this: RestoredScalar) {
    return this.storedJson;
  });
  Object.defineProperty(prototype, 'id', {
    configurable: true,
    get(this: RestoredScalar) {
      return Buffer.from(String(this.storedJson), 'hex');
    },
  });
}
