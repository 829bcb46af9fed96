/**
 * Reads the files that define workflows, services, queues and schedules.
 *
 * A file is more lenient than the API. For example, a task may say `run: echo hello`, where the API
 * needs `{ type: 'exec', argv: ['echo', 'hello'] }`. So a file is read in four steps:
 *
 * 1. definition-source.ts parses the YAML, and remembers the line of each field.
 * 2. short-forms.ts rewrites the short forms.
 * 3. For `quorate apply` only, manifest-interpolation.ts fills in variables and the texts of other
 *    files.
 * 4. exact-inputs.ts restores what parsing has changed in the inputs of tasks.
 *
 * The manager validates the result, and reports a mistake by the path of its field. `locate` turns
 * that path into a line of the file.
 */

import type { Fields } from '../../../client/short-forms.ts';
import { MANAGERS_VARIABLE } from '../../../model/services/managers-variable.ts';
import { shell } from '../../../model/text/shell.ts';
import { type FieldPath, QuorateError } from '../../../protocol/errors.ts';
import { DefinitionSource } from './definition-source.ts';
import { keepWrittenInputs } from './exact-inputs.ts';
import { type ManifestContext, ManifestFiller } from './manifest-interpolation.ts';
import { ShortForms } from './short-forms.ts';

export class DefinitionFile {
  /** The content as the API takes it. */
  content: Fields;
  /**
   * Whether the file uses `${cluster.managers}`. Its content is then incomplete before
   * `setManagers`.
   */
  readonly needsManagers: boolean;
  /** The variables whose values came from `.env`. */
  readonly takenFromDotEnv: ReadonlySet<string>;
  readonly #source: DefinitionSource;
  /** Null for the file of a workflow, into which nothing is filled. */
  readonly #filler: ManifestFiller | null;

  /**
   * `-` is stdin. Give `manifest` for `quorate apply`, and omit it for a workflow. The file is
   * not read if its `text` is given. Throws UsageError.
   */
  constructor(path: string, manifest?: ManifestContext, text?: string) {
    this.#source = new DefinitionSource(path, text);
    if (manifest && 'tasks' in this.#source.written)
      throw this.errorAt(
        ['tasks'],
        shell`this is a workflow: start it with quorate run --file ${path}`,
      );

    const template = new ShortForms(this.#source, manifest ? 'manifest' : 'workflow').expand();
    this.#filler = manifest ? new ManifestFiller(this.#source, template, manifest) : null;
    this.content = this.#filler?.fill() ?? template;
    keepWrittenInputs(this.content, this.#source);

    this.takenFromDotEnv = this.#filler?.takenFromDotEnv ?? new Set();
    // A value from an env file may contain `${cluster.managers}` as plain text. `setManagers` is
    // then needed too, to escape that text so that the leader does not fill it in.
    this.needsManagers = this.#filler?.usesManagers || mentionsManagers(this.content);
  }

  /**
   * Gives `${cluster.managers}` its value. The variable stays in the fields into which the leader
   * will fill it.
   */
  setManagers(addresses: readonly string[]): void {
    if (this.#filler === null) return;
    this.#filler.setManagers(addresses);
    this.content = this.#filler.fill();
    keepWrittenInputs(this.content, this.#source);
  }

  /** The name that a field of `content` has in the file, such as `run` for `command`. */
  formatField(section: FieldPath, field: string): string {
    const { writtenPath } = this.#source.find([...section, ...field.split('.')]);
    return writtenPath.slice(section.length).join('.');
  }

  /** What YAML makes of a key in a section, such as `700` for the key `0700` without quotes. */
  findParsedKey(section: string, key: string): string {
    return this.#source.findParsedKey(section, key);
  }

  /** The error for a field of `content`: `FILE:LINE: FIELD: reason`. */
  errorAt(path: FieldPath, reason: string): Error {
    return this.#source.errorAt(path, reason);
  }

  /**
   * If an error of the API is about a field of `content`, adds the file and the line to the error.
   * `field` names the field of the request that held the content, such as `workflow`. Omit it if
   * the content was the whole body.
   */
  locate(error: unknown, field?: string): unknown {
    if (!(error instanceof QuorateError) || error.path === null) return error;
    if (field !== undefined && error.path[0] !== field) return error;

    const path = field === undefined ? error.path : error.path.slice(1);
    const { message } = this.errorAt(path, error.reason);
    return new QuorateError(error.code, message, error.retryAfterMs);
  }
}

/**
 * This walks the content, because it may have values such as bigints that JSON cannot represent.
 */
function mentionsManagers(value: unknown): boolean {
  if (typeof value === 'string') return value.includes(MANAGERS_VARIABLE);
  if (typeof value !== 'object' || value === null) return false;
  return Object.values(value).some(mentionsManagers);
}
