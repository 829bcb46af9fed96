import { QuorateError } from '../protocol/errors.js';

/** The names of all options. The compiler keeps such a table complete. */
export type OptionNames<Options> = { readonly [Name in keyof Options]-?: true };

/** Throws `invalidRequest` for an unknown option, which callers without TypeScript can pass. */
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
