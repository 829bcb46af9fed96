/**
 * Fills values from outside into a manifest, which is the file of `quorate apply`:
 *
 * - `${NAME}` gets its value from the environment, or else from the `.env` beside the file.
 * - The `envFile` of a service is merged into the service's `env`.
 * - The `source` of a service's file is read, and becomes the file's `content`.
 * - `${cluster.managers}` gets the addresses of the managers, or is left for the leader to fill in.
 *
 * This happens after the YAML has been parsed, so that no value can change the file's structure.
 */
import { statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { type Fields, isFields, mapFields } from '../../../client/short-forms.ts';
import {
  formatManagers,
  MANAGERS_VARIABLE,
  mapAllTexts,
} from '../../../model/services/managers-variable.ts';
import type { FieldPath } from '../../../protocol/errors.ts';
import { NotTextError, readTextFile } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';
import type { DefinitionSource } from './definition-source.ts';
import { parseDotEnv, parseEnvFile } from './env-file.ts';
import { TEXT_MAPS } from './fields.ts';
import {
  escapeDeferred,
  fillVariables,
  findDeferred,
  findVariable,
  takesManagersLater,
  toFieldType,
} from './variables.ts';

/** The manager has a lower limit. This one keeps a wrong path from filling the memory. */
const MAX_SOURCE_BYTES = 1 << 20;

/**
 * A value from outside may happen to contain the text `${cluster.managers}`, which the leader must
 * not fill in. So each real use of the variable first becomes this mark. `unmarkManagers` then
 * escapes the accidental texts, and turns the marks back into the variable.
 */
const MANAGERS_MARK = '\0cluster.managers\0';

function unmarkManagers(text: string, path: FieldPath): string {
  if (!takesManagersLater(path)) return text;
  const escaped = text.replaceAll(MANAGERS_VARIABLE, (literal) => `$${literal}`);
  return escaped.replaceAll(MANAGERS_MARK, () => MANAGERS_VARIABLE);
}

export interface ManifestContext {
  readonly variables: NodeJS.ProcessEnv;
  /** The JSON Schema of the request, which says where a variable stands for a number or boolean. */
  readonly schema: object;
}

export class ManifestFiller {
  /** Whether `fill` has met the variable `${cluster.managers}`. */
  usesManagers = false;
  /** The variables whose values came from `.env`. */
  readonly takenFromDotEnv = new Set<string>();
  readonly #source: DefinitionSource;
  /** The manifest in the form of the API, but still with its variables. */
  readonly #template: Fields;
  readonly #context: ManifestContext;
  /** A manifest with a name is an application. Only an application uses `.env`. */
  readonly #isApplication: boolean;
  #dotEnv: Record<string, string> | undefined;
  #managers = '';
  #leaderFillsManagers = false;

  constructor(source: DefinitionSource, template: Fields, context: ManifestContext) {
    this.#source = source;
    this.#template = template;
    this.#context = context;
    this.#isApplication = 'name' in template;
  }

  /**
   * Takes effect at the next call of `fill`. The variable stays in the fields
   * that the leader can fill in, and `addresses` go only into the other fields.
   */
  setManagers(addresses: readonly string[]): void {
    this.#managers = formatManagers(addresses.map((api) => ({ api })));
    this.#leaderFillsManagers = true;
  }

  /** Returns a filled copy of the template. Throws UsageError. */
  fill(): Fields {
    const content = this.#fillMap(this.#template, []);
    return this.#leaderFillsManagers ? mapAllTexts(content, unmarkManagers) : content;
  }

  #fillValue(value: unknown, path: FieldPath): unknown {
    if (Array.isArray(value))
      return value.map((item, index) => this.#fillValue(item, [...path, index]));
    if (isFields(value)) return this.#fillMap(value, path);
    if (typeof value === 'string' && value.includes('$')) return this.#fillText(value, path);
    return value;
  }

  #fillMap(map: Fields, path: FieldPath): Fields {
    const filled = mapFields(map, (field, key) => this.#fillValue(field, [...path, key])) as Fields;
    if (path[0] !== 'services') return filled;

    // The path of a service is `services.ID`, and that of its file is `services.ID.files.INDEX`.
    const isService = path.length === 2;
    const isFile = path.length === 4 && path[2] === 'files';
    if (isService && 'envFile' in filled) return this.#mergeEnvFiles(filled, path);
    if (isFile && 'source' in filled) return this.#readSource(filled, [...path, 'source']);
    return filled;
  }

  #fillText(text: string, path: FieldPath): unknown {
    const filled = fillVariables(text, {
      lookUp: (name) => this.#lookUp(name),
      fillBare: (name) => this.#keepBareVariable(name, path),
      getManagers: () => this.#useManagers(path),
      // Deferred names, such as `${secrets.KEY}`, stay in the text for the cluster to fill in.
      isDeferred: findDeferred(this.#template, path),
      fail: (reason) => {
        throw this.#source.errorAt(path, reason);
      },
    });

    // The API takes a number for a label too, but `1.0` and `007` must stay as they are. The length
    // rules out `services.env.replicas`, where `env` is only the id of a service.
    const isInTextMap = path.length > 3 && TEXT_MAPS.includes(String(path.at(-2)));
    return isInTextMap ? filled : toFieldType(filled, this.#context.schema, path);
  }

  #lookUp(name: string): string | undefined {
    const fromEnvironment = findVariable(name, this.#context.variables);
    if (fromEnvironment !== undefined) return fromEnvironment;

    const fromDotEnv = findVariable(name, this.#readDotEnv());
    if (fromDotEnv !== undefined) this.takenFromDotEnv.add(name);
    return fromDotEnv;
  }

  /**
   * `$NAME` without braces is not replaced here, but Compose does replace it. A file that was
   * translated from Compose would get the text `$PASSWORD` as its password, so the likely cases are
   * rejected.
   */
  #keepBareVariable(name: string, path: FieldPath): string {
    const isLikelyMistake =
      this.#isApplication && (path.at(-2) === 'env' || Object.hasOwn(this.#readDotEnv(), name));
    if (!isLikelyMistake) return `$${name}`;
    throw this.#source.errorAt(
      path,
      `$${name} is not replaced: write \${${name}}, or $$${name} to keep the text`,
    );
  }

  #useManagers(path: FieldPath): string {
    this.usesManagers = true;
    return this.#leaderFillsManagers && takesManagersLater(path) ? MANAGERS_MARK : this.#managers;
  }

  /** Replaces the `source` of a service's file by its text, into which no variables are filled. */
  #readSource({ source, ...file }: Fields, path: FieldPath): Fields {
    if ('content' in file || 'secret' in file)
      throw this.#source.errorAt(path, 'give only one of source, content and secret');
    if (typeof source !== 'string') throw this.#source.errorAt(path, 'expected a path');

    try {
      return { ...file, content: this.#readRelativeFile(source) };
    } catch (error) {
      const advice = error instanceof NotTextError ? ', or use an image or a mount' : '';
      throw this.#source.errorAt(path, `${source}: ${(error as Error).message}${advice}`);
    }
  }

  /** The text of a file whose path is relative to the manifest. */
  #readRelativeFile(source: string): string {
    const absolute = resolve(dirname(this.#source.name), source);
    const stats = statSync(absolute);
    const isSmallFile = stats.isFile() && stats.size <= MAX_SOURCE_BYTES;
    if (!isSmallFile) throw new Error('it is not a small text file: use an image or a mount');
    return readTextFile(absolute, MAX_SOURCE_BYTES);
  }

  /** The variables of the `.env` beside the file of an application, which is read at first use. */
  #readDotEnv(): Record<string, string> {
    if (!this.#isApplication) return {};
    if (this.#dotEnv !== undefined) return this.#dotEnv;

    const path = resolve(dirname(this.#source.name), '.env');
    try {
      const exists = statSync(path, { throwIfNoEntry: false })?.isFile();
      this.#dotEnv = exists
        ? parseDotEnv(this.#readRelativeFile(path), this.#context.variables)
        : {};
      return this.#dotEnv;
    } catch (error) {
      throw new UsageError(`${path}: ${(error as Error).message}`, 'invalidRequest');
    }
  }

  /** Moves the variables of a service's `envFile` into its `env`, which overrides them. */
  #mergeEnvFiles({ envFile, env = {}, ...service }: Fields, parent: FieldPath): Fields {
    const path = [...parent, 'envFile'];
    const variables = { ...this.#readDotEnv(), ...this.#context.variables };
    const merged: Record<string, string> = {};
    for (const source of [envFile].flat()) {
      if (typeof source !== 'string')
        throw this.#source.errorAt(path, 'expected a path, or a list of paths');
      try {
        const text = this.#readRelativeFile(source);
        Object.assign(merged, parseEnvFile(text, variables, { earlierFiles: merged }));
      } catch (error) {
        throw this.#source.errorAt(path, `${source}: ${(error as Error).message}`);
      }
    }

    // A value from an env file is plain text, even if it looks like a name that the cluster fills
    // in.
    const isDeferred = findDeferred(this.#source.written, [...parent, 'env']);
    const escaped = mapFields(merged, (text) => escapeDeferred(text as string, isDeferred));
    // An `env` that is not a map is passed on, so that the manager reports the mistake.
    return { ...service, env: isFields(env) ? { ...(escaped as Fields), ...env } : env };
  }
}
