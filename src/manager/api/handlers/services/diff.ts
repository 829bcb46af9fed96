import { sameJson } from '../../../../cluster/codec/json.js';
import { HIDDEN } from '../../../../model/access.js';
import { RawNumber } from '../../../../model/json-numbers.js';
import type { Json } from '../../../../model/model.js';
import type { ApplyResult } from '../../../../protocol/schemas/services.js';

type Field = ApplyResult['changes'][number]['fields'][number];

const isSection = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' &&
  value !== null &&
  !Array.isArray(value) &&
  !(value instanceof RawNumber);

/** The fields that differ, by their paths. Values of `env` are hidden: a diff ends up in logs. */
export function diff(before: unknown, after: unknown, path: readonly string[] = []): Field[] {
  if (sameJson((before ?? null) as Json, (after ?? null) as Json)) return [];
  const field = path.join('.');
  if (isSection(before ?? {}) && isSection(after ?? {})) {
    const [a, b] = [before, after].map((value) => new Map(Object.entries(value ?? {})));
    const names = new Set([...(b?.keys() ?? []), ...(a?.keys() ?? [])]);
    const fields = [...names].flatMap((name) => diff(a?.get(name), b?.get(name), [...path, name]));
    // An empty section equals a missing one, except for `route.tls` and within a handler's input.
    if (fields.length > 0 || !(field === 'route.tls' || path.includes('input'))) return fields;
  }
  const show = (value: unknown): unknown => (value == null ? null : hideEnv(value, path));
  return [{ field, before: show(before), after: show(after) }];
}

/** An array is shown whole, so an `env` can lie deep within a field, as in the tasks of a workflow. */
function hideEnv(value: unknown, path: readonly string[]): unknown {
  if (path.at(-2) === 'env') return HIDDEN;
  if (Array.isArray(value)) return value.map((each) => hideEnv(each, []));
  if (!isSection(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, each]) => [name, hideEnv(each, [...path, name])]),
  );
}
