/** Fills variables into the file of `apply`, with the syntax of Compose (docs/reference/service-rules.md#variables). */
import { MANAGERS_VARIABLE } from '../../../model/cluster-managers.js';
import { SERVICE_REFERENCE } from '../../../model/parameters.js';
import type { FieldPath } from '../../../protocol/errors.js';

type Variables = { readonly [name: string]: string | undefined };

/** The value in the first of `sources` that has the name. */
export const findVariable = (name: string, ...sources: Variables[]): string | undefined =>
  sources.find((each) => Object.hasOwn(each, name))?.[name];

/** The variables that one text can use, and how a mistake in the text is reported. */
export interface Scope {
  lookUp(name: string): string | undefined;
  /** Returns the text for `$NAME`, which has no braces. */
  fillBare(name: string): string;
  /** Whether the cluster fills in this name later, as it does for a parameter or a reference. */
  isDeferred(name: string): boolean;
  /** Returns the value of `${cluster.managers}`. Env files do not have that variable. */
  getManagers?(): string;
  fail(reason: string): never;
}

/** `${NAME}` without an operator, after an optional `$` that escapes it. */
const PLAIN = /\$?\$\{([\w.-]+)\}/y;
/** `${NAME`, and then its end or an operator. */
const OPENING = /\$\{([A-Za-z_]\w*)(\}|:?[-+?])/y;
const BARE = /\$([A-Za-z_]\w*)/y;
const MAX_NESTING = 32;

function matchAt(pattern: RegExp, text: string, index: number): RegExpExecArray | null {
  pattern.lastIndex = index;
  return pattern.exec(text);
}

/**
 * Replaces the variables in `text`. Their values are not scanned again, so a `$` in a value stays
 * as it is.
 */
export function fillVariables(text: string, scope: Scope, depth = 0): string {
  if (depth > MAX_NESTING) scope.fail(`its variables nest deeper than ${MAX_NESTING} levels`);
  let result = '';
  let done = 0;
  for (let at = text.indexOf('$'); at >= 0; at = text.indexOf('$', done)) {
    const [value, end] = readExpression(text, at, scope, depth);
    result += text.slice(done, at) + value;
    done = end;
  }
  return result + text.slice(done);
}

/**
 * Evaluates the expression whose `$` is at the index `at`. Returns its value, and the index after
 * its end.
 */
function readExpression(text: string, at: number, scope: Scope, depth: number): [string, number] {
  const plain = matchAt(PLAIN, text, at);
  if (plain !== null && scope.isDeferred(plain[1] as string)) return [plain[0], PLAIN.lastIndex];
  if (plain?.[0] === MANAGERS_VARIABLE && scope.getManagers !== undefined)
    return [scope.getManagers(), at + MANAGERS_VARIABLE.length];

  const bare = matchAt(BARE, text, at);
  if (bare !== null) return [scope.fillBare(bare[1] as string), at + bare[0].length];
  if (text[at + 1] !== '{') return ['$', at + (text[at + 1] === '$' ? 2 : 1)];

  const [opening = '', name = '', operator = ''] = matchAt(OPENING, text, at) ?? [];
  const start = at + opening.length;
  const end = operator === '}' ? start : findEnd(text, start);
  if (plain !== null && isSecret(plain[1] as string))
    scope.fail(
      `${plain[0]} works only in env and files, with its name in secrets at the top of the file`,
    );
  if (opening === '' || end === 0)
    scope.fail(
      plain !== null && isReference(plain[1] as string)
        ? `${plain[0]} works only in the commands, env and files of a service`
        : 'expected ${NAME} or ${NAME:-default}: write $${ for a ${ that must stay',
    );
  if (scope.isDeferred(name))
    scope.fail(`${name} is a parameter, and takes no ${operator}: write \${${name}}`);

  const value = scope.lookUp(name);
  const isSet = value !== undefined && !(value === '' && operator.startsWith(':'));
  const fillOperand = (): string => fillVariables(text.slice(start, end - 1), scope, depth + 1);
  if (operator.endsWith('+')) return [isSet ? fillOperand() : '', end];
  if (isSet) return [escapeDeferred(value, scope.isDeferred), end];
  if (operator.endsWith('-')) return [fillOperand(), end];

  const advice =
    (operator !== '}' && fillOperand()) ||
    `set it, or write \${${name}:-default}, or $\${${name}} for a shell`;
  return scope.fail(`the variable ${name} is ${value === '' ? 'empty' : 'not set'}: ${advice}`);
}

