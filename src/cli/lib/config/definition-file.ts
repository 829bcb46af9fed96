/**
 * The one reader of the files that define workflows, services, queues and schedules.
 *
 * A file is more lenient than the API. For example, a task may say `run: echo hello`, where the API
 * needs `{ type: 'exec', argv: ['echo', 'hello'] }`. So a file is read in three steps. It is parsed
 * as YAML. Then `#convert` rewrites the short forms, which gives the template. Finally, for
 * `quorate apply` only, `#fill` fills variables, env files and source files into the template,
 * which gives the content.
 *
 * The manager validates the content, and reports a mistake by the path of its field. `#find`
 * follows that path through the YAML, so that the user sees a line and the names used in the file.
 */
import { isUtf8 } from 'node:buffer';
import { readFileSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { formatManagers, MANAGERS_VARIABLE, mapAllTexts } from '../../../model/cluster-managers.js';
import { type FieldPath, formatFieldProblem, QuorateError } from '../../../protocol/errors.js';
import { UsageError } from '../../../terminal/exit.js';
import { isMap, isScalar, YamlFile } from '../../../terminal/yaml.js';
import { parseEnvFile } from './env-file.js';
import {
  escapeDeferred,
  fillVariables,
  findDeferred,
  findVariable,
  takesManagersLater,
  toFieldType,
} from './variables.js';

type Fields = Readonly<Record<string, unknown>>;

/** Fields whose value is a command: a list of words, or one line of plain words. */
const COMMAND_FIELDS = ['run', 'command', 'entrypoint', 'argv'];
/** The commands of a volume's backup, which are lists of words. */
const BACKUP_COMMANDS = ['dump', 'restore', 'ready'];
/** Maps whose values are texts, even if YAML reads numbers or booleans: `DEBUG: true`. */
const TEXT_MAPS = ['env', 'labels', 'headers', 'containerLabels', 'sysctls'];
/** Maps whose keys the user chooses. */
const DATA_FIELDS = ['input', 'devices'];
/** The paths, joined by `/`, at which the API calls a `run` its `command`. */
const RUN_AS_COMMAND = /^services\/[^/]+(\/beforeRollout|\/healthCheck)?$/;
const SECTIONS = ['services', 'queues', 'schedules', 'volumes'];
/** A line that a shell would only split at its spaces. `A=1 program` would set a variable. */
const PLAIN_WORDS = /^(?!\w+\+?=)[\p{L}\p{N}_@%+=:,./ \t-]*$/u;
/**
 * A variable in a command line. The line is split before variables are filled in, so a value with
 * spaces never adds a word.
 */
const VARIABLE = /\$\{[\w.:+?/@=,-]+\}/g;
const PARAMETER = /\$\{(\w+)\}/g;
/** The manager has a lower limit. This one keeps a wrong path from filling the memory. */
const MAX_SOURCE_BYTES = 1 << 20;
/** Stands for `${cluster.managers}` until all texts that only look like that variable are escaped. */
const MANAGERS_MARK = '\0cluster.managers\0';
const COMMAND_EXAMPLE = '[program, argument, ...]';
const ENV_FILE_SCHEMA = {
  type: ['array', 'string'],
  description: 'Files with lines of NAME=VALUE, which are added to env',
};

const isFields = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

const mapFields = (value: unknown, convert: (field: unknown, key: string) => unknown): unknown =>
  isFields(value)
    ? Object.fromEntries(Object.entries(value).map(([key, field]) => [key, convert(field, key)]))
    : value;

/** As in Compose, a field that begins with `x-` is ignored, so that it can hold YAML anchors. */
const omitExtensions = (value: unknown): unknown =>
  isFields(value)
    ? Object.fromEntries(Object.entries(value).filter(([key]) => !key.startsWith('x-')))
    : value;

/** The content cannot be searched as JSON, because it may have values that the client will reject. */
const mentionsManagers = (value: unknown): boolean =>
  typeof value === 'string'
    ? value.includes(MANAGERS_VARIABLE)
    : typeof value === 'object' && value !== null && Object.values(value).some(mentionsManagers);

const toManagersVariable = (text: string, path: FieldPath): string =>
  takesManagersLater(path)
    ? text
        .replaceAll(MANAGERS_VARIABLE, (literal) => `$${literal}`)
        .replaceAll(MANAGERS_MARK, () => MANAGERS_VARIABLE)
    : text;

/** What is needed to read a file for `quorate apply`. The file of a workflow is read without it. */
interface ManifestContext {
  readonly variables: NodeJS.ProcessEnv;
  readonly schema: object;
}

/** A file in YAML or JSON. Only its commands are checked here; the manager checks the rest. */
export class DefinitionFile {
  /** The content as the API takes it. */
  content: Fields;
  /** Whether the file uses `${cluster.managers}`. Its content is then incomplete before `setManagers`. */
  needsManagers = false;
  /** The variables whose values came from `.env`. */
  readonly takenFromDotEnv = new Set<string>();
  #dotEnv: Record<string, string> | undefined;
  readonly #name: string;
  readonly #yaml: YamlFile;
  readonly #written: unknown;
  /** The content before its variables were filled in. */
  readonly #template: Fields;
  #managers = '';
  #leaderFillsManagers = false;
  readonly #manifest: ManifestContext | undefined;

  /** `-` is stdin. Throws UsageError. */
  constructor(path: string, manifest?: ManifestContext) {
    this.#manifest = manifest;
    this.#name = path === '-' ? 'stdin' : path;
    this.#yaml = new YamlFile(
      readText(path),
      (line, reason) => new UsageError(`${this.#name}:${line}: ${reason}`, 'invalidRequest'),
    );

    const content = this.#yaml.toJson();
    this.#written = content;
    if (!isFields(content))
      throw this.errorAt([], 'expected the tasks of a workflow, or services, queues or schedules');
    if (manifest && 'tasks' in content)
      throw this.errorAt(['tasks'], `this is a workflow: start it with quorate run --file ${path}`);

    const converted = mapFields(omitExtensions(content), (section, name) =>
      SECTIONS.includes(name)
        ? mapFields(section, (each, id) => this.#convert(omitExtensions(each), [name, id]))
        : this.#convertField(section, [], name),
    ) as Fields;
    this.#template = converted;
    this.content = this.#fillTemplate();
    // An env file may contain the text of the variable, which the leader must not fill in.
    this.needsManagers ||= mentionsManagers(this.content);
  }

  /**
   * Gives `${cluster.managers}` its value. With `leaderFills`, which needs cluster version 5, the
   * variable stays in the fields into which the leader will fill it.
   */
  setManagers(addresses: readonly string[], leaderFills = false): void {
    this.#managers = formatManagers(addresses.map((api) => ({ api })));
    this.#leaderFillsManagers = leaderFills;
    this.content = this.#fillTemplate();
  }

  #fillTemplate(): Fields {
    const template = this.#template;
    if (this.#manifest === undefined) return template;
    const content = this.#fill(template, [], template, this.#manifest) as Fields;
    return this.#leaderFillsManagers ? mapAllTexts(content, toManagersVariable) : content;
  }

  /** The name that a field of `content` has in the file, such as `run` for `command`. */
  formatField(section: FieldPath, field: string): string {
    return this.#find([...section, ...field.split('.')])
      .written.slice(section.length)
      .join('.');
  }

  /** Fills in variables after the file was parsed, so that no value can change its structure. */
  #fill(value: unknown, path: FieldPath, root: Fields, manifest: ManifestContext): unknown {
    const fill = (each: unknown, key: string | number) =>
      this.#fill(each, [...path, key], root, manifest);
    if (Array.isArray(value)) return value.map(fill);
    if (isFields(value)) {
      const filled = mapFields(value, fill) as Fields;
      const isService = path.length === 2 && path[0] === 'services';
      if (isService && 'envFile' in filled) return this.#mergeEnvFiles(filled, path);
      const isFile = path.length === 4 && path[0] === 'services' && path[2] === 'files';
      return isFile && 'source' in filled ? this.#readSource(filled, [...path, 'source']) : filled;
    }

    if (typeof value !== 'string' || !value.includes('$')) return value;
    const fail = (reason: string): never => {
      throw this.errorAt(path, reason);
    };
    const lookUp = (name: string): string | undefined => {
      const own = findVariable(name, manifest.variables);
      const found = own ?? findVariable(name, this.#readDotEnv());
      if (found !== own) this.takenFromDotEnv.add(name);
      return found;
    };
    // `$NAME` without braces is not replaced here, but Compose does replace it. A file that was
    // translated from Compose would get the text `$PASSWORD` as its password, so the likely cases
    // are rejected.
    const fillBare = (name: string): string =>
      'name' in root && (path.at(-2) === 'env' || Object.hasOwn(this.#readDotEnv(), name))
        ? fail(`$${name} is not replaced: write \${${name}}, or $$${name} to keep the text`)
        : `$${name}`;
    const getManagers = (): string => {
      this.needsManagers = true;
      return this.#leaderFillsManagers && takesManagersLater(path) ? MANAGERS_MARK : this.#managers;
    };

    const scope = { lookUp, fillBare, getManagers, isDeferred: findDeferred(root, path), fail };
    const text = fillVariables(value, scope);
    // The API takes a number for a label too, but `1.0` and `007` must stay as they are.
    const isText = path.length > 3 && TEXT_MAPS.includes(String(path.at(-2)));
    return isText ? text : toFieldType(text, manifest.schema, path);
  }

  /** Replaces the `source` of a service's file by its text, into which no variables are filled. */
  #readSource({ source, ...file }: Fields, path: FieldPath): Fields {
    try {
      if ('content' in file || 'secret' in file)
        throw new Error('give only one of source, content and secret');
      return { ...file, content: this.#readBeside(String(source)) };
    } catch (error) {
      throw this.errorAt(path, (error as Error).message);
    }
  }

  /** The text of a file whose path is relative to this one. */
  #readBeside(source: string): string {
    const absolute = resolve(dirname(this.#name), source);
    const stats = statSync(absolute);
    const bytes = stats.isFile() && stats.size <= MAX_SOURCE_BYTES && readFileSync(absolute);
    if (!bytes || !isUtf8(bytes))
      throw new Error(`${source} is not a small text file: use an image or a mount`);
    return bytes.toString();
  }

  /** The variables of the `.env` beside the file of an application, which is read at first use. */
  #readDotEnv(): Record<string, string> {
    const path = resolve(dirname(this.#name), '.env');
    try {
      this.#dotEnv ??=
        'name' in (this.#written as Fields) && statSync(path, { throwIfNoEntry: false })?.isFile()
          ? parseEnvFile(this.#readBeside(path), this.#manifest?.variables ?? {})
          : {};
      return this.#dotEnv;
    } catch (error) {
      throw new UsageError(`${path}: ${(error as Error).message}`, 'invalidRequest');
    }
  }

  /** Moves the variables of a service's `envFile` into its `env`, which overrides them. */
  #mergeEnvFiles({ envFile, env = {}, ...service }: Fields, parent: FieldPath): Fields {
    const path = [...parent, 'envFile'];
    const variables = { ...this.#readDotEnv(), ...this.#manifest?.variables };
    const merged: Record<string, string> = {};
    for (const source of [envFile].flat()) {
      if (typeof source !== 'string')
        throw this.errorAt(path, 'expected a path, or a list of paths');
      try {
        Object.assign(merged, parseEnvFile(this.#readBeside(source), { ...merged, ...variables }));
      } catch (error) {
        throw this.errorAt(path, `${source}: ${(error as Error).message}`);
      }
    }

    const isDeferred = findDeferred(this.#written as Fields, [...parent, 'env']);
    const escaped = mapFields(merged, (text) => escapeDeferred(text as string, isDeferred));
    return { ...service, env: isFields(env) ? { ...(escaped as Fields), ...env } : env };
  }

  /** The error for a field of `content`: `FILE:LINE: FIELD: reason`. */
  errorAt(path: FieldPath, reason: string): Error {
    const { offset, written } = this.#find(path);
    return this.#yaml.errorAt(offset, formatFieldProblem({ path: written, reason }));
  }

  /**
   * If an error of the API is about a field of `content`, adds the file and the line to the error.
   * `field` names the field of the request that held the content, such as `workflow`. Omit it if
   * the content was the whole body.
   */
  locate(error: unknown, field?: string): unknown {
    if (!(error instanceof QuorateError) || error.path === null) return error;
    if (field !== undefined && error.path[0] !== field) return error;
    const { message } = this.errorAt(error.path.slice(field === undefined ? 0 : 1), error.reason);
    return new QuorateError(error.code, message, error.retryAfterMs);
  }

  /** Follows a path of `content` as far as the file has it. `written` is the path in the file. */
  #find(path: FieldPath): { node: unknown; offset: number; written: FieldPath } {
    let node: unknown = this.#yaml.document.contents;
    let offset = 0;
    const written: (string | number)[] = [];
    for (const key of path) {
      const isShorthand = written.at(-1) === 'run' && key === 'argv' && !isMap(node);
      // For a command that is written as one line, the YAML has no node for each word. For the
      // short form of `run`, it has no `argv` either.
      if (isShorthand || (typeof key === 'number' && isScalar(node))) continue;

      const isRun =
        key === 'command' && path[0] === 'services' && this.#yaml.findEntry(node, 'run');
      written.push(isRun ? 'run' : key);
      const entry = isRun || this.#yaml.findEntry(node, key);
      node = entry?.node;
      offset = entry?.offset ?? offset;
    }
    return { node, offset, written };
  }

  #convertRun({ run, ...rest }: Fields, path: FieldPath): unknown {
    if ('command' in rest)
      throw this.errorAt([...path, 'run'], 'command is another name for it: remove one of them');
    if (isFields(run))
      throw this.errorAt([...path, 'run'], `a service runs a command: write ${COMMAND_EXAMPLE}`);
    return this.#convert({ ...rest, command: run }, path);
  }

  #convert(value: unknown, path: FieldPath): unknown {
    if (Array.isArray(value))
      return value.map((item, index) => this.#convert(item, [...path, index]));
    if (isFields(value) && 'run' in value && RUN_AS_COMMAND.test(path.join('/')))
      return this.#convertRun(value, path);

    const isTask = path.at(-1) === 'task' || path.at(-2) === 'tasks';
    if (isTask && path[0] !== 'services' && isFields(value) && 'command' in value) {
      const words = this.#toWords(value['command'], [...path, 'command']);
      throw this.errorAt([...path, 'command'], `write run: ${JSON.stringify(words)}`);
    }

    return mapFields(value, (field, key) => this.#convertField(field, path, key));
  }

  #convertField(field: unknown, parent: FieldPath, key: string): unknown {
    const path = [...parent, key];
    if (DATA_FIELDS.includes(key)) return field;

    if (key === 'parameters')
      return mapFields(field, (text, name) =>
        text === null ? null : this.#toText(text, [...path, name]),
      );
    if (key === 'matrix')
      return mapFields(field, (values, name) => this.#toTexts(values, [...path, name]));
    if (key === 'inputs') {
      const { node } = this.#find([...parent.slice(0, -1), 'run', 'type']);
      return isScalar(node) && node.value === 'handler' ? field : this.#toTexts(field, path);
    }

    if (['content', 'mode', 'owner'].includes(key) && parent[2] === 'files')
      return this.#toText(field, path);
    if (parent[0] === 'volumes' && BACKUP_COMMANDS.includes(key)) return this.#toTexts(field, path);
    if (key === 'user' || key === 'username') return this.#toText(field, path);
    if (key === 'env_file' && parent[0] === 'services') throw this.errorAt(path, 'write envFile');
    if (TEXT_MAPS.includes(key))
      return mapFields(field, (text, name) => this.#toText(text, [...path, name]));

    if (!COMMAND_FIELDS.includes(key) || isFields(field)) return this.#convert(field, path);
    const words = this.#toWords(field, path);
    return key === 'run' ? { type: 'exec', argv: words } : words;
  }

  #toWords(command: unknown, path: FieldPath): unknown[] {
    if (Array.isArray(command)) return this.#toTexts(command, path) as unknown[];

    const line = String(this.#toText(command, path)).trim();
    if (line === '' || command === null)
      throw this.errorAt(path, `it has no command: write ${COMMAND_EXAMPLE}`);

    const inShell = `write [sh, -c, ${JSON.stringify(line)}]`;
    if (!PLAIN_WORDS.test(line.replace(this.#manifest ? VARIABLE : PARAMETER, '_')))
      throw this.errorAt(
        path,
        `no shell reads this line: ${inShell}, or its words as ${COMMAND_EXAMPLE}`,
      );
    for (const [, name = ''] of this.#manifest ? [] : line.matchAll(PARAMETER))
      if (!findDeferred({ workflow: this.#written }, ['workflow', ...path])(name))
        throw this.errorAt(
          path,
          `${name} is not a parameter: add it to parameters and give --param ${name}=VALUE, or ${inShell} to read it from the task's environment`,
        );

    return line.split(/\s+/);
  }

  #toTexts(list: unknown, path: FieldPath): unknown {
    if (!Array.isArray(list)) return list;
    return list.map((each, index) => this.#toText(each, [...path, index]));
  }

  /**
   * Returns a number or boolean as it was written, because YAML would turn 1.50 into 1.5, and 0640
   * into 640.
   */
  #toText(value: unknown, path: FieldPath): unknown {
    if (typeof value === 'string') return value;
    const { node } = this.#find(path);
    return isScalar(node) ? (node.source ?? value) : value;
  }
}

function readText(path: string): string {
  try {
    return readFileSync(path === '-' ? 0 : path, 'utf8');
  } catch (error) {
    throw new UsageError(`${path} cannot be read: ${(error as Error).message}`);
  }
}

/** The JSON Schema of a request as text, widened by the ways in which a file writes a command. */
export function formatFileSchema(schema: object): string {
  const command = { type: ['array', 'string'], description: 'The program and its arguments' };
  const widen = (key: string, value: Fields): unknown => {
    if (key === 'required' && Array.isArray(value))
      return value.filter((name) => name !== 'command');
    if (key !== 'properties') return value;
    const widened = mapFields(value, (field, name) =>
      COMMAND_FIELDS.includes(name) ? { anyOf: [field, command] } : field,
    );
    if ('target' in value && 'content' in value) return { source: { type: 'string' }, ...value };
    // The `run` of a container has a `type`, and keeps its `command`.
    const takesRun = 'command' in value && !('type' in value);
    return takesRun ? { run: command, ...(widened as Fields) } : widened;
  };

  const $schema = 'http://json-schema.org/draft-07/schema#';
  const root = JSON.parse(JSON.stringify({ $schema, ...schema }, widen));
  const entries = SECTIONS.flatMap((name) =>
    Object.values(root.properties[name]?.patternProperties ?? {}),
  );
  for (const each of [root, ...entries]) each.patternProperties = { '^x-': {} };

  const services = root.properties.services?.patternProperties ?? {};
  for (const { properties } of Object.values<{ properties: object }>(services))
    Object.assign(properties, { envFile: ENV_FILE_SCHEMA });
  return JSON.stringify(root, null, 2);
}
