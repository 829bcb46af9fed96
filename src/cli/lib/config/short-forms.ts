/**
 * Rewrites the short forms of a definition file (definition-file.ts) into the forms of the API:
 *
 * - `run: echo hello` becomes `run: ['echo', 'hello']`, which client/short-forms.ts then expands.
 * - Where the API needs a text, `DEBUG: true` becomes `DEBUG: 'true'`.
 * - Fields that begin with `x-` are dropped.
 *
 * The conversion walks through the whole file. A `path` is the list of the keys that lead to a
 * value, such as `['services', 'web', 'files', 0, 'mode']`.
 */
import {
  COMMAND_EXAMPLE,
  expandDefinition,
  type Fields,
  isFields,
  mapFields,
} from '../../../client/short-forms.ts';
import { type FieldPath, QuorateError } from '../../../protocol/errors.ts';
import { isScalar } from '../../../terminal/yaml.ts';
import type { DefinitionSource } from './definition-source.ts';
import { COMMAND_FIELDS, SECTIONS, TEXT_MAPS } from './fields.ts';
import { findDeferred } from './variables.ts';

/** The commands of a volume's backup, which are lists of words. */
const BACKUP_COMMANDS = ['dump', 'restore', 'ready'];
/** Maps whose keys the user chooses, so that a key such as `run` has no special meaning there. */
const DATA_FIELDS = ['input', 'devices'];
/** A line that a shell would only split at its spaces. `A=1 program` would set a variable. */
const PLAIN_WORDS = /^(?!\w+\+?=)[\p{L}\p{N}_@%+=:,./ \t-]*$/u;
/**
 * A variable in a command line. The line is split before variables are filled in, so a value with
 * spaces never adds a word.
 */
const VARIABLE = /\$\{[\w.:+?/@=,-]+\}/g;
const PARAMETER = /\$\{(\w+)\}/g;

const suggestShell = (line: string): string => `write [sh, -c, ${JSON.stringify(line)}]`;

/** As in Compose, a field that begins with `x-` is ignored, so that it can hold YAML anchors. */
const omitExtensions = (value: unknown): unknown =>
  isFields(value)
    ? Object.fromEntries(Object.entries(value).filter(([key]) => !key.startsWith('x-')))
    : value;

/** Matches a schedule's `task`, and an item of a workflow's `tasks`. */
function isTaskPath(path: FieldPath): boolean {
  // A service has no tasks, but its id may be `task`.
  if (path[0] === 'services') return false;
  return path.at(-1) === 'task' || path.at(-2) === 'tasks';
}

/** Whether the field is a text that may look like a number, as in `user: 1000` or `mode: 0640`. */
function takesText(parent: FieldPath, key: string): boolean {
  if (key === 'user' || key === 'username') return true;
  const [_section, _id, fieldOfDefinition] = parent;
  return fieldOfDefinition === 'files' && ['content', 'mode', 'owner'].includes(key);
}

/** A manifest is the file of `quorate apply`. It has variables, where a workflow has parameters. */
type FileKind = 'manifest' | 'workflow';

export class ShortForms {
  readonly #source: DefinitionSource;
  readonly #kind: FileKind;

  constructor(source: DefinitionSource, kind: FileKind) {
    this.#source = source;
    this.#kind = kind;
  }

  /** Returns the whole file without short forms. Throws UsageError. */
  expand(): Fields {
    const converted = mapFields(omitExtensions(this.#source.written), (field, name) => {
      if (!SECTIONS.includes(name)) return this.#convertField(field, [], name);
      return mapFields(field, (definition, id) =>
        this.#convert(omitExtensions(definition), [name, id]),
      );
    });

    try {
      return expandDefinition(converted);
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      throw this.#source.errorAt(error.path ?? [], error.reason);
    }
  }

  #convert(value: unknown, path: FieldPath): unknown {
    if (Array.isArray(value))
      return value.map((item, index) => this.#convert(item, [...path, index]));
    if (!isFields(value)) return value;

    // A task has no `command`. The error shows the `run` that the user has meant.
    if ('command' in value && isTaskPath(path)) {
      const words = this.#toWords(value['command'], [...path, 'command']);
      throw this.#source.errorAt([...path, 'command'], `write run: ${JSON.stringify(words)}`);
    }

    return mapFields(value, (field, key) => this.#convertField(field, path, key));
  }

  /** Each key has at most one rule, so the order of the rules does not matter. */
  #convertField(field: unknown, parent: FieldPath, key: string): unknown {
    const path = [...parent, key];
    const [section] = parent;
    if (section === 'services' && key === 'env_file')
      throw this.#source.errorAt(path, 'write envFile');

    if (DATA_FIELDS.includes(key)) return field;
    if (takesText(parent, key)) return this.#toTextUnlessNull(field, path);
    if (TEXT_MAPS.includes(key)) return this.#toTextMap(field, path);
    if (section === 'volumes' && BACKUP_COMMANDS.includes(key)) return this.#toTexts(field, path);
    if (COMMAND_FIELDS.includes(key)) return this.#convertCommand(field, path);
    if (key === 'parameters') return this.#convertParameters(field, path);
    if (key === 'matrix') return this.#convertMatrix(field, path);
    if (key === 'inputs') return this.#convertInputs(field, path);
    return this.#convert(field, path);
  }

