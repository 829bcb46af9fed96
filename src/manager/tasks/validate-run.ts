/**
 * Checks the rules for a task's `run` that the schema cannot express, so that an invalid task is
 * rejected when it is submitted, instead of failing on a worker.
 */

import type { FieldPath, FieldProblem } from '../../protocol/errors.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';

export function validateRun({ run, secrets = [] }: TaskRequest): FieldProblem | null {
  const invalid = (path: FieldPath, reason: string) => ({ path: ['run', ...path], reason });
  if (run.type === 'handler')
    return run.payload !== undefined && run.input != null
      ? invalid(['payload'], 'input is given too: remove one of them')
      : null;

  const withNul = findNul(run);
  if (withNul !== null)
    return invalid(withNul, 'it contains a NUL character, which cannot be passed to a program');

  const twice = secrets.find((name) => Object.hasOwn(run.env ?? {}, name));
  if (twice !== undefined)
    return invalid(
      ['env', twice],
      'secrets has this name too, and a variable can have only one value: remove one of them',
    );

  if (run.type === 'exec')
    return run.argv[0] === ''
      ? invalid(['argv', 0], 'it is empty: give the name of the program')
      : null;

  if (run.entrypoint?.[0] === '')
    return invalid(['entrypoint', 0], 'it is empty: name a program, or give [] for no entry point');
  const targets = (run.mounts ?? []).map(({ target }) => target);
  const index = targets.findIndex((target, at) => targets.indexOf(target) !== at);
  return index < 0 ? null : invalid(['mounts', index], `two have the target ${targets[index]}`);
}

/** The path of the first text with a NUL character, or null. */
function findNul(value: unknown): FieldPath | null {
  if (typeof value !== 'object')
    return typeof value === 'string' && value.includes('\0') ? [] : null;
  for (const key in value) {
    const path = findNul(value[key as keyof object]);
    if (path !== null) return [Array.isArray(value) ? Number(key) : key, ...path];
  }
  return null;
}
