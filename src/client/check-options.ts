import { QuorateError } from '../protocol/errors.js';

/** The names of all options. The compiler keeps such a table complete. */
export type OptionNames<Options> = { readonly [Name in keyof Options]-?: true };

/**
 * Throws `invalidRequest` for an unknown option, which callers without TypeScript can pass. `owner`
 * is the name of the method or class, for the message.
 */
export function checkOptions<Options extends object>(
  owner: string,
  options: Options,
  known: OptionNames<NoInfer<Options>>,
): void {
  if (typeof options !== 'object' || options === null)
    throw new QuorateError(
      'invalidRequest',
      `${owner}: expected an object of options, got ${options}`,
    );
  for (const name of Object.keys(options)) checkName(owner, 'option', name, known);
}

/** Throws `invalidRequest` unless `name` is a key of `known`. */
export function checkName(owner: string, kind: string, name: string, known: object): void {
  if (Object.hasOwn(known, name)) return;
  const names = Object.keys(known).join(', ');
  throw new QuorateError(
    'invalidRequest',
    `${owner}: unknown ${kind} '${name}'. Use one of: ${names}`,
  );
}

/**
 * Rejects a filter that is empty, or that has a field without a value. Such a field would be left
 * out of the query, so the filter would match more tasks than the caller meant.
 */
export function requireValues<Filter extends object>(owner: string, filter: Filter): Filter {
  const entries = Object.entries(filter ?? {});
  const emptyField = entries.find(([, value]) => value == null)?.[0];
  const missing = entries.length === 0 ? 'the filter' : emptyField;
  if (missing === undefined) return filter;
  throw new QuorateError('invalidRequest', `${owner}: ${missing} is empty: give it a value`);
}

/** Names the type of a wrong argument, for an error message. */
export function describeType(value: unknown): string {
  if (value === null) return 'null';
  return Array.isArray(value) ? 'an array' : typeof value;
}
