/**
 * Collects the names that docs/stability.md promises, from the published types, the commands, the
 * OpenAPI document and the generated references. Each name has an owner, such as the command of a
 * flag or the type of a field.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import type { Checker, Symbol as TsSymbol } from 'typescript/sync';
import { COMMANDS, loadCommand, PREVIEW_MARK } from '../../src/cli/commands.ts';
import { markPreview } from '../../src/cli/preview.ts';
import { API_ERRORS } from '../../src/protocol/errors.ts';
import { createOpenApi } from '../../src/protocol/openapi.ts';
import { EXIT } from '../../src/terminal/exit.ts';
import { readPythonFiles } from '../../src/worker/shared/assets.ts';
import { commentOf, declarationsOf, isOurs, readPublishedTypes } from '../docs/sdk-reference.ts';
import { packageRoot } from '../support/package-root.ts';

export type Name = readonly [owner: string, name: string];

/** Names of the preview that have no mark, such as the `volumes` of a node, or those in Python. */
const ABOUT_PREVIEW =
  /service|volume|container|image|application|deployment|rollout|probation|instance|undo|irreversible|(save|pack)_files|collectFailed/i;
/** The other error codes of the preview. */
const PREVIEW_CODE = /^(exec|files|secret)[A-Z]|^ownerConflict$/;

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const findAll = (text: string, pattern: RegExp): string[] =>
  [...text.matchAll(pattern)].map(([, found = '']) => found);
const own = (owner: string, names: readonly string[]): Name[] => names.map((name) => [owner, name]);

