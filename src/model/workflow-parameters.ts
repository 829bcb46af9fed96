/**
 * What is filled into a run: the parameters of a workflow and the values of a matrix
 * (docs/guides/workflows.md#parameters), and the references of a service
 * (docs/reference/service-fields.md#references).
 */

import type { Matrix, ParameterValues } from './task.ts';
import { stringifyJson } from './util/json-numbers.ts';

export const PARAMETER_PATTERN = '^[A-Za-z][A-Za-z0-9_]{0,63}$';

/** `${NAME}`, or its escape `$${NAME}`, as Compose writes them. */
const REFERENCE = /\$?\$\{(\w+)\}/g;
const isEscaped = (reference: string): boolean => reference.startsWith('$$');

/**
 * Replaces each `${NAME}`. A name that is missing from `values` is left alone, because it may be a
 * shell variable.
 */
export const fillText = (text: string, values: ParameterValues): string =>
  text.replace(REFERENCE, (reference, name: string) => {
    if (!Object.hasOwn(values, name)) return reference;
    return isEscaped(reference) ? reference.slice(1) : (values[name] as string);
  });

/** The name in each `${NAME}` of a text. */
export function listReferences(text: string): string[] {
  const matches = [...text.matchAll(REFERENCE)].filter(([reference]) => !isEscaped(reference));
  return matches.map(([, name]) => name as string);
}

/** The fields of a `run` that are lists of words. */
export const COMMAND_FIELDS = ['argv', 'entrypoint', 'command'] as const;

export type FillableRun = { readonly image?: string; readonly env?: ParameterValues } & {
  readonly [Field in (typeof COMMAND_FIELDS)[number]]?: readonly string[] | null;
};

/** Converts the words of a run's commands, and the values of its variables. */
export function mapRunTexts<Run extends FillableRun>(
  run: Run,
  fill: (text: string) => string,
): Run {
  const env = Object.entries(run.env ?? {}).map(([name, text]) => [name, fill(text)]);
  const commands = COMMAND_FIELDS.flatMap((field) =>
    run[field] == null ? [] : [[field, run[field].map(fill)]],
  );
  return { ...run, ...Object.fromEntries(commands), env: Object.fromEntries(env) };
}

/** Fills in the image, commands and variables of a run, and adds the values as variables. */
export function fillRun<Run extends FillableRun>(run: Run, values: ParameterValues): Run {
  const filled = mapRunTexts(run, (text) => fillText(text, values));
  return {
    ...filled,
    ...(run.image !== undefined && { image: fillText(run.image, values) }),
    env: { ...values, ...filled.env },
  };
}

/** A reference of a service, such as `${ports.http}`, or its escape `$${ports.http}`. */
export const SERVICE_REFERENCE = /\$?\$\{((?:ports|services|files|volumes)\.[\w.-]*)\}/g;

/**
 * Whether a path begins with `${volumes.NAME}`. A preflight has no volumes, so it cannot check such
 * a path.
 */
export const isInVolume = (path: string): boolean => path.startsWith(`\${volumes.`);

/** Replaces the references in a service's text, except those for which `resolve` has no value. */
export const fillReferences = (
  text: string,
  resolve: (name: string) => string | undefined,
): string =>
  text.replace(SERVICE_REFERENCE, (reference, name: string) =>
    isEscaped(reference) ? reference.slice(1) : (resolve(name) ?? reference),
  );

/**
 * The parameter values of the array element with this index. From one element to the next, the last
 * parameter of the matrix changes fastest.
 */
export function getCombination(matrix: Matrix, index: number): ParameterValues {
  const combination: [name: string, value: string][] = [];
  // The number of consecutive elements that have the same value of the current parameter.
  let stride = countCombinations(matrix);
  for (const [name, values] of Object.entries(matrix)) {
    stride /= values.length;
    const position = Math.floor(index / stride) % values.length;
    combination.push([name, values[position] as string]);
  }
  return Object.fromEntries(combination);
}

export const countCombinations = (matrix: Matrix): number =>
  Object.values(matrix).reduce((count, values) => count * values.length, 1);

/** A JSON value as a program gets it in a variable: a string as it is, anything else as JSON. */
export const toVariableText = (value: unknown): string =>
  typeof value === 'string' ? value : stringifyJson(value);

/** The variables that tell a program which member or element it is. */
export const toMemberVariables = (task: {
  readonly workflowId?: string;
  readonly member?: string;
  readonly arrayIndex?: number;
  readonly arraySize?: number;
}) => ({
  ...(task.workflowId !== undefined && {
    QUORATE_WORKFLOW_ID: task.workflowId,
    QUORATE_WORKFLOW_MEMBER: `${task.member}`,
  }),
  ...(task.arrayIndex !== undefined && {
    QUORATE_ARRAY_INDEX: String(task.arrayIndex),
    QUORATE_ARRAY_SIZE: String(task.arraySize),
  }),
});
