import { QuorateError } from '../protocol/errors.ts';
import { findOurName } from '../protocol/field-synonyms.ts';
import { isFields } from './short-forms.ts';

/**
 * The names of all options. The compiler keeps such a table complete. An option that is marked as
 * `'boolean'` refuses other types, because a text such as `'false'` would count as true. An
 * `'internal'` option is accepted, but no message offers it.
 */
export type OptionNames<Options> = {
  readonly [Name in keyof Options]-?: true | 'boolean' | 'internal';
};

/**
 * Throws `invalidRequest` for an unknown option, which callers without TypeScript can pass. `owner`
 * is the name of the method or class, for the message.
 */
export function checkOptions<Options extends object>(
  owner: string,
  options: Options,
  known: OptionNames<NoInfer<Options>>,
): void {
  if (!isFields(options) || options instanceof Promise)
    throw new QuorateError(
      'invalidRequest',
      `${owner}: expected an object of options, got ${options}`,
    );

  for (const [name, value] of Object.entries(options)) {
    checkName(owner, 'option', name, known);
    const mustBeBoolean = known[name as keyof Options] === 'boolean' && value != null;
    if (mustBeBoolean && typeof value !== 'boolean')
      throw new QuorateError(
        'invalidRequest',
        `${owner}: ${name} must be true or false, got ${describeType(value)}`,
      );
  }
}

/** Throws `invalidRequest` unless `name` is a key of `known`. */
export function checkName(owner: string, kind: string, name: string, known: object): void {
  if (Object.hasOwn(known, name)) return;

  const names = Object.keys(known).filter((each) => known[each as keyof object] !== 'internal');
  const ourName = findOurName(name, names);
  const advice = ourName === null ? `Use one of: ${names.join(', ')}` : `Did you mean ${ourName}?`;
  throw new QuorateError('invalidRequest', `${owner}: unknown ${kind} '${name}'. ${advice}`);
}

/** Rejects anything but an object of fields, or a module. A promise or a Map would be sent as `{}`. */
export function requireFields(owner: string, subject: string, value: unknown): void {
  const tag = Object.prototype.toString.call(value);
  if (tag === '[object Object]' || tag === '[object Module]') return;
  const detail = `${owner}: expected ${subject} as a plain object, got ${describeType(value)}`;
  throw new QuorateError('invalidRequest', detail);
}

/**
 * Rejects a field that is present but has no value. Such a field would be left out of the request,
 * so the call would do more than the caller meant. `names` limits the check to those fields.
 */
export function requireValues(owner: string, fields: object, names = Object.keys(fields)): void {
  for (const [name, value] of Object.entries(fields)) {
    const isLeftOut = value == null || typeof value === 'function';
    if (isLeftOut && names.includes(name))
      throw new QuorateError('invalidRequest', `${owner}: ${name} is empty: give it a value`);
  }
}

/** Rejects a filter that is empty, or that would match more tasks than the caller meant. */
export function requireFilter<Filter extends object>(owner: string, filter: Filter): Filter {
  requireFields(owner, 'the filter', filter ?? {});
  if (Object.keys(filter ?? {}).length === 0)
    throw new QuorateError('invalidRequest', `${owner}: the filter is empty: give it a value`);
  requireValues(owner, filter);
  return filter;
}

/** Names the type of a wrong argument, for an error message. */
export function describeType(value: unknown): string {
  if (value === null) return 'null';
  if (value instanceof Promise) return 'a promise';
  return Array.isArray(value) ? 'an array' : typeof value;
}
