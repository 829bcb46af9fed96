/** The text of the form that submits a task, and its conversions from a task and to a request. */
import { HIDDEN } from '../../../model/access.js';
import { formatExactDuration } from '../../../model/durations.js';
import { parsePayload, stringifyJson } from '../../../model/json-numbers.js';
import type { Run } from '../../../model/model.js';
import { lacking, type Rows } from '../../../model/options/option.js';
import { ROWS_BY_RUN_TYPE } from '../../../model/options/run.js';
import { REQUEST_ROWS } from '../../../model/options/task.js';
import { formatWords, parseWords } from '../../../protocol/run-text.js';
import type { TaskRequest, TaskView } from '../../../protocol/schemas/tasks.js';
import { ApiError } from '../../api.js';
import { toNumberOrText } from '../../components/form.js';

export const EMPTY_DRAFT = {
  type: 'handler',
  name: '',
  input: '',
  image: '',
  command: '',
  queue: '',
  priority: '',
  maxAttempts: '',
  timeout: '',
  delay: '',
  unique: '',
  id: '',
  /** A JSON object with all options that have no field. */
  more: '',
};
export type Draft = typeof EMPTY_DRAFT;

/** A longer input would make the browser slow to type in. */
const MAX_EDITED_CHARS = 200_000;

/** The options that differ from their defaults, and those that the queue could replace. */
const pickOptions = (rows: Rows, view: object): Record<string, unknown> =>
  Object.fromEntries(
    Object.entries(view).filter(([name, value]) => {
      const row = rows[name];
      if (row === undefined) return false;
      return (
        row.traits.includes('queueDefault') || JSON.stringify(value) !== JSON.stringify(row.default)
      );
    }),
  );

/**
 * Returns a draft for a copy of the task, without the task's dates, delay and dependencies. If the
 * input is binary or too large to edit, the draft leaves it out, and `kept` holds the original run.
 */
export function toDraft(task: TaskView): { readonly draft: Draft; readonly kept: Run | null } {
  const run = task.run as Run;
  const { schedule: _, ...ownLabels } = task.labels;
  const { key = '', ...unique } = task.unique ?? {};
  const labels = task.scheduleId === undefined ? task.labels : ownLabels;
  const options = pickOptions(lacking(REQUEST_ROWS, 'time'), { ...task, labels, delay: 0 });
  const { queue: _queue, priority, maxAttempts, timeout: _timeout, ...more } = options;

  const draft = {
    ...EMPTY_DRAFT,
    type: run.type,
    queue: task.queue,
    priority: String(priority),
    maxAttempts: String(maxAttempts),
    timeout: formatExactDuration(task.timeout),
    unique: key,
  };
  if (key !== '') more['unique'] = unique;

  if (run.type === 'handler') {
    const input = run.input === null ? '' : stringifyJson(run.input, 2);
    const isKept = run.payload !== undefined || input.length > MAX_EDITED_CHARS;
    return {
      draft: { ...draft, name: run.name, input: isKept ? '' : input, more: stringifyJson(more, 2) },
      kept: isKept ? run : null,
    };
  }

  const { command = [], ...runOptions } = pickOptions(ROWS_BY_RUN_TYPE[run.type], run);
  draft.command = formatWords(run.type === 'exec' ? run.argv : (command as string[]));
  draft.image = run.type === 'container' ? run.image : '';
  draft.more = stringifyJson({ run: runOptions, ...more }, 2);
  return { draft, kept: null };
}

/** An error that the form has found itself, in the same shape as an error from a manager. */
export const invalid = (path: readonly string[], reason: string): ApiError =>
  new ApiError('invalidRequest', reason, { path, reason });

function parseField<Value>(path: readonly string[], parse: () => Value): Value {
  try {
    return parse();
  } catch (error) {
    throw invalid(path, (error as Error).message);
  }
}

export function parseJson(text: string): unknown {
  JSON.parse(text, (_, value) => {
    // JSON.stringify would turn an infinite number into null.
    if (value === Infinity || value === -Infinity)
      throw new Error('a number is too large for JSON: write it as a string');
    return value;
  });
  return parsePayload(text);
}

function toRun({ type, name, input, image, command }: Draft, kept: Run | null): object {
  if (type !== 'handler') {
    const words = parseField(['run', 'command'], () => parseWords(command));
    if (type === 'exec' && words.length === 0) throw invalid(['run', 'argv'], 'name a program');
    return type === 'exec' ? { type, argv: words } : { type, image: image.trim(), command: words };
  }
  if (name.trim() === '') throw invalid(['run', 'name'], 'name a handler');
  if (input.trim() === '') return { ...kept, type, name: name.trim() };
  return { type, name: name.trim(), input: parseField(['run', 'input'], () => parseJson(input)) };
}

/** Throws ApiError if the draft cannot be turned into a request. The manager validates the rest. */
export function toRequest(draft: Draft, kept: Run | null): TaskRequest {
  const run = toRun(draft, kept);

  const more = parseField(['more'], () => parseJson(draft.more.trim() || '{}')) as {
    readonly run?: { readonly env?: object };
    readonly unique?: object;
  } | null;
  if (typeof more !== 'object' || more === null || Array.isArray(more))
    throw invalid(['more'], 'write a JSON object, such as {"labels": {"team": "web"}}');
  const [hidden] = Object.entries(more.run?.env ?? {}).find(([, value]) => value === HIDDEN) ?? [];
  if (hidden !== undefined)
    throw invalid(['run', 'env', hidden], 'your token cannot read this value: enter or remove it');

  const request: Record<string, unknown> = { ...more, run: { ...more.run, ...run } };
  for (const name of ['id', 'queue'] as const)
    if (draft[name].trim() !== '') request[name] = draft[name].trim();
  for (const name of ['priority', 'maxAttempts', 'timeout', 'delay'] as const)
    if (draft[name].trim() !== '') request[name] = toNumberOrText(draft[name]);
  if (draft.unique !== '') request['unique'] = { ...more.unique, key: draft.unique };
  else if (typeof more.unique === 'object' && !('key' in (more.unique ?? {})))
    request['unique'] = undefined;

  return request as TaskRequest;
}