/**
 * Returns the index after the brace that closes an expression. If the braces are unbalanced, the
 * last `}` closes the expression. Returns 0 if there is no `}`.
 */
function findEnd(text: string, start: number): number {
  for (let index = start, open = 1; index < text.length; index++) {
    if (text[index] === '{') open++;
    else if (text[index] === '}' && --open === 0) return index + 1;
  }
  const last = text.lastIndexOf('}');
  return last < start ? 0 : last + 1;
}

/**
 * A value may happen to contain a text such as `${secrets.KEY}`. This escapes such texts, so that
 * the cluster does not fill them in later.
 */
export const escapeDeferred = (value: string, isDeferred: Scope['isDeferred']): string =>
  value.replace(/\$\{([\w.-]+)\}/g, (all, name: string) => (isDeferred(name) ? `$${all}` : all));

const isReference = (name: string): boolean => `\${${name}}`.search(SERVICE_REFERENCE) === 0;

const isSecret = (name: string): boolean => name.startsWith('secrets.');

/** The fields of a service that can have references. */
const SERVICE_TEXTS =
  /^(command|entrypoint|env|files\.\d+\.content|(healthCheck|beforeRollout)\.command)(\.|$)/;
/** The commands and environments of a schedule's tasks, into which the cluster can fill values. */
const TASK_TEXTS = /^(task|workflow\.tasks\.\d+)\.run\.(argv|command|entrypoint|env)\./;

/** Whether the leader can fill `${cluster.managers}` into the field at `path` of a file. */
export const takesManagersLater = ([section, , ...field]: FieldPath): boolean =>
  section === 'services'
    ? SERVICE_TEXTS.test(field.join('.'))
    : section === 'schedules' && TASK_TEXTS.test(field.join('.'));

/** Returns the test for the names that the cluster fills into the field at `path` of `content`. */
export function findDeferred(content: object, path: FieldPath): Scope['isDeferred'] {
  // The manager refuses a secret in a command, and says why.
  const takesSecrets =
    Boolean((content as { secrets?: unknown[] }).secrets?.length) &&
    (path[0] === 'services' || TASK_TEXTS.test(path.slice(2).join('.')));
  const isDeclared = (name: string): boolean => takesSecrets && isSecret(name);

  if (path[0] === 'services')
    return (name) =>
      SERVICE_TEXTS.test(path.slice(2).join('.')) && (isReference(name) || isDeclared(name));
  // The commands of a dump run in an instance, so they can name that instance's ports and volumes.
  if (path[0] === 'volumes') return (name) => /^(ports|volumes)\./.test(name) && isReference(name);

  const names: string[] = [];
  type Section = { readonly [key: string]: Section | undefined };
  let section = content as Section | undefined;
  for (const key of path.slice(0, Math.max(0, path.indexOf('run', 2)))) {
    section = section?.[key];
    for (const declared of [section?.['parameters'], section?.['array']?.['matrix']])
      names.push(...Object.keys(declared ?? {}));
  }
  return (name) => names.includes(name) || isDeclared(name);
}

interface Schema {
  readonly type?: string;
  readonly anyOf?: readonly Schema[];
  readonly items?: Schema;
  readonly properties?: { readonly [name: string]: Schema };
  readonly patternProperties?: { readonly [pattern: string]: Schema };
}

/**
 * The value of a variable is always a text. This converts the text if the field at `path` takes a
 * number or a boolean.
 */
export function toFieldType(text: string, root: Schema, path: FieldPath): unknown {
  const expand = (schema?: Schema): Schema[] =>
    schema?.anyOf?.flatMap(expand) ?? (schema ? [schema] : []);
  let schemas = [root];
  for (const key of path)
    schemas = schemas.flatMap(({ items, properties, patternProperties = {} }) =>
      expand(items ?? properties?.[key] ?? Object.values(patternProperties)[0]),
    );

  const takes = (...types: string[]): boolean =>
    schemas.some(({ type = '' }) => types.includes(type));
  if (/^-?\d+(\.\d+)?$/.test(text) && takes('integer', 'number')) return Number(text);
  return /^(true|false)$/.test(text) && takes('boolean') ? text === 'true' : text;
}
