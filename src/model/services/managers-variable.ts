/**
 * The variable `${cluster.managers}` (docs/reference/service-fields.md#variables).
 *
 * Suppose that a service has `QUORATE_MANAGERS: ${cluster.managers}`, and its cluster is restored
 * on machines with other addresses. The new instances must get the new addresses, although nobody
 * has applied the file again. So the leader fills in the variable whenever it sends an assignment.
 *
 * A schedule stores the variable itself. The template of a service stores the addresses that the
 * managers had when it was applied, and its version remembers where they are (`ManagersUse`).
 * After the managers have changed, applying the file therefore gives another template, so the
 * instances that know only the old managers are replaced.
 */
import { COMMAND_FIELDS } from '../workflow-parameters.ts';

export const MANAGERS_VARIABLE = '${cluster.managers}';
/** The variable, or its escape `$${cluster.managers}`. */
const VARIABLE_OR_ESCAPE = /\$?\$\{cluster\.managers\}/g;

export type TextPath = readonly (string | number)[];

/** Where a template has the value of `${cluster.managers}`. */
export interface ManagersUse {
  /** The value at the time when the template was applied. */
  readonly addresses: string;
  /** The texts that had the variable, such as `task/run/env/QUORATE_MANAGERS`. */
  readonly paths: readonly string[];
}

/**
 * The value of the variable. The addresses are sorted, because a different order would make an
 * unchanged file look like a change.
 */
export const formatManagers = (managers: readonly { readonly api: string }[]): string =>
  [...new Set(managers.map(({ api }) => api))].sort().join(',');

export const fillManagers = (text: string, addresses: string): string =>
  text.replace(VARIABLE_OR_ESCAPE, (found) =>
    found === MANAGERS_VARIABLE ? addresses : MANAGERS_VARIABLE,
  );

/** Returns a copy of a JSON value with each text converted, except within the `skipped` fields. */
export function mapAllTexts<Value>(
  value: Value,
  convert: (text: string, path: TextPath) => string,
  skipped: readonly unknown[] = [],
): Value {
  const mapPart = (part: unknown, path: TextPath): unknown => {
    if (typeof part === 'string') return convert(part, path);
    if (typeof part !== 'object' || part === null || skipped.includes(path.at(-1))) return part;
    if (Array.isArray(part)) return part.map((item, index) => mapPart(item, [...path, index]));

    return Object.fromEntries(
      Object.entries(part).map(([key, item]) => [key, mapPart(item, [...path, key])]),
    );
  };
  return mapPart(value, []) as Value;
}

/**
 * Whether the text at this path is an environment variable, a word of a command, or a file's
 * content.
 */
const isFillable = (path: TextPath): boolean =>
  path.at(-2) === 'env' ||
  COMMAND_FIELDS.some((field) => field === path.at(-2)) ||
  (path[0] === 'files' && path[2] === 'content');

/**
 * Fills the variable into a service's template. `managers` is missing if the template does not use
 * it.
 */
export function bindManagers<Template extends object>(
  given: Template,
  addresses: string,
): { readonly template: Template; readonly managers?: ManagersUse } {
  const paths: string[] = [];
  const template = mapAllTexts(given, (text, path) => {
    if (!isFillable(path)) return text;
    if (text.match(VARIABLE_OR_ESCAPE)?.includes(MANAGERS_VARIABLE)) paths.push(path.join('/'));
    return fillManagers(text, addresses);
  });

  return { template, ...(paths.length > 0 && { managers: { addresses, paths: paths.sort() } }) };
}

/** The template of a version, with `value` wherever its definition had the variable. */
export function rebindManagers<Template extends object>(
  { template, managers }: { readonly template: Template; readonly managers?: ManagersUse },
  value: string,
): Template {
  if (managers === undefined || managers.addresses === value) return template;
  return mapAllTexts(template, (text, path) =>
    managers.paths.includes(path.join('/')) ? text.split(managers.addresses).join(value) : text,
  );
}