  /** A command is a line, a list of words, or a map that already has the form of the API. */
  #convertCommand(command: unknown, path: FieldPath): unknown {
    return isFields(command) ? this.#convert(command, path) : this.#toWords(command, path);
  }

  /** Each parameter of a workflow is a text, or null if the file gives it no value. */
  #convertParameters(parameters: unknown, path: FieldPath): unknown {
    return mapFields(parameters, (value, name) =>
      value === null ? null : this.#toText(value, [...path, name]),
    );
  }

  /** The matrix of an array has a list of texts for each name, as in `node: [22, 24]`. */
  #convertMatrix(matrix: unknown, path: FieldPath): unknown {
    return mapFields(matrix, (values, name) => this.#toTexts(values, [...path, name]));
  }

  /** Converts `TASK.array.inputs`. A handler takes any JSON, but a program takes only texts. */
  #convertInputs(inputs: unknown, path: FieldPath): unknown {
    const taskPath = path.slice(0, -2);
    // Only a handler has a name, whether it is written beside `run` or within it.
    const isHandler = this.#source.find([...taskPath, 'run', 'name']).node !== undefined;
    return isHandler ? inputs : this.#toTexts(inputs, path);
  }

  #toWords(command: unknown, path: FieldPath): unknown[] {
    if (Array.isArray(command)) return this.#toTexts(command, path) as unknown[];

    const line = String(this.#toText(command, path)).trim();
    if (line === '' || command === null)
      throw this.#source.errorAt(path, `it has no command: write ${COMMAND_EXAMPLE}`);

    this.#checkNeedsNoShell(line, path);
    if (this.#kind === 'workflow') this.#checkParameters(line, path);
    return line.split(/\s+/);
  }

  /** Rejects a line with quotes, pipes or anything else that only a shell would understand. */
  #checkNeedsNoShell(line: string, path: FieldPath): void {
    const placeholder = this.#kind === 'manifest' ? VARIABLE : PARAMETER;
    if (!PLAIN_WORDS.test(line.replace(placeholder, '_')))
      throw this.#source.errorAt(
        path,
        `no shell reads this line: ${suggestShell(line)}, or its words as ${COMMAND_EXAMPLE}`,
      );
  }

  /** Rejects a line with a `${NAME}` that the workflow does not declare. */
  #checkParameters(line: string, path: FieldPath): void {
    // `findDeferred` expects the workflow inside a larger file, as in a schedule, so it is wrapped.
    const isParameter = findDeferred({ workflow: this.#source.written }, ['workflow', ...path]);
    for (const [, name = ''] of line.matchAll(PARAMETER)) {
      if (!isParameter(name))
        throw this.#source.errorAt(
          path,
          `${name} is not a parameter: add it to parameters and give --param ${name}=VALUE, or ${suggestShell(line)} to read it from the task's environment`,
        );
    }
  }

  #toTextMap(map: unknown, path: FieldPath): unknown {
    return mapFields(map, (value, name) => this.#toTextUnlessNull(value, [...path, name]));
  }

  /** `null` and `~` could mean no value, an empty text, or that word. `NAME:` is an empty text. */
  #toTextUnlessNull(value: unknown, path: FieldPath): unknown {
    const text = this.#toText(value, path);
    if (value !== null || text === '') return text;
    throw this.#source.errorAt(
      path,
      'it is null: leave it out, or write a text in quotes, such as ""',
    );
  }

  #toTexts(list: unknown, path: FieldPath): unknown {
    if (!Array.isArray(list)) return list;
    return list.map((item, index) => this.#toText(item, [...path, index]));
  }

  /**
   * Returns a number or boolean as it was written, because YAML would turn 1.50 into 1.5, and 0640
   * into 640.
   */
  #toText(value: unknown, path: FieldPath): unknown {
    if (typeof value === 'string') return value;
    const { node } = this.#source.find(path);
    return isScalar(node) ? (node.source ?? value) : value;
  }
}
