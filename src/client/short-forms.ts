/**
 * Rewrites the short forms that people write into the one form that the HTTP API takes and returns.
 * The SDK and the files of the command line share these rules, and _options.py has them for Python.
 *
 * - In a task, `{ name, input }` becomes `{ run: { type: 'handler', name, input } }`.
 * - In a task, `run: ['echo', 'hi']` becomes `run: { type: 'exec', argv: ['echo', 'hi'] }`.
 * - In a service, its `beforeRollout` and its `healthCheck`, `run` becomes `command`.
 *
 * Everything else is passed on as it is, for the manager to check.
 */
import { type FieldPath, fieldError } from '../protocol/errors.ts';
import type { TaskRequest } from '../protocol/schemas/task-requests.ts';

export type Fields = Readonly<Record<string, unknown>>;

export const COMMAND_EXAMPLE = '[program, argument, ...]';

/** A service has these fields beside `run`, so people try the same in a task. */
const FIELDS_OF_RUN = [
  ['image', "run: { type: 'container', image, command }"],
  ['env', "run: { type: 'exec', argv, env }"],
  ['cwd', "run: { type: 'exec', argv, cwd }"],
  ['collect', "run: { type: 'exec', argv, collect }"],
] as const;

export const isFields = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Converts each field of a map. Any other value is returned unchanged. */
export const mapFields = (
  value: unknown,
  convert: (field: unknown, key: string) => unknown,
): unknown =>
  isFields(value)
    ? Object.fromEntries(Object.entries(value).map(([key, field]) => [key, convert(field, key)]))
    : value;

/** Returns a task in the form of the API. Throws `invalidRequest`, with `path` before the field. */
export function expandTask(task: unknown, path: FieldPath = []): TaskRequest {
  if (!isFields(task)) return task as TaskRequest;
  checkTaskForm(task, path);

  const { run } = task;
  if (Array.isArray(run)) return { ...task, run: { type: 'exec', argv: run } };
  if (run !== undefined) return task as TaskRequest;

  const { name, input, ...options } = task;
  const handler = { type: 'handler', name, ...(input !== undefined && { input }) };
  return Object.assign(options, { run: handler }) as TaskRequest;
}

/** The manager does not know the short forms, so it could not explain these mistakes. */
function checkTaskForm(task: Fields, path: FieldPath): void {
  const { name, input, run } = task;
  const refuse = (field: string, reason: string) =>
    fieldError([...path, field], reason, path.length === 0 ? 'task' : '');

  // BullMQ and pg-boss use this name.
  if (task['data'] !== undefined) throw refuse('data', 'unknown field; did you mean input?');

  if (run === undefined) {
    if (name !== undefined) return;
    const advice = `write ${COMMAND_EXAMPLE}, or give a handler's name instead`;
    throw refuse('run', `is missing: ${advice}. The task has: ${Object.keys(task).join(', ')}`);
  }

  if (name !== undefined)
    throw refuse('name', 'a task has the name of a handler or a run, not both. Did you mean id?');
  if (input !== undefined) throw refuse('input', 'it belongs beside the name of a handler');
  if (typeof run === 'string' || (Array.isArray(run) && run.length === 0))
    throw refuse('run', `expected a list of words: write ${COMMAND_EXAMPLE}`);

  if (!Array.isArray(run)) return;
  for (const [field, longForm] of FIELDS_OF_RUN)
    if (task[field] !== undefined) throw refuse(field, `it belongs inside run: write ${longForm}`);
}

/** Converts each task in a workflow, in a schedule, or in the schedules of a manifest. */
export function mapTasks(
  body: unknown,
  convert: (task: TaskRequest, path: FieldPath) => TaskRequest,
  path: FieldPath = [],
): unknown {
  return mapFields(body, (field, key) => {
    if (field === undefined) return field;
    if (key === 'task') return convert(field as TaskRequest, [...path, key]);
    if (key === 'tasks' && Array.isArray(field))
      return field.map((task, index) => convert(task, [...path, key, index]));
    if (key === 'workflow') return mapTasks(field, convert, [...path, key]);
    if (key !== 'schedules') return field;
    return mapFields(field, (schedule, id) => mapTasks(schedule, convert, [...path, key, id]));
  });
}

/** Returns a workflow, schedule or manifest in the form of the API. Throws `invalidRequest`. */
export function expandDefinition<Expanded>(definition: unknown): Expanded {
  return mapFields(mapTasks(definition, expandTask), (field, key) =>
    key === 'services'
      ? mapFields(field, (service, id) => expandService(service, [key, id]))
      : field,
  ) as Expanded;
}

function expandService(service: unknown, path: FieldPath): unknown {
  return mapFields(renameRunToCommand(service, path), (field, key) =>
    key === 'beforeRollout' || key === 'healthCheck'
      ? renameRunToCommand(field, [...path, key])
      : field,
  );
}

function renameRunToCommand(fields: unknown, path: FieldPath): unknown {
  if (!isFields(fields) || fields['run'] === undefined) return fields;

  const { run, ...rest } = fields;
  if (rest['command'] !== undefined)
    throw fieldError([...path, 'run'], 'command is another name for it: remove one of them', '');
  if (!Array.isArray(run))
    throw fieldError([...path, 'run'], `a service runs a command: write ${COMMAND_EXAMPLE}`, '');
  return { ...rest, command: run };
}
