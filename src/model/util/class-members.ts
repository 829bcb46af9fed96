/** Lists what an object inherits. An object from another realm, as under Jest, works too. */

export function listPrototypes(value: object): object[] {
  const prototype = Object.getPrototypeOf(value);
  return prototype === null ? [] : [prototype, ...listPrototypes(prototype)];
}

/** The names of the getters of an object's classes, and optionally of their methods. */
export function listClassMembers(value: object, wanted: 'getters' | 'all'): string[] {
  const withoutObjectPrototype = listPrototypes(value).slice(0, -1);
  const members = withoutObjectPrototype.flatMap((prototype) =>
    Object.entries(Object.getOwnPropertyDescriptors(prototype)),
  );
  return members.flatMap(([name, { get }]) => (wanted === 'all' || get !== undefined ? name : []));
}

/** Matches a private field in the source of a class, but not the call of a private method. */
const PRIVATE_FIELD = /\bthis\.(#[\w$]+)(?![\w$(])/;

/** The name of a private field, such as `#cents`. Only the source of a class reveals such fields. */
export function findPrivateField(value: object): string | undefined {
  for (const { constructor: ownClass } of listPrototypes(value)) {
    if (typeof ownClass !== 'function') continue;
    const name = PRIVATE_FIELD.exec(Function.prototype.toString.call(ownClass))?.[1];
    if (name !== undefined) return name;
  }
  return undefined;
}

/** Whether the object has a class other than `Object`. */
export function isInstance(value: object): boolean {
  const prototype = Object.getPrototypeOf(value);
  return prototype !== null && Object.getPrototypeOf(prototype) !== null;
}

export const getClassName = (value: object): string => String(value.constructor?.name ?? 'Object');

/** For example `Object`, `Map` or `Response`. */
export const getTag = (value: unknown): string =>
  Object.prototype.toString.call(value).slice(8, -1);

export const hasToJson = (value: unknown): value is { toJSON(key: string): unknown } =>
  typeof (value as { readonly toJSON?: unknown } | null | undefined)?.toJSON === 'function';

/** Defines a property as a class defines a method. */
export function defineHidden(target: object, key: PropertyKey, value: unknown): void {
  Object.defineProperty(target, key, { value, writable: true, configurable: true });
}
