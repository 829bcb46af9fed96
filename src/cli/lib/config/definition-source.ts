/**
 * A definition file as the user wrote it, with the line of each field.
 *
 * Errors name a field by its path in the API's request, such as `services.web.command`. The user
 * may have written a short form instead, such as `services.web.run` (short-forms.ts). This file
 * leads from the first path to the second, so that an error shows the user's own names and lines.
 */
import { type Fields, isFields } from '../../../client/short-forms.ts';
import { MAX_WORKFLOW_BYTES } from '../../../model/workflow.ts';
import { type FieldPath, formatFieldProblem } from '../../../protocol/errors.ts';
import { readTextFile, STDIN } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { isMap, isScalar, YamlFile } from '../../../terminal/yaml.ts';

interface Location {
  /** The YAML node, or undefined if the file does not have the field. */
  readonly node: unknown;
  /** Where the field begins in the text. For a missing field, where its nearest parent begins. */
  readonly offset: number;
  readonly writtenPath: FieldPath;
}

export class DefinitionSource {
  /** The path of the file, or `stdin`. */
  readonly name: string;
  /** The parsed file, with its short forms and variables. */
  readonly written: Fields;
  readonly yaml: YamlFile;

  /** `-` is stdin. The file is not read if its `text` is given. Throws UsageError. */
  constructor(path: string, text?: string) {
    this.name = path === '-' ? 'stdin' : path;
    this.yaml = new YamlFile(
      text ?? readText(path, this.name),
      (line, reason) => new UsageError(`${this.name}:${line}: ${reason}`, 'invalidRequest'),
    );

    const written = this.yaml.toJson();
    if (!isFields(written))
      throw this.errorAt([], 'expected the tasks of a workflow, or services, queues or schedules');
    this.written = written;
  }

  /** The error for a field of the request: `FILE:LINE: FIELD: reason`. */
  errorAt(path: FieldPath, reason: string): Error {
    const { offset, writtenPath } = this.find(path);
    return this.yaml.errorAt(offset, formatFieldProblem({ path: writtenPath, reason }));
  }

  /** What YAML makes of a key in a section, such as `700` for the key `0700` without quotes. */
  findParsedKey(section: string, key: string): string {
    return this.yaml.findEntry(this.find([section]).node, key)?.parsedKey ?? key;
  }

  /** Follows a path of the request through the YAML. */
  find(path: FieldPath): Location {
    let node: unknown = this.yaml.document.contents;
    let offset = 0;
    const writtenPath: (string | number)[] = [];

    for (const key of path) {
      // `run: echo hello` has no node for `argv`, and no node for each word.
      const isImpliedArgv = writtenPath.at(-1) === 'run' && key === 'argv' && !isMap(node);
      const isWordOfLine = typeof key === 'number' && isScalar(node);
      // `name: zip` stands for `run.name`, and `input` for `run.input`.
      const isImpliedRun =
        key === 'run' &&
        this.yaml.findEntry(node, 'run') === null &&
        this.yaml.findEntry(node, 'name') !== null;
      if (isImpliedArgv || isWordOfLine || isImpliedRun) continue;

      const isServiceCommand = key === 'command' && path[0] === 'services';
      const isWrittenAsRun = isServiceCommand && this.yaml.findEntry(node, 'run') !== null;
      const writtenKey = isWrittenAsRun ? 'run' : key;
      writtenPath.push(writtenKey);

      const entry = this.yaml.findEntry(node, writtenKey);
      node = entry?.node;
      offset = entry?.offset ?? offset;
    }
    return { node, offset, writtenPath };
  }
}

function readText(path: string, name: string): string {
  try {
    return readTextFile(path === '-' ? STDIN : path, MAX_WORKFLOW_BYTES);
  } catch (error) {
    throw new UsageError(`${name} cannot be read: ${(error as Error).message}`);
  }
}
