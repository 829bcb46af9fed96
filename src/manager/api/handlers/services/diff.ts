import { isSame } from '../../../../cluster/queries/services.js';
import { HIDDEN } from '../../../../model/access.js';
import { formatExactDuration } from '../../../../model/durations.js';
import { RawNumber } from '../../../../model/json-numbers.js';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../../../model/options/run.js';
import { SCHEDULE_ROWS } from '../../../../model/options/schedule.js';
import {
  INSTANCE_ROWS,
  INSTANCE_RUN_ROWS,
  SERVICE_ROWS,
} from '../../../../model/options/service.js';
import { getDefaultMaxDelay, TASK_ROWS } from '../../../../model/options/task.js';
import type { ApplyResult, ServiceDefinition } from '../../../../protocol/schemas/services.js';
import { findDerived, type ParsedService, toDefinition } from './definition.js';

type Field = ApplyResult['changes'][number]['fields'][number];

const isSection = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' &&
  value !== null &&
  !Array.isArray(value) &&
  !(value instanceof RawNumber);

/** What a diff knows about a field: its default, whether it is a duration, and its own fields. */
export interface Shape {
  readonly default?: unknown;
  readonly syntax?: string | undefined;
  readonly fields?: { readonly [name: string]: Shape } | undefined;
  /** The shape of every field, in a section where the user chooses the field names. */
  readonly each?: Shape;
}

/**
 * Lists the fields that differ, by their paths, with durations written as a user would type them. A
 * section that is added or removed is shown without its defaults. Values of `env` and the contents
 * of files are hidden, because a diff often ends up in logs.
 */
export function diff(
  before: unknown,
  after: unknown,
  shape: Shape = {},
  path: readonly string[] = [],
): Field[] {
  if (isSame(before, after)) return [];

  const field = path.join('.');
  if (isSection(before ?? {}) && isSection(after ?? {})) {
    const shapes = new Map(Object.entries(shape.fields ?? {}));
    const [a, b] = [before, after].map((value) => {
      const values = new Map(Object.entries(value ?? {}));
      if (
        shapes.has('maxDelay') &&
        values.get('maxDelay') === getDefaultMaxDelay(values.get('delay') as number)
      )
        values.delete('maxDelay');
      return values;
    });

    const names = [...new Set([...(b?.keys() ?? []), ...(a?.keys() ?? [])])];
    const isNotable = (name: string): boolean =>
      (before != null && after != null) ||
      !isSame(a?.get(name) ?? b?.get(name), shapes.get(name)?.default);
    const fields = (names.some(isNotable) ? names.filter(isNotable) : names).flatMap((name) =>
      diff(a?.get(name), b?.get(name), shapes.get(name) ?? shape.each, [...path, name]),
    );
    // An empty section equals a missing one, except for `route.tls` and within a handler's input.
    if (fields.length > 0 || !(field === 'route.tls' || path.includes('input'))) return fields;
  }

  const show = (value: unknown): unknown =>
    typeof value === 'number' && value > 0 && shape.syntax === 'duration'
      ? formatExactDuration(value)
      : value == null
        ? null
        : hideEnv(value, path);
  return [{ field, before: show(before), after: show(after) }];
}

/** A definition with its files by target, so that they are compared one by one. */
export const keyFiles = ({ files = [], ...definition }: ServiceDefinition): object => ({
  ...definition,
  files: Object.fromEntries(files.map(({ target, ...file }) => [target, file])),
});

/**
 * Compares two versions of a service, and their `extras`. A field is left out if, in both versions,
 * its value is merely the default that follows from other fields.
 */
export function diffServices(versions: readonly ParsedService[], ...extras: object[]): Field[] {
  const [before, after] = versions.map((each, index) => ({
    ...keyFiles(toDefinition(each)),
    ...extras[index],
  }));
  const derived = versions.map(findDerived);
  return diff(before, after, SERVICE_SHAPE).filter(
    ({ field }) => !derived.every((each) => each[field]),
  );
}

export const SERVICE_SHAPE: Shape = {
  fields: {
    ...INSTANCE_RUN_ROWS,
    ...INSTANCE_ROWS,
    ...SERVICE_ROWS,
    // A service has defaults of its own for these.
    shutdownDelay: { syntax: 'duration' },
    stopTimeout: { syntax: 'duration' },
    resources: {
      fields: { cpu: { default: 0 }, memory: { default: '0MiB' }, slots: { default: 1 } },
    },
  },
};

const TASK_SHAPE: Shape = {
  fields: {
    ...TASK_ROWS,
    queue: { default: 'default' },
    run: { fields: { ...PROGRAM_ROWS, ...CONTAINER_ROWS, type: { default: 'exec' } } },
  },
};
export const SCHEDULE_SHAPE: Shape = {
  fields: {
    ...SCHEDULE_ROWS,
    task: TASK_SHAPE,
    workflow: { fields: { tasks: { each: TASK_SHAPE } } },
  },
};

/**
 * Hides the values of `env` and the contents of files. The diff shows an array as a whole, so an
 * `env` can lie deep within one field, as in the tasks of a workflow.
 */
function hideEnv(value: unknown, path: readonly string[]): unknown {
  if (path.at(-2) === 'env' || (path[0] === 'files' && path[2] === 'content')) return HIDDEN;
  if (Array.isArray(value)) return value.map((each) => hideEnv(each, []));
  if (!isSection(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, each]) => [name, hideEnv(each, [...path, name])]),
  );
}
