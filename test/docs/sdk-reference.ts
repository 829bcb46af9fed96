/** Renders docs/reference/sdk-reference.md from the declaration files that applications compile against. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import type { Node } from 'typescript/ast';
import {
  API,
  type Checker,
  type Project,
  SymbolFlags,
  type Symbol as TsSymbol,
} from 'typescript/sync';
import { createOpenApi } from '../../src/protocol/openapi.js';
import { packageRoot } from '../support/package-root.js';

const ROOT = packageRoot();
const SCHEMAS = createOpenApi('').components.schemas;
const ENTRIES = ['client', 'worker', 'agent', 'opentelemetry', 'testing'];
const INTRODUCTION = [
  '# SDK reference',
  'Every export of the package, from its type declarations. [handlers.md](../guides/handlers.md), [sdk.md](../guides/sdk.md) and [testing.md](../guides/testing.md) explain how to use them. `quorate` exports everything of `quorate/client` and `quorate/worker`. `quorate/raft` has [its own page](../../raft/README.md).',
  "`ResponseOf<'pause'>` and `QueryOf<'pause'>` are the response and the query of that operation in [openapi.json](../openapi.json). `WithDates` allows a `Date` for each point in time. [tasks.md](../guides/tasks.md) explains the options of a task, [queues.md](../guides/queues.md) those of a queue, and [schedules.md](../guides/schedules.md) those of a schedule.",
];

/** `directory` is for a temporary file. `undocumented` has what lacks a docstring, as FILE: CODE. */
export function renderSdkReference(directory: string): { page: string; undocumented: string[] } {
  const { exports } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
  const files = ENTRIES.map((entry) => join(ROOT, exports[`./${entry}`].import.types));
  const config = join(directory, 'tsconfig.json');
  writeFileSync(config, JSON.stringify({ files, compilerOptions: { module: 'nodenext' } }));

  const api = new API({ cwd: ROOT });
  try {
    const { program, checker } = api
      .createSnapshot({ openProjects: [config] })
      .getConfiguredProject(config) as Project;

    const seen = new Set<TsSymbol>();
    const undocumented = new Set<string>();
    const describe = (node: Node): string => {
      const comment = commentOf(node);
      if (comment === '')
        undocumented.add(
          `${relative(ROOT, node.getSourceFile().fileName)}: ${toCode(node.getText()).slice(0, 80)}`,
        );
      return comment;
    };

    const sections = files.flatMap((file, index) => {
      const module = checker.getSymbolAtLocation(program.getSourceFile(file) as Node) as TsSymbol;
      const all = checker
        .getExportsOfModule(module)
        .map((each) => (each.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(each) : each))
        .sort((a, b) => Number(isValue(b)) - Number(isValue(a)) || (a.name < b.name ? -1 : 1));
      const own = all.filter((symbol) => !seen.has(symbol));
      for (const symbol of own) seen.add(symbol);
      return [
        `## quorate/${ENTRIES[index]}`,
        all.map(({ name }) => `[${name}](#${name.toLowerCase()})`).join(', '),
        ...own.flatMap((symbol) => renderExport(checker, symbol, describe)),
      ];
    });
    return { page: [...INTRODUCTION, ...sections].join('\n\n'), undocumented: [...undocumented] };
  } finally {
    api.close();
  }
}

const isValue = ({ flags }: TsSymbol): boolean => (flags & SymbolFlags.Value) !== 0;
const declarationsOf = (symbol: TsSymbol): Node[] =>
  symbol.declarations.flatMap((handle) => handle.resolve() ?? []);
/** Leaves out what an error inherits from the standard library. */
const isOurs = (node: Node): boolean => !node.getSourceFile().fileName.includes('/lib/lib.');

