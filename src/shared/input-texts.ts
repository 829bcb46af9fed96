/*
 * Suppose that curl submits the input `{"42": 1.0, "7": 0.5}` for a Python handler. If the parsed
 * request were written again, the handler would get `{"7": 0.5, "42": 1}`. So such an input is
 * replaced by a `payload` with its own text, which is what the SDKs send.
 */
import { MAX_JSON_DEPTH } from '../model/task.ts';
import { stringifyJson } from '../model/util/json-numbers.ts';
import { compactJson, listItemTexts, readFieldText } from '../model/util/json-text.ts';
import { nestsDeeper } from './payload.ts';
import { inputOf } from './payload-queries.ts';

/** The parts of a request that lead to inputs. The request has not been validated yet. */
interface Request {
  readonly task?: Request;
  readonly workflow?: { readonly tasks?: unknown };
  readonly tasks?: unknown;
  readonly run?: { readonly type?: unknown; input?: unknown; payload?: unknown };
  readonly array?: { inputs?: unknown; payloads?: unknown };
}

/** Matches a key that JavaScript would move, and a float that it might write differently. */
const CHANGED_BY_PARSING = /"\d+"\s*:|[:[,]\s*-?\d+(?:\.\d*0|(?:\.\d+)?[eE][+-]?\d+)\s*[,\]}]/;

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
  if (!task?.run || !CHANGED_BY_PARSING.test(text)) return;

  if (task.run.type === 'handler' && task.run.input != null)
    keepInputText(task.run, readText(readText(text, 'run'), 'input'));
  keepArrayTexts(task, text);
}

/** Changes the array of a task, if the task has one. `text` is the whole task. */
export function keepArrayTexts(task: Request, text: string): void {
  if (Array.isArray(task.array?.inputs))
    keepElementTexts(task, readText(readText(text, 'array'), 'inputs'));
}

/** Changes the array of a task, whose `inputs` are the parsed `list`. */
export function keepElementTexts({ run, array }: Request, list: string): void {
  const inputs = array?.inputs;
  if (!array || !Array.isArray(inputs) || array.payloads !== undefined) return;

  const texts = listItemTexts(list).map(compactJson);
  if (!texts.every((text, index) => isValid(inputs[index], text))) return;
  if (texts.every((text, index) => text === stringifyJson(inputs[index]))) return;

  if (run?.type === 'handler') {
    array.payloads = texts;
    delete array.inputs;
  } else {
    // A program gets its input in a variable, where `3.10` and `3.1` are different texts.
    array.inputs = inputs.map((input, index) => (typeof input === 'string' ? input : texts[index]));
  }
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