/** `directory` is for temporary files. */
export async function listStableNames(directory: string): Promise<Name[]> {
  const names = [...(await listSdkNames(directory)), ...listHttpNames(), ...listPythonNames()];
  for (const entry of COMMANDS.filter(({ preview }) => !preview))
    names.push(...listCommandNames(markPreview(await loadCommand(entry)), 'quorate'));

  const taskErrors = read('docs/reference/task-errors.md').replace(/## Containers.*?\n## /s, '');
  const apiCodes = Object.keys(API_ERRORS).filter((code) => !PREVIEW_CODE.test(code));
  names.push(
    ...own('codes of the API', apiCodes),
    ...own('codes of tasks', findAll(taskErrors, /^\| `(\w+)` \|/gm)),
    ...own(
      'codes at exit',
      Object.entries(EXIT).map(([name, code]) => `${name}=${code}`),
    ),
  );

  const metrics = findAll(read('docs/reference/metric-reference.md'), /^\| `(quorate_\w+)` \|/gm);
  return [...names.filter((name) => !ABOUT_PREVIEW.test(name.join())), ...own('metrics', metrics)];
}

function listCommandNames(command: Command, parent: string): Name[] {
  const path = `${parent} ${command.name()}`;
  const flags = command.options
    .filter(({ hidden, description }) => !hidden && !description.startsWith(PREVIEW_MARK))
    .flatMap(({ short, long }) => [short ?? [], long ?? []].flat());
  const name: Name = [`command ${parent}`, command.name()];
  // These subcommands have the flags of their parent.
  if (['ls', 'show'].includes(command.name())) return [name];

  const children = command.commands.flatMap((child) => listCommandNames(child, path));
  return [name, ...own(`command ${path}`, flags), ...children];
}

const isStable = (symbol: TsSymbol): boolean =>
  !declarationsOf(symbol).some((node) => commentOf(node).startsWith('**Preview.**'));

function listSdkNames(directory: string): Promise<Name[]> {
  return readPublishedTypes(directory, (checker, modules) =>
    modules.flatMap(({ entry, symbols }) =>
      symbols
        .filter(isStable)
        .flatMap((symbol): Name[] => [
          [`module ${entry}`, symbol.name],
          ...listMembers(checker, symbol),
        ]),
    ),
  );
}

/** The fields and methods of a type, and the options that a method declares in place. */
function listMembers(checker: Checker, symbol: TsSymbol): Name[] {
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const members = (type.isUnionType() ? type.getTypes() : [type])
    .filter((variant) => variant.isObjectType() || variant.isIntersectionType())
    .flatMap((variant) => checker.getPropertiesOfType(variant))
    .filter((member) => /^[a-z]/i.test(member.name) && isStable(member));

  return members.flatMap((member) => {
    const declarations = declarationsOf(member);
    const texts = declarations.map((node) => node.getText());
    if (!declarations.every(isOurs) || texts.some((text) => /^(private|protected) /.test(text)))
      return [];

    const methods = texts.filter((text) => /^\w+[<(]/.test(text));
    const options = methods.flatMap((text) => findAll(text, /^ *\t+(?:readonly )?(\w+)\??:/gm));
    const names = [member.name, ...options.map((option) => `${member.name}.${option}`)];
    return own(`type ${symbol.name}`, names);
  });
}

/** The parts of the OpenAPI document that are read here. */
interface Schema {
  readonly $ref?: string;
  readonly enum?: readonly string[];
  readonly anyOf?: readonly Schema[];
  readonly items?: Schema;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly additionalProperties?: Schema | boolean;
}

const isMarked = (part: object): boolean => 'x-preview' in part || 'x-internal' in part;

function listHttpNames(): Name[] {
  const { paths, components } = createOpenApi('');
  const names: Name[] = [];
  const usedSchemas = new Set<string>();

  /** Returns paths such as `backoff.delay`. A named schema gets its own line instead. */
  function listFields(schema: Schema, prefix = ''): string[] {
    if (isMarked(schema)) return [];
    if (schema.$ref !== undefined) usedSchemas.add(schema.$ref.replace(/.*\//, ''));

    const { anyOf = [], items, additionalProperties, properties = {} } = schema;
    const parts = [...anyOf, items, additionalProperties].filter(
      (part) => typeof part === 'object',
    );
    const fields = Object.entries(properties).filter(
      ([name, field]) => !isMarked(field) && !ABOUT_PREVIEW.test(name),
    );
    return [
      ...parts.flatMap((part) => listFields(part, prefix)),
      ...fields.flatMap(([name, field]) => [
        prefix + name,
        ...listFields(field, `${prefix}${name}.`),
      ]),
    ];
  }

  for (const [path, methods] of Object.entries(paths)) {
    for (const [method, operation] of Object.entries(methods)) {
      if (isMarked(operation)) continue;
      const { operationId, parameters, requestBody, responses } = operation;
      const query = parameters.flatMap((each) =>
        'in' in each && each.in === 'query' && !isMarked(each.schema) ? [`?${each.name}`] : [],
      );
      names.push(...own(`route ${method.toUpperCase()} ${path}`, [operationId, ...query]));

      const contents = [requestBody?.content ?? {}, responses[200].content].flatMap(Object.values);
      for (const { schema = {} } of contents) listFields(schema);
      // A generated client has a type for each named schema, also for that of a parameter.
      for (const parameter of parameters) if ('in' in parameter) listFields(parameter.schema);
    }
  }

  // The loop also visits the schemas that `listFields` adds.
  for (const name of usedSchemas) {
    const schema = components.schemas[name] as Schema;
    names.push(...own(`schema ${name}`, schema.enum ?? listFields(schema)));
  }
  return names;
}

/** Users only receive instances of the other Python classes, so those constructors may change. */
const CONSTRUCTED_BY_USERS = /Client$|^(Postpone|RetryAfter|Skip)Error$/;

/** What the modules list in `__all__`, the public members of those classes, and all parameters. */
function listPythonNames(): Name[] {
  const files = Object.entries(readPythonFiles());
  const source = files.map(([, text]) => text.replace(/""".*?"""/gs, '')).join('\n');

  return files.flatMap(([path, text]) => {
    const exported = findAll(/^__all__ = \[.*?\]/ms.exec(text)?.[0] ?? '', /"(\w+)"/g);
    const members = exported.flatMap((name) => {
      const body =
        new RegExp(`^class ${name}\\b.*\\n(?:(?: .*)?\\n)*`, 'm').exec(source)?.[0] ?? '';
      const methodName = CONSTRUCTED_BY_USERS.test(name) ? '[a-z]\\w*|__init__' : '[a-z]\\w*';
      return own(`python ${name}`, [
        ...findAll(body, /^ {4}(?:async )?(?:def )?([a-z]\w*)(?=[(:]| =)/gm),
        ...listPythonParameters(body, ' {4}', methodName),
      ]);
    });
    const parameters = exported.flatMap((name) => listPythonParameters(source, '', name));
    const module = path.replace('/__init__.py', '').replaceAll('/', '.');
    return [...own(`python ${module}`, [...exported, ...parameters]), ...members];
  });
}

/**
 * Returns names such as `run.wait_timeout`, because a caller can pass a parameter by its name.
 * `indent` and `functionName` are patterns that select the functions.
 */
function listPythonParameters(code: string, indent: string, functionName: string): string[] {
  const signature = new RegExp(`^${indent}(?:async )?def (${functionName})(\\(.*?):$`, 'gms');
  return [...code.matchAll(signature)].flatMap(([, name, list = '']) => {
    // The parameters before a slash have no name that a caller could use.
    const named = list.replace(/^.*,\s*\/(?=[,)])/s, '');
    return findAll(named, /[(,]\s*([a-z]\w*):/g).map((parameter) => `${name}.${parameter}`);
  });
}