function renderExport(
  checker: Checker,
  symbol: TsSymbol,
  describe: (node: Node) => string,
): string[] {
  const [declaration] = declarationsOf(symbol) as [Node];
  const text = declaration.getText();
  // The comment of a constant stands before its whole statement.
  const commented = symbol.flags & SymbolFlags.Variable ? declaration.parent.parent : declaration;
  const head = [`### ${symbol.name}`, describe(commented)].filter(Boolean);
  if (symbol.flags & (SymbolFlags.Function | SymbolFlags.Variable)) return [...head, toCode(text)];

  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const hasFields = type.isObjectType() || type.isIntersectionType();
  const members = hasFields ? checker.getPropertiesOfType(type) : [];
  if (symbol.flags & SymbolFlags.TypeAlias)
    return [...head, ...renderAlias(checker, symbol, text, members)];

  const { members: own } = declaration as Node & { readonly members: readonly Node[] };
  const nodes = new Set([...own, ...members.flatMap(declarationsOf).filter(isOurs)]);
  const items = [...nodes]
    .filter((node) => !/^(#private|private |protected |constructor\(caller)/.test(node.getText()))
    .map(
      (node) => `- ${[renderMember(checker, node), describe(node)].filter(Boolean).join('<br>')}`,
    );
  return [...head, toCode(text.slice(0, text.search(/ \{\n/))), items.join('\n')];
}

/** If a member's type is computed from a constant, the member is shown with the result. */
function renderMember(checker: Checker, node: Node): string {
  const text = node.getText();
  const { type: annotation } = node as Node & { readonly type?: Node };
  const type = annotation && /\(typeof /.test(text) && checker.getTypeAtLocation(annotation);
  if (!type) return toCode(text);
  return toCode(
    text.replace(annotation.getText(), checker.typeToString(type, undefined, WHOLE_TYPE)),
  );
}

/** Matches the source of a type that is computed from a table or a schema, which a reader cannot see. */
const COMPUTED = /\btypeof\b|\b(BodyOf|QueryOf|ResponseOf)</;
/** The flags NoTruncation and UseSingleQuotesForStringLiteralType of TypeScript. */
const WHOLE_TYPE = 1 | (1 << 28);
/** The flag InTypeAlias, without which a type is printed as its own name. */
const INSIDE_ALIAS = 1 << 23;
const MAX_FIELD_TYPE_LENGTH = 160;

/** Shows the values of a union of strings, and the fields of an object, instead of how they are computed. */
function renderAlias(
  checker: Checker,
  symbol: TsSymbol,
  text: string,
  members: readonly TsSymbol[],
): string[] {
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const source: string[] = [];
  if (symbol.name in SCHEMAS)
    source.push(`The schema \`${symbol.name}\` of [openapi.json](../openapi.json).`);
  else if (!COMPUTED.test(text)) source.push(toCode(text));

  const choices = type.isUnionType() ? type.getTypes() : [];
  if (choices.length > 0 && choices.every((choice) => choice.isStringLiteralType())) {
    const values = choices.map(
      (choice) => `\`${checker.typeToString(choice, undefined, WHOLE_TYPE)}\``,
    );
    return [`One of ${values.sort().join(', ')}.`];
  }
  if (members.length === 0)
    return source.length > 0
      ? source
      : [toCode(checker.typeToString(type, undefined, WHOLE_TYPE | INSIDE_ALIAS))];

  const fields = members.map((member) => {
    const own = checker.getTypeOfSymbol(member);
    const whole = own === undefined ? 'unknown' : checker.typeToString(own, undefined, WHOLE_TYPE);
    const shown = shorten(whole.replace(/ \| undefined\b/g, '').replaceAll('readonly ', ''));
    return `- ${toCode(`${member.name}${member.flags & SymbolFlags.Optional ? '?' : ''}: ${shown}`)}`;
  });
  return [...source, fields.sort().join('\n')];
}

/** Replaces nested objects by `object`, the innermost first, until the type is short enough to read. */
function shorten(type: string): string {
  const shorter = type.replace(/\{[^{}]*\}/g, 'object');
  // `Values` and `Inputs` compute a type from rows of options, which task-options.md describes.
  const isReadable = type.length <= MAX_FIELD_TYPE_LENGTH && !/\b(Values|Inputs)</.test(type);
  if (!isReadable && shorter !== type) return shorten(shorter);
  return type
    .replace(/\b(Values|Inputs)<object>/g, 'object')
    .replaceAll('MapOf<', 'Record<string, ');
}

/** One line, without comments and modifiers. */
const toCode = (text: string): string =>
  `\`${text
    .replace(/\/\*\*.*?\*\//gs, '')
    .replace(/\b(export|declare|readonly(?= [\w$]+\??:)) |import\(.*?\)\./g, '')
    .replace(/\s+/g, ' ')
    .replace(/;( \}|$)/g, '$1')}\``;

const commentOf = (node: Node): string =>
  (
    /\/\*\*((?:(?!\*\/).)*)\*\/\s*$/s.exec(node.getFullText().replace(node.getText(), ''))?.[1] ??
    ''
  )
    .replace(/\s*\n\s*\*?/g, ' ')
    .replace('@throws', '**Throws**')
    .replace(/\s+/g, ' ')
    .trim();
