/**
 * Checks references such as `${region}`, whose values come from the parameters of a workflow or
 * from the matrix of an array.
 */

import { MAX_KEY_CHARS } from '../../model/options/task.ts';
import type { ParameterValues } from '../../model/task.ts';
import {
  COMMAND_FIELDS,
  type FillableRun,
  fillText,
  listReferences,
} from '../../model/workflow-parameters.ts';
import type { FieldPath, FieldProblem } from '../../protocol/errors.ts';
import { validateImageName } from '../../protocol/image-name.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';

/** Matches values that a shell would not split, expand or run. */
const PLAIN_VALUE = /^[\p{L}\p{N}_@%+=:,./-]*$/u;
/** The most characters that values may add to one run. */
const MAX_FILLED_CHARS = 32_768;

/** Checks the image, and each `${NAME}` with all values that it can have. Null if all is well. */
export function validateReferences(
  request: TaskRequest,
  parameters: ParameterValues = {},
): FieldProblem | null {
  const run = request.run as FillableRun;
  const { matrix = {} } = request.array ?? {};
  const choices = new Map<string, readonly string[]>([
    ...Object.entries(parameters).map(([name, value]) => [name, [value]] as const),
    ...Object.entries(matrix),
  ]);

  const problem = choices.size > 0 ? validateTexts(run, choices) : null;
  if (problem !== null) return problem;
  return run.image === undefined ? null : validateImage(run.image, choices);
}

/** Checks the command and the environment. `choices` has the possible values of each name. */
function validateTexts(
  run: FillableRun,
  choices: ReadonlyMap<string, readonly string[]>,
): FieldProblem | null {
  const texts: [FieldPath, string][] = [];
  for (const field of COMMAND_FIELDS) {
    for (const [index, word] of (run[field] ?? []).entries()) texts.push([[field, index], word]);
  }
  for (const [name, text] of Object.entries(run.env ?? {})) texts.push([['env', name], text]);

  let chars = 0;
  for (const [path, text] of texts) {
    for (const name of listReferences(text)) {
      const values = choices.get(name) ?? [];
      // An empty value counts too, which bounds the work here.
      if (values.length > 0) chars += Math.max(1, ...values.map(({ length }) => length));
      if (chars > MAX_FILLED_CHARS)
        return {
          path: ['run', ...path],
          reason: `values would add more than ${MAX_FILLED_CHARS} characters to the task: read them from the environment, as $${name}`,
        };

      // Any value is safe in the environment. In a command, it could reach a shell.
      if (path[0] === 'env') continue;
      const unsafe = values.find((value) => !PLAIN_VALUE.test(value));
      if (unsafe !== undefined)
        return {
          path: ['run', ...path],
          reason: `${name} is ${JSON.stringify(unsafe.slice(0, 100))}, which a shell could take for code: read it from the environment, as in [sh, -c, 'echo "$${name}"']`,
        };
    }
  }
  return null;
}

/**
 * Checks the image name once with each value, while the other variables have their first values.
 */
function validateImage(
  image: string,
  choices: ReadonlyMap<string, readonly string[]>,
): FieldProblem | null {
  const names = [...new Set(listReferences(image))].filter((name) => choices.has(name));
  // A variable with an empty list of values gets a placeholder that is valid in any image name.
  const first = Object.fromEntries(names.map((name) => [name, choices.get(name)?.[0] ?? 'x']));
  const others = names.flatMap((name) =>
    (choices.get(name) ?? []).slice(1).map((value) => ({ ...first, [name]: value })),
  );

  for (const values of [first, ...others]) {
    const reason = validateImageName(fillText(image, values));
    if (reason !== null) return { path: ['run', 'image'], reason };
  }
  return null;
}

/**
 * Fills the parameters into a unique key. Unlike the task's `run`, the key cannot be filled in
 * later, because the manager needs it at the time of the submit.
 */
export function fillKey<Owner extends Pick<TaskRequest, 'unique'>>(
  owner: Owner,
  parameters: ParameterValues | undefined,
  reject: (reason: string) => Error,
): Owner {
  const { unique } = owner;
  if (unique == null || parameters === undefined) return owner;

  const given = typeof unique === 'string' ? { key: unique } : unique;
  const unknown = listReferences(given.key).find((name) => !Object.hasOwn(parameters, name));
  if (unknown !== undefined) throw reject(`${unknown} is not one of the parameters`);

  const key = fillText(given.key, parameters);
  if (key.length === 0 || key.length > MAX_KEY_CHARS)
    throw reject(`with its parameters it must have 1 to ${MAX_KEY_CHARS} characters`);
  return { ...owner, unique: { ...given, key } };
}
