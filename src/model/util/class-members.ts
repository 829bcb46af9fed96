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

/** Matches a comment, a string, a template or a regular expression, whose text is no code. */
const NO_CODE =
  /\/\/.*|\/\*[\s\S]*?\*\/|(["'`])(?:\\[\s\S]|(?!\1)[^\\])*\1|(?<=(?:[=(,:!&|?]|return)\s{0,2})\/(?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\[\n])+\//g;
/** Matches a bracket, or a private name with the text around it that says what the name is. */
const BRACKET_OR_PRIVATE_NAME =
  /[{([]|[})\]]|(?<before>\.|\bstatic\s+)?(?<name>#[\p{ID_Continue}$]+)(?<after>\s*\(|\s+in\b)?/gu;

/**
 * The name of a private field that each instance has, such as `#cents`. Only the source of a class
 * reveals such fields. Static fields and private methods hold no data of an instance.
 */
export function findPrivateField(value: object): string | undefined {
  for (const { constructor: ownClass } of listPrototypes(value)) {
    if (typeof ownClass !== 'function') continue;
    const source = Function.prototype.toString.call(ownClass);
    if (!source.includes('.#')) continue;

    // A field that is only called holds a function, and one that is never used only brands a type.
    const used = new Set(source.match(/(?<=\.)#[\p{ID_Continue}$]+(?![\p{ID_Continue}$(])/gu));
    const name = listDeclaredFields(source).find((field) => used.has(field));
    if (name !== undefined) return name;
  }
  return undefined;
}

/** The private fields that the body of a class declares for its instances. */
function listDeclaredFields(source: string): string[] {
  const fields: string[] = [];
  let depth = 0;
  for (const match of source.replace(NO_CODE, ' ').matchAll(BRACKET_OR_PRIVATE_NAME)) {
    const { before, name, after } = match.groups ?? {};
    if (/[{([]$/.test(match[0])) depth++;
    else if (name === undefined) depth--;
    else if (depth === 1 && before === undefined && after === undefined) fields.push(name);
  }
  return fields;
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
