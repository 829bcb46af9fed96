/*
 * The secrets that a file declares. The file's services and schedules go through three steps:
 * - They are checked as the user wrote them, so that errors can point to the right field.
 * - They are parsed as if every secret were a file on the workers.
 * - The declared names are replaced with ids (model/secret.ts).
 *
 * A file that declares no secrets is left unchanged.
 *
 * An entry in a task's `secrets` is therefore either the id of an application's secret, or the
 * plain name of a file on the workers. Texts refer to a secret as `${secrets.NAME}`.
 */
import { toTemplate } from '../../cluster/commands/workflows/check-submit.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { sortedKeys } from '../../model/options/types.ts';
import {
  describeUnset,
  isSecretId,
  listSecretIds,
  SECRET_REFERENCE,
  toSecretId,
} from '../../model/secret.ts';
import type { InstanceTemplate } from '../../model/service.ts';
import { mapAllTexts } from '../../model/services/managers-variable.ts';
import type { FullSpec, TaskTemplate } from '../../model/task.ts';
import { fromTemplate } from '../../model/workflow.ts';
import { COMMAND_FIELDS } from '../../model/workflow-parameters.ts';
import { didYouMean } from '../../protocol/did-you-mean.ts';
import { type FieldPath, fieldError } from '../../protocol/errors.ts';
import type { Manifest } from '../../protocol/schemas/services.ts';

/** These fields hold the input of handlers, which is never searched or changed. */
const DATA_FIELDS: readonly unknown[] = ['input', 'inputs', 'payload', 'payloads'];

/** Converts each text within a value. */
const mapTexts = <Value>(value: Value, convert: (text: string, path: FieldPath) => string): Value =>
  mapAllTexts(value, convert, DATA_FIELDS);

/** Whether the worker fills secrets into the text at this path. */
const mayHaveSecrets = (path: FieldPath): boolean =>
  path.at(-2) === 'env' || (path[0] === 'files' && path[2] === 'content');
const isCommand = (path: FieldPath): boolean =>
  COMMAND_FIELDS.some((field) => field === path.at(-2));

/** Each reference to a secret within a value. */
function listReferences(value: object): { readonly name: string; readonly path: FieldPath }[] {
  const found: { name: string; path: FieldPath }[] = [];
  mapTexts(value, (text, path) => {
    for (const [reference, name = ''] of text.matchAll(SECRET_REFERENCE)) {
      if (!reference.startsWith('$$')) found.push({ name, path });
    }
    return text;
  });
  return found;
}

/**
 * Unescapes `$${secrets.NAME}` where no worker will do so: in commands, and also in `env` and files
 * if the task uses no secrets of its application.
 */
function withoutEscapes<Value>(value: Value, secrets: readonly string[]): Value {
  const usesApplicationSecrets = secrets.some(isSecretId);
  return mapTexts(value, (text, path) => {
    const mustUnescape = isCommand(path) || (mayHaveSecrets(path) && !usesApplicationSecrets);
    return mustUnescape ? text.replace(SECRET_REFERENCE, (escaped) => escaped.slice(1)) : text;
  });
}

function requireValues(state: ClusterState, application: string, secrets: readonly string[]): void {
  if (application === '')
    throw fieldError(['secrets'], 'secrets belong to an application: give the file a name');

  const [unset, ...others] = secrets.filter(
    (secret) => !state.secrets.available.has(toSecretId(application, secret)),
  );
  if (unset === undefined) return;
  const more = others.length > 0 ? `. The same holds for ${others.join(', ')}` : '';
  const reason = describeUnset(toSecretId(application, unset)) + more;
  throw fieldError(['secrets', secrets.indexOf(unset)], reason, 'body', 'secretUnset');
}

export class FileSecrets {
  readonly #application: string;
  readonly #names: readonly string[];
  /** The names of the secrets that are passwords of registries. */
  readonly #passwords: readonly string[];

  /** Throws QuorateError unless each declared name has a value. */
  constructor(state: ClusterState, { name = '', secrets = [], registries = {} }: Manifest) {
    this.#application = name;
    this.#names = secrets;
    this.#passwords = Object.values(registries).map(({ password }) => password.secret);

    for (const [registry, { password }] of Object.entries(registries))
      this.#requireDeclared(password.secret, ['registries', registry, 'password']);
    if (secrets.length > 0) requireValues(state, name, secrets);
  }

