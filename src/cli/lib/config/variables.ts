/**
 * Fills variables into the file of `quorate apply`, with the syntax of Docker Compose
 * (docs/reference/service-fields.md#variables):
 *
 * - `${NAME}` is the value, and fails if the variable is not set.
 * - `${NAME-operand}` falls back to the operand, and `${NAME?operand}` fails with it as the
 *   message.
 * - `${NAME+operand}` is the operand if the variable is set, and is empty otherwise.
 * - With a colon before the operator, as in `${NAME:-operand}`, an empty value counts as not set.
 * - `$$` is a literal `$`.
 *
 * Some names, such as `${secrets.KEY}` or the parameters of a workflow, are deferred. They stay in
 * the text, because the cluster will fill them in later.
 */
import type { JsonSchema } from '../../../manager/api/http/validate.ts';
import { MANAGERS_VARIABLE } from '../../../model/services/managers-variable.ts';
import { SERVICE_REFERENCE } from '../../../model/workflow-parameters.ts';
import type { FieldPath } from '../../../protocol/errors.ts';

type Variables = { readonly [name: string]: string | undefined };

/** The value in the first of `sources` that has the name. */
export const findVariable = (name: string, ...sources: Variables[]): string | undefined =>
  sources.find((source) => Object.hasOwn(source, name))?.[name];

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
/** `$NAME`, without braces. */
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
  let readUpTo = 0;
  for (let at = text.indexOf('$'); at >= 0; at = text.indexOf('$', readUpTo)) {
    const { value, end } = readExpression(text, at, scope, depth);
    result += text.slice(readUpTo, at) + value;
    readUpTo = end;
  }
  return result + text.slice(readUpTo);
}

interface Replacement {
  readonly value: string;
  /** The index after the text that `value` replaces. */
  readonly end: number;
}

/** Evaluates the expression whose `$` is at the index `at`. */
function readExpression(text: string, at: number, scope: Scope, depth: number): Replacement {
  const [plain = '', plainName] = matchAt(PLAIN, text, at) ?? [];
  if (plainName !== undefined && scope.isDeferred(plainName))
    return { value: plain, end: at + plain.length };
  if (plain === MANAGERS_VARIABLE && scope.getManagers !== undefined)
    return { value: scope.getManagers(), end: at + MANAGERS_VARIABLE.length };

  const bare = matchAt(BARE, text, at);
  if (bare !== null) return { value: scope.fillBare(bare[1] as string), end: at + bare[0].length };
  if (text[at + 1] === '$') return { value: '$', end: at + 2 };
  if (text[at + 1] !== '{') return { value: '$', end: at + 1 };

  if (plainName !== undefined && isSecret(plainName))
    scope.fail(
      `${plain} works only in env and files, with its name in secrets at the top of the file`,
    );

  const expression = parseBraces(text, at);
  if (expression !== null)
    return { value: evaluate(expression, scope, depth), end: expression.end };

  if (plainName !== undefined && isReference(plainName))
    scope.fail(`${plain} works only in the commands, env and files of a service`);
  return scope.fail('expected ${NAME} or ${NAME:-default}: write $${ for a ${ that must stay');
}

/** The parts of `${NAME:-operand}`. For `${NAME}`, the operator and the operand are empty. */
interface Expression {
  readonly name: string;
  readonly operator: string;
  readonly operand: string;
  /** The index after the closing brace. */
  readonly end: number;
}

function parseBraces(text: string, at: number): Expression | null {
  const match = matchAt(OPENING, text, at);
  if (match === null) return null;

  const [opening, name = '', operator = ''] = match;
  const start = at + opening.length;
  if (operator === '}') return { name, operator: '', operand: '', end: start };

  const end = findEnd(text, start);
  return end === null ? null : { name, operator, operand: text.slice(start, end - 1), end };
}

function evaluate({ name, operator, operand }: Expression, scope: Scope, depth: number): string {
  if (scope.isDeferred(name))
    scope.fail(`${name} is a parameter, and takes no ${operator}: write \${${name}}`);

  const value = scope.lookUp(name);
  const countsAsUnset = value === '' && operator.startsWith(':');
  const isSet = value !== undefined && !countsAsUnset;
  const fillOperand = (): string => fillVariables(operand, scope, depth + 1);
  if (operator.endsWith('+')) return isSet ? fillOperand() : '';
  if (isSet) return escapeDeferred(value, scope.isDeferred);
  if (operator.endsWith('-')) return fillOperand();

  const ownMessage = operator.endsWith('?') ? fillOperand() : '';
  const advice = ownMessage || `set it, or write \${${name}:-default}, or $\${${name}} for a shell`;
  const problem = value === '' ? 'empty' : 'not set';
  return scope.fail(`the variable ${name} is ${problem}: ${advice}`);
}

/**
 * Returns the index after the brace that closes an expression. If the braces are unbalanced, the
 * last `}` closes the expression. Returns null if there is no `}`.
 */
