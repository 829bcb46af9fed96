/**
 * Keeps the inputs in a definition file as they were written. Parsing turns `{42: 1.0, 7: 0.5}` into
 * `{"7": 0.5, "42": 1}`, so a Python handler would get an integer, and the keys in another order.
 * Such an input is therefore written as JSON again, with the spelling and the order of the file.
 */
import { type Fields, isFields } from '../../../client/short-forms.ts';
import { stringifyJson } from '../../../model/util/json-numbers.ts';
import type { FieldPath } from '../../../protocol/errors.ts';
import { keepElementTexts, keepInputText } from '../../../shared/input-texts.ts';
import { isScalar, type YamlFile } from '../../../terminal/yaml.ts';
import type { DefinitionSource } from './definition-source.ts';

/** Changes `content`, which has the form of the API, but has not been validated yet. */
export function keepWrittenInputs(content: Fields, source: DefinitionSource): void {
  const write = (value: unknown, path: FieldPath): string =>
    toJsonText(value, source.find(path).node, source.yaml);

  for (const [task, path] of listTasks(content)) {
    if (!isFields(task) || !isFields(task['run'])) continue;
    const { run, array } = task;

    if (run['type'] === 'handler' && run['input'] != null)
      keepInputText(run, write(run['input'], [...path, 'run', 'input']));
    if (isFields(array) && Array.isArray(array['inputs']))
      keepElementTexts(task, write(array['inputs'], [...path, 'array', 'inputs']));
  }
}

function* listTasks(content: Fields): Generator<readonly [task: unknown, path: FieldPath]> {
  yield* listMembers(content, []);

  const { schedules } = content;
  for (const [id, schedule] of Object.entries(isFields(schedules) ? schedules : {})) {
    if (!isFields(schedule)) continue;
    yield [schedule['task'], ['schedules', id, 'task']];
    yield* listMembers(schedule['workflow'], ['schedules', id, 'workflow']);
  }
}

function listMembers(workflow: unknown, path: FieldPath): (readonly [unknown, FieldPath])[] {
  const tasks = isFields(workflow) ? workflow['tasks'] : null;
  return Array.isArray(tasks) ? tasks.map((task, index) => [task, [...path, 'tasks', index]]) : [];
}

/** `value` differs from the content of `node` only in its texts, whose variables have been filled. */
function toJsonText(value: unknown, node: unknown, yaml: YamlFile): string {
  const writeEntry = (entry: unknown, key: string | number): string =>
    toJsonText(entry, yaml.findEntry(node, key)?.node, yaml);

  if (Array.isArray(value)) return `[${value.map(writeEntry).join()}]`;
  if (isFields(value)) {
    const fields = yaml
      .listKeys(node)
      .map((key) => `${JSON.stringify(key)}:${writeEntry(value[key], key)}`);
    return `{${fields.join()}}`;
  }

  if (typeof value === 'bigint') return String(value);

  // The parser gives a bigint for every integer, so a number is a float.
  const isFloat = isScalar(node) && typeof node.value === 'number';
  return (isFloat ? toJsonFloat(node.source ?? '') : null) ?? stringifyJson(value);
}

/** YAML also allows `+1.5`, `01.5`, `.5` and `1.`. Returns null for the forms of YAML 1.1. */
function toJsonFloat(written: string): string | null {
  const match = /^(?:\+|(-))?0*(\d*)(\.\d*)?([eE][+-]?\d+)?$/.exec(written);
  if (match === null) return null;

  const [, sign = '', whole, fraction = '', exponent = ''] = match;
  return `${sign}${whole || '0'}${fraction === '.' ? '.0' : fraction}${exponent}`;
}