  get ids(): string[] {
    return this.#names.map((name) => toSecretId(this.#application, name));
  }

  /** Throws for a wrong reference in the definition of a service or schedule. */
  check(definition: object): void {
    if (this.#names.length === 0) return;
    for (const { name, path } of listReferences(definition)) {
      if (isCommand(path))
        throw fieldError(
          path,
          `every user of a node can see a command, so it cannot have a secret: put \${secrets.${name}} into a variable of env, and let the program or a shell read that`,
        );
      if (!mayHaveSecrets(path)) throw fieldError(path, 'only env and files can have a secret');
      this.#requireDeclared(name, path);
    }
  }

  #requireDeclared(name: string, path: FieldPath): void {
    if (this.#names.includes(name)) return;
    const advice = didYouMean(name, this.#names) || ': add it to secrets, at the top of the file';
    throw fieldError(path, `secret ${name} is not declared${advice}`);
  }

  /** Returns the id for a declared name. Any other name refers to a file on the workers. */
  readonly #requireEntry = (name: string): string => {
    if (this.#passwords.includes(name))
      throw fieldError(
        [],
        `secret ${name} is the login of a registry, which no task gets: set another secret for this use`,
      );
    return this.#names.includes(name) ? toSecretId(this.#application, name) : name;
  };

  /** The option `secrets` of a task, with the secrets to which `texts` refer. */
  #listEntries({ secrets = [] }: TaskTemplate, texts: object): string[] {
    const names = new Set([...secrets, ...listReferences(texts).map(({ name }) => name)]);
    return Array.from(names, this.#requireEntry).sort();
  }

  /** Replaces the declared names in a service's template with the ids of their secrets. */
  bindService(parsed: InstanceTemplate): InstanceTemplate {
    if (this.#names.length === 0) return parsed;
    const secrets = this.#listEntries(parsed.task, parsed);
    const template = withoutEscapes(parsed, secrets);
    if (!secrets.some(isSecretId)) return template;

    const { task, beforeRollout, files, secretEnv } = template;
    // Without `secretEnv`, each secret becomes the variable with its own name. That no longer works
    // once names are ids, so the mapping is spelled out.
    const variables =
      secretEnv ?? Object.fromEntries((task.secrets ?? []).map((name) => [name, name]));
    return {
      ...template,
      task: { ...task, secrets },
      secretEnv: mapTexts(variables, this.#requireEntry),
      ...(beforeRollout && { beforeRollout: { ...beforeRollout, secrets } }),
      ...(files && {
        files: files.map((file) =>
          file.secret === undefined ? file : { ...file, secret: this.#requireEntry(file.secret) },
        ),
      }),
    };
  }

  /** Like `bindService`, for the task, array or workflow of a schedule. */
  bindSchedule(spec: FullSpec): FullSpec {
    return this.#names.length === 0 ? spec : fromTemplate(this.#bindTask(toTemplate(spec)));
  }

  #bindTask(task: TaskTemplate): TaskTemplate {
    const { links } = task;
    if (links?.workflow === undefined) return this.#bindJob(task);

    const template = links.workflow.template && this.#bindTask(links.workflow.template);
    const members = links.workflow.members?.map((member) => this.#bindTask(member));
    const workflow = {
      ...links.workflow,
      ...(template && { template }),
      ...(members && { members }),
    };

    // A workflow lists the secrets of its members, and an array lists those of its template.
    const parts = members ?? [template ?? {}];
    const secrets = [...new Set(parts.flatMap(listSecretIds))].sort();
    return { ...task, links: { ...links, workflow }, ...(secrets.length > 0 && { secrets }) };
  }

  /**
   * Unlike a plain name, the id of a secret does not become an environment variable by itself. So
   * each declared name in `secrets` is also added to `env`, as a reference.
   */
  #bindJob(task: TaskTemplate): TaskTemplate {
    const secrets = this.#listEntries(task, task.run);
    const run = withoutEscapes(task.run, secrets);
    if (!secrets.some(isSecretId)) return { ...task, run };
    if (run.type !== 'exec' && run.type !== 'container') return { ...task, secrets };

    const declared = (task.secrets ?? []).filter((name) => this.#names.includes(name));
    const variables = Object.fromEntries(declared.map((name) => [name, `\${secrets.${name}}`]));
    return { ...task, secrets, run: { ...run, env: sortedKeys({ ...run.env, ...variables }) } };
  }
}
