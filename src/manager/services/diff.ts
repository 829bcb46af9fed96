/** Computes the differences that `quorate apply` shows, such as `replicas` going from 2 to 3. */

import { isFields } from '../../client/short-forms.ts';
import { isSame } from '../../cluster/queries/services/services.ts';
import { HIDDEN } from '../../model/access/credentials.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../model/options/run.ts';
import { SCHEDULE_ROWS } from '../../model/options/schedule.ts';
import { INSTANCE_ROWS, INSTANCE_RUN_ROWS, SERVICE_ROWS } from '../../model/options/service.ts';
import { getDefaultMaxDelay, TASK_ROWS } from '../../model/options/task.ts';
import { formatExactDuration } from '../../model/text/durations.ts';
import { RawNumber } from '../../model/util/json-numbers.ts';
import type { ApplyResult, ServiceDefinition } from '../../protocol/schemas/services.ts';
import { findDerived, type ParsedService, toDefinition } from './definition.ts';

/** What applying a file does to one service, schedule, queue, volume or registry. */
export type Change = ApplyResult['changes'][number];
type Field = Change['fields'][number];

export function chooseAction(isNew: boolean, isChanged: boolean): Change['action'] {
  if (isNew) return 'create';
  return isChanged ? 'update' : 'none';
}

/** A section is a field with fields of its own, such as `healthCheck`. */
const isSection = (value: unknown): value is Record<string, unknown> =>
  isFields(value) && !(value instanceof RawNumber);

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
    const fields = diffSections(before, after, shape, path);
    // An empty section normally means the same as a missing section. But `tls: {}` turns TLS on,
    // and `{}` is a real value in a task's input.
    const countsIfEmpty = field === 'route.tls' || path.includes('input');
    if (fields.length > 0 || !countsIfEmpty) return fields;
  }

  const show = (value: unknown): unknown => {
    if (value == null) return null;
    const isDuration = shape.syntax === 'duration' && typeof value === 'number';
    return isDuration && value > 0 ? formatExactDuration(value) : hideEnvAndFiles(value, path);
  };
  return [{ field, before: show(before), after: show(after) }];
}

/** Compares two sections field by field. One of the sections may be missing. */
function diffSections(
  before: unknown,
  after: unknown,
  shape: Shape,
  path: readonly string[],
): Field[] {
  const shapes = new Map(Object.entries(shape.fields ?? {}));
  const oldValues = listValues(before, shapes);
  const newValues = listValues(after, shapes);
  let names = [...new Set([...newValues.keys(), ...oldValues.keys()])];

  const isAddedOrRemoved = before == null || after == null;
  if (isAddedOrRemoved) {
    const nonDefault = names.filter(
      (name) => !isSame(oldValues.get(name) ?? newValues.get(name), shapes.get(name)?.default),
    );
    if (nonDefault.length > 0) names = nonDefault;
  }

  return names.flatMap((name) =>
    diff(oldValues.get(name), newValues.get(name), shapes.get(name) ?? shape.each, [...path, name]),
  );
}

/** The fields of a section, except for a `maxDelay` that merely follows from `delay`. */
function listValues(section: unknown, shapes: ReadonlyMap<string, Shape>): Map<string, unknown> {
  const values = new Map<string, unknown>(Object.entries(section ?? {}));
  if (!shapes.has('maxDelay')) return values;

  const defaultMaxDelay = getDefaultMaxDelay(values.get('delay') as number);
  if (values.get('maxDelay') === defaultMaxDelay) values.delete('maxDelay');
  return values;
}

/** A definition with its files by target, so that they are compared one by one. */
export const keyFiles = ({ files = [], ...definition }: ServiceDefinition): object => ({
  ...definition,
  files: Object.fromEntries(files.map(({ target, ...file }) => [target, file])),
});

/**
 * Compares the old and the new version of a service. The extras are further fields to compare.
 * A field is left out if, in both versions, it merely has the default that follows from others.
 */
export function diffServices(
  before: ParsedService,
  after: ParsedService,
  extras: { readonly before?: object; readonly after?: object },
): Field[] {
  const oldFields = { ...keyFiles(toDefinition(before)), ...extras.before };
  const newFields = { ...keyFiles(toDefinition(after)), ...extras.after };
  const wasDerived = findDerived(before);
  const isDerived = findDerived(after);
  return diff(oldFields, newFields, SERVICE_SHAPE).filter(
    ({ field }) => !(wasDerived[field] && isDerived[field]),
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
function hideEnvAndFiles(value: unknown, path: readonly string[]): unknown {
  if (path.at(-2) === 'env' || (path[0] === 'files' && path[2] === 'content')) return HIDDEN;
  if (Array.isArray(value)) return value.map((item) => hideEnvAndFiles(item, []));
  if (!isSection(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, field]) => [name, hideEnvAndFiles(field, [...path, name])]),
  );
}
