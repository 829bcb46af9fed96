/*
 * A *draft* holds the text of each field in the form that submits a task. `toDraft` fills the form
 * from an existing task, and `toRequest` turns the form into a request. Common options have their
 * own fields, and the user edits all other options as JSON in the field `more`.
 */
import type { Run } from '../../../model/task.ts';
import { copyOptions, copyRunOptions } from '../../../model/tasks/copy.ts';
import { formatExactDuration } from '../../../model/text/durations.ts';
import { parsePayload, stringifyJson } from '../../../model/util/json-numbers.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { formatWords, parseWords } from '../../../protocol/text/run.ts';
import { invalid } from '../../api.ts';
import { toDuration, toNumberOrText } from '../../components/form.tsx';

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

/**
 * Returns a draft for a copy of the task, without the task's dates, delay and dependencies. If the
 * input is binary or too large to edit, the draft leaves it out, and `originalRun` is set.
 */
export function toDraft(task: TaskView): {
  readonly draft: Draft;
  readonly originalRun: Run | null;
} {
  const run = task.run as Run;

  // These four options and the unique key have their own fields. The rest goes into `more`.
  const {
    queue: _queue,
    priority,
    maxAttempts,
    timeout: _timeout,
    unique,
    ...more
  } = copyOptions(task);

  const draft = {
    ...EMPTY_DRAFT,
    type: run.type,
    queue: task.queue,
    priority: String(priority),
    maxAttempts: String(maxAttempts),
    timeout: formatExactDuration(task.timeout),
    unique: unique?.key ?? '',
  };

  if (run.type === 'handler') {
    const input = run.input === null ? '' : stringifyJson(run.input, 2);
    const isKept = run.payload !== undefined || input.length > MAX_EDITED_CHARS;
    return {
      draft: { ...draft, name: run.name, input: isKept ? '' : input, more: stringifyJson(more, 2) },
      originalRun: isKept ? run : null,
    };
  }

  // The leader gives the copy its files.
  const { command = [], archiveSha256: _, ...runOptions } = copyRunOptions(run);
  draft.command = formatWords(run.type === 'exec' ? run.argv : (command as string[]));
  draft.image = run.type === 'container' ? run.image : '';
  draft.more = stringifyJson({ run: runOptions, ...more }, 2);
  return { draft, originalRun: null };
}

function parseField<Value>(path: readonly string[], parse: () => Value): Value {
  try {
    return parse();
  } catch (error) {
    throw invalid(path, (error as Error).message);
  }
}

export function parseJson(text: string): unknown {
  let hasHugeNumber = false;
  try {
    // The first pass only checks the text.
    JSON.parse(text, (_, value) => {
      hasHugeNumber ||= value === Infinity || value === -Infinity;
      return value;
    });
  } catch (error) {
    // Browsers word this error differently, and only its position helps the user.
    const [position] = /line \d+ column \d+/.exec((error as Error).message) ?? [];
    const where = position === undefined ? '' : ` at ${position}`;
    throw new Error(`this is not valid JSON${where}: put a text in double quotes, such as "yes"`);
  }

  // JSON.stringify would turn an infinite number into null.
  if (hasHugeNumber) throw new Error('a number is too large for JSON: write it as a string');
  return parsePayload(text);
}

function toRun({ type, name, input, image, command }: Draft, originalRun: Run | null): object {
  if (type !== 'handler') {
    const words = parseField(['run', 'command'], () => parseWords(command));
    if (type !== 'exec') return { type, image: image.trim(), command: words };
    if (words.length === 0) throw invalid(['run', 'argv'], 'name a program');
    return { type, argv: words };
  }

  if (name.trim() === '') throw invalid(['run', 'name'], 'name a handler');
  if (input.trim() === '') return { ...originalRun, type, name: name.trim() };
  return { type, name: name.trim(), input: parseField(['run', 'input'], () => parseJson(input)) };
}

interface MoreOptions {
  readonly run?: object;
  readonly unique?: object;
}

function parseMoreOptions(text: string): MoreOptions {
  const more = parseField(['more'], () => parseJson(text.trim() || '{}')) as MoreOptions;
  const isObject = typeof more === 'object' && more !== null && !Array.isArray(more);
  if (!isObject)
    throw invalid(['more'], 'write a JSON object, such as {"labels": {"team": "web"}}');
  return more;
}

/** Throws ApiError if the draft cannot be turned into a request. The manager validates the rest. */
export function toRequest(draft: Draft, originalRun: Run | null): TaskRequest {
  const run = toRun(draft, originalRun);
  const more = parseMoreOptions(draft.more);

  const request: Record<string, unknown> = { ...more, run: { ...more.run, ...run } };
  for (const name of ['id', 'queue'] as const) {
    if (draft[name].trim() !== '') request[name] = draft[name].trim();
  }
  for (const name of ['priority', 'maxAttempts'] as const) {
    if (draft[name].trim() !== '') request[name] = toNumberOrText(draft[name]);
  }
  for (const name of ['timeout', 'delay'] as const) {
    if (draft[name].trim() !== '') request[name] = toDuration([name], draft[name]);
  }
  if (draft.unique !== '') request['unique'] = { ...more.unique, key: draft.unique };

  return request as TaskRequest;
}
