/*
 * Suppose that curl submits the input `{"42": 1.0, "7": 0.5}` for a Python handler. If the parsed
 * request were written again, the handler would get `{"7": 0.5, "42": 1}`. So such an input is
 * replaced by a `payload` with its own text, which is what the SDKs send.
 */
import { MAX_JSON_DEPTH } from '../model/task.js';
import { stringifyJson } from '../model/util/json-numbers.js';
import { compactJson, listItemTexts, readFieldText } from '../model/util/json-text.js';
import { inputOf, nestsDeeper } from './payload.js';

/** The parts of a request that lead to inputs. The request has not been validated yet. */
interface Request {
  readonly task?: Request;
  readonly workflow?: { readonly tasks?: unknown };
  readonly tasks?: unknown;
  readonly run?: { readonly type?: unknown; input?: unknown; payload?: unknown };
  readonly array?: { inputs?: unknown; payloads?: unknown };
}

/** Matches a key that JavaScript would move, and a float that it might write as an integer. */
const CHANGED_BY_PARSING = /"\d+"\s*:|[:[,]\s*-?\d+(?:\.0+|(?:\.\d+)?[eE][+-]?\d+)\s*[,\]}]/;

/** Changes `request`, which is the parsed `text` of a task, a list, a workflow or a schedule. */
export function keepInputTexts(request: unknown, text: string): void {
  if (!CHANGED_BY_PARSING.test(text)) return;
  if (Array.isArray(request)) {
    keepInTasks(request, text);
    return;
  }

  const { task, tasks, workflow } = request as Request;
  if (Array.isArray(tasks)) keepInTasks(tasks, readText(text, 'tasks'));
  else if (Array.isArray(workflow?.tasks))
    keepInTasks(workflow.tasks, readText(readText(text, 'workflow'), 'tasks'));
  else if (task !== undefined) keepInTask(task, readText(text, 'task'));
  else keepInTask(request as Request, text);
}

function keepInTasks(tasks: readonly Request[], text: string): void {
  for (const [index, item] of listItemTexts(text).entries()) keepInTask(tasks[index], item);
}

function keepInTask(task: Request | null | undefined, text: string): void {
  const { run, array } = task ?? {};
  if (run?.type !== 'handler' || !CHANGED_BY_PARSING.test(text)) return;
  if (run.input != null) keepInputText(run, readText(readText(text, 'run'), 'input'));

  const inputs = array?.inputs;
  if (!array || !Array.isArray(inputs) || array.payloads !== undefined) return;
  const texts = listItemTexts(readText(readText(text, 'array'), 'inputs'));
  if (!texts.every((item, index) => isValid(inputs[index], item))) return;
  array.payloads = texts.map(compactJson);
  delete array.inputs;
}

/** Changes a handler's `run`, whose `input` is the parsed `text`. */
export function keepInputText(run: NonNullable<Request['run']>, text: string): void {
  if (run.payload !== undefined || !isValid(run.input, text)) return;

  const payload = compactJson(text);
  if (payload === stringifyJson(run.input)) return;
  run.payload = payload;
  delete run.input;
}

/** An invalid input stays in its field, because validation does not look into a payload. */
const isValid = (input: unknown, text: string): boolean =>
  input === null || (!nestsDeeper(input, MAX_JSON_DEPTH) && inputOf({ payload: text }) !== null);

const readText = (object: string, name: string): string => readFieldText(object, name) ?? '';