function findEnd(text: string, start: number): number | null {
  let openBraces = 1;
  for (let index = start; index < text.length; index++) {
    if (text[index] === '{') openBraces++;
    if (text[index] === '}') openBraces--;
    if (openBraces === 0) return index + 1;
  }

  const last = text.lastIndexOf('}');
  return last < start ? null : last + 1;
}

/**
 * A value may happen to contain a text such as `${secrets.KEY}`. This escapes such texts, so that
 * the cluster does not fill them in later.
 */
export const escapeDeferred = (value: string, isDeferred: Scope['isDeferred']): string =>
  value.replace(/\$\{([\w.-]+)\}/g, (all, name: string) => (isDeferred(name) ? `$${all}` : all));

/** A reference names something that is known only when an instance starts, such as `ports.http`. */
const isReference = (name: string): boolean => `\${${name}}`.search(SERVICE_REFERENCE) === 0;

const isSecret = (name: string): boolean => name.startsWith('secrets.');

/** The fields of a service that can have references. */
const SERVICE_TEXTS =
  /^(command|entrypoint|env|files\.\d+\.content|(healthCheck|beforeRollout)\.command)(\.|$)/;
/** The commands and environments of a schedule's tasks, into which the cluster can fill values. */
const TASK_TEXTS = /^(task|workflow\.tasks\.\d+)\.run\.(argv|command|entrypoint|env)\./;

/** Whether the leader can fill `${cluster.managers}` into the field at `path` of a file. */
export function takesManagersLater(path: FieldPath): boolean {
  const { section, field } = splitPath(path);
  if (section === 'services') return SERVICE_TEXTS.test(field);
  return section === 'schedules' && TASK_TEXTS.test(field);
}

/** The path `services.web.env.PORT` has the section `services` and the field `env.PORT`. */
function splitPath([section, _id, ...keys]: FieldPath) {
  return { section, field: keys.join('.') };
}

/** Returns the test for the names that the cluster fills into the field at `path` of `content`. */
export function findDeferred(content: object, path: FieldPath): Scope['isDeferred'] {
  const { section, field } = splitPath(path);

  // A secret is deferred even in a command, so that the manager can refuse it there and say why.
  const hasSecrets = Boolean((content as { secrets?: unknown[] }).secrets?.length);
  const takesSecrets = hasSecrets && (section === 'services' || TASK_TEXTS.test(field));
  const isDeferredSecret = (name: string): boolean => takesSecrets && isSecret(name);

  if (section === 'services')
    return (name) => SERVICE_TEXTS.test(field) && (isReference(name) || isDeferredSecret(name));
  // The commands of a dump run in an instance, so they can name that instance's ports and volumes.
  if (section === 'volumes') return (name) => /^(ports|volumes)\./.test(name) && isReference(name);

  const parameters = listParameters(content as Tree, path);
  return (name) => parameters.includes(name) || isDeferredSecret(name);
}

type Tree = { readonly [key: string]: Tree | undefined };

/**
 * If `path` leads into the `run` of a task, returns the names that the task can use: the parameters
 * of its workflow, and the variables of its matrix.
 */
function listParameters(content: Tree, path: FieldPath): string[] {
  // The search skips the section and the id, because a schedule may have the id `run`.
  const runIndex = path.indexOf('run', 2);
  if (runIndex < 0) return [];

  const names: string[] = [];
  let ancestor: Tree | undefined = content;
  for (const key of path.slice(0, runIndex)) {
    ancestor = ancestor?.[key];
    names.push(...Object.keys(ancestor?.['parameters'] ?? {}));
    names.push(...Object.keys(ancestor?.['array']?.['matrix'] ?? {}));
  }
  return names;
}

/**
 * The value of a variable is always a text. This converts the text if the field at `path` takes a
 * number or a boolean.
 */
export function toFieldType(text: string, root: JsonSchema, path: FieldPath): unknown {
  // A field can have several schemas, for example a number or a duration.
  let schemas = [root];
  for (const key of path)
    schemas = schemas.flatMap((schema) => listAlternatives(findChild(schema, key)));

  const takesNumber = schemas.some(({ type }) => type === 'integer' || type === 'number');
  const takesBoolean = schemas.some(({ type }) => type === 'boolean');
  if (takesNumber && /^-?\d+(\.\d+)?$/.test(text)) return Number(text);
  if (takesBoolean && /^(true|false)$/.test(text)) return text === 'true';
  return text;
}

/** The schema of an item of a list, of a named field, or of a value in a map with free keys. */
function findChild(schema: JsonSchema, key: string | number): JsonSchema | undefined {
  const { items, properties, patternProperties = {} } = schema;
  return items ?? properties?.[key] ?? Object.values(patternProperties)[0];
}

function listAlternatives(schema: JsonSchema | undefined): JsonSchema[] {
  if (!schema) return [];
  return schema.anyOf?.flatMap(listAlternatives) ?? [schema];
}
